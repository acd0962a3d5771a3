"""Decides what one object needs, from its stored versions and its live one: for the plan, the work and the proof."""

from dcos_etcd import _core
from dcos_etcd._base.output.formats import list_some
from dcos_etcd._base.output.options import switch
from dcos_etcd._commands.revert import fields
from dcos_etcd._commands.revert.cases import CLAIMS, NAMESPACES, VOLUMES, Case
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.kubectl import RefusedError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests import advice, rules
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.models import RevertStep

HEARTBEAT = "an application or controller rewrites it constantly"


def describe_later(verb: str, command: str, scope: str = "") -> str:
    return f"it was {verb} later; to undo that change too{scope}, run: {command}"


def describe_creation() -> str:
    return f"it was created; {switch('delete_created')} deletes it"


def judge(case: Case, live: Object | RefusedError | None, *, is_rescued: bool = False) -> RevertStep:  # noqa: PLR0911 - a table
    """Return the next step. It is `wait` for each object whose deletion has not ended."""
    if isinstance(live, RefusedError):
        return case.step("blocked", f"it can't be read: {live}")
    if case.old is None:
        return _judge_created(case, live)
    old = case.read(case.old)
    if live is None:
        # A StatefulSet makes a new claim by itself, which must go before the old one can come back.
        is_later = case.new or (case.is_recreated and not case.is_default_account and case.resource.name != CLAIMS)
        return (
            case.step("conflict", describe_later("deleted", case.widen()))
            if is_later
            else case.step("create", _warn(case, old))
        )
    if Field(live)["metadata.deletionTimestamp"]:
        # No wider choice helps with a successor that the choice has already: it must go, and then the old one returns.
        is_covered = case.request.state is not None or (case.is_recreated and case.resource.name == CLAIMS)
        is_later = case.new or (uid(live) != uid(old) and not is_covered)
        return (
            case.step("conflict", describe_later("deleted", case.widen()))
            if is_later
            else case.step("wait", _describe_blockers(case, Field(live)))
        )
    changes = case.find_changes(old, live)
    if not changes:
        return case.step("link" if _is_loose(case, Field(old), Field(live)) else "unchanged")
    if is_rescued and uid(live) == uid(old):
        return judge_rescued(case, live)
    return _judge_different(case, old, live, fields.describe(old, live, changes))


def judge_rescued(case: Case, live: Object) -> RevertStep:
    """Return the step for the changes that the rescue of a volume or claim leaves."""
    if not case.find_changes(case.read(case.old), live):
        return case.step("unchanged")
    return case.step("update", "", fields.describe_write(live, case.undo(live)))


def _judge_created(case: Case, live: Object | None) -> RevertStep:
    if live is None or Field(live)["metadata.deletionTimestamp"]:
        return case.step("unchanged")
    if case.resource.name in (NAMESPACES, rules.DEFINITIONS):
        return case.step("keep", "it was created, and stays because of the objects in it")
    if _has_data(case, Field(live)):
        return case.step("keep", "it was created, and stays because deleting it could delete a disk")
    if not case.request.delete_created:
        is_node = case.resource.name == "nodes"
        return (
            case.step("keep", "it was created") if is_node else case.step("keep", describe_creation(), code="created")
        )
    if not _is_as_left(case, live):
        return case.step("conflict", f"it was created, and changed later; to delete it anyway, run: {case.widen()}")
    return case.step("delete")


def _has_data(case: Case, live: Field) -> bool:
    if case.resource.name in (CLAIMS, VOLUMES):
        return bool(live["spec.volumeName"] or live["spec.claimRef"])
    return live["spec.persistentVolumeClaimRetentionPolicy.whenDeleted"].text == "Delete"


def _is_as_left(case: Case, live: Object) -> bool:
    """Return whether nobody has changed an object since the span. Its revision shows that in any version of its API."""
    new = case.read(case.new)
    is_same = Field(live)["metadata.resourceVersion"].text == Field(new)["metadata.resourceVersion"].text
    return uid(live) == uid(new) and (is_same or not case.find_changes(new, live))


def _judge_different(case: Case, old: Object, live: Object, changes: tuple[str, ...]) -> RevertStep:  # noqa: PLR0911 - a table
    def update(detail: str = "") -> RevertStep:
        return case.step("update", detail, fields.describe_write(live, case.undo(live)))

    if case.new:
        if _is_as_left(case, live):
            return update(fields.describe_kept(case.resource, old, live))
        return case.step("conflict", describe_later("changed again", case.widen()), changes)
    way = f"to restore the old content, run: {case.widen()}"
    if uid(live) == uid(old):
        # Helm only marks a release if it keeps the history.
        if advice.is_release(Field(live)) or lacks_finalizers(case, old, live):
            return update()
        if not case.is_touched:
            return case.step("unchanged")  # it has survived the deletion of its parent
        return case.step("conflict", f"its deletion was stopped, but it differs; {way}", changes)
    if case.is_default_account and not advice.find_settings(Field(live)):
        return update()
    if case.resource.name == "leases.coordination.k8s.io":
        return case.step("skip", "created again by its holder")
    if case.resource.name == CLAIMS:
        volume = Field(old)["spec.volumeName"].text
        way = f"to copy the old data, bind the volume {volume} to a PVC with another name" if volume else way
    return case.step("conflict", f"it was created again, with other content; {way}", changes)


def lacks_finalizers(case: Case, old: Object, live: Object) -> bool:
    """The controller of namespaces removes them even after a rescue. A later deletion would then leave the content."""
    return (
        case.resource.name == NAMESPACES and bool(Field(old)["spec.finalizers"]) and not Field(live)["spec.finalizers"]
    )


def needs_volume(case: Case, old: Field) -> bool:
    return case.resource.name == CLAIMS and old["status.phase"].text == "Bound"


def needs_managers(old: Field, live: Field) -> bool:
    was_ours, is_ours = (_core.MANAGER in one["metadata.managedFields"].texts("manager") for one in (old, live))
    return bool(old["metadata.managedFields"]) and is_ours and not was_ours


def list_lost_owners(case: Case, old: Field, live: Field) -> list[Field]:
    """Return the old owners that an object lacks, if it was created again or orphaned."""
    if uid(old.value) == uid(live.value) and not case.is_orphan:
        return []
    present = {(one["kind"].text, one["name"].text) for one in live["metadata.ownerReferences"]}
    lost = (one for one in old["metadata.ownerReferences"] if (one["kind"].text, one["name"].text) not in present)
    return [one for one in lost if not is_doomed_by(case, one)]


def is_doomed_by(case: Case, owner: Field) -> bool:
    """A StatefulSet that shrinks gives a claim to its pod, so that both are deleted."""
    return case.resource.name == CLAIMS and owner["kind"].text == "Pod"


def _is_loose(case: Case, old: Field, live: Field) -> bool:
    is_unbound = needs_volume(case, old) and live["status.phase"].text != "Bound"
    return is_unbound or needs_managers(old, live) or bool(list_lost_owners(case, old, live))


def _warn(case: Case, old: Object) -> str:
    """Say what a new object has other than the old one, apart from its UID and a status that Kubernetes rebuilds."""
    if rules.is_token(case.resource, Field(old)):
        return "it gets a new token"
    if case.kept:
        return "it gets new addresses"
    if case.resource.definition and old.get("status") and "status" not in fields.to_manifest(case.resource, old):
        return "it comes back without its status, so its operator treats it as a new object"
    if case.resource.name == "deployments.apps" and Field(old)["spec.paused"].value:
        return "it is paused, and gets no pods until it is resumed"
    return {"jobs.batch": "it starts from the beginning", "pods": "it starts again"}.get(case.resource.name, "")


def _describe_blockers(case: Case, live: Field) -> str:
    messages = [
        one["message"].text
        for one in live["status.conditions"]
        if one["type"].text.startswith("Namespace") and one["status"].text == "True"
    ]
    finalizers = live["metadata.finalizers"].texts()
    if finalizers and case.resource.definition:
        messages.append("its operator may destroy the resources that it manages, so stop the operator first")
    return "; ".join(
        ["it is still being deleted", *[f"finalizers: {list_some(finalizers)}"] * bool(finalizers), *messages]
    )

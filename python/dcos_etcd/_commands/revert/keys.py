"""Undoes plain keys, and objects that are still being deleted, with the plan of `put-back`."""

from collections.abc import Container
from dataclasses import replace
from typing import NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._base.output.options import switch
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._commands.log.request import key_flags
from dcos_etcd._commands.put_back import PutBackPlan
from dcos_etcd._commands.revert.judge import HEARTBEAT, describe_creation, describe_later
from dcos_etcd._commands.revert.request import Request, run_core
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.kubernetes._secrets import HIDDEN, reveals
from dcos_etcd.models import RevertStep
from dcos_etcd.models._problems import omit_known
from dcos_etcd.models.revert import WRITES, Action, Code
lazy from dcos_etcd._commands.revert.ledger import Ledger

Rescue = tuple[bytes, int, int]
"""A key, the revision of the value that it gets, and the revision that it must have now."""

_RENEWED = "it has a lease, and its application has changed it since"
_OVERWRITTEN = (
    "it was overwritten with the lease {:x}, so it can be a lock with a new holder. If it is no lock, this gives it "
    "the old value and keeps the new lease: {}"
)
_LEASED = "it had a lease, so it can be a lock that has had another holder since. If it is no lock, run: {}"
_MISSING = {
    "ended": "its lease has ended, but it can have had a newer one; 'dcos-etcdctl put-back --missing --force' "
    "writes the old value, and grants the old lease again",
    "released": "it was the key of a lock, which nobody would release",
}
"""Why a key of a state stays missing."""
_CODES: dict[str, Code] = {"created": "created", "heartbeat": "heartbeat", "renewed": "renewed"}
_LATER = {"changed": "changed again", "deleted": "deleted"}


class KeyPlan(NamedTuple):
    """The plan for plain keys.

    Attributes:
        returned: The number of keys that the span has given an earlier value, as a revert does.
        confirmed: The `written` keys that are as they should be. They have no step.
    """

    put_back: PutBackPlan
    steps: list[RevertStep]
    returned: int
    confirmed: set[bytes]


def plan_keys(
    span: _core.Span,
    request: Request,
    caller: Caller,
    rescued: list[Rescue] | None = None,
    written: Container[bytes] = (),
) -> KeyPlan:
    """Compare the plain keys of a span, or else the rescued ones, with etcd."""
    task = span.plan_keys(
        access=request.find_etcd(),
        rescued=rescued,
        delete_created=request.delete_created,
        force=request.force,
        # The revision of a rescued key comes from the API server, so it proves that this is its etcd.
        allow_other_cluster=request.allow_other_cluster or rescued is not None,
        shown_path=request.source,
    )
    core_plan, exempt, returned = run_core(task, caller)
    confirmed = {key for key, (why, _) in exempt if why == "unchanged" and key in written}
    exempt = [one for one in exempt if one[0] not in confirmed]
    plan = PutBackPlan(core_plan)
    refusal = "; ".join(f"put-back refuses {one.message}" for one in plan.refusals)
    steps = [
        RevertStep(key=one["key"], action="blocked" if refusal else one["action"], detail=refusal)
        for one in plan._list_changes()
    ]
    exemptions = _describe_exemptions()
    # A key that was chosen by name matters even if it changes all the time, as a counter does.
    changed = [key for key, (why, _) in exempt if why == "changed" and key not in request.exact_keys]
    heartbeats = set(run_core(span.find_heartbeats(changed), caller)) if changed and rescued is None else ()
    first, created = span.properties()["first"], ["--delete-created"] * request.delete_created
    for key, (why, lease) in exempt:
        if request.state is not None and why == "changed":
            steps.append(RevertStep(key=key, action="skip", detail="it was changed, but not deleted"))
        elif request.state is not None and why == "passed":
            command = request.widen(first, *key_flags([key]), "--force")
            steps.append(RevertStep(key=key, action="conflict", detail=_LEASED.format(command)))
        elif request.state is not None and why == "renewed" and not request.only_deleted:
            command = request.widen(first, *key_flags([key]))
            detail = f"{_RENEWED}. To overwrite it, run: {command}"
            steps.append(RevertStep(key=key, action="skip", detail=detail, code="renewed"))
        elif request.state is not None and why in _MISSING:
            is_named = key in request.exact_keys or key in request.prefixes
            steps.append(RevertStep(key=key, action="blocked" if is_named else "skip", detail=_MISSING[why]))
        elif why in _LATER and key not in heartbeats:
            command = request.widen(first, *key_flags([key]), *created)
            detail = describe_later(_LATER[why], command)
            steps.append(RevertStep(key=key, action="conflict", detail=detail))
        elif why == "overwritten":
            command = request.widen(first, *key_flags([key]), "--force")
            steps.append(RevertStep(key=key, action="conflict", detail=_OVERWRITTEN.format(lease, command)))
        else:
            cause = "heartbeat" if key in heartbeats else why
            (action, detail), code = exemptions[cause], _CODES.get(cause, "")
            steps.append(RevertStep(key=key, action=action, detail=detail.replace("LEASE", f"{lease:x}"), code=code))
    return KeyPlan(plan, steps, returned, confirmed)


def add_values(planned: KeyPlan, caller: Caller) -> list[RevertStep]:
    live, stored = map(dict, run_core(planned.put_back._core.read_values(), caller))

    def describe(key: bytes) -> tuple[str, ...]:
        values = ((sign, side[key]) for sign, side in (("-", live), ("+", stored)) if key in side)
        return tuple(f"{sign} {HIDDEN if reveals(key, value) else escape_bytes(value)}" for sign, value in values)

    return [replace(step, fields=describe(step.key)) for step in planned.steps]


def _describe_exemptions() -> dict[str, tuple[Action, str]]:
    put_back = "'dcos-etcdctl put-back' writes the old value"
    return {
        "unchanged": ("unchanged", ""),
        "created": ("keep", describe_creation()),
        "heartbeat": ("skip", HEARTBEAT),
        "renewed": ("skip", _RENEWED),
        "held": ("skip", "the application with the lease LEASE holds it now"),
        "ended": ("skip", "its lease has ended, so it would be gone anyway"),
        "released": ("skip", _MISSING["released"]),
        "passed": ("conflict", f"another lease held it last; {switch('deleted')} restores that value"),
        "taken": ("conflict", f"the application with the lease LEASE holds it now. After that lease ends, {put_back}"),
        "unproven": ("blocked", f"LEASE may no longer be its lease; with --force, {put_back} under that lease"),
    }


def apply_keys(span: _core.Span, request: Request, caller: Caller, planned: KeyPlan, ledger: Ledger) -> None:
    """Write the keys, and enter them as they are afterwards."""
    plan, failure = planned.put_back, None
    writes = {one.key: one for one in planned.steps if one.action in WRITES}
    try:
        if writes:
            plan.apply(progress=caller.report)
    except EtcdError as error:
        failure = error.message
    if plan.report is not None:
        ledger.problems += omit_known(plan.report.problems, plan.problems)
    try:
        now = plan_keys(span, request, caller, written=writes)
    except EtcdError as error:
        for step in planned.steps:
            ledger.refuse(step, f"it can't be read back: {error.message}")
        return
    ledger.revisions += [plan.cluster_revision, now.put_back.cluster_revision]
    # A key that neither the state nor the cluster has is in no plan.
    listed = {step.key for step in now.steps}
    ledger.confirm(
        step for key, step in writes.items() if key in now.confirmed or (step.action == "delete" and key not in listed)
    )
    for step in now.steps:
        if failure and step.action in WRITES:
            ledger.refuse(step, failure)
        else:
            ledger.enter(step, "renewed" if step.code in ("heartbeat", "renewed") else None)

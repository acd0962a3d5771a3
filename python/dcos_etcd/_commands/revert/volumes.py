"""Keeps the volumes of deleted claims, and binds them again."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import cached_property

from dcos_etcd._commands.revert.cases import CLAIMS, NAMESPACES, VOLUMES, Case
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.judge import needs_volume
from dcos_etcd._commands.revert.kubectl import Api, Ref, RefusedError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests import advice
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.models import RevertStep
lazy from dcos_etcd.kubernetes._store import Store

_RETAIN = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
_ACCESS = ("fsType", "readOnly", "secretRef")
"""The fields of a volume source that do not say which disk it is."""


def _locate(claim: Object) -> Ref:
    return Ref("v1", VOLUMES, None, Field(claim)["spec.volumeName"].text)


def _list_bound(cases: Iterable[Case]) -> dict[Ref, Case]:
    claims = ((case, case.read(case.old)) for case in cases if case.resource.name == CLAIMS and case.old)
    return {_locate(old): case for case, old in claims if needs_volume(case, Field(old))}


def describe_loss(volume: str | None, *, is_other_cluster: bool) -> str:
    if is_other_cluster:
        return (
            f"its volume {volume} and the data belong to the other cluster. The PVC stays Pending without that volume"
        )
    return (
        f"its volume {volume} no longer exists, so ITS DATA IS PROBABLY GONE. The PVC stays Pending until you "
        "restore the disk and its PersistentVolume"
    )


def _was_retained(store: Store, volume: Ref) -> bool:
    return advice.read(store, VOLUMES, None, volume.name or "")["spec.persistentVolumeReclaimPolicy"].text == "Retain"


def _identify_disk(volume: Field) -> object:
    spec = volume["spec"]
    if spec["csi"]:
        return spec["csi.driver"].text, spec["csi.volumeHandle"].text
    ignored = ("capacity", "claimRef", *["nodeAffinity"] * (not spec["local"] and not spec["hostPath"]))
    return {
        kind: {name: value for name, value in source.items() if value and name not in _ACCESS}
        for kind, source in (spec.value or {}).items()
        if isinstance(source, dict) and kind not in ignored
    }


class Imports:
    """Finds the disks of deleted volumes under other names, by one reading of the live volumes."""

    def __init__(self, api: Api, store: Store) -> None:
        self._api, self._store = api, store

    @cached_property
    def _disks(self) -> dict[str, object]:
        found = map(Field, self._api.list(Ref("v1", VOLUMES, None, None)))
        return {volume["metadata.name"].text: _identify_disk(volume) for volume in found}

    def describe(self, old: Field) -> str | None:
        """Name the volume that has got the disk of `old`. Volumes that shared it in the backup may do so again."""
        wanted = _identify_disk(old)
        try:
            names = [name for name, disk in self._disks.items() if disk == wanted]
        except RefusedError as error:
            return f"it is unknown whether another volume has its disk: {error}"
        for name in names:
            if _identify_disk(advice.read(self._store, VOLUMES, None, name)) != wanted:
                return f"its disk now belongs to the volume {name}"
        return None


def warn_about_lost(api: Api, store: Store, steps: dict[Case, RevertStep], *, is_other_cluster: bool) -> None:
    """Name its volume in the step of each claim that is created."""
    coming = {case.ref for case, step in steps.items() if step.action == "create"}
    claims = _list_bound(case for case, step in steps.items() if step.action in ("create", "link"))
    imports = Imports(api, store)
    for ref, live in api.read(claims):
        case = claims[ref]
        if isinstance(live, RefusedError):
            detail = f"its volume {ref.name} may be gone, and can't be read: {live}"
        elif live or ref in coming:
            detail = _describe_holder(Field(live), case.read(case.old)) or f"it gets its volume {ref.name}"
        elif rival := imports.describe(advice.read(store, VOLUMES, None, ref.name or "")):
            steps[case] = case.step("blocked", f"its volume {ref.name} was deleted, and {rival}")
            continue
        elif _was_retained(store, ref) and not is_other_cluster:
            detail = f"its volume {ref.name} was deleted too, but has kept its disk; undo that deletion as well"
        else:
            detail = describe_loss(ref.name, is_other_cluster=is_other_cluster)
        steps[case] = replace(steps[case], detail=detail)


def check_binding(api: Api, store: Store, case: Case, live: Object) -> RevertStep | None:
    """Return a conflict if the update of a claim or a volume would replace a newer binding."""
    if case.resource.name == VOLUMES:
        return _check_holder(api, case, live)
    old, new = _locate(case.read(case.old)), _locate(live)
    if not old.name or not new.name or old == new:
        return None
    start, volume = f"it was created again, with the volume {new.name}", dict(api.read([old]))[old]
    if volume is None and (rival := Imports(api, store).describe(advice.read(store, VOLUMES, None, old.name))):
        return case.step("conflict", f"{start}. The volume {old.name} was deleted, and {rival}")
    if volume is None and not _was_retained(store, old):
        return case.step(
            "conflict", f"{start}. This cluster has no volume {old.name}, so ITS OLD DATA IS PROBABLY GONE"
        )
    way = _describe_holder(Field(volume), live) or (
        f"to bind that volume, stop the pods, save what you need from {new.name}, delete this PVC, and "
        "repeat this revert"
    )
    if case.request.state is None:
        way = "to copy the data, bind that volume to a PVC with another name"
    return case.step("conflict", f"{start}. The volume {old.name} has the old data; {way}")


def _check_holder(api: Api, case: Case, live: Object) -> RevertStep | None:
    """A volume that gets the UID of a deleted claim becomes Released, and its provisioner deletes the disk."""
    sent = Field(case.undo(live))["spec"]
    wanted = sent["claimRef.uid"].text
    if wanted in ("", Field(live)["spec.claimRef.uid"].text) or sent["persistentVolumeReclaimPolicy"].text == "Retain":
        return None
    claim = Ref("v1", CLAIMS, sent["claimRef.namespace"].text, sent["claimRef.name"].text)
    if Field(dict(api.read([claim]))[claim])["metadata.uid"].text == wanted:
        return None
    detail = f"its old PVC {claim.namespace}/{claim.name} was deleted, so the old binding would delete its disk"
    return case.step("conflict", f"{detail}; change its other fields with kubectl")


def _describe_holder(volume: Field, claim: Object) -> str | None:
    """Name the claim that a volume belongs to, if that is another one."""
    holder, name = volume["spec.claimRef"], volume["metadata.name"].text
    if holder and any(holder[part].text != claim["metadata"][part] for part in ("namespace", "name")):
        return f"its volume {name} now belongs to the PVC {holder['namespace'].text}/{holder['name'].text}"
    return None


def list_endangered(
    api: Api, store: Store, cases: Iterable[Case], waiting: Collection[Case]
) -> Iterator[tuple[RevertStep, Ref]]:
    """Yield the volumes that would be deleted with a claim whose deletion, or that of its namespace, goes on."""
    dying = {case.home for case in waiting if case.resource.name == NAMESPACES}
    claims = _list_bound(case for case in cases if case in waiting or case.home in dying)
    for ref, live in api.read(claims):
        policy = Field(live)["spec.persistentVolumeReclaimPolicy"].text
        if policy in ("Delete", "Recycle") or isinstance(live, RefusedError):
            detail = "URGENT: its policy becomes Retain and stays Retain, so that the disk outlives the PVC"
            key = store.key(store.resource(VOLUMES), None, ref.name or "")
            yield RevertStep(key=key, action="protect", resource=VOLUMES, name=ref.name, detail=detail), ref


def protect(api: Api, volume: Ref) -> None:
    api.send("PATCH", volume, _RETAIN)


def release(api: Api, old_claim: Object) -> None:
    """Let the volume of a deleted claim accept a new claim of the same name, unless it has another one now."""
    ref = _locate(old_claim)
    volume = Field(api.get(ref) if ref.name else None)
    holder = volume["spec.claimRef.uid"].text
    if not holder or _describe_holder(volume, old_claim):
        return
    # The holder can also be a claim that an earlier revert has created, and that was deleted again.
    claim = Ref("v1", CLAIMS, old_claim["metadata"]["namespace"], old_claim["metadata"]["name"])
    if holder != uid(api.get(claim) or {}):
        api.send(
            "PATCH", ref, advice.RELEASE | {"metadata": {"resourceVersion": volume["metadata.resourceVersion"].text}}
        )


def keep_claim(api: Api, old: Object, manifest: Object) -> None:
    """Give the manifest of a volume the UID of its claim, if that has survived. It accepts no other volume."""
    claim = Field(old)["spec.claimRef"]
    ref = Ref("v1", CLAIMS, claim["namespace"].text, claim["name"].text)
    if claim["uid"] and uid(api.get(ref) or {}) == claim["uid"].text:
        manifest["spec"]["claimRef"]["uid"] = claim["uid"].text


def explain_unbound(api: Api, old_claim: Object, *, is_other_cluster: bool) -> tuple[str, bool]:
    """Return why a claim is not bound, and whether that can still change."""
    ref = _locate(old_claim)
    if (volume := api.get(ref)) is None:
        return describe_loss(ref.name, is_other_cluster=is_other_cluster), False
    if holder := _describe_holder(Field(volume), old_claim):
        return holder, False
    return f"it is not bound to its volume {ref.name} yet; 'kubectl describe pvc' shows why", True

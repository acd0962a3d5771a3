"""Connects objects that are back to their owners, their volumes, and the managers of their fields.

The API server gives all written fields to the writer. Without their old managers, the next server-side apply, as by
Helm 4, would have conflicts.
"""

import json

from dcos_etcd._base.output.formats import list_some
from dcos_etcd._commands.revert import volumes
from dcos_etcd._commands.revert.cases import Case
from dcos_etcd._commands.revert.fields import is_controller, uid
from dcos_etcd._commands.revert.judge import list_lost_owners, needs_managers, needs_volume
from dcos_etcd._commands.revert.kubectl import RefusedError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object
lazy from dcos_etcd._commands.revert.scene import Scene


def extract(live: Object) -> str:
    """Return what `Linker` needs of a live object, in little memory."""
    return json.dumps(
        {"metadata": {name: live["metadata"].get(name) for name in ("uid", "ownerReferences", "managedFields")}}
    )


class Linker:
    """Links objects, each given with the `extract` of its live version."""

    def __init__(self, scene: Scene, loose: dict[Case, str]) -> None:
        self._api, self._book, self._loose = scene.api, scene.book, loose
        self._orphans: list[str] = []
        self._unmanaged: list[str] = []
        owners = (self._book.locate(one, case.ref.namespace) for case in loose for one in self._read(case)[2])
        self._uids = {
            ref: uid(live)
            for ref, live in self._api.read(set(filter(None, owners)))
            if isinstance(live, dict) and not Field(live)["metadata.deletionTimestamp"]
        }

    def _read(self, case: Case) -> tuple[Field, Field, list[Field]]:
        old, live = Field(case.read(case.old)), Field(json.loads(self._loose[case]))
        return old, live, list_lost_owners(case, old, live)

    def link(self, case: Case) -> bool:
        """Return whether the object was written."""
        old, live, lost = self._read(case)
        label, found = f"{case.resource.name}/{case.ref.name}", []
        if needs_volume(case, old) and uid(old.value) != uid(live.value):
            volumes.release(self._api, old.value)
        for owner in lost:
            if (ref := self._book.locate(owner, case.ref.namespace)) and ref in self._uids:
                found.append(owner.value | {"uid": self._uids[ref]})
            else:
                self._orphans.append(f"{label} ({owner['kind'].text} {owner['name'].text})")
        if found:
            owners = [*(live["metadata.ownerReferences"].value or ()), *found]
            live = Field(self._patch(case, live, ownerReferences=owners))
        if not needs_managers(old, live):
            return bool(found)
        entries = {
            _identify(one): one.value for one in old["metadata.managedFields"] if one["subresource"].text != "status"
        }
        entries |= {_identify(one): one.value for one in live["metadata.managedFields"] if is_controller(one)}
        try:
            # An empty list would change nothing.
            self._patch(case, live, managedFields=[*entries.values()] or [{}])
        except RefusedError:
            self._unmanaged.append(label)
            return bool(found)
        return True

    def _patch(self, case: Case, live: Field, **metadata: object) -> Object:
        return self._api.send("PATCH", case.ref, {"metadata": {"uid": uid(live.value), **metadata}})

    def list_warnings(self) -> list[str]:
        texts = (
            ("these objects are not linked to an owner, because it is missing", self._orphans),
            ("the next server-side apply that changes these objects needs --force-conflicts", self._unmanaged),
        )
        return [f"{text}: {list_some(sorted(names))}" for text, names in texts if names]


def _identify(entry: Field) -> tuple[str, ...]:
    return tuple(entry[name].text for name in ("manager", "operation", "subresource"))

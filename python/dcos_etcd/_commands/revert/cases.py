"""One Kubernetes object of a span, as the data has it."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import flag
from dcos_etcd._commands.revert import fields
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.models import RevertStep

if TYPE_CHECKING:
    from dcos_etcd._commands.revert.kubectl import Ref
    from dcos_etcd._commands.revert.request import Request
    from dcos_etcd.kubernetes._diff import Difference, Steps
    from dcos_etcd.kubernetes._resources import Object, Resource
    from dcos_etcd.models.revert import Action, Code

Version = tuple[bytes, int]
"""A stored value and its revision. It takes a tenth of the memory of the decoded object."""

NAMESPACES, CLAIMS, VOLUMES = "namespaces", "persistentvolumeclaims", "persistentvolumes"
DISKS = (CLAIMS, VOLUMES)
_SIZE_AND_BINDING = (("spec", "claimRef"), ("spec", "volumeName"), ("spec", "resources"))


@model(eq=False)
class Case:
    """An object that the span has created, changed or deleted.

    Attributes:
        revision: The revision at which it had its `old` version.
        old: `None` if it was created, or is left out.
        new: `None` if it was deleted, or is left out.
        is_recreated: True if it was created again after its deletion.
        is_touched: False if only the deletion of its namespace or its CRD has brought it here.
        is_named: True if it was chosen by its own name or key.
        was_terminating: True for a volume or claim whose deletion had begun before the state.
        reason: Why it is left out.
        code: The same for programs.
        owner: The kind and the name of its owner, if it is left out, or if a deletion has orphaned it.
        kept: The fields that stay as they are now.
    """

    key: bytes
    resource: Resource
    ref: Ref
    revision: int
    old: Version | None
    new: Version | None
    request: Request
    is_deleted: bool = True
    is_recreated: bool = False
    is_touched: bool = True
    is_named: bool = False
    was_terminating: bool = False
    reason: str | None = None
    code: Code = ""
    owner: tuple[str, str] | None = None
    kept: tuple[Steps, ...] = ()

    def read(self, version: Version | None) -> Object:
        """Decode `old` or `new`. A missing version is empty."""
        if version is None:
            return {}
        found = self.request.decoder.decode(self.key, *version).to_dict()
        return found | {"apiVersion": self.ref.api_version} if self.has_equal_versions else found

    def find_changes(self, old: Object, new: Object) -> list[Difference]:
        return fields.find_changes(self.resource, old, new, self.kept)

    def undo(self, live: Object) -> Object:
        """Return the object that an update sends."""
        new = self.read(self.new)
        # Only a webhook can convert the stored version, and the live one equals it.
        after = new if new.get("apiVersion") == live["apiVersion"] else live
        return fields.take_back(self.resource, self.read(self.old), after, live, self.kept)

    def after_rescue(self) -> Case:
        """Return the case of a volume or claim for the update that follows its rescue."""
        return replace(self, kept=_SIZE_AND_BINDING)

    def step(self, action: Action, detail: str = "", changes: tuple[str, ...] = (), *, code: Code = "") -> RevertStep:
        _, _, namespace, name = self.ref
        resource = self.resource.name
        return RevertStep(
            key=self.key,
            action=action,
            resource=resource,
            namespace=namespace,
            name=name,
            detail=detail,
            fields=changes,
            code=code,
        )

    def widen(self) -> str:
        """Return the command that undoes this object alone, with its later changes."""
        name = "/".join(filter(None, (self.resource.name, self.ref.namespace, self.ref.name)))
        return self.request.widen(self.revision + 1, *flag("--object", name), *["--delete-created"] * (not self.old))

    @property
    def has_equal_versions(self) -> bool:
        """True for a custom resource whose versions differ only in `apiVersion`."""
        definition = self.resource.definition
        return bool(definition) and Field(definition)["spec.conversion.strategy"].text != "Webhook"

    @property
    def home(self) -> str | None:
        """The namespace that it is, or is in."""
        return self.ref.name if self.resource.name == NAMESPACES else self.ref.namespace

    @property
    def is_default_account(self) -> bool:
        return (self.resource.name, self.ref.name) == ("serviceaccounts", "default")

    @property
    def is_short_lived(self) -> bool:
        """True if the span has both created and deleted it."""
        return self.old is None and self.new is None and self.reason is None

    @property
    def is_orphan(self) -> bool:
        return self.owner is not None and self.reason is None


def name_workload(kind: str, name: str) -> tuple[str, str]:
    """Return the Deployment that a ReplicaSet is named after, and any other owner as it is."""
    return ("Deployment", name.rpartition("-")[0]) if kind == "ReplicaSet" else (kind, name)


def locate(case: Case) -> list[str]:
    """Return the arguments that name the object for kubectl."""
    return [f"{case.resource.name}/{case.ref.name}", *[f"--namespace={case.ref.namespace}"] * bool(case.ref.namespace)]

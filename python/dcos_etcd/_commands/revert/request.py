"""The checked arguments of `plan_revert`."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import PROGRAM, Command, Need
from dcos_etcd._calls.tasks import run_raw

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd import _core
    from dcos_etcd._calls.arguments import ClusterAccess, Key
    from dcos_etcd._calls.waiting import Caller
    from dcos_etcd._commands.revert.kubectl import Kubectl

ETCD_FINDER: ContextVar[Callable[[ClusterAccess], ClusterAccess]] = ContextVar(
    "ETCD_FINDER", default=lambda given: given
)
"""Completes the access to etcd when it is first needed. The command line then searches the member of its machine."""


@model
class Request:
    """What is undone, and where.

    Attributes:
        source: The path and its keys, as words of a shell command.
        reading: The flags without which its objects can't be read.
        state: The flags that choose the state to return to, or `None` if a span is undone.
        is_by_time: True if no revision fixes the start of the span.
        exact_keys: The keys that were chosen by their whole names.
        objects: The kind, the namespace and the name of each chosen object.
        find_etcd: Returns the access to etcd. Most Kubernetes objects need none, so it is called late.
        timeout: The seconds for which to wait for Kubernetes.
    """

    source: str
    key_files: list[str]
    reading: tuple[str, ...]
    state: tuple[str, ...] | None
    is_by_time: bool
    decoder: _core.KubernetesDecoder
    etcd_prefix: Key | None
    namespaces: tuple[str, ...]
    kind: str | None
    names: tuple[str, ...]
    prefixes: tuple[bytes, ...]
    exact_keys: frozenset[bytes]
    objects: tuple[tuple[str, str | None, str], ...]
    only_deleted: bool
    delete_created: bool
    force: bool
    accepted: list[str]
    shows_values: bool
    new_addresses: bool
    allow_other_cluster: bool
    find_etcd: Callable[[], ClusterAccess]
    kubectl: Kubectl
    timeout: float

    @property
    def is_only_objects(self) -> bool:
        """True if the arguments choose no plain keys."""
        return bool(self.namespaces or self.kind or self.objects)

    @property
    def is_by_name(self) -> bool:
        """True if each chosen key or object is named."""
        return bool(self.objects or self.names or not self.prefixes)

    @property
    def kinds(self) -> list[str]:
        return self.kind.split(",") if self.kind else []

    @property
    def starts(self) -> tuple[bytes, ...]:
        """Each chosen key begins with one of these."""
        return (*self.prefixes, *self.exact_keys)

    def widen(self, first: int, *choice: str) -> str:
        """Return the command that also undoes all later changes of a choice. Those of others must stay."""
        return self.command(f"{first}-", *choice)

    def command(self, revisions: str, *choice: str) -> str:
        """Return the `revert` command for other changes of the same source and cluster."""
        flags = (*self.reading, *self.kubectl.flags, *["--allow-other-cluster"] * self.allow_other_cluster)
        span = ("--revisions", revisions) if self.state is None else self.state
        words = Command(*span, *choice, *flags, Need.ENV_FILES, Need.CLUSTER)
        return f"{PROGRAM} revert {self.source} {words}"


def run_core[Raw](task: _core.StartableTask[Raw], caller: Caller) -> Raw:
    return run_raw(task, caller.report)

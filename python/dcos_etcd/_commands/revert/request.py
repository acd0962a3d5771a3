"""The checked arguments of `plan_revert`."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd import _core
    from dcos_etcd._calls.arguments import ClusterAccess, Key
    from dcos_etcd._commands.revert.kubectl import Kubectl

ETCD_FINDER: ContextVar[Callable[[ClusterAccess], ClusterAccess]] = ContextVar(
    "ETCD_FINDER", default=lambda given: given
)
"""Completes the access to etcd when it is first needed. The command line then searches the member of its machine."""


@dataclass(frozen=True, kw_only=True)
class Request:
    """What is taken back, and where.

    Attributes:
        source: The path and its keys, as words of a shell command.
        is_by_time: True if no revision fixes the start of the span.
        find_etcd: Returns the access to etcd. Most Kubernetes objects need none, so it is called late.
        timeout: The seconds for which to wait for Kubernetes.
    """

    source: str
    is_by_time: bool
    decoder: _core.KubernetesDecoder
    etcd_prefix: Key | None
    namespaces: tuple[str, ...]
    kind: str | None
    names: tuple[str, ...]
    delete_created: bool
    allow_other_cluster: bool
    find_etcd: Callable[[], ClusterAccess]
    kubectl: Kubectl
    timeout: float

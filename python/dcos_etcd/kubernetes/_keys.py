"""What this package needs of a snapshot. `SnapshotAtRevision` has these members, and imports this package."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dcos_etcd import _core
    from dcos_etcd._calls.origin import Origin
    from dcos_etcd.models import Entry


class Keys(Protocol):
    """The keys of a snapshot at one revision."""

    _at: int | None
    _core: _core.SnapshotReader
    _origin: Origin | None

    @property
    def revision(self) -> int: ...
    def __contains__(self, key: bytes, /) -> bool: ...
    def __getitem__(self, key: bytes, /) -> Entry: ...
    def get(self, key: bytes, /) -> Entry | None: ...
    def range(self, *, start: bytes, end: bytes, limit: int) -> Iterator[Entry]: ...
    def history(self, key: bytes) -> list[Entry]: ...
    def _count(self, prefix: bytes) -> int: ...
    def _keys(self, prefix: bytes) -> Iterator[bytes]: ...
    def _expect_reads(self, count: int) -> None: ...

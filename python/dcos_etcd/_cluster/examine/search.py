"""Searches this machine for the data that the directory of its member lacks."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._cluster.judge.evidence import Elsewhere
from dcos_etcd._machine import data_dir
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import DataDirInspection, MemberSetup

_DATABASE = "member/snap/db"
_SET_ASIDE = re.compile(r"before-(start-)?\d{8}T\d{6}Z$")
"""The names under which the advised commands keep old data. The core leaves out those of its own restores."""


class Search:
    """Reads each place once.

    Attributes:
        unread: The directories that may have data, but could not be read.
    """

    def __init__(self, setup: MemberSetup) -> None:
        self._setup, self._platform = setup, find_platform(setup)
        self._data: dict[Path, DataDirInspection | None] = {}
        self.unread: list[str] = []

    def find_data(self, *, newer_than: int = 1, reads_log: bool = True) -> tuple[Elsewhere, ...]:
        """Look where etcd has logged its data, near the data directory, and in the platform's default place."""
        logged, found = self._logged if reads_log else [], []
        for place in dict.fromkeys((*logged, *self._nearby)):
            with self._reading(place):
                if (data := self._read(place)) is None or data.in_use or data.is_unused:
                    continue
                has_more = data.highest_revision is None or data.highest_revision > newer_than
                if has_more and (place in logged or _may_be_own(self._setup, data)):
                    found.append(_describe(data, "data-dir", is_in_place=place in logged))
        return tuple(sorted(found, key=lambda data: (data.is_in_place, data.written), reverse=True))

    def find_wal(self) -> Iterator[Elsewhere]:
        """Look for the WAL that fits the member's database."""
        setup = self._setup
        usual = setup.data_dir / "member/wal"
        for place in dict.fromkeys((usual, *self._logged)):
            with self._reading(place):
                if place != (setup.wal_dir or usual) and any(path.suffix == ".wal" for path in place.iterdir()):
                    data = data_dir.read_data(setup.data_dir, place)
                    if not any(defect.code.startswith("wal-") for defect in data.defects):
                        yield _describe(data, "wal-dir", is_in_place=True)

    @cached_property
    def _logged(self) -> list[Path]:
        return self._platform.list_logged_dirs(self._setup)

    @cached_property
    def _nearby(self) -> list[Path]:
        own, places = self._setup.data_dir.absolute(), []
        starts = (own, *map(Path, self._platform.default_dirs))
        for start in starts:
            places += [start, *map(Path, _core.find_nearby(str(start)))]
        # The core leaves out what it can't read.
        for directory in (*starts, next((parent for parent in own.parents if not data_dir.is_missing(parent)), own)):
            with self._reading(directory):
                for place in sorted(directory.iterdir()):
                    if place.name != "lost+found":
                        with self._reading(place):
                            (place / _DATABASE).stat()
        return [place for place in places if not _SET_ASIDE.search(place.name)]

    def _read(self, place: Path) -> DataDirInspection | None:
        setup = self._setup
        if place not in self._data:
            self._data[place] = None
            if place.resolve() != setup.data_dir.resolve():
                (place / _DATABASE).stat()
                wal_dir = setup.wal_dir if data_dir.is_missing(place / "member/wal") else None
                self._data[place] = data_dir.read_data(place, wal_dir)
        return self._data[place]

    @contextmanager
    def _reading(self, place: Path) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError, NotADirectoryError:
            pass
        except EtcdError, OSError:
            if str(place) not in self.unread:
                self.unread.append(str(place))


def _may_be_own(setup: MemberSetup, data: DataDirInspection) -> bool:
    """Return false for the data of another member on this machine, such as that of a second cluster."""
    listed = next((member for member in data.members_at_start if member.id == data.member_id), None)
    if setup.name == DEFAULTS["name"] and setup.peer_urls == (DEFAULTS[PEER_URLS],):
        # Nothing says who this member is, and the volumes of a cluster often lie side by side.
        own, place = setup.data_dir.resolve(), data.data_dir.resolve()
        is_nested = place.is_relative_to(own) or own.is_relative_to(place)
        return is_nested or len(data.members_at_start or data.members) <= 1
    return listed is None or listed.name == setup.name or not set(listed.peer_urls).isdisjoint(setup.peer_urls)


def _describe(data: DataDirInspection, setting: Literal["data-dir", "wal-dir"], *, is_in_place: bool) -> Elsewhere:
    files = [*data.wal_dir.glob("*.wal")] or [data.data_dir / _DATABASE]
    written = datetime.fromtimestamp(max(file.stat().st_mtime for file in files), UTC)
    return Elsewhere(
        path=str(data.data_dir if setting == "data-dir" else data.wal_dir),
        setting=setting,
        member=data.member_id,
        revision=data.highest_revision,
        written=f"{written:%Y-%m-%dT%H:%M:%SZ}",
        is_in_place=is_in_place,
    )

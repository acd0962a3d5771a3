"""Searches this machine for the data that the directory of its member lacks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timezone
from pathlib import Path
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._cluster.judge.evidence import Elsewhere
from dcos_etcd._machine import data_dir
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import DataDirInspection, MemberSetup

_MAX_PLACES = 20
"""The number of directories whose data is read."""
_SET_ASIDE = re.compile(r"before-(start-)?\d{8}T\d{6}Z$")
"""The names under which the advised commands keep old data. The core leaves out those of its own restores."""


def find_data(setup: MemberSetup, *, newer_than: int = 1, reads_log: bool = True) -> tuple[Elsewhere, ...]:
    """Look where etcd has logged its data, near the data directory, and in the platform's default place."""
    platform = find_platform(setup)
    logged = platform.list_logged_dirs(setup) if reads_log else []
    places = [*logged]
    for start in (setup.data_dir, *map(Path, platform.default_dirs)):
        places += [start, *map(Path, _core.find_nearby(str(start.absolute())))]
    places = [place for place in places if place in logged or not _SET_ASIDE.search(place.name)]
    found = []
    for place in list(dict.fromkeys(places))[:_MAX_PLACES]:
        with suppress(EtcdError, OSError):
            if place.resolve() == setup.data_dir.resolve() or not (place / "member/snap/db").exists():
                continue
            data = data_dir.read_data(place, None if (place / "member/wal").exists() else setup.wal_dir)
            has_more = data.highest_revision is None or data.highest_revision > newer_than
            if has_more and not (data.in_use or data.is_unused) and (place in logged or _may_be_own(setup, data)):
                found.append(_describe(data, "data-dir", is_in_place=place in logged))
    return tuple(sorted(found, key=lambda data: (data.is_in_place, data.written), reverse=True))


def find_wal(setup: MemberSetup) -> Iterator[Elsewhere]:
    """Look for the WAL that fits the member's database."""
    places = (setup.data_dir / "member/wal", *find_platform(setup).list_logged_dirs(setup))
    for place in list(dict.fromkeys(places))[:_MAX_PLACES]:
        with suppress(EtcdError, OSError):
            if place != (setup.wal_dir or places[0]) and any(place.glob("*.wal")):
                data = data_dir.read_data(setup.data_dir, place)
                if not any(defect.code.startswith("wal-") for defect in data.defects):
                    yield _describe(data, "wal-dir", is_in_place=True)


def _may_be_own(setup: MemberSetup, data: DataDirInspection) -> bool:
    """Return false for the data of another member on this machine, such as that of a second cluster."""
    listed = next((member for member in data.members_at_start if member.id == data.member_id), None)
    is_anonymous = setup.name == DEFAULTS["name"] and setup.peer_urls == (DEFAULTS[PEER_URLS],)
    if listed is None or is_anonymous:
        return True
    return listed.name == setup.name or not set(listed.peer_urls).isdisjoint(setup.peer_urls)


def _describe(data: DataDirInspection, setting: Literal["data-dir", "wal-dir"], *, is_in_place: bool) -> Elsewhere:
    files = [*data.wal_dir.glob("*.wal")] or [data.data_dir / "member/snap/db"]
    written = datetime.fromtimestamp(max(file.stat().st_mtime for file in files), timezone.utc)
    return Elsewhere(
        path=str(data.data_dir if setting == "data-dir" else data.wal_dir),
        setting=setting,
        member=data.member_id,
        revision=data.highest_revision,
        written=f"{written:%Y-%m-%dT%H:%M:%SZ}",
        is_in_place=is_in_place,
    )

"""Counts the keys whose writes a recovery or its undo drops, by prefix."""

import warnings
from collections.abc import Mapping
from contextlib import suppress

from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._cluster.recover import calls, loss
from dcos_etcd._commands import read
from dcos_etcd._machine.journal import Recovery
from dcos_etcd.exceptions import EtcdError, SnapshotWarning
from dcos_etcd.models import LostKeys, MemberSetup
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.fleet.hosts import Fleet, Host

_REPEATS = 3
"""A busy etcd can reuse a page during the read, which then fails."""


def find(
    fleet: Fleet, recovery: Recovery, surveys: Mapping[str, Survey], *, is_undo: bool
) -> tuple[tuple[LostKeys, ...], tuple[str, ...]]:
    """Ask the member with the highest revision of each timeline. Also returns the hosts whose data can't be read."""
    bases = loss.find_bases(recovery, surveys, is_undo=is_undo)
    by_revision = sorted(bases, key=lambda host: (surveys[host].revision or 0, -list(surveys).index(host)))
    hosts = {(surveys[host].cluster_id, bases[host]): host for host in by_revision}.values()

    def ask(host: Host) -> dict[str, int]:
        return host.call(calls.count_written, setup=surveys[host.name].setup, after=bases[host.name])

    answers, unread = fleet.attempt(hosts, ask)
    lost = tuple(
        LostKeys(host=host, prefix=prefix, count=count, is_other_timeline=bases[host] is None)
        for host in surveys
        for prefix, count in answers.get(host, {}).items()
    )
    return lost, tuple(unread)


def read_member(setup: MemberSetup, after: int | None) -> dict[str, int]:
    """Read the database in place. A count is not worth a copy, so it lacks writes that are only in the WAL."""
    for _ in range(_REPEATS):
        with suppress(EtcdError):
            return _count_in_place(setup, after)
    return _count_in_place(setup, after)


def _count_in_place(setup: MemberSetup, after: int | None) -> dict[str, int]:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", SnapshotWarning)
        with read.open(setup.data_dir / "member/snap/db") as snapshot:
            return count_written(snapshot, after)


def count_written(snapshot: read.Snapshot, after: int | None) -> dict[str, int]:
    return run_raw(snapshot._core.count_written(after))

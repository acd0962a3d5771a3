"""Finds the locks that a backup would give back to an earlier holder."""

import warnings
from collections.abc import Iterable, Mapping

from dcos_etcd._base.output.options import option
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._cluster.recover import calls
from dcos_etcd._cluster.recover.export import Export, Holder
from dcos_etcd._commands import read
from dcos_etcd._machine.member_files import open_view
from dcos_etcd.exceptions import SnapshotWarning
from dcos_etcd.models import MemberSetup
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.fleet.hosts import Fleet, Host


def read_member(setup: MemberSetup, holders: Iterable[Holder]) -> list[str]:
    """Apply `find_moved` to a copy of a member's data."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", SnapshotWarning)
        with open_view(setup.data_dir, setup.wal_dir) as view, read.open(view.path) as snapshot:
            return find_moved(snapshot, holders)


def find_moved(snapshot: read.Snapshot, holders: Iterable[Holder]) -> list[str]:
    """Return the keys that another client holds in the data of a member."""
    return run_raw(snapshot._core.find_moved([(one.key, one.lease, one.value_crc) for one in holders]))


def find_moved_locks(fleet: Fleet, export: Export, surveys: Mapping[str, Survey], best: str | None) -> list[str] | None:
    """Compare the holders in a backup with those on the host that has the `best` data. `None` means unknown."""

    def ask(host: Host) -> list[str] | None:
        return host.call(calls.moved_locks, setup=surveys[host.name].setup, holders=export.holders)

    if not export.holders:
        return []
    # Data that can't be read must not stop the plan: it may be the reason for the recovery.
    return fleet.attempt([best], ask)[0].get(best) if best else None


def warn_about_unknown() -> Problem:
    """Without this, the operator would take the locks for unchanged. It is no risk, because each total loss has it."""
    return make_problem(
        "locks-unknown",
        "the backup has keys with a lease, and no member shows who has them now. If one is a lock, an old leader can "
        f"take over with old data. Pause these clients first, and leave their keys out with {option('exclude_prefix')}",
    )

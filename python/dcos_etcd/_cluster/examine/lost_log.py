"""Finds the signs that a member has begun a new log over its database.

Such a cluster works. But a new member builds its keys from the log, and so lacks those from before.
"""

from contextlib import suppress
from dataclasses import replace

from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Log, Run
from dcos_etcd._machine import data_dir
from dcos_etcd._machine.replacement import read_replacement
from dcos_etcd.models import MemberSetup


def add_signs(own: Evidence, setup: MemberSetup) -> Evidence:
    if not (isinstance(own.ids, Ids) and isinstance(own.log, Log) and own.log.is_complete):
        return own
    cluster_id = own.ids.cluster
    with suppress(OSError):
        own = replace(own, lost_log=_find_old_wal(setup, own.log))
        if (journal := read_replacement()) and journal.cluster_id == cluster_id:
            own = replace(own, has_failed_proof=journal.has_failed_proof)
    return own


def _find_old_wal(setup: MemberSetup, log: Log) -> str:
    """Describe a WAL in the usual place whose last write is not in the log. A WAL that was copied has no such write."""
    usual = setup.data_dir / "member/wal"
    if setup.wal_dir is None or setup.wal_dir.resolve() == usual.resolve() or not any(usual.glob("*.wal")):
        return ""
    old = data_dir.inspect(setup.data_dir)
    if old is None or not (index := old.committed_write_index):
        return ""
    run = Log(runs=tuple(Run(*run) for run in old.runs)).find_run(index)
    if run is None or ((current := log.find_run(index)) and current.is_like(run)):
        return ""
    return f"its WAL was left behind in {usual}, and etcd has begun a new one in {setup.wal_dir}"

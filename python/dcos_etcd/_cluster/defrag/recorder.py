"""Keeps a compaction from dropping changes that a recorder has not saved yet."""

from datetime import UTC, datetime, timedelta

from dcos_etcd._base import clock
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._calls.waiting import pause
from dcos_etcd._commands.repository import list_backups
from dcos_etcd.exceptions import DefragError
from dcos_etcd.models import BackupList, DefragMember, DefragProgress
lazy from dcos_etcd._cluster.defrag.cluster import Cluster

_MAX_SILENCE = timedelta(minutes=10)
"""A recorder that runs confirms its position every minute."""

_PAUSE = 1.0


def wait_for_recorder(cluster: Cluster, member: DefragMember, repository: StrPath, revision: int) -> None:
    """Wait until the repository has a revision. Refuse to go on if its recorder lags or has stopped."""
    deadline = clock.monotonic() + cluster.timeout
    while True:
        listing = list_backups(repository)
        until = listing.changes_saved_until
        if until is None:
            return
        saved = cluster.find_saved(member, repository)
        if saved is None:
            saved = _guess_saved(listing)
        if saved >= revision:
            return
        progress = f"only revision {saved} of {revision}" if saved else "nothing of this cluster's timeline"
        has_stopped = datetime.now(UTC) - until > _MAX_SILENCE
        if has_stopped or clock.monotonic() > deadline:
            state = f"has stopped, and has saved {progress}" if has_stopped else f"has saved {progress}"
            raise DefragError(
                f"the recorder of {repository} {state}, and a compaction would "
                f"leave a gap; repair the recorder, or accept the gap with {option('repository', '')}"
            )
        cluster.caller.report(DefragProgress(member=None, step="waiting for the recorder"))
        pause(_PAUSE)


def _guess_saved(listing: BackupList) -> int:
    """Without timelines, only the newest file counts: older files can have higher revisions from before a restore."""
    ends = [(span.ended_at, span.last_revision) for span in listing.spans[-1:]]
    ends += [(backup.created_at, backup.revision) for backup in listing.snapshots[-1:]]
    return max(ends)[1] if ends else 0

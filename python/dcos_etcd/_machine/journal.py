"""What each member remembers of the last recovery. The coordinator keeps no state.

| state | meaning | the data in `DATA_DIR/member` |
|---|---|---|
| `staging` | the new data is being sent | old |
| `staged` | the new data is complete, in `DATA_DIR/recovery-ID/member` | old |
| `switching` | all members are staged, and etcd may have been stopped | old or new |
| `starting` | all members were exchanged, and etcd may have been started | new |
| `done` | the member has answered with the new cluster id and the expected hash | new |
| `undoing` | the way back was chosen | old or new |
| `undone` | the member is as before | old |

Which data is in place is never taken from the state, but from the inode of the directory, and the cluster id in it.
So each step can be repeated, whenever it was interrupted.

An undo that raises the revision ends with a second recovery, from the old data, which has `Recovery.undoes`. If that
one goes back, the journal of the undo takes its place again.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._machine.dcos.start_file import StartFile
from dcos_etcd._machine.hosting import locate
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import MemberSetup
from dcos_etcd.models._convert import build_model

STATE_DIR = Path("/var/lib/dcos-etcd")
PATH = STATE_DIR / "recovery.json"
_EARLIER_PATH = STATE_DIR / "earlier-recovery.json"
"""Where older releases keep the only earlier journal."""
SIDE_PREFIX = "recovery-"
_WAL_KEY = "with_separate_wal"
"""Releases up to 0.7.0 have stored the journal of a member with a separate WAL under this key."""

GONE = 0
"""The inode of data that no longer exists."""

State = Literal["staging", "staged", "switching", "starting", "done", "undoing", "undone"]


@model
class Target:
    """A member of the new cluster.

    Attributes:
        cluster_id: The id in the member's old data.
        base: The revision of that data after which its writes are lost. `None` if it has another timeline.
        has_own_writes: True if that data has writes which the survivor lacks, and lacks some of the survivor's.
    """

    host: str
    name: str
    peer_urls: tuple[str, ...]
    cluster_id: str | None = None
    base: int | None = None
    has_own_writes: bool = False


@model
class Log:
    """How far the data in a `member` directory has got. A position is a term and an index, and compares as in raft.

    Attributes:
        revision: An upper limit for the revision.
        end: The position of the last entry.
        write: The position of the last write of a client.
        committed: An index up to which all entries are committed.
    """

    cluster_id: str | None
    member_id: str | None
    revision: int
    end: tuple[int, int] = (0, 0)
    write: tuple[int, int] = (0, 0)
    committed: int = 0

    @property
    def has_positions(self) -> bool:
        """False if the WAL was not read, so that only the revision can be compared."""
        return self.end != (0, 0)


@model(kw_only=False)
class Span:
    """Consecutive entries of one leader in the log of a cluster. The last four fields are as in `Run` of the core."""

    cluster_id: str
    first: int
    last: int
    term: int
    mark: int | None


@model
class Undo:
    """A recovery that is being undone, as in `Recovery`, and the number of its revisions that this drops."""

    id: str
    source: str
    revision: int
    time: datetime | None
    lost_revisions: int | None


@model
class Learner:
    """A learner of the old cluster. `host`, `setup` and `cluster_id` are known if the plan has reached its machine."""

    name: str
    peer_urls: tuple[str, ...]
    host: str | None = None
    setup: MemberSetup | None = None
    cluster_id: str | None = None


@model
class Recovery:
    """The decisions of a plan, which are the same on all members.

    Attributes:
        number: Higher than that of every earlier recovery on these members. Clocks can't order recoveries.
        earlier: The id of the finished recovery whose data this one replaces. It can be undone after this one.
        left_out: The members of the old cluster that are not in the new one.
        survivor: The name of the member whose data is used, or `None` for a backup.
        last_write_index: The raft index of the survivor's last write that the new data contains.
        survivor_log: The survivor's log when it was copied.
        source_ids: The ids of the cluster and of the members from which the new data comes.
        former_ids: The ids that this cluster and its members have had before.
        uncompared: The old members that may have had more writes than the logs that were compared.
        learners: Those of `left_out` that had no vote.
        undoes: The recovery whose undo this one completes, by raising the revision of the old data.
        given_up: The old logs that this plan and those of earlier recoveries have seen. A write outside of them was
            neither restored nor given up, whichever member has it.
    """

    id: str
    number: int
    planned_at: datetime
    source: str
    revision: int
    time: datetime | None
    new_revision: int
    token: str
    members: tuple[Target, ...]
    earlier: str | None = None
    left_out: tuple[str, ...] = ()
    survivor: str | None = None
    last_write_index: int | None = None
    survivor_log: Log | None = None
    source_ids: tuple[str, ...] = ()
    former_ids: tuple[str, ...] = ()
    uncompared: tuple[str, ...] = ()
    given_up: tuple[Span, ...] = ()
    learners: tuple[Learner, ...] = ()
    undoes: Undo | None = None

    @property
    def shown_id(self) -> str:
        """The id by which the operator knows this work."""
        return self.undoes.id if self.undoes else self.id

    def lacks_write_of_survivor(self, log: Log) -> bool:
        return log.write[1] > (self.last_write_index or 0)

    @property
    def is_old(self) -> bool:
        """True if the cluster may have been in use for long. The operator may then mean another recovery."""
        return datetime.now(UTC) - self.planned_at > timedelta(days=1)

    @property
    def initial_cluster(self) -> str:
        """The value of etcd's flag `--initial-cluster`."""
        return ",".join(f"{member.name}={url}" for member in self.members for url in member.peer_urls)

    @property
    def quorum(self) -> int:
        return len(self.members) // 2 + 1


@model
class Staged:
    """The new data of a member before its first start.

    Attributes:
        sha256: `blake3:` and that hash of its database. A journal of 0.5.0 or older has the SHA-256.
        last_index: The end of its WAL.
        api_servers: The addresses of the Kubernetes API servers that have registered in this data.
    """

    inode: int
    cluster_id: str
    sha256: str
    hash: int
    last_index: int
    api_servers: tuple[str, ...] = ()


@model
class Before:
    """A member just before it was stopped. `inode` is that of its old data, and `dependents` stop with it."""

    inode: int | None
    cluster_id: str | None
    was_started: bool
    had_quorum: bool
    voters: int
    dependents: tuple[str, ...]
    committed: int = 0


@model
class Journal:
    """The part of one member in a recovery.

    Attributes:
        setup: The member's settings, which can't always be discovered in the middle of a recovery.
        had_data_dir: False if the recovery has created the data directory.
        absent: The members without which the recovery was continued.
        failure: Why the way back was chosen, unless the operator has asked for it.
    """

    recovery: Recovery
    setup: MemberSetup
    state: State
    had_data_dir: bool
    start_files: tuple[StartFile, ...] = ()
    staged: Staged | None = None
    before: Before | None = None
    absent: tuple[str, ...] = ()
    failure: str | None = None

    @property
    def side_name(self) -> str:
        return f"{SIDE_PREFIX}{self.recovery.id}"

    @property
    def side_dir(self) -> Path:
        """The directory with the `member` that is not in place."""
        return side_root(self.setup) / self.side_name

    @property
    def is_reversed(self) -> bool:
        return self.state in ("undoing", "undone")

    @property
    def is_finished(self) -> bool:
        return self.state in ("done", "undone")

    @property
    def is_undone(self) -> bool:
        """True if an undo has ended, with or without a raised revision."""
        return self.state == ("done" if self.recovery.undoes else "undone")

    def is_of(self, setup: MemberSetup) -> bool:
        """Return whether this is the journal of a member. A machine with two clusters has one journal for both."""
        return self.setup.unit == setup.unit or self.setup.data_dir == setup.data_dir

    def reconcile(self, inode: int | None, log: Log | None) -> Journal:
        """Correct the inodes by the data in place. The member may have joined again, and inodes are used again."""
        staged, before = self.staged, self.before
        if inode is None or log is None or log.cluster_id is None or staged is None:
            return self
        is_new = log.cluster_id == staged.cluster_id
        if is_new or inode == staged.inode:
            staged = replace(staged, inode=inode if is_new else GONE)
        if before is not None and before.inode is not None:
            # A cluster that has started empty has the old id too.
            if log.cluster_id == before.cluster_id and log.end[1] >= before.committed:
                before = replace(before, inode=inode)
            elif inode == before.inode and (is_new or before.cluster_id is not None):
                before = replace(before, inode=GONE)
        return replace(self, staged=staged, before=before)


def side_root(setup: MemberSetup) -> Path:
    """Return the directory that has the side directories of a member."""
    return setup.keep_dir or setup.data_dir


def place_member(setup: MemberSetup, side_name: str, inode: int | None) -> None:
    """Put the `member` with this inode into the data directory, and what is there into the side directory."""
    if setup.keep_dir is not None:
        setup.data_dir.mkdir(mode=0o700, exist_ok=True)
    _core.place_member(str(setup.data_dir), side_name, inode, str(side_root(setup)))


def newest_journals(journals: Mapping[str, Journal | None]) -> dict[str, Journal]:
    """Return the journals of the last recovery that has reached one of these hosts."""
    found = {host: journal for host, journal in journals.items() if journal}
    last = max((one.recovery for one in found.values()), key=lambda one: (one.number, one.planned_at), default=None)
    return {host: journal for host, journal in found.items() if last and journal.recovery.id == last.id}


def read_journal(recovery_id: str | None = None) -> Journal | None:
    """Return the last journal. After an undo, `recovery_id` can choose the one before."""
    journal = _read(PATH)
    if journal and journal.is_undone and recovery_id and recovery_id == journal.recovery.earlier:
        earlier = _read(_archive_path(recovery_id)) or _read(_EARLIER_PATH)
        return _follow_raise(earlier, journal) if earlier and earlier.recovery.id == recovery_id else journal
    return journal


def _follow_raise(earlier: Journal, last: Journal) -> Journal:
    """Let the raised copy of an earlier recovery's data stand for that data, so that this recovery can be undone."""
    raising = last.recovery
    if not (raising.undoes and earlier.staged and earlier.staged.cluster_id in raising.source_ids):
        return earlier
    # The revisions that were skipped must not count as lost.
    start = earlier.recovery.new_revision + raising.new_revision - raising.revision
    return replace(earlier, recovery=replace(earlier.recovery, new_revision=start), staged=last.staged)


def read_undo(recovery: Recovery) -> Journal | None:
    """Return the journal of the undo that a recovery completes."""
    return _read(_archive_path(recovery.undoes.id)) if recovery.undoes else None


def _archive_path(recovery_id: str) -> Path:
    return STATE_DIR / f"recovery-{recovery_id}.json"


def _read(path: Path) -> Journal | None:
    path = locate(path)
    try:
        content, _, _ = _core.read_small_file(str(path))
    except FileNotFoundError:
        return None
    try:
        stored = json.loads(content)
        return build_model(Journal, stored.get(_WAL_KEY, stored))
    except ValueError, TypeError, AttributeError:
        raise RecoveryError(
            f"{path} is corrupt; move it away on every member, and start a new recovery. The last one then can't be "
            "resumed or undone"
        ) from None


def begin_journal(journal: Journal) -> None:
    """Write the journal of a new recovery, and keep that of the recovery whose data it replaces, or which it undoes."""
    kept_id = journal.recovery.undoes.id if journal.recovery.undoes else journal.recovery.earlier
    if (kept := read_journal(kept_id)) and kept.recovery.id == kept_id:
        write_journal(kept, _archive_path(kept.recovery.id))
    write_journal(journal)


def write_journal(journal: Journal, path: Path = PATH) -> None:
    _core.replace_file(str(locate(path)), json.dumps(to_json_value(journal)).encode(), mode=0o600, owner=None)

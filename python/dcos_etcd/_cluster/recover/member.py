"""The steps of a recovery on one member. Each of them can be repeated; `journal.py` lists the states between them.

The way forward and the way back have the same steps: `stop`, `exchange`, `start` and `finish`. The journal says which
data is wanted, and a member that has it in place is not stopped.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.paths import exists
from dcos_etcd._calls.risks import REVIEWED
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._cluster.examine import peers
from dcos_etcd._cluster.examine.survey import Status, to_log
from dcos_etcd._commands import read
from dcos_etcd._commands.restore import restore
from dcos_etcd._machine import member_files, replacement, separate_wal
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd._machine.dcos import start_files
from dcos_etcd._machine.hosting import locate
from dcos_etcd._machine.journal import (
    GONE,
    SIDE_PREFIX,
    Before,
    Journal,
    Learner,
    Recovery,
    Staged,
    State,
    begin_journal,
    place_member,
    read_undo,
    side_root,
    write_journal,
)
from dcos_etcd._machine.platforms.registry import find_platform, find_service
from dcos_etcd._machine.service import halt
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import DataDirInspection, MemberSetup, Progress

_API_SERVERS = b"/registry/masterleases/"
"""The prefix below which each API server of Kubernetes has a key with its address."""
_MAX_API_SERVERS = 20

_DEPENDENTS_TIME = 100.0
"""Seconds after which etcd is stopped although a dependent has not ended. systemd kills a unit after 90."""
_PEER_TIME = 15.0
"""Seconds after which the next member is started although this one does not answer the others yet."""
_MAX_FAILURE_LENGTH = 2000


def retire_learner(learner: Learner, recovery_id: str, pause: Callable[[], None], timeout: float) -> None:
    """Stop a learner of the old cluster, and move its data aside. Without a leader, it would still answer reads."""
    setup = learner.setup
    data = inspect(setup.data_dir, setup.wal_dir) if setup else None
    # A repeated step must not touch a member that has joined the new cluster since.
    if setup is None or data is None or data.cluster_id != learner.cluster_id:
        return
    halt(find_service(setup), setup.data_dir, pause, timeout)
    find_platform(setup).forbid_new_cluster(setup)
    separate_wal.pack(setup)
    side_name = f"{SIDE_PREFIX}{recovery_id}"
    (side_root(setup) / side_name).mkdir(mode=0o700, parents=True, exist_ok=True)
    place_member(setup, side_name, None)
    separate_wal.unpack(setup)


class LocalMember:
    """The member on this machine, with its journal. The caller holds the lock."""

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self._started_at = time.time()
        self.service = find_service(journal.setup)
        self._data_dir = str(journal.setup.data_dir)

    @classmethod
    def create(cls, recovery: Recovery, setup: MemberSetup) -> LocalMember:
        """Begin the journal of a new recovery."""
        had_data_dir = exists(setup.data_dir)
        files = find_platform(setup).read_start_files(setup)
        journal = Journal(recovery=recovery, setup=setup, state="staging", had_data_dir=had_data_dir, start_files=files)
        begin_journal(journal)
        locate(replacement.PATH).unlink(missing_ok=True)
        return cls(journal)

    def stage(self, snapshot: str, options: dict[str, Any], progress: Callable[[Progress], object]) -> Staged:
        """Restore a snapshot next to the old data, which may be in use."""
        journal = self.journal
        recovery, setup = journal.recovery, journal.setup
        if journal.state not in ("staging", "staged"):
            raise RecoveryError(f"new data can't be staged in the state {journal.state}")
        self._update(state="staging", staged=None)
        if not self._has_data():
            # DC/OS takes a master with a data directory for one that has joined.
            find_platform(setup).forbid_new_cluster(setup)
        _core.discard_side(str(side_root(journal.setup)), journal.side_name)
        report = restore(
            snapshot,
            data_dir=journal.side_dir,
            name=setup.name,
            initial_cluster=recovery.initial_cluster,
            initial_cluster_token=recovery.token,
            owner=setup.owner,
            bump_revision=recovery.new_revision - recovery.revision,
            accept=REVIEWED,
            progress=progress,
            **options,
        )
        database = journal.side_dir / "member/snap/db"
        sha256 = f"blake3:{run_raw(_core.hash_file(str(database)), progress)}"
        with read.open(database, progress=progress) as restored:
            key_space = restored.hash_kv()
            leases = restored.range(prefix=_API_SERVERS, limit=_MAX_API_SERVERS, keys_only=True)
            api_servers = tuple(one.key.removeprefix(_API_SERVERS).decode(errors="replace")[:64] for one in leases)
        inode, data = _core.member_inode(str(journal.side_dir)), inspect(journal.side_dir)
        if inode is None or data is None or key_space.revision != recovery.new_revision:
            raise RecoveryError(f"{journal.side_dir} does not contain revision {recovery.new_revision}")
        staged = Staged(
            inode=inode,
            cluster_id=report.cluster_id,
            sha256=sha256,
            hash=key_space.hash,
            last_index=data.last_index or 0,
            api_servers=api_servers,
        )
        self._update(state="staged", staged=staged)
        return staged

    def begin(self, status: Status, absent: tuple[str, ...]) -> None:
        """Choose the way forward. Checks everything that could fail after the stop, and saves what an undo needs."""
        data = self._reconcile()
        journal, log = self.journal, to_log(data)
        if not self._is_new():
            self._check_staged()
            member_files.check_space(journal.setup)
        before = journal.before
        if before is None or journal.state == "undone":
            undo = read_undo(journal.recovery)
            before = Before(
                inode=GONE if self._is_new() else self._inode(),
                cluster_id=data.cluster_id if data is not None and not self._is_new() else None,
                was_started=self.service.is_started(),
                had_quorum=status.has_quorum,
                voters=sum(not member.is_learner for member in data.members_at_start) if data is not None else 0,
                dependents=undo.before.dependents if undo and undo.before else (),
                committed=min(log.committed, log.end[1]) if log else 0,
            )
        state = journal.state if journal.state in ("starting", "done") and self._is_new() else "switching"
        self._update(state=state, before=before, absent=tuple(dict.fromkeys(journal.absent + absent)), failure=None)
        self._add_dependents()

    def reverse(self, failure: str | None) -> None:
        """Choose the way back."""
        self._reconcile()
        self._add_dependents()
        state = "undone" if self.journal.state == "undone" else "undoing"
        self._update(state=state, absent=(), failure=failure and failure[:_MAX_FAILURE_LENGTH])

    def hold(self, pause: Callable[[], None], timeout: float) -> None:
        """Keep an undo unfinished, and etcd stopped, so that the old data gets no write while it is copied."""
        if (before := self.journal.before) is not None:
            was_started = before.was_started or self.service.is_started()
            self._update(state="undoing", before=replace(before, was_started=was_started))
        if self.service.is_started():
            self.stop_dependents(pause, timeout)
        self.halt(pause, timeout)

    def call_off(self, state: State, *, was_started: bool) -> None:
        """Return to the state before an undo that has swapped nothing."""
        if was_started:
            self.service.start()
            self.service.start_dependents(self.journal.before.dependents if self.journal.before else ())
        self._update(state=state)

    def discard(self, failure: str) -> None:
        """End a recovery that has stopped no member, and delete its data."""
        if self._is_new():
            raise RecoveryError("the new data is in place already")
        self.reverse(failure)
        self._update(before=None)
        self.finish()

    def release(self, status: Status, pause: Callable[[], None], timeout: float) -> None:
        """End the journal of a member that can't get the wanted data. Its etcd stops, unless it is in a quorum."""
        if not self.journal.is_finished:
            if not status.has_quorum:
                self.halt(pause, timeout)
            self._update(state="undone" if self.journal.is_reversed else "done")

    def stop_dependents(self, pause: Callable[[], None], timeout: float) -> None:
        """Stop the dependents while they can still write to etcd, and wait for them."""
        names, deadline = self.service.dependents(), clock.monotonic() + min(timeout, _DEPENDENTS_TIME)
        self.service.stop_dependents(names)
        while self.service.are_stopping(names) and clock.monotonic() < deadline:
            pause()

    def stop(self, pause: Callable[[], None], timeout: float) -> None:
        """Stop etcd, unless the wanted data is in place."""
        if self.needs_exchange():
            self.halt(pause, timeout)

    def halt(self, pause: Callable[[], None], timeout: float) -> None:
        halt(self.service, self.journal.setup.data_dir, pause, timeout)

    def exchange(self, pause: Callable[[], None], timeout: float) -> None:
        """Put the wanted data in place."""
        journal = self.journal
        if journal.staged is None or journal.before is None:
            return
        if self.needs_exchange() and (self.service.is_started() or self.service.list_users()):
            self.stop(pause, timeout)
        if self._has_wrong_member():
            find_platform(journal.setup).forbid_new_cluster(journal.setup)
            separate_wal.pack(journal.setup)
            if not journal.is_reversed and (inode := self._inode()) not in (None, journal.before.inode):
                # etcd has made other data in between, or a lone WAL was packed. An undo brings that back.
                self._update(before=replace(journal.before, inode=inode, cluster_id=None, committed=0))
            wanted = journal.before.inode if journal.is_reversed else journal.staged.inode
            place_member(journal.setup, journal.side_name, wanted)
        if users := _core.find_users(str(journal.side_dir)):
            raise RecoveryError(f"{', '.join(users)} has opened the replaced database in {journal.side_dir}; stop it")
        separate_wal.unpack(journal.setup)
        if not journal.is_reversed:
            find_platform(journal.setup).describe_cluster(journal.setup, journal.recovery.initial_cluster)
        elif journal.state == "undoing" and self._has_data():
            start_files.put_back(journal.start_files)

    def start(self) -> None:
        """Start etcd. A member without data is never started, and the way back starts only what ran before."""
        if not self.journal.is_reversed and not self._is_new():
            raise RecoveryError(f"the new data is no longer in {self._data_dir}")
        if self.journal.state == "switching":
            self._update(state="starting")
        before = self.journal.before
        if not self.journal.is_reversed or (self.journal.state == "undoing" and before and self._may_run(before)):
            self._started_at = time.time()
            self.service.start()

    def wait_for_peer_port(self, pause: Callable[[], None]) -> None:
        """Wait until etcd answers the other members, for which it needs no quorum."""
        setup, deadline = self.journal.setup, clock.monotonic() + _PEER_TIME
        urls = next(one.peer_urls for one in self.journal.recovery.members if one.name == setup.name)
        while clock.monotonic() < deadline and self.service.is_started():
            if peers.probe(setup.peer, urls, timeout=1).reach not in ("closed", "silent"):
                return
            pause()

    def find_cause(self) -> str | None:
        """Return what etcd has logged about a failure since its last start by this agent."""
        return find_platform(self.journal.setup).read_log(self.journal.setup, self._started_at)

    def finish(self) -> None:
        """Start the dependents, and end the journal. Data that etcd has never used is deleted on the way back."""
        journal = self.journal
        before = journal.before
        if journal.is_finished:
            return
        if before is None:
            self._remove_staged()
        elif not journal.is_reversed:
            self.service.start_dependents({*before.dependents, *self.service.parked()})
        elif self._may_run(before):
            self.service.start_dependents(before.dependents)
        if journal.is_reversed and (undo := read_undo(journal.recovery)):
            write_journal(undo)
        else:
            self._update(state="undone" if journal.is_reversed else "done")

    def needs_exchange(self) -> bool:
        """Return whether the wanted data is not in place."""
        return self._has_wrong_member() or separate_wal.is_blocked(self.journal.setup.wal_dir)

    def _has_wrong_member(self) -> bool:
        before = self.journal.before
        if before is None or self.journal.state == "undone":
            return False
        if not self.journal.is_reversed:
            return not self._is_new()
        # A file system that can't exchange two names leaves no `member` if the agent is killed in between.
        return self._is_new() or (self._inode() is None and before.inode is not None)

    def has_led(self) -> bool:
        """Return whether the WAL of the new data has grown, which needs a leader. etcd must be stopped."""
        journal = self.journal
        data, staged = self.inspect() if self._is_new() else inspect(journal.side_dir), journal.staged
        return data is None or staged is None or not data.exists or (data.last_index or 0) > staged.last_index

    def inspect(self) -> DataDirInspection | None:
        """Read the data in place."""
        return inspect(self.journal.setup.data_dir, self.journal.setup.wal_dir)

    def _reconcile(self) -> DataDirInspection | None:
        data = self.inspect()
        found = self.journal.reconcile(self._inode(), to_log(data))
        self._update(staged=found.staged, before=found.before)
        return data

    def _add_dependents(self) -> None:
        """Remember the dependents that run now, so that they are started again."""
        if (before := self.journal.before) is not None:
            names = dict.fromkeys((*before.dependents, *self.service.dependents()))
            self._update(before=replace(before, dependents=tuple(names)))

    def _remove_staged(self) -> None:
        journal = self.journal
        _core.discard_side(str(side_root(journal.setup)), journal.side_name)
        if not journal.had_data_dir:
            with suppress(OSError):  # etcd has used it since
                journal.setup.data_dir.rmdir()
        start_files.put_back(journal.start_files)

    def _may_run(self, before: Before) -> bool:
        return before.was_started and self._has_data()

    def _has_data(self) -> bool:
        data_dir = self.journal.setup.data_dir
        # A member with a WAL is never unused, and reading the WAL would add to the downtime.
        data = None if any(data_dir.glob("member/wal/*.wal")) else inspect(data_dir)
        return self._inode() is not None and not (data is not None and data.is_unused)

    def _inode(self) -> int | None:
        return _core.member_inode(self._data_dir)

    def _is_new(self) -> bool:
        return self.journal.staged is not None and self._inode() == self.journal.staged.inode

    def _check_staged(self) -> None:
        journal = self.journal
        if journal.before is not None and self._inode() is None:
            return  # the exchange may be half done, and finds the directory by its inode
        if journal.staged is None or _core.member_inode(str(journal.side_dir)) != journal.staged.inode:
            raise RecoveryError(f"the new data is missing in {journal.side_dir}")
        data = inspect(journal.side_dir)
        if data is None or data.defects:
            reason = data.defects[0] if data is not None else "it can't be read"
            raise RecoveryError(f"the new data in {journal.side_dir} is corrupt: {reason}")

    def _update(self, **changes: Any) -> None:  # noqa: ANN401 - fields of the journal
        journal = replace(self.journal, **changes)
        if journal != self.journal:
            write_journal(journal)
            self.journal = journal

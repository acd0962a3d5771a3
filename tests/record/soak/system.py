"""A cluster, its recorders and their repository, and the faults that they can have."""

from __future__ import annotations

import http.client
import json
import os
import signal
import time
from collections import Counter

import dcos_etcd
from dcos_etcd.testing import Cluster, CommandFailedError, Member, NotReadyError
from record.soak.audit import Audit
from record.soak.history import History
from support.etcd.gateway import Gateway, GatewayError, connect, delete_op, hash_kv, open_connection
from support.etcd.recording import Recorder, set_directory_available, write_randomly
from support.stores.backups import save
from support.waiting import wait_until

UNANSWERED = (
    OSError,
    http.client.HTTPException,
    json.JSONDecodeError,
    GatewayError,
    CommandFailedError,
    NotReadyError,
)
"""Errors of requests to a server that fails."""

KEEP_ALL = 10**6
"""Number of backups that `prune` keeps. So it deletes only small files whose changes have been in a merged file for 20
minutes."""

LARGE_VALUE = bytes(300_000)

EXPIRING_KEYS = 9

AUDIT_SAMPLES = 10
"""Number of revisions and of times that are compared before each `prune`."""


class FaultySystem:
    """A cluster of three members, two recorders and their repository. Each of them can fail."""

    def __init__(self, cluster: Cluster, audit: Audit) -> None:
        self.cluster = cluster
        self.audit = audit
        self.dice = audit.dice
        self.repository = audit.repository
        self.failed: Member | None = None
        self.gateway = connect(cluster)
        self.compacted_at = 1
        """The last revision before the last compaction. Later revisions have hashes that can be compared."""
        self.log_size = 0
        self.restore_kind = self.dice.randrange(100)
        self.events: Counter[str] = Counter()
        audit.observe = self._observe_if_running
        # No later change shows whether a restore has dropped this key.
        self.gateway.put(b"/constant", b"")
        set_directory_available(self.repository, available=True)
        self.recorders = [self.start_recorder(), self.start_recorder()]
        try:
            wait_until(lambda: any(self.repository.glob("snapshots/*.json")))
        except BaseException:
            self.close()
            raise

    @property
    def history(self) -> History:
        return self.audit.histories[-1]

    # Recorders and the repository

    def start_recorder(self) -> Recorder:
        urls = [member.client_url for member in self.cluster.members]
        return Recorder(self.repository, self.dice.sample(urls, len(urls)), "--backup-every=20s")

    def restart_ended_recorders(self, probability: float = 1) -> None:
        """Starts recorders again that were killed, or that have ended because nothing worked when they started."""
        for number, recorder in enumerate(self.recorders):
            if recorder.process.poll() is not None and self.dice.random() < probability:
                self.recorders[number] = self.start_recorder()

    def allow_returned_cluster(self) -> None:
        """Follows the advice of a recorder. Two cluster ids that take turns twice look like two clusters."""
        log = self.recorders[0].log.read_bytes()
        if b"contains backups of another cluster" in log[self.log_size :]:
            save(dcos_etcd.Repository(self.repository), allow_other_cluster=True, **self.cluster.access)
            self.close()
            self.events["allow_other_cluster"] += 1
        self.log_size = len(log)

    def kill_one_or_both_recorders(self) -> None:
        for recorder in self.dice.sample(self.recorders, self.dice.choice((1, 1, 2))):
            recorder.process.kill()
            recorder.process.wait()

    def break_repository(self) -> None:
        set_directory_available(self.repository, available=False)

    def prune(self) -> None:
        """Compares the repository with the cluster, and then deletes old backups or only small files."""
        self.compare(AUDIT_SAMPLES)
        dcos_etcd.Repository(self.repository).prune(keep_last=self.dice.choice((3, 15, 40, KEEP_ALL)), keep_within=0)

    def compare(self, samples: int = 1) -> None:
        """Compares the repository with the cluster while the recorders work."""
        set_directory_available(self.repository, available=True)
        wait_until(self.observe)
        self.audit.run(samples)

    def wait_until_recorded(self, *, repair: bool = True) -> None:
        """Writes a key, and waits until `list` calls data with it restorable."""
        if repair:
            self.repair()
            # A recorder repeats a failed backup only after a pause, but a new recorder takes it at once.
            self.close()
        self.gateway = self.connect()
        revision, history = self.gateway.put(b"/final", self.dice.randbytes(9)), self.history

        def is_recorded() -> bool:
            self.allow_returned_cluster()
            self.restart_ended_recorders()
            ranges = self.audit.list_ranges()
            # A lease can expire before the first backup of a new recording, whose range then begins later.
            return any(revision <= one.revisions[-1] and one.seconds[-1] >= int(history.started_at) for one in ranges)

        # After an undo, a recorder refuses for three minutes if the undone cluster had an older id.
        wait_until(is_recorded, timeout=300)
        wait_until(self.observe)

    # The cluster

    def connect(self) -> Gateway:
        """Connects to a member that answers."""
        gateway = wait_until(self._connect_to_any)
        assert gateway is not None
        return gateway

    def _connect_to_any(self) -> Gateway | None:
        member = self.dice.choice([member for member in self.cluster.members if member is not self.failed])
        try:
            gateway = connect(self.cluster, member.client_url)
            gateway.read_revision()
        except UNANSWERED:
            return None
        return gateway

    def observe(self) -> bool:
        """Reads the new revisions. Returns whether the member has answered."""
        try:
            self.history.observe(self.gateway)
        except UNANSWERED:
            self.gateway = self.connect()
            return False
        return True

    def _observe_if_running(self) -> None:
        if any(member.pid for member in self.cluster.members):
            wait_until(self.observe)

    def stop(self) -> None:
        """Stops the cluster at a revision that is observed and recorded."""
        self.repair()
        self.gateway = self.connect()
        # They could expire after the last observation. After a restore, that can take minutes.
        self.gateway.transact([delete_op(b"/expires/", b"/expires0")])
        self.wait_until_recorded()
        self.cluster.stop()

    def start_without(self, late: Member) -> None:
        """Starts all other members of a restored cluster. `repair` starts the late one."""
        self.failed = late
        for member in self.cluster.members:
            if member is not late:
                member.start(wait=False)
        self.cluster.wait()
        self.gateway = self.connect()
        wait_until(self.observe)
        self.compacted_at = self.history.revision

    def kill_or_freeze_member(self) -> None:
        self.repair()
        self.failed = self.dice.choice(self.cluster.members)
        if self.dice.random() < 0.5:
            self.failed.kill()
        elif self.failed.pid:
            os.kill(self.failed.pid, signal.SIGSTOP)
        self.gateway = self.connect()

    def repair(self) -> None:
        """Lets the repository and all members work again."""
        set_directory_available(self.repository, available=True)
        if self.failed and self.failed.pid:
            os.kill(self.failed.pid, signal.SIGCONT)
        elif self.failed:
            self.failed.start()
        self.failed = None

    def repair_and_move_leader(self) -> None:
        self.repair()
        leader = self.cluster.leader()
        follower = next(member for member in self.cluster.members if member is not leader)
        self.cluster.etcdctl("move-leader", f"{follower.id:x}", endpoints=[leader.client_url])

    def compact(self) -> None:
        """Deletes old revisions. If no recorder runs, some of them may not be recorded yet."""
        if self.history.revision > self.compacted_at + 500:
            self.gateway.compact(self.dice.randint(self.compacted_at, self.history.revision - 400))
            self.compacted_at = self.gateway.read_revision()

    def write(self) -> None:
        """Writes and deletes random keys, also large ones and some that soon expire."""
        if self.dice.random() < 0.03:
            self.gateway.put(b"/large", LARGE_VALUE)
            self.gateway.put(b"/expires/%d" % self.dice.randrange(EXPIRING_KEYS), b"", self.gateway.grant_lease(2))
        write_randomly(self.gateway, self.dice, self.dice.choice((1, 10, 50)))
        self.history.observe(self.gateway)

    def read_hash(self) -> None:
        """Stores the hash of a random revision."""
        if self.history.revision > self.compacted_at:
            revision = self.dice.randint(self.compacted_at + 1, self.history.revision)
            member = self.dice.choice([member for member in self.cluster.members if member is not self.failed])
            self.history.hashes[revision] = hash_kv(open_connection(member.peer_url), revision)

    def cause_random_event(self) -> None:
        events = {
            self.kill_or_freeze_member: 2,
            self.repair_and_move_leader: 1,
            self.break_repository: 1,
            self.repair: 3,
            self.kill_one_or_both_recorders: 2,
            self.compact: 4,
            self.compare: 1,
        }
        [event] = self.dice.choices([*events], [*events.values()])
        self.events[event.__name__] += 1
        event()

    def run(self, seconds: float) -> None:
        """Writes keys and causes failures."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.restart_ended_recorders(0.1)
            try:
                self.write()
                self.read_hash()
                if self.dice.random() < 0.2:
                    self.cause_random_event()
            except UNANSWERED as error:
                self.events[repr(error)[:100]] += 1
                self.gateway = self.connect()

    def close(self) -> None:
        """Kills the recorders."""
        for recorder in self.recorders:
            recorder.process.kill()
            recorder.process.wait()

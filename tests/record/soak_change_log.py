"""Records a cluster while servers, recorders and the repository fail. Then compares restored revisions with it.

This is not a part of the test suite, because it runs as long as you want:

    python tests/record/soak_change_log.py --etcd 3.6 --seconds 3600 --revisions 1000
    python tests/record/soak_change_log.py --etcd 3.6 --kills 500

The first command runs two recorders with the same repository. The second one kills a single recorder very often, and
checks that nothing is missing and that no temporary file remains.

etcd's robustness tests have rules for the events of a watch. An equal hash shows that the recorded changes are ordered,
unique, complete and atomic, because it depends on the revision, the sub-revision and the value of each change. They are
resumable, because the recorders continue after they were killed.
"""

# ruff: noqa: T201 - a script that prints

from __future__ import annotations

import argparse
import http.client
import json
import multiprocessing
import os
import random
import shutil
import signal
import tempfile
import time
import warnings
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Literal, TypeAlias

import dcos_etcd
from dcos_etcd.testing import Cluster, CommandFailedError, Member, NotReadyError
from support.gateway import Gateway, GatewayError, connect, hash_kv, hash_members, open_connection
from support.recording import Hashes, Recorder, set_directory_available, write_randomly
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

ComparisonResult: TypeAlias = Literal[
    "equal",
    "wrong",
    "refused",
    "not recorded, because a compaction was earlier",
    "not comparable, because a compaction was recorded later",
]


@dataclass
class ClusterHistory:
    """The hashes that a cluster has returned until it was restored."""

    hashes: Hashes = field(default_factory=dict)
    ended_at: datetime | None = None


class FaultySystem:
    """A cluster of three members, two recorders and their repository. Each of them can fail."""

    def __init__(self, cluster: Cluster, repository: Path, dice: random.Random) -> None:
        self.cluster = cluster
        self.dice = dice
        self.repository = repository
        set_directory_available(self.repository, available=True)
        self.recorders = [self.start_recorder(), self.start_recorder()]
        self.failed: Member | None = None
        self.gateway = connect(cluster)
        self.last_revision = 1
        self.compacted_at = 1
        """The last revision before the last compaction. Later revisions have hashes that can be compared."""
        self.histories = [ClusterHistory()]
        self.events: Counter[str] = Counter()

    # Recorders and the repository

    def start_recorder(self) -> Recorder:
        urls = [member.client_url for member in self.cluster.members]
        return Recorder(self.repository, self.dice.sample(urls, len(urls)), "--max-delay=100ms", "--backup-every=20s")

    def restart_ended_recorders(self, probability: float = 1) -> None:
        """Starts recorders again that were killed, or that have ended because nothing worked when they started."""
        for number, recorder in enumerate(self.recorders):
            if recorder.process.poll() is not None and self.dice.random() < probability:
                self.recorders[number] = self.start_recorder()

    def kill_one_or_both_recorders(self) -> None:
        for recorder in self.dice.sample(self.recorders, self.dice.choice((1, 1, 2))):
            recorder.process.kill()
            recorder.process.wait()

    def break_repository(self) -> None:
        set_directory_available(self.repository, available=False)

    def prune(self) -> None:
        set_directory_available(self.repository, available=True)
        dcos_etcd.Repository(self.repository).prune(keep_last=KEEP_ALL)

    def repair_and_wait_until_recorded(self) -> None:
        """Repairs everything, and waits until the newest data of the cluster can be restored."""
        self.repair()
        # A recorder repeats a failed backup only after a pause, but a new recorder takes it at once.
        self.close()
        self.restart_ended_recorders()
        self.last_revision = self.gateway.put(b"last", b"")
        wait_until(lambda: read_newest_restorable_revision(self.repository) >= self.last_revision)

    def compare_random_revision(self) -> None:
        """Restores a revision while the recorders work."""
        set_directory_available(self.repository, available=True)
        history = self.histories[-1]
        newest = read_newest_restorable_revision(self.repository)
        if recorded := [revision for revision in history.hashes if revision <= newest]:
            revision = self.dice.choice(recorded)
            result = compare_revision(self.repository, self.cluster.binaries.version, history, revision)
            self.events[f"compared while recording: {result}"] += 1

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
        if self.last_revision > self.compacted_at + 500:
            self.gateway.compact(self.dice.randint(self.compacted_at, self.last_revision - 400))
            self.compacted_at = self.gateway.read_revision()

    def write(self) -> None:
        """Writes and deletes random keys, also large ones and some that soon expire."""
        if self.dice.random() < 0.03:
            self.gateway.put(b"/large", LARGE_VALUE)
            self.gateway.put(b"/expires/%d" % self.dice.randrange(9), b"", self.gateway.grant_lease(2))
        self.last_revision = write_randomly(self.gateway, self.dice, self.dice.choice((1, 10, 50)))

    def read_hash(self) -> None:
        """Stores the hash of a random revision."""
        if self.last_revision > self.compacted_at:
            revision = self.dice.randint(self.compacted_at + 1, self.last_revision)
            member = self.dice.choice([member for member in self.cluster.members if member is not self.failed])
            self.histories[-1].hashes[revision] = hash_kv(open_connection(member.peer_url), revision)

    def restore_cluster(self) -> None:
        """Restores the cluster to an earlier revision. It then uses the later revisions again for other changes."""
        self.repair_and_wait_until_recorded()
        newest_backup = dcos_etcd.Repository(self.repository).list().snapshots[-1]
        # A restore from a snapshot file keeps the cluster id, and one from a repository changes it.
        restore = (
            partial(dcos_etcd.restore, newest_backup.path)
            if len(self.histories) == 1
            else partial(dcos_etcd.restore, self.repository, revision=max(self.histories[-1].hashes))
        )
        self.cluster.stop()
        # One second is added, because times are rounded down. The restored cluster has no changes that early.
        self.histories[-1].ended_at = datetime.now(timezone.utc) + timedelta(seconds=1)
        for member in self.cluster.members:
            shutil.rmtree(member.data_dir)
            restore(**member.restore_arguments)
        self.cluster.start()
        assert len(hash_members(self.cluster)) == 1
        self.gateway = self.connect()
        self.last_revision = self.compacted_at = self.gateway.read_revision()
        self.histories.append(ClusterHistory())

    def cause_random_event(self) -> None:
        events = {
            self.kill_or_freeze_member: 2,
            self.repair_and_move_leader: 1,
            self.break_repository: 1,
            self.repair: 3,
            self.kill_one_or_both_recorders: 2,
            self.compact: 4,
            self.prune: 1,
            self.compare_random_revision: 2,
        }
        [event] = self.dice.choices([*events], [*events.values()])
        self.events[event.__name__] += 1
        event()

    def run(self, seconds: float) -> None:
        """Writes keys and causes failures. Restores the cluster after each third of the time."""
        start = time.monotonic()
        while (elapsed := time.monotonic() - start) < seconds:
            self.restart_ended_recorders(0.1)
            if elapsed > seconds * len(self.histories) / 3:
                self.restore_cluster()
            try:
                self.write()
                self.read_hash()
                if self.dice.random() < 0.2:
                    self.cause_random_event()
            except UNANSWERED as error:
                self.events[repr(error)[:100]] += 1
                self.gateway = self.connect()
        self.repair_and_wait_until_recorded()

    def close(self) -> None:
        """Kills the recorders."""
        for recorder in self.recorders:
            recorder.process.kill()
            recorder.process.wait()


def read_newest_restorable_revision(repository: Path) -> int:
    """Returns the last revision that can be restored, or 0 if there is none yet."""
    try:
        with dcos_etcd.open(repository, at=datetime.now(timezone.utc) + timedelta(minutes=1)) as snapshot:
            return snapshot.revision
    except dcos_etcd.EtcdError:
        return 0


def kill_recorder_repeatedly(cluster: Cluster, repository: Path, dice: random.Random, kills: int) -> ClusterHistory:
    """Kills a recorder at random moments, while it records, merges files and backs up."""
    gateway, history, compacted_at = connect(cluster), ClusterHistory(), 1
    last_revision = gateway.put(b"first", b"")
    backups = dcos_etcd.Repository(repository)
    # The recorder writes more than 100 files in a second, and merges them.
    record = partial(backups.record, endpoints=cluster.endpoints, max_delay=0.001, backup_every=1)
    repository.mkdir()
    for _ in range(kills):
        # A copy of this process starts quickly.
        process = multiprocessing.get_context("fork").Process(target=record)
        process.start()
        end = time.monotonic() + dice.uniform(0, 1.2)
        while time.monotonic() < end:
            last_revision = write_randomly(gateway, dice, 1)
        process.kill()
        process.join()
        revision = dice.randint(compacted_at + 1, last_revision)
        history.hashes[revision] = hash_kv(open_connection(cluster.members[0].peer_url), revision)
        recorded = max((changes.last_revision for changes in backups.list().spans), default=0)
        if dice.random() < 0.3 and recorded > compacted_at + 100:
            # The next recorder compares the last recorded revisions with the cluster.
            gateway.compact(recorded - 50)
            compacted_at = last_revision
            backups.prune(keep_last=KEEP_ALL)
    started_at, status = time.time(), repository / "changes" / "recording-status.json"
    recorder = Recorder(repository, cluster.endpoints)
    recorder.wait_for(gateway.put(b"last", b""))
    # A killed recorder can leave the temporary file of the status. The next write of the status deletes it.
    wait_until(lambda: status.exists() and status.stat().st_mtime > started_at)
    recorder.stop()
    return history


def compare_revision(repository: Path, etcd_version: str, history: ClusterHistory, revision: int) -> ComparisonResult:
    """Returns the result of the comparison."""
    try:
        with dcos_etcd.open(repository, revision=revision, at=history.ended_at) as snapshot:
            found = snapshot.hash_kv(etcd_version=etcd_version)
    except dcos_etcd.EtcdError as error:
        ranges = dcos_etcd.Repository(repository).list().spans
        if not any(recorded.first_revision <= revision <= recorded.last_revision for recorded in ranges):
            return "not recorded, because a compaction was earlier"
        print(f"revision {revision} until {history.ended_at} can't be restored: {error!r}")
        return "refused"
    expected_hash, compact_revision = history.hashes[revision]
    if found.compact_revision != compact_revision:
        return "not comparable, because a compaction was recorded later"
    if found.hash != expected_hash:
        print(f"revision {revision} until {history.ended_at} is wrong: {found}, and not {history.hashes[revision]}")
        return "wrong"
    return "equal"


def compare_revisions(
    repository: Path, etcd_version: str, histories: list[ClusterHistory], dice: random.Random, count: int
) -> bool:
    """Compares random revisions until `count` are equal. Returns whether none is wrong or missing."""
    revisions = [(history, revision) for history in histories for revision in history.hashes]
    dice.shuffle(revisions)
    start, results = time.monotonic(), Counter[ComparisonResult]()
    for history, revision in revisions:
        results[compare_revision(repository, etcd_version, history, revision)] += 1
        if results["equal"] >= count:
            break
    print(f"compared revisions: {dict(results)} of {len(revisions)} in {time.monotonic() - start:.0f} s")
    return results["equal"] > 0 and not results["wrong"] and not results["refused"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", metavar="VERSION", help="release or release line of etcd")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--revisions", type=int, default=50, help="number of revisions to compare")
    parser.add_argument("--kills", type=int, help="only kill a recorder so many times")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("--directory", type=Path, help="keep the repository and the logs in this new directory")
    flags = parser.parse_args()
    print(f"seed: {flags.seed}", flush=True)
    warnings.filterwarnings("ignore", "the data is that of", dcos_etcd.SnapshotWarning)
    dice = random.Random(flags.seed)
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-soak-") as temporary:
        directory = flags.directory or Path(temporary)
        repository = directory / "backups"
        with Cluster(1 if flags.kills else 3, version=flags.etcd, directory=directory) as cluster:
            if flags.kills:
                histories = [kill_recorder_repeatedly(cluster, repository, dice, flags.kills)]
            else:
                system = FaultySystem(cluster, repository, dice)
                with closing(system):
                    system.run(flags.seconds)
                histories = system.histories
                print(f"events: {dict(system.events)}")
        ranges = [
            (found.first_revision, found.last_revision) for found in dcos_etcd.Repository(repository).list().spans
        ]
        hidden = [str(path) for path in repository.resolve().rglob(".*")]
        print(f"recorded revisions: {ranges}\ntemporary files: {hidden}", flush=True)
        is_complete = len(ranges) == 1 or not flags.kills
        is_equal = compare_revisions(repository, cluster.binaries.version, histories, dice, flags.revisions)
        return 0 if is_equal and is_complete and not hidden else 1


if __name__ == "__main__":
    raise SystemExit(main())

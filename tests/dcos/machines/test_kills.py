"""Tests that kill a restore or fill the disk at each step.

Afterwards the old or the new member must start, and a second restore must succeed. The steps are the system calls that
change the state directory of etcd.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from dcos.machines.procedures import ARCHIVE
from dcos_etcd.testing import NotReadyError
from support.command_line import has_crashed
from support.faults.kill_points import TracedCommand, pick_evenly
from support.file_trees import read_tree
from support.machines.bed import BACKUPS, CLUSTER_STATE, DATA_DIR, NODES, STATE, DcosTestBed, Master, copy_tree
from support.needs import needs

# A slow machine may need longer than the default timeout for all kills of a test.
pytestmark = [needs("machines"), pytest.mark.slow, pytest.mark.timeout(900)]

FULL_DISKS = 6
"""Number of points at which the disk gets full."""

BLOBS = 8
BLOB = 1 << 16

OLD_DATA_COPY = f"{BACKUPS}/before"
FILLER = f"{STATE}/.filler"


@dataclass
class MasterToKill:
    """A DC/OS cluster with one master."""

    master: Master
    generations: dict[str, str] = field(default_factory=dict)
    """The results of `read_generation` by the hash of the files."""

    @property
    def restore(self) -> TracedCommand:
        return TracedCommand(STATE, ["dcos-etcdctl", "restore", ARCHIVE], self.master.machine.run)

    def reset(self) -> None:
        """Restore the files of the old member."""
        self.master.machine.run_checked("sh", "-c", f"rm -rf {STATE}/* {STATE}/.??*; cp -a {OLD_DATA_COPY}/. {STATE}")

    def read_generation(self) -> str:
        """Start etcd and return the value of the key `generation`: `old`, `restored`, or empty in an empty cluster.

        The result is `does not start` if etcd exits. It depends only on the files that etcd reads, so etcd is started
        only once for the same files.
        """
        paths = [path for path in (DATA_DIR, NODES, CLUSTER_STATE) if self.master.path(path).exists()]
        files = {path: read_tree(self.master.path(path)) for path in paths}
        found = hashlib.sha256(repr(files).encode()).hexdigest()
        if found not in self.generations:
            self.generations[found] = self._start_and_read_generation()
        return self.generations[found]

    def _start_and_read_generation(self) -> str:
        try:
            self.master.start(wait=True)
        except NotReadyError:
            self.master.kill()
            return "does not start"
        keys = self.master.connect().read_keys()
        self.master.kill()
        generation = keys[b"generation"].value.decode() if keys else ""
        assert len(keys) == {"restored": BLOBS + 1, "old": 2, "": 0}[generation]
        return generation


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MasterToKill]:
    with DcosTestBed(tmp_path_factory.mktemp("target"), 1) as bed:
        master = bed.leader
        bed.create_cluster()
        gateway = master.connect()
        gateway.put(b"generation", b"restored")
        for number in range(BLOBS):
            gateway.put(b"blob%d" % number, bytes([number]) * BLOB)
        master.run_cli_checked("backup", ARCHIVE)
        master.kill()
        master.lose_data()
        master.write_start_files(bed.masters, "new")
        master.start(wait=True)
        gateway = master.connect()
        gateway.put(b"generation", b"old")
        gateway.put(b"blob", b"one")
        master.kill()
        copy_tree(master.path(STATE), master.path(OLD_DATA_COPY))
        yield MasterToKill(master)


def test_old_or_new_member_starts_after_a_kill(target: MasterToKill) -> None:
    target.reset()
    seen = set()
    for done in target.restore.kill_at_chosen_points():
        # Before the swap of the directories the old member must start, and after it the new one.
        exchanged = any(point.startswith("exchange ") for point in done)
        assert target.read_generation() == ("restored" if exchanged else "old"), done[-1:]
        target.master.run_cli_checked("restore", ARCHIVE)
        assert target.read_generation() == "restored", done[-1:]
        leftovers = {path.name for path in target.master.path(STATE).iterdir() if path.name.startswith(".")}
        assert leftovers == set(), done[-1:]
        seen.add(exchanged)
        target.reset()
    assert seen == {False, True}


def test_kill_without_old_data_creates_no_empty_cluster(target: MasterToKill) -> None:
    target.reset()
    target.master.lose_data()
    seen = set()
    for done in target.restore.kill_at_chosen_points():
        is_state_existing = any(point.endswith(f" {CLUSTER_STATE}") for point in done)
        is_restored = any(point.endswith(f" {DATA_DIR}") for point in done)
        found = target.read_generation()
        # Before the first change, `initial-state` is still `new`, so etcd creates an empty cluster.
        assert found == ("restored" if is_restored else "does not start" if is_state_existing else ""), done[-1:]
        target.master.run_cli_checked("restore", ARCHIVE)
        assert target.read_generation() == "restored", done[-1:]
        seen.add(found)
        target.reset()
        target.master.lose_data()
    assert seen == {"", "does not start", "restored"}


@pytest.fixture
def small_disk(target: MasterToKill) -> Iterator[None]:
    """Mounts a file system on the state directory that has space for the two WAL segments of a member."""
    machine = target.master.machine
    machine.run_checked("mount", "-t", "tmpfs", "-o", "size=150m", "tmpfs", STATE)
    yield
    machine.run_checked("umount", "--lazy", STATE)


@pytest.mark.usefixtures("small_disk")
def test_full_disk_changes_nothing(target: MasterToKill) -> None:
    target.reset()
    count = len(target.restore.list_points())
    statuses = []
    for number in pick_evenly(range(1, count + 1), FULL_DISKS):
        target.reset()
        before = read_tree(target.master.path(STATE))
        report, errors = target.restore.run("--fill-at", str(number), FILLER)
        # The file does not exist if this restore had fewer steps than the counted one.
        target.master.path(FILLER).unlink(missing_ok=True)
        statuses.append(report["status"])
        if report["status"] != 0:
            assert "No space left on device" in errors
            assert not has_crashed(errors)
            assert read_tree(target.master.path(STATE)) == before
            target.master.run_cli_checked("restore", ARCHIVE)
        # With the status 0, the restore did not need more space after this step.
        assert target.read_generation() == "restored"
    assert set(statuses) <= {0, 1}
    assert statuses.count(1) >= FULL_DISKS // 2

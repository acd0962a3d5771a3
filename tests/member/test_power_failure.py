"""Tests of data directories after a power failure: etcd repairs incomplete writes, but not other damage."""

from __future__ import annotations

from pathlib import Path

import pytest

from dcos.fake_master.master import FakeMaster
from dcos_etcd.dcos import diagnostic
from dcos_etcd.models import DataDirInspection, Finding
from dcos_etcd.testing import Cluster, ClusterFactory, CommandFailedError, Member
from support.etcd.diagnosing import inspect_data_dir
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.releases import each_line, oldest_and_newest
from support.etcd.wal_segment import WalSegment
from support.waiting import wait_until

ADDRESS = "127.0.0.9"
"""No etcd listens at this address of the master."""

PUTS = 12
PAGE = 4096
META_FIELDS = 36
"""Offset of the root page number in a meta page of bbolt."""


@pytest.fixture
def cluster(etcd_cluster: ClusterFactory) -> Cluster:
    """A running member with some keys in its database. etcd writes it every 100 ms."""
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    put_keys(cluster)
    wait_until(lambda: inspect_data_dir(cluster.members[0].data_dir).revision == PUTS + 1)
    return cluster


def list_defect_codes(found: DataDirInspection) -> tuple[list[str], list[str]]:
    """Returns the codes of the defects, and of the defects that etcd repairs at its start."""
    return [defect.code for defect in found.defects], [defect.code for defect in found.repaired_at_start]


def put_keys(cluster: Cluster, number: int = PUTS) -> None:
    for at in range(number):
        connect(cluster).put(b"key%d" % at, b"x" * 3000)


def diagnose_files(member: Member, tmp_path: Path) -> dict[str, Finding]:
    """Returns the findings of the DC/OS diagnosis for a data directory, by id."""
    machine = FakeMaster(tmp_path / "root", ADDRESS)
    machine.data_dir.symlink_to(member.data_dir)
    findings = diagnostic(root=machine.root, masters=ADDRESS, dial_timeout=1).findings
    return {finding.id: finding for finding in findings if finding.id.startswith("data-dir")}


@oldest_and_newest
def test_etcd_repairs_a_torn_record_at_the_end_of_the_wal(cluster: Cluster, tmp_path: Path) -> None:
    [member] = cluster.members
    member.kill()
    before = inspect_data_dir(member.data_dir)
    WalSegment(member.data_dir).append_torn_record()

    found = inspect_data_dir(member.data_dir)
    findings = diagnose_files(member, tmp_path)

    assert list_defect_codes(before) == ([], [])
    assert list_defect_codes(found) == ([], ["wal-torn-record"])
    assert (found.last_index, found.commit, found.revision) == (before.last_index, before.commit, before.revision)
    assert {(name, finding.severity) for name, finding in findings.items()} == {("data-dir-write-cut-off", "info")}
    cluster.start()
    assert connect(cluster).read_revision() == PUTS + 1
    assert list((member.data_dir / "member/wal").glob("*.wal.broken"))
    cluster.stop()
    assert list_defect_codes(inspect_data_dir(member.data_dir)) == ([], [])


@oldest_and_newest
def test_etcd_repairs_one_torn_meta_page(cluster: Cluster, tmp_path: Path) -> None:
    [member] = cluster.members
    for page in (0, 1):
        # A kill could leave a half-written transaction, which may have overwritten pages of the older meta page.
        member.stop()
        with (member.data_dir / "member/snap/db").open("r+b") as file:
            file.seek(page * PAGE + META_FIELDS)
            file.write(b"\xff\xff")

        found = inspect_data_dir(member.data_dir)
        findings = diagnose_files(member, tmp_path / str(page))

        assert list_defect_codes(found) == ([], ["meta-checksum"])
        assert found.repaired_at_start[0].page == page
        assert set(findings) == {"data-dir-write-cut-off"}
        cluster.start()
        assert connect(cluster).read_revision() == PUTS + 1


@pytest.mark.damages
@oldest_and_newest
def test_reports_lost_wal_entries_as_damage(cluster: Cluster, tmp_path: Path) -> None:
    [member] = cluster.members
    member.kill()
    index = inspect_data_dir(member.data_dir).applied_index
    segment = WalSegment(member.data_dir)

    segment.zero_sector(segment.find_large_frames()[2])
    found = inspect_data_dir(member.data_dir)
    findings = diagnose_files(member, tmp_path)

    assert list_defect_codes(found) == (["wal-torn-inside", "wal-behind-database"], [])
    assert f"the database contains all entries up to index {index}" in found.defects[-1].message
    assert {(name, finding.severity) for name, finding in findings.items()} == {("data-dir-damaged", "critical")}
    assert "wal-torn-inside" in findings["data-dir-damaged"].evidence

    # The WAL is valid now, but ends too early. etcd starts, but does not apply new entries to the database.
    segment.zero_frames_from(segment.find_large_frames()[2])
    assert list_defect_codes(inspect_data_dir(member.data_dir)) == (["wal-behind-database"], [])
    last_index = inspect_data_dir(member.data_dir).last_index or 0
    member.start(wait=False)
    wait_until(lambda: (inspect_data_dir(member.data_dir).last_index or 0) > last_index)
    member.kill()
    assert inspect_data_dir(member.data_dir).applied_index == index


def test_diagnosis_ignores_the_files_of_a_running_member(cluster: Cluster, tmp_path: Path) -> None:
    [member] = cluster.members
    segment = WalSegment(member.data_dir)
    offset, length = segment.frames[segment.find_large_frames()[2]]
    kept = segment.read(offset + length // 2, 1)
    segment.write(offset + length // 2, b"?")

    try:
        # The database looks damaged too while etcd writes it.
        expected = ["wal-crc-mismatch", "wal-entry-gap"]
        wait_until(lambda: list_defect_codes(inspect_data_dir(member.data_dir))[0] == expected)
        assert diagnose_files(member, tmp_path / "running") == {}
        member.kill()
        assert set(diagnose_files(member, tmp_path / "killed")) == {"data-dir-damaged"}
    finally:
        segment.write(offset + length // 2, kept)


@each_line
def test_finds_promoted_members_and_new_urls_in_the_wal(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1)
    cluster.start()
    learner = cluster.add_member(learner=True)
    wait_until(lambda: try_to_promote(cluster, learner))
    [first, _] = cluster.members
    new = first.peer_url.replace("127.0.0.1", "localhost")
    cluster.etcdctl("member", "update", f"{first.id:x}", f"--peer-urls={new}", endpoints=cluster.endpoints[:1])
    if cluster.binaries.version.startswith("3.4."):
        # etcd 3.4 stores the commit index of a member change only with the next write.
        put_keys(cluster, 2)
    listed = {(f"{one['ID']:x}", tuple(one["peerURLs"]), False) for one in cluster.member_list()}
    assert new in {url for _, urls, _ in listed for url in urls}

    def has_listed_members(member: Member) -> bool:
        """Returns whether database and WAL have the members of the cluster. etcd writes them after about 100 ms."""
        found = inspect_data_dir(member.data_dir)
        each = (found.log_members, found.members_at_start)
        return [{(one.id, one.peer_urls, one.is_learner) for one in members} for members in each] == [listed, listed]

    wait_until(lambda: all(map(has_listed_members, cluster.members)))
    for member in cluster.members:
        member.kill()
    assert all(map(has_listed_members, cluster.members))


def try_to_promote(cluster: Cluster, learner: Member) -> bool:
    try:
        cluster.etcdctl("member", "promote", f"{learner.id:x}", endpoints=cluster.endpoints[:1])
    except CommandFailedError as error:
        if "in sync" not in str(error):
            raise
        return False
    return True

"""Tests that restore DC/OS clusters after a loss of data."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from dcos.machines.procedures import (
    ARCHIVE,
    SavedCluster,
    check_cluster,
    check_members,
    check_owners,
    list_old_data_dirs,
    raise_revision,
    restore_all,
    wait_until_healthy,
)
from support.file_trees import read_tree
from support.machines.bed import CLUSTER_STATE, DATA_DIR, NODES, STATE, DcosTestBed

pytestmark = pytest.mark.slow


def test_restores_exactly_the_state_of_the_backup(bed: DcosTestBed, saved: SavedCluster) -> None:
    """One master has its old data, one lost its data directory, and one lost all files of etcd."""
    assert saved.last_state != saved.state
    intact, without_data, without_files = bed.masters
    without_data.lose_data()
    without_files.machine.run_checked("sh", "-c", f"rm -rf {STATE}/* {STATE}/.??*")
    old = read_tree(intact.path(DATA_DIR))

    restore_all(bed)

    nodes = ",".join(f"{master.name}={master.peer_url}" for master in bed.masters)
    for master in bed.masters:
        check_owners(master)
        assert [nodes, "new"] == [master.path(path).read_text() for path in (NODES, CLUSTER_STATE)]
    [kept] = [path for master in bed.masters for path in list_old_data_dirs(master)]
    assert read_tree(intact.path(kept)) == old
    # etcd created these certificates for its peers and needs them again.
    assert read_tree(intact.path(f"{DATA_DIR}/fixtures")) == read_tree(intact.path(f"{kept}/fixtures"))
    assert intact.path(f"{DATA_DIR}/fixtures/peer/key.pem").exists()
    bed.enable_discovery()
    bed.start()
    check_cluster(bed, raise_revision(saved.state))
    assert {m["ID"] for m in saved.members}.isdisjoint(m["ID"] for m in bed.leader.member_list())

    # A new master joins the restored cluster. It has no data, and the fixed token of the start script.
    replaced = bed.masters[2]
    replaced.kill()
    replaced.lose_data()
    replaced.start(wait=True)

    command = replaced.machine.run_checked("sh", "-c", "ps -o args= -C etcd")
    assert "--initial-cluster-state existing --initial-cluster-token etcd-dcos " in command
    check_members(bed.masters)
    result = wait_until_healthy(replaced)
    assert result["masters"] == bed.ips
    assert sorted(result["members"], key=lambda member: str(member["name"])) == bed.leader.member_list()


def test_five_masters(saved: SavedCluster, tmp_path: Path) -> None:
    with DcosTestBed(tmp_path / "bed", 5) as bed:
        shutil.copyfile(saved.archive(), bed.leader.path(ARCHIVE))
        bed.copy_to_all(ARCHIVE)

        restore_all(bed)
        bed.start()

        check_cluster(bed, raise_revision(saved.state))
        assert wait_until_healthy(bed.masters[4])["masters"] == bed.ips

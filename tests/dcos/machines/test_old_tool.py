"""Tests that this tool and the old DC/OS tool can restore each other's archives."""

from __future__ import annotations

import tarfile

import pytest

from dcos.machines import old_tool
from dcos.machines.procedures import ARCHIVE, OLD_ARCHIVE, SavedCluster, check_cluster, raise_revision, restore_all
from support.machines.bed import DATA_DIR, DcosTestBed

pytestmark = pytest.mark.slow


def test_both_tools_restore_archives_of_the_other(bed: DcosTestBed, saved: SavedCluster) -> None:
    with tarfile.open(saved.archive(OLD_ARCHIVE)) as archive:
        assert ["etcd_snapshot.db"] == archive.getnames()
    with tarfile.open(saved.archive()) as archive:
        assert archive.getnames()[0] == "etcd_snapshot.db"

    restore_all(bed, OLD_ARCHIVE)
    bed.start()
    check_cluster(bed, raise_revision(saved.state))
    bed.stop()
    bed.run_on_each(lambda master: old_tool.restore(master, ARCHIVE))
    assert all(not master.path(f"{DATA_DIR}/fixtures").exists() for master in bed.masters)
    bed.start()

    check_cluster(bed, saved.state)

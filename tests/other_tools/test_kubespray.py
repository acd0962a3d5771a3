"""kubespray and KubeKey put `snapshot.db` next to a `member` directory from `etcdctl backup`, which has no v3 keys."""

import shutil
import subprocess

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, environment
from support.etcd.flags import QUICK_START
from support.etcd.releases import find_etcd

pytestmark = [pytest.mark.parametrize("release", ["3.4", "3.5"], scope="module"), pytest.mark.damages]

KEYS = {f"/app/{number}": "value" for number in range(10)}
FOLDER = "etcd-2027-01-08_09:58:55"


@pytest.fixture(scope="module")
def backups(release, tmp_path_factory):
    parent, binaries = tmp_path_factory.mktemp("backups"), find_etcd(release)
    with Cluster(1, binaries=binaries, extra_args=QUICK_START) as cluster:
        for key, value in KEYS.items():
            cluster.put(key, value)
        flags = [f"--data-dir={cluster.members[0].data_dir}", f"--backup-dir={parent / FOLDER}"]
        subprocess.run([binaries.etcdctl, "backup", *flags], env=environment(ETCDCTL_API="2"), check=True)
        cluster.etcdctl("snapshot", "save", str(parent / FOLDER / "snapshot.db"))
    return parent


def read_keys(data_dir):
    with pytest.warns(dcos_etcd.SnapshotWarning), dcos_etcd.open(data_dir) as snapshot:
        return {key.decode(): entry.value.decode() for key, entry in snapshot.items()}


@pytest.mark.parametrize("folder", ["", FOLDER])
def test_the_snapshot_is_restored_and_the_member_is_not_called_newer(backups, folder, tmp_path):
    done = call_main("restore", backups / folder, "--data-dir", tmp_path / "new")

    assert done.returncode == 0, done.stderr
    assert "newer" not in done.stderr
    assert read_keys(tmp_path / "new") == KEYS


def test_the_member_in_a_bucket_is_not_called_newer(backups, object_store):
    url = f"{object_store.url}/{backups.name}/"
    for name in ("snapshot.db", "member/snap/db"):
        object_store.connect().upload_file(backups / FOLDER / name, "backups", f"{backups.name}/{FOLDER}/{name}")

    done = call_main("list", url)

    assert "snapshot.db" in done.stdout
    assert "newer" not in done.stderr


def test_the_member_is_not_salvaged(backups, tmp_path):
    done = call_main("restore", backups / FOLDER, "--salvage", "--data-dir", tmp_path / "new")

    assert (done.returncode, (tmp_path / "new").exists()) == (2, False)
    assert "leave out --salvage" in done.stderr


def test_the_member_alone_is_neither_corrupt_nor_data_nearby(backups, tmp_path):
    folder = shutil.copytree(backups / FOLDER, tmp_path / "etcd", ignore=shutil.ignore_patterns("snapshot.db"))

    done = call_main("restore", folder, "--data-dir", tmp_path / "new")

    assert done.returncode == 1
    assert "has no keys of the v3 API" in done.stderr
    assert "--salvage" not in done.stderr
    assert not dcos_etcd._core.find_nearby(str(tmp_path / "other"))


def test_a_whole_wal_is_salvaged_inexactly_beside_such_a_database(backups, tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.put("/in/the/wal", "value")
        cluster.stop()
        [member] = cluster.members
        shutil.copy(backups / FOLDER / "member/snap/db", member.db)
        flags = [member.data_dir, "--data-dir", tmp_path / "new"]

        assert "--salvage" in call_main("restore", *flags).stderr
        assert "--accept salvage-inexact" in call_main("restore", *flags, "--salvage").stderr
        assert call_main("restore", *flags, "--salvage", "--accept=salvage-inexact").returncode == 0
    assert read_keys(tmp_path / "new") == {"/in/the/wal": "value"}


def test_a_snapshot_never_takes_the_place_of_a_member_whose_wal_has_writes(backups, tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.put("/in/the/wal", "value")
        cluster.stop()
        [member] = cluster.members
        shutil.copy(backups / FOLDER / "member/snap/db", member.db)
        shutil.copy(backups / FOLDER / "snapshot.db", member.data_dir)

        done = call_main("restore", member.data_dir, "--data-dir", tmp_path / "new")

    assert (done.returncode, "--salvage" in done.stderr) == (1, True)

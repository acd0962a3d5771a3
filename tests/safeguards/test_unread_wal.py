"""A data directory whose WAL can't be added stops each command that would make its database the data of a cluster."""

import shutil
import tarfile

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards import sites
from safeguards.restores import Scene, follow_hint, list_risks
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.releases import oldest_and_newest


@pytest.fixture(scope="module")
def crashed(tmp_path_factory):
    """The data directory `etcd`, and its separate `wal`, which alone has the key `/last`."""
    directory = tmp_path_factory.mktemp("crashed")
    with Cluster(1, extra_args=(*QUICK_START, f"--wal-dir={directory / 'wal'}")) as cluster:
        [member] = cluster.members
        connect(cluster).put(b"/first", b"1")
        cluster.stop()
        shutil.copytree(member.data_dir, directory / "etcd")
        cluster.start()
        # etcd saves the commit index of a write only with the next one.
        connect(cluster).put(b"/last", b"1")
        connect(cluster).put(b"/last", b"2")
    return directory


@pytest.fixture
def data_dir(crashed, tmp_path):
    return shutil.copytree(crashed / "etcd", tmp_path / "etcd")


def write(command, source, target):
    return call_main(command, source, *["--data-dir"] * (command == "restore"), target, "--skip-hash-check")


@pytest.mark.parametrize("command", ["restore", "export"])
@pytest.mark.parametrize("form", ["directory", "empty member/wal", "archive"])
def test_a_missing_wal_is_a_risk(data_dir, tmp_path, command, form):
    source = tmp_path / "etcd.tar" if form == "archive" else data_dir
    if form == "archive":
        with tarfile.open(source, "w") as archive:
            archive.add(data_dir, "etcd")
    if form == "empty member/wal":
        (data_dir / "member/wal").mkdir()

    done = write(command, source, tmp_path / "new.db")

    assert (list_risks(done), (tmp_path / "new.db").exists()) == (["wal-unread"], False)
    assert "copy the files of that directory into member/wal" in done.stderr
    accepted = follow_hint(done)
    assert (accepted.returncode, accepted.stderr.count("may be missing")) == (0, 1)


@pytest.mark.parametrize("command", ["restore", "export"])
def test_a_wal_that_is_corrupt_before_its_last_write_is_a_risk(crashed, data_dir, tmp_path, command):
    [segment] = shutil.copytree(crashed / "wal", data_dir / "member/wal").glob("*.wal")
    with segment.open("r+b") as file:
        file.seek(file.read(1 << 20).index(b"/last"))
        file.write(b"/lost")

    done = write(command, data_dir, tmp_path / "new.db")

    assert (list_risks(done), (tmp_path / "new.db").exists()) == (["data-doubtful"], False)
    assert follow_hint(done).returncode == 0


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
def test_the_advised_copy_brings_the_last_write(crashed, data_dir, tmp_path):
    shutil.copytree(crashed / "wal", data_dir / "member/wal")

    assert list_risks(write("export", data_dir, tmp_path / "new.db")) == []
    with dcos_etcd.open(tmp_path / "new.db") as snapshot:
        assert [entry.key for entry in snapshot.range()] == [b"/first", b"/last"]


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("command", ["restore", "export"])
def test_a_database_file_that_lacks_committed_writes_is_a_risk(crashed, data_dir, tmp_path, command):
    shutil.copytree(crashed / "wal", data_dir / "member/wal")
    database = data_dir / "member/snap/db"

    done = write(command, database, tmp_path / "new.db")

    assert (list_risks(done), (tmp_path / "new.db").exists()) == (["wal-unread"], False)
    assert f"pass the data directory {data_dir} " in done.stderr
    accepted = follow_hint(done)
    assert (accepted.returncode, accepted.stderr.count("lacks committed writes")) == (0, 1)
    assert call_main("verify", database, "--skip-hash-check").returncode == 0
    assert call_main("get", database, "/first").returncode == 0


@oldest_and_newest
def test_a_database_file_with_all_writes_is_no_risk(etcd_cluster, tmp_path):
    scene = Scene(etcd_cluster, tmp_path)
    # etcd 3.4 does not save the index of these requests.
    for _ in range(2):
        connect(scene.cluster).grant_lease(600)
        scene.cluster.etcdctl("del", "/missing")
    scene.cluster.stop()

    for command in ("restore", "export"):
        assert list_risks(write(command, scene.members[0].db, tmp_path / f"{command}.db")) == []


def test_only_the_plan_with_the_database_file_lacks_the_writes_of_a_member(single):
    [member] = single.members
    member.stop()
    old_database = member.db.read_bytes()
    member.start()
    connect(single.cluster).put(b"/last", b"1")
    connect(single.cluster).put(b"/last", b"2")
    member.stop()
    member.db.write_bytes(old_database)

    assert "wal-unread" in sites.list_risks(single.plan(path=member.db, skip_hash_check=True))
    assert sites.list_risks(single.plan(from_member=member.name)) == []


def test_the_database_file_and_a_drill_need_no_wal(data_dir, tmp_path):
    assert list_risks(write("restore", data_dir / "member/snap/db", tmp_path / "new")) == []
    drill = call_main("drill", data_dir, "--members=1", "--skip-hash-check")
    assert (drill.returncode, "it has no member/wal" in drill.stdout + drill.stderr) == (0, True)


def test_the_plan_of_a_recovery_has_the_risk(single, data_dir):
    plan = single.plan(path=data_dir, skip_hash_check=True)

    assert "wal-unread" in sites.list_risks(plan)
    assert sum("it has no member/wal" in warning for warning in plan.warnings) == 1

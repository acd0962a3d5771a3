"""Each risk stops `restore` and `export` before any change, until its own code is accepted."""

import asyncio
import json
import re
import shlex

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd.testing import make_snapshot
from safeguards.restores import THREE, Scene, follow_hint, list_risks, unchanged
from support.command_line import call_main
from support.etcd.gateway import connect


@pytest.fixture
def snapshot(tmp_path):
    make_snapshot(tmp_path / "made.db", {"/app/a": "1", "/secrets/db": "hunter2", "/gone/key": ["1", None]})
    return tmp_path / "made.db"


@pytest.fixture
def m2(snapshot, tmp_path):
    """The data directory of the second of three members."""
    return dcos_etcd.restore(snapshot, data_dir=tmp_path / "lib/m2", name="m2", initial_cluster=THREE).data_dir


@pytest.mark.parametrize("flags", [(), ("--dry-run",), ("--name=m1", f"--initial-cluster={THREE}")])
def test_a_member_does_not_leave_its_peers(snapshot, m2, flags):
    command = ["restore", snapshot, "--data-dir", m2, "--replace", *flags]

    with unchanged(m2):
        done = call_main(*command)

    assert list_risks(done) == ["leaves-peers"]
    assert [path.name for path in m2.parent.iterdir()] == ["m2"]
    advised = shlex.split(re.search(r"Here, (?:add|use) (.*) \[", done.stderr)[1])
    assert call_main(*command, *advised).returncode == 0
    assert inspect(m2).name == "m2"


def test_data_that_was_moved_aside_shows_the_peers(archive, tmp_path):
    m2 = dcos_etcd.restore(archive, data_dir=tmp_path / "lib/m2", name="m2", initial_cluster=THREE).data_dir
    m2.rename(f"{m2}.bak")

    assert list_risks(call_main("restore", archive, "--data-dir", m2)) == ["leaves-peers"]
    assert list_risks(call_main("restore", archive, "--data-dir", m2.with_name("scratch"))) == []


def test_the_parent_of_a_member_is_not_replaced(snapshot, m2):
    with unchanged(m2):
        done = call_main("restore", snapshot, "--data-dir", m2.parent, "--replace")

    assert list_risks(done) == ["data-elsewhere"]
    assert f"there is one in {m2}. If etcd uses that directory, it will start empty" in done.stderr


def test_only_the_data_of_a_peer_may_lie_beside_an_empty_directory(snapshot, m2):
    command = ["restore", snapshot, "--data-dir", m2.with_name("new"), "--replace", "--dry-run"]

    assert list_risks(call_main(*command, "--name=m2", f"--initial-cluster={THREE}")) == ["data-elsewhere"]
    assert list_risks(call_main(*command, "--name=m1", f"--initial-cluster={THREE}")) == []


@pytest.mark.parametrize("key", ["/service/pg/leader", "/election/{lease}"])
@pytest.mark.parametrize("situation", ["stopped", "only in the WAL", "compacted", "wiped"])
def test_a_lock_does_not_go_back(etcd_cluster, tmp_path, key, situation):
    scene = Scene(etcd_cluster, tmp_path)
    for number in range(5):
        scene.put("/app/count", str(number))
    lease = scene.hold(key, "old-primary")
    scene.save()
    scene.cluster.stop()
    old_database = scene.members[0].db.read_bytes()
    if situation == "wiped":
        scene.cluster.remove_data()
    scene.cluster.start()
    if situation != "wiped":
        scene.release(lease)
    scene.hold(key, "new-primary")
    if situation == "compacted":
        scene.cluster.etcdctl("compact", "--physical", str(scene.put("/app/count", "last")))
    scene.cluster.stop()
    if situation == "only in the WAL":
        scene.members[0].db.write_bytes(old_database)

    with unchanged(scene.members[0].data_dir):
        done = scene.restore()

    assert list_risks(done) == ["lock-moved"]
    scene.restore_all(*shlex.split(re.search(r"as with (.*) \[", done.stderr)[1]))
    assert scene.read_owner() == "alice"
    assert set(connect(scene.cluster).read_keys()) == {b"/app/owner", b"/app/count"}


@pytest.mark.parametrize("way_on", ["--accept=auth-off", "--disable-auth"])
def test_authentication_is_not_turned_off_by_an_old_backup(etcd_cluster, tmp_path, way_on):
    scene = Scene(etcd_cluster, tmp_path)
    scene.save()
    scene.cluster.enable_auth()
    scene.cluster.stop()

    with unchanged(scene.members[0].data_dir):
        assert list_risks(scene.restore()) == ["auth-off"]

    assert list_risks(scene.restore(way_on)) == []


@pytest.mark.parametrize("command", ["restore", "export"])
def test_an_inexact_salvage_writes_nothing(etcd_cluster, tmp_path, command):
    scene = Scene(etcd_cluster, tmp_path)
    scene.cluster.stop()
    for segment in scene.members[0].wal_dir.iterdir():
        segment.unlink()
    target = ["--data-dir", tmp_path / "new"] if command == "restore" else [tmp_path / "new"]

    done = call_main(command, scene.members[0].data_dir, *target, "--salvage")

    assert (list_risks(done), (tmp_path / "new").exists()) == (["salvage-inexact"], False)
    accepted = follow_hint(done)
    assert (accepted.returncode, accepted.stderr.count("NOT exact"), (tmp_path / "new").exists()) == (0, 1, True)


@pytest.mark.parametrize("command", ["restore", "export"])
@pytest.mark.parametrize(
    ("flags", "count"),
    [
        ("--exclude-prefix secrets/", 1),
        ("--exclude-prefix /secrets/* --dry-run", 1),
        ("--exclude-prefix /secrets/ --exclude-prefix /tokens/", 1),
        ("--prefix /app/ --prefix /ap/ --prefix /gone/", 2),
        ("--prefix /secrets/ --revision 2", 1),
        ("--prefix /app/ --exclude-prefix /secrets/ --exclude-prefix /gone/", 0),
    ],
)
def test_each_prefix_must_match(snapshot, tmp_path, command, flags, count):
    target = ["--data-dir", tmp_path / "new"] if command == "restore" else [tmp_path / "new"]

    done = call_main(command, snapshot, *target, *flags.split())

    assert (list_risks(done), (tmp_path / "new").exists()) == (["prefix-unmatched"] * count, count == 0)


def test_the_error_lists_all_risks_and_the_command_that_accepts_them(snapshot, m2):
    command = ["restore", "--data-dir", m2, "--replace", "--exclude-prefix", "it's no key"]

    done = call_main(*command, "--", snapshot)

    assert list_risks(done) == ["leaves-peers", "prefix-unmatched"]
    assert list_risks(call_main(*command, snapshot, "--accept", "leaves-peers")) == ["prefix-unmatched"]
    error = json.loads(call_main(*command, snapshot, "-w", "json").stdout)["error"]
    assert (error["id"], [risk["code"] for risk in error["risks"]]) == ("risk", list_risks(done))
    accepted = follow_hint(done)
    assert (accepted.returncode, "the risk leaves-peers is accepted" in accepted.stderr) == (0, True)


@pytest.mark.parametrize("code", ["all", "*", "leave-peers"])
def test_no_code_accepts_everything(snapshot, m2, code):
    with unchanged(m2):
        done = call_main("restore", snapshot, "--data-dir", m2, "--replace", "--accept", code)

    assert (done.returncode, f'no risk has the code "{code}"' in done.stderr) == (2, True)


@pytest.mark.parametrize("flags", ["--user root:hunter2", "--user=root --password hunter2", "--password=hunter2"])
def test_the_printed_command_has_no_password(snapshot, tmp_path, flags):
    done = call_main("export", snapshot, tmp_path / "new.db", "--prefix=/none/", *flags.split())

    assert (list_risks(done), "hunter2" in done.stderr) == (["prefix-unmatched"], False)


@pytest.mark.parametrize("restore", [dcos_etcd.restore, lambda *args, **more: asyncio.run(aio.restore(*args, **more))])
def test_python_raises_the_risks(snapshot, m2, restore):
    with unchanged(m2), pytest.raises(dcos_etcd.RiskError, match=r'add accept=\["leaves-peers"\]') as caught:
        restore(snapshot, data_dir=m2, existing="keep")

    assert [risk.code for risk in caught.value.risks] == ["leaves-peers"]
    assert restore(snapshot, data_dir=m2, existing="keep", accept=["leaves-peers"]).name == "default"

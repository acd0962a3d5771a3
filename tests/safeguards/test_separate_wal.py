"""A restore by hand never leaves the old WAL of a separate `wal-dir` where etcd would replay it."""

import asyncio
import re
import shutil
import subprocess
from functools import partial

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._base.notes import get_notes
from dcos_etcd._machine.discovery.api import find_wal_dir
from discovery.trees import Tree
from safeguards.restores import Scene, follow_hint, list_risks, unchanged
from support.etcd.releases import oldest_and_newest


@pytest.fixture
def wal_dir(tmp_path):
    return tmp_path / "etcd's wal"


@pytest.fixture
def scene(etcd_cluster, tmp_path, wal_dir):
    """A running member with a separate WAL. Its backup has the owner `alice`, and its data `bob`."""
    scene = Scene(etcd_cluster, tmp_path, flags=[f"--wal-dir={wal_dir}"])
    scene.save()
    scene.put("/app/owner", "bob")
    return scene


def paste(done, cwd=None):
    """Runs the advised move, in which `WAL_DIR` stands for the directory `wal`."""
    command = re.search(r"first run: (.* \{\} \+)", done.stderr)[1]
    subprocess.run(["bash", "-c", command.replace("WAL_DIR", "wal")], cwd=cwd, check=True)


def read_old_owner(scene):
    [old] = scene.members[0].data_dir.parent.glob("*.old-*")
    dcos_etcd.export(old, scene.directory / "old.db", skip_hash_check=True)
    with dcos_etcd.open(scene.directory / "old.db") as snapshot:
        return snapshot.get("/app/owner").value


@oldest_and_newest
def test_a_restore_without_the_flag_stops_and_its_advice_works(scene, wal_dir, tmp_path):
    scene.cluster.stop()
    (tmp_path / "wal").symlink_to(wal_dir)

    with unchanged(scene.members[0].data_dir):
        done = scene.restore()

    assert list_risks(done) == ["wal-elsewhere"]
    paste(done, tmp_path)
    scene.restore_all("--wal-dir", wal_dir)
    assert (scene.read_owner(), read_old_owner(scene)) == ("alice", b"bob")


@oldest_and_newest
def test_a_wal_that_was_left_behind_does_not_hide_the_separate_one(scene, wal_dir, tmp_path):
    scene.cluster.stop()
    shutil.copytree(wal_dir, tmp_path / "left behind")
    scene.cluster.start()
    scene.put("/app/owner", "carol")
    scene.cluster.stop()
    (tmp_path / "left behind").rename(scene.members[0].wal_dir)
    (tmp_path / "wal").symlink_to(wal_dir)

    done = scene.restore()

    assert list_risks(done) == ["wal-elsewhere"]
    paste(done, tmp_path)
    scene.restore_all("--wal-dir", wal_dir)
    assert (scene.read_owner(), read_old_owner(scene)) == ("alice", b"carol")


@pytest.fixture
def unit(monkeypatch, tmp_path):
    """Lets discovery read a unit below another root, in which etcd has the data directory `/data`."""
    tree = Tree(tmp_path / "root")
    monkeypatch.setattr("dcos_etcd._commands.restore.find_wal_dir", partial(find_wal_dir, root=tree.root))
    (tree / "/data").mkdir()

    def write(wal_dir):
        tree.service("ExecStart=/usr/bin/etcd --name m1 --data-dir /data" + f" --wal-dir {wal_dir}" * bool(wal_dir))
        return {"data_dir": tree / "/data"}

    return write


@pytest.mark.parametrize("restore", [dcos_etcd.restore, lambda *args, **more: asyncio.run(aio.restore(*args, **more))])
def test_the_unit_shows_the_separate_wal_of_an_empty_data_directory(archive, unit, restore):
    member = unit("/wal")
    wal_dir = member["data_dir"].with_name("wal")

    with unchanged(member["data_dir"]), pytest.raises(dcos_etcd.RiskError, match=f'wal_dir="{wal_dir}"'):
        restore(archive, **member)

    assert restore(archive, **member, dry_run=True, accept="wal-elsewhere").dry_run
    assert restore(archive, **member, wal_dir=wal_dir).wal_dir == wal_dir


def test_the_unit_refuses_no_restore_that_etcd_would_use_or_never_see(archive, unit, tmp_path):
    assert dcos_etcd.restore(archive, **unit("/wal") | {"data_dir": tmp_path / "trial"}).wal_dir.exists()
    assert dcos_etcd.restore(archive, **unit("/data/member/wal")).wal_dir.exists()


@pytest.mark.parametrize("setting", ["/wal", None])
def test_the_unit_shows_a_wrong_flag(archive, unit, tmp_path, setting):
    with pytest.raises(dcos_etcd.RiskError, match="would ignore the restored one"):
        dcos_etcd.restore(archive, **unit(setting), wal_dir=tmp_path / "mistyped")


def test_a_setting_that_a_script_computes_demands_the_flag_and_accepts_its_value(archive, unit, tmp_path):
    member = unit("/wal")
    command = "exec /usr/bin/etcd --name m1 --data-dir /data --wal-dir /wal/$(hostname -s; id -u)"
    Tree(tmp_path / "root").service(f"ExecStart=/bin/sh -c '{command}'")

    for wal_dir in (None, tmp_path / "root/wal/..."):  # the second is the advice, pasted as it stands
        with pytest.raises(dcos_etcd.RiskError, match=r"wal/\.\.\.\", with the part that its start script computes"):
            dcos_etcd.restore(archive, **member, wal_dir=wal_dir)

    assert dcos_etcd.restore(archive, **member, wal_dir=tmp_path / "wal").wal_dir.exists()


def test_the_unit_shows_whether_a_missing_wal_is_lost_or_elsewhere(archive, unit):
    data_dir = dcos_etcd.restore(archive, **unit(None)).data_dir
    shutil.rmtree(data_dir / "member/wal")

    with pytest.raises(dcos_etcd.RiskError, match="reads its WAL from"):
        dcos_etcd.restore(archive, **unit("/wal"), existing="keep")

    assert dcos_etcd.restore(archive, **unit(None), existing="keep").wal_dir.exists()


def test_data_that_was_moved_aside_shows_the_separate_wal(scene):
    scene.cluster.stop()
    scene.members[0].data_dir.rename(f"{scene.members[0].data_dir}.bak")

    assert list_risks(scene.restore()) == ["wal-elsewhere"]


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_member_that_has_lost_its_wal_is_restored_with_the_printed_command(etcd_cluster, tmp_path, is_emptied):
    scene = Scene(etcd_cluster, tmp_path)
    scene.save()
    scene.cluster.stop()
    shutil.rmtree(scene.members[0].wal_dir)
    if is_emptied:
        scene.members[0].wal_dir.mkdir()

    done = scene.restore()

    assert (list_risks(done), "the WAL is lost" in done.stderr) == (["wal-elsewhere"], True)
    assert (follow_hint(done).returncode, scene.read_owner()) == (0, "alice")


@pytest.mark.parametrize("situation", ["crashed", "unused member/wal", "no data directory"])
def test_the_hint_moves_the_old_wal_to_the_old_data(scene, wal_dir, situation):
    [member], restore = scene.members, partial(scene.restore, "--wal-dir", wal_dir)
    scene.cluster.stop()
    (wal_dir / "lost+found").mkdir()
    (wal_dir / "0.tmp").touch()
    [segment] = wal_dir.glob("*.wal")
    if situation == "unused member/wal":
        member.wal_dir.mkdir()
        (member.wal_dir / segment.name).write_text("unused")
    if situation == "no data directory":
        shutil.rmtree(member.data_dir)

    with unchanged(wal_dir):
        done = restore()

    assert (done.returncode, "--replace" in done.stderr) == (1, False)
    paste(done)
    assert [path.name for path in wal_dir.iterdir()] == ["lost+found"]
    assert (restore().returncode, scene.read_owner()) == (0, "alice")
    kept = [path.parent.name for path in member.data_dir.parent.glob(f"*.old-*/member/*/{segment.name}")]
    assert sorted(kept) == ["wal", "wal.unused-1"][: 1 + (situation == "unused member/wal")]
    assert situation == "no data directory" or read_old_owner(scene) == b"bob"


def test_no_move_is_advised_while_etcd_runs(scene, wal_dir, tmp_path):
    for data_dir in (scene.members[0].data_dir, tmp_path / "other"):
        with pytest.raises(dcos_etcd.DataDirInUseError):
            dcos_etcd.restore(scene.file, data_dir=data_dir, wal_dir=wal_dir, existing="keep")


def test_no_move_is_advised_for_other_files(archive, wal_dir, tmp_path):
    wal_dir.mkdir()
    (wal_dir / "notes.txt").touch()

    with pytest.raises(dcos_etcd.RestoreDestinationNotEmptyError) as caught:
        dcos_etcd.restore(archive, data_dir=tmp_path / "data", wal_dir=wal_dir, existing="keep")

    assert get_notes(caught.value) == (
        "hint: it must contain nothing but the WAL: empty it, or choose another `wal_dir`",
    )

"""A restore repeats no revision that clients have seen, and members with different data form no cluster."""

import json
import re
import subprocess
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from safeguards.restores import BILLION, THREE, Scene, unchanged
from support.command_line import call_main
from support.docs.documents import group_code_blocks
from support.etcd.gateway import connect
from support.etcd.releases import each_line
from support.paths import ROOT
from support.waiting import wait_for_next_second, wait_until

ABOVE_CLOCK = 90_000 * BILLION
"""A bump that the floor from the clock does not hide."""


def read_new_revision(done):
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["bumped_revision"]


def find_bump(done):
    assert done.returncode == 2, done.stderr
    return int(re.search(r"with --bump-revision (\d+)", done.stderr)[1])


@each_line
def test_a_connected_watcher_notices_a_plain_restore(etcd_cluster, tmp_path):
    scene, log = Scene(etcd_cluster, tmp_path), tmp_path / "watch.log"
    scene.save()
    command = [
        scene.cluster.binaries.etcdctl,
        f"--endpoints={scene.cluster.endpoints[0]}",
        "watch",
        "--prefix",
        "/app/",
    ]
    with log.open("w") as out, subprocess.Popen([*command, "--rev=1"], stdout=out, stderr=out) as watcher:
        try:
            for number in range(5):
                scene.put("/app/owner", f"later-{number}")
            wait_until(lambda: "later-4" in log.read_text())
            scene.restore_all()
            assert scene.read_owner() == "alice"

            assert scene.put("/app/owner", "first-write") > BILLION
            wait_until(lambda: re.search("first-write|compacted", log.read_text()))
        finally:
            watcher.kill()


def test_python_and_export_raise_the_revision_too(tmp_path):
    make_snapshot(tmp_path / "made.db", {"/a": ["1", "2"]})

    restored = dcos_etcd.restore(tmp_path / "made.db", data_dir=tmp_path / "data")
    exported = dcos_etcd.export(tmp_path / "made.db", tmp_path / "new.db")
    exact = dcos_etcd.export(tmp_path / "made.db", tmp_path / "exact.db", bump_revision=0)

    assert BILLION < restored.bumped_revision < 10**14
    assert exact.bumped_revision is None
    with dcos_etcd.open(exported) as raised, dcos_etcd.open(exact) as copy:
        assert (raised.revision, raised.compact_revision) == (BILLION + 3, BILLION + 3)
        assert (copy.revision, copy.at_revision(2)["/a"].value) == (3, b"1")


@pytest.mark.parametrize("flags", [(), ("--dry-run",), ("--discard-old",)])
def test_a_second_restore_of_several_members_needs_the_value_that_it_names(etcd_cluster, tmp_path, flags):
    scene = Scene(etcd_cluster, tmp_path, 2)
    scene.save()
    scene.restore_all()
    scene.cluster.start()
    seen = scene.put("/app/owner", "bob")
    scene.cluster.stop()

    with unchanged(scene.members[0].data_dir):
        done = scene.restore(*flags)

    assert f"has revisions up to {seen}" in done.stderr
    scene.restore_all(f"--bump-revision={find_bump(done)}")
    assert (scene.read_owner(), connect(scene.cluster).read_revision()) == ("alice", 2 * BILLION + 2)


def test_a_revision_that_is_only_just_higher_is_refused_for_its_margin(etcd_cluster, tmp_path):
    scene, later = Scene(etcd_cluster, tmp_path, 2), tmp_path / "later.db"
    scene.save()
    scene.put("/app/owner", "bob")
    dcos_etcd.backup(later, **scene.cluster.access)
    scene.restore_all()
    scene.cluster.start()
    scene.cluster.stop()

    assert f"from 3 to {BILLION + 3} leaves too small a margin" in scene.restore(path=later).stderr


def test_the_guide_goes_back_to_the_old_data_with_a_higher_revision(etcd_cluster, tmp_path):
    [export] = group_code_blocks(ROOT / "docs/guide/restore.md")["Go back to the old data"]
    scene, file = Scene(etcd_cluster, tmp_path, 3), tmp_path / "old.db"
    scene.save()
    scene.put("/app/owner", "bob")
    scene.restore_all()
    scene.cluster.start()
    seen = scene.put("/app/owner", "carol")
    data_dir = scene.members[0].data_dir
    [old] = data_dir.parent.glob(f"{data_dir.name}.old-*")

    done = call_main("export", old, file, *export.text.splitlines()[-1].split())
    scene.cluster.stop()
    scene.restore_all(f"--bump-revision={find_bump(scene.restore(path=file))}", path=file)

    assert (done.returncode, scene.read_owner()) == (0, "bob")
    assert connect(scene.cluster).read_revision() > seen


@pytest.mark.parametrize("name", ["{}.bak", "{}/../etcd"])
def test_data_beside_the_directory_counts(etcd_cluster, tmp_path, name):
    scene = Scene(etcd_cluster, tmp_path)
    scene.save()
    scene.restore_all(f"--bump-revision={ABOVE_CLOCK}")
    scene.cluster.start()
    seen = scene.put("/app/owner", "bob")
    scene.cluster.stop()
    data_dir = scene.members[0].data_dir
    data_dir.rename(Path(name.format(data_dir)).resolve())

    assert read_new_revision(scene.restore("--json", "--accept=data-elsewhere")) > seen


def test_the_kept_data_of_an_earlier_restore_counts(etcd_cluster, tmp_path):
    scene = Scene(etcd_cluster, tmp_path)
    scene.save()
    scene.restore_all(f"--bump-revision={ABOVE_CLOCK}")
    scene.cluster.start()
    seen = scene.put("/app/owner", "bob")
    scene.restore_all("--bump-revision=0")

    assert read_new_revision(scene.restore("--json")) > seen


@each_line
def test_writes_that_are_only_in_the_wal_count(etcd_cluster, tmp_path):
    scene = Scene(etcd_cluster, tmp_path)
    scene.save()
    scene.restore_all("--bump-revision=0")
    old_database = scene.members[0].db.read_bytes()
    scene.cluster.start()
    assert [scene.put("/c", "") for _ in range(5)][-1] == 7
    scene.cluster.stop()
    scene.members[0].db.write_bytes(old_database)

    assert "has revisions up to 7," in scene.restore("--bump-revision=5").stderr
    assert scene.restore("--bump-revision=6").returncode == 0


def test_the_repository_shows_an_earlier_restore_to_an_empty_disk(etcd_cluster, tmp_path):
    scene = Scene(etcd_cluster, tmp_path)
    first = scene.save(f"{scene.repository}/")
    for number in range(5):
        scene.put("/app/count", str(number))
    wait_for_next_second()
    second = scene.save(f"{scene.repository}/")
    scene.restore_all(f"--bump-revision={ABOVE_CLOCK}", path=first)
    scene.cluster.start()
    wait_for_next_second()
    scene.save(f"{scene.repository}/")

    # The cluster may have gone on after its last backup.
    for path in (first, second):
        restore = ["restore", path, "--data-dir", tmp_path / "new", "--json"]
        export = ["export", path, tmp_path / "new", "--json"]
        assert find_bump(call_main(*restore, "--name=m1", f"--initial-cluster={THREE}")) == ABOVE_CLOCK + BILLION
        assert not (tmp_path / "new").exists()
        for command in (restore, export):
            assert read_new_revision(call_main(*command, "--dry-run")) > ABOVE_CLOCK + BILLION
            assert read_new_revision(call_main(*command, "--dry-run", "--bump-revision=0")) is None


@pytest.mark.parametrize("token", [None, "etcd-cluster-1"])
def test_only_the_same_data_gives_the_same_cluster_id(tmp_path, token):
    for name, value in (("monday", "alice"), ("tuesday", "bob")):
        make_snapshot(tmp_path / name, {"/owner": value, "/other": "1"})

    def plan(file, name="m1", **options):
        member = {"name": name, "initial_cluster": THREE, "initial_cluster_token": token}
        return dcos_etcd.restore(tmp_path / file, data_dir=tmp_path / "m", dry_run=True, **member, **options).cluster_id

    others = [plan("tuesday"), plan("monday", prefix="/owner"), plan("monday", bump_revision=0)]
    assert plan("monday") == plan("monday", "m2") == plan("monday", bump_revision=BILLION)
    assert len({plan("monday"), *others}) == 4

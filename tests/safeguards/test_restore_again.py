"""Restores that are repeated, or made beside other data, need no flag, and repeat no revision."""

import re
import shlex
import shutil
from datetime import UTC, datetime

import pytest

import dcos_etcd
from safeguards.restores import BILLION, THREE, Scene, follow_hint, list_risks
from support.command_line import call_main
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.waiting import wait_for_next_second, wait_until


@pytest.fixture
def scene(etcd_cluster, tmp_path):
    return Scene(etcd_cluster, tmp_path)


@pytest.fixture
def production(etcd_cluster, tmp_path):
    (tmp_path / "production").mkdir()
    return Scene(etcd_cluster, tmp_path / "production")


def passes(*words):
    done = call_main(*words)
    assert done.returncode == 0, done.stderr
    return done


def test_staging_accepts_production_once(scene, production):
    scene.cluster.stop()
    refused = scene.restore(path=production.save())
    assert (list_risks(refused), follow_hint(refused).returncode) == (["other-cluster"], 0)

    for night in range(3):
        scene.cluster.start()
        seen = scene.put("/app/owner", "tester")
        production.put("/app/owner", f"night {night}")
        scene.restore_all(path=production.save(production.directory / f"{night}.db"))

        assert scene.read_owner() == f"night {night}"
        assert connect(scene.cluster).read_revision() > seen


def test_a_second_restore_onto_an_empty_disk_repeats_no_revision(scene):
    scene.save()
    revisions = []

    for _ in range(2):
        scene.cluster.remove_data()
        scene.restore_all()
        scene.cluster.start()
        revisions += [connect(scene.cluster).read_revision(), scene.put("/app/owner", "bob")]

    assert BILLION < revisions[0] < revisions[1] < revisions[2] < 10**14


@pytest.mark.parametrize(
    ("key", "risks"),
    [
        ("/calico/resources/v3/projectcalico.org/ippools/calico", []),
        ("/calico/resources/v3/projectcalico.org/workloadendpoints/default/app", ["other-cluster"]),
    ],
    ids=["new", "in use"],
)
def test_only_a_new_master_gets_the_data_of_other_masters_without_a_flag(etcd_cluster, production, key, risks):
    master = Scene(etcd_cluster, production.directory.parent)
    master.cluster.etcdctl("del", "--from-key", "")
    master.cluster.etcdctl("compact", str(master.put(key, "{}")), "--physical")
    master.cluster.stop()

    done = master.restore(path=production.save())

    assert (list_risks(done), done.returncode) == (risks, len(risks)), done.stderr


def test_corrected_flags_after_etcd_has_started_alone(scene):
    scene.save()
    scene.restore_all()
    scene.cluster.start()
    scene.put("/app/owner", "bob")
    scene.cluster.stop()
    [member] = scene.members
    command = ["restore", scene.file, "--data-dir", member.data_dir, "--replace", "--name=m1"]
    peers = f"--initial-cluster=m1={member.peer_url},m2=http://127.0.0.1:2"

    # The second member can't see which revisions the first has served.
    assert "Restore every member with --bump-revision" in call_main(*command, peers).stderr
    passes(*command, "--initial-cluster=m1=http://127.0.0.1:2")


def test_an_older_backup_after_a_real_restore(scene, tmp_path):
    older = scene.save(f"{scene.repository}/")
    scene.restore_all(path=scene.repository)
    scene.cluster.start()
    seen = scene.put("/app/owner", "bob")
    wait_for_next_second()
    scene.save(f"{scene.repository}/")

    restored = dcos_etcd.restore(older, data_dir=tmp_path / "scratch")
    exports = [dcos_etcd.export(older, tmp_path / name) for name in ("first.db", "second.db")]

    assert min(restored.bumped_revision, exports[0].bumped_revision) > seen
    assert exports[0].sha256 == exports[1].sha256


@pytest.mark.parametrize("is_related", [False, True])
def test_a_new_directory_beside_another_member(scene, production, tmp_path, is_related):
    backup = scene.save()
    neighbor = scene if is_related else production
    neighbor.put("/app/owner", "bob")
    neighbor.cluster.stop()
    shutil.copytree(neighbor.members[0].data_dir, tmp_path / "lib/etcd-prod")

    passes("restore", backup, "--data-dir", tmp_path / "lib/etcd")


def test_only_a_trial_may_leave_out_the_peers_of_a_backup(etcd_cluster, tmp_path):
    backup = Scene(etcd_cluster, tmp_path, 3).save()
    (tmp_path / "disk/etcd").mkdir(parents=True)

    passes("restore", backup, "--data-dir", tmp_path / "trial/new")
    assert list_risks(call_main("restore", backup, "--data-dir", tmp_path / "disk/etcd")) == ["leaves-peers"]
    assert list_risks(call_main("restore", backup, "--data-dir", tmp_path / "a/b", "--replace")) == ["leaves-peers"]
    passes("restore", backup, "--data-dir", tmp_path / "disk/etcd", "--name=m1", f"--initial-cluster={THREE}")


def test_some_prefixes(scene, tmp_path):
    scene.put("/cache/page", "1")
    scene.save()

    passes("restore", scene.file, "--data-dir", tmp_path / "trial/new", "--prefix=/app/")
    scene.restore_all("--exclude-prefix=/cache/")


def test_a_right_that_was_granted_since(scene):
    for words in ("user add root:secret", "user grant-role root root", "user add app:x", "role add app", "auth enable"):
        scene.cluster.etcdctl(*words.split())
    scene.cluster.user = ("root", "secret")
    scene.save()
    scene.cluster.etcdctl("user", "grant-role", "app", "app")
    scene.cluster.etcdctl("role", "grant-permission", "app", "read", "/app/owner")

    scene.restore_all()


@pytest.mark.parametrize("is_recorded", [False, True])
def test_times_in_a_repository(scene, tmp_path, is_recorded):
    if is_recorded:
        with record(scene.repository, scene.cluster.endpoints) as recorder:
            recorder.wait_for(scene.put("/app/owner", "bob"))
    else:
        scene.save(f"{scene.repository}/")
    wait_for_next_second()

    for number, at in enumerate(["now", datetime.now(UTC).isoformat()]):
        passes("restore", scene.repository, "--at", at, "--data-dir", tmp_path / f"{number}/new")


@pytest.mark.parametrize("is_older", [False, True])
def test_a_snapshot_of_etcdctl_without_newer_data_in_the_repository(scene, is_older):
    scene.save(f"{scene.repository}/")
    wait_for_next_second()
    scene.cluster.etcdctl("snapshot", "save", str(scene.repository / "by-hand.db"))
    if is_older:
        scene.put("/app/owner", "bob")
        wait_for_next_second()
        scene.save(f"{scene.repository}/")

    scene.restore_all(path=scene.repository)


def test_a_backup_without_a_quorum_is_saved_and_restored(etcd_cluster, tmp_path):
    scene = Scene(etcd_cluster, tmp_path, 2)
    scene.members[1].kill()
    flags = ["--endpoints", scene.members[0].client_url, "--command-timeout=1s"]

    failed = call_main("backup", scene.file, *flags)

    assert (failed.returncode, scene.file.exists()) == (1, True)
    assert "the data is saved, but" in failed.stderr
    assert "--accept no-quorum" in failed.stderr
    passes("backup", tmp_path / "accepted.db", *flags, "--accept=no-quorum")
    scene.restore_all()


def test_the_backup_that_a_diagnosis_advises_needs_no_further_flag(etcd_cluster, tmp_path, monkeypatch):
    scene = Scene(etcd_cluster, tmp_path, 2)
    scene.members[1].kill()
    shutil.rmtree(scene.members[1].data_dir)
    monkeypatch.chdir(tmp_path)

    def find_step():
        diagnosis = dcos_etcd.diagnose(scene.members[0].client_url, command_timeout=1)
        return re.search(r"dcos-etcdctl (backup .*)", "\n".join(finding.advice for finding in diagnosis.findings))

    passes(*shlex.split(wait_until(find_step)[1]), "--command-timeout=1s")


def test_the_directory_of_a_killed_member(scene, tmp_path):
    scene.members[0].kill()

    passes("restore", scene.members[0].data_dir, "--skip-hash-check", "--data-dir", tmp_path / "trial/new")

"""Tests backups of a running member whose database has a corrupt page."""

import json
import resource
import shutil
import subprocess
import sys

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags, run
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.recording import Recorder, count_backups
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import count_requests, wait_for_next_second

VALUES = {f"/app/{number:03}": f"value-{number:03}-{'x' * 800}" for number in range(200)}


def zero_page(member):
    with member.db.open("r+b") as file:
        file.seek(file.read().index(b"value-017-") // 4096 * 4096)
        file.write(bytes(4096))


@pytest.fixture(scope="module")
def first_backup(tmp_path_factory):
    return tmp_path_factory.mktemp("first")


@pytest.fixture(scope="module")
def cluster(first_backup):
    """Three members, of which the first two became corrupt after one encrypted backup."""
    with Cluster.restored(VALUES, members=3, extra_args=STABLE_LEADER) as started:
        dcos_etcd.backup(first_backup, recipients=KEYS[0].public, **started.access)
        wait_for_next_second()
        for member in started.members[:2]:
            zero_page(member)
        yield started


@pytest.fixture
def repository(cluster, first_backup, tmp_path):  # noqa: ARG001 - the cluster takes the first backup
    return dcos_etcd.Repository(shutil.copytree(first_backup, tmp_path / "backups"))


def back_up(cluster, path, *endpoints):
    flags = cluster_flags(cluster.access | {"endpoints": endpoints})
    return call_main("backup", path, "--json", f"--recipient={KEYS[0].public}", *flags)


def test_list_shows_the_verdict_without_the_key(repository):
    [backup] = repository.list().snapshots

    assert backup.check == dcos_etcd.DatabaseCheck(verdict="valid", revision=201, key_count=200)
    assert "valid, 200 keys at revision 201" in str(repository.list())


def test_an_intact_member_takes_over(cluster, repository):
    watches = count_requests(cluster.members[0], "Watch")

    done = back_up(cluster, repository.path, *cluster.endpoints)

    report = json.loads(done.stdout)
    assert (done.returncode, report["endpoint"]) == (1, cluster.endpoints[2])
    assert {problem["id"] for problem in report["problems"]} == {"member-corrupt"}
    assert [skipped["endpoint"] for skipped in report["skipped"]] == cluster.endpoints[:2]
    assert [f"member {member.name} " in str(report["warnings"]) for member in cluster.members] == [True, True, False]
    assert [backup.check.verdict for backup in repository.list().snapshots] == ["valid", "valid"]
    assert count_requests(cluster.members[0], "Watch") == watches


@pytest.mark.parametrize("has_mark", [True, False], ids=["marked", "only the manifest"])
def test_without_an_intact_member_one_bad_backup_is_kept_and_replaces_nothing(cluster, repository, has_mark, tmp_path):
    done = back_up(cluster, repository.path, *cluster.endpoints[:2], "http://127.0.0.1:1")
    if not has_mark:
        shutil.rmtree(tmp_path / "backups/drills")
    repository.prune(keep_last=1, keep_within=0)

    assert done.returncode == 1
    assert [(backup.check.verdict, backup.problem) for backup in repository.list().snapshots] == [
        ("valid", None),
        ("corrupt", "not-restorable"),
    ]
    assert [alarm.id for alarm in repository.check().alarms] == ["backup-not-restorable"]
    assert call_main("verify", repository.path).returncode == 1


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("name", ["etcd.db.age", "etcd.tar.zst.age"])
def test_a_salvage_reads_the_kept_file(cluster, tmp_path, name):
    path, identity = tmp_path / name, KEYS[0].write(tmp_path / "key")
    with pytest.raises(dcos_etcd.CorruptSnapshotError, match=f"member {cluster.members[0].name} "):
        dcos_etcd.backup(path, recipients=KEYS[0].public, **cluster.access | {"endpoints": cluster.endpoints[0]})
    restored = Cluster(1)

    report = dcos_etcd.restore(
        path, salvage=True, accept="salvage-inexact", identity=identity, **restored.members[0].restore_arguments
    )

    with restored:
        assert [restored.get(key) for key in ("/app/000", "/app/017", "/app/199")] == [
            VALUES["/app/000"],
            None,
            VALUES["/app/199"],
        ]
    assert any(first <= 19 <= last for first, last in report.salvage.missing_revisions)


@pytest.mark.parametrize("others", [[], ["http://127.0.0.1:1"]], ids=["sent once", "sent again"])
def test_a_corrupt_backup_stays_in_its_timeline(cluster, repository, tmp_path, others):
    back_up(cluster, repository.path, *cluster.endpoints[: 1 + len(others)], *others)
    wait_for_next_second()
    back_up(cluster, repository.path, cluster.endpoints[2])

    manifests = [json.loads(path.read_text()) for path in tmp_path.glob("backups/snapshots/*.json")]
    assert (len(manifests), len({manifest["history"]["name"] for manifest in manifests})) == (3, 1)


def test_a_wipe_after_a_corrupt_backup_is_noticed(tmp_path):
    repository = dcos_etcd.Repository(tmp_path)
    with Cluster(1, extra_args=QUICK_START) as single:
        [member] = single.members
        for key, value in list(VALUES.items())[:40]:
            single.put(key, value)
        good = dcos_etcd.backup(tmp_path, **single.access).path
        single.etcdctl("defrag")
        zero_page(member)
        wait_for_next_second()
        with pytest.raises(dcos_etcd.CorruptSnapshotError):
            dcos_etcd.backup(tmp_path, **single.access)
        member.kill()
        shutil.rmtree(member.data_dir)
        member.start()
        for number in range(60):
            single.put("other", str(number))
        wait_for_next_second()
        save(tmp_path, **single.access)

    repository.prune(keep_last=1, keep_within=0)

    assert good.exists()
    assert [alarm.id for alarm in repository.check().alarms] == ["backup-not-restorable", "cluster-reset"]


def test_standard_output_gets_the_last_copy_which_verify_rejects_without_disk_space(cluster, tmp_path):
    path = tmp_path / "etcd.tar.gz"
    command = [sys.executable, "-m", "dcos_etcd", "backup", "-", f"--endpoints={cluster.endpoints[0]}"]
    saved = subprocess.run(command, capture_output=True, check=False)
    path.write_bytes(saved.stdout)

    verified = run("verify", path, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0)))

    assert (saved.returncode, b"was written to standard output" in saved.stderr) == (1, True)
    assert (verified.returncode, "is corrupt" in verified.stderr) == (1, True), verified.stderr


def test_a_new_recording_neither_crashes_the_member_nor_exits(cluster, tmp_path):
    recorder = Recorder(tmp_path / "backups", cluster.endpoints[:1])
    try:
        recorder.wait_for_message("is corrupt.*trying again")

        assert (count_backups(recorder.repository), cluster.members[0].running) == (1, True)
    finally:
        recorder.process.terminate()
        status = recorder.process.wait()
    assert status == 1

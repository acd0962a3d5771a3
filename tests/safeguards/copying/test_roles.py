"""`copy` prunes only a copy, stays out of other clusters' repositories, and keeps the newest data the newest."""

import re
import shlex
import shutil

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.copies import NEWEST_ONLY, back_up, redate
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.stores.object_stores import BUCKET
from support.waiting import wait_for_next_second


def follow(text):
    """Runs the command that a message ends with."""
    *_, words = re.findall(r"(?:with: |run: |run ')dcos-etcdctl (.*?)'?(?: \[[a-z-]+\])?$", text, re.MULTILINE)
    done = call_main(*shlex.split(words))
    assert done.returncode == 0, done.stderr


def save(site, value):
    connect(site.cluster).put(b"state", value)
    assert site.back_up().returncode == 0


def read_state(path):
    with dcos_etcd.open(path) as snapshot:
        return snapshot["state"].value


@pytest.mark.parametrize("past", ["none", "refilled", "backup into the copy"])
@pytest.mark.parametrize("way", ["command", "function"])
def test_swapped_paths_do_not_prune_the_original(site, copy, past, way):
    save(site, b"first")
    assert copy.run(keep=()) == []
    if past == "refilled":
        shutil.rmtree(site.path)
        assert call_main("copy", copy.path, site.path).returncode == 0
    save(site, b"second")
    if past == "backup into the copy":
        dcos_etcd.backup(f"{copy.path}/", **site.cluster.access)
    before = {backup.name for backup in site.repository.list()}

    if way == "command":
        assert "is not marked as a copy" in call_main("copy", copy.path, site.path, *NEWEST_ONLY).stderr
    else:
        with pytest.raises(dcos_etcd.JobError, match="is not marked as a copy"):
            dcos_etcd.copy(copy.path, site.path, keep_last=1, keep_within=0)

    assert before <= {backup.name for backup in site.repository.list()}


@pytest.mark.parametrize("cause", ["older release", "backup into the copy"])
def test_a_copy_without_its_mark_gets_its_files_and_is_pruned_after_the_printed_command(site, copy, cause):
    save(site, b"first")
    if cause == "older release":
        shutil.copytree(site.path, copy.path)
    else:
        assert copy.run() == []
        dcos_etcd.backup(f"{copy.path}/", **site.cluster.access)
        wait_for_next_second()
    count = len(copy.names())
    save(site, b"second")

    assert (copy.run(keep=()), copy.run(), len(copy.names())) == ([], ["copy-failed"], count + 1)

    follow(copy.log)
    assert (copy.run(), len(copy.names()), read_state(copy.path)) == ([], 1, b"second")


def test_a_new_disk_at_the_old_path_is_filled(site, copy, tmp_path):
    name = back_up(site).name
    assert copy.run() == []
    copy.path.rename(tmp_path / "off-site")

    assert (copy.run(), copy.names()) == ([], [name])


@pytest.mark.parametrize("is_marked", [False, True])
@pytest.mark.parametrize("is_later", [False, True])
def test_nothing_is_written_into_the_repository_of_another_cluster(site, copy, tmp_path, is_later, is_marked):
    if is_later:
        save(site, b"own")
    with Cluster(1, extra_args=QUICK_START) as other:
        dcos_etcd.backup(f"{tmp_path}/other/", **other.access)
    (dcos_etcd.copy if is_marked else shutil.copytree)(tmp_path / "other", copy.path)
    if not is_later:
        wait_for_next_second()
        save(site, b"own")
    before = copy.read_files()

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="belongs to another cluster"):
        dcos_etcd.copy(site.path, copy.path)
    assert (call_main("copy", site.path, copy.path).returncode, copy.read_files()) == (2, before)

    copy.run("--allow-other-cluster", keep=())
    assert len(copy.names()) == 2


@pytest.mark.parametrize("has_gone_on", [False, True], ids=["successor", "clone"])
def test_a_cluster_that_began_from_the_copy_writes_to_it_only_if_the_first_has_ended(site, copy, tmp_path, has_gone_on):
    save(site, b"first")
    assert copy.run(keep=()) == []
    second = shutil.copytree(copy.path, tmp_path / "rehearsal")
    with Cluster.restored(second, extra_args=QUICK_START) as clone:
        for is_first in (True, False):
            dcos_etcd.backup(f"{second}/", allow_other_cluster=True, **clone.access)
            wait_for_next_second()
            if is_first and has_gone_on:
                save(site, b"later")
                assert copy.run(keep=()) == []
    dcos_etcd.Repository(second).prune(keep_last=2, keep_within=0)

    done = [call_main("copy", *paths, "--dry-run") for paths in ((second, copy.path), (site.path, second))]

    assert ["belongs to another cluster" in one.stderr for one in done] == [has_gone_on] * 2


@pytest.fixture
def new_original(site, copy):
    """The copy ends with a second timeline. Then the original was lost, and its job has begun it again."""
    save(site, b"first")
    site.cluster.stop()
    for member in site.cluster.members:
        shutil.rmtree(member.data_dir)
        dcos_etcd.restore(site.path, **member.restore_arguments | {"bump_revision": 1000})
    site.cluster.start()
    save(site, b"before the loss")
    assert copy.run(keep=()) == []
    shutil.rmtree(site.path)
    save(site, b"newest")


@pytest.mark.usefixtures("new_original")
def test_a_copy_restores_the_data_of_a_new_original(copy):
    assert copy.run() == ["original-tampered"]

    follow(copy.log)

    assert (copy.run("--drill"), read_state(copy.path)) == ([], b"newest")


@pytest.mark.usefixtures("new_original")
def test_the_way_back_leaves_the_new_original_its_data(site, copy):
    assert call_main("copy", copy.path, site.path).returncode == 0

    assert (read_state(site.path), site.run_job()) == (b"newest", [])


@pytest.mark.usefixtures("new_original")
def test_colliding_timelines_are_refused_until_a_copy_heals_them(site, copy):
    shutil.copytree(site.path, copy.path, dirs_exist_ok=True)

    assert [alarm.id for alarm in copy.repository.check().alarms] == ["restore-refused"]
    for command, *more in (
        ["restore", "--data-dir=data"],
        ["export", "etcd.db"],
        ["get", "state"],
        ["verify"],
        ["drill"],
    ):
        done = call_main(command, copy.path, *more)
        assert (done.returncode, "not certain which data" in " ".join((done.stdout + done.stderr).split())) == (1, True)

    assert (copy.run(keep=()), read_state(copy.path)) == ([], b"newest")


@pytest.mark.parametrize("is_lost", [False, True], ids=["same original", "way back"])
def test_a_job_with_shorter_flags_keeps_the_old_backups_until_the_printed_command(site, copy, is_lost):
    old = redate(site, back_up(site), 2020)
    back_up(site, "--keep-yearly=20")
    if is_lost:
        assert copy.run(keep=()) == []
        shutil.rmtree(site.path)
        assert call_main("copy", copy.path, site.path).returncode == 0
        assert [call_main("prune", copy.path, *NEWEST_ONLY, "--accept=shorter-policy", "--yes").returncode] == [0]

    jobs = [call_main("backup", f"{site.path}/", *cluster_flags(site.cluster.access), "--no-encryption", *NEWEST_ONLY)]
    jobs.append(call_main("prune", site.path, *NEWEST_ONLY, "--yes"))
    site.repository.prune(keep_last=1)

    for job in jobs:
        text = " ".join((job.stdout + job.stderr).split())
        assert (job.returncode, "--keep-yearly 20 --keep-within 2d)" in text) == (0, True), text
    assert site.repository.list().snapshots[0].name == old
    follow(jobs[0].stderr)
    assert old not in [backup.name for backup in site.repository.list()]
    assert site.repository.prune(keep_last=1, keep_within=0).warnings == ()


def test_the_original_can_not_shorten_the_policy_of_the_copy(site, copy):
    old = redate(site, back_up(site), 2020)
    back_up(site)
    assert copy.run(keep=["--keep-yearly=20"]) == []
    [policy] = copy.path.glob("snapshots/*.policy.*")
    (site.path / f"snapshots/{policy.name.partition('.')[0]}.ended").write_text("{}")

    assert (copy.run(), copy.names()[0], "earlier policy" in copy.log) == ([], old, True)


def test_without_a_stored_policy_the_backups_stay_that_no_rule_reaches(site):
    old = redate(site, back_up(site), 2020)
    _, newest = back_up(site), back_up(site)

    reports = [site.repository.prune(keep_last=1, keep_within=0) for _ in range(2)]

    assert [backup.name for backup in site.repository.list()] == [old, newest.name]
    assert (reports[1].decisions[0].keep, [note.id for note in reports[1].notes]) == (
        ("earlier-policy",),
        ["shorter-policy"],
    )
    site.repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")
    assert [backup.name for backup in site.repository.list()] == [newest.name]


def test_an_archive_in_cold_storage_fails_the_copy_until_the_printed_command(
    site, copy, object_store_server, monkeypatch
):
    for name, value in object_store_server.environment.items():
        monkeypatch.setenv(name, value)
    url, store = f"s3://{BUCKET}/cold-original/", object_store_server.connect()
    old = dcos_etcd.backup(url, **site.cluster.access).path.name
    wait_for_next_second()
    new = dcos_etcd.backup(url, **site.cluster.access).path.name
    key = {"Bucket": BUCKET, "Key": f"cold-original/snapshots/{old}"}
    store.put_object(**key, Body=store.get_object(**key)["Body"].read(), StorageClass="GLACIER")
    keep = ["--keep-daily=14"]

    assert [copy.run(keep=keep, original=url) for _ in range(2)] == [["copy-failed"]] * 2

    follow(copy.log)
    assert (copy.run(keep=keep, original=url), copy.names()) == ([], [new.partition(".")[0]])

"""Tests that a repository means its newest data, which is refused if it is cut short or follows a reset."""

import asyncio
import re
import shlex
import shutil
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.stores import age
from support.stores.backups import save
from support.waiting import wait_for_next_second, wait_until

BACKED_UP, RECORDED = 13, 16
"""The revisions of the backup with 12 keys, and of the last of three change files."""


def record(repository, cluster, **options):
    gateway = connect(cluster)
    for number in range(12):
        gateway.put(b"/old/%d" % number, b"value")
    with repository.record_in_background(max_delay=0.05, **cluster.access, **options):
        wait_until(lambda: repository.list().snapshots)
        for number in range(3):
            revision = gateway.put(b"/new/%d" % number, b"value")
            wait_until(lambda revision=revision: any(Path(repository.path).glob(f"changes/*-r{revision}.*")))


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    repository = dcos_etcd.Repository(tmp_path_factory.mktemp("newest") / "backups")
    with Cluster(1, extra_args=QUICK_START) as cluster:
        record(repository, cluster)
    return repository.path


@pytest.fixture
def path(original, tmp_path):
    return shutil.copytree(original, tmp_path / "the backups")


@pytest.fixture
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield cluster


def corrupt(file):
    content = bytearray(file.read_bytes())
    content[-8] ^= 0xFF
    file.write_bytes(content)


def find_change(path, revision):
    [file] = [file for file in path.glob(f"changes/*-r{revision}.*") if file.suffix in (".zst", ".age")]
    return file


def list_commands(path):
    """Returns the commands that have `--at`."""
    return [
        ["restore", path, "--data-dir", path.with_name("restored")],
        ["export", path, path.with_name("exported.db")],
        ["get", path, "/old/1"],
        ["keys", path],
        ["stats", path],
        ["files", path],
    ]


def read_choices(path, message):
    """Returns the description of each choice, and the number of keys that its flags give."""
    choices = {}
    for name, facts, flags in re.findall(r"For (the [a-z ]+) \(20\S+Z, (.*?)\), [a-z ]+ (--.*?)(?=\. |\n|$)", message):
        done = call_main("keys", path, *shlex.split(flags.removesuffix(" --accept emptied-cluster")))
        assert done.returncode == 0, done.stderr
        choices[name] = facts, done.stdout.count("/old/") + done.stdout.count("/new/")
    return choices


def check_refused(path, commands, cause, choices):
    for command in commands:
        for flags in ([], ["--at=now"]):
            done = call_main(*command, *flags)
            assert (done.returncode, done.stdout, cause in done.stderr) == (1, "", True), done
            assert read_choices(path, done.stderr) == choices, done
    assert [file.name for file in path.parent.iterdir()] == [path.name]


def test_each_function_gets_the_recorded_changes(path, tmp_path):
    repository = dcos_etcd.Repository(path)
    [backup] = repository.list().snapshots
    exact = {"data_dir": tmp_path / "data", "dry_run": True}

    restored = [repository.restore(**exact), asyncio.run(aio.restore(path, **exact))]

    assert [report.has_recorded_changes for report in restored] == [True, True]
    assert not repository.restore(at=backup.name, **exact).has_recorded_changes
    assert dcos_etcd.status(path).revision == dcos_etcd.verify(path).incr_revision == RECORDED
    assert dcos_etcd.status(backup).revision == BACKED_UP
    assert repository.verify().ok
    drill = repository.drill(members=1)
    assert (drill.revision, drill.failure) == (RECORDED, None)
    with Cluster.restored(path, extra_args=QUICK_START) as cluster:
        assert "/new/2" in cluster.etcdctl("get", "/new/2")


@pytest.mark.parametrize(
    ("harm", "revision", "cause"),
    [(corrupt, 16, "is corrupt"), (corrupt, 15, "is corrupt"), (Path.unlink, 15, "earlier changes are missing")],
)
def test_changes_that_are_cut_short_are_refused(harm, revision, cause, path):
    harm(find_change(path, revision))
    choices = {
        "the newest data that is left": (f"revision {revision - 1}, 12 keys at revision 13", revision - 2),
        "the newest good backup": ("revision 13, 12 keys", 12),
    }

    check_refused(path, list_commands(path)[:-1], cause, choices)

    repository = dcos_etcd.Repository(path)
    for command in ("verify", "status"):
        done = call_main(command, path)
        assert (done.returncode, cause in done.stderr, "--at" in done.stderr) == (1, True, False), done
    assert [repository.verify(all_backups=is_all).ok for is_all in (False, True)] == [False, False]
    done = call_main("drill", path, "--members=1")
    assert (done.returncode, cause in done.stdout + done.stderr) == (1, True)
    assert [drill.revision for drill in repository.list().drills] == ([RECORDED] if harm is corrupt else [])


@pytest.mark.parametrize("revision", [RECORDED + 4, 2], ids=["higher", "lower, as after a restore"])
def test_a_missing_archive_with_newer_data_is_refused(path, revision):
    [manifest] = path.glob("snapshots/*.json")
    lost = shutil.copy(manifest, manifest.with_name(f"{wait_for_next_second():%Y%m%dT%H%M%SZ}-r{revision}-4f2a9c.json"))

    with pytest.raises(dcos_etcd.SnapshotError, match=f"cut short: .*{lost.name}"):
        dcos_etcd.open(path)


def test_verify_needs_no_key_to_find_a_corrupt_change_file(cluster, tmp_path):
    record(dcos_etcd.Repository(tmp_path), cluster, recipients=[age.KEYS[0].public])
    assert call_main("verify", tmp_path).returncode == 0

    corrupt(find_change(tmp_path, RECORDED))

    assert call_main("verify", tmp_path).returncode == 1


def test_a_reset_is_refused_until_it_is_accepted(path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        repository = dcos_etcd.Repository(path)
        shutil.rmtree(path)
        record(repository, cluster)
        cluster.remove_data()
        cluster.start()
        cluster.put("/new/0", "value")
        wait_for_next_second()
        after = save(repository, **cluster.access)
    choices = {
        "the data before the reset": ("revision 16, 12 keys at revision 13", 15),
        "the data after the reset": ("revision 2, 1 key", 1),
    }

    check_refused(path, [*list_commands(path), ["drill", path]], "may have lost its data", choices)

    assert [call_main(command, path).returncode for command in ("verify", "status", "log")] == [1, 1, 0]
    assert not repository.verify().ok
    repository.check(accept_reset=after.path.name.split(".")[0])
    assert dcos_etcd.verify(path).status.revision == dcos_etcd.status(path).revision == 2


def test_a_recorded_deletion_of_all_keys_is_not_restored(cluster, tmp_path):
    repository = dcos_etcd.Repository(path := tmp_path / "backups")
    record(repository, cluster)
    with repository.record_in_background(**cluster.access):
        cluster.etcdctl("del", "--prefix", "/")
    choices = {
        "the data before the deletion": ("revision 13, 12 keys", 12),
        "the data after the deletion": ("revision 17", 0),
    }

    check_refused(path, [*list_commands(path)[:2], ["drill", path]], "leave 0 of 12 keys", choices)
    verified = call_main("verify", path)
    assert (verified.returncode, "leave 0 of 12 keys" in verified.stdout + verified.stderr) == (1, True)


def test_a_clock_that_was_set_back_hides_no_newer_backup(cluster, tmp_path):
    repository, gateway = dcos_etcd.Repository(tmp_path / "backups"), connect(cluster)
    for value in (b"old", b"new"):
        gateway.put(b"key", value)
        newest = repository.backup(**cluster.access).path
    for file in newest.parent.glob(f"{newest.name.partition('.')[0]}.*"):
        file.rename(file.with_name(f"2020{file.name[4:]}"))
    name = repository.list().snapshots[0].name

    repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")

    with repository.open() as snapshot:
        assert snapshot["key"].value == b"new"
    assert (repository.check().newest.name, repository.drill(members=1).backup) == (name, name)
    assert name in call_main("verify", repository.path).stdout

"""Tests which data of a repository is read, and that the commands say what they leave out or assume."""

import json
import shutil
import time
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.waiting import wait_for_next_second, wait_until


@dataclass
class Recording:
    path: Path
    cluster: Cluster
    last: int
    after: datetime


@pytest.fixture(scope="module")
def recording(tmp_path_factory):
    """A backup with `/a` = 1. Then `/a` is changed, `/gone` is written, deleted and compacted, and `/b` is written."""
    path = tmp_path_factory.mktemp("recording")
    repository = dcos_etcd.Repository(path)
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        gateway.put(b"/a", b"1")

        def wait_until_recorded(revision):
            wait_until(lambda: any(one.last_revision >= revision for one in repository.list().spans))

        with repository.record_in_background(max_delay=0.05, **cluster.access):
            wait_until(lambda: repository.list().snapshots)
            gateway.put(b"/gone", b"precious")
            gateway.transact([delete_op(b"/gone")])
            wait_until_recorded(compacted := gateway.put(b"/a", b"2"))
            gateway.compact(compacted)
            wait_until_recorded(gateway.put(b"/b", b"1"))
            wait_until_recorded(gateway.put(b"/b", b"2"))
            last = gateway.put(b"/b", b"3")
        yield Recording(path, cluster, last, wait_for_next_second())


def list_readers(recording):
    """Returns each command that reads a repository, and the suffix of its flags `--at` and `--revision`."""
    path, cluster = recording.path, recording.cluster
    return [
        (["keys", path], ""),
        (["get", path, "/a"], ""),
        (["get", path, "/", "--prefix"], ""),
        (["stats", path], ""),
        (["restore", path, "--data-dir", path.with_name("restored"), "--bump-revision=100", "--dry-run"], ""),
        (["diff", path, cluster.endpoints[0], "--only-keys", *LONG_TIMEOUT_FLAGS], "-a"),
        (["diff", cluster.endpoints[0], path, "--only-keys", *LONG_TIMEOUT_FLAGS], "-b"),
    ]


def test_commands_read_the_changes_after_the_backup(recording):
    [backup] = dcos_etcd.Repository(recording.path).list().snapshots
    for command, suffix in list_readers(recording):
        exact = call_main(*command, f"--revision{suffix}={recording.last}")
        assert (exact.returncode, exact.stderr) == (0, ""), command
        for flags in ([], [f"--revision{suffix}=latest"], [f"--at{suffix}=now"]):
            newest = call_main(*command, *flags)
            assert (newest.returncode, newest.stdout, newest.stderr) == (0, exact.stdout, ""), (command, flags)
        named = call_main(*command, f"--at{suffix}={backup.name}")
        assert (named.stdout != exact.stdout, named.stderr) == (True, ""), command


def test_functions_read_the_changes_after_the_backup(recording):
    for newest in ({}, {"at": "now"}, {"revision": "latest"}):
        with dcos_etcd.open(recording.path, **newest) as snapshot:
            assert (snapshot.revision, snapshot["/b"].value, snapshot.warnings) == (recording.last, b"3", ())
    assert dcos_etcd.compare(recording.path, recording.cluster.endpoints, **LONG_TIMEOUTS).warnings == ()


def test_history_has_recorded_changes_that_the_cluster_has_compacted(recording):
    with dcos_etcd.open(recording.path, revision="latest") as snapshot:
        assert snapshot.history("/gone") == []

    result = call_main("get", recording.path, "/gone", "--history", "-w", "json")

    versions = [json.loads(line) for line in result.stdout.splitlines()]
    assert [(one["mod_revision"], one.get("value")) for one in versions] == [(3, "precious"), (4, None)]
    assert (result.returncode, result.stderr) == (0, "")


def test_history_says_that_versions_were_compacted(recording, tmp_path):
    dcos_etcd.backup(tmp_path / "late.tar.zst", **recording.cluster.access)

    for key in ("/gone", "/a"):
        assert "compacted at revision 5" in call_main("get", tmp_path / "late.tar.zst", key, "--history").stderr
    assert call_main("get", tmp_path / "late.tar.zst", "/b", "--history").stderr == ""


def test_latest_is_a_backup_that_is_newer_than_the_changes(recording, tmp_path):
    path = shutil.copytree(recording.path, tmp_path / "copy")
    with Cluster(1, extra_args=QUICK_START) as restored:
        connect(restored).put(b"/a", b"restored")
        report = dcos_etcd.backup(path, allow_other_cluster=True, **restored.access)

    for source in (path, report.path):
        assert call_main("get", source, "/a", "--at=now", "--print-value-only").stdout == "restored"


def test_refuses_the_data_before_a_gap(recording, tmp_path):
    path = shutil.copytree(recording.path, tmp_path / "copy")
    for file in path.glob("changes/*.r6-r6.*"):
        file.unlink()

    for flags in ([], ["--revision=latest"]):
        result = call_main("get", path, "/a", "--print-value-only", *flags)
        assert f"the revisions 7 to {recording.last} " in result.stderr
        assert (result.returncode, result.stdout) == (1, "")


@pytest.fixture
def zone(monkeypatch):
    """Returns a function that sets the local time zone."""

    def set_zone(name):
        monkeypatch.setenv("TZ", name)
        time.tzset()

    yield set_zone
    monkeypatch.undo()
    time.tzset()


def test_only_commands_that_read_take_a_time_without_a_zone_outside_utc(recording, zone):
    utc, local = (f"{recording.after + timedelta(hours=hours):%Y-%m-%dT%H:%M:%S}" for hours in (0, 2))
    for command, suffix in list_readers(recording):
        zone("UTC0")
        expected = call_main(*command, f"--at{suffix}={utc}")
        assert "zone" not in expected.stderr, command

        zone("EAST-2")
        done = call_main(*command, f"--at{suffix}={local}")
        if command[0] == "restore":
            assert (done.returncode, done.stdout) == (2, "")
            assert f"write {local}+02:00 for the local time, or {local}Z for UTC" in done.stderr
        else:
            assert (done.returncode, done.stdout) == (expected.returncode, expected.stdout), command
            assert f"counts as local time (EAST): {local}+02:00" in done.stderr, command


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
def test_only_functions_that_read_take_a_time_without_a_zone_outside_utc(recording, zone, tmp_path, caplog):
    zone("WEST5")
    path, at, access = (
        recording.path,
        recording.after.replace(tzinfo=None) - timedelta(hours=5),
        recording.cluster.access,
    )

    for call in (
        lambda: dcos_etcd.restore(path, at=at, data_dir=tmp_path / "m1"),
        lambda: dcos_etcd.export(path, tmp_path / "a.db", at=str(at)),
        lambda: dcos_etcd.put_back(path, at=at, prefix="/", **access),
        lambda: dcos_etcd.revert(path, since=str(at), **access),
        lambda: dcos_etcd.revert(path, to=at, prefix="/", **access),
    ):
        with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"has no time zone.*-05:00 for the local time"):
            call()
    with dcos_etcd.open(path, at=at) as snapshot:
        assert snapshot.revision == recording.last
    assert dcos_etcd.log(path, until=str(at)).groups
    assert caplog.text.count(f"counts as local time (WEST): {at:%Y-%m-%dT%H:%M:%S}-05:00") == 2


def test_drill_tests_the_newest_recorded_data_and_local_times(recording, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(recording.path, tmp_path / "copy"))

    latest = json.loads(call_main("drill", repository.path, "--revision=latest", "--members=1", "-w", "json").stdout)
    local = repository.drill(at=recording.after.astimezone(), members=1)

    assert (latest["revision"], latest["failure"]) == (local.revision, local.failure) == (recording.last, None)

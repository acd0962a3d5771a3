"""Tests that a directory or a bucket with the backups of another tool works as a repository for reading."""

from __future__ import annotations

import base64
import gzip
import json
import os
import re
import shutil
import tempfile
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import pytest

import dcos_etcd
from dcos_etcd import CorruptSnapshotError, Repository
from dcos_etcd._cluster.recover.export import export_snapshot
from dcos_etcd.testing import Cluster
from support.command_line import call_main, run
from support.exports import pack
from support.faults.faulty_servers import FaultyHttpProxy
from support.file_trees import read_tree
from support.needs import needs
from support.stores import age
from support.stores.backup_directories import LAYOUTS, cron, k3s, kops, openshift, talos, write_files
from support.waiting import wait_until

TIMES = [datetime(2026, 1, day, 3, 4, tzinfo=UTC) for day in (2, 3, 4)]
HOUR = timedelta(hours=1)


class Sample(NamedTuple):
    """Snapshots at the revisions 3, 5 and 7, in which `/key` is its revision, and one of another cluster."""

    snapshots: list[bytes]
    encrypted: list[bytes]
    stranger: bytes
    repository: Path


@pytest.fixture(scope="module")
def sample(tmp_path_factory):
    directory = tmp_path_factory.mktemp("snapshots")

    def save(cluster, name, **options):
        dcos_etcd.backup(directory / name, **cluster.access, **options)
        return (directory / name).read_bytes()

    with Cluster(members=1) as cluster, Cluster(members=1) as other:
        snapshots, encrypted = [], []
        for revision in (2, 4, 6):
            cluster.put("/key", str(revision))
            cluster.etcdctl("compact", "--physical", str(revision))
            cluster.put("/key", str(revision + 1))
            snapshots.append(save(cluster, f"{revision}.db"))
            encrypted.append(save(cluster, f"{revision}.db.age", recipients=age.KEYS[0].public))
        Repository(directory / "own").backup(**cluster.access)
        return Sample(snapshots, encrypted, save(other, "other.db"), directory / "own")


def fill(directory, layout, sample):
    """Writes the backups, so that the newest has the oldest modification time. Returns their paths, oldest first."""
    paths = [write_files(directory, layout(*backup)) for backup in zip(TIMES, sample.snapshots, strict=True)]
    for number, path in enumerate(paths):
        os.utime(path, (1_780_000_000 - number,) * 2)
    return paths


def upload(store, directory):
    client = store.connect()
    for path in directory.rglob("*"):
        if path.is_file():
            client.upload_file(str(path), "backups", f"{directory.name}/{path.relative_to(directory)}")
    return f"{store.url}/{directory.name}/"


def get(path, *flags):
    """Returns the value of `/key`, and the warnings."""
    done = call_main("get", path, "/key", *flags)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()[-1], re.sub(r".*copied to a temporary file.*\n", "", done.stderr)


def fail(*arguments):
    done = call_main(*arguments)
    assert done.returncode != 0, done.stdout
    return " ".join((done.stdout + done.stderr).split())


@pytest.mark.slow
@pytest.mark.parametrize("place", ["local", "s3"])
@pytest.mark.parametrize("name", LAYOUTS)
def test_reads_the_directory_of_each_tool(name, place, sample, tmp_path, request):
    directory = tmp_path / f"layout-{name}"
    paths = fill(directory, LAYOUTS[name], sample)
    before = read_tree(directory)
    path = upload(request.getfixturevalue("object_store"), directory) if place == "s3" else directory

    listed = Repository(path).list()

    assert [backup.name for backup in listed.snapshots] == [str(one.relative_to(directory)) for one in paths]
    assert [backup.created_at for backup in listed.snapshots] == TIMES
    assert {(backup.tool, backup.problem) for backup in listed.snapshots} == {(name.split("-")[0], None)}
    assert listed.warnings == ()
    assert Repository(path).check().not_checked == ("drill-age", "backup-data")
    assert dcos_etcd.verify(path).status.revision == 7
    assert get(path) == ("7", "")
    assert get(path, "--at", (TIMES[1] + HOUR).isoformat())[0] == "5"
    assert [get(path, "--revision", revision)[0] for revision in "357"] == list("357")
    assert get(os.path.join(path, listed.snapshots[0].name))[0] == "3"  # noqa: PTH118 - it can be a URL
    assert get(path, "--at", listed.snapshots[0].name)[0] == "3"
    if place == "local" or name == "talos":
        with closing(Cluster(members=1)) as cluster:
            Repository(path).restore(**cluster.members[0].restore_arguments)
            cluster.start()
            assert cluster.get("/key") == "7"
    assert read_tree(directory) == before


@pytest.mark.slow
def test_a_drill_writes_nothing_and_check_says_so(sample, tmp_path):
    directory = tmp_path / "db" / "snapshots"
    *_, newest = fill(directory, k3s, sample)
    before = read_tree(tmp_path)

    result = Repository(directory).drill(members=1)

    assert (result.backup, result.revision, result.failure) == (newest.name, 7, None)
    assert any("not stored" in warning for warning in result.warnings)
    assert "stores no result" in fail("check", directory, "--max-drill-age", "1d")
    assert call_main("drill", newest, "--members", "1").returncode == 0
    assert read_tree(tmp_path) == before


@pytest.mark.slow
def test_finds_a_revision_without_inventing_one(sample, tmp_path):
    fill(tmp_path, cron, sample)

    assert [get(tmp_path, "--revision", revision)[0] for revision in "246"] == list("246")
    assert re.search(r"no backup has it; use --revision 7\b", fail("get", tmp_path, "/key", "--revision", "9"))
    assert "--revision 0" not in fail("get", tmp_path, "/key", "--revision", "1")
    flags = ["--revision", "3", "--bump-revision", "1"]
    restored = call_main("restore", tmp_path, "--data-dir", tmp_path / "new", *flags)
    assert (restored.returncode, "up to 7, so raising the revision from 3 to 4" in restored.stderr) == (2, True)


@pytest.mark.slow
@pytest.mark.parametrize("damage", [lambda data: data[:8192], lambda _: b"Error: context deadline exceeded\n"])
@pytest.mark.parametrize("layout", [k3s, cron])
def test_never_skips_a_damaged_newest_backup(layout, damage, sample, tmp_path):
    _, older, newest = fill(tmp_path, layout, sample)
    newest.write_bytes(damage(newest.read_bytes()[:-40]))

    for error in fail("restore", tmp_path, "--data-dir", tmp_path / "new"), fail("verify", tmp_path):
        assert newest.name in error
        assert f"For the backup before it, pass {older}" in error
    assert f"{newest.name} can't be restored" in fail("check", tmp_path)
    assert Repository(tmp_path).list().snapshots[-1].problem == "not-restorable"
    assert Repository(tmp_path).drill(members=1).failure


@pytest.mark.slow
def test_a_recovery_refuses_to_skip_a_damaged_backup(sample, tmp_path):
    *_, older, newest = fill(tmp_path, k3s, sample)
    newest.write_bytes(newest.read_bytes()[:-40])

    refusal = f"cut short: .*{newest.name} is corrupt.* pass .*{older.name} instead"
    with tempfile.NamedTemporaryFile() as target, pytest.raises(CorruptSnapshotError, match=refusal):
        pack(export_snapshot(tmp_path, target))


@needs("root")
def test_never_skips_a_newest_backup_that_it_can_not_read(sample, tmp_path):
    *_, newest = fill(tmp_path / "cron", cron, sample)
    newest.symlink_to(newest.rename(tmp_path / "elsewhere.db"))
    os.lchown(newest, 65534, -1)

    assert str(newest) in fail("verify", newest.parent)
    assert [alarm.id for alarm in Repository(newest.parent).check(max_age=10**10).alarms] == ["backup-unreadable"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "spoil", "reason"),
    [
        (k3s, lambda path: path.rename(path.with_suffix(".part")), "interrupted"),
        (cron, lambda path: path.write_bytes(b""), "it is empty"),
        (kops, lambda path: path.with_name("_etcd_backup.meta").unlink(), "_etcd_backup.meta is missing"),
    ],
)
def test_names_an_unfinished_newest_backup(layout, spoil, reason, sample, tmp_path):
    spoil(fill(tmp_path, layout, sample)[-1])

    value, warning = get(tmp_path)
    checked = call_main("check", tmp_path)

    assert (value, len(Repository(tmp_path).list().snapshots)) == ("5", 2)
    assert reason in warning
    assert reason in checked.stderr
    assert "healthy" not in checked.stdout


@pytest.mark.slow
@pytest.mark.parametrize("start", ["etcd-2026010{}", "2026-01-0{}/etcd"])
@pytest.mark.parametrize(
    ("ending", "change"),
    [
        (".db.b64", base64.encodebytes),
        (".gpg", lambda content: content[::-1]),
        (".db.gz", lambda _: gzip.compress(b"")),
    ],
)
def test_names_a_newer_file_of_the_same_job_with_another_ending(start, ending, change, sample, tmp_path):
    old, new = start.format(1), start.format(2)
    write_files(tmp_path, {f"{old}.db": sample.snapshots[0], f"{old}.db.asc": b"signature", "pki-20260103.p12": b"key"})
    assert get(tmp_path) == ("3", "")

    write_files(tmp_path, {new + ending: change(sample.snapshots[1])})
    assert f"the newer file {new}{ending} does not count as a backup" in get(tmp_path)[1]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["latest/etcd.db", "2026-01-03/node/etcd.db", "2026-01-03/var/etcd/member/snap/db"])
def test_names_a_newer_backup_further_down(name, sample, tmp_path):
    write_files(tmp_path, {"etcd-20260101.db": sample.snapshots[0], name: sample.snapshots[1]})
    os.utime(tmp_path / name, (TIMES[1].timestamp(),) * 2)
    [path] = re.findall(r"further down.* pass (\S+)", get(tmp_path)[1])
    assert get(path)[0] == "5"


@pytest.mark.slow
@pytest.mark.parametrize("other", ["etcd-20260101-old.db", "etcd-20260101-0800.db"])
def test_warns_if_a_copy_has_lost_its_place_in_a_day(other, sample, tmp_path):
    copy = write_files(tmp_path, {"etcd-20260101.db": sample.snapshots[1]})
    os.utime(copy, (TIMES[2].timestamp(),) * 2)
    write_files(tmp_path, {other: sample.snapshots[0]})
    assert f"may be newer: to use it, pass {copy}" in get(tmp_path)[1]

    write_files(tmp_path, {"etcd-20260102.db": sample.snapshots[2]})
    assert get(tmp_path) == ("7", "")


@pytest.mark.slow
def test_names_without_a_time_are_found_by_content(sample, tmp_path):
    files = dict(zip(["tuesday.db", "monday", "sunday.bin"], sample.snapshots, strict=True))
    write_files(tmp_path, {**files, "README": b"text", "backup.sh": b"#!/bin/sh"})
    for number, name in enumerate(files):
        os.utime(tmp_path / name, (TIMES[number].timestamp(),) * 2)
    (tmp_path / "latest.db").symlink_to("sunday.bin")
    (tmp_path / "2026").symlink_to(".")

    listed = Repository(tmp_path).list().snapshots

    assert [(one.name, one.created_at, one.time_source) for one in listed] == [
        (name, time, "modified") for name, time in zip(files, TIMES, strict=True)
    ]
    assert "backup-time" in Repository(tmp_path).check(max_age=10**10).not_checked
    assert get(tmp_path) == ("7", "")


def write_in_order(directory, files):
    """Writes files whose modification times are an hour apart, the oldest first. Returns their paths."""
    paths = [write_files(directory, {name: content}) for name, content in files.items()]
    for number, path in enumerate(paths):
        os.utime(path, ((TIMES[2] + number * HOUR).timestamp(),) * 2)
    return paths


@pytest.mark.slow
@pytest.mark.parametrize("form", ["etcd.db.{}", "etcd-{}.db.gz"])
def test_refuses_modification_times_that_contradict_the_revisions(form, sample, tmp_path):
    # The newest data is further back than the files whose members are compared.
    snapshots = [sample.snapshots[number] for number in (2, 1, 0, 0, 0, 0, 0, 0, 0, 0)]
    encode = gzip.compress if form.endswith(".gz") else bytes
    directory, target = tmp_path / "copy", tmp_path / "new"
    files = {form.format(number): encode(snapshot) for number, snapshot in enumerate(snapshots)}
    newest, *_, last_copied = write_in_order(directory, files)

    for command, *flags in (
        ["restore", "--data-dir", target],
        ["verify"],
        ["drill"],
        ["get", "/key", "--revision", "7"],
    ):
        assert f"pass {newest} for the higher revision, or {last_copied}" in fail(command, directory, *flags)
    assert not target.exists()
    assert (get(newest)[0], get(last_copied)[0]) == ("7", "3")
    assert get(directory, "--revision", "3")[0] == "3"
    assert [alarm.id for alarm in Repository(directory).check(max_age=10**10).alarms] == ["restore-refused"]
    assert Repository(directory).list().snapshots[0].revision == 0  # not unpacked

    newest.touch()
    assert get(directory) == ("7", "")


@pytest.mark.slow
def test_a_copy_of_an_old_backup_does_not_replace_dated_ones(sample, tmp_path):
    *_, newest = fill(tmp_path, cron, sample)
    copy = write_files(tmp_path, {"copy.db": sample.snapshots[1]})
    assert f"pass {newest} for the higher revision, or {copy}" in fail("verify", tmp_path)

    copy.write_bytes(sample.snapshots[2])
    assert get(tmp_path) == ("7", "")


@pytest.mark.slow
def test_a_time_needs_modification_times_in_the_order_of_the_revisions(sample, tmp_path):
    first, second, _ = write_in_order(tmp_path, dict(zip(["a.db", "b.db", "c.db"], sample.snapshots, strict=True)))
    at = (TIMES[2] + 1.5 * HOUR).isoformat()
    value, warning = get(tmp_path, "--at", at)
    assert (value, "chosen by its modification time" in warning) == ("5", True)

    first.touch()
    assert f"pass {second} for the higher revision, or {first}" in fail("get", tmp_path, "/key", "--at", at)


@pytest.mark.slow
def test_equal_modification_times_are_no_sign_of_a_restore(sample, tmp_path):
    for path in write_in_order(tmp_path, dict(zip(["mon.db", "tue.db", "wed.db"], sample.snapshots, strict=True))):
        os.utime(path, (TIMES[2].timestamp(),) * 2)

    assert get(tmp_path, "--revision", "7") == ("7", "")


@pytest.mark.slow
def test_an_undated_backup_that_can_not_be_read_may_be_the_newest(sample, tmp_path):
    directory, identity = tmp_path / "copy", age.KEYS[0].write(tmp_path / "key.txt")
    locked, plain = write_in_order(directory, {"etcd.db.1": sample.encrypted[0], "etcd.db.2": sample.snapshots[1]})
    error = fail("get", directory, "/key")
    assert all(part in error for part in (str(locked), f"pass {plain}", "--identity"))
    assert get(directory, "--identity", identity) == ("5", "")

    write_in_order(directory, {locked.name: sample.snapshots[2][:8192], plain.name: sample.snapshots[1]})
    value, warning = get(directory)
    assert (value, f"{locked.name} is corrupt, and may be newer" in warning) == ("5", True)


@pytest.mark.slow
def test_advises_the_highest_revision_instead_of_a_corrupt_undated_backup(sample, tmp_path):
    files = {"etcd.db.1": sample.snapshots[1], "etcd.db.2": sample.snapshots[0], "etcd.db.3": b"Error: timeout"}
    best, *_ = write_in_order(tmp_path, files)

    assert f"For the backup before it, pass {best}" in fail("verify", tmp_path)


@pytest.mark.slow
def test_dated_names_from_a_zone_further_east_are_not_compared(sample, tmp_path):
    ahead = datetime.now().astimezone() + 10 * HOUR
    for number, content in enumerate([b"Error: timeout", *sample.snapshots]):
        write_files(tmp_path, {f"etcd-{ahead + number * HOUR:%F_%H%M%S}.db": content})

    assert Repository(tmp_path).list().snapshots[-1].time_source == "modified"
    assert get(tmp_path) == ("7", "")


@pytest.mark.slow
def test_opens_a_limited_number_of_unknown_files(tmp_path):
    write_files(tmp_path, {"x" * length: b"text" for length in range(1, 71)})

    assert "6 older files are not listed" in Repository(tmp_path).list().warnings[-1]


@pytest.mark.slow
def test_reads_local_times_in_the_zone_of_the_machine(sample, tmp_path):
    write_files(tmp_path, {"snapshot_2026-01-02_120400.db": sample.snapshots[0]})
    ahead = datetime.now(UTC) + 20 * HOUR
    write_files(tmp_path, {f"snapshot_{ahead:%F_%H%M%S}.db": sample.snapshots[1]})

    listed = run("list", tmp_path, "-w", "json", env={**os.environ, "TZ": "JST-9"})

    first, second = json.loads(listed.stdout)["snapshots"]
    assert (first["created_at"], first["time_source"]) == ("2026-01-02T03:04:00Z", "local-name")
    assert (second["problem"], second["time_source"]) == (None, "modified")


@pytest.mark.slow
def test_the_nodes_of_one_cluster_share_a_folder(sample, tmp_path):
    for number, snapshot in enumerate(sample.snapshots):
        write_files(tmp_path, k3s(TIMES[0] + number * HOUR, snapshot, f"node-{3 - number}"))

    assert get(tmp_path) == ("7", "")
    assert Repository(tmp_path).check(max_age=10**10).healthy


@pytest.mark.slow
@pytest.mark.parametrize("layout", [k3s, talos])
def test_never_chooses_between_clusters(layout, sample, tmp_path):
    *_, newest = fill(tmp_path, layout, sample)
    other = write_files(tmp_path, layout(TIMES[1] + HOUR, sample.stranger, "test"))

    for command in (["restore", tmp_path, "--data-dir", tmp_path / "new"], ["verify", tmp_path], ["drill", tmp_path]):
        assert f"such as {newest} or {other}" in fail(*command)
    assert [alarm.id for alarm in Repository(tmp_path).check(max_age=10**10).alarms] == ["second-cluster"]


def test_two_clusters_that_take_turns_with_the_same_names_are_refused(sample, tmp_path):
    fill(tmp_path, k3s, sample)
    other = write_files(tmp_path, k3s(TIMES[2] - HOUR, sample.stranger, "node-1"))

    assert str(other) in fail("restore", tmp_path, "--data-dir", tmp_path / "new")
    assert [alarm.id for alarm in Repository(tmp_path).check(max_age=10**10).alarms] == ["second-cluster"]


@pytest.mark.slow
@pytest.mark.parametrize(("node", "time"), [("old", TIMES[0] - 100 * HOUR), ("node-1", TIMES[2] - HOUR)])
def test_warns_about_a_cluster_that_may_have_been_replaced(node, time, sample, tmp_path):
    for earlier in fill(tmp_path, k3s, sample)[:-1]:
        earlier.unlink()
    old = write_files(tmp_path, k3s(time, sample.stranger, node))

    value, warning = get(tmp_path)

    assert value == "7"
    assert str(old) in warning


@pytest.mark.slow
@pytest.mark.parametrize("place", ["local", "s3"])
def test_names_the_directories_below_a_path(place, sample, tmp_path, request):
    directory = tmp_path / "state"
    fill(directory / "backups/etcd/main", kops, sample)
    write_files(directory / "backups/etcd/events", kops(TIMES[0], sample.stranger))
    shutil.copytree(sample.repository, directory / "own")
    path = upload(request.getfixturevalue("object_store"), directory) if place == "s3" else f"{directory}/"
    advice = f"pass {path}backups/etcd/events/ or {path}backups/etcd/main/ or {path}own/"

    assert advice in fail("restore", path, "--data-dir", tmp_path / "new")
    assert re.search(r"backups/etcd/events FAILED .* backups/etcd/main FAILED .* own healthy", fail("check", path))
    assert advice in fail("list", path)
    assert f"pass {path}own/" in fail("verify", f"{path}own/snapshots/")


@pytest.mark.slow
@pytest.mark.parametrize("above", ["", "etcd/"])
def test_names_the_database_of_a_data_directory_in_a_bucket(above, sample, tmp_path, object_store):
    write_files(tmp_path, {"etcd/member/snap/db": sample.snapshots[1][:-32]})
    [path] = re.findall(r"pass (\S+)$", fail("keys", upload(object_store, tmp_path) + above))
    assert get(path)[0] == "5"


@pytest.mark.slow
def test_a_stray_file_does_not_hide_the_directories_below(sample, tmp_path):
    fill(tmp_path / "k3s", k3s, sample)
    write_files(tmp_path, {"test.db": sample.stranger})

    assert f"pass {tmp_path}/k3s/" in call_main("verify", tmp_path).stderr


@pytest.mark.slow
def test_encrypted_backups_are_listed_without_the_key(sample, tmp_path):
    directory, identity = tmp_path / "talos", age.KEYS[0].write(tmp_path / "key.txt")
    for time, snapshot in zip(TIMES, sample.encrypted, strict=True):
        write_files(directory, {f"prod-{time:%FT%TZ}.snap.age": snapshot})

    assert [backup.encrypted for backup in Repository(directory).list().snapshots] == [True] * 3
    assert "backup-file" in Repository(directory).check().not_checked
    assert "backup-file" not in Repository(directory).check(identity=identity).not_checked
    assert "--identity" in fail("get", directory, "/key", "--revision", "5")
    assert get(directory, "--revision", "5", "--identity", identity)[0] == "5"


@pytest.mark.slow
def test_backup_without_a_hash_is_not_called_healthy(sample, tmp_path):
    newest = fill(tmp_path, openshift, sample)[-1]
    assert "backup-file" not in Repository(tmp_path).check().not_checked

    newest.write_bytes(newest.read_bytes()[:-32])

    assert "backup-file" in Repository(tmp_path).check().not_checked


def test_our_own_backups_come_first(sample, tmp_path):
    directory = shutil.copytree(sample.repository, tmp_path / "mixed")
    paths = fill(directory, openshift, sample)
    newer = write_files(directory, {"copy.db": sample.snapshots[0]})
    os.utime(newer, (newer.stat().st_mtime + 5,) * 2)
    repository = Repository(directory)
    before = read_tree(directory)

    listed = repository.list()
    pruned = repository.prune(keep_last=1, keep_within=0)

    assert [backup.tool for backup in listed.snapshots] == [None]
    assert [backup.path for backup in listed.others] == [*paths, newer]
    value, warning = get(directory)
    assert value == "7"
    assert f"pass {newer}" in warning
    value, warning = get(directory, "--at", (TIMES[1] + HOUR).isoformat())
    assert value == "5"
    assert f"the file {paths[1].name} is used: check that it is of this cluster" in warning
    assert [decision.backup for decision in pruned.decisions] == list(listed.snapshots)
    assert "left alone" in pruned.warnings[0]
    assert {name: state for name, state in read_tree(directory).items() if ".policy." not in name} == before


@pytest.mark.slow
def test_a_stray_file_does_not_replace_changes_from_before_the_oldest_backup(sample, tmp_path):
    def newest():
        return call_main("get", tmp_path, "/key", "--at", "now").stdout

    repository = Repository(tmp_path)
    with Cluster(members=1) as cluster, repository.record_in_background(max_delay=0.01, **cluster.access):
        cluster.put("/key", "recorded")
        wait_until(lambda: "recorded" in newest())
        [first] = repository.list().snapshots
        at = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1)
        wait_until(lambda: datetime.now(UTC) > at + timedelta(seconds=1))
        cluster.put("/key", "later")
        repository.backup(**cluster.access)
        wait_until(lambda: any(one.last_revision == 3 for one in repository.list().spans))
    for file in first.path.parent.glob(f"{first.name}.*"):
        file.unlink()
    fill(tmp_path, k3s, sample)

    assert get(tmp_path, "--at", at.isoformat())[0] == "recorded"


@pytest.mark.slow
@pytest.mark.parametrize("form", ["%d-%m-%Y-%H%M", "%m-%d-%Y_%H-%M-%S", "%d.%m.%Y.%H.%M", "%d-%b-%Y-%H-%M"])
def test_the_clock_after_a_year_is_not_read_as_its_day(sample, tmp_path, form):
    for time, snapshot in ((TIMES[0] + 6 * HOUR, sample.snapshots[0]), (TIMES[1], sample.snapshots[1])):
        os.utime(write_files(tmp_path, {f"etcd-{time:{form}}.db": snapshot}), (time.timestamp(),) * 2)

    assert {backup.time_source for backup in Repository(tmp_path).list().snapshots} == {"modified"}
    assert get(tmp_path) == ("5", "")


@pytest.mark.slow
@pytest.mark.parametrize(
    "form",
    [
        "etcd-snapshot-instance-{node:%Y%m%d-%H%M}-{unix}",
        "nightly-instance-{node:%Y%m%d-%H%M}-{unix}",
        "etcd-{node:%Y%m%d}-{time:%FT%TZ}.db",
        "etcd-{node:%Y%m%d}-{time:%F}.db",
        "etcd-{node:%F}-{time:%F}.db",
        "etcd-{time:%Y%m%dT%H%MZ}-instance-{node:%Y%m%d-%H%M}.db",
        "etcd-{time:%FT%TZ}-3900000000.db",
        "{time:%F}/etcd-{node:%Y%m%d}.db",
        "{time:%FT%TZ}/etcd-instance-{node:%Y%m%d-%H%M}.db",
    ],
)
def test_a_date_in_the_name_of_a_node_is_not_the_time(form, sample, tmp_path):
    nodes = [datetime(year, 1, 15, 9, 30, tzinfo=UTC) for year in (2025, 2024, 2024)]
    for node, time, snapshot in zip(nodes, TIMES, sample.snapshots, strict=True):
        write_files(tmp_path, {form.format(node=node, time=time, unix=f"{time.timestamp():.0f}"): snapshot})

    listed = Repository(tmp_path).list().snapshots

    assert all(abs(backup.created_at - time) < 18 * HOUR for backup, time in zip(listed, TIMES, strict=True))
    assert get(tmp_path) == ("7", "")
    assert get(tmp_path, "--at", (TIMES[1] + 6 * HOUR).isoformat())[0] == "5"


@pytest.mark.slow
def test_copies_of_a_folder_keep_the_times_in_their_names(sample, tmp_path):
    for day, count in (("2026-01-03", 2), ("2026-01-09", 3)):
        for time, snapshot in zip(TIMES[:count], sample.snapshots, strict=False):
            write_files(tmp_path / day, cron(time, snapshot))

    assert {backup.created_at for backup in Repository(tmp_path).list().snapshots} == set(TIMES)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["prod-{}-{:%FT%TZ}.snap", "etcd-{}-{:%FT%TZ}.db"])
def test_a_date_in_the_name_tells_clusters_apart(form, sample, tmp_path):
    files = {"2024-01-15": sample.snapshots[0], "2025-01-15": sample.stranger}
    write_files(tmp_path, {form.format(day, TIMES[0]): snapshot for day, snapshot in files.items()})

    assert "more than one cluster" in fail("keys", tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("path", [".", "etcd", "etcd/member"])
def test_names_the_missing_database_of_a_data_directory(path, tmp_path):
    write_files(tmp_path, {"etcd/member/wal/0.wal": b"log", "etcd/member/snap/2-2.snap": b"raft"})

    for command in (["verify"], ["restore", "--skip-hash-check", "--data-dir", tmp_path / "new"]):
        error = fail(*command, tmp_path / path)
        assert "etcd/member/snap/db is missing" in error
        assert "the data directory of another member, or a backup" in error


@pytest.mark.slow
def test_finds_the_backups_of_a_job_that_has_written_only_errors_since(sample, tmp_path):
    good, *_ = fill(tmp_path, cron, sample)
    write_files(tmp_path, {f"etcd-202602{day:02}-0304.db": b"Error: context deadline exceeded" for day in range(1, 6)})

    assert Repository(tmp_path).list().snapshots[0].path == good
    assert "etcd-20260205-0304.db" in fail("verify", tmp_path)


@pytest.mark.slow
def test_a_single_file_is_not_listed(sample, tmp_path):
    with pytest.raises(NotADirectoryError, match="pass its directory"):
        Repository(write_files(tmp_path, {"one.db": sample.stranger})).list()


@pytest.mark.slow
def test_names_a_data_directory_next_to_the_backups(sample, tmp_path):
    write_files(tmp_path, {"old.db": sample.snapshots[0], "etcd/member/snap/db": sample.snapshots[2]})

    value, warning = get(tmp_path)

    assert value == "3"
    assert f"pass {tmp_path / 'etcd'}" in warning


def test_prune_deletes_nothing_of_another_tool(sample, tmp_path):
    fill(tmp_path / "snapshots", k3s, sample)
    before = read_tree(tmp_path)

    for path in (tmp_path, tmp_path / "snapshots"):
        assert "left alone" in call_main("prune", path, "--keep-last", "1", "--yes").stderr

    assert read_tree(tmp_path) == before


@pytest.mark.slow
def test_our_own_bucket_is_not_searched(sample, object_store, monkeypatch):
    path, requests = upload(object_store, sample.repository), []

    def count_searches(*command):
        requests.clear()
        assert call_main(*command).returncode == 0
        return ["delimiter" in one for one in requests if re.search(r"prefix=own(%2F|/)(&|$)", one)]

    with FaultyHttpProxy(object_store.endpoint, requests.append) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)

        assert count_searches("verify", path) == []
        assert count_searches("prune", path, "--keep-last", "1", "--yes") == []
        # Both look at the top level only, `check` for repositories below it.
        assert count_searches("list", path) == count_searches("check", path) == [True]


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "name"), [("403 AccessDenied", "own"), (501, "own"), ("403 AccessDenied", "new")])
def test_our_own_bucket_needs_only_its_own_directories(sample, object_store, monkeypatch, fault, name):
    upload(object_store, sample.repository)
    repository = Repository(f"{object_store.url}/{name}/")

    with FaultyHttpProxy(object_store.endpoint, lambda request: fault if "delimiter" in request else None) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")

        assert len(repository.list().snapshots) == (name == "own")
        assert [alarm.id for alarm in repository.check().alarms] == ([] if name == "own" else ["no-backup"])

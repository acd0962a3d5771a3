"""Tests of repositories, in a directory and in an object store."""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import BinariesNotFoundError, Cluster, Member, make_snapshot
from support.command_line import call_main, cluster_flags
from support.faults.small_disk import mount_tmpfs
from support.needs import needs
from support.stores.fake_backups import add_drill_result, add_fake_backup, add_fake_changes
from support.stores.object_stores import ObjectStore, each_store


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(members=1) as cluster:
        yield cluster


@pytest.fixture(params=["directory", "object store"])
def repository(request: pytest.FixtureRequest, object_store: ObjectStore, tmp_path: Path) -> dcos_etcd.Repository:
    """An empty repository."""
    in_directory = request.param == "directory"
    return dcos_etcd.Repository(tmp_path / "backups" if in_directory else f"{object_store.url}/{tmp_path.name}")


@each_store(in_ci=["minio"])
def test_backs_up_lists_and_restores(cluster: Cluster, repository: dcos_etcd.Repository, scratch: Path) -> None:
    cluster.etcdctl("put", "key", "old")
    old = repository.backup(**cluster.access)
    cluster.etcdctl("put", "key", "new")
    new = repository.backup(**cluster.access)

    backups = repository.list()

    assert [(backup.path, backup.revision, backup.size, backup.encrypted) for backup in backups.snapshots] == [
        (report.path, report.manifest.revision, report.archive_size, False) for report in (old, new)
    ]
    assert backups.snapshots[0].name in str(backups)
    assert asyncio.run(dcos_etcd.aio.Repository(repository.path).list()) == backups
    with repository.open() as snapshot:
        assert snapshot["key"].value == b"new"
    assert repository.restore(data_dir=scratch / "new.etcd").path == new.path
    revision = old.manifest.revision
    assert repository.restore(data_dir=scratch / "old.etcd", revision=revision).path == old.path


@each_store()
def test_an_empty_repository_has_no_backup(object_store: ObjectStore) -> None:
    repository = dcos_etcd.Repository(f"{object_store.url}/empty")

    assert repository.list().snapshots == ()
    with pytest.raises(
        dcos_etcd.NotASnapshotError, match=r"://backups/empty/ is not a usable repository: .* without a complete backup"
    ):
        repository.open()


def test_quick_backups_of_an_idle_cluster_are_listed_in_their_order(cluster, tmp_path):
    repository = dcos_etcd.Repository(tmp_path / "backups")

    paths = [repository.backup(**cluster.access).path for _ in range(12)]

    assert [backup.path for backup in repository.list()] == paths


@each_store(in_ci=["minio"])
def test_prunes(cluster: Cluster, repository: dcos_etcd.Repository) -> None:
    cluster.etcdctl("put", "key", "value")
    reports = [repository.backup(**cluster.access) for _ in range(2)]

    plan = repository.prune(keep_last=1, keep_within=0, dry_run=True)

    assert [decision.keep for decision in plan.decisions] == [(), ("newest", "last")]
    quiet = call_main("prune", repository.path, "--keep-last=1", "--keep-within=0", "--quiet")
    assert (quiet.returncode, quiet.stdout, "nothing was done" in quiet.stderr) == (2, "", True)
    assert len(repository.list().snapshots) == 2
    assert (
        asyncio.run(dcos_etcd.aio.Repository(repository.path).prune(keep_last=1, keep_within=0)).decisions
        == plan.decisions
    )
    assert [backup.path for backup in repository.list().snapshots] == [reports[1].path]
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="`keep_last`"):
        repository.prune()


def test_check_finds_old_and_bad_backups(tmp_path: Path) -> None:
    repository, hour = dcos_etcd.Repository(tmp_path), timedelta(hours=1)

    def find_alarms() -> list[str]:
        return [alarm.id for alarm in repository.check(max_age=2 * hour, max_drill_age=24 * hour).alarms]

    assert find_alarms() == ["no-backup", "drill-too-old"]
    old = add_fake_backup(tmp_path, 3 * hour)
    add_drill_result(tmp_path, 25 * hour, old, None)
    assert find_alarms() == ["backup-too-old", "drill-too-old"]
    assert repository.check().healthy
    add_drill_result(tmp_path, 2 * hour, old, None)
    new = add_fake_backup(tmp_path, hour)
    check = repository.check(max_age=2 * hour, max_drill_age=24 * hour)
    assert (check.healthy, check.backups, check.newest and check.newest.name) == (True, 2, new)
    add_drill_result(tmp_path, timedelta(0), new, "damaged")
    assert find_alarms() == ["backup-not-restorable", "backup-too-old"]
    truncated = add_fake_backup(tmp_path, timedelta(0))
    (tmp_path / "snapshots" / f"{truncated}.json").write_text('{"archive_size": 1000}')
    assert find_alarms() == ["backup-not-restorable", "backup-incomplete", "backup-too-old"]
    add_fake_backup(tmp_path, -hour)
    add_fake_backup(tmp_path, -2 * hour)
    assert find_alarms() == ["backup-not-restorable", "backup-incomplete", "backup-from-future", "backup-too-old"]


def test_check_finds_a_stopped_recorder(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(hours=1), revision=7)
    status = tmp_path / "changes" / "recording-status.json"
    status.parent.mkdir()

    def find_alarms(age: timedelta) -> list[dcos_etcd.models.RepositoryAlarm]:
        saved_until = datetime.now(UTC) - age
        status.write_text(json.dumps({"saved_until": int(saved_until.timestamp()), "last_revision": 7}))
        return [*dcos_etcd.Repository(tmp_path).check().alarms]

    assert find_alarms(timedelta(minutes=9)) == []
    [alarm] = find_alarms(timedelta(hours=3))
    assert alarm.id == "changes-not-recorded"
    assert alarm.message.startswith("the changes of the last 3 hours are not recorded")
    assert "--accept changes-not-recorded-" in alarm.message
    status.write_text("damaged")
    assert not dcos_etcd.Repository(tmp_path).check().healthy
    status.unlink()
    assert dcos_etcd.Repository(tmp_path).check().healthy


def add_current_recording_status(path: Path, last_revision: int = 20) -> None:
    (path / "changes").mkdir(exist_ok=True)
    status = {"saved_until": int(datetime.now(UTC).timestamp()), "last_revision": last_revision}
    (path / "changes" / "recording-status.json").write_text(json.dumps(status))


def list_alarms(path: Path) -> list[str]:
    return [alarm.id for alarm in dcos_etcd.Repository(path).check(max_age=timedelta(hours=2)).alarms]


def list_ranges_and_gaps(path: Path) -> list[str]:
    """Returns the last column of the restorable ranges and of the gaps that `list` prints."""
    return re.findall(r":\d\dZ .*:\d\dZ +(.*\S)", str(dcos_etcd.Repository(path).list()))


@pytest.mark.parametrize(
    ("ranges", "is_healthy"),
    [([], True), (["r11-r20"], True), (["r12-r20"], False), (["r11-r20", "r5-r15"], False)],
    ids=["idle cluster", "all changes", "missing change", "restored cluster"],
)
def test_check_counts_changes_that_continue_a_backup(tmp_path: Path, ranges: list[str], *, is_healthy: bool) -> None:
    add_fake_backup(tmp_path, timedelta(hours=5), revision=10)
    add_current_recording_status(tmp_path, int(ranges[-1].rpartition("r")[2]) if ranges else 10)
    for number, revisions in enumerate(ranges, 1):
        add_fake_changes(tmp_path, timedelta(hours=5 - number), revisions)

    assert list_alarms(tmp_path) == ([] if is_healthy else ["backup-too-old", "changes-without-backup"])


def test_check_finds_that_the_newest_change_file_was_deleted(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(hours=9), revision=5000)  # before a restore
    add_fake_backup(tmp_path, timedelta(hours=1), revision=10)
    add_fake_changes(tmp_path, timedelta(minutes=30), "r11-r15")
    add_current_recording_status(tmp_path)

    assert list_alarms(tmp_path) == ["changes-not-recorded", "changes-missing"]


def test_check_finds_missing_backups_although_changes_are_recorded(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(days=2), revision=20)
    add_current_recording_status(tmp_path)

    assert list_alarms(tmp_path) == ["backup-too-old"]


@pytest.mark.parametrize(
    ("minutes", "previous_id", "is_healthy"),
    [(5, 0, True), (15, 0, False), (5, 99, False)],
    ids=["backup still runs", "backup has failed", "file was deleted"],
)
def test_check_finds_changes_without_backup(
    tmp_path: Path, minutes: int, previous_id: int, *, is_healthy: bool
) -> None:
    add_fake_backup(tmp_path, timedelta(hours=1), revision=10)
    add_fake_changes(tmp_path, timedelta(minutes=minutes), "r15-r20", previous_id=previous_id)

    assert list_alarms(tmp_path) == ([] if is_healthy else ["changes-without-backup"])
    assert list_ranges_and_gaps(tmp_path) == ["no good backup for revisions 15 to 20"]
    add_fake_backup(tmp_path, timedelta(0), revision=30)
    assert list_alarms(tmp_path) == []


def test_finds_gap_before_a_history_without_changes(tmp_path: Path) -> None:
    """The recording status belongs to the second backup, and not to the recorded changes."""
    add_fake_backup(tmp_path, timedelta(hours=5), revision=10)
    add_fake_changes(tmp_path, timedelta(hours=4), "r11-r15")
    new = add_fake_backup(tmp_path, timedelta(hours=3), revision=20)
    add_current_recording_status(tmp_path)

    listed = dcos_etcd.Repository(tmp_path).list()
    assert re.search(rf"{listed.spans[0].ended_at:%H:%M:%S}Z +11 to 15", str(listed))
    assert list_ranges_and_gaps(tmp_path) == ["11 to 15", "20 to 20", "changes were not recorded (revisions 16 to 19)"]
    assert list_alarms(tmp_path) == []
    add_drill_result(tmp_path, timedelta(0), new, "damaged")
    assert list_alarms(tmp_path) == ["backup-not-restorable", "backup-too-old"]


def test_lists_changes_before_the_oldest_backup_as_gap(tmp_path: Path) -> None:
    add_fake_changes(tmp_path, timedelta(hours=1), "r5-r9")
    recently = datetime.now(UTC) - timedelta(minutes=2)
    add_fake_changes(tmp_path, recently, "r10-r20", previous_id=1)
    add_fake_backup(tmp_path, recently, revision=12)

    assert list_ranges_and_gaps(tmp_path) == ["12 to 20", "no good backup for revisions 5 to 11"]


def test_restore_refuses_a_bad_newest_backup(cluster: Cluster, tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(tmp_path / "backups")
    with repository.record_in_background(**cluster.access):
        cluster.put("key", "recorded")
    repository.backup(**cluster.access)
    good, bad = repository.list().snapshots
    drills = tmp_path / "backups" / "drills"
    drills.mkdir()

    def add_failed_drill(backup: dcos_etcd.StoredBackup) -> None:
        result = {"backup": backup.name, "seconds": 1, "members": 3, "failure": "etcd has crashed"}
        (drills / f"{backup.created_at:%Y%m%dT%H%M%SZ}-{backup.name[-6:]}.json").write_text(json.dumps(result))

    add_failed_drill(bad)
    advice = f"pass revision={bad.revision}. The newest good backup is {good.path}"
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"its last test restore has failed.*{re.escape(advice)}"):
        repository.restore(data_dir=tmp_path / "refused")

    add_failed_drill(good)
    report = repository.restore(revision=bad.revision, data_dir=tmp_path / "restored")
    assert any("although its last test restore has failed" in warning for warning in report.warnings)

    os.truncate(bad.path, 100)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="its archive or its manifest is incomplete"):
        repository.restore(data_dir=tmp_path / "refused")
    with pytest.raises(dcos_etcd.SnapshotError):
        dcos_etcd.verify(repository.path)


def test_prints_overlapping_ranges_as_one(tmp_path: Path) -> None:
    for hour, revision in ((1, 2), (3, 45), (8, 60)):
        add_fake_backup(tmp_path, datetime(2020, 1, 1, hour, tzinfo=UTC), revision)
    (tmp_path / "changes").mkdir()
    # A second recorder has run for less than a second at 05:00.
    ranges = [("01", "04", "r2-r50"), ("05", "05", "r70-r71"), ("03", "06", "r40-r90"), ("02", "07", "r30-r95")]
    for number, (start, end, revisions) in enumerate([*ranges, ("08", "09", "r60-r99")], 1):
        name = f"20200101T{start}0000Z-20200101T{end}0000Z.{revisions}.{0:016x}-{number:016x}.zst.age"
        (tmp_path / "changes" / name).write_bytes(bytes(500))

    backups = dcos_etcd.Repository(tmp_path).list()

    assert len(backups.spans) == 5
    printed = json.loads(call_main("list", tmp_path, "-w", "json").stdout)
    assert list(printed)[:5] == ["snapshots", "drills", "spans", "changes_saved_until", "restorable"]
    fields = ["first_revision", "last_revision", "started_at", "ended_at", "start_reason", "backup_names"]
    assert list(printed["spans"][0]) == fields
    assert [{name: one[name] for name in fields[:4]} for one in printed["restorable"]] == [
        dict(zip(fields, (2, 95, "2020-01-01T01:00:00Z", "2020-01-01T07:00:00Z"), strict=False)),
        dict(zip(fields, (60, 99, "2020-01-01T08:00:00Z", "2020-01-01T09:00:00Z"), strict=False)),
    ]
    # The cluster was restored before the last range.
    assert re.findall(r"T(\d\d):00:00Z .*T(\d\d):00:00Z +(\d+ to \d+)", str(backups)) == [
        ("01", "07", "2 to 95"),
        ("08", "09", "60 to 99"),
    ]
    assert re.search(r"T07:00:00Z .*T08:00:00Z +'record' was started again", str(backups))
    assert "no good backup for revisions 70" not in str(backups)


def test_refuses_repository_of_other_cluster(cluster: Cluster, tmp_path: Path) -> None:
    cluster.put("key", "value")  # the backup of an empty cluster has a warning
    repository = dcos_etcd.Repository(tmp_path)
    name = add_fake_backup(tmp_path, timedelta(hours=1))
    urls = {"peer_urls": ["https://10.0.0.1:2380"], "client_urls": []}
    manifest = {"cluster_id": "a1", "members": [{"id": "1", "name": "old", "is_learner": False, **urls}]}
    stored = tmp_path / "snapshots" / f"{name}.json"
    stored.write_text(json.dumps(json.loads(stored.read_text()) | manifest))
    files = sorted(tmp_path.rglob("*"))

    for add_data in (repository.backup, repository.record):
        with pytest.raises(
            dcos_etcd.InvalidArgumentError, match=r"another cluster: a1 \(members old\), and not .*--allow"
        ):
            add_data(**cluster.access)
    assert sorted(tmp_path.rglob("*")) == files

    allowed = call_main("backup", repository.path, "--allow-other-cluster", *cluster_flags(cluster.access))
    assert (allowed.returncode, allowed.stderr) == (0, "")
    assert repository.backup(**cluster.access).warnings == ()


def test_selects_a_backup_by_its_time(tmp_path: Path) -> None:
    hour = timedelta(hours=1)
    [old, _] = [add_fake_backup(tmp_path, age) for age in (3 * hour, hour)]

    with pytest.raises(dcos_etcd.NotASnapshotError, match=old):
        dcos_etcd.Repository(tmp_path).open(at=datetime.now(UTC) - 2 * hour)
    assert f"{old}.tar.zst is not an etcd snapshot" in call_main("restore", tmp_path, "--at", "2h", "--dry-run").stderr
    too_early = call_main("restore", tmp_path, "--at", "2020-12-01 06:30", "--dry-run").stderr
    assert f"no backup from 2020-12-01T06:30:00Z or earlier; the oldest one is {old}" in too_early
    too_late = call_main("restore", tmp_path, "--at", "9999-12-01 06:30").stderr
    assert "--at: 9999-12-01T06:30:00Z is in the future" in too_late
    assert "'monday' is not a time; write" in call_main("restore", tmp_path, "--at", "monday").stderr


def test_commands_read_backup_by_time(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "snapshots").mkdir()
    for day, versions in ((1, ["old"]), (2, ["old", "new"])):
        name = f"202001{day:02}T000000Z-r{1 + len(versions)}-4f2a9c"
        make_snapshot(tmp_path / "snapshots" / f"{name}.tar.zst", {"/a": versions})
        (tmp_path / "snapshots" / f"{name}.json").write_text('{"archive_size": 0}')
    path, at = tmp_path, "2020-01-01T12:00:00Z"

    assert call_main("keys", path, "--at", at, "-w", "json").stdout.startswith(
        '{"key":"/a","create_revision":2,"mod_revision":2'
    )
    assert call_main("get", path, "/a", "--at", at, "--print-value-only").stdout == "old"
    assert '"revision":2,' in call_main("stats", path, "--at", at, "-w", "json").stdout
    assert "- old\n  + new" in call_main("diff", path, path, "--at-a", at, "--values").stdout
    put_back = call_main("put-back", path, "--at", at, "--prefix=/a", "--dry-run", *cluster_flags(cluster.access))
    assert " revision 2\n" in put_back.stdout

    with dcos_etcd.open(path) as snapshot:
        for a, message in ((snapshot, "the snapshot is already open"), (cluster.endpoints, "use `revision_a`")):
            with pytest.raises(dcos_etcd.InvalidArgumentError, match=message):
                dcos_etcd.compare(a, path, at_a=datetime.now(UTC))


def test_check_writes_metrics_and_returns_the_status(tmp_path: Path) -> None:
    metrics = tmp_path / "etcd.prom"

    def check(*flags: str) -> int:
        return call_main("check", tmp_path, "--max-age", "2h", "--textfile", metrics, *flags).returncode

    assert check() == 1
    assert f'\ndcos_etcd_repository_alarms{{repository="{tmp_path}/"}} 1\n' in metrics.read_text()
    add_fake_backup(tmp_path, timedelta(hours=1))
    assert check("-w", "json") == 0

    (tmp_path / "drills").touch()  # the repository can't be read
    assert check() == 1
    values = dict(re.findall(r"^dcos_etcd_repository_(\w+)\{.* (\d+)$", metrics.read_text(), re.MULTILINE))
    assert (list(values), values["alarms"]) == (["alarms", "problem"], "1")


@each_store()
def test_drill_starts_servers_and_stores_the_result(cluster: Cluster, repository: dcos_etcd.Repository) -> None:
    repository.backup(**cluster.access)

    good = asyncio.run(dcos_etcd.aio.Repository(repository.path).drill(members=1))

    assert (good.members, good.failure) == (1, None)
    assert repository.list().drills == (good,)
    assert repository.check(max_drill_age=3600).healthy


def test_drill_of_one_archive_stores_the_result(cluster: Cluster, repository: dcos_etcd.Repository) -> None:
    archive = repository.backup(**cluster.access).path

    result = dcos_etcd.drill(archive, members=1)

    listed = repository.list()
    assert (listed.drills, result.backup, result.failure) == ((result,), listed.snapshots[0].name, None)


def test_drill_stores_no_result_if_the_test_is_not_possible(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = dcos_etcd.Repository(tmp_path)
    repository.backup(**cluster.access)

    def find(*_arguments) -> None:
        raise BinariesNotFoundError("no etcd")

    with monkeypatch.context() as patch:
        patch.setattr("dcos_etcd._commands.drill.verdict.find_server", find)
        patch.setattr("dcos_etcd._commands.drill.attempt.find_server", find)
        with pytest.raises(dcos_etcd.EtcdError, match=r"verified offline, but no server was started, .*: no etcd"):
            repository.drill()
        (tmp_path / "damaged.tar.zst").write_bytes(b"damaged")
        assert dcos_etcd.drill(tmp_path / "damaged.tar.zst").failure
    with monkeypatch.context() as patch:
        patch.setattr(Member, "ready", lambda _member: False)
        patch.setattr(Cluster.wait, "__defaults__", (0,))
        with pytest.raises(dcos_etcd.EtcdError, match=r"m1 was not ready within 0 s$"):
            repository.drill(members=1)
    assert repository.list().drills == ()

    monkeypatch.setattr(Cluster, "server_flags", lambda _cluster: ["--no-such-flag"])
    with pytest.raises(dcos_etcd.EtcdError, match=r"even without data, m\d exited with status"):
        repository.drill(members=1)
    assert repository.list().drills == ()


@needs("root")
def test_drill_on_a_full_disk_stores_no_result(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = dcos_etcd.Repository(tmp_path)
    repository.backup(**cluster.access)
    start_cluster = Cluster.start
    with mount_tmpfs(tmp_path / "small", "280m") as small:

        def start_on_full_disk(cluster: Cluster) -> None:
            with suppress(OSError), (small / "other-data").open("wb", buffering=0) as other_data:
                while True:
                    other_data.write(bytes(2**20))
            start_cluster(cluster)

        monkeypatch.setattr(Cluster, "start", start_on_full_disk)
        monkeypatch.setenv("TMPDIR", str(small))
        with pytest.raises(dcos_etcd.EtcdError, match=r"the disk of \S+ is full; set TMPDIR"):
            repository.drill()

    assert repository.list().drills == ()


def test_drill_finds_damage_without_starting_servers(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = dcos_etcd.Repository(tmp_path).backup(**cluster.access).path
    content = archive.read_bytes()
    monkeypatch.setattr(Cluster, "start", lambda _cluster: pytest.fail("a server was started"))
    places = int(os.environ.get("DCOS_ETCD_TEST_FAULTS", "20"))
    for place in range(places):
        position = place * (len(content) - 1) // max(places - 1, 1)
        archive.write_bytes(content[:position] + bytes([content[position] ^ 0xFF]) + content[position + 1 :])

        with pytest.raises(dcos_etcd.SnapshotError):
            dcos_etcd.verify(archive)
        assert dcos_etcd.drill(archive).failure

    drilled = call_main("drill", tmp_path)
    assert (drilled.returncode, "can't be restored" in drilled.stdout) == (1, True)
    assert call_main("check", tmp_path).returncode == 1


def test_data_directory_of_etcd_is_no_repository(tmp_path: Path) -> None:
    database = tmp_path / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.touch()

    with pytest.raises(dcos_etcd.NotASnapshotError, match=f"{database} is not an etcd snapshot: it is empty"):
        dcos_etcd.verify(tmp_path)


def test_the_stored_text_of_a_failed_drill_is_shortened(tmp_path):
    name = add_fake_backup(tmp_path, timedelta(hours=1))
    add_drill_result(tmp_path, timedelta(minutes=1), name, "x" * 10_000)

    [alert] = (one for one in dcos_etcd.Repository(tmp_path).check().alarms if "can't be restored" in one.message)

    assert len(alert.message) < 1000

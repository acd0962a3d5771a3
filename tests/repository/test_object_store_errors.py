"""Tests that each command gives the right result or an error, whichever of its requests to an object store fails."""

from __future__ import annotations

import json
import random
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.models import Progress, StoredBackup
from dcos_etcd.testing import Cluster
from oracle import bbolt
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.faults.faulty_servers import FaultyHttpProxy
from support.faults.store_faults import Case, FaultPlayer
from support.stores.age import KEYS
from support.stores.object_stores import BUCKET, S3Server
from support.waiting import wait_for_time_between_changes, wait_until

pytestmark = pytest.mark.slow

FALSE_CLAIMS = re.compile(
    "Traceback|this is a bug|"
    "is corrupt|incomplete|not an etcd snapshot|can't be restored|exists already|another cluster:.*and not"
)
"""No output may say this about the sample repository."""


@dataclass
class Sample:
    """A repository with three good backups, and the recorded changes of the key `/a` after the last one.

    The second backup has failed a test restore, and has passed a later one. The recorder has stopped an hour ago.
    """

    cluster: Cluster
    client: Any
    name: str
    recipients: tuple[str, ...]
    identity: Path | None
    backups: tuple[StoredBackup, ...] = ()
    revision: int = 0
    """The recorded revision at which `/a` has the value `recorded`."""
    at: str = ""
    """A time at which the cluster had this revision."""
    files: dict[str, bytes] | None = None

    @property
    def url(self) -> str:
        return f"s3://{BUCKET}/{self.name}/"

    def write(self, name: str, content: bytes) -> None:
        self.client.put_object(Bucket=BUCKET, Key=f"{self.name}/{name}", Body=content)

    def read(self, name: str) -> bytes:
        return bytes(self.client.get_object(Bucket=BUCKET, Key=f"{self.name}/{name}")["Body"].read())

    def list_names(self) -> set[str]:
        listed = self.client.list_objects_v2(Bucket=BUCKET, Prefix=f"{self.name}/")["Contents"]
        return {found["Key"].removeprefix(f"{self.name}/") for found in listed}

    def reset(self) -> None:
        assert self.files
        names = self.list_names()
        for name in names - set(self.files):
            self.client.delete_object(Bucket=BUCKET, Key=f"{self.name}/{name}")
        for name in {*set(self.files) - names, STATUS}:
            self.write(name, self.files[name])

    def call(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs a command that reads backups."""
        return call_main(*arguments, *([f"--identity={self.identity}"] if self.identity else []))


STATUS = "changes/recording-status.json"


def fill_repository(sample: Sample) -> None:
    repository, gateway = dcos_etcd.Repository(sample.url), connect(sample.cluster)
    access = {**sample.cluster.access, "recipients": sample.recipients}
    for value in (b"first", b"second"):
        gateway.put(b"/a", value)
        repository.backup(**access)
    # The start and the end of an object are read when it is opened. Only a larger archive needs later requests.
    gateway.put(b"/large", random.Random(0).randbytes(600_000))
    gateway.put(b"/a", b"backed up")
    with repository.record_in_background(max_delay=0.01, **access):
        wait_until(lambda: len(repository.list().snapshots) == 3)
        sample.revision = gateway.put(b"/a", b"recorded")
        wait_until(lambda: [span for span in repository.list().spans if span.last_revision == sample.revision])
        now = wait_for_time_between_changes(sample.cluster)
        last_revision = gateway.put(b"/a", b"last")
    sample.at, sample.backups = f"{now:%Y-%m-%dT%H:%M:%SZ}", repository.list().snapshots
    for age, failure in ((2, "a bad disk"), (1, None)):
        result = {"backup": sample.backups[1].name, "seconds": 1, "members": 1, "failure": failure}
        sample.write(f"drills/{now - timedelta(seconds=age):%Y%m%dT%H%M%SZ}-4f2a9c.json", json.dumps(result).encode())
    status = {"saved_until": int(now.timestamp()) - 3600, "last_revision": last_revision}
    sample.write(STATUS, json.dumps(status).encode())
    sample.files = {name: sample.read(name) for name in sample.list_names()}


@pytest.fixture(scope="module", params=["plain", "encrypted"])
def filled(
    request: pytest.FixtureRequest, object_store_server: S3Server, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Sample]:
    with Cluster(members=1, extra_args=QUICK_START) as cluster, pytest.MonkeyPatch.context() as patch:
        sample = Sample(cluster, object_store_server.connect(), f"errors-{request.param}", (), None)
        if request.param == "encrypted":
            sample.recipients = (KEYS[0].public,)
            sample.identity = KEYS[0].write(tmp_path_factory.mktemp("key") / "key.txt")
        for name, value in object_store_server.environment.items():
            patch.setenv(name, value)
        fill_repository(sample)
        yield sample


@pytest.fixture
def sample(filled: Sample) -> Iterator[Sample]:
    yield filled
    filled.reset()


only_plain = pytest.mark.parametrize("filled", ["plain"], indirect=True)


@contextmanager
def use_proxy(server: S3Server, choose_fault: Callable[[str], str | None]) -> Iterator[None]:
    """Sends all requests through a proxy, and only once. So a fault is an outage that outlasts all attempts."""
    with FaultyHttpProxy(server.endpoint, choose_fault) as proxy, pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", proxy.url)
        patch.setenv("AWS_MAX_ATTEMPTS", "1")
        yield


@dataclass
class Outcome:
    """The end of a command.

    Attributes:
        check: Asserts that the result is right. It is called without faults, and only if the command has succeeded.
        deletable: The start of the names of the files that the command may delete.
    """

    process: subprocess.CompletedProcess[str]
    check: Callable[[], bool]
    deletable: str | None = None


def run_backup(sample: Sample, _: Path) -> Outcome:
    flags = [*cluster_flags(sample.cluster.access), *(f"--recipient={key}" for key in sample.recipients)]
    process = call_main("backup", sample.url, *flags, "-w", "json")
    if "[changes-not-recorded]" in process.stderr:
        process.returncode = 0  # the backup is saved, and the alert is the right result

    def is_listed_and_valid() -> bool:
        *old, new = dcos_etcd.Repository(sample.url).list().snapshots
        return len(old) == 3 and not new.problem and dcos_etcd.verify(new.path, identity=sample.identity).hash_checked

    return Outcome(process, is_listed_and_valid)


def run_record(sample: Sample, _: Path) -> Outcome:
    repository, value = dcos_etcd.Repository(sample.url), random.randbytes(8)
    try:
        with repository.record_in_background(max_delay=0.01, recipients=sample.recipients, **sample.cluster.access):
            revision = connect(sample.cluster).put(b"/a", value)
    except OSError as error:
        return Outcome(subprocess.CompletedProcess([], 1, "", str(error)), lambda: False)

    def is_saved() -> bool:
        with repository.open(revision=revision, identity=sample.identity) as snapshot:
            return snapshot["/a"].value == value

    return Outcome(subprocess.CompletedProcess([], 0, "", ""), is_saved)


def run_list(sample: Sample, _: Path) -> Outcome:
    process = call_main("list", sample.url, "-w", "json")

    def is_complete() -> bool:
        listed = json.loads(process.stdout)
        assert all(backup["problem"] == (backup["read_error"] and "unreadable") for backup in listed["snapshots"])
        lengths = [len(listed[name]) for name in ("snapshots", "drills", "spans")]
        return lengths == [3, 2, 1] and listed["changes_saved_until"] is not None

    return Outcome(process, is_complete)


def run_check(sample: Sample, _: Path) -> Outcome:
    process = call_main("check", sample.url, "-w", "json")
    if "error" not in json.loads(process.stdout):
        assert process.returncode == 1
        process.returncode = 0  # the alarm is the right result

    def has_alarm() -> bool:
        alarms = {alarm["id"] for alarm in json.loads(process.stdout)["alarms"]}
        return alarms - {"backup-unreadable"} == {"changes-not-recorded"}

    return Outcome(process, has_alarm)


def run_prune(sample: Sample, _: Path) -> Outcome:
    process = call_main("prune", sample.url, "--keep-last=2", "--keep-within=0", "--yes")
    oldest = f"snapshots/{sample.backups[0].name}"
    # The note about a running deletion can stay until the next run.
    left = {f"{oldest}.deleting"}
    return Outcome(process, lambda: {name for name in sample.list_names() if name.startswith(oldest)} <= left, oldest)


def run_drill(*flags: str) -> Callable[[Sample, Path], Outcome]:
    def run(sample: Sample, _: Path) -> Outcome:
        process = sample.call("drill", sample.url, "--members=1", *(flag.format(s=sample) for flag in flags))
        is_read_only = bool(re.search("warning: the result was not stored.*access denied", process.stderr))
        return Outcome(process, lambda: is_read_only or len(dcos_etcd.Repository(sample.url).list().drills) == 3)

    return run


def run_restore(value: bytes, *flags: str) -> Callable[[Sample, Path], Outcome]:
    def run(sample: Sample, directory: Path) -> Outcome:
        data_dir = directory / "data"
        shutil.rmtree(data_dir, ignore_errors=True)
        arguments = ["--data-dir", data_dir, "--bump-revision=0", *(flag.format(s=sample) for flag in flags)]
        process = sample.call("restore", sample.url, *arguments)
        assert data_dir.exists() == (process.returncode == 0)
        return Outcome(
            process, lambda: bbolt.read_buckets(data_dir / "member/snap/db")[b"key"].popitem()[1].endswith(value)
        )

    return run


def run_put_back(sample: Sample, _: Path) -> Outcome:
    gateway = connect(sample.cluster)
    gateway.transact([delete_op(b"/a")])
    flags = ["--prefix=/a", "--yes", f"--at={sample.backups[-1].name}"]
    process = sample.call("put-back", sample.url, *flags, *cluster_flags(sample.cluster.access))
    return Outcome(process, lambda: [entry.value for entry in gateway.range(b"/a")] == [b"backed up"])


def run_reader(expected: str, *arguments: str) -> Callable[[Sample, Path], Outcome]:
    """Returns a command whose output must match the regular expression `expected`."""

    def run(sample: Sample, _: Path) -> Outcome:
        process = sample.call(*(argument.format(s=sample) for argument in arguments))
        return Outcome(process, lambda: re.search(expected, process.stdout) is not None)

    return run


COMMANDS = {
    "backup": run_backup,
    "record": run_record,
    "list": run_list,
    "check": run_check,
    "prune": run_prune,
    "verify": run_reader('"valid": ?true', "verify", "{s.url}", "-w", "json"),
    "status": run_reader('"revision": ?7,', "status", "{s.url}", "-w", "json"),
    "drill": run_drill(),
    "drill-revision": run_drill("--revision={s.revision}"),
    "restore": run_restore(b"last"),
    "restore-revision": run_restore(b"recorded", "--revision={s.revision}"),
    "restore-at": run_restore(b"recorded", "--at={s.at}"),
    "keys": run_reader("^/a\n+/large\n+$", "keys", "{s.url}", "--keys-only"),
    "get": run_reader("^last\n?$", "get", "{s.url}", "/a", "--print-value-only"),
    "get-at": run_reader("^recorded\n?$", "get", "{s.url}", "/a", "--print-value-only", "--at={s.at}"),
    "get-backup": run_reader(
        "^backed up\n?$", "get", "{s.url}", "/a", "--print-value-only", "--at={s.backups[2].name}"
    ),
    "get-history": run_reader("(?s)backed up.*recorded.*last", "get", "{s.url}", "/a", "--history"),
    "stats": run_reader(r"\b600004\b", "stats", "{s.url}", "-w", "json"),
    "diff": run_reader('"equal": ?true', "diff", "{s.url}", "{s.url}", "-w", "json"),
    "put-back": run_put_back,
}


def check_files(sample: Sample, outcome: Outcome) -> None:
    """Asserts that no backup was marked or deleted, and that each listed backup is valid."""
    assert sample.files
    names = sample.list_names()
    deleted = set(sample.files) - names
    assert [name for name in deleted if not (outcome.deletable and name.startswith(outcome.deletable))] == []
    for name in names - set(sample.files):
        if name.startswith("drills/"):
            assert json.loads(sample.read(name))["failure"] is None
        elif name.startswith("snapshots/") and name.endswith(".json"):
            [archive] = [other for other in names if other.startswith(name.removesuffix("json") + "tar")]
            assert len(sample.read(archive)) == json.loads(sample.read(name))["archive_size"]


@pytest.mark.parametrize("command", COMMANDS)
def test_right_result_or_error(
    sample: Sample, object_store_server: S3Server, tmp_path: Path, command: str, record_property: Any
) -> None:
    player = FaultPlayer()

    def run_case(case: Case | None) -> bool:
        # The recorder repeats a write until it succeeds, so its outage must end.
        player.play(case, max_faults=2 if command == "record" else 1000)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("AWS_ENDPOINT_URL", proxy.url)
            patch.setenv("AWS_MAX_ATTEMPTS", "2" if case and case.extent == "attempt" else "1")
            outcome = COMMANDS[command](sample, tmp_path)
        wait_until(lambda: not proxy.forwarding)
        process = outcome.process
        story = f"{case} at {player.failed}:\n{process.stdout}{process.stderr}"
        assert not FALSE_CLAIMS.search(process.stdout + process.stderr), story
        assert outcome.check() if process.returncode == 0 else process.stderr and player.failed, story
        if not all(request.startswith(("GET", "HEAD")) for request in player.requests):
            check_files(sample, outcome)
            sample.reset()
        return process.returncode == 0

    with FaultyHttpProxy(object_store_server.endpoint, player.choose_fault) as proxy:
        assert run_case(None)
        successes = [run_case(case) for case in player.list_cases(player.requests, f"{command} {sample.name}")]
    wait_until(lambda: not proxy.forwarding)
    record_property("cases", len(successes))


@only_plain
def test_an_outage_at_the_last_read_of_a_drill_marks_nothing(sample: Sample, object_store_server: S3Server) -> None:
    player, repository = FaultPlayer(), dcos_etcd.Repository(sample.url)
    with use_proxy(object_store_server, player.choose_fault):
        repository.drill(members=1)
        sample.reset()
        last_read = max(number for number, request in enumerate(player.requests) if ".tar.zst" in request)
        player.play(Case(last_read, "503 SlowDown", "once"))
        with pytest.raises(OSError, match="SlowDown"):
            repository.drill(members=1)

    assert len(repository.list().drills) == 2


@only_plain
def test_ignores_a_failed_read_that_an_older_release_has_stored(sample: Sample) -> None:
    backup = sample.backups[0]
    failure = f"{backup.path} is damaged: reading the database failed: SlowDown: Please reduce your request rate."
    result = {"backup": backup.name, "seconds": 1, "members": 1, "failure": failure}
    sample.write(f"drills/{backup.created_at:%Y%m%dT%H%M%SZ}-83d10e.json", json.dumps(result).encode())

    report = dcos_etcd.Repository(sample.url).prune(keep_last=10, dry_run=True)

    assert [decision.backup for decision in report.decisions if decision.keep] == list(sample.backups)


@only_plain
@pytest.mark.parametrize("extension", [".json", ".tar.zst"])
def test_an_archived_backup_is_not_good(sample: Sample, extension: str) -> None:
    name = f"snapshots/{sample.backups[-1].name}{extension}"
    assert sample.files
    sample.client.put_object(
        Bucket=BUCKET, Key=f"{sample.name}/{name}", Body=sample.files[name], StorageClass="GLACIER"
    )
    try:
        check = dcos_etcd.Repository(sample.url).check()
        listed, drilled = (call_main(command, sample.url) for command in ("list", "drill"))
    finally:
        sample.write(name, sample.files[name])

    assert (check.alarms[0].id, check.newest) == ("backup-unreadable", sample.backups[1])
    assert "aws s3api restore-object" in check.alarms[0].message
    assert "can't be read" in listed.stdout
    assert (drilled.returncode, "no result was stored" in drilled.stderr) == (1, True)


@only_plain
def test_restore_explains_a_storage_class(sample: Sample, object_store_server: S3Server, tmp_path: Path) -> None:
    with use_proxy(object_store_server, lambda request: "403 InvalidObjectState" if ".tar" in request else None):
        restored = call_main("restore", sample.url, "--data-dir", tmp_path / "data")

    assert restored.returncode == 1
    assert "storage class" in restored.stderr


@only_plain
def test_restore_warns_if_it_cannot_read_the_marks(
    sample: Sample, object_store_server: S3Server, tmp_path: Path
) -> None:
    with use_proxy(object_store_server, lambda request: "503 SlowDown" if "drills" in request else None):
        report = dcos_etcd.restore(sample.url, data_dir=tmp_path / "data")

    assert any("can't check whether the backup" in warning for warning in report.warnings)


@only_plain
def test_prune_accepts_404_for_a_deleted_object(sample: Sample, object_store_server: S3Server) -> None:
    def delete_first(request: str) -> str | None:
        if not request.startswith("DELETE"):
            return None
        sample.client.delete_object(Bucket=BUCKET, Key=request.partition(f"/{BUCKET}/")[2])
        return "404 NoSuchKey"

    with use_proxy(object_store_server, delete_first):
        dcos_etcd.Repository(sample.url).prune(keep_last=2, keep_within=0)

    assert dcos_etcd.Repository(sample.url).list().snapshots == sample.backups[1:]


@only_plain
def test_progress_counts_the_bytes_of_change_files(sample: Sample, tmp_path: Path) -> None:
    reports: list[Progress] = []

    dcos_etcd.restore(sample.url, revision=sample.revision, data_dir=tmp_path / "data", progress=reports.append)

    assert reports
    assert [report for report in reports if report.total is not None and report.total < 1000] == []


@only_plain
def test_drill_gives_its_verdict_with_read_only_keys(
    sample: Sample, object_store_server: S3Server, tmp_path: Path
) -> None:
    with use_proxy(
        object_store_server, lambda request: None if request.startswith(("GET", "HEAD")) else "403 AccessDenied"
    ):
        outcome = COMMANDS["drill"](sample, tmp_path)

    assert (outcome.process.returncode, outcome.check()) == (0, True), outcome.process.stderr
    assert "can be restored" in outcome.process.stdout

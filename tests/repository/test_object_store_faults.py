"""Tests that a backup in an object store is complete or not listed, whatever the server or a kill does."""

from __future__ import annotations

import _thread
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from itertools import cycle, islice
from pathlib import Path
from queue import SimpleQueue
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import cluster_flags
from support.etcd.flags import QUICK_START
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.object_stores import BUCKET, S3Server

START, PART, COMPLETE, MANIFEST = (
    r"POST \S+\?uploads",
    r"PUT \S+partNumber=",
    r"POST \S+\?uploadId=",
    r"PUT \S+\.json",
)
"""The requests of a backup that change the object store."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(members=1, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture
def repository(object_store: S3Server) -> dcos_etcd.Repository:
    return dcos_etcd.Repository(f"{object_store.url}/{uuid4()}")


def back_up_and_check_list(repository: dcos_etcd.Repository, cluster: Cluster) -> None:
    """Checks that a new backup is complete, and that no other backup appears."""
    before = {backup.path for backup in repository.list().snapshots}
    path = repository.backup(**cluster.access).path
    dcos_etcd.verify(path)
    assert {backup.path for backup in repository.list().snapshots} == {*before, path}


@pytest.mark.slow
@pytest.mark.parametrize("fault", [500, 503, "400 RequestTimeout", "409 OperationAborted", "lose answer"])
def test_repeats_failed_requests(
    object_store: S3Server,
    repository: dcos_etcd.Repository,
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    fault: str | int,
) -> None:
    requests = set[str]()

    def fail_first_attempt(request: str) -> str | int | None:
        is_repeated = request in requests
        requests.add(request)
        # The answer to HEAD has no body with a code.
        return None if is_repeated or (request.startswith("HEAD") and str(fault).startswith("4")) else fault

    with FaultyHttpProxy(object_store.endpoint, fail_first_attempt) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        back_up_and_check_list(repository, cluster)

    assert all(any(re.match(change, request) for request in requests) for change in (START, PART, COMPLETE, MANIFEST))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failed_request", "fault"),
    [
        (START, 403),
        (PART, 403),
        (PART, "truncate"),
        (PART, "damage"),
        (COMPLETE, 403),
        (MANIFEST, 403),
        (MANIFEST, "damage"),
    ],
)
def test_a_failed_backup_is_not_listed(
    object_store: S3Server,
    repository: dcos_etcd.Repository,
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    failed_request: str,
    fault: str | int,
) -> None:
    def choose_fault(request: str) -> str | int | None:
        return fault if re.match(failed_request, request) else None

    with FaultyHttpProxy(object_store.endpoint, choose_fault) as proxy, monkeypatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", proxy.url)
        with pytest.raises(OSError, match="access denied" if fault == 403 else "other data than was sent"):
            repository.backup(**cluster.access)

    assert repository.list().snapshots == ()
    uploads = object_store.connect().list_multipart_uploads(Bucket=BUCKET).get("Uploads", ())
    assert [upload for upload in uploads if f"{object_store.url}/{upload['Key']}".startswith(repository.path)] == []
    back_up_and_check_list(repository, cluster)


@pytest.mark.slow
@pytest.mark.parametrize(("late_request", "fault"), [(COMPLETE, "lose answer"), (MANIFEST, "lose request")])
def test_a_late_cancellation_leaves_a_complete_backup(
    object_store: S3Server,
    repository: dcos_etcd.Repository,
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    late_request: str,
    fault: str,
) -> None:
    attempts: list[str] = []

    def cancel_and_fail_first_attempts(request: str) -> str | None:
        if not re.match(late_request, request):
            return None
        if not attempts:
            _thread.interrupt_main()
        attempts.append(request)
        return fault if len(attempts) < 4 else None

    with (
        FaultyHttpProxy(object_store.endpoint, cancel_and_fail_first_attempts) as proxy,
        monkeypatch.context() as patch,
    ):
        patch.setenv("AWS_ENDPOINT_URL", proxy.url)
        with pytest.raises(KeyboardInterrupt):
            repository.backup(**cluster.access)

    [backup] = repository.list().snapshots
    dcos_etcd.verify(backup.path)


def kill_backup_at_request(server: S3Server, command: list[str], pattern: str) -> None:
    """Runs a backup, and kills it when it sends a request that matches the regular expression."""
    started = SimpleQueue[subprocess.Popen[bytes]]()

    def kill_if_request_matches(request: str) -> str | None:
        if not re.match(pattern, request):
            return None
        started.get().kill()
        return "lose request"

    with FaultyHttpProxy(server.endpoint, kill_if_request_matches) as proxy:
        environment = {**server.environment, "AWS_ENDPOINT_URL": proxy.url}
        process = subprocess.Popen(command, env=environment)
        started.put(process)
        assert process.wait() == -9


def test_a_killed_backup_is_not_listed(
    object_store: S3Server, repository: dcos_etcd.Repository, cluster: Cluster
) -> None:
    """Between two of these requests, the object store does not change."""
    command = [sys.executable, "-m", "dcos_etcd", "backup", repository.path, *cluster_flags(cluster.access)]
    kills = int(os.environ.get("DCOS_ETCD_TEST_FAULTS", "4"))
    for change in islice(cycle((START, PART, COMPLETE, MANIFEST)), kills):
        before = repository.list().snapshots

        kill_backup_at_request(object_store, command, change)

        assert repository.list().snapshots == before
        back_up_and_check_list(repository, cluster)


@pytest.mark.slow
def test_a_restore_creates_one_client(
    object_store: S3Server,
    repository: dcos_etcd.Repository,
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """A client reads the environment when it is created. So no second one can be created after the first request."""
    revision = repository.backup(**cluster.access).manifest.revision
    requests: list[str] = []

    def spoil_environment(request: str) -> None:
        if not requests:
            monkeypatch.setenv("AWS_MAX_ATTEMPTS", "many")
        requests.append(request)

    with FaultyHttpProxy(object_store.endpoint, spoil_environment) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        report = dcos_etcd.restore(repository.path, data_dir=tmp_path / "m1")
        with pytest.raises(dcos_etcd.InvalidArgumentError, match="AWS_MAX_ATTEMPTS"):
            repository.list()

    assert report.revision >= revision
    assert not any("AWS_MAX_ATTEMPTS" in warning for warning in report.warnings)
    assert all(any(part in request for request in requests) for part in ("snapshots", "changes", ".tar.zst"))


def test_a_web_page_is_no_deletion(object_store, repository, cluster, monkeypatch):
    for _ in range(2):
        repository.backup(**cluster.access)

    def block_changes(request):
        return "200 <html>blocked</html>" if request.startswith(("DELETE", "POST")) else None

    with FaultyHttpProxy(object_store.endpoint, block_changes) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        with pytest.raises(OSError, match="a web page has answered"):
            repository.prune(keep_last=1, keep_within=0)

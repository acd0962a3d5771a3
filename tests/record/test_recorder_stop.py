"""Tests that a recorder fails at its stop if the cluster may have changes that are not saved."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import socket
import threading
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import UnsavedChangesError, aio
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.recording import read_value, record
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.object_stores import S3Server
from support.waiting import TIMEOUT, wait_until


def test_command_fails_after_a_lost_login(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, auth=True, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("user", "add", "recorder:old")
        cluster.etcdctl("user", "grant-role", "recorder", "root")
        with record(repository, cluster.endpoints, "--user=recorder:old") as recorder:
            saved = cluster.etcdctl_json("put", "key", "saved")["header"]["revision"]
            recorder.wait_for(saved)
            cluster.etcdctl("user", "delete", "recorder")
            recorder.wait_for_message("reconnecting")
            cluster.etcdctl("put", "key", "not saved")
            recorder.process.send_signal(signal.SIGTERM)
            assert recorder.process.wait(TIMEOUT) == 1

    *_, error, hint = recorder.log.read_text().splitlines()
    assert error.startswith("dcos-etcdctl: error: the recording has stopped, and changes may be missing: ")
    assert "check user name and password" in error
    assert error.endswith(f"the data up to revision {saved} is saved in {repository}/")
    assert "start 'record' again" in hint


@pytest.mark.slow
def test_saves_its_changes_and_ends_if_its_login_keeps_being_denied(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, auth=True, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("user", "add", "recorder:old")
        cluster.etcdctl("user", "grant-role", "recorder", "root")
        with record(repository, cluster.endpoints, "--user=recorder:old", "--max-delay=1h") as recorder:
            wait_until((repository / "changes/recording-status.json").exists)
            received = connect(cluster).put(b"key", b"received")
            cluster.etcdctl("user", "delete", "recorder")

            assert recorder.process.wait(TIMEOUT) == 1

    error = recorder.log.read_text().splitlines()[-2]
    assert "the cluster keeps denying the login" in error
    assert error.endswith(f"the data up to revision {received} is saved in {repository}/")
    assert read_value(repository, received) == b"received"


@pytest.mark.parametrize(("size", "killed"), [(1, 1), (3, 3), (3, 2)])
def test_background_recorder_only_warns_if_the_cluster_is_down(
    scratch: Path, caplog: pytest.LogCaptureFixture, size: int, killed: int
) -> None:
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(size, extra_args=QUICK_START) as cluster:
        access = cluster.access | {"endpoints": cluster.endpoints[:1]}
        with repository.record_in_background(max_delay=0.01, **access):
            revision = connect(cluster).put(b"key", b"value")
            wait_until(lambda: repository.list().spans)
            for member in cluster.members[:killed]:
                member.kill()
            if killed < size:
                wait_until(lambda: "leader" not in connect(cluster).call("maintenance/status", {}))

    assert "the cluster is down" in caplog.text
    assert f"the recording ends at revision {revision}," in caplog.text
    with repository.open(revision="latest") as snapshot:
        assert snapshot["key"].value == b"value"


def test_background_recorder_fails_if_the_cluster_goes_on_without_its_endpoint(scratch: Path) -> None:
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(3) as cluster:

        def record_until_endpoint_is_down() -> None:
            with repository.record_in_background(
                max_delay=0.01, **cluster.access | {"endpoints": cluster.endpoints[0]}
            ):
                connect(cluster).put(b"key", b"value")
                wait_until(lambda: repository.list().spans)
                cluster.members[0].kill()
                # A write that is passed on to the dead leader times out.
                cluster.leader()
                cluster.etcdctl("put", "key", "not saved")

        with pytest.raises(UnsavedChangesError, match="the newest revision of the cluster could not be read") as raised:
            record_until_endpoint_is_down()

    with repository.open(revision=raised.value.saved_revision) as snapshot:
        assert snapshot["key"].value == b"value"


def test_a_clean_stop_updates_the_status(scratch: Path) -> None:
    repository = dcos_etcd.Repository(scratch / "backups")
    status = scratch / "backups/changes/recording-status.json"
    with Cluster(1, extra_args=QUICK_START) as cluster, repository.record_in_background(**cluster.access):
        wait_until(status.exists)
        first = repository.list().changes_saved_until
        revision = connect(cluster).put(b"key", b"value")
        wait_until(lambda: datetime.now(UTC) > first + timedelta(seconds=2))
        before_stop = datetime.now(UTC).replace(microsecond=0)

    assert repository.list().changes_saved_until >= before_stop
    assert json.loads(status.read_text())["last_revision"] == revision


def test_ctrl_c_during_the_first_backup_is_a_failure(scratch: Path, etcd_state: Cluster) -> None:
    def press_ctrl_c(notice: str) -> None:
        if notice.startswith("a new backup is needed"):
            raise KeyboardInterrupt

    with pytest.raises(UnsavedChangesError, match="the first backup was not complete") as raised:
        dcos_etcd.Repository(scratch / "backups").record(max_rate=1, on_notice=press_ctrl_c, **etcd_state.access)

    assert raised.value.saved_revision is None
    assert isinstance(raised.value.__cause__, KeyboardInterrupt)


def test_cancelled_task_fails_if_it_has_never_connected(scratch: Path) -> None:
    async def cancel_while_connecting(silent: socket.socket) -> None:
        endpoint = f"http://127.0.0.1:{silent.getsockname()[1]}"
        recording = aio.Repository(scratch).record(endpoints=endpoint, dial_timeout=600, command_timeout=600)
        task = asyncio.create_task(recording)
        connection, _ = await asyncio.to_thread(silent.accept)
        with connection:
            task.cancel()
            await task

    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(TIMEOUT)
        with pytest.raises(UnsavedChangesError, match=r"has not connected to the cluster .* has saved nothing"):
            asyncio.run(cancel_while_connecting(silent))


def test_ends_by_itself_if_the_credentials_of_the_store_have_expired(
    object_store: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new process can get new credentials from its supervisor."""
    repository = dcos_etcd.Repository(f"{object_store.url}/{tmp_path.name}")
    faults: list[str] = []
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        FaultyHttpProxy(object_store.endpoint, lambda _: next(iter(faults), None)) as proxy,
    ):
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)

        def expire_and_write() -> None:
            faults.append("400 ExpiredToken")
            connect(cluster).put(b"key", b"value")

        with pytest.raises(UnsavedChangesError, match=r"the credentials have expired.*ExpiredToken") as raised:
            repository.record(max_delay=0.01, on_start=expire_and_write, **cluster.access)

    assert raised.value.saved_revision == 1


def test_a_stop_while_the_first_backup_gets_its_manifest_saves_the_last_changes(
    object_store: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = dcos_etcd.Repository(f"{object_store.url}/{tmp_path.name}")
    should_stop, has_stopped = threading.Event(), threading.Event()

    def hold_manifest(request: str) -> None:
        if re.match(r"PUT .*/snapshots/.*\.json", request):
            connect(cluster).put(b"key", b"value")
            should_stop.set()
            has_stopped.wait(TIMEOUT)
            # The recorder looks for a request to stop ten times in a second.
            time.sleep(0.5)

    def stop(_: object) -> None:
        if should_stop.is_set():
            has_stopped.set()
            raise KeyboardInterrupt

    with Cluster(1, extra_args=QUICK_START) as cluster, FaultyHttpProxy(object_store.endpoint, hold_manifest) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        with pytest.raises(KeyboardInterrupt):
            repository.record(progress=stop, **cluster.access)

        with repository.open(revision="latest") as snapshot:
            assert snapshot["key"].value == b"value"

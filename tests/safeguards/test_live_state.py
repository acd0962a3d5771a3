"""`/healthz`, `/metrics`, the textfile and the ping show one state, which does not wait for the job's own thread."""

import asyncio
import re
import shutil
import threading
from contextlib import closing, contextmanager, suppress
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd._commands.job import monitor, schedule, state
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import open_connection
from support.etcd.recording import set_directory_available
from support.faults.faulty_servers import FaultyHttpProxy
from support.needs import needs
from support.stores.http_server import FixedAnswerServer
from support.waiting import wait_for_next_second, wait_until


class Monitors:
    """The four outputs of a service. `options` are its arguments."""

    def __init__(self, service, textfile, caplog):
        self.service, self.textfile, self._caplog = service, textfile, caplog
        self.options = {"metrics_address": "127.0.0.1:0", "textfile": textfile, "ping_url": f"{service.url}/job"}

    def get(self, path):
        [port] = wait_until(lambda: re.findall(r"on port (\d+)", self._caplog.text))
        with closing(open_connection(f"http://127.0.0.1:{port}")) as connection:
            connection.request("GET", path)
            with connection.getresponse() as answer:
                return answer.status, answer.read().decode()

    def list_metrics(self):
        return self.get("/metrics")[1], self.textfile.read_text() if self.textfile.exists() else ""

    def wait_for_health(self):
        wait_until(
            lambda: (
                self.get("/healthz") == (200, "ok\n")
                and all(re.search(r"_alarms\{.*\} 0\n", text) for text in self.list_metrics())
                and [path for _, path, _ in self.service.requests[-1:]] == ["/job"]
            )
        )

    def wait_for_problem(self, name):
        def is_shown():
            (status, names), (_, path, body) = self.get("/healthz"), self.service.requests[-1]
            has_metrics = all(
                f'id="{name}"' in text and re.search(r"_alarms\{.*\} [1-9]", text) for text in self.list_metrics()
            )
            return (
                (status, path) == (503, "/job/fail") and name in names.split() and f"[{name}]" in body and has_metrics
            )

        wait_until(is_shown)

    def read_times(self, gauge):
        return [int(time) for text in self.list_metrics() for time in re.findall(rf"_{gauge}_t\S+\}} (\d+)", text)]


@pytest.fixture
def monitors(tmp_path, caplog, monkeypatch):
    caplog.set_level("INFO", "dcos_etcd.job")
    for name in ("LOOK_SECONDS", "TEXTFILE_SECONDS", "PROBE_SECONDS"):
        monkeypatch.setattr(monitor, name, 0.2)
    with FixedAnswerServer() as service:
        yield Monitors(service, tmp_path / "etcd.prom", caplog)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(state, "GRACE_SECONDS", 3)


@contextmanager
def serving(coroutine):
    """Runs a service on another thread."""
    loop = asyncio.new_event_loop()
    task = loop.create_task(coroutine)

    def serve():
        with closing(loop), suppress(asyncio.CancelledError):
            loop.run_until_complete(task)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        loop.call_soon_threadsafe(task.cancel)
        thread.join()


@pytest.mark.usefixtures("impatient")
def test_a_recorder_that_cannot_write_its_changes(single, tmp_path, monitors):
    """The backups stay readable, so only the recording can notice this."""
    changes = tmp_path / "backups/changes"
    set_directory_available(changes, available=True)
    with dcos_etcd.Repository(changes.parent).record_in_background(**monitors.options, **single.cluster.access):
        monitors.wait_for_health()
        set_directory_available(changes, available=False)
        single.put("unsaved")
        written = wait_for_next_second().timestamp()
        monitors.wait_for_problem("record-failed")
        assert max(monitors.read_times("changes_saved_until") + monitors.read_times("restorable_until")) < written

        set_directory_available(changes, available=True)
        monitors.wait_for_health()


@pytest.mark.usefixtures("impatient")
def test_a_recorder_without_its_etcd(tmp_path, monitors):
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        dcos_etcd.Repository(tmp_path / "backups").record_in_background(**monitors.options, **cluster.access),
    ):
        monitors.wait_for_health()
        cluster.members[0].kill()
        monitors.wait_for_problem("record-failed")
        cluster.start()
        monitors.wait_for_health()


def test_the_gauges_follow_the_recording_but_the_time_of_the_check_does_not(single, tmp_path, monitors):
    with dcos_etcd.Repository(tmp_path / "backups").record_in_background(**monitors.options, **single.cluster.access):
        monitors.wait_for_health()
        checked = monitors.read_times("check")
        single.put("saved")
        written = wait_for_next_second().timestamp()

        for gauge in ("changes_saved_until", "restorable_until"):
            wait_until(lambda gauge=gauge: [time > written for time in monitors.read_times(gauge)] == [True, True])
        assert monitors.read_times("check") == checked


@pytest.mark.parametrize("service", ["backup", "record"])
def test_a_restart_of_etcd_pages_nobody(tmp_path, monitors, monkeypatch, service):
    monkeypatch.setattr(state, "GRACE_SECONDS", 3600)
    repository, reports = dcos_etcd.aio.Repository(tmp_path / "backups"), []
    with Cluster(1, extra_args=QUICK_START) as cluster:
        options = {"on_report": reports.append, **monitors.options, **cluster.access}
        job = repository.backup(every=0.3, **options) if service == "backup" else repository.record(**options)
        with serving(job):
            monitors.wait_for_health()
            cluster.members[0].kill()
            wait_until(lambda: service == "record" or not reports[-1].ok)
            wait_for_next_second()
            assert monitors.get("/healthz") == (200, "ok\n")
            cluster.start()
            wait_until(lambda: reports[-1].ok)

    assert {path for _, path, _ in monitors.service.requests} == {"/job"}


@pytest.mark.usefixtures("impatient")
def test_backups_that_keep_failing_are_shown(tmp_path, monitors):
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        serving(dcos_etcd.aio.backup(f"{tmp_path}/backups/", every=0.3, **monitors.options, **cluster.access)),
    ):
        monitors.wait_for_health()
        cluster.members[0].kill()
        monitors.wait_for_problem("backup-failed")


@pytest.mark.usefixtures("impatient")
def test_backups_that_vanish_are_noticed_before_the_next_run(single, tmp_path, monitors):
    with serving(dcos_etcd.aio.backup(f"{tmp_path}/backups/", every="1d", **monitors.options, **single.cluster.access)):
        monitors.wait_for_health()
        shutil.rmtree(tmp_path / "backups")
        monitors.wait_for_problem("repository-failed")


@needs("programs")
@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("service", ["backup", "record", "copy-to", "copy-from"])
def test_a_job_that_hangs_on_its_store(single, object_store, tmp_path, monitors, monkeypatch, service):
    url, local, answers = f"{object_store.url}/{uuid4()}/", f"{tmp_path}/local/", threading.Event()
    dcos_etcd.backup(url if service == "copy-from" else local, **single.cluster.access)
    answers.set()
    jobs = {
        "backup": lambda: dcos_etcd.aio.backup(url, every=0.3, **monitors.options, **single.cluster.access),
        "record": lambda: dcos_etcd.aio.Repository(url).record(**monitors.options, **single.cluster.access),
        "copy-to": lambda: dcos_etcd.aio.copy(local, url, every=0.3, **monitors.options),
        "copy-from": lambda: dcos_etcd.aio.copy(url, local, every=0.3, **monitors.options),
    }

    with FaultyHttpProxy(object_store.endpoint, lambda _: answers.wait() and None) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        with serving(jobs[service]()):
            try:
                monitors.wait_for_health()
                answers.clear()
                monitors.wait_for_problem("copy-failed" if service == "copy-from" else "repository-failed")
            finally:
                answers.set()
            monitors.wait_for_health()


@pytest.mark.usefixtures("impatient")
def test_a_failed_check_ends_when_the_store_is_back(single, tmp_path, monitors, monkeypatch):
    monkeypatch.setattr(schedule, "REFRESH_SECONDS", 1)
    snapshots = tmp_path / "backups/snapshots"
    set_directory_available(snapshots, available=True)
    with serving(dcos_etcd.aio.backup(snapshots.parent, every="1d", **monitors.options, **single.cluster.access)):
        monitors.wait_for_health()
        set_directory_available(snapshots, available=False)
        monitors.wait_for_problem("check-failed")
        monkeypatch.setattr(schedule, "REFRESH_SECONDS", 3600)
        monitors.wait_for_problem("repository-failed")

        set_directory_available(snapshots, available=True)
        monitors.wait_for_health()

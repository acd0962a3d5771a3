"""Prometheus with the supplied rules watches a real recorder, with the minute of patience that it really has."""

import json
import re
import shutil
import urllib.request
from contextlib import ExitStack, contextmanager
from urllib.error import HTTPError
from urllib.parse import urlencode

import pytest
import yaml

from dcos_etcd._servers.processes import ReservedPort, spawn_process
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.flags import QUICK_START
from support.forks import Fork
from support.needs import needs
from support.paths import ROOT
from support.stores.object_stores import run_minio
from support.waiting import wait_until

pytestmark = [
    needs("programs", "stores"),
    pytest.mark.skipif(not shutil.which("prometheus"), reason="Prometheus is not installed"),
]

SAVED = "dcos_etcd_repository_changes_saved_until_timestamp_seconds"
FIRING = 'ALERTS{alertstate="firing"}'


@contextmanager
def run_prometheus(directory, target):
    """Yields the function that returns the series of a query."""
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ROOT / "deploy/backup-etcd.rules.yaml")],
        "scrape_configs": [{"job_name": "recorder", "static_configs": [{"targets": [target]}]}],
    }
    (directory / "prometheus.yaml").write_text(yaml.safe_dump(config))
    port = ReservedPort()
    address = f"127.0.0.1:{port.number}"
    flags = [f"--config.file={directory}/prometheus.yaml", f"--storage.tsdb.path={directory}/series"]
    process = spawn_process(
        [shutil.which("prometheus"), *flags, f"--web.listen-address={address}"], directory / "p.log"
    )

    def query(text):
        try:
            with urllib.request.urlopen(f"http://{address}/api/v1/query?{urlencode({'query': text})}") as answer:
                return json.load(answer)["data"]["result"]
        except HTTPError as error:  # Prometheus is starting
            error.close()
        except OSError:
            pass
        return None

    try:
        yield query
    finally:
        process.kill()
        process.wait()
        port.release_port()


def test_the_alert_follows_the_store_and_ignores_a_restart_of_etcd(tmp_path, monkeypatch):
    log, port = tmp_path / "record.log", ReservedPort()
    with ExitStack() as stack, ExitStack() as store:
        stack.callback(port.release_port)
        cluster = stack.enter_context(Cluster(1, extra_args=QUICK_START))
        server = store.enter_context(run_minio(tmp_path, port))
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        flags = [f"--endpoints={cluster.endpoints[0]}", "--metrics-address=127.0.0.1:0", *LONG_TIMEOUT_FLAGS]
        recorder = Fork(["record", f"{server.url}/etcd/", *flags], stderr=stack.enter_context(log.open("w")))
        stack.callback(recorder.wait)
        stack.callback(recorder.kill)
        [number] = wait_until(lambda: re.findall(r"on port (\d+)", log.read_text()))
        query = stack.enter_context(run_prometheus(tmp_path, f"127.0.0.1:{number}"))

        def wait_for_saving():
            [now] = wait_until(lambda: query("vector(time())"))
            wait_until(lambda: query(f"{SAVED} > {now['value'][1]}"))

        wait_for_saving()
        cluster.members[0].kill()
        wait_until(lambda: query(f"time() - {SAVED} > 10"))
        cluster.start()
        wait_for_saving()
        assert query(f"last_over_time({FIRING}[1h])") == []

        store.close()
        cluster.put("unsaved", "value")
        wait_until(lambda: query(f"time() - {SAVED} > 40"))
        [alert] = wait_until(lambda: query(FIRING))
        assert (alert["metric"]["alertname"], alert["metric"]["repository"]) == (
            "EtcdBackupProblem",
            f"{server.url}/etcd/",
        )

        store.enter_context(run_minio(tmp_path, port))
        wait_for_saving()
        wait_until(lambda: query(FIRING) == [])

"""Tests the alert rules in `deploy/` and the metrics of `check` with the tools of Prometheus."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from support.command_line import run
from support.needs import needs
from support.paths import ROOT

pytestmark = [
    needs("programs"),
    pytest.mark.skipif(not shutil.which("promtool"), reason="promtool of Prometheus is not installed"),
]

HOURS = 40 * 24
PROBLEM, NOT_CHECKED, MISSING = "EtcdBackupProblem", "EtcdBackupNotChecked", "EtcdBackupMetricsMissing"
HALVED, KEYS, UNLEASED = "EtcdBackupKeysHalved", "newest_backup_keys", "newest_backup_keys_without_lease"


def checks(repository: str, hours: int, host: str = "x") -> dict[str, str]:
    """Returns the metric of a repository that is checked every hour, until its machine is gone."""
    role = ',role="copy"' * (repository == "keep-etcd-copy")
    series = f'dcos_etcd_repository_check_timestamp_seconds{{repository="{repository}",instance="{host}"{role}}}'
    return {"series": series, "values": f"0+3600x{hours}"}


def gauge(name: str, values: str) -> list[dict[str, str]]:
    """Returns another metric of a job that keeps running."""
    return [checks("a", 30), {"series": f"dcos_etcd_repository_{name}", "values": values}]


def keys(total: str, unleased: str) -> list[dict[str, str]]:
    """Returns both numbers of keys of a job that keeps running."""
    return [*gauge(KEYS, total), gauge(UNLEASED, unleased)[-1]]


DOWN = {"series": 'up{instance="y"}', "values": "1 1 0x9"}
MOVED = checks("b", 0) | {"values": "_x3 10800+3600x99"}
ALARM = {"series": 'dcos_etcd_repository_alarms{repository="a"}', "values": "0 1 0"}
KEEPER = "keep-etcd-copy"
KEEPER_ALARM = {"series": f'dcos_etcd_repository_alarms{{repository="{KEEPER}"}}', "values": "0 1 0"}
KEEPER_UNIT = {"series": f'node_systemd_unit_state{{name="{KEEPER}.service",state="failed"}}', "values": "0 1 0"}


@pytest.mark.parametrize(
    ("series", "alerts_by_hour"),
    [
        pytest.param([checks("a", HOURS)], {1: [], HOURS: []}, id="checked"),
        pytest.param([checks("a", 2), ALARM], {0: [], 1: [PROBLEM], 2: []}, id="problem"),
        pytest.param([], {1: [MISSING], HOURS: [MISSING]}, id="never-checked"),
        pytest.param(
            [checks("a", 1)], {2: [], 4: [NOT_CHECKED], 9 * 24: [NOT_CHECKED, MISSING], HOURS: [MISSING]}, id="gone"
        ),
        pytest.param([checks("a", 1), checks("b", HOURS)], {9 * 24: [NOT_CHECKED]}, id="one-of-two-gone"),
        pytest.param([checks("a", 9), checks("a", 1, "y"), DOWN], {2: [], 4: [NOT_CHECKED]}, id="same-path-down"),
        pytest.param([checks("a", 9), checks("a", 9, "y") | {"values": "0x9"}], {3: [NOT_CHECKED]}, id="same-path-old"),
        pytest.param([checks("a", 9), checks("a", 1, "y")], {9: []}, id="replaced-pod"),
        pytest.param([checks("a", 1), MOVED], {9: [], 99: []}, id="moved"),
        pytest.param([checks("a", 1, "y"), MOVED], {9: [NOT_CHECKED]}, id="gone-and-new-elsewhere"),
        pytest.param([checks("a", 1), MOVED], {110: [NOT_CHECKED]}, id="moved-and-gone"),
        pytest.param(
            [checks("a", 1), MOVED, {"series": 'up{instance="x"}', "values": "1x8 0"}],
            {9: []},
            id="moved-and-restarted",
        ),
        pytest.param(
            gauge('problem{severity="warning"}', "_ 1 stale"), {1: ["EtcdBackupWarning"], 2: []}, id="warning"
        ),
        pytest.param(keys("900x30", "100 51 50x28"), {1: [], 2: [HALVED], 26: []}, id="halved"),
        pytest.param(keys("400 100", "100 100"), {1: []}, id="leases-expired"),
        pytest.param(keys("8 4", "8 4"), {1: []}, id="few-keys"),
        pytest.param(gauge("backups", "60 59 1x28"), {1: [], 2: ["EtcdBackupsVanished"], 27: []}, id="vanished"),
        pytest.param(
            [checks("a", 30), checks(KEEPER, 30, "y"), KEEPER_ALARM, KEEPER_UNIT],
            {0: [], 1: [PROBLEM, "EtcdBackupServiceFailed"], 2: [], 30: []},
            id="keeper-failed-once",
        ),
        pytest.param([checks("a", 30), checks(KEEPER, 1, "y")], {2: [], 4: [NOT_CHECKED]}, id="keeper-stopped"),
        pytest.param([checks(KEEPER, 30)], {1: [MISSING]}, id="keeper-hides-no-missing-job"),
    ],
)
def test_rules_fire(tmp_path: Path, series: list[dict[str, str]], alerts_by_hour: dict[int, list[str]]) -> None:
    expectations = [
        {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": f"{hour}h",
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts],
        }
        for hour, alerts in alerts_by_hour.items()
    ]
    tests = {
        "rule_files": [str(ROOT / "deploy" / "backup-etcd.rules.yaml")],
        "evaluation_interval": "1h",
        "tests": [{"interval": "1h", "input_series": series, "promql_expr_test": expectations}],
    }
    (tmp_path / "tests.yaml").write_text(yaml.safe_dump(tests))

    subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yaml"], check=True)


def test_prometheus_reads_the_metrics_of_any_path(tmp_path: Path) -> None:
    repository, metrics = tmp_path / 'a\x1b\t\n"\\ä\udcff', tmp_path / "etcd.prom"
    repository.mkdir()

    assert run("check", repository, "--textfile", metrics, "--json").returncode == 1

    subprocess.run(["promtool", "check", "metrics"], input=metrics.read_bytes(), check=True)
    assert '/a\x1b\t\\n\\"\\\\ä\\\\udcff/"} 1\n' in metrics.read_text(encoding="utf-8")

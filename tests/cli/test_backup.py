from __future__ import annotations

import json

import pytest

from dcos_etcd import cli
from support import sample_reports
from support.fake_api import FakeApiFunction


def test_backup_passes_flags_and_prints_report(backup: FakeApiFunction, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["backup", "etcd.tar.gz", "--stall-timeout", "1m"]) == 0
    out, err = capsys.readouterr()
    assert backup.arguments == ("etcd.tar.gz",)
    assert backup.options["stall_timeout"] == 60.0
    assert f"sha256:        {'ab' * 32}\n" in out
    assert err == "dcos-etcdctl: warning: a learner sent it\n"


def test_backup_to_closed_stdout_is_a_usage_error(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdout", None)

    assert cli.main(["backup", "-"]) == 2
    assert "standard output is closed" in capsys.readouterr().err


def test_max_rate_accepts_units(backup: FakeApiFunction) -> None:
    for text, rate in (
        *(("1", 1), ("500000", 500_000), ("800k", 800_000), ("800K", 800_000), ("800KiB", 800 << 10)),
        *(("20MiB", 20 << 20), ("20Mi", 20 << 20), ("20MB", 20_000_000), (".5M", 500_000)),
        *(("1.5G", 1_500_000_000), ("2Gi", 2 << 30)),
    ):
        assert cli.main(["backup", "etcd.tar.gz", "--max-rate", text]) == 0
        assert backup.options["max_rate"] == rate


def test_backup_prints_one_json_document(backup: FakeApiFunction, capsys: pytest.CaptureFixture[str]) -> None:
    del backup

    assert cli.main(["backup", "etcd.tar.gz", "-w", "json"]) == 0
    expected = json.loads(json.dumps(sample_reports.BACKUP))
    derived = {"warnings": ["a learner sent it"], "named_warnings": [], "notes": expected["problems"]}
    assert json.loads(capsys.readouterr().out) == expected | derived | {"ok": True}


def test_snapshot_save_warns_if_the_name_is_that_of_an_archive(
    backup: FakeApiFunction, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["snapshot", "save", "etcd.tar.gz"]) == 0
    assert backup.options["kind"] == "db"
    out, err = capsys.readouterr()
    assert out == "Snapshot saved at etcd.tar.gz\n"
    assert "warning: etcd.tar.gz is a plain database" in err

    assert cli.main(["snapshot", "save", "etcd.tar.gz", "--quiet"]) == 0
    assert capsys.readouterr() == ("", err)

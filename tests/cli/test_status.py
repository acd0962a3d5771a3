from __future__ import annotations

from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import cli
from dcos_etcd.testing import make_snapshot
from support.fake_api import replace_api_function
from support.sample_models import REPORTS


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("json", '{"hash":554914620,"revision":10,"totalKey":7,"totalSize":20480,"version":"3.6.0"}\n'),
        ("simple", "2113533c, 10, 7, 20 kB, 3.6.0\n"),
    ],
)
def test_status_output_matches_etcdutl(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], form: str, text: str
) -> None:
    replace_api_function(monkeypatch, "status", REPORTS["status"])

    assert cli.main(["status", "x", "-w", form]) == 0
    assert capsys.readouterr().out == text


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("command", [["status"], ["status", "-w", "simple"], ["status", "-w", "json"], ["keys"]])
def test_warnings_of_a_snapshot_are_printed_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: list[str]
) -> None:
    make_snapshot(tmp_path / "etcd.db", {"key": "value"})
    dcos_etcd.restore(tmp_path / "etcd.db", data_dir=tmp_path / "m1")
    database = tmp_path / "m1/member/snap/db"
    with pytest.warns(dcos_etcd.SnapshotWarning) as issued:
        assert dcos_etcd.status(database).warnings == (str(issued[0].message),)

    assert cli.main([*command, str(database)]) == 0
    assert capsys.readouterr().err.count("dcos-etcdctl: warning: ") == 1

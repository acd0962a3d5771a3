from __future__ import annotations

import pytest

from cli.conftest import replace_api_function
from dcos_etcd import cli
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

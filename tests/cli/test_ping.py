from __future__ import annotations

from pathlib import Path

from command_line import call_main, run
from dcos_etcd.testing import make_snapshot
from http_server import FixedAnswerServer

TOKEN = "s3cret-token"


def test_reports_successes_and_failures(tmp_path: Path) -> None:
    make_snapshot(tmp_path / "good.db", {"key": "value"})

    with FixedAnswerServer() as service:
        url = f"{service.url}/{TOKEN}"
        statuses = [
            call_main("drill", tmp_path / "good.db", "--members=1", "--ping-url", url).returncode,
            call_main("check", tmp_path, "--ping-url", url).returncode,
            call_main("backup", tmp_path / "x.zip", "--ping-url", f"{url}/").returncode,
            run("check", tmp_path / "absent-\udcff", "--ping-url", url).returncode,
        ]

    assert statuses == [0, 1, 2, 1]
    success, alarm, error, error_with_invalid_utf8 = service.requests
    assert success == ("GET", f"/{TOKEN}", "")
    assert alarm == (
        "POST",
        f"/{TOKEN}/fail",
        "there is no good backup: run 'dcos-etcdctl backup REPO/' [no-backup]",
    )
    assert error[:2] == ("POST", f"/{TOKEN}/fail")
    assert "x.zip" in error[2]
    assert "absent-?" in error_with_invalid_utf8[2]


def test_warns_if_the_service_does_not_answer(tmp_path: Path) -> None:
    checked = call_main("check", tmp_path, "--ping-url", f"http://127.0.0.1:1/{TOKEN}")

    assert checked.returncode == 1
    assert checked.stderr.startswith("dcos-etcdctl: warning: the service at --ping-url did not get the result: ")
    assert TOKEN not in checked.stderr
    wrong = call_main("check", tmp_path, "--ping-url", f"localhost/{TOKEN}")
    assert (wrong.returncode, TOKEN in wrong.stderr) == (2, False)

from __future__ import annotations

import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags, environment, run
from support.stores.http_server import FixedAnswerServer
from support.waiting import TIMEOUT

TOKEN = "s3cret-token"


def test_reports_successes_and_failures(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    snapshot = tmp_path_factory.mktemp("outside") / "good.db"
    make_snapshot(snapshot, {"key": "value"})

    with FixedAnswerServer() as service:
        url = f"{service.url}/{TOKEN}"
        statuses = [
            call_main("drill", snapshot, "--members=1", "--ping-url", url).returncode,
            call_main("check", tmp_path, "--ping-url", url).returncode,
            call_main("backup", tmp_path / "x.age", "--ping-url", f"{url}/").returncode,
            run("check", tmp_path / "absent-\udcff", "--ping-url", url).returncode,
        ]

    assert statuses == [0, 1, 2, 1]
    success, alarm, error, error_with_invalid_utf8 = service.requests
    assert success == ("GET", f"/{TOKEN}", "")
    assert alarm == (
        "POST",
        f"/{TOKEN}/fail",
        "there is no good backup: run your backup job [no-backup]",
    )
    assert error[:2] == ("POST", f"/{TOKEN}/fail")
    assert "x.age" in error[2]
    assert "absent-?" in error_with_invalid_utf8[2]


def test_warns_if_the_service_does_not_answer(tmp_path: Path) -> None:
    checked = call_main("check", tmp_path, "--ping-url", f"http://127.0.0.1:1/{TOKEN}")

    assert checked.returncode == 1
    assert checked.stderr.startswith("dcos-etcdctl: warning: the service at --ping-url did not get the result: ")
    assert TOKEN not in checked.stderr
    wrong = call_main("check", tmp_path, "--ping-url", f"localhost/{TOKEN}")
    assert (wrong.returncode, TOKEN in wrong.stderr) == (2, False)


@pytest.mark.parametrize(("answer", "attempts"), [("OK (not found)", 1), ("OK (rate limited)", 3)])
def test_warns_about_an_ignored_ping_even_if_quiet(tmp_path: Path, answer: str, attempts: int) -> None:
    with FixedAnswerServer(answer) as service:
        checked = call_main("check", tmp_path, "-q", "--ping-url", f"{service.url}/{TOKEN}")

    assert f"warning: the service at --ping-url did not get the result: it answered '{answer}'" in checked.stderr
    assert len(service.requests) == attempts


def test_tries_again_after_an_outage(tmp_path: Path) -> None:
    with FixedAnswerServer("OK") as service:
        service.first_answers = [b"HTTP/1.0 503 Unavailable\r\n\r\n"]
        checked = call_main("check", tmp_path, "--ping-url", f"{service.url}/{TOKEN}")

    assert (checked.stderr, len(service.requests)) == ("", 2)


@pytest.mark.parametrize("location", [f"/moved/{TOKEN}/fail", f"/{TOKEN}"])
def test_a_redirect_never_turns_a_failure_into_a_success(tmp_path: Path, location: str) -> None:
    is_followed = location.endswith("/fail")
    with FixedAnswerServer("OK") as service:
        service.first_answers = [f"HTTP/1.0 302 Found\r\nLocation: {location}\r\n\r\n".encode()]
        checked = call_main("check", tmp_path, "--ping-url", f"{service.url}/{TOKEN}")

    (_, _, message), *later = service.requests
    assert later == ([("POST", location, message)] if is_followed else [])
    assert ("it redirects to another page" in checked.stderr) != is_followed


def test_reports_a_usage_error_without_its_text(tmp_path: Path) -> None:
    with FixedAnswerServer() as service:
        url = f"{service.url}/{TOKEN}"
        assert call_main("check", tmp_path, "--max-age=soon", "--ping-url", url).returncode == 2
        assert call_main("backup", f"--ping-url={url}", "x.tar", "misplaced-password").returncode == 2

    message = "the command line is invalid: the log of the job has the error"
    assert service.requests == [("POST", f"/{TOKEN}/fail", message)] * 2


def test_reports_a_signal(tmp_path: Path) -> None:
    with FixedAnswerServer() as service, socket.create_server(("127.0.0.1", 0)) as silent:
        flags = [f"--endpoints=http://127.0.0.1:{silent.getsockname()[1]}", f"--ping-url={service.url}/{TOKEN}"]
        timeouts = ["--dial-timeout=10m", "--command-timeout=10m"]
        silent.settimeout(TIMEOUT)
        command = [sys.executable, "-m", "dcos_etcd", "backup", tmp_path / "x.tar", *flags, *timeouts]
        with subprocess.Popen(command) as backup, silent.accept()[0]:
            backup.send_signal(signal.SIGTERM)
            assert backup.wait(TIMEOUT) == 143

    assert service.requests == [("POST", f"/{TOKEN}/fail", "stopped by a signal")]


def test_reports_output_that_cannot_be_written(tmp_path: Path, etcd_state: Cluster) -> None:
    with FixedAnswerServer() as service, Path("/dev/full").open("w") as full:
        flags = [*cluster_flags(etcd_state.access), f"--ping-url={service.url}/{TOKEN}"]
        command = [sys.executable, "-m", "dcos_etcd", "backup", tmp_path / "x.tar", *flags]
        buffered = environment(PYTHONUNBUFFERED="")
        assert subprocess.run(command, stdout=full, env=buffered, check=False).returncode == 1

    assert service.requests == [("POST", f"/{TOKEN}/fail", "No space left on device")]

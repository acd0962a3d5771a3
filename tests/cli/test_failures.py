from __future__ import annotations

import errno
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dcos_etcd import _core, cli, exceptions
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, environment, has_crashed
from support.fake_api import replace_api_function
from support.faults.faulty_servers import SilentServer


@pytest.mark.parametrize(
    ("error", "code", "first_line", "hint"),
    [
        (
            exceptions.ArchiveExistsError("x exists already; choose another name or move it away", path="x"),
            1,
            "x exists already; choose another name or move it away",
            None,
        ),
        (exceptions.InvalidArgumentError("bump needs mark"), 2, "bump needs mark", None),
        (exceptions.InitialClusterError("--name x is missing"), 1, "--name x is missing", None),
        (exceptions.MissingHashError("x: no hash", path="x"), 1, "x: no hash", "--skip-hash-check"),
        (
            exceptions.StalledError("a: silent", endpoint="a", after=1.0, received=0, expected=None),
            1,
            "a: silent",
            "--stall-timeout",
        ),
        (FileNotFoundError(errno.ENOENT, "No such file or directory", "x"), 1, "x: No such file or directory", None),
        (OSError(errno.ENOSPC, "No space left on device", "x"), 1, "x: No space left on device", None),
        (exceptions.EtcdError("two\nlines"), 1, "two lines", None),
    ],
)
def test_error_is_one_line_and_an_optional_hint(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    error: Exception,
    code: int,
    first_line: str,
    hint: str | None,
) -> None:
    replace_api_function(monkeypatch, "backup", error)

    assert cli.main(["backup", "x"]) == code
    out, err = capsys.readouterr()
    first, *rest = err.splitlines()
    assert out == ""
    assert first == f"dcos-etcdctl: error: {first_line}"
    assert len(rest) == (hint is not None)
    assert all(line.startswith("hint: ") and hint in line for line in rest if hint)


def test_root_is_not_advised_for_an_object_store(monkeypatch):
    replace_api_function(monkeypatch, "backup", PermissionError(errno.EACCES, "access denied", "s3://backups/x"))
    monkeypatch.setattr("os.geteuid", lambda: 1000)

    assert call_main("backup", "x").stderr == "dcos-etcdctl: error: s3://backups/x: access denied\n"


class PanicException(BaseException):
    """Like the class that PyO3 raises for a panic."""


@pytest.mark.parametrize("kind", [ValueError, PanicException])
def test_unexpected_exception_is_called_a_bug(monkeypatch, kind):
    error = kind("a secret")
    error.__notes__ = ["the archive x is complete"]
    replace_api_function(monkeypatch, "backup", error)

    done = call_main("backup", "x")

    assert done.returncode == 1
    assert has_crashed(done.stderr)
    assert re.sub(r"line \d+", "line N", done.stderr) == (
        f"dcos-etcdctl: error: this is a bug in dcos-etcd: unexpected {kind.__name__} in "
        "dcos_etcd.cli._commands.backup, line N; the archive x is complete\n"
        "hint: please report it, with the output of 'dcos-etcdctl --version'; --debug shows the traceback\n"
    )


@pytest.mark.parametrize(("flags", "variables"), [(["--debug"], {}), ([], {"ETCDCTL_DEBUG": "true"})])
def test_debug_shows_the_traceback_of_a_bug(monkeypatch, flags, variables):
    replace_api_function(monkeypatch, "backup", ValueError("a bug"))

    done = call_main("backup", "x", *flags, **variables)

    assert done.returncode == 1
    assert "Traceback" in done.stderr
    assert "ValueError: a bug\ndcos-etcdctl: error: this is a bug" in done.stderr
    assert "--debug" not in done.stderr


def test_debug_shows_the_traceback_of_a_bug_in_the_parser(monkeypatch):
    monkeypatch.setattr("dcos_etcd.cli._main.parse_command_line", lambda _: 1 / 0)

    assert call_main("--debug", "backup", "x").stderr.startswith("Traceback")


def test_ctrl_c_exits_130(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    replace_api_function(monkeypatch, "backup", KeyboardInterrupt())

    assert cli.main(["backup", "x"]) == 130
    assert capsys.readouterr().err == "dcos-etcdctl: error: interrupted\n"


def test_signal_handlers_are_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    before = signal.getsignal(signal.SIGTERM)
    during: list[Any] = []

    def fail(*_: object, **__: object) -> None:
        during.append(signal.getsignal(signal.SIGTERM))
        raise FileNotFoundError(errno.ENOENT, "No such file or directory")

    monkeypatch.setattr(_core, "back_up_cluster", fail)

    assert cli.main(["backup", "x"]) == 1
    assert during != [before]
    assert signal.getsignal(signal.SIGTERM) == before


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("keys", 1),
        ("keys large", 1),
        ("get /1 --print-value-only", 1),
        ("diff", 2),
        ("diff large", 2),
        ("--version", 1),
    ],
)
def test_full_disk_at_stdout_is_a_one_line_error(tmp_path: Path, command: str, code: int) -> None:
    function, *rest = command.split()
    # With `large`, the output is larger than the buffer of stdout.
    keys = 2000 if rest == ["large"] else 3
    for name, value in (("a.db", "1"), ("b.db", "2")):
        make_snapshot(tmp_path / name, {f"/{number}": value for number in range(keys)})
    paths = {"diff": ["a.db", "b.db"], "--version": []}.get(function, ["a.db"])
    arguments = [function, *paths, *(one for one in rest if one != "large")]
    with Path("/dev/full").open("wb") as full:
        done = subprocess.run(
            [sys.executable, "-m", "dcos_etcd", *arguments],
            stdout=full,
            stderr=subprocess.PIPE,
            # Unbuffered output would fail at another point.
            env=environment(PYTHONUNBUFFERED=""),
            cwd=tmp_path,
            timeout=60,
            check=False,
        )

    assert (done.returncode, done.stderr) == (code, b"dcos-etcdctl: error: No space left on device\n")


def test_unexpected_exception_in_diff_exits_2(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    make_snapshot(tmp_path / "a.db", {"/a": "1"})
    monkeypatch.setattr("dcos_etcd._commands.compare.is_live_cluster", lambda _: 1 / 0)

    assert cli.main(["diff", str(tmp_path / "a.db"), str(tmp_path / "a.db"), "-w", "json", "--debug"]) == 2
    shown = capsys.readouterr().err
    assert shown.startswith("Traceback")
    assert "ZeroDivisionError: division by zero\n" in shown


@pytest.mark.parametrize(
    ("command", "number", "code"),
    [("diagnostic", signal.SIGINT, 130), ("backup", signal.SIGTERM, 143), ("backup", signal.SIGHUP, 129)],
)
def test_signal_stops_a_command_that_waits_for_a_server(
    silent_server: SilentServer, tmp_path: Path, command: str, number: signal.Signals, code: int
) -> None:
    archive = [str(tmp_path / "x.tar.gz")] if command == "backup" else []
    timeouts = ["--dial-timeout", "600s", "--command-timeout", "600s"]
    # The program sets the default handlers, because background jobs ignore SIGINT, nohup ignores SIGHUP, and child
    # processes inherit this.
    program = (
        "import signal, sys; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        "signal.signal(signal.SIGHUP, signal.SIG_DFL)\n"
        "from dcos_etcd.cli import main; sys.exit(main(sys.argv[1:]))"
    )
    command_line = [sys.executable, "-c", program, command, *archive, "--endpoints", silent_server.url, *timeouts]
    with subprocess.Popen(command_line, stderr=subprocess.PIPE, text=True) as process:
        silent_server.wait_for_connection()
        process.send_signal(number)
        _, err = process.communicate(timeout=60)

    assert process.returncode == code, err
    assert list(tmp_path.iterdir()) == []

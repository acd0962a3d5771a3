from __future__ import annotations

import argparse
import errno
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dcos_etcd import cli
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser
from dcos_etcd.cli._parsing.shared import normalize_bools, parse_duration
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import environment, run
from support.etcd.flags import QUICK_START
from support.fake_api import FakeApiFunction


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["nonsense"],
        ["backup"],
        ["backup", "a", "b"],
        ["backup", "a", "--dial-timeout", "5"],
        ["backup", "a", "--stall-timeout", "-1s"],
        *(
            ["backup", "a", f"--max-rate={rate}"]
            for rate in ("0", "-1", "0.4", "", "fast", "1Mb", "1MiB/h", "1e3", "inf")
        ),
        ["backup", "a", "--max-rate", "1" + "0" * 400],
        ["backup", "a", "--max-rate", str(1 << 64)],
        ["backup", "a", "--insecure-skip-tls-verify=maybe"],
        ["backup", "a", "--endpoint", "http://a"],
        ["restore", "a", "--bump-revision", "-1"],
        ["restore", "a", "--bump-revision", str(1 << 64)],
        ["restore", "a", "--skip-hash-check=maybe"],
        ["status", "a", "-w", "xml"],
        ["diagnostic", "-w", "protobuf"],
        ["backup", "a", "--cert", "c.pem"],
        ["backup", "a", "--key", "c.key"],
        ["backup", "a", "--password", "p"],
    ],
)
def test_wrong_usage_exits_2_with_a_one_line_error(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(arguments) == 2
    out, err = capsys.readouterr()
    assert out == ""
    lines = err.splitlines()
    assert lines[0].startswith("dcos-etcdctl: error: ")
    assert all(line.startswith("hint: ") for line in lines[1:])


@pytest.fixture(scope="module")
def endpoints() -> Iterator[dict[str, str]]:
    with Cluster(1, extra_args=QUICK_START) as plain, Cluster(1, tls=True, extra_args=QUICK_START) as secured:
        yield {
            "plain": plain.endpoints[0].removeprefix("http://"),
            "tls": secured.endpoints[0].removeprefix("https://"),
        }


@pytest.mark.parametrize(
    ("command_line", "error", "what_to_type"),
    [
        ("restor a.db", "unknown command: restor", "did you mean restore?"),
        ("endpoint health", "unknown command: endpoint", "'dcos-etcdctl diagnostic' shows the members"),
        ("--endpoint a backup a.db", "unknown flag: --endpoint", "did you mean --endpoints?"),
        ("get a.db /key --hex", "unknown flag: --hex", "keys and values that are not text are printed as base64"),
        ("backup a.db -d example.org", "unknown flag: -d", "give the members with --endpoints"),
        ("backup a.db --endpoints http://{tls}", "no endpoint answered: http://", "try https://"),
        ("backup a.db --endpoints https://{plain}", "no endpoint answered: https://", "try http://"),
        ("restore a.db --name m2 --initial-cluster m1=http://a:1", "--name m2 is not in --init", "use m1"),
        ("record a.tar.zst", "argument REPO: a.tar.zst is the name", "run 'dcos-etcdctl backup a.tar.zst'"),
        ("restore a.db --name m1", "--name needs --initial-cluster", "give the names and peer URLs of all members: "),
        ("restore a.db m1.etcd", "unexpected argument: m1.etcd", "usage: dcos-etcdctl restore PATH [flags]"),
        ("backup a.db http://a:1", "unexpected argument: http://a:1", "did you mean --endpoints http://a:1?"),
        ("backup a.db --cacert no.pem", "no.pem: No such file or directory (while reading --cacert)", ""),
        ("restore a.db --initial-cluster default=a:1", 'peer URL "a:1" has no scheme', "use http://a:1 or https://a:1"),
        ("restore a.db --initial-cluster http://a:1", '--initial-cluster: "http://a:1"', "must have the form NAME=URL"),
        (
            "restore a.db --owner nobody-here",
            "argument --owner: nobody-here",
            "use another one, or ids such as",
        ),
        ("put a b", "unknown command: put", "use 'etcdctl put'"),
        ("snapshot info a.db", "unknown command: snapshot", "use 'snapshot save', 'snapshot status' or"),
        ("get a.db /key --revison 3", "unknown flag: --revison", "did you mean --revision?"),
        ("keys a.db --nonsense", "unknown flag: --nonsense", "'dcos-etcdctl keys --help' lists all flags"),
    ],
)
def test_error_after_wrong_input_says_what_to_type(
    command_line: str,
    error: str,
    what_to_type: str,
    endpoints: dict[str, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)

    assert cli.main(command_line.format(**endpoints).split()) != 0
    lines = capsys.readouterr().err.splitlines()
    assert lines[0].startswith(f"dcos-etcdctl: error: {error}")
    assert what_to_type in lines[0] or lines[1].startswith(f"hint: {what_to_type}")
    assert list(tmp_path.iterdir()) == []


def test_all_commands_accept_the_global_flags_of_etcdctl(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    make_snapshot(tmp_path / "a.db", {"/key": "value"})
    flags = "--cacert b --cert c --key d --user e --keepalive-time 2s --max-recv-bytes 1 --max-request-bytes 1 --debug"

    for command_line in (f"{flags} get {{}} /key --print-value-only", f"get {{}} /key --print-value-only {flags}"):
        assert cli.main(command_line.format(tmp_path / "a.db").split()) == 0
        assert capsys.readouterr().out == "value"


def test_accepts_snapshot_commands_of_etcdctl(restore: FakeApiFunction) -> None:
    assert cli.main(["snapshot", "restore", "a.db", "--data-dir", "snapshot"]) == 0
    assert restore.options["data_dir"] == "snapshot"


def test_snapshot_commands_report_damage_in_the_format_of_etcdctl(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    make_snapshot(tmp_path / "a.db", {"/key": "value"})
    content = (tmp_path / "a.db").read_bytes()
    (tmp_path / "a.db").write_bytes(content[:-1] + bytes([content[-1] ^ 1]))

    assert cli.main(["snapshot", "restore", str(tmp_path / "a.db"), "--data-dir", str(tmp_path / "m1")]) == 1
    assert capsys.readouterr().err.startswith("Error: expected sha256 ")


def test_parses_durations_like_go() -> None:
    for text, seconds in (
        *(("5s", 5.0), ("1m30s", 90.0), ("500ms", 0.5), ("1.5s", 1.5), (".5s", 0.5), ("1h", 3600.0), ("2h45m", 9900.0)),
        *(("100us", 1e-4), ("100\u00b5s", 1e-4), ("100\u03bcs", 1e-4), ("10ns", 1e-8), ("7d", 604_800.0)),
    ):
        assert parse_duration(text) == pytest.approx(seconds)
    for text in ("", "5", "s", "-5s", "1s5", "five", "0s", "1e3s", "\u0665s"):
        with pytest.raises(argparse.ArgumentTypeError):
            parse_duration(text)


@pytest.mark.parametrize(
    ("given", "normalized"),
    [
        (["--skip-hash-check=true", "x"], ["--skip-hash-check", "x"]),
        (["--skip-hash-check=false", "x"], ["x"]),
        (["--mark-compacted=1"], ["--mark-compacted"]),
        (["--dry-run"], ["--dry-run"]),
        (["--name=true"], ["--name=true"]),
        (["--", "--dry-run=false"], ["--", "--dry-run=false"]),
    ],
)
def test_boolean_flags_accept_true_and_false(given: list[str], normalized: list[str]) -> None:
    assert normalize_bools(given, build_command_parser("restore")) == normalized


def test_all_flags_without_value_accept_true_and_false() -> None:
    parsers = {command: build_command_parser(command) for command in COMMANDS}
    bare = {
        (command, option)
        for command, parser in parsers.items()
        for action in parser._actions
        for option in action.option_strings
        if action.nargs == 0 and option.startswith("--") and option != "--help" and action.const is not False
    }
    assert {("restore", "--compact"), ("put-back", "--yes"), ("get", "--history")} <= bare
    for command, option in bare:
        assert normalize_bools([f"{option}=true"], parsers[command]) == [option]
        opposite = [f"--no-{option[2:]}"] if option.startswith("--insecure-") else []
        assert normalize_bools([f"{option}=false"], parsers[command]) == opposite


@pytest.mark.parametrize("arguments", ["-w json status {}", "status {} --write-out=json", "--write-out json status {}"])
def test_the_output_format_can_be_given_before_and_after_the_command(
    arguments: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    make_snapshot(tmp_path / "a.db", {"/key": "value"})

    assert cli.main(arguments.format(tmp_path / "a.db").split()) == 0
    assert json.loads(capsys.readouterr().out)["totalKey"] == 1


def test_the_output_format_of_etcdctl_is_read_from_its_variable(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    make_snapshot(tmp_path / "a.db", {"/key": "value"})
    for output_format, start in (("json", "{"), ("fields", "+--")):
        monkeypatch.setenv("ETCDCTL_WRITE_OUT", output_format)
        assert cli.main(["status", str(tmp_path / "a.db")]) == 0
        assert capsys.readouterr().out.startswith(start)

    monkeypatch.setenv("ETCDCTL_WRITE_OUT", "xml")
    assert cli.main(["status", str(tmp_path / "a.db")]) == 2
    assert "ETCDCTL_WRITE_OUT: xml is not a supported format" in capsys.readouterr().err


def test_quiet_prints_only_errors(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    snapshot = tmp_path / "a.db"
    make_snapshot(snapshot, {"/key": "value"})

    assert cli.main(["restore", str(snapshot), "--data-dir", str(tmp_path / "m1"), "--quiet"]) == 0
    assert cli.main(["--quiet", "verify", str(snapshot)]) == 0
    assert capfd.readouterr() == ("", "")

    assert cli.main(["restore", str(snapshot), "--data-dir", str(tmp_path / "m1"), "-q"]) == 1
    assert capfd.readouterr().err.startswith("dcos-etcdctl: error: ")


def test_error_about_missing_permission_advises_to_run_as_root(
    verify: FakeApiFunction, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    verify.answer = PermissionError(errno.EACCES, "Permission denied", "a.db")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)

    assert cli.main(["verify", "a.db"]) == 1
    assert capsys.readouterr().err.splitlines() == [
        "dcos-etcdctl: error: a.db: Permission denied",
        "hint: run the command as root, or as a user that may access this file",
    ]


def test_quiet_prints_why_the_exit_status_is_1(
    diagnose: FakeApiFunction, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    del diagnose
    snapshot = tmp_path / "a.db"
    make_snapshot(snapshot, {"/key": "value"})
    snapshot.write_bytes(snapshot.read_bytes()[:-100])
    (tmp_path / "empty").mkdir()

    for command, argument, reason in (
        ("diagnostic", "--cluster", "the member does not answer [endpoint-unreachable]"),
        ("check", str(tmp_path / "empty"), "there is no good backup: run your backup job [no-backup]"),
        ("drill", str(snapshot), "a.db can't be restored: "),
    ):
        assert cli.main([command, argument, "--quiet"]) == 1
        out, err = capsys.readouterr()
        assert (out, err.count("\n")) == ("", 1)
        assert err.startswith(f"dcos-etcdctl: error: {reason}")


def test_keys_and_get_accept_the_flags_of_etcdctl(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    snapshot = str(tmp_path / "a.db")
    make_snapshot(snapshot, {"/a/1": "one", "/a/2": "two", "/b": "three"})

    for arguments, expected in (
        (["get", snapshot, "/a", "--prefix"], "/a/1\none\n/a/2\ntwo\n"),
        (["get", snapshot, "/a", "--prefix", "--keys-only"], "/a/1\n/a/2\n"),
        (["get", snapshot, "/a", "--prefix", "--print-value-only", "--rev", "2"], "one\n"),
        (["keys", snapshot, "/a", "--keys-only"], "/a/1\n/a/2\n"),
    ):
        assert cli.main(arguments) == 0
        assert capsys.readouterr().out == expected

    assert cli.main(["keys", snapshot, "--prefix", "/none"]) == 0
    assert "no keys start with /none" in capsys.readouterr().err


def test_verify_does_not_warn_about_unused_space(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    make_snapshot(tmp_path / "a.db", {"/key": "value"})
    assert cli.main(["restore", str(tmp_path / "a.db"), "--data-dir", str(tmp_path / "m1"), "--quiet"]) == 0
    database = tmp_path / "m1" / "member" / "snap" / "db"
    os.truncate(database, 1 << 20)  # etcd reserves space at the end of the file

    assert cli.main(["verify", str(database), "--skip-hash-check"]) == 0
    assert " bytes " not in capsys.readouterr().err


def test_verify_accepts_several_snapshots(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    make_snapshot(tmp_path / "good.db", {"/key": "value"})
    (tmp_path / "bad.db").write_bytes((tmp_path / "good.db").read_bytes()[:-100])

    paths = [str(tmp_path / name) for name in ("missing.db", "bad.db", "good.db")]
    assert cli.main(["verify", *paths]) == 1
    printed = capsys.readouterr()
    assert "missing.db: No such file" in printed.err
    assert "bad.db is corrupt" in printed.err
    assert "verdict:       valid" in printed.out


def test_modules_in_pythonpath_do_not_replace_the_standard_library(archive: Path, tmp_path: Path) -> None:
    for module in ("argparse", "dataclasses"):
        (tmp_path / f"{module}.py").write_text("raise ImportError")
    python_path = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))

    done = run("verify", archive, env=environment(PYTHONPATH=python_path))

    assert done.returncode == 0, done.stderr


def test_values_of_a_prefix_reach_a_pipe_unchanged(tmp_path):
    make_snapshot(tmp_path / "a.db", {"/a": b"\xff\x00\x01", "/b": b"a\r\n"})
    command = [sys.executable, "-m", "dcos_etcd", "get", tmp_path / "a.db", "/", "--prefix", "--print-value-only"]

    assert subprocess.check_output(command) == b"\xff\x00\x01\na\r\n\n"

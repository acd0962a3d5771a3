from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from dcos_etcd._base.commit import find_commit
from dcos_etcd.cli._parsing.help import COMMANDS
from support.command_line import call_main


@pytest.mark.parametrize("command", ["", *COMMANDS])
def test_help_fits_80_columns(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    result = call_main(*command.split(), "--help")

    assert (result.returncode, result.stderr) == (0, "")
    assert max(map(len, result.stdout.splitlines())) <= 80


@pytest.mark.parametrize("command", COMMANDS)
def test_help_names_env_file_where_variables_apply(command: str) -> None:
    text = call_main(command, "--help").stdout

    assert text.count("\n  --env-file FILE ") == (command not in ("completion", "install-etcd"))


def test_help_is_the_same_where_colors_are_on(monkeypatch: pytest.MonkeyPatch) -> None:
    plain = call_main("backup", "--help").stdout
    monkeypatch.setenv("PYTHON_COLORS", "1")

    assert call_main("backup", "--help").stdout == plain


def test_help_explains_time_once() -> None:
    text = " ".join(call_main("diff", "--help").stdout.split())

    assert text.count("now for the newest recorded data") == 1


def test_usage_of_keys_has_the_prefix() -> None:
    assert call_main("keys", "--help").stdout.startswith("usage: dcos-etcdctl keys PATH [P] [flags]\n")


def test_the_program_alone_lists_its_commands() -> None:
    result = call_main()

    assert (result.returncode, result.stdout) == (2, "")
    assert set(COMMANDS) <= set(re.findall(r"[\w-]+", result.stderr))


def test_help_ends_with_the_commands() -> None:
    *_, last_group, pointer = call_main("--help").stdout.split("\n\n")

    assert last_group.endswith([*COMMANDS.values()][-1])
    assert pointer.count("\n") == 2
    assert "docs/index.md" in pointer


def test_help_reports_a_full_disk() -> None:
    with Path("/dev/full").open("w") as full:
        command, buffered = [sys.executable, "-m", "dcos_etcd", "--help"], {**os.environ, "PYTHONUNBUFFERED": ""}
        result = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, env=buffered, check=False)

    assert (result.returncode, result.stderr) == (1, "dcos-etcdctl: error: No space left on device\n")


def test_error_about_a_missing_argument_shows_the_usage() -> None:
    result = call_main("put-back")

    assert result.returncode == 2
    assert "hint: usage: dcos-etcdctl put-back PATH --prefix P [flags]; 'dcos-etcdctl put-back --help'" in result.stderr


def test_help_and_version_are_also_commands() -> None:
    assert call_main("help", "restore").stdout == call_main("restore", "--help").stdout
    assert call_main("help").stdout == call_main("--help").stdout
    assert call_main("version").stdout == call_main("--version").stdout


def test_prints_version() -> None:
    from dcos_etcd import __version__  # noqa: PLC0415 - loads the core

    commit = find_commit()

    assert call_main("--version").stdout == f"dcos-etcdctl {__version__}{f' (commit {commit})' if commit else ''}\n"

"""Tests the help and the hints for names and arguments that users guess."""

from __future__ import annotations

import traceback
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser, parse_command_line
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main


@pytest.mark.parametrize(
    ("line", "status", "hint"),
    [
        ("undo", 2, "'dcos-etcdctl revert'"),
        ("rollback", 2, "'dcos-etcdctl recover --undo'"),
        ("restore nightly --force", 2, "--replace"),
        ("prune repo/ --force", 2, "--yes"),
        ("backup a.db --encrypt", 2, "--recipient KEY"),
        ("revert", 2, "revert PATH [KIND [NAME ...]]"),
        ("backup nightly --endpoints http://127.0.0.1:1", 1, "ends with a slash"),
        ("backup repo/ s3://backups/two/", 2, "usage: dcos-etcdctl backup PATH [flags]; "),
        ("backup repo/ unix:///run/etcd.sock", 2, "did you mean --endpoints unix:///run/etcd.sock?"),
        ("backup repo/ --backup-every 1h", 2, "write --every DURATION"),
        ("restore repo latest", 2, "leave the word out for the newest data, with all recorded changes"),
        ("get repo /key 2h", 2, "did you mean --at 2h?"),
        ("list repo latest", 2, "usage: dcos-etcdctl list REPO [flags]; "),
        ("restore latest --data-dir out", 1, "a repository gives its newest data"),
        ("get /app/key", 2, "give its PATH before the KEY"),
        ("check perf", 1, "'etcdctl check perf'"),
        ("restore -", 1, "save the data to a file"),
        ("status -", 1, "save the data to a file"),
        ("verify -", 1, "save the data to a file"),
        ("keys -", 1, "save the data to a file"),
        ("get /missing/key nightly", 1, "swapped"),
        ("get /missing/ nightly --prefix", 1, "swapped"),
    ],
)
def test_a_guess_gets_a_hint(
    line: str, status: int, hint: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("nightly").touch()

    done = call_main(*line.split())

    assert done.returncode == status
    assert hint in done.stderr.partition("\nhint: ")[2], done.stderr
    assert "(while" not in done.stderr


def test_a_suggested_time_is_quoted() -> None:
    assert "hint: did you mean --at '2 hours ago'?" in call_main("restore", "repo", "2 hours ago").stderr


def test_the_json_of_get_is_no_failed_download(tmp_path: Path) -> None:
    make_snapshot(snapshot := tmp_path / "a.db", {"/a": "1"})
    (keys := tmp_path / "keys.json").write_text(call_main("get", snapshot, "/a", "--json").stdout)

    done = call_main("put-back", keys, "--prefix=/", "--endpoints=http://127.0.0.1:1", "--dry-run")

    assert done.returncode == 1
    assert "JSON can't be imported. Pass a backup that has these keys" in done.stderr


@pytest.mark.parametrize("flag", ["--backup-every", "--every"])
def test_record_takes_each_name_of_the_interval(flag: str) -> None:
    assert parse_command_line(["record", "repo/", flag, "2h"]).backup_every == 7200


def test_y_is_short_for_yes() -> None:
    for command in COMMANDS:
        actions = build_command_parser(command)._option_string_actions
        assert actions.get("-y") is actions.get("--yes")


def test_long_help_is_grouped() -> None:
    text = call_main("restore", "--help").stdout

    assert "\nflags for the new member:\n  --data-dir " in text
    assert text.count("\n  --data-dir ") == 1


def test_python_suggests_diagnose() -> None:
    with pytest.raises(AttributeError) as caught:
        dcos_etcd.diagnostic()

    assert traceback.format_exception(caught.value)[-1].endswith("Did you mean: 'diagnose'?\n")

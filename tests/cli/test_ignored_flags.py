"""A flag without effect gets a warning, and no hint leads to it."""

import re

import pytest

from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser, parse_command_line
from support.command_line import call_main


def list_required(command):
    words = [command]
    for action in build_command_parser(command)._actions:
        if action.required:
            words += [*action.option_strings[:1], next(iter(action.choices or "a"))]
    return words


def list_suggested(command, word):
    with pytest.raises(UsageError) as raised:
        parse_command_line([*list_required(command), word])
    return set(re.findall("--[a-z-]+", raised.value.hint)) - {"--help"}


@pytest.mark.parametrize("command", COMMANDS)
def test_each_ignored_flag_has_a_warning_and_is_never_suggested(command):
    words, ignored = list_required(command), build_command_parser(command).ignored_flags

    assert parse_command_line(words).warnings == []
    assert "--keepalive-time" in ignored
    for flag in set(ignored) - ({"--endpoints"} if command == "get" else set()):
        [warning] = parse_command_line([*words, f"{flag}=1"]).warnings
        assert warning.startswith(f"{flag} is ignored: '{command}' ")
    for typed in ("--discovery-srv", "--auth-jwt-token", *(f"{flag}x" for flag in ignored)):
        assert list_suggested(command, typed).isdisjoint(ignored)


@pytest.mark.parametrize(
    ("line", "ignored"),
    [
        ("--key=k --endpoints=a --insecure-transport=false keys a", "--endpoints --key --insecure-transport"),
        ("--key=k --endpoints=a --insecure-transport=false backup a", ""),
        ("log a --endpoints=a --cacert=c --user=u --password=p", "--password"),
        ("defrag --cluster", ""),
        ("defrag --cluster=false", "--cluster=false"),
    ],
)
def test_only_flags_without_effect_have_a_warning(line, ignored):
    assert [warning.split()[0] for warning in parse_command_line(line.split()).warnings] == ignored.split()


@pytest.mark.parametrize(
    ("command", "typed", "suggested"),
    [
        ("restore", "--time", "--at"),
        ("restore", "--timestamp", "--at"),
        ("restore", "--target", "--at --data-dir"),
        ("restore", "--clear", ""),
        ("restore", "http://127.0.0.1:1", ""),
        ("recover", "--time", "--at"),
        ("revert", "--time", "--to --since --until"),
        ("revert", "--at", "--to --since --until"),
        ("revert", "--delete-extra", "--delete-created"),
        ("revert", "--missing", "--deleted"),
        ("revert", "--revision", "--revisions"),
        ("recover", "--to", "--at"),
        ("put-back", "--to", "--at"),
        ("put-back", "--delete-created", "--delete-extra"),
        ("diff", "--at", "--at-a --at-b"),
        ("verify", "--read-all", "--all"),
        ("list", "--timeout", ""),
    ],
)
def test_a_hint_names_the_flags_for_the_purpose(command, typed, suggested):
    assert list_suggested(command, typed) == set(suggested.split())


def test_restore_says_that_timeout_is_ignored(archive, tmp_path):
    done = call_main("restore", archive, f"--data-dir={tmp_path}/data", "--timeout=1h")

    assert (done.returncode, "warning: --timeout is ignored" in done.stderr) == (0, True)


@pytest.mark.parametrize("flag", ["--yes", "-y"])
def test_restore_accepts_yes_without_any_effect(flag, archive, tmp_path):
    command = ["restore", archive, "--data-dir", tmp_path / "data", flag]

    assert call_main(*command, "--dry-run").returncode == 0
    assert not (tmp_path / "data").exists()
    first, second = call_main(*command), call_main(*command)

    assert (first.returncode, second.returncode) == (0, 1)
    assert "--yes" not in first.stderr
    assert "--replace" in second.stderr

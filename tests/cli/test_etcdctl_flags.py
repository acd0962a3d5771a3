"""Every flag of `etcdctl snapshot` and `etcdutl snapshot` is accepted, or gets advice of its own."""

from __future__ import annotations

import re
import subprocess

import pytest

from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.parser import parse_command_line
from support.etcd.releases import LINES, find_etcd

REFUSED = {"--hex", "--discovery-srv", "--discovery-srv-name", "--auth-jwt-token"}


def read_flags(program, *words):
    """Return each flag in a help text, with a value that fits it."""
    done = subprocess.run([program, *words], capture_output=True, text=True, check=False)
    found = re.findall(r"^ +(?:-\w, )?(--[a-z-]+)(\[=| {2}|\t|)", done.stdout + done.stderr, re.MULTILINE)
    return {flag: "true" if is_switch else "1s" if "time" in flag else "1" for flag, is_switch in found}


@pytest.mark.parametrize("release", LINES)
def test_snapshot_flags_are_accepted_or_explained(release):
    etcdctl, etcdutl = (find_etcd(release).etcd.with_name(name) for name in ("etcdctl", "etcdutl"))
    offline = [etcdctl] * (release < "3.6") + [etcdutl] * (release > "3.4")
    for program, command in [(etcdctl, "save"), *((one, name) for one in offline for name in ("status", "restore"))]:
        # etcdctl 3.7 lists its global flags with a command of their own.
        flags = read_flags(program, "snapshot", command, "--help") | read_flags(program, "options")
        assert flags.pop("--help")
        assert "--write-out" in flags
        for flag, value in (flags | {"--write-out": "json"}).items():
            words = ["snapshot", command, "a.db", f"{flag}={value}"]
            if flag in REFUSED:
                with pytest.raises(UsageError) as raised:
                    parse_command_line(words)
                assert "--help" not in raised.value.hint
            else:
                assert parse_command_line(words).is_etcdctl_command

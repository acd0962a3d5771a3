"""Tests the flags of `recover`, and programs that stand at the place of `ssh` but start no agent. Needs no root."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, run_program


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    make_snapshot(tmp_path / "etcd.db", {"key": "value"})
    return tmp_path / "etcd.db"


def write_program(path: Path, code: str) -> str:
    path.write_text(f"#!{sys.executable}\nimport json, os, sys\n{code}\n")
    path.chmod(0o755)
    return shlex.quote(str(path))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("", "the data for the recovery is missing"),
        ("etcd.db --resume", "PATH cannot be used with --resume"),
        ("--resume --undo", "--resume cannot be used with --undo"),
        ("etcd.db --from-member m1", "PATH cannot be used with --from-member"),
        ("--from-member m1 --at 5m", "--at needs a backup"),
        ("--undo --exclude-prefix /a", "--exclude-prefix cannot be used with --undo"),
        ("etcd.db --id 7", "--id needs --undo"),
        ("etcd.db --hosts m1,m2 --hosts m1", "m1 is listed twice"),
        ("etcd.db --hosts ,", "at least one host"),
        ("etcd.db --hosts m1 --without m1", "--without leaves no member"),
        ("etcd.db --hosts=-oProxyCommand=id", "is no host name"),
        ("etcd.db --hosts 'm1;id'", "is no host name"),
        ("etcd.db --hosts https://m1:2379", "is no host name"),
        ("etcd.db --hosts m1 --remote-command '\"'", "can't be split into words"),
    ],
)
def test_wrong_flags_start_no_program(tmp_path: Path, arguments: str, message: str) -> None:
    ssh = write_program(tmp_path / "ssh", "open(sys.argv[0] + '.ran', 'w')")

    result = call_main("recover", "--dry-run", *shlex.split(arguments), "--ssh", ssh)

    assert (result.returncode, message in result.stderr) == (2, True), result.stderr
    assert not (tmp_path / "ssh.ran").exists()


@pytest.mark.parametrize(("program", "has_options"), [("ssh", True), ("tsh", False)])
def test_only_ssh_gets_its_options(backup: Path, tmp_path: Path, program: str, *, has_options: bool) -> None:
    ssh = write_program(tmp_path / program, "json.dump(sys.argv[1:], open(sys.argv[0] + '.json', 'w'))")

    with pytest.raises(dcos_etcd.RecoveryError):
        dcos_etcd.plan_recovery(backup, hosts="core@m1", ssh=f"{ssh} -F 'a b'", remote_command="doas '/a b/ctl' $(id)")

    first, second, *options, host, command = json.loads((tmp_path / f"{program}.json").read_text())
    assert (first, second, host) == ("-F", "a b", "core@m1")
    assert command == "doas '/a b/ctl' '$(id)' agent"
    assert ({"-T", "-oBatchMode=yes", "--"} <= {*options}) if has_options else options == []


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("sys.exit(127)", "dcos-etcdctl is not installed there"),
        ("print('unknown command: agent', file=sys.stderr); sys.exit(2)", "(unknown command: agent); its dcos-etcdctl"),
        ('print(\'{"result": {"protocol": 99}}\', flush=True); sys.stdin.read()', "has another protocol"),
        ('print(\'{"result": {"protocol": 3, "is_root": false}}\', flush=True); sys.stdin.read()', "not run as root"),
        (
            'print(\'{"result": {"protocol": 3, "is_root": true}}\\n{"result": {}}\', flush=True); sys.stdin.read()',
            "can't be read",
        ),
        ("os.write(1, b'x' * (5 << 20)); sys.stdin.read()", "a line of more than 4 MiB"),
    ],
)
def test_program_that_is_no_agent(backup: Path, tmp_path: Path, code: str, message: str) -> None:
    program = write_program(tmp_path / "connect", f"sys.excepthook = lambda *_: 0\n{code}")

    result = call_main("recover", backup, "--hosts=m1", "--ssh", program, "--yes")

    *phases, line = result.stderr.splitlines()
    assert (result.returncode, result.stdout, phases) == (1, "", ["backup: reading", "m1: checking"])
    assert line.startswith("dcos-etcdctl: error: m1: ")
    assert message in line
    assert line.endswith("nothing was changed")


def test_an_unreachable_survivor_points_to_its_flag(tmp_path):
    done = call_main(
        "recover", "--dry-run", "--from-member=m11", "--ssh", write_program(tmp_path / "ssh", "sys.exit(255)")
    )

    assert (done.returncode, "Check --from-member m11, or list all --hosts" in done.stderr) == (1, True), done.stderr


def test_a_bug_in_the_agent_has_a_traceback_only_with_debug(backup, tmp_path):
    code = "from dcos_etcd._cluster import agent\nagent.Agent.on_hello = lambda *_, **__: 1 / 0\nagent.serve()"
    arguments = ["recover", backup, "--dry-run", "--hosts=m1", "--ssh", write_program(tmp_path / "ssh", code)]

    short, long = call_main(*arguments), call_main(*arguments, "--debug")

    assert short.returncode == long.returncode == 1
    assert "this is a bug in dcos-etcd: unexpected ZeroDivisionError" in short.stderr
    assert "Traceback" not in short.stderr
    assert "DEBUG [agent] Traceback" in long.stderr


def test_an_agent_starts_without_slow_modules() -> None:
    program = """
        import os, sys
        from dcos_etcd import cli
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        assert cli.main(["agent"]) == 0 and "dcos_etcd._cluster.agent" in sys.modules
        slow = {"dcos_etcd._commands.backup", "dcos_etcd.kubernetes", "asyncio", "http.client", "logging", "ssl"}
        sys.exit(sorted(slow & set(sys.modules)))
    """

    assert run_program(program).stderr == "[]\n"

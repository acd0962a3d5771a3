"""Tests of the completion scripts, run in the real shells."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.command_line import call_main, run_program
from support.needs import needs

COMPLETE = """
source "$1"; shift
COMP_WORDS=(dcos-etcdctl "$@")
COMP_CWORD=$#
COMP_LINE="${COMP_WORDS[*]}"
COMP_POINT=${#COMP_LINE}
complete -p dcos-etcdctl >/dev/null || exit 1
_shtab_dcos_etcdctl
printf '%s\\n' "${COMPREPLY[@]}"
"""


@pytest.fixture(scope="module")
def script(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("completion") / "dcos-etcdctl.bash"
    path.write_text(call_main("completion", "bash").stdout, encoding="utf-8")
    return path


def get_bash_completions(script: Path, *words: str, cwd: Path | None = None) -> set[str]:
    """Return the completions that bash offers for the last word."""
    command = ["bash", "--noprofile", "--norc", "-c", COMPLETE, "bash", str(script), *words]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True, cwd=cwd)
    assert result.stderr == ""
    return set(result.stdout.split())


@pytest.mark.parametrize(
    ("words", "offered"),
    [
        (["re"], {"record", "recover", "replace-member", "restore", "revert"}),
        (["di"], {"diagnostic", "diff"}),
        (["put"], {"put-back"}),
        (["stats", "--ht"], {"--html"}),
        (["restore", "--initial-cl"], {"--initial-cluster", "--initial-cluster-token"}),
        (["status", "-w", ""], {"table", "simple", "json"}),
        (["diagnostic", "--write-out", "j"], {"json"}),
        (["check", "--env"], {"--env-file"}),
        (["list", "--js"], {"--json"}),
        (["completion", "z"], {"zsh"}),
    ],
)
def test_bash_completes_commands_flags_and_choices(script: Path, words: list[str], offered: set[str]) -> None:
    assert get_bash_completions(script, *words) == offered


def test_bash_completes_all_commands_in_help(script: Path) -> None:
    listed = re.findall(r"(?m)^  ([a-z][a-z-]+)  +[a-z]", call_main("--help").stdout)

    assert get_bash_completions(script, "") == set(listed)


def test_bash_completes_file_and_directory_arguments(script: Path, tmp_path: Path) -> None:
    (tmp_path / "etcd.tar.gz").touch()
    (tmp_path / "etcd.d").mkdir()

    assert get_bash_completions(script, "verify", "et", cwd=tmp_path) == {"etcd.tar.gz", "etcd.d"}
    assert get_bash_completions(script, "restore", "etcd.tar.gz", "--data-dir", "et", cwd=tmp_path) == {"etcd.d"}
    assert get_bash_completions(script, "list", "et", cwd=tmp_path) == {"etcd.d"}
    assert get_bash_completions(script, "check", "--env-file", "etcd.t", cwd=tmp_path) == {"etcd.tar.gz"}
    assert get_bash_completions(script, "backup", "--cacert", "etcd.t", cwd=tmp_path) == {"etcd.tar.gz"}


@needs("programs")
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_shells_accept_the_syntax_of_their_scripts(shell: str, tmp_path: Path) -> None:
    script = call_main("completion", shell)
    path = tmp_path / "script"
    path.write_text(script.stdout, encoding="utf-8")

    assert (script.returncode, script.stderr) == (0, "")
    assert "back up a cluster" in script.stdout or shell == "bash"
    program = shutil.which(shell)
    if program is None:
        pytest.skip(f"{shell} is not on this machine")
    assert subprocess.run([program, "-n", path], capture_output=True, check=False).stderr == b""


def test_error_without_shtab_shows_install_command() -> None:
    program = "import sys; sys.modules['shtab'] = None; from dcos_etcd import cli; sys.exit(cli.main(sys.argv[1:]))"
    result = run_program(program, "completion", "bash")

    assert result.returncode == 1
    assert result.stderr == "dcos-etcdctl: error: completion needs shtab: pip install shtab\n"


def test_rejects_unknown_shells() -> None:
    assert call_main("completion", "csh").returncode == 2

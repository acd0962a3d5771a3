"""Runs `dcos-etcdctl` and Python code, and returns their output."""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from typing import Any
from unittest import mock

from dcos_etcd import cli
from support.forks import COMMAND_MODULES, forking_program
from support.paths import TESTS
from support.repeated_advice import find_repeated_advice
from support.stores.cloud_settings import isolate

OBEY_MODES = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
"""The start of a command that even as root can't read or write against the mode of a file."""


def has_crashed(output: str) -> bool:
    """Return whether the output of a command shows an unexpected exception."""
    return "this is a bug" in output or "Traceback" in output


def check_diagnostic(
    words: Sequence[str | os.PathLike[str]], done: subprocess.CompletedProcess[str]
) -> subprocess.CompletedProcess[str]:
    """Assert that a `diagnostic` which has failed does not advise itself. Return `done`, for any command."""
    if done.returncode != 1 or "diagnostic" not in words or not isinstance(done.stdout, str):
        return done
    if done.stdout.startswith("{"):
        findings = json.loads(done.stdout).get("findings", [])
        advice = [finding["advice"] for finding in findings if not finding.get("host")]
    else:
        advice = re.sub(r"(?m)^ *run on .*", "", done.stdout).split("\n\n")
    # The same command has another result on another machine, or with more rights.
    changes = ["on a master", "on your workstation", *(["as root"] if os.geteuid() or "setpriv" in words else [])]
    advice = [text for text in advice if not any(change in " ".join(text.split()) for change in changes)]
    arguments = [word for word in words[words.index("diagnostic") :] if word != "--json"]
    repeated = find_repeated_advice(arguments, advice)
    assert not repeated, f"{arguments} advises itself: {repeated}"
    return done


def run(*arguments: str | os.PathLike[str], **options: Any) -> subprocess.CompletedProcess[str]:
    """Run `dcos-etcdctl` in a separate process, as a shell does, and return its output and exit status.

    The process is a fork of a warm one, unless it has `options` that a fork can't take over.
    """
    can_fork = options.keys() <= {"cwd", "env", "input", "stdin"}
    command = [*(forking_program(COMMAND_MODULES) if can_fork else [sys.executable, "-m", "dcos_etcd"]), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, **options)
    return check_diagnostic(arguments, done)


def call_main(*arguments: str | os.PathLike[str], **variables: str) -> subprocess.CompletedProcess[str]:
    """Run `dcos-etcdctl` in this process, with additional environment variables. This is much faster than `run`."""
    stdout, stderr = (io.TextIOWrapper(io.BytesIO(), encoding="utf-8", errors="backslashreplace") for _ in range(2))
    changed_environment = mock.patch.dict(os.environ, environment(**variables), clear=True)
    with redirect_stdout(stdout), redirect_stderr(stderr), changed_environment:
        status = cli.main([os.fspath(argument) for argument in arguments])
    stdout.reconfigure(errors="surrogateescape")
    stdout.seek(0)
    stderr.seek(0)
    return check_diagnostic(arguments, subprocess.CompletedProcess(arguments, status, stdout.read(), stderr.read()))


def run_program(code: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    """Run Python code in a separate process. The code can import the modules of the tests."""
    command = [sys.executable, "-c", textwrap.dedent(code), *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, cwd=TESTS)


def environment(**variables: str) -> dict[str, str]:
    """Return the environment without the variables of etcdctl, and with the given variables."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")}
    return {**kept, **variables}


def cluster_flags(access: dict[str, Any]) -> list[str]:
    """Return the command-line flags for `Cluster.access`."""
    flags = [
        f"--endpoints={','.join(access['endpoints'])}",
        f"--dial-timeout={access['dial_timeout']}s",
        f"--command-timeout={access['command_timeout']}s",
    ]
    if tls := access["tls"]:
        flags += [f"--cacert={tls.cacert}", f"--cert={tls.cert}", f"--key={tls.key}"]
    if user := access["user"]:
        flags.append(f"--user={':'.join(user)}")
    return flags


def run_and_get_error_line(*arguments: str, **variables: str) -> str:
    """Runs `dcos-etcdctl` with only these settings for stores, and returns its error, which must be one line."""
    failed = run(*arguments, env={**isolate(environment()), **variables})
    assert failed.returncode != 0
    assert re.fullmatch(r"dcos-etcdctl: error: .*\n", failed.stderr), failed.stderr
    return failed.stderr

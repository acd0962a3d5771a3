"""Helpers for tests that diagnose real clusters and follow the advice."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

import dcos_etcd
from dcos_etcd import Diagnosis, Finding, _core
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd.models import DataDirInspection
from dcos_etcd.testing import Cluster
from support.etcd.gateway import connect
from support.paths import ROOT
from support.waiting import TIMEOUT, repeat_until

ALLOW_EARLY_RECONFIG = ["--strict-reconfig-check=false"]
"""Flags that let a cluster add members in its first seconds."""

LONG_TIMEOUTS: dict[str, Any] = {"dial_timeout": TIMEOUT, "command_timeout": TIMEOUT}
"""Timeouts for a call without `Cluster.access`, so that it succeeds on a busy machine."""

LONG_TIMEOUT_FLAGS = [f"--dial-timeout={TIMEOUT}s", f"--command-timeout={TIMEOUT}s"]

LONG_TIMEOUT_VARIABLES = {"ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT}s", "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT}s"}
"""The same timeouts for commands that a test must run as they are written."""

SLOW_READ = "slow-read"
"""Id of a finding that a busy machine can add to every diagnosis."""

TEMPORARY_ERRORS = (
    "deadline exceeded",
    "in sync with leader",
    "leader changed",
    "no answer",
    "no connection within",
    "no leader",
    "timed out",
    "unhealthy",
)
"""Errors during an election, a start, or another change of the members."""

ALREADY_DONE_ERRORS = ("member not found", "Peer URLs already exists", "can only promote a learner", "been compacted")
"""Errors of a repeated command. etcd can make a change although it reports a temporary error."""


def finding_ids(diagnosis: Diagnosis) -> list[tuple[str, str]]:
    """Returns severity and id of each finding, except of slow reads."""
    return [(finding.severity, finding.id) for finding in diagnosis.findings if finding.id != SLOW_READ]


def get_finding(diagnosis: Diagnosis, finding_id: str) -> Finding:
    """Returns the finding with this id; there must be exactly one."""
    [finding] = [finding for finding in diagnosis.findings if finding.id == finding_id]
    return finding


def diagnose_cluster(cluster: Cluster, **options: Any) -> Diagnosis:
    """Diagnoses a cluster through its first running member. Checks that `healthy` agrees with the findings."""
    options = {**cluster.access, "endpoints": cluster.endpoints[:1], **options}
    diagnosis = dcos_etcd.diagnose(**options)
    assert diagnosis.healthy is all(finding.severity != "critical" for finding in diagnosis.findings)
    return diagnosis


def diagnose_until(cluster: Cluster, is_expected: Callable[[Diagnosis], object], **options: Any) -> Diagnosis:
    """Repeats the diagnosis until it is as expected. Members need some heartbeats to notice lost and new peers."""
    return repeat_until(lambda: diagnose_cluster(cluster, **{"command_timeout": 5, **options}), is_expected)


def remove_wal(cluster: Cluster) -> None:
    """Restarts the only member without its WAL. etcd 3.4 and 3.5 then skip about 200 requests, and answer reads."""
    [member], client = cluster.members, connect(cluster)
    for _ in range(200):
        client.put(b"/skipped", b"")
    member.stop()
    shutil.rmtree(member.data_dir / "member/wal")
    member.start(wait=False)


def list_commands(advice: str) -> list[str]:
    """Returns the commands in an advice. Some are joined with `&&` in one line."""
    lines = [line.strip() for line in advice.splitlines() if line.startswith("  ")]
    return [command for line in lines for command in line.split(" && ")]


def list_recoveries(advice: str) -> list[str]:
    """Returns the `recover` commands in an advice."""
    return [command for command in list_commands(advice) if command.startswith("dcos-etcdctl recover ")]


def list_manual_commands(advice: str) -> list[str]:
    """Returns the commands of an advice for machines without SSH."""
    needs_ssh = re.compile("dcos-etcdctl (recover|replace-member|diagnostic --all-members)")
    return [command for command in list_commands(advice) if not needs_ssh.match(command)]


def run_until_accepted(run: Callable[[], CompletedProcess[str]]) -> str:
    """Runs a command, repeats it after temporary errors like an operator, and returns its output."""

    def is_final(done: CompletedProcess[str]) -> bool:
        return done.returncode == 0 or not any(text in done.stdout + done.stderr for text in TEMPORARY_ERRORS)

    if not is_final(done := run()):
        done = repeat_until(run, is_final)
        if any(text in done.stderr for text in ALREADY_DONE_ERRORS):
            return done.stdout
    assert done.returncode == 0, done
    return done.stdout


class Scenarios[T]:
    """Functions that break a cluster and follow the advice of its findings."""

    def __init__(self) -> None:
        self.functions: list[Callable[[T], None]] = []
        self.finding_ids: set[str] = set()

    def follows_advice_of(self, *finding_ids: str) -> Callable[[Callable[[T], None]], None]:
        """Returns a decorator that adds a scenario for these findings."""
        self.finding_ids.update(finding_ids)
        return self.functions.append


def inspect_data_dir(data_dir: Path) -> DataDirInspection:
    return run_quietly(DataDirInspection, _core.inspect_member_dir(str(data_dir), wal_dir=None, check_pages=True))


def list_core_finding_ids() -> set[str]:
    """Finds the ids in the Rust sources, so that a new finding also needs a scenario."""
    sources = "".join(path.read_text() for path in (ROOT / "src/commands/diagnose/rules").glob("*.rs"))
    return set(re.findall(r'(?:\.for_cluster|\.for_endpoint|=>) ?\([^"(]*?"([a-z]+(?:-[a-z]+)+)"', sources))

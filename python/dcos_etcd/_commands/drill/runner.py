"""Holds the arguments of a drill, and runs its slow steps."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._calls.risks import accept_option
from dcos_etcd._calls.tasks import StartableTask, run_task
from dcos_etcd.models._problems import make_problem, make_risk
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._servers.processes import run_in_thread

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd._calls.arguments import IdentityFiles, ProgressArgument, StrPath
    from dcos_etcd._calls.moments import Revision, Time
    from dcos_etcd.models import RestoreNeeds


@dataclass
class Drill:
    """One test restore: the arguments of `drill`, and the fields of its `DrillResult` so far.

    Its methods run all slow tasks, and block the calling thread. `AwaitingDrill` awaits them.
    """

    path: StrPath
    members: int = 3
    at: Time = None
    revision: Revision = None
    identity: IdentityFiles | _core.Identities = None
    progress: ProgressArgument = None
    skip_hash_check: bool = False
    encryption_config: StrPath | None = None
    accepted: Sequence[str] = ()
    problems: list[Problem] = field(default_factory=list[Problem])
    etcd_version: str | None = None
    needs: RestoreNeeds | None = None
    decrypted: int = 0
    decrypted_with: tuple[str, ...] = ()
    unproven: str | None = None
    unreadable: str | None = None
    """The failure if the data is intact, but the encryption configurations do not open it."""
    configs: dict[str, _core.KubernetesDecoder] = field(default_factory=dict[str, _core.KubernetesDecoder])
    """The content of `encryption_config`, by its path."""

    def warn(self, problem_id: str, message: str) -> None:
        self.problems.append(make_problem(problem_id, message))

    def doubt(self, code: str, message: str) -> None:
        """Add a risk, which fails the drill unless it is accepted."""
        self.problems.append((make_problem if code in self.accepted else make_risk)(code, message))

    def describe_risks(self) -> str | None:
        """Return the failure for the risks that are not accepted."""
        if not (risks := [problem for problem in self.problems if problem.severity == "risk"]):
            return None
        flags = accept_option(*(risk.id for risk in risks))
        return f"{'; '.join(risk.message for risk in risks)}. If this is intended, add {flags}"

    def read_config(self) -> None:
        """Read `encryption_config`, so that a wrong path ends the drill before any work."""
        if self.encryption_config is not None:
            self.configs = {str(self.encryption_config): _core.KubernetesDecoder(self.encryption_config)}

    async def run_task[R](self, task: StartableTask[R]) -> R:
        """Block the thread until the task has ended, and return its result."""
        return run_task(task)

    async def call[R](self, function: Callable[[], R]) -> R:
        """Block the thread until the function returns."""
        return function()


class AwaitingDrill(Drill):
    """Awaits the tasks of a test restore, so the event loop continues to run."""

    async def run_task[R](self, task: StartableTask[R]) -> R:
        return await task.run_async()

    async def call[R](self, function: Callable[[], R]) -> R:
        return await run_in_thread(function)

"""Asks a cluster at its client URLs, through the core."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import USER_FLAGS, Command, Need, UserFlags, using
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import BlockingTask, StartableTask, Task
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models._convert import build_model
from dcos_etcd.models.advice import (
    join,
    on_etcd,
)
lazy from dcos_etcd._cluster.examine import private
lazy from dcos_etcd._cluster.examine.sources import Answers, Details

if TYPE_CHECKING:
    from dcos_etcd._core_types import DiagnosisResult


@model(kw_only=False)
class DiagnosisTask[R](Task[R]):
    """A diagnosis of the core, and then the requests to the members that it has found only by an open peer port."""

    core_task: _core.StartableTask[DiagnosisResult]
    build_result: Callable[[DiagnosisResult], R]
    timeout: float

    def run(self) -> R:
        __tracebackhide__ = True
        return self._finish(StartableTask(self.core_task, lambda result: result).run())

    async def run_async(self) -> R:
        result = await StartableTask(self.core_task, lambda result: result).run_async()
        # The advice depends on the platform, and the search for that runs programs.
        return await BlockingTask(lambda: self._finish(result)).run_async()

    def _finish(self, result: DiagnosisResult) -> R:
        if _has_private(result):
            result = private.confirm(result, self.timeout)
        return self.build_result(result)


def _has_private(result: DiagnosisResult) -> bool:
    return any(finding.get("id") == "member-private" for finding in result["findings"])


def ask_cluster(
    access: ClusterAccess,
    expected: Iterable[str] = (),
    expect_flag: str = "",
    quota: int | None = None,
    *,
    compares_keys: bool = True,
) -> Answers:
    """Diagnose a cluster. The findings have no repairs. `quota` is from the settings of the first endpoint."""
    core_task = _core.diagnose_cluster(
        access=access,
        expected_members=list(expected),
        expect_flag=expect_flag,
        quota=quota,
        compares_keys=compares_keys,
    )
    return DiagnosisTask(core_task, to_answers, access.command_timeout).run()


def to_diagnosis(result: DiagnosisResult) -> Diagnosis:
    diagnosis = build_model(Diagnosis, _omit(result, "details", "lacks_root") | {"findings": ()})
    with using(choose_flags(result)):
        return replace(diagnosis, findings=tuple(map(_to_finding, result["findings"])))


def choose_flags(result: DiagnosisResult) -> UserFlags:
    """Return the flags of the advised commands, all of which need the role root."""
    flags = USER_FLAGS.get()
    return flags.with_user("root") if result.get("lacks_root") else flags


def _to_finding(fields: Mapping[str, Any]) -> Finding:
    """The core sends sentences, and commands that lack the flags of the user."""
    parts = (
        part
        if isinstance(part, str)
        else on_etcd(Command(part["program"], *part["arguments"], *map(Need, part["needs"])))
        for part in fields["advice"]
    )
    return replace(build_model(Finding, _omit(fields, "member_id")), steps=join(parts))


def _omit(values: Mapping[str, object], *names: str) -> dict[str, Any]:
    return {key: value for key, value in values.items() if key not in names}


def to_answers(result: DiagnosisResult) -> Answers:
    subjects = tuple(one["member_id"] for one in result["findings"])
    return Answers(to_diagnosis(result), build_model(tuple[Details, ...], result["details"]), subjects)

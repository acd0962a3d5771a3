"""Lets a function that plans and a function that acts share one list of arguments."""

from collections.abc import Callable
from dataclasses import replace
from types import GenericAlias
from typing import Any, Protocol
lazy import inspect

from dcos_etcd._calls.signatures import Described, list_defaults, read_signature
from dcos_etcd._calls.tasks import Task, make_blocking, task_factory
from dcos_etcd.models._problems import WithProblems, join_problems


class _Plan[R](Protocol):
    def apply(self) -> R: ...


class AppliedTask(Task[Any]):
    """A task that plans, and then that of the plan. Nobody has seen the plan, so the report gets its warnings."""

    def __init__(self, planning: Task[Any], progress: object, **options: object) -> None:
        self._planning, self._progress, self._options = planning, progress, options

    def run(self) -> object:
        plan = self._planning.run()
        return _join(plan, self._apply(plan).run())

    async def run_async(self) -> object:
        plan = await self._planning.run_async()
        return _join(plan, await self._apply(plan).run_async())

    def _apply(self, plan: Any) -> Task[Any]:  # noqa: ANN401 - see `_Plan`
        return task_factory(type(plan).apply)(plan, progress=self._progress, **self._options)


def _join(plan: WithProblems, report: Any) -> object:  # noqa: ANN401 - a dataclass with problems
    """The risks of the plan were accepted, or there would be no report."""
    planned = [replace(one, severity="note", fails=False) if one.severity == "risk" else one for one in plan.problems]
    return replace(report, problems=join_problems(planned, report.problems))


def apply_at_once[**P, R](
    plan: Callable[P, _Plan[R]], name: str, report: type[R], documentation: str
) -> Callable[P, R]:
    """Return a blocking function with the arguments of `plan`, which also applies the plan."""
    return derive(plan, AppliedTask, name, report, documentation)


def derive[**P, R](
    function: Callable[P, object],
    convert: Callable[[Any, Any], Task[R]],
    name: str,
    result: type[R],
    documentation: str,
) -> Callable[P, R]:
    """Return a blocking function with the arguments of another. `convert` gets the other's task, and `progress`."""

    def create(*args: P.args, **kwargs: P.kwargs) -> Task[R]:
        try:
            task = task_factory(function)(*args, **kwargs)
        except TypeError:
            check_call(args, kwargs)
            raise
        return convert(task, kwargs.get("progress"))

    def check_call(args: tuple[object, ...], kwargs: dict[str, object]) -> None:
        try:
            describe().bind_partial(*args, **kwargs)  # a misspelt name explains a missing argument, so it comes first
            describe().bind(*args, **kwargs)
        except TypeError as error:
            # Python would blame `function`, which the user has not called.
            raise TypeError(f"{name}() {error}") from None

    def describe() -> inspect.Signature:
        return read_signature(function).replace(return_annotation=GenericAlias(Task, result))

    create.__name__ = create.__qualname__ = name
    create.__module__, create.__doc__ = function.__module__, documentation
    vars(create).update(_defaults=list_defaults(function), _like=function)
    return make_blocking(Described(create, describe))

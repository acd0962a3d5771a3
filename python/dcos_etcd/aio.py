"""The functions of `dcos_etcd` as coroutines, for asyncio and compatible event loops such as uvloop.

    >>> import asyncio
    >>> from dcos_etcd import aio
    >>> report = asyncio.run(aio.backup("etcd.tar.gz", endpoints="http://127.0.0.1:2379"))

Each coroutine has the same arguments, results and exceptions as the function with the same name in `dcos_etcd`.
`await apply(plan)` does the same as `plan.apply()`, for a `PutBackPlan` and for a `RecoveryPlan`.

* The work starts when the coroutine is awaited. It runs on other threads, so the event loop continues to run. You can
  await several coroutines at the same time.
* To stop the work, cancel the task or use `asyncio.timeout` or `asyncio.wait_for`. `CancelledError` is raised when the
  work is cleaned up, which takes a fraction of a second. A cancelled backup or restore leaves either nothing or, if it
  was already complete, the whole result. A cancelled `put_back` keeps the changes that etcd has confirmed.
* A cancelled recovery never leaves etcd stopped: between the stop and the start, the cancellation waits.
* A cancelled `Repository.record` first saves the last changes, for at most a minute. If it can't, it raises
  `UnsavedChangesError` instead of `CancelledError`.
* `progress` is called on the thread of the event loop, in the context of the awaiting task. If it raises an exception,
  the work is cancelled and cleaned up, and the exception is raised from the `await`.
* After a `fork`, the parent and the child can both use this module, each with its own event loop. Work that was running
  continues only in the parent. The child can use plans, reports, and snapshots that no other thread was reading.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import closing, suppress
from functools import wraps
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar, cast, overload

from dcos_etcd import api, change_log, comparing, drilling, putting_back, recovering, repository
from dcos_etcd._calls.bridge import Bridge
from dcos_etcd._calls.tasks import run_task, task_factory
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd._commands.recover.job import make_async as _make_async_job

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from contextlib import AbstractAsyncContextManager
    from typing import ParamSpec

    from dcos_etcd._calls.arguments import IdentityFiles, ProgressArgument, StrPath
    from dcos_etcd._calls.moments import Revision, Time
    from dcos_etcd._calls.tasks import StartableTask
    from dcos_etcd._commands.recover.progress import ProgressArgument as RecoveryProgressArgument
    from dcos_etcd.models import DrillResult, PutBackReport, RecoveryReport

    P = ParamSpec("P")

__all__ = [
    "Repository",
    "apply",
    "backup",
    "compare",
    "diagnose",
    "log",
    "member_list",
    "plan_put_back",
    "plan_recovery",
    "plan_undo",
    "put_back",
    "restore",
    "resume_recovery",
    "status",
    "undo_recovery",
    "verify",
]

R = TypeVar("R")


def _make_async(blocking_function: Callable[P, R]) -> Callable[P, Coroutine[Any, Any, R]]:
    """Return a coroutine function with the arguments, the result and the documentation of a blocking function."""
    create_task = task_factory(blocking_function)

    @wraps(blocking_function)
    async def coroutine(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError(
                "no asyncio event loop is running: pass the coroutine to asyncio.run, or use the blocking function of "
                "dcos_etcd"
            ) from None
        return await _await_task(create_task(*args, **kwargs))

    coroutine.__module__ = __name__
    return coroutine


async def _await_task(task: StartableTask[R]) -> R:
    """Run a task without blocking the event loop.

    The task has ended when this coroutine returns or raises an exception, unless the coroutine is closed.
    """
    if sys.is_finalizing():
        return run_task(task)  # no other thread can wake the loop any more
    core_task = task.core_task
    with closing(Bridge(core_task)) as bridge, task.open_handler() as dispatch:
        try:
            core_task.start(pauses=False)
            is_running = True
            while is_running:
                is_running = core_task.is_running()
                while event := core_task.next_event(wait_briefly=False):
                    dispatch(*event)
                    await asyncio.sleep(0)
                if is_running:
                    await bridge.wait()
            return task.build_result(core_task.wait())
        except GeneratorExit:
            # Python raises `GeneratorExit` to close this coroutine. The coroutine can't await anything then. So it
            # cancels the task, but does not wait until the task has ended.
            core_task.cancel()
            raise
        except BaseException as error:
            core_task.cancel()
            while core_task.is_running() and not sys.is_finalizing():
                # A second cancellation does not end the wait: the task first deletes its temporary files.
                with suppress(asyncio.CancelledError):
                    await bridge.wait()
            task.abort(error)
            raise


backup: Final = _make_async(api.backup)
verify: Final = _make_async(api.verify)
status: Final = _make_async(api.status)
restore: Final = _make_async(api.restore)
diagnose: Final = _make_async(api.diagnose)
member_list: Final = _make_async(api.member_list)
log: Final = _make_async(change_log.log)
compare: Final = _make_async(comparing.compare)
put_back: Final = _make_async(putting_back.put_back)
plan_put_back: Final = _make_async(putting_back.plan_put_back)
plan_recovery: Final = _make_async_job(recovering.plan_recovery)
plan_undo: Final = _make_async_job(recovering.plan_undo)
resume_recovery: Final = _make_async_job(recovering.resume_recovery)
undo_recovery: Final = _make_async_job(recovering.undo_recovery)

_apply_put_back = _make_async(putting_back.PutBackPlan.apply)
_apply_recovery = _make_async_job(recovering.RecoveryPlan.apply)


class _Apply(Protocol):
    @overload
    async def __call__(self, plan: putting_back.PutBackPlan, *, progress: ProgressArgument = None) -> PutBackReport: ...
    @overload
    async def __call__(
        self, plan: recovering.RecoveryPlan, *, progress: RecoveryProgressArgument = None
    ) -> RecoveryReport: ...


@wraps(_apply_put_back)
async def _apply(*args: Any, **kwargs: Any) -> object:  # noqa: ANN401 - see `_Apply`
    __tracebackhide__ = True
    if isinstance(args[0] if args else kwargs.get("plan"), recovering.RecoveryPlan):
        return await _apply_recovery(*(args or [kwargs.pop("plan")]), **kwargs)
    return await _apply_put_back(*args, **kwargs)


apply: Final = cast("_Apply", _apply)


class _AwaitingDrill(Drill):
    """Awaits the tasks of a test restore, so the event loop continues to run."""

    async def run_task(self, task: StartableTask[R]) -> R:
        return await _await_task(task)

    async def start_cluster(self, cluster: AbstractAsyncContextManager[object]) -> None:
        await cluster.__aenter__()

    async def call(self, function: Callable[[], R]) -> R:
        return await asyncio.to_thread(function)


@wraps(drilling.drill_backup_and_store_result)
async def _drill(
    path: StrPath,
    *,
    members: int = 3,
    at: Time = None,
    revision: Revision = None,
    identity: IdentityFiles = None,
    skip_hash_check: bool = False,
    progress: ProgressArgument = None,
) -> DrillResult:
    return await drilling.run_drill(_AwaitingDrill(path, members, at, revision, identity, progress, skip_hash_check))


class Repository(repository.RepositoryPath):
    """A directory or a bucket with all backups of a cluster, with coroutines as methods."""

    __slots__ = ()

    backup: Final = repository.as_method(backup, repository.BACKUP_DOCUMENTATION)
    record: Final = repository.as_method(_make_async(repository.record_changes_and_back_up_regularly))
    list: Final = repository.as_method(_make_async(repository.list_backups))
    check: Final = repository.as_method(_make_async(repository.check_backups))
    prune: Final = repository.as_method(_make_async(repository.prune_backups))
    log: Final = repository.as_method(log, repository.LOG_DOCUMENTATION)
    drill: Final = repository.as_method(_drill)
    restore: Final = repository.as_method(restore, repository.RESTORE_DOCUMENTATION)

    # A released name, which programs may still use.
    archive: Final = record

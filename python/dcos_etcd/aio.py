"""The functions of `dcos_etcd` as coroutines, for asyncio and compatible event loops such as uvloop.

    >>> import asyncio
    >>> from dcos_etcd import aio
    >>> report = asyncio.run(aio.backup("etcd.tar.gz", endpoints="http://127.0.0.1:2379"))

Each coroutine has the same arguments, results and exceptions as the function with the same name in `dcos_etcd`.
`await apply(plan)` does the same as `plan.apply()`, for each kind of plan.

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
* Callbacks whose names begin with `on_`, such as `on_report`, can be `async def`. Each call is awaited on the event
  loop before the next one. `progress` must be a plain function.
* After a `fork`, the parent and the child can both use this module, each with its own event loop. Work that was running
  continues only in the parent. The child can use plans, reports, and snapshots that no other thread was reading.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, Final, Protocol, cast, overload

import dcos_etcd
from dcos_etcd._base.errors import present
from dcos_etcd._calls.arguments import ProgressArgument
from dcos_etcd._calls.callbacks import wrap_callbacks
from dcos_etcd._calls.defaults import applying_settings
from dcos_etcd._calls.results import log_warnings
from dcos_etcd._calls.signatures import blame_argument
from dcos_etcd._calls.tasks import task_factory
from dcos_etcd._cluster.defrag import api as defragmenting
from dcos_etcd._commands import ping as pinging
from dcos_etcd._commands import repository
from dcos_etcd._commands.check import check_backups
from dcos_etcd._commands.prune import prune_backups
from dcos_etcd._commands.record import record_changes_and_back_up_regularly
from dcos_etcd.exceptions import EtcdError
lazy from dcos_etcd._cluster.fleet.progress import ProgressArgument as RecoveryProgressArgument
lazy from dcos_etcd.models import BackupReport, PutBackReport, RecoveryReport, ReplacementReport, RevertReport

__all__ = [
    "Repository",
    "apply",
    "backup",
    "check",
    "compare",
    "copy",
    "defrag",
    "diagnose",
    "diagnose_all_members",
    "diagnose_member",
    "drill",
    "export",
    "files",
    "install_etcd",
    "log",
    "member_list",
    "ping",
    "plan_backup",
    "plan_put_back",
    "plan_recovery",
    "plan_replacement",
    "plan_resume",
    "plan_revert",
    "plan_undo",
    "put_back",
    "replace_member",
    "restore",
    "resume_recovery",
    "revert",
    "status",
    "undo_recovery",
    "verify",
]


def _make_async[**P, R](blocking_function: Callable[P, R]) -> Callable[P, Coroutine[Any, Any, R]]:
    """Return a coroutine function with the arguments, the result and the documentation of a blocking function."""
    create_task = task_factory(blocking_function)

    @wraps(blocking_function)
    async def coroutine(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError(
                "no asyncio event loop is running: pass the coroutine to asyncio.run, or use the blocking function of "
                "dcos_etcd"
            ) from None
        try:
            with applying_settings(create_task, args, kwargs, is_inner=False) as (listed, completed):
                result = await wrap_callbacks(create_task, loop)(*listed, **completed).run_async()
        except (EtcdError, OSError) as error:
            present(error)
            raise  # this adds no frame, and a notebook would show the last one
        except (TypeError, AttributeError) as error:
            blame_argument(error, create_task, args, kwargs)
            raise
        log_warnings(result)
        return result

    coroutine.__module__ = __name__
    return coroutine


backup: Final = _make_async(dcos_etcd.backup)
plan_backup: Final = _make_async(dcos_etcd.plan_backup)
check: Final = _make_async(dcos_etcd.check)
copy: Final = _make_async(dcos_etcd.copy)
verify: Final = _make_async(dcos_etcd.verify)
status: Final = _make_async(dcos_etcd.status)
restore: Final = _make_async(dcos_etcd.restore)
export: Final = _make_async(dcos_etcd.export)
files: Final = _make_async(dcos_etcd.files)
install_etcd: Final = _make_async(dcos_etcd.install_etcd)
defrag: Final = _make_async(defragmenting.defrag)
diagnose: Final = _make_async(dcos_etcd.diagnose)
diagnose_all_members: Final = _make_async(dcos_etcd.diagnose_all_members)
diagnose_member: Final = _make_async(dcos_etcd.diagnose_member)
drill: Final = _make_async(dcos_etcd.drill)
ping: Final = _make_async(pinging.ping)
member_list: Final = _make_async(dcos_etcd.member_list)
log: Final = _make_async(dcos_etcd.log)
compare: Final = _make_async(dcos_etcd.compare)
put_back: Final = _make_async(dcos_etcd.put_back)
plan_put_back: Final = _make_async(dcos_etcd.plan_put_back)
plan_recovery: Final = _make_async(dcos_etcd.plan_recovery)
plan_replacement: Final = _make_async(dcos_etcd.plan_replacement)
plan_revert: Final = _make_async(dcos_etcd.plan_revert)
replace_member: Final = _make_async(dcos_etcd.replace_member)
revert: Final = _make_async(dcos_etcd.revert)
plan_resume: Final = _make_async(dcos_etcd.plan_resume)
plan_undo: Final = _make_async(dcos_etcd.plan_undo)
resume_recovery: Final = _make_async(dcos_etcd.resume_recovery)
undo_recovery: Final = _make_async(dcos_etcd.undo_recovery)

_apply_put_back = _make_async(dcos_etcd.PutBackPlan.apply)
_APPLY_OTHERS: dict[type, Callable[..., Coroutine[Any, Any, object]]] = {
    dcos_etcd.BackupPlan: _make_async(dcos_etcd.BackupPlan.apply),
    dcos_etcd.RecoveryPlan: _make_async(dcos_etcd.RecoveryPlan.apply),
    dcos_etcd.ReplacementPlan: _make_async(dcos_etcd.ReplacementPlan.apply),
    dcos_etcd.RevertPlan: _make_async(dcos_etcd.RevertPlan.apply),
}


class _Apply(Protocol):
    @overload
    async def __call__(self, plan: dcos_etcd.PutBackPlan, *, progress: ProgressArgument = None) -> PutBackReport: ...
    @overload
    async def __call__(
        self, plan: dcos_etcd.RecoveryPlan, *, progress: RecoveryProgressArgument = None
    ) -> RecoveryReport: ...
    @overload
    async def __call__(
        self, plan: dcos_etcd.ReplacementPlan, *, progress: RecoveryProgressArgument = None
    ) -> ReplacementReport: ...
    @overload
    async def __call__(self, plan: dcos_etcd.RevertPlan, *, progress: ProgressArgument = None) -> RevertReport: ...
    @overload
    async def __call__(self, plan: dcos_etcd.BackupPlan, *, progress: ProgressArgument = None) -> BackupReport: ...


@wraps(_apply_put_back)
async def _apply(*args: Any, **kwargs: Any) -> object:  # noqa: ANN401 - see `_Apply`
    __tracebackhide__ = True
    if apply_other := _APPLY_OTHERS.get(type(args[0] if args else kwargs.get("plan"))):
        return await apply_other(*(args or [kwargs.pop("plan")]), **kwargs)
    return await _apply_put_back(*args, **kwargs)


apply: Final = cast("_Apply", _apply)


class Repository(repository.RepositoryPath):
    """A directory or a bucket with all backups of a cluster, with coroutines as methods."""

    __slots__ = ()

    backup: Final = repository.as_method(lambda: backup, repository.BACKUP_DOCUMENTATION)
    plan_backup: Final = repository.as_method(lambda: plan_backup, repository.PLAN_DOCUMENTATION)
    record: Final = repository.as_method(lambda: _make_async(record_changes_and_back_up_regularly))
    list: Final = repository.as_method(lambda: _make_async(repository.list_backups))
    check: Final = repository.as_method(lambda: _make_async(check_backups))
    verify: Final = repository.as_method(lambda: _make_async(repository.verify_backups))
    prune: Final = repository.as_method(lambda: _make_async(prune_backups))
    pin: Final = repository.as_method(lambda: _make_async(repository.pin_backup))
    unpin: Final = repository.as_method(lambda: _make_async(repository.unpin_backup))
    log: Final = repository.as_method(lambda: log, repository.LOG_DOCUMENTATION)
    drill: Final = repository.as_method(lambda: drill, repository.DRILL_DOCUMENTATION)
    files: Final = repository.as_method(lambda: files, repository.FILES_DOCUMENTATION)
    restore: Final = repository.as_method(lambda: restore, repository.RESTORE_DOCUMENTATION)

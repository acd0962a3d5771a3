"""Checks that a repository has recent good backups."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Unpack

from dcos_etcd import _core
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.arguments import (
    Duration,
    IdentityFiles,
    StrPath,
    core_path,
    core_store,
    read_identities,
    to_list,
    to_seconds,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Checks
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import (
    FollowedTask,
    StartableTask,
    Task,
    make_blocking,
    model_task,
)
from dcos_etcd._commands.retention import MAX_AGE
from dcos_etcd.models import RepositoryCheck
lazy from dcos_etcd._commands.metrics import write_metrics


class _Options(Checks, closed=True): ...


@make_blocking
@takes(_Options)
def check_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    identity: IdentityFiles = None,
    read_all: bool = False,
    accept: str | Iterable[str] = (),
    accept_reset: str | None = None,
    **options: Unpack[_Options],
) -> Task[RepositoryCheck]:
    """Check the age of the backups, the results of test restores, and whether changes are recorded and whole.

    The data in our own backups is not read. `RepositoryCheck.not_checked` names what the result does not cover.

    Args:
        identity: As in `list`. If it does not open the newest backup, that is an alert.
        read_all: As in `list`.
        accept: The name that an alert or a warning gives, or several. That problem is no longer reported, unless it
            comes back. This stores a mark, and deletes nothing. After an accepted `cluster-reset`, `prune` can delete
            the backups before it.
        accept_reset: One more name for `accept`.
        **options: The shared options.
    """
    identities = read_identities(identity)
    accepting = accept_task(
        path, [*to_list(accept), *to_list(accept_reset or ())], identity=identities, read_all=read_all
    )
    max_age, textfile = MAX_AGE if options["max_age"] is None else options["max_age"], options["textfile"]
    checking = check_task(path, max_age, options["max_drill_age"], identity=identities, read_all=read_all)

    async def work(run: Runner) -> RepositoryCheck:
        await run(accepting)
        return replace(await run(checking), strict=bool(options["strict"]))

    task = Steps(work)
    if textfile is None:
        return task
    return FollowedTask(task, partial(write_metrics, clean_local_path("textfile", textfile), core_path(path)))


def accept_task(
    path: StrPath,
    names: str | Iterable[str],
    *,
    identity: IdentityFiles | _core.Identities,
    read_all: bool,
    dry_run: bool = False,
) -> StartableTask[list[str]]:
    """Return the task that accepts dangers. Its result has the names that were not accepted before."""
    identities = read_identities(identity)
    core_task = _core.accept_dangers(
        core_path(path), to_list(names), identities=identities, read_all=read_all, dry_run=dry_run
    )
    return StartableTask(core_task, list)


def check_task(
    path: StrPath | _core.Store,
    max_age: Duration | None,
    max_drill_age: Duration | None,
    *,
    identity: IdentityFiles | _core.Identities = None,
    read_all: bool = False,
    running_age: int = 0,
) -> StartableTask[RepositoryCheck]:
    """Return the check. For `running_age` seconds, an archive without a manifest counts as a running backup."""
    core_task = _core.check_repository(
        core_store(path),
        identities=read_identities(identity),
        read_all=read_all,
        running_age=running_age,
        **to_max_ages(max_age, max_drill_age),
    )
    return model_task(RepositoryCheck, core_task)


def to_max_ages(max_age: Duration | None, max_drill_age: Duration | None) -> dict[str, int | None]:
    """Return both arguments for the core, in seconds."""
    ages = {"max_age": max_age, "max_drill_age": max_drill_age}
    return {name: None if age is None else int(to_seconds(name, age)) for name, age in ages.items()}

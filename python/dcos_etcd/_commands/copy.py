"""Keeps a second repository up to date, as a job of its own."""

import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Unpack

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import list_some
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._base.settings import Settings, find_settings
from dcos_etcd._base.variables import replace_store
from dcos_etcd._calls.arguments import Duration, IdentityFiles, ProgressArgument, StrPath, core_path, list_identities
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import JobOptions
from dcos_etcd._calls.risks import accept_option, read_accepted
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import StartableTask, Task, make_blocking, task_factory
from dcos_etcd._commands.job.failures import noting_failure
from dcos_etcd._commands.job.plan import check_steps
from dcos_etcd._commands.job.schedule import check_schedule, schedule
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.retention import MAX_AGE, to_rules
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import CopyReport, FailedStep, JobReport, Problem
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import add_problems, make_problem, make_problems
lazy from dcos_etcd._commands.drill.api import drill


class _Options(JobOptions, closed=True): ...


@make_blocking
@takes(_Options)
def copy(
    path: StrPath,
    destination: StrPath,
    *,
    from_env: Mapping[str, str] | None = None,
    drill: bool = False,
    identity: IdentityFiles = None,
    encryption_config: StrPath | None = None,
    accept: str | Iterable[str] = (),
    allow_other_cluster: bool = False,
    every: Duration | None = None,
    dry_run: bool = False,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[JobReport]:
    """Bring a second repository up to date, prune it, and check it.

    >>> _ = dcos_etcd.backup("original/", endpoints="http://127.0.0.1:2379")
    >>> report = dcos_etcd.copy("original/", "second/", keep_daily=14)
    >>> report.ok, len(report.copy.backups)
    (True, 1)

    The original is only read, and no private key is needed. Each file is checked against its stored hash, and appears
    only when it is complete. A file of the copy is replaced only if it is cut short or corrupt, and is never deleted
    because the original lacks it. If the original was wiped, or has got a backup with a false time, the copy is not
    pruned until you accept the warning `original-tampered` there.

    Only a repository that is marked as a copy is pruned. An empty `destination` is marked, unless `path` is a copy.
    Backups that no `keep_` argument would keep are not copied. Without any, all are copied, and nothing is deleted. The
    age is checked only with `every`, or with one of the arguments from `keep_last` to `on_report`.

    Args:
        path: The original repository.
        destination: The copy, which is created if it does not exist. Unless it is a `Repository` with a
            file, its store uses the variables of this process.
        from_env: The variables for the store of the original, such as `{"AWS_PROFILE": "production"}`. It then gets no
            other key or endpoint. `None` gives it the settings of a `Repository`, or else those of this process.
        drill: Also test a restore of the newest data in the copy. Encrypted data needs `identity`.
        identity: The file with the private key, for `drill`.
        encryption_config: As in `drill`.
        accept: As in `drill`. `drill-skipped` also lets a run pass whose encrypted data can't be tested.
        allow_other_cluster: Write to a copy whose backups are of a cluster with other members. Pass it once after a
            rebuild.
        every: Repeat the job with this interval, as in `backup`.
        dry_run: Write nothing. The report has only `JobReport.copy`, with what would be copied.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        JobError: The copy is not whole, a later step has failed, or there is an alert or a warning that fails the run.
        EtcdError: The original has no backup, or the destination belongs to another cluster.
    """
    job = JobSettings.read(options)
    if from_env is None:
        variables = (find_settings(path) or Settings()).without_outer_store().environment
    else:
        variables = replace_store(os.environ, _check_variables(from_env))
    proof = DrillSettings(list_identities(identity), encryption_config, read_accepted(accept)) if drill else None
    step = CopyJob(path, destination, lambda: variables, job, proof, progress, bool(allow_other_cluster))
    return step.to_task(every, dry_run=dry_run)


def _check_variables(variables: object) -> dict[str, str]:
    """No message quotes a value, because it can be a secret."""
    items = variables.items() if hasattr(variables, "items") else None
    if items is None or not all(isinstance(name, str) and isinstance(value, str) for name, value in items):
        raise InvalidArgumentError('from_env: pass a dictionary of strings, such as {"AWS_PROFILE": "production"}')
    return dict(items)


@model(kw_only=False)
class DrillSettings:
    """The arguments for the drill of a copy."""

    identity: list[str]
    encryption_config: StrPath | None
    accepted: list[str]


@model(kw_only=False)
class CopyJob:
    """The first step of a job that copies. `read_variables` returns the environment for the original's store."""

    original: StrPath
    path: StrPath
    read_variables: Callable[[], dict[str, str]]
    job: JobSettings
    drill: DrillSettings | None
    progress: ProgressArgument
    allow_other_cluster: bool

    def to_task(
        self,
        every: Duration | None,
        *,
        dry_run: bool,
        before_retry: Callable[[], CopyJob | Problem | None] = lambda: None,
    ) -> Task[JobReport]:
        """Check the arguments, and return the whole job."""
        # The interval of a copy says nothing about that of the backups.
        job = self.job if every is None or self.job.max_age is not None else self.job._replace(max_age=MAX_AGE)
        step = replace(self, original=clean_repository_path(self.original), path=clean_repository_path(self.path))
        check_schedule(step.path, job, every)
        return Steps(step._plan) if dry_run else schedule(step, job, every, before_retry, "copy")

    def read_warnings(self) -> tuple[Problem, ...]:
        return ()

    def open_source(self) -> _core.Store:
        return _core.Store(core_path(self.original), self.read_variables())

    def save(self, target: StrPath) -> Task[JobReport]:
        """Return the task that copies and drills, without the other steps of the job."""
        return Steps(partial(self._update, os.fspath(target)))

    async def _plan(self, run: Runner) -> JobReport:
        path = os.fspath(self.path)
        await check_steps(path, self.job, run)
        return JobReport(copy=await self._transfer(path, run, dry_run=True))

    async def _transfer(self, path: str, run: Runner, *, dry_run: bool) -> CopyReport:
        core_task = _core.copy_repository(
            self.open_source(),
            _core.Store(core_path(path)),
            to_rules(self.job.retention),
            dry_run=dry_run,
            allow_other_cluster=self.allow_other_cluster,
        )
        fields = {"original": self.original, "path": path, "dry_run": dry_run}
        return await run(StartableTask(core_task, lambda found: build_model(CopyReport, found | fields), self.progress))

    async def _update(self, path: str, run: Runner) -> JobReport:
        copied, drilled = await self._transfer(path, run, dry_run=False), None
        failures = [FailedStep(step="copy", message=list_some(copied.missed, limit=3))] if copied.missed else []
        if self.drill is not None and copied.encrypted and not self.drill.identity:
            message = f"{switch('drill')} has tested nothing, because the data is encrypted: pass {option('identity')}"
            if "drill-skipped" in self.drill.accepted:
                copied = add_problems(copied, [make_problem("drill-incomplete", message)])
            else:
                failures.append(FailedStep(step="drill", message=f"{message}, or {accept_option('drill-skipped')}"))
        elif self.drill is not None:
            identity, config = self.drill.identity or None, self.drill.encryption_config
            with noting_failure("drill", failures):
                drilled = await run(
                    task_factory(drill)(
                        path,
                        identity=identity,
                        encryption_config=config,
                        accept=self.drill.accepted,
                        progress=self.progress,
                    )
                )
                copied = add_problems(copied, make_problems("drill-incomplete", drilled._omit_risks()))
                if drilled.failure:
                    failures.append(FailedStep(step="drill", message=f"{drilled.tested_data}: {drilled.failure}"))
        return JobReport(copy=copied, drill=drilled, failed_steps=tuple(failures))

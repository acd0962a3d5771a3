"""Saves a snapshot of a cluster, or plans that backup."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import field, replace
from functools import cache, partial
from typing import TYPE_CHECKING, Literal, NamedTuple, TypedDict, Unpack, cast

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_bytes, format_count
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd._base.paths import resolve_path
from dcos_etcd._base.settings import SETTINGS, VISIT, Settings, setting, using_settings
from dcos_etcd._base.variables import is_store_variable
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    Duration,
    ProgressArgument,
    StrPath,
    core_path,
    is_repository,
    list_includes,
    to_rate,
    to_seconds,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Connection, Containers, JobOptions, Saving
from dcos_etcd._calls.plans import derive
from dcos_etcd._calls.recipients import read_recipients
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.risks import accept_option, read_accepted
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import StartableTask, Task, make_blocking
from dcos_etcd._calls.urls import is_bare_url, locate_repository, locate_url
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.route import Route
from dcos_etcd.exceptions import JobError
from dcos_etcd.models import BackupReport, Problem, SkippedEndpoint
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import WithNamedWarnings, add_problems, make_problem, make_problems, read_problems
lazy from dcos_etcd._commands.job import plan
lazy from dcos_etcd._commands.job.schedule import check_schedule, monitor, schedule
lazy from dcos_etcd._commands.job.upkeep import Upkeep
lazy from dcos_etcd.models import FailedStep, JobReport

if TYPE_CHECKING:
    from dcos_etcd._core_types import BackupPlan as CorePlan


class _Options(Connection, Containers, Saving, JobOptions, closed=True): ...


@make_blocking
@takes(_Options)
def backup(
    path: StrPath,
    *,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    kind: Literal["tar.zst", "tar.gz", "tar", "db"] | None = None,
    pin: str | None = None,
    accept: str | Iterable[str] = (),
    every: Duration | None = None,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[BackupReport]:
    """Save a snapshot of a cluster to a verified file.

    >>> report = dcos_etcd.backup("etcd.tar.gz", endpoints="http://127.0.0.1:2379")
    >>> print(report.path, report.revision)
    etcd.tar.gz 6

    The archive gets its name only when it is complete and synced to disk. If the backup fails, there is no archive. If
    a signal or a `progress` callback raises an exception after the archive is complete, the archive is kept. The
    exception then has a note (`__notes__`) that says so.

    After a backup into a repository, the repository is checked, unless the key can only write. If the cluster may not
    come back from it, for example after a wipe, the backup is kept, and `JobError` is raised.

    `every`, and each argument from `keep_last` to `on_report`, turns the backup into a *job*, which needs a repository.
    Before the check, the job reads the archive back, and prunes if the backup is good and a `keep_` argument is set. It
    sends one result for all steps to the metrics, `ping_url` and `on_report`, even if the backup has failed. `ping_url`
    alone also works for a single file, and then reports only the backup. It does not change where the backup goes.

    For a dry run, call `plan_backup` with the same arguments.

    Args:
        path: The new file, which must not exist. The extension decides what it contains: `.tar.zst`, `.tar.gz` and
            `.tar` are archives, and `.db` is a snapshot like that of `etcdctl`. Any other name gets an archive with
            gzip, or with zstd if it ends with `.zst`. In a repository, a name is chosen.
        endpoints: The members. The first healthy one is used, and the next one if the download breaks off. Without a
            quorum, the most up-to-date one is used.
        user: Name and password. The user needs the role root.
        kind: The format of the file, whatever its extension is.
        pin: A reason to keep this backup, such as `"before the upgrade"`. See `Repository.pin`.
        accept: `no-quorum` or `data-doubtful`: a single file counts as a success, even if its member has no quorum,
            or has the alarm CORRUPT.
        every: Repeat the job with this interval, such as `"1h"`, until Ctrl-C, a cancellation or an exception of a
            callback ends the call. A failed backup is repeated earlier, and raises no exception. The default of
            `max_age` is then two intervals, and at least an hour.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        ArchiveExistsError: `path` already exists.
        JobError: The backup is saved in a repository, but its member had no quorum, a step has failed, or there is an
            alert or a warning that fails the run. A single file raises it for such a member too, and if a path of
            `include` is not saved.
        SnapshotTransferError: The connection ended too early, or the SHA-256 of the received data is wrong.
        StalledError: The server stopped sending data.

    Warns:
        SnapshotWarning: A key in `recipients_file` can't encrypt, and was skipped. Or `path` is `"-"`, which names a
            file here.
    """
    if path == "-":
        message = '"-" is a file here, and standard output only for the command; write "./-", or another name'
        issue_problems([make_problem("file-name", message)])
    access = ClusterAccess.read(endpoints, options)
    route = Route(access, options)
    options["include"] = list_includes(options["include"])

    @cache
    def read_options() -> SaveOptions:
        saving = SaveOptions.read(options, kind=kind, pin=pin)
        issue_problems(warning for warning in saving.warnings if not warning.fails)
        return saving

    job = JobSettings.read(options)
    return BackupTask(path, lambda: route, read_options, job, every, progress, read_accepted(accept))


class CoreOptions(TypedDict):
    """The arguments that the core takes for a backup and for its plan."""

    stall_timeout: float
    max_rate: int | None
    kind: str | None
    recipients: list[str]
    no_encryption: bool
    include: list[str]
    allow_other_cluster: bool
    pin: str | None


class SaveOptions(NamedTuple):
    """The checked arguments that say how a backup is saved, and the warnings about them."""

    core: CoreOptions
    warnings: tuple[Problem, ...]

    @classmethod
    def read(cls, options: Saving, *, kind: str | None = None, pin: str | None = None) -> SaveOptions:
        """Check the arguments, and read the public keys."""
        settings = SETTINGS.get()
        settings.check(lambda name: is_store_variable(name) or name == "ETCDCTL_ENDPOINTS")  # a wrong place
        keys, warnings = read_recipients(options)
        faults = dict.fromkeys(f"{fault.message}; {fault.hint}" for fault in settings.faults)
        warnings += make_problems("settings-rejected", faults)
        core: CoreOptions = {
            "stall_timeout": to_seconds("stall_timeout", options["stall_timeout"]),
            "max_rate": to_rate(options["max_rate"]),
            "kind": kind,
            "recipients": keys,
            "no_encryption": options["no_encryption"],
            "include": list_includes(options["include"]),
            "allow_other_cluster": options["allow_other_cluster"],
            "pin": pin,
        }
        return cls(core, tuple(warnings))


@model(kw_only=False)
class BackupTask(Task[BackupReport]):
    """A call of `backup`, or its command, that was not started yet, and can be planned instead.

    Attributes:
        find_route: Finds the members before each backup, because a container can have been replaced.
        read_options: Returns the same options in each call.
        before_retry: Reads the settings of a service again; see `schedule`.
        settings: Those of the call, for a plan that is applied later.
    """

    path: StrPath
    find_route: Callable[[], Route]
    read_options: Callable[[], SaveOptions]
    job: JobSettings
    every: Duration | None
    progress: ProgressArgument
    accepted: Sequence[str] = ()
    before_retry: Callable[[], BackupTask | Problem | None] = lambda: None
    settings: Settings = field(default_factory=SETTINGS.get)

    def run(self) -> BackupReport:
        __tracebackhide__ = True
        return Steps(self._work).run()

    async def run_async(self) -> BackupReport:
        return await Steps(self._work).run_async()

    async def _work(self, run: Runner) -> BackupReport:
        if self.every is None and not self.job.is_set:
            return await self._save_once(run)
        if await self._is_job(run):
            return _with_all_warnings(await run(schedule(self, self.job, self.every, self.before_retry)))
        return await run(monitor(Steps(self._save_once), self.job))

    async def _is_job(self, run: Runner) -> bool:
        """A ping is the only step of a job that a single file can have, so it does not decide where a backup goes."""
        if self.every is not None or self.job._replace(ping_url=None).is_set:
            return True
        if self.job.ping_url is None:
            return False
        if not is_bare_url(self.path):
            return is_repository(self.path)
        path, _ = await run(locate_url(self.path, "backup"))
        return is_repository(path)

    async def _save_once(self, run: Runner) -> BackupReport:
        self.read_options()  # a wrong argument must fail before a tunnel is opened
        with setting(VISIT, visit := _core.Visit()):
            report = await run(self._back_up(self.path))
        # A bare URL is a repository if the archive has got a name with an extension.
        if not (is_repository(self.path) or (is_bare_url(self.path) and not is_bare_url(report.path))):
            return _judge_file(report, self.accepted, self.read_warnings())
        upkeep = Upkeep(self.path, self.job)
        upkeep.own_warnings = self.read_warnings()
        try:
            return _with_all_warnings(await upkeep.conclude(run, _begin_report(report), visit))
        except BaseException as error:
            error.add_note(f"the archive {report.path} is complete")
            raise

    def open_source(self) -> None:
        """A backup reads no repository."""

    def read_warnings(self) -> tuple[Problem, ...]:
        return self.read_options().warnings

    def save(self, target: StrPath) -> Task[JobReport]:
        """Return the task that takes one backup, without the other steps of the job."""

        async def work(run: Runner) -> JobReport:
            return _begin_report(await run(self._back_up(target)))

        return Steps(work)

    def _back_up(self, target: StrPath) -> Task[BackupReport]:
        def create(access: ClusterAccess) -> StartableTask[BackupReport]:
            core_task = _core.back_up_cluster(core_path(target), access=access, **self.read_options().core)
            note = f"the archive {resolve_path(self.path)} is complete"
            return StartableTask(core_task, partial(build_model, BackupReport), self.progress, completion_note=note)

        return self.find_route().run(create)

    async def plan(self, run: Runner) -> BackupPlan:
        """Make the checks with which the backup and the steps of its job begin."""
        options, is_job = self.read_options().core, await self._is_job(run)
        self.job.check()
        path, warnings = await self._check_job(run) if is_job else (core_path(self.path), [])
        if _core.is_object_url(path):
            warnings.append(make_problem("store", "the right to write to the object store was not checked"))

        def build(found: CorePlan) -> BackupPlan:
            return BackupPlan(
                path=path,
                kind=found["kind"],
                is_repository=found["is_repository"],
                endpoint=found["endpoint"],
                skipped=tuple(build_model(SkippedEndpoint, one) for one in found["skipped"]),
                revision=found["revision"],
                size=found["size"],
                encrypted=bool(options["recipients"]),
                included_files=found["included_files"],
                include_error=found["include_error"],
                is_job=is_job,
                prunes=self.job.prunes,
                problems=read_problems(found["problems"]),
                _task=self,
            )

        def create(access: ClusterAccess) -> StartableTask[BackupPlan]:
            return StartableTask(_core.back_up_cluster(path, access=access, **options, dry_run=True), build)

        return add_problems(await run(self.find_route().run(create)), warnings)

    async def _check_job(self, run: Runner) -> tuple[str, list[Problem]]:
        """Return the repository, and warnings."""
        check_schedule(self.path, self.job, self.every)
        path, warnings = await run(locate_repository(self.path))
        await plan.check_steps(path, self.job, run)
        return path, list(warnings)


@model
class BackupPlan(WithNamedWarnings, TabularReport):
    """What a backup would save. Nothing was written.

    Attributes:
        path: The file or the repository.
        kind: The format of the file: `tar.zst`, `tar.gz`, `tar` or `db`.
        is_repository: True if the backup would be added to a repository.
        endpoint: The endpoint that would send the snapshot.
        skipped: The endpoints that were tried before and can't be used.
        revision: The current revision of that member.
        size: The size of its database in bytes.
        encrypted: True if the file would be encrypted.
        included_files: The number of files that `include` would save.
        include_error: Names the paths of `include` that can't be saved, or `None`.
        is_job: True if the backup would be read back before its repository is checked.
        prunes: True if the job would delete old backups. `Repository.prune` with `dry_run` lists them.
        problems: The warnings, each with its id.
    """

    path: str
    kind: str
    is_repository: bool
    endpoint: str
    skipped: tuple[SkippedEndpoint, ...]
    revision: int
    size: int
    encrypted: bool
    included_files: int
    include_error: str | None
    is_job: bool
    prunes: bool
    problems: tuple[Problem, ...]
    _task: BackupTask = field(repr=False, compare=False, metadata={"json": False})

    @property
    def ok(self) -> bool:
        """True unless a path of `include` can't be saved. Any other obstacle raises an exception."""
        return self.include_error is None

    @make_blocking
    def apply(self, *, progress: ProgressArgument = None) -> Task[BackupReport]:
        """Call `backup` with the arguments of the plan. It saves the data that the cluster has by then.

        Args:
            progress: See `help(dcos_etcd)`. `None` keeps the argument of `plan_backup`.
        """
        task = self._task if progress is None else replace(self._task, progress=progress)

        async def work(run: Runner) -> BackupReport:
            with using_settings(task.settings):
                return await run(task)

        return Steps(work)

    def _printable(self) -> PrintableReport:
        steps = f"read the backup back{', prune,' if self.prunes else ''} and check the repository"
        pairs = [
            ("repository" if self.is_repository else "snapshot", self.path),
            ("format", self.kind),
            ("encrypted", "yes" if self.encrypted else "no"),
            ("database size", format_bytes(self.size)),
            ("endpoint", self.endpoint),
            *(("skipped", f"{skipped.endpoint}: {skipped.reason}") for skipped in self.skipped),
            ("revision", self.revision),
            *([("included", format_count(self.included_files, "file"))] if self.included_files else []),
            *([("not included", self.include_error)] if self.include_error else []),
            *([("job", steps)] if self.is_job else []),
        ]
        return PrintableReport("Backup plan", (FieldList(pairs, "plan, nothing was written:"),), self.warnings)


plan_backup = derive(
    backup,
    lambda task, _progress: Steps(task.plan),
    "plan_backup",
    BackupPlan,
    """Check the cluster and the destination of a backup, and write nothing. The arguments are those of `backup`.

    >>> plan = dcos_etcd.plan_backup("backups/", endpoints="http://127.0.0.1:2379", keep_daily=14)
    >>> plan.ok, plan.revision, plan.prunes
    (True, 6, True)

    This is the dry run of `backup`, and raises the errors with which a backup would begin. It sends no ping, writes no
    metrics, and returns even with `every`. The right to write to an object store is not checked.
    """,
)


def _begin_report(saved: BackupReport) -> JobReport:
    return JobReport(backup=saved)


def _with_all_warnings(report: JobReport) -> BackupReport:
    """Return the backup of a successful run, with the warnings of all its steps."""
    return replace(cast("BackupReport", report.backup), problems=tuple(report._list_warnings()))


def _judge_file(report: BackupReport, accepted: Sequence[str], warnings: Sequence[Problem]) -> BackupReport:
    """Raise `JobError` if the data of a single file may be old or wrong, or if a path or a setting was left out."""
    failures = []
    code, cause = (
        ("data-doubtful", "has the alarm CORRUPT") if report.corrupt_member else ("no-quorum", "had no quorum")
    )
    if report.without_quorum and code not in accepted:
        doubt = f"its member {cause}, so it may be old or wrong. A script that expects this needs {accept_option(code)}"
        failures.append(FailedStep(step="backup", message=doubt))
    if error := report.include_error:
        failures.append(FailedStep(step="include", message=error))
    failures += (FailedStep(step="backup", message=one.message) for one in warnings if one.id == "settings-rejected")
    if failures:
        reasons = "; ".join(failure.message for failure in failures)
        raise JobError(
            f"the data is saved, but {reasons}", report=JobReport(backup=report, failed_steps=tuple(failures))
        )
    return report

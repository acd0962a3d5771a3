"""Saves a snapshot of a cluster, or plans that backup."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import TYPE_CHECKING, Literal, NamedTuple, TypedDict, cast

from dcos_etcd import _core
from dcos_etcd._base.output.formats import format_bytes, format_count
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd._base.paths import resolve_path
from dcos_etcd._calls.arguments import (
    COMMAND_TIMEOUT,
    DEFAULT_ENDPOINTS,
    DIAL_TIMEOUT,
    STALL_TIMEOUT,
    ClusterAccess,
    Duration,
    ProgressArgument,
    Rate,
    StrPath,
    core_path,
    is_repository,
    list_includes,
    to_rate,
    to_seconds,
)
from dcos_etcd._calls.plans import derive
from dcos_etcd._calls.recipients import read_recipients
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.risks import accept_option, read_accepted
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import StartableTask, Task, make_blocking
from dcos_etcd._calls.urls import is_bare_url, locate_repository, locate_url
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.retention import Retention
from dcos_etcd._commands.route import Route
from dcos_etcd.exceptions import JobError
from dcos_etcd.models import BackupReport, Problem, SkippedEndpoint, Tls
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import WithNamedWarnings, add_problems, make_problem, read_problems
lazy from dcos_etcd._commands.job import plan
lazy from dcos_etcd._commands.job.schedule import check_schedule, monitor, schedule
lazy from dcos_etcd._commands.job.upkeep import Upkeep
lazy from dcos_etcd.models import FailedStep, JobReport

if TYPE_CHECKING:
    from dcos_etcd._core_types import BackupPlan as CorePlan


@make_blocking
def backup(  # noqa: PLR0913 - one argument for each flag
    path: StrPath,
    *,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    containers: str | Iterable[str] | None = None,
    statefulset: str | None = None,
    context: str | None = None,
    image: str | None = None,
    tls: Tls | None = None,
    user: tuple[str, str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
    stall_timeout: Duration = STALL_TIMEOUT,
    max_rate: Rate = None,
    kind: Literal["tar.zst", "tar.gz", "tar", "db"] | None = None,
    recipients: str | Iterable[str] = (),
    recipients_file: StrPath | Iterable[StrPath] | None = None,
    no_encryption: bool = False,
    include: StrPath | Iterable[StrPath] = (),
    allow_other_cluster: bool = False,
    pin: str | None = None,
    accept: str | Iterable[str] = (),
    every: Duration | None = None,
    keep_last: int = 0,
    keep_hourly: int = 0,
    keep_daily: int = 0,
    keep_weekly: int = 0,
    keep_monthly: int = 0,
    keep_yearly: int = 0,
    keep_within: Duration | None = None,
    max_age: Duration | None = None,
    max_drill_age: Duration | None = None,
    strict: bool = False,
    textfile: StrPath | None = None,
    metrics_address: str | None = None,
    ping_url: str | None = None,
    on_report: Callable[[JobReport], object] | None = None,
    progress: ProgressArgument = None,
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

    Each argument from `every` to `on_report` turns the backup into a *job*, which needs a repository. Before the check,
    the job reads the archive back, and prunes if the backup is good and a `keep_` argument is set. It sends one
    result for all steps to the metrics, `ping_url` and `on_report`, even if the backup has failed. `ping_url` alone
    also works for a single file, and then reports only the backup. It does not change where the backup goes.

    For a dry run, call `plan_backup` with the same arguments.

    Args:
        path: The new file, which must not exist. The extension decides what it contains: `.tar.zst`, `.tar.gz` and
            `.tar` are archives, and `.db` is a snapshot like that of `etcdctl`. Any other name gets an archive with
            gzip, or with zstd if it ends with `.zst`. In a repository, a name is chosen.
        endpoints: The members. The first healthy one is used, and the next one if the download breaks off. Without a
            quorum, the most up-to-date one is used.
        containers: The Docker containers of the members, instead of `endpoints`.
        statefulset: Their StatefulSet as `"NAMESPACE/NAME"`, instead of `endpoints`.
        context: The context of kubectl for `statefulset`.
        image: The image of dcos-etcd that runs next to these members.
        tls: The certificates.
        user: Name and password. The user needs the role root.
        dial_timeout: The timeout for a connection.
        command_timeout: The timeout for a request. It does not limit the duration of the backup.
        stall_timeout: The backup fails if the server sends no data for so long.
        max_rate: The maximum number of bytes per second to read from the server, or text such as `"20 MiB/s"`. During
            a slow backup the database of a busy cluster can grow, because etcd can't reuse freed pages.
        kind: The format of the file, whatever its extension is.
        recipients: Encrypt the file for the owners of these public keys of `age` or SSH, such as `age1...`. The name
            of the file must end with `.age`, for example `monday.tar.zst.age`. Without this argument and
            `recipients_file`, the variables `DCOS_ETCD_RECIPIENTS` and `DCOS_ETCD_RECIPIENTS_FILE` are read.
        recipients_file: A file with more public keys, one in each line, or a list of such files.
        no_encryption: Store plaintext on purpose, and ignore those variables. Otherwise plaintext is refused if the
            repository has an encrypted backup, or if a setting for the recipients is empty or mistyped.
        include: Files and folders of this machine to save in the archive, such as certificates. It needs `recipients`.
            Links are followed. The limits are 32 MiB and 10,000 files. `dcos_etcd.files` gets them back.
        allow_other_cluster: Take over a repository whose backups are of a cluster with other members. Pass it once
            after a rebuild on new hosts; the old cluster is refused from then on. A clone needs its own repository.
        pin: A reason to keep this backup, such as `"before the upgrade"`. See `Repository.pin`.
        accept: `no-quorum` or `data-doubtful`: a single file counts as a success, even if its member has no quorum,
            or has the alarm CORRUPT.
        every: Repeat the job with this interval, such as `"1h"`, until Ctrl-C, a cancellation or an exception of a
            callback ends the call. A failed backup is repeated earlier, and raises no exception.
        keep_last: As in `Repository.prune`.
        keep_hourly: As in `Repository.prune`.
        keep_daily: As in `Repository.prune`.
        keep_weekly: As in `Repository.prune`.
        keep_monthly: As in `Repository.prune`.
        keep_yearly: As in `Repository.prune`.
        keep_within: As in `Repository.prune`.
        max_age: As in `Repository.check`. With `every`, the default is two intervals, and at least an hour.
        max_drill_age: As in `Repository.check`.
        strict: Let each warning in `JobReport.all_problems` fail the run, and not only those with `Problem.fails`.
        textfile: As in `Repository.check`. Each failed step counts as an alert.
        metrics_address: `HOST:PORT` at which `/metrics` and `/healthz` are served. It needs `every`.
        ping_url: The URL for `dcos_etcd.ping`. A failed ping is only logged.
        on_report: A function that is called with the `JobReport` of each run.
        progress: See `help(dcos_etcd)`.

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
    access = ClusterAccess(endpoints, tls, user, dial_timeout, command_timeout)
    route = Route(access, containers, statefulset, context, image)
    paths = list_includes(include)

    @cache
    def read_options() -> SaveOptions:
        options = SaveOptions.read(
            stall_timeout=stall_timeout,
            max_rate=max_rate,
            recipients=recipients,
            recipients_file=recipients_file,
            no_encryption=no_encryption,
            include=paths,
            allow_other_cluster=allow_other_cluster,
            kind=kind,
            pin=pin,
        )
        issue_problems(options.warnings)
        return options

    retention = Retention(keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, keep_within)
    job = JobSettings(retention, max_age, max_drill_age, textfile, metrics_address, ping_url, on_report, bool(strict))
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
    def read(
        cls,
        *,
        stall_timeout: Duration,
        max_rate: Rate,
        recipients: str | Iterable[str],
        recipients_file: StrPath | Iterable[StrPath] | None,
        no_encryption: bool,
        include: list[str],
        allow_other_cluster: bool,
        kind: str | None = None,
        pin: str | None = None,
    ) -> SaveOptions:
        """Check the arguments, and read the public keys. `include` is a result of `list_includes`."""
        keys, warnings = read_recipients(recipients, recipients_file, no_encryption=no_encryption)
        core: CoreOptions = {
            "stall_timeout": to_seconds("stall_timeout", stall_timeout),
            "max_rate": to_rate(max_rate),
            "kind": kind,
            "recipients": keys,
            "no_encryption": no_encryption,
            "include": include,
            "allow_other_cluster": allow_other_cluster,
            "pin": pin,
        }
        return cls(core, tuple(warnings))


@dataclass(frozen=True)
class BackupTask(Task[BackupReport]):
    """A call of `backup`, or its command, that was not started yet, and can be planned instead.

    Attributes:
        find_route: Finds the members before each backup, because a container can have been replaced.
        read_options: Returns the same options in each call.
        before_retry: Reads the settings of a service again; see `schedule`.
    """

    path: StrPath
    find_route: Callable[[], Route]
    read_options: Callable[[], SaveOptions]
    job: JobSettings
    every: Duration | None
    progress: ProgressArgument
    accepted: Sequence[str] = ()
    before_retry: Callable[[], BackupTask | Problem | None] = lambda: None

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
        report = await run(self._back_up(self.path))
        # A bare URL is a repository if the archive has got a name with an extension.
        if not (is_repository(self.path) or (is_bare_url(self.path) and not is_bare_url(report.path))):
            return _judge_file(report, self.accepted)
        upkeep = Upkeep(self.path, self.job)
        upkeep.own_warnings = self.read_warnings()
        try:
            return _with_all_warnings(await upkeep.conclude(run, _begin_report(report)))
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


@dataclass(frozen=True, kw_only=True)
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
        return self._task if progress is None else replace(self._task, progress=progress)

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


def _judge_file(report: BackupReport, accepted: Sequence[str]) -> BackupReport:
    """Raise `JobError` if the data of a single file may be old or wrong, or if an included path is missing."""
    failures = []
    code, cause = (
        ("data-doubtful", "has the alarm CORRUPT") if report.corrupt_member else ("no-quorum", "had no quorum")
    )
    if report.without_quorum and code not in accepted:
        doubt = f"its member {cause}, so it may be old or wrong. A script that expects this needs {accept_option(code)}"
        failures.append(FailedStep(step="backup", message=doubt))
    if error := report.include_error:
        failures.append(FailedStep(step="include", message=error))
    if failures:
        reasons = "; ".join(failure.message for failure in failures)
        raise JobError(
            f"the data is saved, but {reasons}", report=JobReport(backup=report, failed_steps=tuple(failures))
        )
    return report

"""Runs the steps after a backup, and reports their result once. No failed step keeps the report from being sent."""

from __future__ import annotations

from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Literal

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.bugs import describe_bug
from dcos_etcd._base.paths import clean_local_path, clean_repository_path
from dcos_etcd._calls import log
from dcos_etcd._calls.results import log_problem
from dcos_etcd._calls.steps import Callback, Steps
from dcos_etcd._calls.tasks import BlockingTask, StartableTask
from dcos_etcd._commands.check import check_task
from dcos_etcd._commands.job.presence import Presence
from dcos_etcd._commands.job.settings import split_address
from dcos_etcd._commands.metrics import format_metrics, write_textfile
from dcos_etcd._commands.ping import send_result
from dcos_etcd._commands.prune import prune_task
from dcos_etcd._commands.retention import MAX_AGE
from dcos_etcd.exceptions import EtcdError, JobError
from dcos_etcd.models import BackupReport, FailedStep, JobReport, Problem, PruneReport
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import add_problems, list_problems, make_problem
lazy from dcos_etcd._commands.job.server import listen

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable
    from contextlib import AbstractContextManager

    from dcos_etcd._calls.arguments import StrPath
    from dcos_etcd._calls.steps import Runner
    from dcos_etcd._commands.job.settings import JobSettings


REFRESH_SECONDS = 600.0
"""The time after which a service checks its repository again, so that its metrics stay current between two backups."""

# The time for which the backup of another host may be running.
_PEER_SECONDS = 3600

# The lowest default of `max_age` for a service, whose backups can take longer than a short interval.
_MIN_MAX_AGE = 3600.0


class Upkeep:
    """The steps after each backup, and the last result.

    A service logs each result, because no caller gets it. A recorder has already logged the warnings of its backup.
    `interval` is the time between two backups of a service.

    Without the arguments of a job, a backup is judged in the same way, but is not read back: nothing is deleted for it.

    Attributes:
        own_warnings: The warnings about the settings, which each result repeats.
    """

    def __init__(
        self,
        path: StrPath,
        settings: JobSettings,
        service: Literal["backup", "copy", "record"] | None = None,
        interval: float = 0,
    ) -> None:
        settings.check()
        self.own_warnings: tuple[Problem, ...] = ()
        self._service = service
        self._path, self._settings = clean_repository_path(path), settings
        self._store: str | _core.Store = self._path
        self._confirms = settings.is_set or service == "backup"
        self._max_age = settings.max_age
        if self._max_age is None and service is not None:
            self._max_age = max(2 * interval, _MIN_MAX_AGE)
        elif self._max_age is None and settings.is_set:
            self._max_age = MAX_AGE
        self._presence = Presence()
        self._last: JobReport | None = None
        self._checked_at = clock.monotonic()
        self._metrics = ""
        self._is_connected = True

    @property
    def has_failed(self) -> bool:
        """True if the last result has a failed step."""
        return self._last is not None and bool(self._last.failed_steps)

    def move_to(self, path: StrPath) -> None:
        """Use another repository from the next backup on."""
        if (path := clean_repository_path(path)) != self._path:
            self._path, self._presence = path, Presence()

    def note_connection(self, is_connected: bool) -> None:  # noqa: FBT001 - an event of the core
        """Note whether a recorder reaches etcd. Only `/healthz` shows it at once, so that a restart pages nobody."""
        self._is_connected = is_connected

    async def conclude(self, run: Runner, saved: JobReport) -> JobReport:
        """Finish a single run, and raise `JobError` if it has failed."""
        report = await self.finish(run, saved)
        if failure := report._describe_failure():
            raise JobError(failure, report=report)
        return report

    async def finish(self, run: Runner, report: JobReport) -> JobReport:
        """Go on after a backup or a copy, or after its failure: confirm, prune and check, and report the result."""
        # The steps wait for the store as the backup does. After a failed backup, that would only delay the report.
        self._store = self._path if report.backup is None and report.copy is None else _core.Store(self._path)
        if report.backup is not None:
            report = await self._confirm(run, report.backup)
        report = await self._prune(run, report)
        report, receipts = await self._add_events(run, report)
        report = await self._check(run, report)
        if self._service is not None:
            self._log(report)
        await send_result(run, self._settings.ping_url, report._describe_failure())
        if self._settings.on_report is not None:
            await run(Callback(self._settings.on_report, report))
        if self._settings.after_report is None:
            await self._add_receipts(run, receipts)
        else:
            self._settings.after_report(Steps(partial(self._add_receipts, receipts=receipts)).run)
        return report

    async def refresh(self, run: Runner) -> None:
        """Check again, if anything monitors the job.

        A failed backup counts until the next one, and only a backup can send a ping of success.
        """
        settings, last = self._settings, JobReport() if self._last is None else self._last
        if not settings.has_monitor:
            return
        self._store = _core.Store(self._path)
        lasting = tuple(failed for failed in last.failed_steps if failed.step not in ("check", "metrics"))
        report = await self._check(run, replace(_without_states(last), failed_steps=lasting))
        known = {problem.id for problem in last.all_problems}
        _log_problems(report, [problem for problem in report.all_problems if problem.id not in known])
        if last.ok and not report.ok:
            await send_result(run, self._settings.ping_url, report._describe_failure())

    async def report_crash(self, run: Runner, error: BaseException) -> None:
        """Report an unexpected error as a failed step. It repeats no step and no callback, which could crash again."""
        last = JobReport() if self._last is None else self._last
        crash = FailedStep(step="job", message=describe_failure("job", error).message)
        others = (failed for failed in last.failed_steps if failed.step not in ("job", "metrics"))
        report = await self._publish(run, replace(last, failed_steps=(crash, *others)))
        _log_problems(report, report.all_problems[:1])
        await send_result(run, self._settings.ping_url, report._describe_failure())

    def serve_metrics(self, interval: float) -> AbstractContextManager[None]:
        """Answer at `metrics_address` during a `with` block. `interval` is the time between two backups."""
        if self._settings.metrics_address is None:
            return nullcontext()
        address = split_address(self._settings.metrics_address)
        return listen(address, lambda: self._metrics, partial(self._list_problems, interval + REFRESH_SECONDS))

    def _list_problems(self, max_silence: float) -> list[str]:
        """Return why the service is not healthy. They are fixed names, because a message can quote a key."""
        if (last := self._last) is None:
            return ["no-result-yet"]
        is_stuck = clock.monotonic() - self._checked_at > max_silence
        states = ["job-stuck"] * is_stuck + ["not-connected"] * (not self._is_connected)
        return [*(problem.id for problem in last._errors()), *states]

    def _log(self, report: JobReport) -> None:
        logged = list_problems(report.backup) if self._service == "record" else ()
        _log_problems(report, [note for note in report._notes() if note not in logged])
        steps = "; ".join(f"{step}: {result}" for step, result in report._describe_steps())
        log.info("job", f"{'ok' if report.ok else 'failed'}: {steps}")
        errors = report._errors()
        _log_problems(
            report, [problem for problem in report.all_problems if problem in errors or problem not in logged]
        )

    def _is_write_only(self, backup: BackupReport | None) -> bool:
        """Return whether the steps that read are left out, because the key may not read, and no argument needs them."""
        is_denied = backup is not None and any(note.id == "listing-denied" for note in backup.notes)
        return is_denied and not self._settings.must_read

    async def _confirm(self, run: Runner, backup: BackupReport) -> JobReport:
        failures, name = _judge_backup(backup), _name_backup(backup)
        if backup.include_error:
            failures.append(FailedStep(step="include", message=f"the data is saved, but {backup.include_error}"))
        confirmed = None
        if self._service is not None and not self._is_write_only(backup):
            with noting_failure("repository", failures):
                times = await run(StartableTask(_core.list_backup_times(self._store), dict))
                if loss := self._presence.find_loss(times, name):
                    failures.append(FailedStep(step="repository", message=loss))
        if self._confirms and not self._is_write_only(backup):
            confirmed = False
            with noting_failure("confirm", failures):
                confirmed = await run(StartableTask(_core.confirm_backup(self._store, name), bool))
        return JobReport(backup=backup, confirmed=confirmed, failed_steps=tuple(failures))

    async def _prune(self, run: Runner, report: JobReport) -> JobReport:
        """Delete old backups, if the new ones are proven and no step has failed."""
        is_copy = report.copy is not None and report.copy.follows_original
        if not self._settings.prunes or report.failed_steps or not (report.confirmed or is_copy):
            return report
        failures: list[FailedStep] = []
        name = None if report.backup is None else _name_backup(report.backup)
        with noting_failure("prune", failures):
            task = prune_task(self._store, self._settings.retention, confirmed=name)
            report = replace(report, prune=await run(task))
        return replace(report, failed_steps=tuple(failures))

    async def _add_events(self, run: Runner, report: JobReport) -> tuple[JobReport, list[str]]:
        """Add the events that are due, and return their receipts. If they can't be read, they wait for the next run."""
        if self._is_write_only(report.backup):
            return report, []
        settings, own = self._settings, None if report.backup is None else _name_backup(report.backup)
        core_task = _core.read_events(
            self._store,
            own,
            is_monitored=settings.has_monitor or settings.is_pinged,
            is_job=settings.prunes or self._service is not None,
            is_strict=settings.strict,
        )
        with suppress(EtcdError, OSError):  # the check reports a repository that can't be read
            events, receipts = await run(StartableTask(core_task, lambda found: found))
            return replace(report, earlier_events=tuple(build_model(Problem, event) for event in events)), receipts
        return report, []

    async def _add_receipts(self, run: Runner, receipts: list[str]) -> None:
        """Store that the events were reported. This comes last, so that a killed run leaves them to the next."""
        try:
            if receipts:
                await run(StartableTask(_core.add_receipts(self._store, receipts), lambda _: None))
        except (EtcdError, OSError) as error:
            log_problem("job", make_problem("mark-not-stored", f"the next run will repeat these warnings: {error}"))

    async def _check(self, run: Runner, report: JobReport) -> JobReport:
        """Add a new check to a report, and renew the metrics."""
        settings, failures, check = self._settings, list(report.failed_steps), None
        if not self._is_write_only(report.backup):
            with noting_failure("check", failures):
                task = check_task(self._store, self._max_age, settings.max_drill_age, running_age=_PEER_SECONDS)
                try:
                    check = await run(task)
                except PermissionError as error:
                    # A backup does not read all that the check needs, so its key can have further limits.
                    if report.backup is None or settings.must_read:
                        raise
                    reason = describe_failure("check", error).message
                    note = make_problem("listing-denied", f"the repository was not checked: {reason}")
                    report = replace(report, backup=add_problems(report.backup, [note]))
        return await self._publish(run, replace(report, check=check, failed_steps=tuple(failures)))

    async def _publish(self, run: Runner, report: JobReport) -> JobReport:
        """Make a report the last result, and renew the metrics."""
        settings, failures = self._settings, list(report.failed_steps)
        report = replace(report, strict=settings.strict, own_warnings=self.own_warnings)
        if settings.textfile is not None:
            with noting_failure("metrics", failures):
                metrics = format_metrics(self._path, report)
                await run(
                    BlockingTask(partial(write_textfile, clean_local_path("textfile", settings.textfile), metrics))
                )
        self._last = replace(report, failed_steps=tuple(failures))
        self._metrics, self._checked_at = format_metrics(self._path, self._last), clock.monotonic()
        return self._last


def _name_backup(backup: BackupReport) -> str:
    return backup.path.name.partition(".")[0]


def _without_states(report: JobReport) -> JobReport:
    """Leave the states of the repository to the next check, so that one that was fixed or accepted ends at once."""
    states = () if report.check is None else report.check.named_warnings

    def drop_states[Step: (BackupReport, PruneReport)](step: Step | None) -> Step | None:
        return (
            None if step is None else replace(step, problems=tuple(one for one in step.problems if one not in states))
        )

    return replace(report, backup=drop_states(report.backup), prune=drop_states(report.prune))


def _log_problems(report: JobReport, problems: Iterable[Problem]) -> None:
    errors = report._errors()
    for problem in problems:
        log_problem("job", problem, is_error=problem in errors)


def _judge_backup(backup: BackupReport) -> list[FailedStep]:
    """Return why a saved backup must not replace older ones."""
    if backup.without_quorum:
        message = "it is saved, but its member had no quorum or has the alarm CORRUPT, so its data may be old or wrong"
        return [FailedStep(step="backup", message=message)]
    if backup.manifest.check is None or backup.manifest.check.verdict == "unchecked":
        return [FailedStep(step="backup", message="it is saved, but its database could not be checked")]
    return []


def report_failure(step: str, error: BaseException) -> JobReport:
    """Return a run whose first step has failed."""
    return JobReport(failed_steps=(describe_failure(step, error),))


def describe_failure(step: str, error: BaseException) -> FailedStep:
    if isinstance(error, OSError) and not isinstance(error, EtcdError) and error.filename:
        return FailedStep(step=step, message=f"{error.filename}: {error.strerror}")
    is_expected = isinstance(error, (EtcdError, OSError)) or hasattr(error, "error_id")
    return FailedStep(step=step, message=str(error) if is_expected else describe_bug(error))


@contextmanager
def noting_failure(name: str, failures: list[FailedStep]) -> Generator[None]:
    """Add an expected error of a step to `failures`, and go on."""
    try:
        yield
    except (EtcdError, OSError) as error:
        failures.append(describe_failure(name, error))

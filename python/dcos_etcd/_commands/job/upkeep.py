"""Runs the steps after a backup, and reports their result once. No failed step keeps the report from being sent."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._base.settings import VISIT, setting
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._calls.results import log_problem
from dcos_etcd._calls.steps import Callback, Runner, Steps
from dcos_etcd._calls.tasks import BlockingTask, StartableTask
from dcos_etcd._commands.check import check_task
from dcos_etcd._commands.job import state
from dcos_etcd._commands.job.failures import describe_failure, noting_failure
from dcos_etcd._commands.job.monitor import Monitor
from dcos_etcd._commands.job.presence import Presence
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.prune import prune_task
from dcos_etcd._commands.retention import MAX_AGE
from dcos_etcd.exceptions import EtcdError, JobError
from dcos_etcd.models import BackupReport, FailedStep, JobReport, Problem, PruneReport
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import add_problems, list_problems, make_problem

REFRESH_SECONDS = 600.0
"""The time after which a service checks its repository again, so that its metrics stay current between two backups."""

# The time for which the backup of another host may be running.
_PEER_SECONDS = 3600

# The time for which a check may wait for a store that is down, before the job counts as stuck.
_MAX_CHECK_SECONDS = 300.0

# The lowest default of `max_age` for a service, whose backups can take longer than a short interval.
_MIN_MAX_AGE = 3600.0


class Upkeep:
    """The steps after each backup, and the last result.

    A service logs each result, because no caller gets it. A recorder has already logged the warnings of its backup.
    `interval` is the time between two backups of a service.

    Without the arguments of a job, a backup is judged in the same way, but is not read back: nothing is deleted for it.

    Attributes:
        own_warnings: The warnings about the settings, which each result repeats.
        state: What the monitors show.
        monitor: The ways to them.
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
        self._interval, self._runs = interval, 0
        self._outage_began: float | None = None
        self.state = state.JobState(self._path, is_copy=service == "copy")
        self.monitor = Monitor(self.state, settings)
        self._watch_store()

    @property
    def has_failed(self) -> bool:
        """True if the last result has a failed step."""
        return self._last is not None and bool(self._last.failed_steps)

    @property
    def is_ok(self) -> bool:
        """True unless the last result fails, for a step or for an alert."""
        return self._last is None or self._last.ok

    def move_to(self, path: StrPath) -> None:
        """Use another repository from the next backup on."""
        if (path := clean_repository_path(path)) != self._path:
            self._path, self._presence = path, Presence()
            self.monitor.own_probe.archive = None

    def note_outage(self, *, is_outage: bool) -> None:
        """Note whether the next result has failed only because etcd is away.

        For the first minute of that, the monitors keep the result before, so that a restart of etcd pages nobody.
        """
        if not is_outage:
            self._outage_began = None
        elif self._outage_began is None:
            self._outage_began = clock.monotonic()

    async def conclude(self, run: Runner, saved: JobReport, visit: _core.Visit) -> JobReport:
        """Finish a single run, and raise `JobError` if it has failed."""
        report = await self.finish(run, saved, visit)
        if failure := report._describe_failure():
            raise JobError(failure, report=report)
        return report

    async def finish(self, run: Runner, report: JobReport, visit: _core.Visit | None = None) -> JobReport:
        """Go on after a backup or a copy, or after its failure: confirm, prune and check, and report the result.

        `visit` is that of a successful backup.
        """
        # The steps wait for the store as the backup does. After a failed backup, that would only delay the report.
        self._store = self._path if report.backup is None and report.copy is None else _core.Store(self._path)
        with setting(VISIT, visit or _core.Visit()):
            if report.backup is not None:
                report = await self._confirm(run, report.backup)
            report = await self._prune(run, report)
            report, receipts = await self._add_events(run, report)
            self._runs += 1
            report = await self._check(run, report)
        if self._service is not None:
            self._log(report)
        await run(BlockingTask(self.monitor.ping))
        if self._settings.on_report is not None:
            await run(Callback(self._settings.on_report, report))
        if self._settings.after_report is None:
            await self._add_receipts(run, receipts)
        else:
            self._settings.after_report(Steps(partial(self._add_receipts, receipts=receipts)).run)
        return report

    async def refresh(self, run: Runner) -> None:
        """Check again, if anything monitors the job. A failed backup counts until the next one."""
        settings, last = self._settings, JobReport() if self._last is None else self._last
        if not settings.has_monitor:
            return
        self._store = _core.Store(self._path)
        lasting = tuple(failed for failed in last.failed_steps if failed.step not in ("check", "metrics"))
        report = await self._check(run, replace(_without_states(last), failed_steps=lasting))
        known = {problem.id for problem in last.all_problems}
        _log_problems(report, [problem for problem in report.all_problems if problem.id not in known])
        await run(BlockingTask(self.monitor.ping))

    async def report_crash(self, run: Runner, error: BaseException) -> None:
        """Report an unexpected error as a failed step. It repeats no step and no callback, which could crash again."""
        last = JobReport() if self._last is None else self._last
        crash = FailedStep(step="job", message=describe_failure("job", error).message)
        others = (failed for failed in last.failed_steps if failed.step not in ("job", "metrics"))
        self._runs, self._outage_began = self._runs + 1, None
        report = await self._publish(run, replace(last, failed_steps=(crash, *others)))
        _log_problems(report, report.all_problems[:1])
        await run(BlockingTask(self.monitor.ping))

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
        report = replace(report, strict=self._settings.strict, own_warnings=self.own_warnings)
        if self._outage_began is None or clock.monotonic() >= self._outage_began + state.GRACE_SECONDS:
            result = state.Result(self._path, report, clock.unix_time(), self._runs)
            report = (await run(BlockingTask(partial(self.monitor.publish, result)))).report
        self._last = report
        self._watch_store()
        return report

    def _watch_store(self) -> None:
        """Tell the monitors of a service when its next result is due, and what its store must have until then."""
        if self._service is None:
            return
        stuck = FailedStep(step="job", message="a step hangs, so the repository is no longer checked; see the log")
        self.state.expect("check", self._interval + REFRESH_SECONDS + _MAX_CHECK_SECONDS, stuck)
        last, probe = JobReport() if self._last is None else self._last, self.monitor.own_probe
        # A new client has the current settings. Denied requests would fill the audit log of a write-only key.
        probe.store = None if self._is_write_only(last.backup) else _core.Store(self._path)
        if last.check is not None and last.check.newest is not None and last.check.newest.tool is None:
            probe.archive = last.check.newest.path.name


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

"""The result of one run of the scheduled job."""

from dataclasses import replace
from typing import Self

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_count, format_size
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import list_problems
from dcos_etcd.models.copy import CopyReport
from dcos_etcd.models.needs import needs_fields
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.repository import DrillResult, PruneReport, RepositoryCheck, list_facts
from dcos_etcd.models.snapshot import BackupReport


@model
class FailedStep:
    """A step of the job that has failed.

    Attributes:
        step: `backup`, `include`, `repository`, `confirm`, `copy`, `drill`, `prune`, `check` or `metrics`, or `job`
            after a crash in a recorder. The monitors of a service also show `record`, if changes are not saved.
        message: The error.
    """

    step: str
    message: str

    def __str__(self) -> str:
        return f"{self.step} failed: {self.message}"


@model
class JobReport(TabularReport):
    """One run of a job: a backup and the confirmation of its stored bytes, or a copy; then `prune` and `check`.

    The verdict is `ok`.

    Attributes:
        backup: The new backup, or `None` if it has failed, and for the job of `copy`.
        confirmed: True if the archive was read back, and has the bytes that were written. It is false without a
            failed step if another job has already pruned the backup. Then that job's backup was read instead.
            `None` without the arguments of a job, and with a key that can only write.
        copy: What `copy` has moved. `None` for a backup job, and if the transfer has failed.
        drill: The test restore of a copy, if there was one.
        prune: What was deleted. `None` without a retention policy, and unless all steps before have passed.
        check: The state of the repository at the end, or `None` if it could not be checked.
        failed_steps: The steps that have failed. An alert of `check` is not among them.
        strict: True if each warning in `all_problems` fails the run, and not only those with `Problem.fails`.
        earlier_events: The warnings about events that no job had reported, such as those of a backup by hand.
        own_warnings: The warnings about the settings of the job, which each run repeats.
    """

    backup: BackupReport | None = None
    confirmed: bool | None = False
    copy: CopyReport | None = None
    drill: DrillResult | None = None
    prune: PruneReport | None = None
    check: RepositoryCheck | None = None
    failed_steps: tuple[FailedStep, ...] = ()
    strict: bool = False
    earlier_events: tuple[Problem, ...] = ()
    own_warnings: tuple[Problem, ...] = ()

    @property
    def ok(self) -> bool:
        """True if no step has failed, `check` has raised no alert, and no warning fails the run."""
        return not self.problems

    @property
    def all_problems(self) -> tuple[Problem, ...]:
        """The failed steps, the alerts, and all warnings but notes. The log, metrics and pings come from this list."""
        return (*self._list_failures(), *(one for one in self._list_warnings() if one.severity != "note"))

    def _add_failure(self, failure: FailedStep) -> Self:
        return replace(self, failed_steps=(*self.failed_steps, failure))

    def _list_failures(self) -> tuple[Problem, ...]:
        """Return the failed steps and the alerts."""
        alarms = () if self.check is None else self.check.alarms
        return (
            *(
                Problem(id=f"{failed.step}-failed", severity="failure", message=str(failed))
                for failed in self.failed_steps
            ),
            *(Problem(id=alarm.id, severity="alert", message=alarm.message) for alarm in alarms),
        )

    @property
    def problems(self) -> tuple[str, ...]:
        """A message for each problem that fails the run."""
        return tuple(problem.message if problem.severity == "failure" else str(problem) for problem in self._errors())

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings of all steps, each once, without those that are alerts too."""
        return tuple(warning.message for warning in self._list_warnings())

    def _list_warnings(self) -> list[Problem]:
        """Return the warnings of the job and its steps, each once, without the notes that repeat an alert."""
        steps = (self.backup, self.copy, self.prune, self.check)
        found = (warning for step in steps for warning in list_problems(step))
        # The backup and the check both report the states of the repository.
        unique = dict.fromkeys((*self.own_warnings, *self.earlier_events, *found))
        alerts = {alarm.id for alarm in self.check.alarms} if self.check is not None else set()
        return [warning for warning in unique if warning.id not in alerts]

    def _errors(self) -> tuple[Problem, ...]:
        """Return the problems that fail the run."""
        return tuple(problem for problem in self.all_problems if problem.fails or self.strict)

    def _describe_failure(self) -> str | None:
        """Return the text for the ping and the error of a failed run. It begins with what has failed the run."""
        errors = self._errors()
        return "; ".join(map(str, dict.fromkeys((*errors, *self.all_problems)))) if errors else None

    def _notes(self) -> tuple[Problem, ...]:
        return tuple(warning for warning in self._list_warnings() if warning.severity == "note")

    def _is_copy(self) -> bool:
        return self.copy is not None or any(failed.step == "copy" for failed in self.failed_steps)

    def _describe_saving(self) -> list[tuple[str, str]]:
        """Describe the backup or the copy."""
        if self.copy is not None:
            drill = [] if self.drill is None else [("drill", f"{self.drill._summarize()} ({self.drill.seconds:.1f} s)")]
            facts = [] if self.check is None else list_facts(self.check)[1:]  # the copy is named already
            return [*self.copy._describe(), *drill, *((name, value or "-") for name, value in facts)]
        if self.backup is None:
            place = [] if self.check is None else [("repository", self.check.repository)]
            return [("copy" if self._is_copy() else "backup", "failed"), *place]
        encryption = "encrypted" if self.backup.encrypted else "not encrypted"
        confirmation = "read back and unchanged" if self.confirmed else "not confirmed"
        if self.confirmed is None:
            confirmation = "not read back"
        elif not (self.confirmed or self.failed_steps):
            confirmation = "already replaced by the backup of another job"
        return [
            ("backup", str(self.backup.path)),
            ("database", str(self.backup.manifest.check)),
            *([("included", str(included))] if (included := self.backup.manifest.included) else []),
            ("stored", f"{format_size(self.backup.archive_size)}, {encryption}, {confirmation}"),
            *needs_fields(self.backup.needs),
            *self.backup._describe_kept(),
        ]

    def _describe_steps(self) -> list[tuple[str, str]]:
        pruned = "failed" if any(failed.step == "prune" for failed in self.failed_steps) else "nothing deleted"
        if self.prune is not None:
            kept = sum(bool(decision.keep) for decision in self.prune.decisions)
            pruned = f"{len(self.prune.decisions) - kept} deleted, {kept} kept"
            pruned += f", {until}" if (until := self.prune._describe_freeze()) else ""
        checked = "failed" if any(failed.step == "check" for failed in self.failed_steps) else "left out"
        if self.check is not None:
            checked = format_count(len(self.check.alarms), "alert") if self.check.alarms else "no alert"
        return [*self._describe_saving(), ("prune", pruned), ("check", checked)]

    def _printable(self, *, with_messages: bool = True) -> PrintableReport:
        rows = ((problem.severity, str(problem) if with_messages else problem.id) for problem in self.all_problems)
        problems = dict.fromkeys(rows)
        pairs = [*self._describe_steps(), *problems, ("verdict", "ok" if self.ok else "failed")]
        fields = FieldList(pairs, highlight="good" if self.ok else "critical")
        return PrintableReport("Copy" if self._is_copy() else "Backup job", (fields,), tuple(map(str, self._notes())))

"""The result of one run of the scheduled job."""

from dataclasses import dataclass

from dcos_etcd._base.output.formats import format_count, format_size
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models.repository import PruneReport, RepositoryCheck
from dcos_etcd.models.snapshot import BackupReport


@dataclass(frozen=True, kw_only=True, slots=True)
class FailedStep:
    """A step of the job that has failed.

    Attributes:
        step: `backup`, `confirm`, `prune`, `check` or `metrics`.
        message: The error.
    """

    step: str
    message: str

    def __str__(self) -> str:
        return f"{self.step} failed: {self.message}"


@dataclass(frozen=True, kw_only=True, slots=True)
class JobReport(TabularReport):
    """One run of the job: a backup, the confirmation of its stored bytes, `prune` and `check`. The verdict is `ok`.

    Attributes:
        backup: The new backup, or `None` if it has failed.
        confirmed: True if the archive was read back, and has the bytes that were written.
        prune: What was deleted. `None` without a retention policy, and unless the backup is good and confirmed.
        check: The state of the repository at the end, or `None` if it could not be checked.
        failed_steps: The steps that have failed. An alert of `check` is not among them.
    """

    backup: BackupReport | None = None
    confirmed: bool = False
    prune: PruneReport | None = None
    check: RepositoryCheck | None = None
    failed_steps: tuple[FailedStep, ...] = ()

    @property
    def ok(self) -> bool:
        """True if no step has failed, and `check` has raised no alert."""
        return not self.problems

    def __bool__(self) -> bool:
        return self.ok

    @property
    def problems(self) -> tuple[str, ...]:
        """A message for each failed step and each alert."""
        alarms = () if self.check is None else self.check.alarms
        return (*map(str, self.failed_steps), *(f"{alarm.message} [{alarm.id}]" for alarm in alarms))

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings of all steps, each once, without those that are alerts too."""
        steps = [step for step in (self.backup, self.prune, self.check) if step is not None]
        alerts = [] if self.check is None else [alarm.message for alarm in self.check.alarms]
        return tuple(dict.fromkeys(warning for step in steps for warning in step.warnings if warning not in alerts))

    def _describe_backup(self) -> list[tuple[str, str]]:
        if self.backup is None:
            return [("backup", "failed")]
        encryption = "encrypted" if self.backup.encrypted else "not encrypted"
        confirmation = "read back and unchanged" if self.confirmed else "not confirmed"
        return [
            ("backup", str(self.backup.path)),
            ("database", str(self.backup.manifest.check)),
            ("stored", f"{format_size(self.backup.archive_size)}, {encryption}, {confirmation}"),
            *self.backup._describe_kept(),
        ]

    def _describe_steps(self) -> list[tuple[str, str]]:
        pruned = "failed" if any(failed.step == "prune" for failed in self.failed_steps) else "nothing deleted"
        if self.prune is not None:
            kept = sum(bool(decision.keep) for decision in self.prune.decisions)
            pruned = f"{len(self.prune.decisions) - kept} deleted, {kept} kept"
        checked = "failed"
        if self.check is not None:
            checked = format_count(len(self.check.alarms), "alert") if self.check.alarms else "no alert"
        return [*self._describe_backup(), ("prune", pruned), ("check", checked)]

    def _printable(self, *, with_problems: bool = True) -> PrintableReport:
        problems = [("problem", problem) for problem in self.problems if with_problems]
        pairs = [*self._describe_steps(), *problems, ("verdict", "ok" if self.ok else "failed")]
        fields = FieldList(pairs, highlight="good" if self.ok else "critical")
        return PrintableReport("Backup job", (fields,), self.warnings)

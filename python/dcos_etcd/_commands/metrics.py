"""Writes the state of jobs and the results of checks as metrics for Prometheus."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple, Self

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.output.options import option
from dcos_etcd.models import FailedStep, JobReport, RepositoryCheck

_GAUGES = {
    "check_timestamp_seconds": "Time of the last check.",
    "alarms": "Number of problems that have failed the last run or check.",
    "backups": "Number of backups, including bad ones.",
    "size_bytes": "Size of all backups.",
    "restorable_until_timestamp_seconds": "Newest time that can be restored.",
    "newest_backup_timestamp_seconds": "Time of the newest good backup.",
    "last_drill_timestamp_seconds": "Time of the last successful test restore.",
    "last_drill_duration_seconds": "Duration of the last successful test restore.",
    "changes_saved_until_timestamp_seconds": "Time until which all changes are recorded.",
    "newest_backup_keys": "Number of live keys in the newest good backup.",
    "newest_backup_keys_without_lease": "Number of its keys without a lease.",
    "newest_backup_encrypted": "Whether the newest good backup is encrypted.",
    "problem": "A failed step, an alert or a warning.",
}


class Reading(NamedTuple):
    """What the metrics say about one repository.

    Attributes:
        role: A label that keeps these series apart from those of the backup job.
        checked_at: The Unix time of the check. It must stand still when the checks stop, because a rule alerts on that.
    """

    path: str
    role: str | None
    report: JobReport
    checked_at: float | None
    restorable_until: datetime | None
    changes_saved_until: datetime | None

    @classmethod
    def of_report(cls, path: str, report: JobReport, checked_at: float, role: str | None) -> Self:
        if (check := report.check) is None:
            return cls(path, role, report, checked_at, None, None)
        return cls(path, role, report, checked_at, check.restorable_until, check.changes_saved_until)

    @classmethod
    def of_outcome(cls, path: str, outcome: RepositoryCheck | Exception, role: str | None, step: str = "check") -> Self:
        """An error of `step` gives metrics too, or the old ones would still show no problem."""
        if isinstance(outcome, Exception):
            report = JobReport(failed_steps=(FailedStep(step=step, message=str(outcome)),))
        else:
            report = JobReport(check=outcome, strict=outcome.strict)
        return cls.of_report(path, report, clock.unix_time(), role)


def write_metrics(
    textfile: str, repository_path: str, outcome: RepositoryCheck | Exception, step: str = "check"
) -> str | None:
    """Replace the file with the metrics of one check, or of the error of `step`.

    If the file can't be written after such an error, the reason is returned, so that it does not hide the first error.
    """
    reading = Reading.of_outcome(repository_path, outcome, "copy" if step == "copy" else None, step)
    if step == "check" and isinstance(outcome, Exception):
        # The path can be a folder, which no later check reports. Its time would raise an alert for a month.
        reading = reading._replace(checked_at=None)
    try:
        write_textfile(textfile, format_metrics([reading]))
    except OSError as error:
        if not isinstance(outcome, Exception):
            raise
        return f"{option('textfile', textfile)} was not written: {error.strerror}"
    return None


def write_textfile(textfile: str, metrics: str) -> None:
    # All users can read the file, because the Prometheus exporter usually runs as another user.
    _core.replace_file(textfile, metrics.encode(), mode=0o644, owner=None)


def format_metrics(readings: Iterable[Reading]) -> str:
    """Format readings as Prometheus text metrics, in which all series of a gauge must stand together."""
    # An id can occur twice, but a series must not.
    gauges: dict[str, dict[str, float]] = {name: {} for name in _GAUGES}
    for reading in readings:
        labels = f"repository={_quote_label(reading.path)}" + (f',role="{reading.role}"' if reading.role else "")
        for name, value in _list_values(reading):
            if value is not None:
                gauges[name][labels] = int(value.timestamp()) if isinstance(value, datetime) else value
        for problem in reading.report.all_problems:
            gauges["problem"][f'{labels},id="{problem.id}",severity="{problem.severity}"'] = 1
    return "".join(_format_gauge(name, series) for name, series in gauges.items() if series)


def _list_values(reading: Reading) -> Iterator[tuple[str, float | datetime | None]]:
    yield "check_timestamp_seconds", None if reading.checked_at is None else int(reading.checked_at)
    yield "alarms", len(reading.report._errors())
    yield "restorable_until_timestamp_seconds", reading.restorable_until
    yield "changes_saved_until_timestamp_seconds", reading.changes_saved_until
    if (check := reading.report.check) is None:
        return
    yield "backups", check.backups
    yield "size_bytes", check.total_size
    if (drill := check.last_drill) is not None:
        yield "last_drill_timestamp_seconds", drill.finished_at
        yield "last_drill_duration_seconds", drill.seconds
    if (newest := check.newest) is not None:
        yield "newest_backup_timestamp_seconds", newest.created_at
        yield "newest_backup_keys", newest.check.key_count if newest.check else None
        yield "newest_backup_keys_without_lease", newest.keys_without_lease
        yield "newest_backup_encrypted", int(newest.encrypted)


def _quote_label(text: str) -> str:
    """Quote text for Prometheus, which needs valid UTF-8 and knows only three escapes."""
    valid = text.encode(errors="backslashreplace").decode()
    escaped = valid.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


def _format_gauge(short_name: str, series: dict[str, float]) -> str:
    """`series` has the value for each set of labels."""
    name = f"dcos_etcd_repository_{short_name}"
    samples = "".join(f"{name}{{{labels}}} {value}\n" for labels, value in series.items())
    return f"# HELP {name} {_GAUGES[short_name]}\n# TYPE {name} gauge\n{samples}"

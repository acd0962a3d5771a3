"""Writes the result of a job or a check as metrics for Prometheus."""

import time
from datetime import datetime

from dcos_etcd import _core
from dcos_etcd._base.output.options import option
from dcos_etcd.models import FailedStep, JobReport, RepositoryCheck


def write_metrics(
    textfile: str, repository_path: str, outcome: RepositoryCheck | Exception, step: str = "check"
) -> str | None:
    """Replace the file. An error of `step` gives metrics too, or the old ones would still show no problem.

    If the file can't be written after such an error, the reason is returned, so that it does not hide the first error.
    """
    if isinstance(outcome, Exception):
        report = JobReport(failed_steps=(FailedStep(step=step, message=str(outcome)),))
    else:
        report = JobReport(check=outcome, strict=outcome.strict)
    try:
        write_textfile(textfile, format_metrics(repository_path, report))
    except OSError as error:
        if not isinstance(outcome, Exception):
            raise
        return f"{option('textfile', textfile)} was not written: {error.strerror}"
    return None


def write_textfile(textfile: str, metrics: str) -> None:
    # All users can read the file, because the Prometheus exporter usually runs as another user.
    _core.replace_file(textfile, metrics.encode(), mode=0o644, owner=None)


def _quote_label(text: str) -> str:
    """Quote text for Prometheus, which needs valid UTF-8 and knows only three escapes."""
    valid = text.encode(errors="backslashreplace").decode()
    escaped = valid.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


def format_metrics(repository_path: str, report: JobReport) -> str:
    """Format a report as Prometheus text metrics."""
    check, problems = report.check, report.all_problems
    metrics: list[tuple[str, str, int | datetime | None]] = [
        ("check_timestamp_seconds", "Time of the last check.", int(time.time())),
        ("alarms", "Number of problems that have failed the last run or check.", len(report._errors())),
    ]
    if check is not None:
        backup_time = check.newest.created_at if check.newest else None
        drill_time = check.last_drill.finished_at if check.last_drill is not None else None
        saved_until = check.changes_saved_until
        metrics += [
            ("backups", "Number of backups, including bad ones.", check.backups),
            ("size_bytes", "Size of all backups.", check.total_size),
            ("newest_backup_timestamp_seconds", "Time of the newest good backup.", backup_time),
            ("last_drill_timestamp_seconds", "Time of the last successful test restore.", drill_time),
            ("changes_saved_until_timestamp_seconds", "Time until which all changes are recorded.", saved_until),
        ]
        if newest := check.newest:
            keys = newest.check.key_count if newest.check else None
            metrics += [
                ("newest_backup_keys", "Number of live keys in the newest good backup.", keys),
                ("newest_backup_keys_without_lease", "Number of its keys without a lease.", newest.keys_without_lease),
                ("newest_backup_encrypted", "Whether the newest good backup is encrypted.", int(newest.encrypted)),
            ]
    # The metrics of a copy must not hide that those of the backup job are missing.
    label = f"repository={_quote_label(repository_path)}" + ',role="copy"' * report._is_copy()
    gauges = [
        _format_gauge(name, description, {label: int(value.timestamp()) if isinstance(value, datetime) else value})
        for name, description, value in metrics
        if value is not None
    ]
    # An id can occur twice, but a series must not.
    if series := {f'{label},id="{problem.id}",severity="{problem.severity}"': 1 for problem in problems}:
        gauges.append(_format_gauge("problem", "A failed step, an alert or a warning.", series))
    return "".join(gauges)


def _format_gauge(name: str, description: str, series: dict[str, int]) -> str:
    """`series` has the value for each set of labels."""
    name = f"dcos_etcd_repository_{name}"
    samples = "".join(f"{name}{{{labels}}} {value}\n" for labels, value in series.items())
    return f"# HELP {name} {description}\n# TYPE {name} gauge\n{samples}"

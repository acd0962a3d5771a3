"""Writes the result of a check as metrics for Prometheus."""

import time
from datetime import datetime

from dcos_etcd import _core
from dcos_etcd._base.output.options import option
from dcos_etcd.models import RepositoryCheck


def write_metrics(textfile: str, repository_path: str, outcome: RepositoryCheck | Exception) -> str | None:
    """Replace the file. An error of the check gives metrics too, or the old ones would still show no problem.

    If the file can't be written after such an error, the reason is returned, so that it does not hide the first error.
    """
    try:
        write_textfile(textfile, format_metrics(repository_path, None if isinstance(outcome, Exception) else outcome))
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


def format_metrics(repository_path: str, check: RepositoryCheck | None, failed_steps: int = 0) -> str:
    """Format a check as Prometheus text metrics. A failed check (`None`) is an alarm, and so is each step of a job."""
    alarms = max(failed_steps, 1) if check is None else failed_steps + len(check.alarms)
    metrics: list[tuple[str, str, int | datetime | None]] = [
        ("check_timestamp_seconds", "Time of the last check.", int(time.time())),
        ("alarms", "Number of problems that the last check found.", alarms),
    ]
    if check is not None:
        backup_time = check.newest.created_at if check.newest else None
        drill_time = check.last_drill.finished_at if check.last_drill else None
        saved_until = check.changes_saved_until
        metrics += [
            ("backups", "Number of backups, including bad ones.", check.backups),
            ("size_bytes", "Size of all backups.", check.total_size),
            ("newest_backup_timestamp_seconds", "Time of the newest good backup.", backup_time),
            ("last_drill_timestamp_seconds", "Time of the last successful test restore.", drill_time),
            ("changes_saved_until_timestamp_seconds", "Time until which all changes are recorded.", saved_until),
        ]
    label = _quote_label(repository_path)
    lines: list[str] = []
    for name, description, value in metrics:
        if value is not None:
            full_name = f"dcos_etcd_repository_{name}"
            number = int(value.timestamp()) if isinstance(value, datetime) else value
            lines += [f"# HELP {full_name} {description}", f"# TYPE {full_name} gauge"]
            lines.append(f"{full_name}{{repository={label}}} {number}")
    return "\n".join([*lines, ""])

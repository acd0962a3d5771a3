"""The command `dcos-etcdctl check`: checks the backups in a repository, and writes metrics."""

import argparse
import time
from datetime import datetime

from dcos_etcd import _core
from dcos_etcd._commands.repository import Repository
from dcos_etcd.cli._output import print_quiet_failure, print_stderr
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import add_ping_flag, with_ping
from dcos_etcd.cli._report import print_result
from dcos_etcd.models import RepositoryCheck


def _add_args(parser: argparse.ArgumentParser) -> None:
    shared.add_repository(parser)
    shared.add_duration_flag(parser, "--max-age", "fail if the newest saved data is older, such as 2h")
    shared.add_duration_flag(parser, "--max-drill-age", "fail if the last successful 'drill' is older")
    parser.add_argument(
        "--textfile", metavar="FILE", help="also write metrics for Prometheus to FILE; replaces an existing file"
    )
    parser.add_argument(
        "--accept-reset",
        metavar="NAME",
        help="end the alarm cluster-reset that gives this name, and let 'prune' delete the backups before the reset",
    )
    shared.add_reading_flags(parser)
    add_ping_flag(parser)
    shared.add_output_flags(parser, "table", "json")


@with_ping
def _run(flags: argparse.Namespace) -> str | None:
    repository = Repository(flags.path)
    try:
        check = repository.check(
            max_age=flags.max_age,
            max_drill_age=flags.max_drill_age,
            identity=flags.identity,
            read_all=flags.read_all,
            accept_reset=flags.accept_reset,
        )
    except Exception:
        # A failed check writes metrics too. Otherwise the old metrics would still say that there is no problem.
        try:
            _write_metrics(flags.textfile, repository.path, None)
        except OSError as error:
            print_stderr("error", f"--textfile {flags.textfile} was not written: {error.strerror}")
        raise
    failure = "; ".join(f"{alarm.message} [{alarm.id}]" for alarm in check.alarms)
    try:
        print_result(check, flags.write_out)
        if failure:
            print_quiet_failure(failure)
    finally:
        # The metrics do not depend on a report that can be printed.
        _write_metrics(flags.textfile, repository.path, check)
    return failure or None


def _write_metrics(textfile: str | None, repository_path: str, check: RepositoryCheck | None) -> None:
    if textfile is not None:
        metrics = format_metrics(repository_path, check, time.time())
        # All users can read the file, because the Prometheus exporter usually runs as another user.
        _core.replace_file(textfile, metrics.encode(), mode=0o644, owner=None)


def _quote_label(text: str) -> str:
    """Quote text for Prometheus, which needs valid UTF-8 and knows only three escapes."""
    valid = text.encode(errors="backslashreplace").decode()
    escaped = valid.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


def format_metrics(repository_path: str, check: RepositoryCheck | None, now: float) -> str:
    """Format a check as Prometheus text metrics. If the check itself failed (`None`), report one alarm."""
    metrics: list[tuple[str, str, int | datetime | None]] = [
        ("check_timestamp_seconds", "Time of the last check.", int(now)),
        ("alarms", "Number of problems that the last check found.", len(check.alarms) if check else 1),
    ]
    if check:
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


SPEC = Spec(_add_args, _run)

"""The commands `dcos-etcdctl list`, `prune`, `check` and `drill`, which manage the backups in a repository."""

import argparse
import time
from datetime import datetime

from dcos_etcd import _core
from dcos_etcd.cli._output import DONE, print_quiet_failure, print_stderr
from dcos_etcd.cli._parsing import shared as _flags
from dcos_etcd.cli._ping import add_ping_flag, with_ping
from dcos_etcd.cli._report import print_result
from dcos_etcd.drilling import drill_backup_and_store_result
from dcos_etcd.models import RepositoryCheck
from dcos_etcd.repository import Repository


def _add_repository(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="REPO", help="directory or URL that contains the backups")


def _add_reading_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--read-all",
        action="store_true",
        help="check all change files, and not only the newest 1,000 or 64 MiB; verify all backups of other tools",
    )
    _flags.add_identity_flag(parser)


def add_list_args(parser: argparse.ArgumentParser) -> None:
    _add_repository(parser)
    _add_reading_flags(parser)
    _flags.add_output_flags(parser, "table", "json")


def run_list(flags: argparse.Namespace) -> int:
    listed = Repository(flags.path).list(identity=flags.identity, read_all=flags.read_all)
    print_result(listed, flags.write_out)
    return DONE


def add_prune_args(parser: argparse.ArgumentParser) -> None:
    _add_repository(parser)
    for rule, kept in (
        ("last", "the N newest backups"),
        ("hourly", "the newest backup of each of the last N hours that have one"),
        ("daily", "the same for days (in UTC)"),
        ("weekly", "the same for weeks, which begin on Monday"),
        ("monthly", "the same for months"),
    ):
        parser.add_argument(f"--keep-{rule}", metavar="N", type=_flags.parse_uint, default=0, help=f"keep {kept}")
    _flags.add_duration_flag(
        parser,
        "--keep-within",
        "keep all backups that are at most this much older than the newest one, such as 2d",
        default=0,
    )
    parser.add_argument("--yes", action="store_true", help="delete; without this flag, the plan is only printed")
    _flags.add_identity_flag(parser)
    _flags.add_output_flags(parser, "table", "json")


def run_prune(flags: argparse.Namespace) -> int:
    rules = {name: value for name, value in vars(flags).items() if name.startswith("keep_")}
    report = Repository(flags.path).prune(**rules, dry_run=not flags.yes, identity=flags.identity)
    print_result(report, flags.write_out)
    has_old_backups = not all(decision.keep for decision in report.decisions)
    if report.dry_run and not flags.quiet and (has_old_backups or report.incomplete or report.change_files):
        deleted = "backups" if has_old_backups else "files"
        print_stderr("hint", f"nothing was deleted; add --yes to delete these {deleted}")
    return DONE


def add_check_args(parser: argparse.ArgumentParser) -> None:
    _add_repository(parser)
    _flags.add_duration_flag(parser, "--max-age", "fail if the newest saved data is older, such as 2h")
    _flags.add_duration_flag(parser, "--max-drill-age", "fail if the last successful 'drill' is older")
    parser.add_argument(
        "--textfile", metavar="FILE", help="also write metrics for Prometheus to FILE; replaces an existing file"
    )
    parser.add_argument(
        "--accept-reset",
        metavar="NAME",
        help="end the alarm cluster-reset that gives this name, and let 'prune' delete the backups before the reset",
    )
    _add_reading_flags(parser)
    add_ping_flag(parser)
    _flags.add_output_flags(parser, "table", "json")


@with_ping
def run_check(flags: argparse.Namespace) -> str | None:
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


def add_drill_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="repository, whose newest backup is tested, or a snapshot")
    parser.add_argument(
        "--members",
        metavar="N",
        type=_flags.parse_uint,
        default=3,
        help="number of etcd servers (default 3)",
    )
    parser.add_argument(
        "--at",
        metavar="TIME",
        type=_flags.parse_time,
        help="test the recorded data as it was at TIME in UTC, such as 2026-12-17T06:00:00, or 2h "
        "for two hours ago; 'now' chooses the newest and 'random' a random recorded revision",
    )
    _flags.add_revision_flag(parser, "test the data as it was")
    _flags.add_identity_flag(parser)
    _flags.add_hash_flag(parser)
    add_ping_flag(parser)
    _flags.add_output_flags(parser, "table", "json")


@with_ping
def run_drill(flags: argparse.Namespace) -> str | None:
    result = drill_backup_and_store_result(
        flags.path,
        members=flags.members,
        at=flags.at,
        revision=flags.revision,
        identity=flags.identity,
        skip_hash_check=flags.skip_hash_check,
        progress=flags.progress,
    )
    print_result(result, flags.write_out)
    if not result.failure:
        return None
    failure = f"{result.tested_data} can't be restored: {result.failure}"
    print_quiet_failure(failure)
    return failure

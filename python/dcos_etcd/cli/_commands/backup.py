"""The command `dcos-etcdctl backup`: saves a snapshot of a cluster to a file."""

import argparse
import os
import shutil
import sys
import tempfile
from contextlib import redirect_stdout, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from dcos_etcd import _core, api
from dcos_etcd._base.output.commands import PROGRAM
from dcos_etcd._calls.arguments import STALL_TIMEOUT, as_local_path, is_repository
from dcos_etcd._calls.recipients import read_recipients
from dcos_etcd._calls.tasks import BlockingTask, Task
from dcos_etcd._calls.urls import is_bare_url, locate_url
from dcos_etcd._commands.backup import require_files
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd.cli import _job
from dcos_etcd.cli._local_member import complete_connection
from dcos_etcd.cli._memory import tune_malloc
from dcos_etcd.cli._output import DONE, UsageError, failure_note, print_json, print_stderr, print_warnings, set_hint
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import given_connection_flags, read_connection
from dcos_etcd.cli._parsing.master import add_master_flags, read_master_flags
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import pinging_errors, with_ping
from dcos_etcd.cli._reload import SettingsChanged, reload_settings
from dcos_etcd.cli._report import print_report
from dcos_etcd.exceptions import ArchiveExistsError, CorruptSnapshotError, JobError
from dcos_etcd.models import BackupReport

_SLASH_HINT = "to keep many backups in a repository, give a new name that ends with a slash, such as backups/"
_PLAN_FIELDS = (
    "kind",
    "is_repository",
    "endpoint",
    "skipped",
    "revision",
    "size",
    "included_files",
    "warnings",
    "encrypted",
)


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "path",
        metavar="PATH",
        help="file to create, which must not exist: *.tar.zst, *.tar.gz or *.tar for an archive, *.db for a snapshot "
        "like that of etcdctl, any other name for a tar.gz; or a directory or URL that ends with /, where a name is "
        "chosen; or - for a tar.gz on standard output",
    )
    add_backup_flags(parser)
    parser.add_argument("--pin", metavar="REASON", help="keep this backup from 'prune' until you 'unpin' it")
    job_flags = _job.add_job_flags(parser)
    shared.add_duration_flag(job_flags, "--every", "run as a service, with this time between two backups, such as 1h")
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    shared.add_container_flags(parser)
    add_master_flags(parser, "cluster flags", with_masters_flag=False)


def add_backup_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags for the download, the encryption and the repository of a backup."""
    shared.add_duration_flag(
        parser, "--stall-timeout", "fail if the server sends no data for this long (default 30s)", default=STALL_TIMEOUT
    )
    parser.add_argument(
        "--max-rate",
        metavar="RATE",
        type=shared.parse_rate,
        help="read at most RATE bytes per second from the server, such as 20MiB or 500k",
    )
    shared.add_recipient_flags(parser)
    parser.add_argument(
        "--include",
        metavar="PATH",
        action="append",
        help="also save this file or folder of this machine, such as /etc/kubernetes/pki; needs --recipient; can be "
        "repeated, up to 32 MiB and 10,000 files",
    )
    parser.add_argument(
        "--allow-other-cluster",
        action="store_true",
        help="accept a repository whose backups are of a cluster with other keys and other members",
    )


def backup_options(flags: argparse.Namespace) -> dict[str, Any]:
    """Convert the flags of `add_backup_flags` to keyword arguments."""
    recipients, warnings = read_recipients(flags.recipients, flags.recipients_file)
    print_warnings(warnings)
    return {
        "stall_timeout": flags.stall_timeout,
        "max_rate": flags.max_rate,
        "recipients": recipients,
        "include": flags.include,
        "allow_other_cluster": flags.allow_other_cluster,
    }


def _is_service(flags: argparse.Namespace) -> bool:
    return flags.every is not None and not flags.dry_run


def _run(flags: argparse.Namespace) -> int:
    if not _is_service(flags):
        return _run_once(flags)
    tune_malloc()
    # A signal is the normal end of a service.
    with suppress(KeyboardInterrupt, SystemExit), pinging_errors(flags.ping_url), _job.counting_errors(flags):
        job = _job.read_job_flags(flags)._replace(
            ping_url=flags.ping_url, on_report=partial(_job.print_line, flags=flags)
        )
        while True:
            with suppress(SettingsChanged):
                _schedule(job, _read_options(flags), read_connection(flags, os.environ), flags).run()
    return DONE


def _schedule(
    job: JobSettings, options: dict[str, Any], connection: dict[str, Any], flags: argparse.Namespace
) -> Task[BackupReport]:
    from dcos_etcd._commands.job.schedule import schedule  # noqa: PLC0415 - a plain backup starts faster

    # Each backup finds its members anew, because a container can have been replaced.
    def back_up(repository: str) -> Task[BackupReport]:
        return BlockingTask(partial(_back_up, repository, options, connection, flags))

    return schedule(flags.path, back_up, job, flags.every, partial(reload_settings, flags))


@with_ping
def _run_once(flags: argparse.Namespace) -> None:
    try:
        with _job.counting_errors(flags):
            _save(flags)
    except ArchiveExistsError as error:
        if Path(flags.path).is_file() and not Path(flags.path).suffix:
            set_hint(error, _SLASH_HINT)
        elif is_bare_url(flags.path):
            _, warnings = locate_url(flags.path, "read").run()
            print_warnings(warnings)
        raise


def _read_options(flags: argparse.Namespace) -> dict[str, Any]:
    options = backup_options(flags) | {"as_database": flags.is_etcdctl_command, "progress": flags.progress}
    if flags.pin is not None:
        options["pin"] = flags.pin
    return options


def _save(flags: argparse.Namespace) -> None:
    options, job = _read_options(flags), _job.read_job_flags(flags)
    connection = read_connection(flags, os.environ)
    if flags.dry_run:
        _print_plan(options | _job.job_arguments(job) | {"every": flags.every}, connection, flags)
        return
    if job.is_set:
        _schedule(job._replace(on_report=partial(_job.print_run, flags=flags)), options, connection, flags).run()
        return
    if flags.path != "-":
        report = _back_up(flags.path, options, connection, flags)
        _print_report(report, flags)
        require_files(report)
        return
    if sys.stdout is None or sys.stdout.isatty():
        state = "closed" if sys.stdout is None else "a terminal"
        raise UsageError(f"argument PATH: standard output is {state}", "redirect the archive to a file or a program")
    # Only a complete archive is copied to standard output. So the next program in a pipe never gets a part of a failed
    # backup.
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-") as directory:
        path = f"{directory}/backup.tar.gz.age" if options["recipients"] else f"{directory}/backup.tar.gz"
        try:
            with redirect_stdout(sys.stderr):
                report = replace(_back_up(path, options, connection, flags), path=Path("-"))
                _print_report(report, flags)
        except CorruptSnapshotError as error:
            # The archive of a corrupt member is complete too, and may be the last copy.
            _copy_to_stdout(path)
            error.message += ". The file was written to standard output, so it is no longer at that path"
            raise
        _copy_to_stdout(path)
    require_files(report)


def _copy_to_stdout(path: str) -> None:
    with Path(path).open("rb") as archive:
        shutil.copyfileobj(archive, sys.stdout.buffer)
    sys.stdout.flush()


def _back_up(path: str, options: dict[str, Any], connection: dict[str, Any], flags: argparse.Namespace) -> BackupReport:
    """Return the report even if an included path was missed, because the steps after the backup must still run."""
    try:
        return _call_api(path, options, connection, flags)
    except JobError as error:
        if error.report.backup is None:
            raise
        return error.report.backup


def _call_api(
    path: str, options: dict[str, Any], connection: dict[str, Any], flags: argparse.Namespace
) -> BackupReport:
    master = _find_master(flags, connection)
    if master is None:
        return api.backup(path, **options, **_connect(flags, connection))
    from dcos_etcd import dcos  # noqa: PLC0415 - slow, and needed only on a master

    if (local_path := as_local_path(path)) and not is_repository(path):
        _check_path(local_path)
    timeouts = {name: connection[name] for name in ("dial_timeout", "command_timeout")}
    return dcos.backup(path, **options, **timeouts, **master)


def _print_plan(options: dict[str, Any], connection: dict[str, Any], flags: argparse.Namespace) -> None:
    from dcos_etcd.cli import _plans  # noqa: PLC0415 - needed only for --dry-run

    if (master := _find_master(flags, connection)) is not None:
        from dcos_etcd._machine.dcos import local_master  # noqa: PLC0415 - slow, and needed only on a master

        if flags.path != "-" and (local_path := as_local_path(flags.path)) and not is_repository(flags.path):
            _check_path(local_path)
        found = local_master.read_local_master(master.get("root", "/"))
        connection |= {"endpoints": [*map(found.client_url, (local_master.LEADER, found.address))], "tls": found.tls}
    path = flags.path
    if path == "-":
        path = f"{tempfile.gettempdir()}/{os.urandom(8).hex()}.tar.gz{'.age' if options['recipients'] else ''}"
    plan = api.plan_backup(path, **options, **_connect(flags, connection))
    if plan.is_job:
        flags.path = plan.path
        _job.announce_steps(prunes=plan.prunes)
    _plans.print_backup(flags, review_plan(plan))


def review_plan(plan: api.BackupPlan) -> dict[str, Any]:
    """Print the warnings of a plan, fail if it is not `ok`, and return the fields that `--dry-run` shows."""
    print_warnings(f"{one.endpoint} would be skipped: {one.reason}" for one in plan.skipped)
    print_warnings(plan.warnings)
    if error := plan.include_error:
        from dcos_etcd.models import FailedStep, JobReport  # noqa: PLC0415 - a plain backup starts faster

        report = JobReport(failed_steps=(FailedStep(step="include", message=error),))
        raise JobError(f"the data would be saved, but {error}", report=report)
    return {name: getattr(plan, name) for name in _PLAN_FIELDS}


def _find_master(flags: argparse.Namespace, connection: dict[str, Any]) -> dict[str, Any] | None:
    containers = [f"--{name}" for name in shared.read_container_flags(flags)]
    return read_master_flags(flags, [*given_connection_flags(connection), *containers])


def _connect(flags: argparse.Namespace, connection: dict[str, Any]) -> dict[str, Any]:
    return shared.route_connection(flags, connection) or complete_connection(connection)


def _print_report(report: BackupReport, flags: argparse.Namespace) -> None:
    with failure_note(f"the archive {report.path} is complete"):
        print_warnings(report.warnings)
        if flags.is_etcdctl_command and _core.kind_of_extension(report.path.suffix[1:]) not in (None, "db"):
            print_stderr(
                "warning",
                f"{report.path} is a plain database, because 'snapshot save' writes the same file as etcdctl; use "
                f"'{PROGRAM} backup' for an archive",
            )
        if flags.write_out == "json":
            print_json(report)
        elif not flags.is_etcdctl_command:
            print_report(report._printable())
        elif not flags.quiet:
            print(f"Snapshot saved at {report.path}")


def _check_path(archive_path: Path) -> None:
    """Raise `UsageError` if the file already exists, or if its parent directory is missing.

    The exit status is 2 for both errors, as in the old DC/OS tool.
    """
    if os.path.lexists(archive_path):
        hint = "existing files are never overwritten; choose another name"
        raise UsageError(
            f"argument PATH: {archive_path} already exists", hint if archive_path.suffix else f"{hint}; {_SLASH_HINT}"
        )
    if not archive_path.absolute().parent.is_dir():
        raise UsageError(f"argument PATH: the parent directory of {archive_path} does not exist")


SPEC = Spec(
    _add_args,
    _run,
    ignores_endpoints=None,
    is_service=_is_service,
    dry_run="check the cluster and PATH, and write nothing",
    writes_archive=True,
)

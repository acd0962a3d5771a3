"""The command `dcos-etcdctl backup`: saves a snapshot of a cluster to a file."""

import argparse
import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from contextlib import redirect_stdout, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM
from dcos_etcd._base.paths import exists
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    as_local_path,
    core_path,
    is_repository,
)
from dcos_etcd._calls.options import Saving
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.steps import Steps
from dcos_etcd._calls.urls import is_bare_url, locate_url
from dcos_etcd._commands.backup import BackupPlan, BackupTask, SaveOptions
from dcos_etcd._commands.route import Route
from dcos_etcd.cli import _job
from dcos_etcd.cli._destination import warn_about_folder, warn_about_name
from dcos_etcd.cli._local_member import complete_connection, warn_about_retired_unit
from dcos_etcd.cli._memory import tune_malloc
from dcos_etcd.cli._output import (
    DONE,
    UsageError,
    current_outcome,
    failure_note,
    print_json,
    print_problems,
    print_warning,
    print_warnings,
    set_hint,
)
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import given_connection_flags, read_connection
from dcos_etcd.cli._parsing.master import add_master_flags, read_master_flags
from dcos_etcd.cli._parsing.options import add_container_flags, add_options, read_options
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import pinging_errors, with_ping
from dcos_etcd.cli._reload import reload_settings
from dcos_etcd.cli._report import print_report
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.exceptions import ArchiveExistsError, CorruptSnapshotError, JobError
from dcos_etcd.models import BackupReport
lazy from dcos_etcd.cli import _plans
lazy from dcos_etcd.dcos._backup import MasterRoute
lazy from dcos_etcd.models import FailedStep, JobReport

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
    "problems",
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
    add_options(parser, Saving)
    parser.add_argument("--pin", metavar="REASON", help="keep this backup from 'prune' until you 'unpin' it")
    add_accept_flag(parser)
    job_flags = _job.add_job_flags(parser)
    shared.add_duration_flag(job_flags, "--every", "run as a service, with this time between two backups, such as 1h")
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    add_container_flags(parser)
    add_master_flags(parser, "cluster flags", with_masters_flag=False)


def to_access(connection: dict[str, Any]) -> ClusterAccess:
    """Convert a result of `read_connection`."""
    others = (connection[name] for name in ("tls", "user", "dial_timeout", "command_timeout"))
    return ClusterAccess(connection.get("endpoints", DEFAULT_ENDPOINTS), *others)


def _is_service(flags: argparse.Namespace) -> bool:
    return flags.every is not None and not flags.dry_run


def _run(flags: argparse.Namespace) -> int:
    warn_about_name(flags.path)
    warn_about_folder(flags.path)
    if not _is_service(flags):
        return _run_once(flags)
    tune_malloc()
    # A signal is the normal end of a service.
    with suppress(KeyboardInterrupt, SystemExit), pinging_errors(flags.ping_url), _job.counting_errors(flags):
        task = _create_task(flags)
        job = task.job._replace(ping_url=flags.ping_url, on_report=partial(_job.print_line, flags=flags))
        replace(task, job=job, before_retry=partial(reload_settings, flags, _create_checked_task)).run()
    return DONE


def _create_task(flags: argparse.Namespace) -> BackupTask:
    options = SaveOptions.read(
        read_options(flags, Saving), kind="db" if flags.is_etcdctl_command else None, pin=flags.pin
    )
    find_route = _choose_route(flags, read_connection(flags, os.environ))
    job, accepted = _job.read_job_flags(flags), read_accepted(flags.accept)
    return BackupTask(flags.path, find_route, lambda: options, job, flags.every, flags.progress, accepted)


def _create_checked_task(flags: argparse.Namespace) -> BackupTask:
    """Also raise the errors of the settings that otherwise only the backup would find."""
    task, connection = _create_task(flags), read_connection(flags, os.environ)
    access = to_access(shared.route_connection(flags, connection) or connection)
    _core.check_backup_settings(core_path(flags.path), access=access, recipients=task.read_options().core["recipients"])
    return task


def _choose_route(flags: argparse.Namespace, connection: dict[str, Any]) -> Callable[[], Route]:
    """Check the flags that name the cluster, and return the function that finds its members."""
    containers = shared.read_container_flags(flags)
    master = read_master_flags(flags, [*given_connection_flags(connection), *(f"--{name}" for name in containers)])
    routed = shared.route_connection(flags, connection)

    def find_route() -> Route:
        if master is None:
            warn_about_retired_unit(routed or connection)
            access = to_access(routed or complete_connection(connection))
            return Route(access, containers)
        if flags.path != "-" and (local_path := as_local_path(flags.path)) and not is_repository(flags.path):
            _check_path(local_path)
        return MasterRoute(connection["dial_timeout"], connection["command_timeout"], **master)

    return find_route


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
            print_problems(warnings)
        raise


def _save(flags: argparse.Namespace) -> None:
    task = _create_task(flags)
    if task.job.is_set and not flags.dry_run:
        replace(task, job=_job.report_once(task.job, flags, partial(_job.print_run, flags=flags))).run()
        return
    if flags.dry_run or not is_repository(flags.path):  # the verdict on a repository has them
        print_problems(task.read_warnings())
    if flags.dry_run:
        _print_plan(task, flags)
    elif flags.path == "-":
        _save_to_stdout(task, flags)
    else:
        _save_file(task, flags)


def _save_file(task: BackupTask, flags: argparse.Namespace) -> None:
    """Take a backup without job flags. Only a backup into a repository gets a verdict."""
    verdicts: list[JobReport] = []

    def print_verdict(verdict: JobReport) -> None:
        verdicts.append(verdict)
        _job.print_run(verdict, flags, is_plain=True)
        current_outcome().note = f"the archive {verdict.backup and verdict.backup.path} is complete"

    job = _job.report_once(task.job, flags, print_verdict)._replace(is_plain=True)
    try:
        report = replace(task, job=job).run()
    except JobError as error:
        # The data is saved all the same.
        if not verdicts and error.report.backup is not None:
            _print_report(error.report.backup, flags)
        raise
    if not verdicts:
        _print_report(report, flags)


def _save_to_stdout(task: BackupTask, flags: argparse.Namespace) -> None:
    if sys.stdout is None or sys.stdout.isatty():
        state = "closed" if sys.stdout is None else "a terminal"
        raise UsageError(f"argument PATH: standard output is {state}", "redirect the archive to a file or a program")
    # Only a complete archive is copied to standard output. So the next program in a pipe never gets a part of a failed
    # backup.
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-") as directory:
        path = f"{directory}/backup{_stdout_extension(task)}"
        try:
            with redirect_stdout(sys.stderr):
                _save_file(replace(task, path=path), flags)
        except JobError:
            _copy_to_stdout(path)
            raise
        except CorruptSnapshotError as error:
            # The archive of a corrupt member is complete too, and may be the last copy.
            _copy_to_stdout(path)
            error.message += ". The file was written to standard output, so it is no longer at that path"
            raise
        _copy_to_stdout(path)


def _stdout_extension(task: BackupTask) -> str:
    return ".tar.gz.age" if task.read_options().core["recipients"] else ".tar.gz"


def _copy_to_stdout(path: str) -> None:
    with Path(path).open("rb") as archive:
        shutil.copyfileobj(archive, sys.stdout.buffer)
    sys.stdout.flush()


def _print_plan(task: BackupTask, flags: argparse.Namespace) -> None:
    if flags.path == "-":
        task = replace(task, path=f"{tempfile.gettempdir()}/{os.urandom(8).hex()}{_stdout_extension(task)}")
    plan = Steps(task.plan).run()
    if plan.is_job:
        flags.path = plan.path
        _job.announce_steps(prunes=plan.prunes)
    _plans.print_backup(flags, review_plan(plan))


def review_plan(plan: BackupPlan) -> dict[str, Any]:
    """Print the warnings of a plan, fail if it is not `ok`, and return the fields that `--dry-run` shows."""
    for skipped in plan.skipped:
        print_warning("endpoint-skipped", f"{skipped.endpoint} would be skipped: {skipped.reason}")
    print_warnings(plan.warnings)
    if error := plan.include_error:
        report = JobReport(failed_steps=(FailedStep(step="include", message=error),))
        raise JobError(f"the data would be saved, but {error}", report=report)
    return {name: getattr(plan, name) for name in _PLAN_FIELDS}


def _print_report(report: BackupReport, flags: argparse.Namespace) -> None:
    if flags.path == "-":
        report = replace(report, path=Path("-"))
    with failure_note(f"the archive {report.path} is complete"):
        print_warnings(report.warnings)
        if flags.is_etcdctl_command and _core.kind_of_extension(report.path.suffix[1:]) not in (None, "db"):
            print_warning(
                "file-name",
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
    parent = archive_path.absolute().parent
    if not (exists(parent) and parent.is_dir()):
        raise UsageError(f"argument PATH: the parent directory of {archive_path} does not exist")


SPEC = Spec(
    _add_args,
    _run,
    ignores_endpoints=None,
    saves_first=True,
    is_service=_is_service,
    dry_run="check the cluster and PATH, and write nothing",
    writes_archive=True,
)

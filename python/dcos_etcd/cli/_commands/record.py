"""The command `dcos-etcdctl record`: records all changes of a cluster in a repository."""

import argparse
import os
import threading

from dcos_etcd import _core
from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    path_word,
)
from dcos_etcd._calls import log
from dcos_etcd._calls.options import Saving
from dcos_etcd._calls.steps import Steps
from dcos_etcd._calls.tasks import is_after_completion
from dcos_etcd._commands.backup import BackupTask, SaveOptions
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd._commands.record import CHANGES_SAVED_NOTE, record_task
from dcos_etcd._commands.route import Route
from dcos_etcd.cli import _job
from dcos_etcd.cli._commands.backup import review_plan, to_access
from dcos_etcd.cli._destination import warn_about_folder
from dcos_etcd.cli._local_member import complete_connection, warn_about_retired_unit
from dcos_etcd.cli._memory import tune_malloc
from dcos_etcd.cli._output import DONE, UsageError, print_problems
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.options import add_options, read_options
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import pinging_errors
from dcos_etcd.cli._repository import open_repository
lazy from dcos_etcd.cli import _plans


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="REPO", help="directory or URL for the changes and the backups")
    shared.add_duration_flag(
        parser, "--max-delay", "collect changes for this time, and then save them (default 1.5s)", default=1.5
    )
    shared.add_duration_flag(
        parser,
        "--backup-every",
        "time between two backups (default 6h)",
        default=6 * 3600.0,
        aliases=("--every",),
    )
    add_options(parser, Saving)
    parser.add_argument(
        "-q", "--quiet", action="store_true", default=argparse.SUPPRESS, help="print only warnings and errors"
    )
    _job.add_job_flags(parser)
    shared.add_cluster_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    with pinging_errors(None if flags.dry_run else flags.ping_url), _job.counting_errors(flags):
        return _record(flags)


def _record(flags: argparse.Namespace) -> int:
    _, dot, extension = flags.path.rpartition(".")
    if dot and (extension == _core.ENCRYPTED_EXTENSION or _core.kind_of_extension(extension)):
        raise UsageError(
            f"argument REPO: {flags.path} is the name of a file, but 'record' needs a directory",
            f"run '{Command(PROGRAM, 'backup', path_word(flags.path))}' for a single backup",
        )
    warn_about_folder(flags.path)
    connection = read_connection(flags, os.environ)
    warn_about_retired_unit(connection)
    access = to_access(complete_connection(connection))
    job = _job.read_job_flags(flags)._replace(ping_url=flags.ping_url)
    path, options = open_repository(flags.path).path, SaveOptions.read(read_options(flags, Saving))
    if flags.dry_run:
        print_problems(options.warnings)
        route = Route(access)
        backup = BackupTask(path, lambda: route, lambda: options, JobSettings({}), None, None)
        plan = review_plan(Steps(backup.plan).run())
        if job.is_set:
            _job.plan_job(flags.path, job)
        _plans.print_backup(flags, plan, is_recording=True)
        return DONE
    tune_malloc()
    started = threading.Event()
    try:
        record_task(
            path, access, options, job, max_delay=flags.max_delay, backup_every=flags.backup_every, on_start=started.set
        ).run()
    except (KeyboardInterrupt, SystemExit) as stop:
        # A signal is the normal end of this command. Nothing is saved if it came before the recorder began.
        if not is_after_completion(stop):
            stop.add_note("the last changes may not be saved: start 'record' again, or take a backup")
            raise
        log.info("record", f"stopped: {CHANGES_SAVED_NOTE}")
    except Exception:
        # The error has the same form as in all commands, so this line gives its time.
        if started.is_set():
            log.info("record", "ending with an error")
        raise
    return DONE


SPEC = Spec(
    _add_args,
    _run,
    ignores_endpoints=None,
    saves_first=True,
    is_service=lambda _: True,
    dry_run="check the cluster and REPO, write nothing, and end",
)

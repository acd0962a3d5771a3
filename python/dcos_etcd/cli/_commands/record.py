"""The command `dcos-etcdctl record`: records all changes of a cluster in a repository."""

import argparse
import os
import threading

from dcos_etcd import _core, api
from dcos_etcd._base.notes import add_note, get_notes
from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    path_word,
)
from dcos_etcd._calls import log
from dcos_etcd._commands.record import CHANGES_SAVED_NOTE
from dcos_etcd.cli import _job
from dcos_etcd.cli._commands.backup import add_backup_flags, backup_options, review_plan
from dcos_etcd.cli._local_member import complete_connection
from dcos_etcd.cli._memory import tune_malloc
from dcos_etcd.cli._output import DONE, UsageError
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import pinging_errors
from dcos_etcd.cli._repository import open_repository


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
        aliases=("--every", "--snapshot-every"),
    )
    add_backup_flags(parser)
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
    connection = complete_connection(read_connection(flags, os.environ))
    job = _job.read_job_flags(flags)._replace(ping_url=flags.ping_url)
    if flags.dry_run:
        from dcos_etcd.cli import _plans  # noqa: PLC0415 - needed only for --dry-run

        plan = review_plan(api.plan_backup(open_repository(flags.path), **backup_options(flags), **connection))
        if job.is_set:
            _job.plan_job(flags.path, job)
        _plans.print_backup(flags, plan, is_recording=True)
        return DONE
    tune_malloc()
    started = threading.Event()
    try:
        open_repository(flags.path).record(
            **connection,
            **backup_options(flags),
            max_delay=flags.max_delay,
            backup_every=flags.backup_every,
            **_job.read_keep_flags(flags),
            max_age=job.max_age,
            max_drill_age=job.max_drill_age,
            textfile=job.textfile,
            metrics_address=job.metrics_address,
            ping_url=job.ping_url,
            strict=job.strict,
            on_start=started.set,
        )
    except (KeyboardInterrupt, SystemExit) as stop:
        # A signal is the normal end of this command. The note is missing if the signal came before the recorder began.
        if CHANGES_SAVED_NOTE not in get_notes(stop):
            add_note(stop, "the last changes may not be saved: start 'record' again, or take a backup")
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
    is_service=lambda _: True,
    dry_run="check the cluster and REPO, write nothing, and end",
)

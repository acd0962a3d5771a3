"""The command `dcos-etcdctl copy`: brings a second repository up to date."""

import argparse
import os
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial

from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._base.variables import REPOSITORY, refuse, replace_store
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._commands.copy import CopyJob, DrillSettings
from dcos_etcd.cli import _job
from dcos_etcd.cli._memory import tune_malloc
from dcos_etcd.cli._objects import add_encryption_flag
from dcos_etcd.cli._output import DONE, UsageError, as_usage_error, would
from dcos_etcd.cli._parsing import env_file, shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import pinging_errors, with_ping
from dcos_etcd.cli._reload import are_files, reload_settings
from dcos_etcd.cli._report import print_result
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.models import Problem


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.usage = f"{parser.prog} ORIGINAL COPY [flags]"
    parser.add_argument("original", metavar="ORIGINAL", nargs="?", help="repository to read: a directory or a URL")
    parser.add_argument(
        "path",
        metavar="COPY",
        nargs="?",
        help="repository to bring up to date; omit both if --from-env-file and --env-file each set REPOSITORY",
    )
    parser.add_argument(
        "--from-env-file",
        metavar="FILE",
        action="append",
        default=[],
        help="read the key and the endpoint of ORIGINAL from FILE; those of --env-file count only for COPY",
    )
    parser.add_argument(
        "--drill",
        action="store_true",
        help="also test a restore of the newest data in the copy; encrypted data needs --identity",
    )
    shared.add_identity_flag(parser)
    add_encryption_flag(parser)
    add_accept_flag(parser)
    parser.add_argument(
        "--allow-other-cluster",
        action="store_true",
        help="write to a copy whose backups are of a cluster with other members; pass it once after a rebuild",
    )
    job_flags = _job.add_job_flags(
        parser,
        "The copy is checked after each run. With a --keep flag, it gets only the backups that it would keep, and the "
        "others are deleted there. Without one, it gets all backups, and nothing is deleted.",
        "; not checked without another of these flags",
    )
    shared.add_duration_flag(job_flags, "--every", "run as a service, with this time between two runs, such as 1h")
    shared.add_output_flags(parser, "table", "json")


def _is_service(flags: argparse.Namespace) -> bool:
    return flags.every is not None and not flags.dry_run


def _read_original(flags: argparse.Namespace) -> dict[str, str]:
    with as_usage_error():
        settings = env_file.read_env_files(flags.from_env_file, "--from-env-file")
        settings.check()
    return settings.of_files


def _fill_paths(flags: argparse.Namespace) -> None:
    """Take both paths from the files. With one path alone, it would be unclear which repository gets pruned."""
    if flags.original is None and flags.from_env_file and env_file.FROM_FILES.get(REPOSITORY):
        flags.original = _read_original(flags).get(REPOSITORY)
        flags.path = flags.original and env_file.FROM_FILES[REPOSITORY]
    if not flags.path:
        hint = "give both paths, or set REPOSITORY in both --from-env-file and --env-file"
        raise UsageError("the arguments ORIGINAL and COPY are required", hint)
    flags.original, flags.path = clean_repository_path(flags.original), clean_repository_path(flags.path)


def _run(flags: argparse.Namespace) -> int:
    with pinging_errors(None if flags.dry_run else flags.ping_url):
        _fill_paths(flags)
    if not _is_service(flags):
        return _run_once(flags)
    tune_malloc()
    # A signal is the normal end of a service.
    with suppress(KeyboardInterrupt, SystemExit), pinging_errors(flags.ping_url), _job.counting_errors(flags, "copy"):
        step = _create_step(flags)
        job = step.job._replace(ping_url=flags.ping_url, on_report=partial(_job.print_line, flags=flags))
        replace(step, job=job).to_task(flags.every, dry_run=False, before_retry=partial(_reload, flags, step)).run()
    return DONE


def _reload(flags: argparse.Namespace, step: CopyJob) -> CopyJob | Problem | None:
    """Rejected settings bring the outer variables back too, and those can be the original's."""
    result = reload_settings(flags, lambda _: step, backs_up=False)
    env_file.drop_outer_store()
    return result


def _create_step(flags: argparse.Namespace) -> CopyJob:
    outer = env_file.read_outer_environment()
    env_file.drop_outer_store()

    def read_variables() -> dict[str, str]:
        if not flags.from_env_file:
            return outer
        try:
            return replace_store(outer, _read_original(flags))
        except UsageError as error:
            # A service outlives this error, and reads the file again for its next run.
            raise refuse(str(error), error.hint) from None

    variables = read_variables if are_files(flags.from_env_file) else cache(read_variables)
    identity, accepted = list(map(os.fspath, flags.identity or ())), read_accepted(flags.accept)
    drill = DrillSettings(identity, flags.encryption_config, accepted) if flags.drill else None
    job = _job.read_job_flags(flags)
    return CopyJob(flags.original, flags.path, variables, job, drill, flags.progress, flags.allow_other_cluster)


@with_ping
def _run_once(flags: argparse.Namespace) -> None:
    with _job.counting_errors(flags, "copy"):
        step = _create_step(flags)
        if not flags.dry_run:
            job = _job.report_once(step.job, flags, partial(_job.print_run, flags=flags))
            replace(step, job=job._replace(is_plain=not step.job.is_set)).to_task(None, dry_run=False).run()
        elif (plan := step.to_task(flags.every, dry_run=True).run().copy) is not None:
            print_result(plan, flags.write_out)
            steps = ["drill"] * flags.drill + ["prune"] * step.job.prunes + ["check"]
            would(f"copy these files, and then {', '.join(steps)} the copy")


SPEC = Spec(
    _add_args,
    _run,
    has_repository=False,
    has_stores=True,
    is_service=_is_service,
    dry_run="say what would be copied, and write nothing",
)

"""The command `dcos-etcdctl check`: checks the backups in a repository, and writes metrics."""

import argparse

from dcos_etcd._commands.metrics import write_metrics
from dcos_etcd.cli._job import add_check_flags
from dcos_etcd.cli._output import print_quiet_failure, print_stderr, set_hint
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import add_ping_flag, with_ping
from dcos_etcd.cli._report import print_result
from dcos_etcd.cli._repository import open_repository
from dcos_etcd.models import JobReport, RepositoryAlarm, RepositoryCheck
lazy from dcos_etcd.cli import _plans


def _add_args(parser: argparse.ArgumentParser) -> None:
    shared.add_repository(parser)
    add_check_flags(parser)
    parser.add_argument(
        "--strict",
        action="store_true",
        help="also fail for the other lasting warnings, such as one missing included file",
    )
    parser.add_argument(
        "--accept",
        "--accept-reset",
        metavar="NAME",
        action="append",
        help="end an alert or a lasting warning until its cause comes back; the message gives NAME; can be repeated",
    )
    shared.add_reading_flags(parser)
    add_ping_flag(parser)
    shared.add_output_flags(parser, "table", "json")


@with_ping
def _run(flags: argparse.Namespace) -> str | None:
    repository = open_repository(flags.path)
    if flags.dry_run:
        _plans.skip_check_writes(flags)
    try:
        check = repository.check(
            max_age=flags.max_age,
            max_drill_age=flags.max_drill_age,
            identity=flags.identity,
            read_all=flags.read_all,
            accept=flags.accept or (),
            strict=flags.strict,
        )
    except Exception as error:
        _write_metrics(flags.textfile, repository.path, error)
        if isinstance(error, FileNotFoundError) and flags.path in ("perf", "datascale"):
            set_hint(error, f"'check' examines backups; for a load test, use 'etcdctl check {flags.path}'")
        raise
    failure = JobReport(check=check, strict=flags.strict)._describe_failure()
    try:
        if flags.accept and flags.write_out != "json" and not flags.quiet:
            print(*(f"accepted {name}" for name in flags.accept), sep="\n")
        print_result(check, flags.write_out)
        if failure:
            print_quiet_failure(failure)
    finally:
        # The metrics do not depend on a report that can be printed.
        _write_metrics(flags.textfile, repository.path, check)
    return failure


def _write_metrics(textfile: str | None, repository_path: str, outcome: RepositoryCheck | Exception) -> None:
    if textfile is not None and (failure := write_metrics(textfile, repository_path, outcome)):
        print_stderr("error", failure)


def _failed_report(error_id: str, message: str) -> dict[str, object]:
    return {"healthy": False, "alarms": [RepositoryAlarm(id=error_id, message=message)]}


SPEC = Spec(
    _add_args,
    _run,
    dry_run="check, but leave out --accept, --textfile and --ping-url",
    failed_report=_failed_report,
)

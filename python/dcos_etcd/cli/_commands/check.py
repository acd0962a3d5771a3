"""The command `dcos-etcdctl check`: checks the backups in one or several repositories, and writes metrics."""

import argparse

from dcos_etcd._calls.arguments import read_identities
from dcos_etcd._calls.options import Checks
from dcos_etcd._commands.check import accept_task
from dcos_etcd._commands.metrics import write_metrics
from dcos_etcd._commands.overview import check, write_overview
from dcos_etcd.cli._output import UsageError, print_quiet_failure, print_stderr, set_hint, would
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.options import add_options
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import add_ping_flag, with_ping
from dcos_etcd.cli._report import print_result
from dcos_etcd.cli._repository import open_repository
from dcos_etcd.models import JobReport, Overview, RepositoryAlarm, RepositoryCheck


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "paths", metavar="REPO", nargs="+", help="repositories, or the folder or prefix that holds several"
    )
    add_options(parser, Checks, ["strict"])
    parser.add_argument(
        "--strict",
        action="store_true",
        help="also fail for smaller problems, such as one missing included file",
    )
    parser.add_argument(
        "--accept",
        "--accept-reset",
        metavar="NAME",
        action="append",
        help="accept a problem until its cause comes back; the message gives NAME; can be repeated",
    )
    shared.add_duration_flag(
        parser, "--timeout", "fail a repository whose check takes longer (default 2m for several, without --read-all)"
    )
    shared.add_reading_flags(parser)
    add_ping_flag(parser)
    shared.add_output_flags(parser, "table", "json")


@with_ping
def _run(flags: argparse.Namespace) -> str | None:
    if flags.accept and len(flags.paths) > 1:
        raise UsageError("--accept needs one repository", "run the command that the alert prints")
    paths = [open_repository(path).path for path in flags.paths]
    if flags.dry_run and flags.textfile is not None:
        would(f"write the metrics to {flags.textfile}")
        flags.textfile = None
    try:
        result = _check(paths, flags)
    except Exception as error:
        _write_metrics(flags.textfile, paths[0], error)
        if isinstance(error, FileNotFoundError) and flags.paths[0] in ("perf", "datascale"):
            set_hint(error, f"'check' examines backups; for a load test, use 'etcdctl check {flags.paths[0]}'")
        raise
    report = result if isinstance(result, Overview) else JobReport(check=result, strict=flags.strict)
    failure = report._describe_failure()
    try:
        if flags.accept and flags.write_out != "json" and not (flags.quiet or flags.dry_run):
            print(*(f"accepted {name}" for name in flags.accept), sep="\n")
        print_result(result, flags.write_out)
        if failure:
            print_quiet_failure(failure)
    finally:
        # The metrics do not depend on a report that can be printed.
        _write_metrics(flags.textfile, paths[0], result)
    return failure


def _check(paths: list[str], flags: argparse.Namespace) -> Overview | RepositoryCheck:
    """Return the check itself if the only path is the only repository."""
    identity = flags.identity = read_identities(flags.identity)
    accepting = accept_task(
        paths[0], flags.accept or (), identity=identity, read_all=flags.read_all, dry_run=flags.dry_run
    )
    for name in accepting.run() if flags.accept else ():
        if flags.dry_run:
            would(f"accept {name}")
    overview = check(
        paths,
        max_age=flags.max_age,
        max_drill_age=flags.max_drill_age,
        identity=flags.identity,
        read_all=flags.read_all,
        strict=flags.strict,
        timeout=flags.timeout,
    )
    if not overview._is_single:
        return overview
    if isinstance(outcome := overview.repositories[0]._outcome(), Exception):
        raise outcome
    return outcome


def _write_metrics(textfile: str | None, path: str, outcome: Overview | RepositoryCheck | Exception) -> None:
    if textfile is None:
        return
    if isinstance(outcome, Overview):
        write_overview(textfile, outcome)
    elif failure := write_metrics(textfile, path, outcome):
        print_stderr("error", failure)


def _failed_report(error_id: str, message: str) -> dict[str, object]:
    return {"healthy": False, "alarms": [RepositoryAlarm(id=error_id, message=message)]}


SPEC = Spec(
    _add_args,
    _run,
    rest="paths",
    dry_run="check, but leave out --accept, --textfile and --ping-url",
    failed_report=_failed_report,
)

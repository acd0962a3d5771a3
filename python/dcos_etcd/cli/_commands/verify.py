"""The command `dcos-etcdctl verify`: checks snapshots for corruption."""

import argparse

from dcos_etcd._base.errors import error_id
from dcos_etcd._base.output.formats import escape_text, format_count, to_json_value
from dcos_etcd._calls.arguments import is_repository, read_identities
from dcos_etcd._calls.urls import is_bare_url, locate_url
from dcos_etcd._commands import verify
from dcos_etcd.cli._output import (
    DONE,
    FAILED,
    describe_error,
    print_error,
    print_json,
    print_messages,
    print_quiet_failure,
    print_stderr,
    report_error,
    would,
)
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import print_result
from dcos_etcd.exceptions import CorruptSnapshotError, DataDefect, EtcdError, InvalidArgumentError, SnapshotError
from dcos_etcd.models import VerifyReport
lazy from dcos_etcd._commands.drill.damage import mark_bad
lazy from dcos_etcd._commands.repository import Repository
lazy from dcos_etcd.cli import _plans
lazy from dcos_etcd.models import RepositoryVerification

_CAUSES = ("free-list", "transfer", "zip")
"""Codes of the defects that explain all others, and say how to go on."""


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "paths", metavar="PATH", nargs="+", help="snapshots, or repositories to check their newest data"
    )
    parser.add_argument(
        "--all",
        dest="all_backups",
        action="store_true",
        help="check all files of a repository, not only its newest data",
    )
    shared.add_hash_flag(parser)
    parser.add_argument("--mark-bad", action="store_true", help=argparse.SUPPRESS)  # repeats the default
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    flags.has_identity = bool(flags.identity)
    flags.identity = read_identities(flags.identity)
    return max([_verify(path, flags) for path in flags.paths])


def _check(path: str, flags: argparse.Namespace) -> VerifyReport | RepositoryVerification:
    """Verify a file, or backups of a repository. Without a private key, the repository still has their hashes."""
    if is_bare_url(path):
        path, warnings = locate_url(path, "read-at" if flags.all_backups else "read").run()
        # The report of a single file has the same warnings.
        print_messages(warnings if is_repository(path) else ())
    if flags.all_backups:
        if is_repository(path):
            return _check_repository(path, flags)
        print_stderr("warning", f"--all has no effect, because {path} is not a repository; a repository ends with /")
    try:
        # `_verify` marks the file, after it has printed the error.
        return verify.verify(
            path,
            skip_hash_check=flags.skip_hash_check,
            mark_bad=False,
            identity=flags.identity,
            progress=flags.progress,
        )
    except InvalidArgumentError as error:
        if not error._needs_key or flags.has_identity or not is_repository(path):
            raise
        report = _check_repository(path, flags)
        if all(result.checked == "nothing" for result in report.backups):
            raise
        return report


def _check_repository(path: str, flags: argparse.Namespace) -> RepositoryVerification:
    return Repository(path).verify(
        all_backups=flags.all_backups,
        mark_bad=not flags.dry_run,
        identity=flags.identity,
        skip_hash_check=flags.skip_hash_check,
        progress=flags.progress,
    )


def _print_backups(path: str, report: RepositoryVerification, flags: argparse.Namespace) -> int:
    """Print the result for a repository, and return the exit status."""
    failed = [result for result in report.backups if result.failure]
    defects = [DataDefect(code=result._describe(), message=str(result.failure)) for result in failed]
    defects += [DataDefect(code="failed", message=failure) for failure in report.failures]
    # `valid` is never false here, because scripts delete the path of such a report, which is the whole repository.
    is_valid = report.ok and all(result.checked == "content" for result in report.backups)
    document = {"path": path, "valid": is_valid or None, "defects": defects, **to_json_value(report)}
    print_result(report, flags.write_out, document)
    for result in failed:
        if flags.dry_run and result.corrupt and not (result.backup.problem or result.backup.tool):
            would(f"mark {result.backup.path} as bad")
    if not report.ok:
        print_quiet_failure("; ".join(defect.message for defect in defects) or "no backup could be checked")
    return DONE if report.ok else FAILED


def _verify(path: str, flags: argparse.Namespace) -> int:
    """Verify a snapshot, print the result or the error, and return the exit status."""
    try:
        report = _check(path, flags)
    except CorruptSnapshotError as error:
        # The defects are printed to stdout, because they are the result of the command `verify`.
        if flags.write_out == "json":
            print_json({"path": error.path, "valid": False, "defects": error.defects})
        else:
            for defect in error.defects:
                print(escape_text(f"{defect.code}: {defect}"))
        causes = (defect.message for defect in error.defects if defect.code in _CAUSES)
        summary = next(causes, f"{format_count(len(error.defects), 'defect')} found")
        is_over_limit = all(defect.code == "over-limit" for defect in error.defects)
        has_advice = error._reason is not None
        print_error(error, error.message if is_over_limit or has_advice else f"{error.path} is corrupt: {summary}")
        _mark_bad(error, flags)
        return FAILED
    except BaseException as error:
        _print_failure(path, error)
        if not isinstance(error, (EtcdError, OSError)):
            raise
        status = report_error(error)
        if isinstance(error, SnapshotError):
            _mark_bad(error, flags)
        return status
    if not isinstance(report, VerifyReport):
        return _print_backups(path, report, flags)
    print_result(report, flags.write_out, {"valid": True, **to_json_value(report)})
    return DONE


def _print_failure(path: str, error: BaseException) -> None:
    """Give a file that was not verified its own report, so that the last report is not that of a good file."""
    message, _ = (isinstance(error, Exception) and describe_error(error)) or (f"{path} was not verified", None)
    # A URL that is refused can contain keys.
    shown = None if isinstance(error, InvalidArgumentError) else path
    print_json({"path": shown, **_failed_report(error_id(type(error)), message)})


def _mark_bad(error: SnapshotError, flags: argparse.Namespace) -> None:
    if flags.dry_run:
        _plans.print_mark(error)
    elif warning := mark_bad(error):
        print_stderr("warning", warning)


def _failed_report(error_id: str, message: str) -> dict[str, object]:
    """A file that could not be read may be whole, and scripts delete those whose `valid` is false."""
    valid = False if error_id == "not-a-snapshot" else None
    return {"valid": valid, "defects": [DataDefect(code=error_id, message=message)]}


SPEC = Spec(
    _add_args, _run, dry_run="verify, but mark no corrupt backup in its repository", failed_report=_failed_report
)

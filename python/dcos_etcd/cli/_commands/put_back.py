"""The command `dcos-etcdctl put-back`: writes keys of a snapshot back to a running cluster."""

import argparse
import os
from collections.abc import Sequence

from dcos_etcd._base.output.formats import dump_json, escape_bytes, format_count, to_json_value
from dcos_etcd._calls.risks import accept_option
from dcos_etcd._commands.put_back import PutBackPlan, plan_put_back
from dcos_etcd.cli._local_member import complete_connection
from dcos_etcd.cli._output import (
    DONE,
    FAILED,
    print_error,
    print_json,
    print_quiet_failure,
    print_stderr,
    print_warnings,
)
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.options import add_container_flags
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import resolve_prefixes
from dcos_etcd.cli._question import confirm
from dcos_etcd.cli._report import hide_warnings, print_report
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.exceptions import EtcdError, PutBackRefusal, PutBackRefusedError
from dcos_etcd.models import PutBackReport
from dcos_etcd.models.put_back import conflict_warnings, unanswered_warning


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    shared.add_prefix_flag(parser, "write back only keys that start with P; use '' for all keys", required=True)
    parser.add_argument(
        "--exact-key", metavar="KEY", type=os.fsencode, action="append", help="write back this key; can be repeated"
    )
    shared.add_moment_flags(parser)
    parser.add_argument(
        "--deleted",
        metavar="FIRST-LAST",
        type=shared.parse_revisions,
        help="create only the keys that these revisions have deleted, and change no existing key; 'log' finds them",
    )
    parser.add_argument(
        "--delete-extra", action="store_true", help="delete keys with these prefixes that are not in the snapshot"
    )
    parser.add_argument(
        "--missing", action="store_true", help="create only the keys that the cluster lacks, and change no value"
    )
    parser.add_argument(
        "--force", action="store_true", help="also write keys whose lease has ended, and grant that lease again"
    )
    parser.add_argument(
        "--encryption-config",
        metavar="FILE",
        help="EncryptionConfiguration that the Kubernetes API servers use now; proves that they can read the values",
    )
    parser.add_argument("--skip-hash-check", action="store_true", help="do not check the SHA-256 of a db file")
    shared.add_identity_flag(parser)
    add_accept_flag(parser)
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    add_container_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    connection = read_connection(flags, os.environ)
    connection = shared.route_connection(flags, connection) or complete_connection(connection)
    as_json = flags.write_out == "json"
    identity = resolve_prefixes(flags, *(name for name in ("prefix", "exact_key") if getattr(flags, name)))
    with hide_warnings():
        plan = plan_put_back(
            flags.path,
            prefix=flags.prefix,
            exact_key=flags.exact_key,
            revision=flags.revision,
            at=flags.at,
            deleted=flags.deleted,
            delete_extra=flags.delete_extra,
            missing=flags.missing,
            force=flags.force,
            accept=flags.accept,
            encryption_config=flags.encryption_config,
            skip_hash_check=flags.skip_hash_check,
            identity=identity,
            progress=flags.progress,
            **connection,
        )
    if as_json or not flags.yes:
        _print_plan(plan, as_json=as_json)
    if as_json:
        revisions = {"endpoint": plan.endpoint, "revision": plan.revision, "cluster_revision": plan.cluster_revision}
        findings = {
            "problems": plan.problems,
            "warnings": plan.warnings,
            "refusals": [*map(_refusal_json, plan.refusals)],
        }
        print_json({"plan": revisions | to_json_value(plan.counts) | findings})
    else:
        print_report(plan._printable(with_refusals=False), is_asked=flags.ask)
    print_warnings(plan.warnings)
    if plan.refusals:
        return _refuse(plan.refusals)
    question = f"Make {format_count(len(plan), 'change')}?"
    if not confirm(flags, has_work=len(plan) > 0, question=question) or not (len(plan) or as_json):
        return _judge(plan)
    try:
        report = _apply(plan, progress=flags.progress)
    except PutBackRefusedError as error:
        return _refuse(error.refusals)
    if as_json:
        print_json({"summary": to_json_value(report)})
    elif not flags.quiet:
        print()
        print_report(report._printable())
    _print_warnings(report)
    return _judge(plan, changed=conflict_warnings(report))


def _judge(plan: PutBackPlan, *, changed: Sequence[str] = ()) -> int:
    """Return the exit status. `--quiet` hides the report, so it gets the reason for a failure as an error."""
    if held := plan.counts.held:
        print_quiet_failure(
            f"{format_count(held, 'key')} can't be deleted, because of the lease of another client. "
            "--accept lock-moved deletes them anyway"
        )
    if ended := len(plan._held) - held:
        print_quiet_failure(
            f"{format_count(ended, 'key')} of --exact-key can't be written, because the lease has ended. "
            "--force grants it again"
        )
    if changed:
        print_quiet_failure(f"{format_count(len(changed), 'conflict')}; the first is: {changed[0]}")
    return FAILED if held or ended or changed else DONE


def _refusal_json(refusal: PutBackRefusal) -> dict[str, object]:
    keys = [key.decode(errors="backslashreplace") for key in refusal.keys]
    return {"code": refusal.code, "message": refusal.message, "keys": keys, "count": refusal.count}


def _refuse(refusals: Sequence[PutBackRefusal]) -> int:
    print(end="", flush=True)
    for refusal in refusals:
        print_error(PutBackRefusedError, f"refused {refusal.message}")
    flags = accept_option(*(refusal.code for refusal in refusals))
    print_stderr("hint", f"nothing was written; {flags} makes the changes in spite of these errors")
    return FAILED


def _apply(plan: PutBackPlan, *, progress: bool) -> PutBackReport:
    """Write the planned changes. After an error or Ctrl-C, print the conflicts so far, and raise the error again."""
    try:
        return plan.apply(progress=progress)
    except BaseException as error:
        # Print the conflicting keys now: the next run makes a new plan, and overwrites them without a conflict.
        report = plan.report
        if report is not None:
            _print_warnings(report)
            if not isinstance(error, EtcdError):
                confirmed = f"{report.completed_changes} of {len(plan)} changes confirmed"
                print_stderr("warning", f"{confirmed}; changes of the last transaction may also have been written")
        raise


def _print_warnings(report: PutBackReport) -> None:
    print_warnings(conflict_warnings(report))
    print_warnings(map(unanswered_warning, report.unanswered))


def _print_plan(plan: PutBackPlan, *, as_json: bool) -> None:
    row = "{:8} {:>10}  {}"
    if len(plan) and not as_json:
        print(row.format("ACTION", "SIZE", "KEY"))
    for change in plan:
        size = "-" if change.action == "delete" else change.size
        print(dump_json(change) if as_json else row.format(change.action, size, escape_bytes(change.key)))
    if len(plan) and not as_json:
        print()


SPEC = Spec(
    _add_args,
    _run,
    substitutes={"prefix": ("--exact-key",)},
    ignores_endpoints=None,
    confirms=True,
)

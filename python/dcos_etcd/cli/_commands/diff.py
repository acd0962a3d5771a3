"""The command `dcos-etcdctl diff`: compares two snapshots, or a snapshot and a running cluster."""

import argparse
import os
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.formats import dump_json, escape_bytes
from dcos_etcd._calls.arguments import read_identities
from dcos_etcd._calls.decoder import Place, find_decoder
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._calls.progress import open_progress
from dcos_etcd._commands import compare
from dcos_etcd.cli._entries import write_lines
from dcos_etcd.cli._output import DONE, FAILED, USAGE, UsageError, print_json, print_warnings
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.options import add_container_flags
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import resolve_prefixes
from dcos_etcd.cli._report import hide_warnings, print_report
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.cli._values import ValuePrinter, add_value_flags
from dcos_etcd.exceptions import CompactedError, FutureRevisionError, InvalidArgumentError, NoEndpointAvailableError
from dcos_etcd.models import ClusterStateDifference, KeyDifference, Lease
from dcos_etcd.models.comparison import KEY_DIFFERENCE_COLUMNS, difference_cells

_KEY_ROW = "{:10} {:>10} {:>10} {:>10} {:>10}  {}"


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("a", metavar="A", help="snapshot file, or endpoints of a cluster (http://... or https://...)")
    parser.add_argument(
        "b", metavar="B", help="the snapshot or cluster to compare with A; omit it with --containers or --statefulset"
    )
    shared.add_prefix_flag(parser, "compare only keys that start with P")
    shared.add_revision_flag(parser, "read A", "--revision-a")
    shared.add_revision_flag(parser, "read B", "--revision-b")
    shared.add_at_flag(parser, "read the data of the repository A as it was", "--at-a")
    shared.add_at_flag(parser, "read the data of the repository B as it was", "--at-b")
    parser.add_argument("--values", action="store_true", help="print the values that differ")
    add_value_flags(parser)
    parser.add_argument(
        "--only-keys", action="store_true", help="do not compare members, leases, users, roles, alarms and versions"
    )
    parser.add_argument(
        "--ignore-rewritten", action="store_true", help="ignore keys that were rewritten with the same value and lease"
    )
    shared.add_identity_flag(parser)
    add_accept_flag(parser)
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    add_container_flags(parser)


def _connection(flags: argparse.Namespace) -> dict[str, Any]:
    """Return the connection arguments, or an empty dictionary if both A and B are snapshots."""
    if hasattr(flags, "endpoints"):
        raise UsageError("diff does not accept --endpoints", "give the cluster as B, such as http://127.0.0.1:2379")
    # The `ETCDCTL_*` variables are not read for two snapshots, because `ETCDCTL_USER` can cause a password prompt.
    if not (compare.is_live_cluster(flags.a) or compare.is_live_cluster(flags.b) or shared.read_container_flags(flags)):
        return {}
    connection = read_connection(flags, os.environ)
    connection.pop("endpoints", None)
    return shared.route_connection(flags, connection) or connection


@contextmanager
def _explain_flags(flags: argparse.Namespace) -> Generator[None]:
    """Correct the advice of errors, which has the flags of the other commands."""
    try:
        yield
    except NoEndpointAvailableError as error:
        hint = "check that etcd runs there, and check the URL, --cacert, --cert and --key"
        raise UsageError(error.message, hint) from error
    except (CompactedError, FutureRevisionError, InvalidArgumentError) as error:
        if not (flags.revision_a or flags.revision_b or flags.at_a or flags.at_b):
            raise
        hint = "in 'diff', write --revision-a or --revision-b for --revision, and --at-a or --at-b for --at"
        raise UsageError(error.message, "; ".join(filter(None, (error._shell_hint, hint)))) from error


def _list_places(flags: argparse.Namespace, snapshots: list[tuple[str, str]]) -> Iterator[Place]:
    for path, suffix in snapshots if flags.values else ():
        moment = choose_moment(
            getattr(flags, f"at{suffix}"), getattr(flags, f"revision{suffix}"), suffix, only_reads=True
        )
        yield moment.source(path), moment.at, moment.revision


def _run(flags: argparse.Namespace) -> int:
    objects = ValuePrinter(flags)
    connection = _connection(flags)
    as_json = flags.write_out == "json"
    has_printed = False

    def close_bar() -> None:
        # The progress bar is removed before the first difference is printed, because the terminal shows both.
        if not has_printed and sys.stdout is not None and sys.stdout.isatty():
            progress_bar.close()

    def print_batch(batch: _core.Differences) -> None:
        close_bar()
        batch.write(objects.dump_fields if flags.values else None, write_lines)

    def print_difference(difference: KeyDifference) -> None:
        nonlocal has_printed
        close_bar()
        if flags.quiet:
            return
        if not has_printed:
            print(_KEY_ROW.format(*KEY_DIFFERENCE_COLUMNS))
        print(_KEY_ROW.format(*difference_cells(difference)))
        if flags.values:
            _print_values(difference, objects)
        has_printed = True

    snapshots = [
        side for side in ((flags.a, "_a"), (flags.b, "_b")) if side[0] and not compare.is_live_cluster(side[0])
    ]
    with _explain_flags(flags), hide_warnings(), ExitStack() as progress_bar:
        identity: Any = read_identities(resolve_prefixes(flags, "prefix", sources=snapshots))
        objects.use_included(lambda given: find_decoder(given, _list_places(flags, snapshots), identity))
        update_bar = progress_bar.enter_context(open_progress(flags.progress))
        result = compare.compare(
            flags.a,
            flags.b,
            prefix=flags.prefix or b"",
            revision_a=flags.revision_a,
            revision_b=flags.revision_b,
            at_a=flags.at_a,
            at_b=flags.at_b,
            values=flags.values,
            only_keys=flags.only_keys,
            ignore_rewritten=flags.ignore_rewritten,
            accept=flags.accept,
            on_difference=compare.BatchHandler(print_batch) if as_json else print_difference,
            identity=identity,
            progress=update_bar and (lambda event: update_bar(event.stage, event.done, event.total)),
            **connection,
        )
    print_warnings(result.warnings)
    if as_json:
        for difference in result.state:
            print(dump_json(_state_json(difference)))
        summary = {
            "revision_a": result.revision_a,
            "revision_b": result.revision_b,
            "keys": result.counts,
            "growth": result.growth,
            "state": len(result.state),
            "compared": result.compared,
            "equal": result.equal,
            "warnings": result.warnings,
            "problems": result.problems,
        }
        print_json({"summary": summary})
    else:
        print("\n" * has_printed, end="")
        print_report(result._printable(with_keys=False))
    return DONE if result.equal else FAILED


def _print_values(difference: KeyDifference, objects: ValuePrinter) -> None:
    if lines := objects.format_difference(difference.a, difference.b):
        print("\n".join(f"  {line}" for line in lines))
        return
    for sign, entry in (("-", difference.a), ("+", difference.b)):
        if entry is not None:
            print(f"  {sign} {escape_bytes(entry.value)}")


def _state_json(difference: ClusterStateDifference) -> dict[str, Any]:
    a, b = (
        {"id": state.id, "ttl": state.ttl} if isinstance(state, Lease) else state
        for state in (difference.a, difference.b)
    )
    return {"part": difference.part, "name": difference.name, "a": a, "b": b}


# Status 1 means that differences were found.
SPEC = Spec(
    _add_args, _run, ignores_endpoints=None, failure_status=USAGE, substitutes={"b": ("--containers", "--statefulset")}
)

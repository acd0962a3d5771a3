"""The command `dcos-etcdctl drill`: tests whether a backup can be restored."""

import argparse

from dcos_etcd._commands.drill.api import drill
from dcos_etcd.cli._objects import add_encryption_flag
from dcos_etcd.cli._output import print_json, print_quiet_failure, print_warnings
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._ping import add_ping_flag, with_ping
from dcos_etcd.cli._report import print_report
from dcos_etcd.cli._risks import add_accept_flag
lazy from dcos_etcd.cli import _plans


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="repository, whose newest data is tested, or a snapshot")
    parser.add_argument(
        "--members",
        metavar="N",
        type=shared.parse_uint,
        default=3,
        help="number of etcd servers (default 3)",
    )
    parser.add_argument(
        "--at",
        metavar="TIME",
        type=shared.parse_time,
        help="test the recorded data as it was at TIME, such as 2026-12-17T06:00:00Z, or 2h "
        "for two hours ago; 'now' chooses the newest and 'random' a random recorded revision",
    )
    shared.add_revision_flag(parser, "test the data as it was")
    shared.add_identity_flag(parser)
    shared.add_hash_flag(parser)
    add_encryption_flag(parser)
    add_accept_flag(parser)
    add_ping_flag(parser)
    shared.add_output_flags(parser, "table", "json")


@with_ping
def _run(flags: argparse.Namespace) -> str | None:
    if flags.dry_run:
        _plans.print_drill(flags)
        return None
    result = drill(
        flags.path,
        members=flags.members,
        at=flags.at,
        revision=flags.revision,
        identity=flags.identity,
        skip_hash_check=flags.skip_hash_check,
        encryption_config=flags.encryption_config,
        accept=flags.accept,
        progress=flags.progress,
    )
    print_warnings(result._omit_risks())
    if flags.write_out == "json":
        print_json(result)
    else:
        print_report(result._printable())
    if not result.failure:
        return None
    failure = f"{result._summarize()}: {result.failure}"
    print_quiet_failure(failure)
    return failure


SPEC = Spec(
    _add_args,
    _run,
    dry_run="say which data would be tested; start no etcd, and store no result",
    failed_report=lambda _, message: {"failure": message},
)

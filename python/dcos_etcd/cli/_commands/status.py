"""The command `dcos-etcdctl status`: prints the values of `etcdutl snapshot status`."""

import argparse

from dcos_etcd._base.output.formats import dump_json
from dcos_etcd._commands import verify
from dcos_etcd.cli._output import (
    DONE,
    print_warnings,
)
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import hide_warnings, print_result
from dcos_etcd.models.snapshot import status_cells


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, "table", "simple", "json")


def _run(flags: argparse.Namespace) -> int:
    with hide_warnings():
        status = verify.status(flags.path, identity=flags.identity, progress=flags.progress)
    print_warnings(status.warnings)
    if flags.write_out == "simple":
        print(", ".join(status_cells(status)))
    elif flags.write_out == "json":
        print(dump_json(status))  # exactly the output of etcdutl, so without `ok`
    else:
        print_result(status, flags.write_out)
    return DONE


SPEC = Spec(_add_args, _run, ignored_flags=("--timeout",))

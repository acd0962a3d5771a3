"""The command `dcos-etcdctl list`: lists the backups in a repository."""

import argparse

from dcos_etcd.cli._output import DONE
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import print_result
from dcos_etcd.cli._repository import open_repository


def _add_args(parser: argparse.ArgumentParser) -> None:
    shared.add_repository(parser)
    shared.add_reading_flags(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    listed = open_repository(flags.path).list(identity=flags.identity, read_all=flags.read_all)
    print_result(listed, flags.write_out)
    return DONE


SPEC = Spec(_add_args, _run)

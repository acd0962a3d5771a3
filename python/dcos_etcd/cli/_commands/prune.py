"""The command `dcos-etcdctl prune`: deletes old backups in a repository."""

import argparse
from functools import partial

from dcos_etcd._calls.options import Keep
from dcos_etcd._commands.prune import prune_task
from dcos_etcd.cli._output import DONE
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.options import add_options, read_options
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import confirm
from dcos_etcd.cli._report import print_result
from dcos_etcd.cli._repository import open_repository


def _add_args(parser: argparse.ArgumentParser) -> None:
    shared.add_repository(parser)
    add_options(parser, Keep)
    parser.add_argument(
        "--accept",
        metavar="CODE",
        action="append",
        default=[],
        help="with shorter-policy, these rules replace those that have pruned the repository before",
    )
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    path, retention = open_repository(flags.path).path, read_options(flags, Keep)
    prune, shown = partial(prune_task, path, retention, identity=flags.identity, accept=flags.accept), None
    if not flags.yes:
        plan = prune(dry_run=True).run()
        print_result(plan, flags.write_out, is_asked=flags.ask)
        shown = plan._list_deleted()
        if not (confirm(flags, has_work=bool(shown)) and shown):
            return DONE
    print_result(prune(shown=shown).run(), flags.write_out)
    return DONE


SPEC = Spec(_add_args, _run, confirms=True)

"""The command `dcos-etcdctl unpin`: lets `prune` delete a pinned backup again."""

import argparse

from dcos_etcd.cli._commands.pin import DRY_RUN, add_backup_args, print_pin
from dcos_etcd.cli._output import DONE
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._repository import open_repository


def _run(flags: argparse.Namespace) -> int:
    print_pin(open_repository(flags.path).unpin(flags.name, dry_run=flags.dry_run), flags)
    return DONE


SPEC = Spec(add_backup_args, _run, dry_run=DRY_RUN)

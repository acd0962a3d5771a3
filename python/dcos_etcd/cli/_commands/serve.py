"""The command `dcos-etcdctl serve`: lets kubectl, helm and k9s read the objects in a snapshot."""

import argparse
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path

from dcos_etcd._base.output.commands import quote
from dcos_etcd._calls.waiting import pause
from dcos_etcd.cli._objects import add_encryption_flag, add_etcd_prefix_flag, open_cluster
from dcos_etcd.cli._output import DONE, UsageError, print_stderr, would
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.kubernetes._server import Server, kubeconfig, serve


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    parser.add_argument(
        "--kubeconfig",
        metavar="FILE",
        required=True,
        help="new file for the address and the secret of the server; it is removed at the end",
    )
    shared.add_moment_flags(parser)
    shared.add_salvage_flags(parser)
    add_encryption_flag(parser)
    add_etcd_prefix_flag(parser)
    shared.add_identity_flag(parser)
    parser.add_argument(
        "-q", "--quiet", action="store_true", default=argparse.SUPPRESS, help="print only errors that end the command"
    )


def _run(flags: argparse.Namespace) -> int:
    if flags.kubeconfig in ("", "-"):
        raise UsageError("argument --kubeconfig: the name of a new file is needed, such as backup.kubeconfig")
    kubeconfig.check(Path(flags.kubeconfig))
    flags.progress = not flags.quiet
    if flags.dry_run:
        with open_cluster(flags) as store:
            would(f"serve revision {store.revision} on 127.0.0.1, and write {flags.kubeconfig} for that time")
        return DONE
    # k9s shows no warnings and repeats its requests. So each warning is also printed here, but only once.
    report = None if flags.quiet else lru_cache(maxsize=1024)(partial(print_stderr, "warning"))
    # A signal is the normal end of this command.
    with (
        open_cluster(flags) as store,
        serve(store, flags.kubeconfig, report) as server,
        suppress(KeyboardInterrupt, SystemExit),
    ):
        if not flags.quiet:
            print(_instructions(server, store.revision), flush=True)
        while True:
            # Python runs signal handlers only in this thread, but another thread can receive the signal.
            pause(0.5)
    return DONE


def _instructions(server: Server, revision: int) -> str:
    return f"""\
Serving revision {revision} read-only at {server.url}. In another terminal:

  export KUBECONFIG={quote(str(server.kubeconfig))}
  kubectl get all --all-namespaces

helm and k9s work too. Ctrl-C stops the server, and removes the kubeconfig."""


SPEC = Spec(_add_args, _run, dry_run="open the snapshot, but start no server and write no file")

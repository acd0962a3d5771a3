"""`dcos-etcdctl objects --manifests`, which prints objects for `kubectl create`, and on stderr what is left to do."""

import argparse
import sys

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_line, format_count
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli._commands.objects.printing import write, write_list
from dcos_etcd.cli._commands.objects.targets import find_targets
from dcos_etcd.cli._objects import open_cluster
from dcos_etcd.cli._output import DONE, IS_QUIET, UsageError, write_line
from dcos_etcd.cli._terminal import terminal_width
from dcos_etcd.kubernetes import Manifests
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests.export import export


def add_manifests_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--manifests", action="store_true", help="print a namespace or some objects for 'kubectl create -f -'"
    )
    parser.add_argument(
        "--with-crds",
        action="store_true",
        help="with --manifests: print all CRDs that the objects need (default: only the deleted ones)",
    )
    parser.add_argument(
        "--allow-incomplete",
        action="store_true",
        help="with --manifests: continue if objects can't be decrypted or decoded, or the namespace was being deleted",
    )


def check_manifests_flags(flags: argparse.Namespace) -> None:
    if not flags.manifests:
        if flags.with_crds or flags.allow_incomplete:
            raise UsageError(f"{'--with-crds' if flags.with_crds else '--allow-incomplete'} needs --manifests")
    elif flags.namespace is None and not flags.words:
        raise UsageError("--manifests needs -n NAMESPACE, or KIND [NAME]")
    elif flags.field_selector:
        raise UsageError("--manifests cannot be used with --field-selector", "name the objects, or use -l")
    elif flags.keep_going:
        raise UsageError("--manifests cannot be used with --keep-going", "use --allow-incomplete")
    elif flags.show_managed_fields:
        raise UsageError("--manifests cannot be used with --show-managed-fields")
    elif flags.write_out == "wide":
        raise UsageError("--manifests cannot be used with -w wide", "use -w yaml, -w json or -w name")


def print_manifests(flags: argparse.Namespace) -> int:
    with open_cluster(flags) as store:
        manifests = export(
            store,
            find_targets(store, flags.words, flags.namespace) if flags.words else None,
            namespace=flags.namespace,
            selector=flags.selector,
            allow_incomplete=flags.allow_incomplete,
            with_crds=flags.with_crds or "missing",
        )
    _print(manifests, flags.write_out)
    if not IS_QUIET.get():
        summary = f"{format_count(len(manifests), 'manifest')} of revision {store.revision}"
        write_line("\n\n".join(filter(None, [summary, format_blocks(manifests._blocks(), terminal_width(sys.stderr))])))
    return DONE


def _print(manifests: Manifests, style: str) -> None:
    if style == "json":
        write_list([_core.format_kubernetes(one, "json", in_list=True) for one in manifests], "json")
    elif style == "name":
        for one in manifests:
            group = one["apiVersion"].rpartition("/")[0]
            kind = f"{one['kind'].lower()}.{group}".rstrip(".")
            write(escape_line(f"{kind}/{Field(one)['metadata.name'].text}") + "\n")
    else:
        write(manifests.to_yaml())

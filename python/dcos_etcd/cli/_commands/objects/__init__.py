"""The command `dcos-etcdctl objects`, which prints the Kubernetes objects in a snapshot as kubectl does."""

import argparse
import os

from dcos_etcd._base.output.commands import PROGRAM, USER_FLAGS
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli._commands.objects.history import add_history_flags, check_history_flags, print_history
from dcos_etcd.cli._commands.objects.listing import Listing
from dcos_etcd.cli._commands.objects.manifests import add_manifests_flags, check_manifests_flags, print_manifests
from dcos_etcd.cli._commands.objects.targets import Target, find_targets, split_words
from dcos_etcd.cli._objects import add_encryption_flag, add_etcd_prefix_flag, open_cluster
from dcos_etcd.cli._output import DONE, UsageError, print_stderr
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.defaults import default_repository, has_default_repository
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.kubernetes import _resources
from dcos_etcd.kubernetes._selectors import parse_fields, parse_labels
from dcos_etcd.kubernetes._store import Store

_FORMATS = ("table", "wide", "name", "yaml", "json")


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.usage = f"{PROGRAM} objects PATH [KIND [NAME ...]] [flags]"
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    parser.add_argument(
        "words",
        metavar="KIND [NAME ...]",
        nargs="*",
        default=[],
        help="as for kubectl get, such as pods, deploy,svc, all, or deploy/web (default: count the objects of each "
        "kind; with -n, -A, -l or -w, print every kind, but in YAML and JSON no Secrets)",
    )
    parser.add_argument("-n", "--namespace", metavar="NAME", help="read only this namespace (default: all)")
    parser.add_argument("-A", "--all-namespaces", action="store_true", help="read all namespaces")
    parser.add_argument("-l", "--selector", metavar="LABELS", help="print only objects with these labels: app=web")
    parser.add_argument(
        "--field-selector", metavar="FIELDS", help="print only objects with these fields: spec.nodeName=node1"
    )
    parser.add_argument(
        "--show-managed-fields", action="store_true", help="keep metadata.managedFields in YAML and JSON"
    )
    parser.add_argument(
        "--keep-going",
        action="store_true",
        help="leave out objects that can't be decrypted or are corrupt, print the others, and exit with 1",
    )
    shared.add_moment_flags(parser)
    shared.add_salvage_flags(parser)
    add_encryption_flag(parser)
    add_etcd_prefix_flag(parser)
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, *_FORMATS)
    add_history_flags(parser)
    add_manifests_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    if flags.namespace is not None and flags.all_namespaces:
        raise UsageError("--namespace cannot be used with --all-namespaces")
    _fill_repository(flags)
    if flags.words[:1] == ["get"] and flags.words[1:]:  # as in `kubectl get pods`
        del flags.words[0]
    check_history_flags(flags)
    check_manifests_flags(flags)
    if flags.history:
        return print_history(flags)
    has_names = any(name for _, name in split_words(flags.words))
    if has_names and (flags.selector or flags.field_selector):
        raise UsageError("NAME cannot be used with --selector or --field-selector")
    parse_labels(flags.selector or "")
    parse_fields(flags.field_selector or "")
    return print_manifests(flags) if flags.manifests else _print_objects(flags)


def _fill_repository(flags: argparse.Namespace) -> None:
    """If a variable names the repository, take the first word as KIND, unless it is a path."""
    if not has_default_repository() or flags.path.startswith(("/", ".", "~")) or "://" in flags.path:
        return
    repository, kind = default_repository(), flags.path.partition("/")[0]
    # Many working directories contain `deploy/` or `secrets/`.
    is_kind = not flags.path.endswith("/") and bool(_resources.match(kind, _resources.built_in(b"")))
    if flags.path != repository and (is_kind or not os.path.lexists(flags.path)):
        flags.path, flags.words = repository, [flags.path, *flags.words]
        USER_FLAGS.set(USER_FLAGS.get()._replace(path=repository))


def _print_objects(flags: argparse.Namespace) -> int:
    has_selection = flags.words or flags.all_namespaces or flags.selector or flags.field_selector
    with open_cluster(flags) as store:
        if has_selection or flags.namespace is not None or flags.write_out != "table":
            return Listing(store, flags, _choose_targets(store, flags)).run()
        print(format_blocks([store.overview()]))
    return DONE


def _choose_targets(store: Store, flags: argparse.Namespace) -> list[Target]:
    """A dump of all kinds can end in a log or a ticket, so it has Secrets only on request."""
    targets = find_targets(store, flags.words, flags.namespace)
    if flags.words or flags.show_secrets or flags.write_out not in ("json", "yaml"):
        return targets
    secrets = [target for target in targets if target.resource.name == "secrets"]
    if any(next(iter(entries), None) for _, entries in store.groups((one for one, _ in secrets), flags.namespace)):
        print_stderr("warning", "Secrets are left out; to print them, add --show-secrets, or name the kind secrets")
    return [target for target in targets if target not in secrets]


SPEC = Spec(_add_args, _run, rest="words")

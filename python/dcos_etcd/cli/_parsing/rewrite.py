"""The flags that change the restored data, for `restore`, `export` and `recover`."""

import argparse
import os
from functools import partial

from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.ignored import accept_always_on
from dcos_etcd.cli._risks import add_accept_flag

PREFIX_FLAGS = ("prefix", "exclude_prefix")
CHANGE_FLAGS = tuple(Rewrite().to_arguments())
"""Flags that change the restored data, also in `recover`."""

DATA_FLAGS = ("at", "revision", "bump_revision", *CHANGE_FLAGS, "skip_hash_check", "accept", "dry_run")
"""Flags that have the same names as the arguments of `dcos_etcd.restore`, and are passed on as they are."""


def add_data_flags(parser: argparse.ArgumentParser) -> None:
    """Add all flags that choose or change the data of one member."""
    add = parser.add_argument
    shared.add_at_flag(parser, "restore the data of a repository as it was")
    shared.add_revision_flag(parser, "restore the keys as they were")
    add(
        "--bump-revision",
        metavar="N",
        type=shared.parse_uint,
        help="raise the revision by N, so that clients notice the restore (default: a billion or more; 0: exact copy)",
    )
    accept_always_on(parser, "--mark-compacted")
    add_change_flags(parser)
    shared.add_hash_flag(parser)
    shared.add_salvage_flags(parser)
    shared.add_identity_flag(parser)
    add_accept_flag(parser)


def add_change_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags of `CHANGE_FLAGS`."""
    add = parser.add_argument
    add_prefix = partial(add, metavar="P", type=_parse_prefix, action="append")
    add_prefix("--prefix", help="restore only keys that start with P, with their history; can be repeated")
    add_prefix("--exclude-prefix", help="do not restore keys that start with P; can be repeated")
    add("--compact", action="store_true", help="write a database without free pages and old versions")
    add("--disable-auth", action="store_true", help="disable authentication; users and roles are kept")
    add("--drop-leases", action="store_true", help="do not restore leases; their keys are kept and never expire")


def _parse_prefix(text: str) -> bytes:
    # An unset variable must not stand for all keys.
    if not text:
        raise argparse.ArgumentTypeError("it must not be empty; omit it for all keys")
    return os.fsencode(text)

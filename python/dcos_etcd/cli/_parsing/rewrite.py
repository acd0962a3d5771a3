"""The flags that change the restored data, for `restore` and `recover`."""

import argparse
import os
from functools import partial

from dcos_etcd._calls.rewrite import Rewrite

PREFIX_FLAGS = ("prefixes", "exclude_prefixes")
CHANGE_FLAGS = Rewrite._fields
"""Flags that change the restored data, also in `recover`."""


def add_change_flags(parser: argparse.ArgumentParser, compact_help: str) -> None:
    """Add the flags of `CHANGE_FLAGS`."""
    add = parser.add_argument
    add_prefix = partial(add, metavar="P", type=os.fsencode, action="append", default=[])
    add_prefix(
        "--prefix", dest="prefixes", help="restore only keys that start with P, with their history; can be repeated"
    )
    add_prefix(
        "--exclude-prefix", dest="exclude_prefixes", help="do not restore keys that start with P; can be repeated"
    )
    add("--compact", action="store_true", help=compact_help)
    add("--disable-auth", action="store_true", help="disable authentication; users and roles are kept")
    add("--drop-leases", action="store_true", help="do not restore leases; their keys are kept and never expire")

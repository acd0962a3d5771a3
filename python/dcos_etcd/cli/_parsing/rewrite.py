"""The flags that change the restored data, for `restore`, `export` and `recover`."""

import argparse

from dcos_etcd._calls.keywords import list_options
from dcos_etcd._calls.options import Changes, RestoredData
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.ignored import accept_always_on
from dcos_etcd.cli._parsing.options import add_options
from dcos_etcd.cli._risks import add_accept_flag

PREFIX_FLAGS = ("prefix", "exclude_prefix")
CHANGE_FLAGS = tuple(list_options(Changes))
"""Flags that change the restored data, also in `recover`."""

DATA_FLAGS = ("at", "revision", "bump_revision", *CHANGE_FLAGS, "skip_hash_check", "accept", "dry_run")
"""Flags that have the same names as the arguments of `dcos_etcd.restore`, and are passed on as they are."""


def add_data_flags(parser: argparse.ArgumentParser) -> None:
    """Add all flags that choose or change the data of one member."""
    shared.add_at_flag(parser, "restore the data of a repository as it was")
    shared.add_revision_flag(parser, "restore the keys as they were")
    add_options(parser, RestoredData)
    accept_always_on(parser, "--mark-compacted")
    shared.add_hash_flag(parser)
    shared.add_salvage_flags(parser)
    shared.add_identity_flag(parser)
    add_accept_flag(parser)

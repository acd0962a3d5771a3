"""Opens the snapshot that the flags of a reading command choose."""

import argparse

from dcos_etcd._commands import read
from dcos_etcd.cli._output import print_warnings
from dcos_etcd.cli._parsing.shared import read_salvage
from dcos_etcd.cli._report import hide_warnings


def open_snapshot(flags: argparse.Namespace) -> read.Snapshot:
    """Open the snapshot at `--revision` or `--at`. In a repository, this can be any recorded revision.

    With `--history`, the default is the newest recorded one.
    """
    with_history = getattr(flags, "history", False)
    with hide_warnings():
        snapshot = read.open(
            flags.path,
            at=flags.at,
            revision="latest" if with_history and flags.revision is None else flags.revision,
            keep_history=with_history,
            salvage=read_salvage(flags),
            identity=flags.identity,
            progress=flags.progress,
        )
    print_warnings(snapshot.warnings)
    return snapshot

"""Restores with etcd's own tool, whose ids depend only on the token and the peer URLs, and not on the data."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dcos_etcd.testing import Cluster, Member


def restore_with_old_ids(cluster: Cluster, snapshot: Path, members: Iterable[Member] | None = None) -> None:
    """Creates the data directories of the members, by default of all, from a plain snapshot file."""
    program = cluster.binaries.etcdutl or cluster.binaries.etcdctl
    for member in cluster.members if members is None else members:
        subprocess.run(
            [program, "snapshot", "restore", snapshot, *member.restore_flags], check=True, capture_output=True
        )

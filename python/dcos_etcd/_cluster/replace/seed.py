"""The snapshot that a new member starts from, if it could not find the leader by itself. `join.rs` has the reason."""

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import IO

from dcos_etcd._base.model import model
from dcos_etcd._cluster.examine.survey import list_members, request_status
from dcos_etcd._machine.data_dir import nearest_dir, read_data
from dcos_etcd._machine.discovery.access import current_tls
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Member, MemberSetup, Progress
lazy from dcos_etcd._commands.backup import backup


@model
class Seed:
    """A position that the snapshot has reached, and the members at that position."""

    index: int
    term: int
    members: tuple[Member, ...]


def take_seed(
    setup: MemberSetup, user: tuple[str, str] | None, progress: Callable[[Progress], object]
) -> tuple[Seed, IO[bytes]]:
    """Return a seed from the member of this machine, and its snapshot as a file without a name."""
    members = list_members(setup, user)
    index = request_status(setup, user).applied_index or 0
    term = next((run[2] for run in read_data(setup.data_dir, setup.wal_dir).runs if run[0] <= index <= run[1]), None)
    if term is None or members != list_members(setup, user):
        raise RecoveryError("its log or its list of members has changed while it was read")
    with tempfile.TemporaryDirectory(prefix=".seed-", dir=nearest_dir(setup.data_dir)) as directory:
        path = Path(directory, "seed.db")
        reached = find_platform(setup).connect(setup)
        tls = current_tls(reached.tls)
        backup(path, endpoints=reached.client_url, tls=tls, user=user, no_encryption=True, progress=progress)
        return Seed(index=index, term=term, members=members), path.open("rb")

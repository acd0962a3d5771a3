"""The member and the archive that the tests of `dcos_etcd.aio` read."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START


@pytest.fixture(scope="session")
def member() -> Iterator[Cluster]:
    """A member with 8 MB of keys. Tests must not write to it."""
    keys = {f"/{number}": random.Random(number).randbytes(100_000).hex() for number in range(40)}
    with Cluster.restored(keys, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def archive(member: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("archive") / "etcd.tar.gz"
    dcos_etcd.backup(path, **member.access)
    return path

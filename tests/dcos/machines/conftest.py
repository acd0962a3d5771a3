"""Fixtures for test beds of DC/OS masters with a saved cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from dcos.machines.procedures import SavedCluster, create_saved_cluster
from support.machines.bed import DcosTestBed, Variant
from support.shared_files import SharedFiles


@pytest.fixture(scope="session")
def past(needs_machines, shared_files: SharedFiles) -> Callable[..., SavedCluster]:
    """Return a function that returns a saved cluster of a variant. It is created on first use."""

    def get(variant: Variant = "open") -> SavedCluster:
        return shared_files.get_or_make(f"past-{variant}", partial(create_saved_cluster, variant=variant))

    return get


@pytest.fixture
def saved(past: Callable[..., SavedCluster]) -> SavedCluster:
    """The saved cluster of the open variant."""
    return past()


@pytest.fixture
def bed(saved: SavedCluster, tmp_path: Path) -> Iterator[DcosTestBed]:
    """A test bed with a copy of the saved cluster. etcd is not started."""
    with saved.make_bed(tmp_path / "bed") as made:
        yield made

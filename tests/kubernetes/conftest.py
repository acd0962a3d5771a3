"""Kubernetes data for tests: stored files, and a real control plane."""

from __future__ import annotations

import shutil
from collections.abc import Iterator

import pytest

from support.kubernetes.control_plane import ControlPlane, fill
from support.kubernetes.stored_cluster import DIRECTORY, StoredCluster
from support.revert_advice import check_results_of_revert  # noqa: F401 - a fixture for all tests


@pytest.fixture(scope="session")
def stored(tmp_path_factory: pytest.TempPathFactory) -> StoredCluster:
    """A copy of the repository that `support.kubernetes.stored_cluster` describes. Tests must not change it."""
    return StoredCluster.read(shutil.copytree(DIRECTORY, tmp_path_factory.mktemp("kubernetes") / "stored"))


@pytest.fixture(scope="package")
def plane(needs_kubernetes, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """The control plane of all tests. They only read the namespace `shop`, and create others for their changes."""
    with ControlPlane(tmp_path_factory.mktemp("plane")) as started:
        fill(started)
        yield started

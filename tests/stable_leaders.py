"""Sets a long election timeout for the clusters of the documentation, so that a stall can't fail a page.

This module is also a pytest plugin, for the tests on these pages.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from unittest import mock

import pytest

from dcos_etcd.testing import Cluster
from etcd_flags import STABLE_LEADER


def use_stable_leaders() -> AbstractContextManager[object]:
    """Within the `with` block, all clusters with several members start with the flags `STABLE_LEADER`."""
    get_usual_flags = Cluster.server_flags

    def get_flags(cluster: Cluster) -> list[str]:
        return [*get_usual_flags(cluster), *(STABLE_LEADER if len(cluster.members) > 1 else ())]

    return mock.patch.object(Cluster, "server_flags", get_flags)


@pytest.fixture(scope="session", autouse=True)
def _stable_leaders() -> Iterator[None]:
    with use_stable_leaders():
        yield

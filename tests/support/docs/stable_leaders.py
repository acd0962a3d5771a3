"""Sets a long election timeout for the clusters of the documentation, so that a stall can't fail a page.

The pytest examples keep the usual timeout. They start many clusters, and each first election would take longer.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest import mock

from dcos_etcd.testing import Cluster
from support.etcd.flags import STABLE_LEADER


def use_stable_leaders() -> AbstractContextManager[object]:
    """Within the `with` block, all clusters with several members start with the flags `STABLE_LEADER`."""
    get_usual_flags = Cluster.server_flags

    def get_flags(cluster: Cluster) -> list[str]:
        return [*get_usual_flags(cluster), *(STABLE_LEADER if len(cluster.members) > 1 else ())]

    return mock.patch.object(Cluster, "server_flags", get_flags)

"""The classes of the fixtures in `dcos_etcd.pytest_plugin`, for type annotations in tests."""

from __future__ import annotations

import shutil
import tempfile
from dataclasses import field
from typing import TYPE_CHECKING, Any

from dcos_etcd._base.model import model
from dcos_etcd._servers.cluster import Cluster
from dcos_etcd._servers.snapshots import make_snapshot

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dcos_etcd._calls.arguments import StrPath
    from dcos_etcd._servers.binaries import EtcdBinaries
    from dcos_etcd._servers.snapshots import Keys
    from dcos_etcd.testing._releases import Releases

LOG_LEVEL = "info"
"""The log level of the servers. The log is shown for failed tests."""


@model(kw_only=False)
class ClusterFactory:
    """Creates clusters that are closed when its fixture ends: `etcd_cluster` or `etcd_session_cluster`."""

    _binaries: EtcdBinaries
    _releases: Releases
    _directory: Path
    _defaults: dict[str, Any]
    _created: list[Cluster]

    @property
    def marked_members(self) -> int | None:
        """The number of members in the mark of the test, or `None` if the mark does not set it."""
        return self._defaults.get("members")

    def __call__(
        self,
        members: int | None = None,
        version: str | None = None,
        *,
        binaries: EtcdBinaries | None = None,
        directory: StrPath | None = None,
        **options: Any,  # noqa: ANN401 - arguments of `Cluster`
    ) -> Cluster:
        """Create a cluster. Use `with` to start and close it.

        Args:
            members: The number of members. The default is the number in the mark of the test, or 3.
            version: A release, if it is not the release of the test.
            binaries: The programs, instead of `version`.
            directory: See `Cluster`. The default is a directory of the test.
            options: The other arguments of `Cluster`. Their defaults come from the mark of the test.
        """
        arguments: dict[str, Any] = {"log_level": LOG_LEVEL} | self._defaults
        arguments |= {name: value for name, value in options.items() if value is not None}
        if members is not None:
            arguments["members"] = members
        if binaries is None:
            binaries = self._binaries if version is None else self._releases.find(version)
        into = self._directory / f"cluster{len(self._created) + 1}" if directory is None else directory
        self._created.append(Cluster(binaries=binaries, directory=into, **arguments))
        return self._created[-1]

    def close(self) -> None:
        """Close all clusters that this factory created."""
        for cluster in self._created:
            cluster.close()


@model(kw_only=False)
class SnapshotFactory:
    """Creates snapshot files from keys, without a server. This is the class of the fixture `etcd_snapshot`."""

    _directory: Path

    def __call__(self, keys: Keys) -> Path:
        """Create a snapshot file, see `make_snapshot`.

        Args:
            keys: Keys and their values. A list contains all versions of a key, oldest first; `None` is a deletion.
        """
        path = self._directory / f"snapshot{len(list(self._directory.glob('snapshot*.db'))) + 1}.db"
        make_snapshot(path, keys)
        return path


@model(kw_only=False)
class RestoredFactory:
    """Starts clusters from snapshots and closes them after the test. This is the class of `restored_etcd`."""

    _clusters: ClusterFactory

    def __call__(
        self,
        snapshot: StrPath | Keys,
        members: int | None = None,
        version: str | None = None,
        **options: Any,  # noqa: ANN401 - arguments of `ClusterFactory`
    ) -> Cluster:
        """Restore all members of a new cluster from a snapshot, and start the cluster.

        Args:
            snapshot: A snapshot file, or keys as for `etcd_snapshot`.
            members: The number of members. The default is the number in the mark of the test, or 1.
            version: A release, if it is not the release of the test.
            options: See `ClusterFactory`. If the snapshot has authentication enabled, `auth` must be one of its users.

        Raises:
            EtcdError: The snapshot can't be restored; see `dcos_etcd.restore`.
            NotReadyError: The cluster did not become ready.
        """
        cluster = self._clusters(members or self._clusters.marked_members or 1, version, **options)
        cluster.restore(snapshot)
        cluster.start()
        return cluster


@model(kw_only=False)
class SharedClusters:
    """Clusters that all tests of a session share. They are reset for each test."""

    _directory: Path
    _running: dict[tuple[object, ...], Cluster] = field(default_factory=dict[tuple[object, ...], Cluster])

    def acquire(
        self, snapshot: StrPath | Keys, binaries: EtcdBinaries, members: int = 1, extra_args: Iterable[str] = ()
    ) -> Cluster:
        """Return a running cluster with these settings, reset to the keys of the snapshot.

        If a test left a change that can't be undone, the cluster is replaced by a new one.
        """
        kind = (binaries, members, tuple(extra_args))
        cluster = self._running.get(kind)
        if cluster and cluster._reset_obstacle():
            self._running.pop(kind).close()
            cluster = None
        if cluster is None:
            directory = tempfile.mkdtemp(dir=self._directory)
            cluster = Cluster(
                members, binaries=binaries, extra_args=extra_args, directory=directory, log_level=LOG_LEVEL
            )
            # The cluster is stored in `_running` before it is started, so that it is also closed if the start is
            # interrupted.
            self._running[kind] = cluster
            cluster.__enter__()
        cluster.reset(snapshot)
        return cluster

    def close(self) -> None:
        """Close all shared clusters, and delete their data and logs."""
        for cluster in self._running.values():
            cluster.close()
        shutil.rmtree(self._directory, ignore_errors=True)

"""Chooses the data for a whole cluster, and makes one archive of it, from which every member is restored."""

import os
import warnings
from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import IO, TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.arguments import IdentityFiles, ProgressArgument, StrPath, read_identities
from dcos_etcd._calls.moments import Revision, Time, choose_moment
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.tasks import StartableTask, run_raw
from dcos_etcd.exceptions import SnapshotWarning
from dcos_etcd.models import LeasedKeys, Member, RestoreNeeds, Salvage
from dcos_etcd.models._convert import build_model
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._commands import read

if TYPE_CHECKING:
    from dcos_etcd._commands.read import Snapshot
    from dcos_etcd._commands.view import SnapshotAtRevision
    from dcos_etcd._core_types import Data, MemberExportOptions, SnapshotExportOptions


@model
class Holder:
    key: str
    lease: int
    value_crc: int


@model
class Export:
    """The data that the members get from an exported archive.

    Attributes:
        path: The file, the repository or the data directory from which the data comes.
        revision: The restored revision, before it is raised.
        cut_revision: The `revision` for the restores of the members, if the archive has later revisions too.
        time: When the cluster had this data, if that is known.
        members: The members of the old cluster.
        database_size: The size of the database in the archive, in bytes.
        key_count: The number of keys before the options are applied. `None` with a `cut_revision`.
        auth_enabled: True if authentication is enabled after the restore.
        highest_revision: The highest revision in the source, and in the repository around it.
        problems: Warnings about the choice of the data, and about its content. The plan finds the risks among them.
        facts: What `find_risks` needs of the data, as JSON.
        last_write_index: The raft index of the last write in the WAL of an exported member.
        wal_writes: The number of writes that were taken from this WAL.
        cluster_id: The id of the old cluster, if the source has it.
        login_error: Why the data does not let the given user in as root.
        salvage: How the data of a corrupt member was saved.
        leased_keys: The keys that have a lease, by prefix.
        holders: The first of them that can be locks.
        needs: What a restored cluster needs besides the data.
    """

    path: str
    revision: int
    cut_revision: int | None
    time: datetime | None
    members: tuple[Member, ...]
    database_size: int
    auth_enabled: bool
    highest_revision: int | None
    problems: tuple[Problem, ...]
    facts: str
    last_write_index: int | None = None
    wal_writes: int = 0
    cluster_id: str | None = None
    login_error: str | None = None
    salvage: Salvage | None = None
    leased_keys: tuple[LeasedKeys, ...] = ()
    holders: tuple[Holder, ...] = ()
    needs: RestoreNeeds | None = None
    key_count: int | None = None

    @property
    def ids(self) -> tuple[str, ...]:
        """The ids of the old cluster and of its members."""
        return (*filter(None, [self.cluster_id]), *(member.id for member in self.members))

    def reword(self, change: Callable[[str], str]) -> Export:
        """Apply a change to each text that can contain the path."""
        return replace(
            self,
            path=change(self.path),
            problems=tuple(replace(one, message=change(one.message)) for one in self.problems),
            salvage=None
            if self.salvage is None
            else replace(self.salvage, doubts=tuple(map(change, self.salvage.doubts))),
        )


@dataclass(kw_only=True)
class ChosenData:
    """Verified data. Its archive is made only when it is needed.

    Attributes:
        file: The file for the archive, which must stay open.
        fill: Writes the archive into `file`. `None` if that is done.
        unpacked: Holds the database until it is packed.
    """

    export: Export
    file: IO[bytes]
    fill: Callable[[], object] | None = None
    unpacked: _core.ChosenData | None = None

    def pack(self) -> IO[bytes]:
        """Return the archive. This frees the space of the unpacked database."""
        if self.fill is not None:
            self.fill()
        self.fill = self.unpacked = None
        return self.file

    def fits(self, space: int) -> bool:
        """Return whether the archive has at most so many bytes. It is packed only if that is in doubt."""
        return space >= 2 * self.export.database_size or space >= self.measure()

    def measure(self) -> int:
        """Return the size of the archive."""
        return os.fstat(self.pack().fileno()).st_size

    @contextmanager
    def open(self) -> Generator[SnapshotAtRevision]:
        """Read the keys of the chosen revision. The export has given its warnings already."""
        with self._open_file() as snapshot:
            yield snapshot.at_revision(self.export.cut_revision) if self.export.cut_revision else snapshot

    def list_root_users(self) -> set[str]:
        with self._open_file() as snapshot:
            return {user.name for user in snapshot.users if "root" in user.roles}

    def _open_file(self) -> Snapshot:
        database = self.unpacked.database_fd() if self.unpacked else None
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SnapshotWarning)
            return read.open(_fd_path(self.pack().fileno() if database is None else database))


def export_snapshot(
    path: StrPath,
    target: IO[bytes],
    *,
    at: Time = None,
    revision: Revision = None,
    identity: IdentityFiles = None,
    skip_hash_check: bool = False,
    user: tuple[str, str] | None = None,
    changes: Rewrite | None = None,
    progress: ProgressArgument = None,
    on_members: Callable[[str, tuple[Member, ...]], object] = lambda *_: None,
) -> StartableTask[ChosenData]:
    """Choose the data of a snapshot file or a repository. The empty file `target` is for its archive.

    By default, a repository gives the newest data that can be restored. The members apply the `changes`. Before a
    backup with a manifest is read, `on_members` gets its path and its members.
    """
    moment = choose_moment(at, revision)
    options: SnapshotExportOptions = {
        **(changes or Rewrite()).to_core(moment.revision),
        "at": moment.at,
        "skip_hash_check": skip_hash_check,
        "identities": read_identities(identity),
        "user": user,
    }

    def note_members(source: str, members: Data[tuple[Member, ...]]) -> None:
        on_members(source, build_model(tuple[Member, ...], members))

    task = _core.export_snapshot(moment.source(path), _fd_path(target.fileno()), options)
    return StartableTask(task, partial(_hold, target, progress), progress, {"members": note_members})


def export_member(
    data_dir: StrPath,
    target: IO[bytes],
    *,
    user: tuple[str, str] | None = None,
    changes: Rewrite | None = None,
    salvage: bool | str = False,
    is_stopped: bool = False,
    progress: ProgressArgument = None,
) -> StartableTask[ChosenData]:
    """Copy the data of a stopped or running member from its files.

    With `is_stopped`, the database is read in place, and packing fails if etcd has changed it. The other arguments are
    as in `export_snapshot`.
    """
    options: MemberExportOptions = {
        **(changes or Rewrite()).to_core(None),
        "user": user,
        "salvage": salvage,
        "is_stopped": is_stopped,
    }
    task = _core.export_member(clean_local_path("data_dir", data_dir), _fd_path(target.fileno()), options)
    return StartableTask(task, partial(_hold, target, progress), progress)


def _hold(target: IO[bytes], progress: ProgressArgument, data: _core.ChosenData) -> ChosenData:
    export = build_model(Export, data.export())
    return ChosenData(export=export, file=target, fill=lambda: run_raw(data.pack(), progress), unpacked=data)


def _fd_path(descriptor: int) -> str:
    return f"/proc/self/fd/{descriptor}"

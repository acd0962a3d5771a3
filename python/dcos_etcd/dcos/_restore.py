"""Restore on a DC/OS master.

The snapshot is verified, and the new data directory is built and checked, before anything of the old member is changed.

etcd's start script reads `initial-nodes` and `initial-state` at every start. If etcd has a write-ahead log (WAL), it
ignores both. Without a WAL, the state `new` creates a new cluster, and `existing` joins a cluster or fails. That is why
the state is `existing` from the first change until the restored directory is in place: if the restore is killed, no
start of etcd can create an empty cluster.

| killed after | data directory | initial-nodes | initial-state | the next start runs |
|---|---|---|---|---|
| verifying and building | old | old | old | the old member |
| writing the state `existing` | old | old | `existing` | the old member |
| writing the nodes | old | new | `existing` | the old member |
| swapping the directories with one rename | new | new | `existing` | the new member |
| writing the state `new` | new | new | `new` | the new member |

The rename also gives the old directory its final name `NAME.old-DATE`. If there is no old member (no WAL), the state is
set to `existing` before the new directory is built, and etcd can't start until the restored directory is in place. If
the file system can't swap two directories, the data directory is missing for a moment, and etcd can't start.

Only one restore can run at a time. A second restore on the same master fails before it reads anything. Otherwise it
could fail later, write back the files that it had read at its start, and so overwrite the result of the first restore.

After an error or Ctrl-C, all steps are undone, including the swap. After the swap, signals are ignored until the
restore ends, which takes only milliseconds.

The cluster token is derived from the restored data. So all masters get the same token without communication. A master
that was not restored keeps its old cluster id, and restored members do not talk to it.
"""

import dataclasses
import errno
import os
import signal
import threading
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any, Literal, Unpack

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd._calls.arguments import StrPath, as_local_path, core_path
from dcos_etcd._calls.moments import locate
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.tasks import hide_frames, run_task
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd._machine.dcos import docker_network, liveness, local_master, master_lists, restore_lock, start_files
from dcos_etcd._machine.dcos.master_lists import name_masters
from dcos_etcd._machine.dcos.start_file import StartFile
from dcos_etcd._machine.lock import is_held
from dcos_etcd.exceptions import DataDirInUseError, DcosError, InvalidArgumentError
from dcos_etcd.models import RestoreReport
from dcos_etcd.models._problems import make_problem, make_problems
lazy from dcos_etcd.dcos._options import RestoreOptions

_COPY_ENTRIES = ("fixtures",)


@hide_frames
def restore(
    path: StrPath,
    *,
    masters: str | Iterable[str] | None = None,
    existing: Literal["keep", "discard"] = "keep",
    discard_old: bool = False,
    accept: str | Iterable[str] = (),
    dry_run: bool = False,
    root: StrPath = "/",
    **options: Unpack[RestoreOptions],
) -> RestoreReport:
    """Restore etcd on this master. Restore every master from the same archive, then start etcd on all of them.

    >>> dcos_etcd.dcos.restore("etcd.tar.gz").ok  # after `systemctl stop dcos-etcd`
    True

    Args:
        path: Any snapshot that `verify` accepts, or a repository such as `s3://backups/etcd/`.
        masters: Addresses of all masters. With `None` they come from Mesos-DNS, or from `initial-nodes` if it fails.
        existing: `keep` gives the old data directory a dated name. `discard` deletes it at the end, which is an error
            if the archive is in this directory.
        discard_old: The same as `existing="discard"`.
        accept: The code of each `Risk` that is intended.
        dry_run: Check everything and write nothing.
        root: A prefix for all DC/OS paths.
        options: Other arguments of `dcos_etcd.restore`, such as `revision`, `prefix` and `progress`.
            Use the same values on all masters. Names, URLs, directories and the owner can't be changed.

    Raises:
        DataDirInUseError: etcd, a recovery or another restore runs on this master.
        DcosError: This machine is not a DC/OS master or not in the list of masters, the list is not certain, or a
            setting is missing or invalid.
        PermissionError: This process does not run as root.
        RiskError: The restore has a risk that is not in `accept`.
        NoDiskSpaceError: The file system does not have enough space.
        SnapshotError: The archive can't be used as a snapshot.
        CompactedError: `revision` is compacted in the archive.
        FutureRevisionError: `revision` is newer than the archive.
        OSError: The archive could not be read, or a file could not be written.
    """
    if existing not in ("keep", "discard"):
        raise InvalidArgumentError(f'existing: {existing!r} is not possible on a master; pass "keep" or "discard"')
    if os.geteuid() != 0:
        message = f"only root can restore on a DC/OS master, because the files must belong to {local_master.USER}"
        raise PermissionError(errno.EPERM, message)
    if as_local_path(path):
        os.stat(run_task(locate(core_path(path))))  # noqa: PTH116
    master = local_master.read_local_master(root)
    with restore_lock.RestoreLock(master.state_dir) as lock:
        _check_stopped(master)
        master_list = master_lists.find_masters(master, masters)
        if master.address not in master_list.addresses:
            raise DcosError(
                f"this master, {master.address}, is not in the list of masters {', '.join(master_list.addresses)} "
                f"(from {master_list.source}): restore those masters, or give all masters with {name_masters()}"
            )
        initial_cluster = local_master.build_initial_cluster(master_list.addresses)
        hooks = _StartFileWriter(master, initial_cluster, local_master.etcd_owner(master), lock)
        restore_data_dir = partial(
            dcos_etcd.restore,
            path,
            data_dir=master.data_dir,
            name=local_master.member_name(master.address),
            initial_cluster=initial_cluster,
            existing="discard" if discard_old else existing,
            copy_entries=_COPY_ENTRIES,
            owner=hooks.owner,
            # DC/OS fixes the data directory, so a member beside it is only a copy. It has no `wal-dir`.
            accept=[*read_accepted(accept), "data-elsewhere", "wal-elsewhere"],
            **options,
        )
        loses_network = docker_network.has_calico(master.root) or _has_v2_keys(master.data_dir)
        report = restore_data_dir(dry_run=True) if dry_run else hooks.run(partial(restore_data_dir, move_hooks=hooks))
        problems = [*make_problems("member-mismatch", master_list.warnings), *report.problems]
        if loses_network:
            problems.append(make_problem("docker-network", docker_network.WARNING))
        if report.snapshot_members > len(master_list.addresses):
            problems.append(make_problem("member-left-out", _count_warning(report, master_list)))
        last_step = f"write {master.initial_nodes_path} and {master.initial_state_path} for the start script"
        return dataclasses.replace(report, steps=(*report.steps, last_step), problems=tuple(problems))


def _has_v2_keys(data_dir: Path) -> bool:
    data = inspect(data_dir)
    return data is not None and data.has_v2_keys


def _count_warning(report: RestoreReport, master_list: master_lists.MasterList) -> str:
    return (
        f"the snapshot is from a cluster with {report.snapshot_members} members, but was restored for "
        f"{len(master_list.addresses)}: {', '.join(master_list.addresses)} (from {master_list.source}); if there are "
        f"more masters, restore again with {name_masters()} before you start etcd"
    )


def _check_stopped(master: local_master.LocalMaster) -> None:
    if is_held():
        message = "a recovery is running on this master; wait until 'recover' has ended; nothing was changed"
        raise DataDirInUseError(message, path=str(master.data_dir))
    holder = _core.find_lock_holder(str(master.data_dir), wal_dir=None)
    signs = [f"{master.data_dir} is locked by {holder}"] if holder else []
    signs += liveness.signs_of_etcd(master)
    if signs:
        message = f"etcd runs on this master: {'; '.join(signs)}; stop it on all masters (systemctl stop "
        raise DataDirInUseError(f"{message}{local_master.UNIT}); nothing was changed", path=str(master.data_dir))


@dataclasses.dataclass
class _StartFileWriter:
    """Writes `initial-nodes` and `initial-state` before and after the new data directory is moved into place."""

    master: local_master.LocalMaster
    initial_cluster: str
    owner: tuple[int, int]
    lock: restore_lock.RestoreLock
    _saved_files: tuple[StartFile, ...] = ()
    _handlers: dict[int, Any] = dataclasses.field(default_factory=dict[int, Any])
    _is_new_dir_in_place: bool = False

    def run(self, restore_data_dir: Callable[[], RestoreReport]) -> RestoreReport:
        """Call `restore_data_dir`, which restores the data directory.

        If it fails before the new data directory is in place, write back the old `initial-nodes` and `initial-state`.
        """
        try:
            self._save_old()
            if not self.master.has_wal and self.lock.holds_state_dir:
                self._write(self.master.initial_state_path, "existing")
            return restore_data_dir()
        except BaseException:
            if not self._is_new_dir_in_place:
                self._roll_back()
            raise
        finally:
            self._restore_signals()

    def on_before_move(self) -> None:
        """Check again that etcd is stopped, and write `initial-nodes` and `initial-state` for the new member."""
        # The new data directory was built in the state directory of etcd. So the state directory exists now, and can be
        # locked. If it was missing at the start of the restore, another restore may have used it in the meantime.
        self.lock.acquire()
        self._save_old()
        _check_stopped(self.master)
        self._ignore_signals()
        self._write(self.master.initial_state_path, "existing")
        self._write(self.master.initial_nodes_path, self.initial_cluster)
        # The new content of `initial-state` is written to a temporary file before the new data directory is moved into
        # place. After that, the file is only renamed, which succeeds even on a full disk.
        start_files.stage_file(self.master.initial_state_path, "new", self.owner)

    def on_after_move(self) -> None:
        """Change the content of `initial-state` to `new`, like the old DC/OS tool."""
        start_files.commit_file(self.master.initial_state_path)
        self._is_new_dir_in_place = True

    def _write(self, path: Path, content: str) -> None:
        StartFile(path=path, content=content, owner=self.owner).write()

    def _save_old(self) -> None:
        """Keep the old content of `initial-nodes` and `initial-state` in memory, if the state directory is locked.

        Without this lock, another restore could change the files. If the content was already saved, nothing happens.
        """
        if not self._saved_files and self.lock.holds_state_dir:
            paths = (self.master.initial_nodes_path, self.master.initial_state_path)
            self._saved_files = tuple(map(StartFile.read, paths))

    def _roll_back(self) -> None:
        # If no file was saved, none was changed.
        for saved in self._saved_files:
            start_files.discard_staged(saved.path)
        start_files.put_back(self._saved_files)

    def _ignore_signals(self) -> None:
        """Ignore SIGINT, SIGTERM and SIGHUP until the restore ends. Python allows this only in the main thread."""
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                self._handlers[number] = signal.signal(number, _ignore_signal)

    def _restore_signals(self) -> None:
        for number, handler in self._handlers.items():
            # `None` means that the previous signal handler was installed by C code. Python can't install such a handler
            # again, so the default handler is used.
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
        self._handlers.clear()


def _ignore_signal(_signal_number: int, _frame: FrameType | None) -> None:
    """A signal handler that does nothing."""

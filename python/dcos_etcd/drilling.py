"""Tests whether a backup, or the recorded data of any moment, can be restored (`Repository.drill`)."""

from __future__ import annotations

import errno
import json
import os
import random
import re
import secrets
import shutil
import tempfile
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from dcos_etcd import _core, api, reader
from dcos_etcd._calls.arguments import (
    ClusterAccess,
    check_integer,
    convert_snapshot_path,
    get_local_path,
    is_directory_path,
    read_identities,
)
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._calls.tasks import (
    StartableTask,
    get_task_creator,
    make_model_task,
    run_core_task_without_progress,
    run_task,
)
from dcos_etcd._output.formats import to_json_value
from dcos_etcd.comparing import compare
from dcos_etcd.exceptions import (
    CompactedError,
    CorruptSnapshotError,
    EtcdError,
    FutureRevisionError,
    InvalidArgumentError,
    MissingHashError,
    NotASnapshotError,
    RequestRefusedError,
    RestoredDataError,
)
from dcos_etcd.models import BackupList, DrillResult, HashKv, StoredBackup
from dcos_etcd.models._restorable import find_restorable_part
from dcos_etcd.putting_back import put_back

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator
    from typing import Any, Literal, TypeAlias

    from dcos_etcd._calls.arguments import IdentityFiles, ProgressArgument, StrPath
    from dcos_etcd._calls.moments import Revision
    from dcos_etcd._servers.cluster import Cluster

    TimeOrRandom: TypeAlias = datetime | Literal["now", "random"] | None

R = TypeVar("R")

_DIRECTORY_PREFIX = "dcos-etcd-drill-"

_MAX_TEST_SECONDS = 24 * 3600
"""The age in seconds after which the directory of a test restore counts as left over from a killed test."""

_HASH_TIMEOUT = 60
"""Seconds in which a member must compute the hash of its key space."""

_SERVER_ATTEMPTS = 2
"""How often the servers must fail before the data counts as bad. A single failure can come from the machine."""

_MACHINE_FAILURE = re.compile(
    "no space left on device|disk quota exceeded|file too large|input/output error|read-only file system|"
    "too many open files|cannot allocate memory|out of memory|failed to create new OS thread|pthread_create failed"
)
"""Errors of the operating system and of Go's runtime in the log of etcd, which the data does not cause."""

_RESULT_NOT_STORED = "the result was not stored in the repository, so 'list' and 'check' do not show it: {}"


class _RestoredClusterError(EtcdError):
    """The cluster of a test restore rejects requests, or its keys differ from the tested data."""


def shows_damage(error: Exception) -> bool:
    """Return whether an error of reading a snapshot proves that it is damaged."""
    if isinstance(error, CorruptSnapshotError):
        # A newer release of this program may have written the manifest, and the backup may be good.
        return all(defect.code != "manifest-version" for defect in error.defects)
    return isinstance(error, (MissingHashError, NotASnapshotError))


@dataclass
class Drill:
    """One test restore: the arguments of `drill_backup_and_store_result`, and the warnings so far.

    Its methods run all slow tasks, and block the calling thread. The subclass in `dcos_etcd.aio` awaits the tasks.
    """

    path: StrPath
    members: int = 3
    at: TimeOrRandom = None
    revision: Revision = None
    identity: IdentityFiles | _core.Identities = None
    progress: ProgressArgument = None
    warnings: list[str] = field(default_factory=list[str])

    async def run_task(self, task: StartableTask[R]) -> R:
        """Block the thread until the task has ended, and return its result."""
        return run_task(task)

    async def start_cluster(self, cluster: Cluster) -> None:
        """Block the thread until all members are ready."""
        cluster.start()

    async def run_blocking_function(self, function: Callable[[], R]) -> R:
        """Block the thread until the function returns."""
        return function()


@dataclass(frozen=True)
class _DrillSource:
    """The data that a test restore restores: a backup, or the recorded data of one moment.

    Attributes:
        path: A snapshot, or the repository with the recorded changes.
        backup: The name of the tested backup, or `None` if the data of one moment is tested.
        at: The time of this moment.
        revision: The revision of this moment. `None` means the last revision before `at`.
        is_recorded: True if the revision was recorded. Then the test fails if the restore does not find the revision.
    """

    path: StrPath
    backup: str | None = None
    at: datetime | None = None
    revision: int | None = None
    is_recorded: bool = False

    @property
    def name(self) -> str:
        """The name of the backup, or a description of the moment."""
        if self.backup is not None:
            return self.backup
        return f"the data at {to_json_value(self.at)}" if self.revision is None else f"revision {self.revision}"


def drill_backup_and_store_result(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    members: int = 3,
    at: datetime | Literal["now", "random"] | None = None,
    revision: Revision = None,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
) -> DrillResult:
    """Test whether the newest complete backup can be restored, and store the result in the repository.

    The backup is restored into a temporary directory, and real etcd servers start with the restored data on 127.0.0.1.
    The test compares the keys of each server and their hash with the backup, and writes a new key. The etcd program is
    searched as described in `dcos_etcd.testing.EtcdBinaries.find`, but etcdctl is not needed.

    With `at` or `revision`, the recorded data is tested instead, as it was at this moment.

    Data that can't be restored does not raise an exception. The result contains the reason. An exception means that the
    test itself was not possible. Then no result is stored.

    Args:
        members: The number of servers.
        at: Test the data as it was at this time. `"random"` chooses a random revision that was recorded after a backup.
            If there is none, the newest backup is tested. `"now"` chooses the newest recorded data.
        revision: Test the data as it was at this revision. `"latest"` is the same as `at="now"`.
        identity: The file with the private key, if the backup is encrypted.
        progress: See `dcos_etcd.api`.

    Raises:
        EtcdError: There is no etcd program, the servers were not ready in time, etcd does not even start without data,
            or the machine lacks memory or a working disk.
        OSError: The repository can't be read.
        NoDiskSpaceError: The directory for temporary files has too little free space.
    """
    return _run_blocking_coroutine(run_drill(Drill(path, members, at, revision, identity, progress)))


def mark_backup_as_bad(archive: StrPath, failure: str) -> None:
    """Store a failed test restore for a damaged archive.

    Raises:
        InvalidArgumentError: The archive is not a complete backup in a repository.
    """
    found = _run_blocking_coroutine(_find_repository_and_backup(Drill(archive)))
    if found is None:
        raise InvalidArgumentError("it is not a backup in a repository")
    repository, backup = found
    # `prune` deletes a marked backup, but protects an incomplete one.
    if backup.problem == "incomplete":
        raise InvalidArgumentError("it is incomplete, and another program may still be copying it")
    if backup.read_error:
        raise InvalidArgumentError(f"it may only be incomplete: {backup.read_error}")
    core_task = _core.add_drill_result(
        repository, backup=backup.name, revision=None, seconds=0, members=0, failure=failure, warnings=[]
    )
    run_core_task_without_progress(DrillResult, core_task)


def _run_blocking_coroutine(coroutine: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine whose `Drill` blocks. It is never suspended, so it needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: R = end.value
        return result
    raise AssertionError("the coroutine was suspended")


async def run_drill(drill: Drill) -> DrillResult:
    """Test a backup and store the result, as `drill_backup_and_store_result` describes it."""
    check_integer("members", drill.members, minimum=1)
    repository, source = await _choose_repository_and_source(drill)
    drill.identity = read_identities(drill.identity)
    started = time.monotonic()
    revision, failure = await _find_revision_and_failure(drill, source)
    seconds = round(time.monotonic() - started, 3)
    result: dict[str, Any] = {
        "backup": source.backup,
        "revision": revision,
        "seconds": seconds,
        "members": drill.members,
    }
    if repository is not None:
        core_task = _core.add_drill_result(
            convert_snapshot_path(repository), failure=failure, warnings=drill.warnings, **result
        )
        try:
            return await drill.run_task(make_model_task(DrillResult, core_task))
        except OSError as error:
            if repository == drill.path:
                raise
            # The user may only have the right to read the single archive whose path was given.
            drill.warnings.append(_RESULT_NOT_STORED.format(error))
    finished_at = datetime.now(timezone.utc).replace(microsecond=0)
    return DrillResult(finished_at=finished_at, failure=failure, warnings=tuple(drill.warnings), **result)


async def _find_revision_and_failure(drill: Drill, source: _DrillSource) -> tuple[int | None, str | None]:
    """Test the data. Return the tested revision if it is known, and the reason if the data can't be restored."""
    from dcos_etcd._servers.binaries import BinariesNotFoundError  # noqa: PLC0415
    from dcos_etcd._servers.member import NotReadyError, ServerExitedError  # noqa: PLC0415

    try:
        return await _test_until_certain(drill, source), None
    except (
        CorruptSnapshotError,
        MissingHashError,
        NotASnapshotError,
        ServerExitedError,
        _RestoredClusterError,
    ) as error:
        if source == _DrillSource(drill.path):  # the repository is empty
            raise
        if not isinstance(error, (ServerExitedError, _RestoredClusterError)) and not shows_damage(error):
            raise
        if isinstance(error, ServerExitedError):
            await _fail_unless_empty_cluster_starts(drill, source.name)
        revision = source.revision
        if source.backup is None and revision is None:
            revision = await _find_tested_revision(drill, source)
        return revision, _summarize_error_with_log(error)
    except (CompactedError, FutureRevisionError) as error:
        if not source.is_recorded:
            raise
        return source.revision, _summarize_error_with_log(error)
    except RestoredDataError as error:
        # The data was verified before it was written.
        message = f"{source.name} was not tested, and no result was stored: {error}; check the disk of this machine"
        raise EtcdError(message) from error
    except (BinariesNotFoundError, NotReadyError) as error:
        [reason, *_] = str(error).splitlines()
        outcome = (
            "was restored and verified offline, but no server was started"
            if isinstance(error, BinariesNotFoundError)
            else "was not tested with etcd"
        )
        raise EtcdError(f"{source.name} {outcome}, and no result was stored: {reason}") from error


async def _test_until_certain(drill: Drill, source: _DrillSource) -> int:
    """Call `_restore_and_test_cluster`, and repeat it if only the servers fail. `prune` deletes what fails the test."""
    from dcos_etcd._servers.member import ServerExitedError  # noqa: PLC0415

    for _ in range(_SERVER_ATTEMPTS - 1):
        earlier_warnings = drill.warnings.copy()
        try:
            return await _restore_and_test_cluster(drill, source)
        except (ServerExitedError, _RestoredClusterError) as error:
            repeated = f"the test was repeated, because the first attempt failed: {_summarize_error_with_log(error)}"
            drill.warnings[:] = [*earlier_warnings, repeated]
    return await _restore_and_test_cluster(drill, source)


async def _choose_repository_and_source(drill: Drill) -> tuple[StrPath | None, _DrillSource]:
    """Return the repository in which the result is stored, if there is one, and the data to test."""
    path, at = drill.path, drill.at
    if at == "random" and drill.revision is not None:
        raise InvalidArgumentError("--at random chooses the revision itself: omit --revision, or omit --at")
    moment = choose_moment(None if at == "random" else at, drill.revision)
    revision = moment.revision
    drill.warnings += moment.warnings
    if moment.at == _core.LATEST:
        at = _get_next_second() if is_directory_path(path) else None
    elif at != "random":
        at = None if moment.at is None else datetime.fromtimestamp(moment.at, timezone.utc)
    if is_directory_path(path):
        return path, choose_drill_source(path, await _list_backups(drill, path), at, revision)
    if at == "random":
        raise InvalidArgumentError(f"--at random needs a repository, but {path} is a single file")
    try:
        if revision is None and (found := await _find_repository_and_backup(drill)):
            repository, backup = found
            if not backup.read_error:
                return repository, _DrillSource(path, backup.name, at)
            drill.warnings.append(_RESULT_NOT_STORED.format(backup.read_error))
    except OSError as error:  # for example, the user may only read this archive
        drill.warnings.append(_RESULT_NOT_STORED.format(error))
    return None, _DrillSource(path, Path(path).name, at, revision)


async def _list_backups(drill: Drill, repository: StrPath) -> BackupList:
    core_task = _core.list_backups_drills_and_changes(convert_snapshot_path(repository))
    return await drill.run_task(make_model_task(BackupList, core_task))


async def _find_repository_and_backup(drill: Drill) -> tuple[str, StoredBackup] | None:
    """Return the repository that lists `drill.path`, and the listed backup. Return `None` for other files."""
    local_path = get_local_path(drill.path)
    directory, _, file_name = os.fspath(local_path.absolute() if local_path else drill.path).rpartition("/")
    if not directory.endswith("/snapshots"):
        return None
    repository = directory.removesuffix("snapshots")
    listed = await _list_backups(drill, repository)
    return next(((repository, backup) for backup in listed.snapshots if backup.path.name == file_name), None)


def choose_drill_source(
    path: StrPath, listed: BackupList, at: datetime | Literal["random"] | None, revision: int | None
) -> _DrillSource:
    """Choose the newest complete backup, or the recorded data of a moment."""
    if at == "random":
        if moment := _choose_random_recorded_moment(path, listed):
            return moment
        at = None
    if revision is not None or (at is not None and any(changes.started_at < at for changes in listed.spans)):
        # With a fixed time, all members are restored from the same backup, even if a new backup appears.
        fixed_time = at or _get_next_second()
        # With `at`, a recorded revision can also be missing because it is later than this time.
        is_recorded = at is None and revision is not None and _is_revision_recorded(listed, revision)
        return _DrillSource(path, at=fixed_time, revision=revision, is_recorded=is_recorded)
    for backup in reversed(listed.snapshots):
        if backup.problem not in ("from-future", "incomplete") and (at is None or backup.created_at <= at):
            if backup.read_error:
                raise OSError(errno.EIO, f"{backup.name} was not tested, and no result was stored: {backup.read_error}")
            return _DrillSource(backup.path, backup.name)
    # The restore raises an exception that explains why there is no backup.
    return _DrillSource(path, at=at)


def _get_next_second() -> datetime:
    """Return a time that includes the newest changes, although it is rounded down."""
    return datetime.now(timezone.utc) + timedelta(seconds=1)


def _is_revision_recorded(listed: BackupList, revision: int) -> bool:
    """True if a range contains the revision. Revisions before the oldest backup of a range are not counted."""
    # A backup that can't be read now still shows where its range begins.
    backups = tuple(replace(backup, problem=None) if backup.read_error else backup for backup in listed.snapshots)
    ranges = (find_restorable_part(replace(listed, snapshots=backups), changes) or changes for changes in listed.spans)
    return any(changes.first_revision <= revision <= changes.last_revision for changes in ranges)


def _choose_random_recorded_moment(path: StrPath, listed: BackupList) -> _DrillSource | None:
    """Choose a random revision that was recorded after a good backup. Return `None` if there is none."""
    parts = [part for changes in listed.spans if (part := find_restorable_part(listed, changes))]
    if not parts:
        return None
    [part] = random.choices(parts, [part.last_revision + 1 - part.first_revision for part in parts])  # noqa: S311
    revision = random.randint(part.first_revision, part.last_revision)  # noqa: S311
    return _DrillSource(path, at=part.ended_at + timedelta(seconds=1), revision=revision, is_recorded=True)


async def _find_tested_revision(drill: Drill, source: _DrillSource) -> int:
    """Find the last revision before the time of a moment."""
    core_task = _core.find_approximate_revision_at(
        convert_snapshot_path(source.path),
        unix_seconds=choose_moment(source.at, None).at or 0,
        identities=read_identities(drill.identity),
    )
    return await drill.run_task(StartableTask(core_task, int))


def _summarize_error_with_log(error: Exception) -> str:
    """Return the first line of an error, and the reason in the log of the server, if the error contains a log."""
    if isinstance(error, MissingHashError):
        # Its message names a flag of `restore` that `drill` does not have.
        return f"{error.path} has no hash, like a database file from a data directory: take a backup, and test that"
    first_line, *log = str(error).splitlines()
    # Reports and alarms begin with the same words, so the stored failure contains only the reason after them.
    first_line = re.sub(r"^revision \d+ can't be restored: ", "", first_line)
    if not log:
        return first_line
    reason = log[-1]
    for line in log:
        # After a panic, the last log line is part of a stack trace, and not the reason.
        if line.startswith("panic: "):
            reason = line
        elif line.startswith('{"level":"fatal"'):
            entry = json.loads(line)
            reason = f"{entry['msg']}: {entry.get('error')}"
    return f"{first_line}: {reason}"


async def _fail_unless_empty_cluster_starts(drill: Drill, name: str) -> None:
    """Raise `EtcdError` if even an empty cluster does not start. A failed test then says nothing about the backup."""
    from dcos_etcd._servers.binaries import find_server  # noqa: PLC0415
    from dcos_etcd._servers.cluster import Cluster  # noqa: PLC0415
    from dcos_etcd._servers.member import NotReadyError  # noqa: PLC0415

    try:
        with closing(Cluster(drill.members, binaries=find_server())) as cluster:
            await drill.start_cluster(cluster)
    except NotReadyError as error:
        reason = _summarize_error_with_log(error)
        message = f"{name} was not tested, and no result was stored: even without data, {reason}"
        raise EtcdError(message) from error


def delete_directories_of_killed_drills() -> None:
    """Delete the directories that killed test restores have left. They are large, and their keys are not encrypted."""
    for directory in Path(tempfile.gettempdir()).glob(f"{_DIRECTORY_PREFIX}*"):
        with suppress(OSError):
            found = directory.lstat()
            if found.st_uid == os.getuid() and time.time() - found.st_mtime > _MAX_TEST_SECONDS:
                shutil.rmtree(directory)


async def _restore_and_test_cluster(drill: Drill, source: _DrillSource) -> int:
    """Restore the data, start the members, and test them. Return the restored revision.

    Raises:
        RestoredDataError: The restore has found defects in its result.
        _RestoredClusterError: The cluster has other keys than the source, or rejects requests.
    """
    from dcos_etcd._servers.binaries import (  # noqa: PLC0415
        BinariesNotFoundError,
        find_server,
    )
    from dcos_etcd._servers.cluster import Cluster  # noqa: PLC0415

    moment: dict[str, Any] = {"at": source.at, "revision": source.revision, "identity": drill.identity}
    # Authentication is disabled, because the password is not known. Only this machine can reach the servers.
    restore = partial(get_task_creator(api.restore), source.path, disable_auth=True, progress=drill.progress, **moment)
    await drill.run_blocking_function(delete_directories_of_killed_drills)
    with tempfile.TemporaryDirectory(prefix=_DIRECTORY_PREFIX) as directory, ExitStack() as stack:
        try:
            # The quota of the old cluster is not known, so the test has none.
            flags = ["--quota-backend-bytes=-1"]
            cluster = Cluster(drill.members, binaries=find_server(), directory=directory, extra_args=flags)
            stack.enter_context(closing(cluster))
        except BinariesNotFoundError:
            # Even if etcd is not installed, the restore finds all damage that `verify` finds.
            await drill.run_task(restore(data_dir=Path(directory, "m1")))
            raise
        stack.enter_context(_detect_machine_failure(cluster))
        for member in cluster.members:
            arguments: dict[str, Any] = {**member.restore_arguments, "initial_cluster_token": None}
            await drill.run_task(restore(**arguments))
        await drill.start_cluster(cluster)
        # The warnings about the data belong in the result, so the task issues no Python warnings.
        opening = get_task_creator(reader.open)(source.path, **moment)
        opening = replace(opening, build_result=partial(reader.Snapshot, path=str(source.path)))
        with await drill.run_task(opening) as snapshot:
            if source.backup is None:
                drill.warnings += snapshot.warnings
            try:
                await _check_members_have_snapshot_keys(drill, cluster, snapshot)
                await _check_members_have_snapshot_hash(drill, cluster, snapshot)
                await _write_and_read_key(drill, cluster)
            except EtcdError as error:
                # If a member has exited, this raises an exception with its log.
                await drill.run_blocking_function(cluster.wait)
                cause = error.__cause__ or error
                if isinstance(cause, (CompactedError, FutureRevisionError, RequestRefusedError)):
                    raise _RestoredClusterError(f"the restored cluster rejects a request: {cause}") from error
                raise
            return snapshot.revision


@contextmanager
def _detect_machine_failure(cluster: Cluster) -> Generator[None]:
    """Turn a failure of the servers into `NotReadyError` if a log shows that the machine has caused it."""
    from dcos_etcd._servers.member import NotReadyError, ServerExitedError  # noqa: PLC0415

    try:
        yield
    except (ServerExitedError, _RestoredClusterError) as error:
        for member in cluster.members:
            # The whole log is searched, because long stack traces follow the reason.
            if member.log.exists() and (found := _MACHINE_FAILURE.search(member.log.read_text(errors="replace"))):
                raise NotReadyError(f"{member.name} has failed because of this machine: {found[0]}") from error
        raise


async def _check_members_have_snapshot_keys(drill: Drill, cluster: Cluster, snapshot: reader.Snapshot) -> None:
    """Raise `_RestoredClusterError` if the keys of a member differ from those of the snapshot."""
    for member in cluster.members:
        # The member is read at the snapshot's revision, because expired leases may delete keys in later revisions.
        comparison = get_task_creator(compare)(
            snapshot, [member.client_url], revision_b=snapshot.revision, only_keys=True, limit=0
        )
        compared = await drill.run_task(comparison)
        if not compared.equal:
            raise _RestoredClusterError(
                f"{member.name} has {compared.counts.total_different} other keys than the backup"
            )
        if compared.counts.keys_a == 0 and member is cluster.members[0]:
            drill.warnings.append("the tested data has no keys: check that the backup is from the right cluster")


async def _check_members_have_snapshot_hash(drill: Drill, cluster: Cluster, snapshot: reader.Snapshot) -> None:
    """Raise `_RestoredClusterError` if a member's hash differs from the snapshot's. Hashes include old revisions."""
    skipped = "the hash of the key space was not compared"
    if snapshot.compact_revision >= snapshot.revision:
        # A hash at the compacted revision depends on the etcd version and on when etcd compacted.
        drill.warnings.append(f"{skipped}, because the data was compacted at its last revision")
        return
    core_task = snapshot._core.compute_hash_kv(revision=snapshot.revision, etcd_version=cluster.binaries.version)
    expected = await drill.run_task(make_model_task(HashKv, core_task))
    for member in cluster.members:
        access = ClusterAccess([member.client_url], None, None, _HASH_TIMEOUT, _HASH_TIMEOUT)
        # The request names the revision, because the newest revision changes as soon as a lease expires.
        request = _core.request_hash_kv(access=access, revision=snapshot.revision)
        try:
            found = await drill.run_task(make_model_task(HashKv, request))
        except EtcdError as error:
            drill.warnings.append(f"{skipped}, because {member.name} returned no hash: {error}")
            continue
        if found.compact_revision != expected.compact_revision:
            drill.warnings.append(
                f"{skipped}, because {member.name} is compacted at revision {found.compact_revision}, and the backup "
                f"at {expected.compact_revision}"
            )
        elif found.hash != expected.hash:
            raise _RestoredClusterError(
                f"the key space of {member.name} has the hash {found.hash}, but that of the backup has {expected.hash}"
            )


async def _write_and_read_key(drill: Drill, cluster: Cluster) -> None:
    """Write a new key, and read it from each member. A cluster can return its old keys, but reject all writes."""
    from dcos_etcd._servers.snapshots import make_snapshot  # noqa: PLC0415

    key, written = f"dcos-etcd-drill-{secrets.token_hex(8)}", cluster.directory / "written.db"
    make_snapshot(written, {key: "written by a test restore"})
    await drill.run_task(get_task_creator(put_back)(written, cluster.endpoints, prefix=key))
    for member in cluster.members:
        comparison = get_task_creator(compare)(
            written, [member.client_url], prefix=key, only_keys=True, ignore_rewritten=True
        )
        if not (await drill.run_task(comparison)).equal:
            raise _RestoredClusterError(f"{member.name} has lost a new key")

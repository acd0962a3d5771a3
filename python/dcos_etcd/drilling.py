"""Tests whether a backup, or the recorded data of any moment, can be restored (`Repository.drill`)."""

from __future__ import annotations

import json
import os
import random
import secrets
import shutil
import tempfile
import time
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from dcos_etcd import _core, api, reader
from dcos_etcd._arguments import (
    check_integer,
    convert_identity_path,
    convert_snapshot_path,
    convert_to_unix_seconds,
    get_local_path,
    is_directory_path,
    make_identity_rereadable,
)
from dcos_etcd._formats import to_json_value
from dcos_etcd._tasks import StartableTask, get_task_creator, make_model_task, run_core_task_without_progress, run_task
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
from dcos_etcd.models import BackupList, DrillResult, HashKv
from dcos_etcd.putting_back import put_back

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from typing import Any, Literal, TypeAlias

    from dcos_etcd._arguments import ProgressArgument, StrPath
    from dcos_etcd.testing import Cluster

    TimeOrRandom: TypeAlias = datetime | Literal["random"] | None

R = TypeVar("R")

_DIRECTORY_PREFIX = "dcos-etcd-drill-"

_MAX_TEST_SECONDS = 24 * 3600
"""The age in seconds after which the directory of a test restore counts as left over from a killed test."""

_HASH_TIMEOUT = 60
"""Seconds in which a member must compute the hash of its key space."""

_RESULT_NOT_STORED = "the result was not stored in the repository, so 'list' and 'check' do not show it: {}"


class _RestoredClusterError(EtcdError):
    """The cluster of a test restore rejects requests, or its keys differ from the tested data."""


class DrillTaskRunner:
    """Runs the tasks of a test restore, and blocks the calling thread. The subclass in `dcos_etcd.aio` awaits them."""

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
    """

    path: StrPath
    backup: str | None = None
    at: datetime | None = None
    revision: int | None = None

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
    at: datetime | Literal["random"] | None = None,
    revision: int | None = None,
    identity: StrPath | None = None,
    progress: ProgressArgument = None,
) -> DrillResult:
    """Test whether the newest complete backup can be restored, and store the result in the repository.

    The backup is restored into a temporary directory, and real etcd servers start with the restored data on 127.0.0.1.
    The test compares the keys of each server and their hash with the backup, and writes a new key. The etcd program is
    searched as described in `dcos_etcd.testing.EtcdBinaries.find`.

    With `at` or `revision`, the data that `record_changes` has recorded is tested instead, as it was at this moment.

    Data that can't be restored does not raise an exception. The result contains the reason. An exception means that the
    test itself was not possible. Then no result is stored.

    Args:
        members: The number of servers.
        at: Test the data as it was at this time. `"random"` chooses a random revision that was recorded after a backup.
            If there is none, the newest backup is tested.
        revision: Test the data as it was at this revision.
        identity: The file with the private key, if the backup is encrypted.
        progress: See `dcos_etcd.api`.

    Raises:
        EtcdError: There is no etcd program, the servers were not ready in time, or etcd does not even start without
            data.
        NoDiskSpaceError: The directory for temporary files has too little free space.
    """
    return _run_blocking_coroutine(
        run_drill_with_runner(
            DrillTaskRunner(), path, members=members, at=at, revision=revision, identity=identity, progress=progress
        )
    )


def mark_backup_as_bad(archive: StrPath, failure: str) -> bool:
    """Store a failed test restore for a damaged archive. Return `False` if the file is not a backup in a repository."""
    found = _run_blocking_coroutine(_find_repository_and_name_of_backup(DrillTaskRunner(), archive))
    if found is None:
        return False
    repository, name = found
    core_task = _core.add_drill_result(repository, backup=name, revision=None, seconds=0, members=0, failure=failure)
    run_core_task_without_progress(DrillResult, core_task)
    return True


def _run_blocking_coroutine(coroutine: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine that uses `DrillTaskRunner`. It is never suspended, so it needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: R = end.value
        return result
    raise AssertionError("the coroutine was suspended")


async def run_drill_with_runner(
    runner: DrillTaskRunner,
    path: StrPath,
    *,
    members: int,
    at: TimeOrRandom,
    revision: int | None,
    identity: StrPath | None,
    progress: ProgressArgument,
) -> DrillResult:
    """Test a backup and store the result, as `drill_backup_and_store_result` describes it.

    `runner` runs all slow tasks. It blocks the thread, or awaits them in an event loop.
    """
    check_integer("members", members, minimum=1)
    warnings: list[str] = []
    repository, source = await _choose_repository_and_source(runner, path, at, revision, warnings)
    with make_identity_rereadable(identity) as rereadable_identity:
        started = time.monotonic()
        revision, failure = await _find_revision_and_failure(
            runner, source, members, rereadable_identity, progress, warnings
        )
    backup, seconds = source.backup, round(time.monotonic() - started, 3)
    result: dict[str, Any] = {"backup": backup, "revision": revision, "seconds": seconds, "members": members}
    if repository is not None:
        core_task = _core.add_drill_result(convert_snapshot_path(repository), failure=failure, **result)
        try:
            stored = await runner.run_task(make_model_task(DrillResult, core_task))
            return replace(stored, warnings=tuple(warnings))
        except OSError as error:
            if repository == path:
                raise
            # The user may only have the right to read the single archive whose path was given.
            warnings.append(_RESULT_NOT_STORED.format(error))
    finished_at = datetime.now(timezone.utc).replace(microsecond=0)
    return DrillResult(finished_at=finished_at, failure=failure, warnings=tuple(warnings), **result)


async def _find_revision_and_failure(
    runner: DrillTaskRunner,
    source: _DrillSource,
    members: int,
    identity: StrPath | None,
    progress: ProgressArgument,
    warnings: list[str],
) -> tuple[int | None, str | None]:
    """Test the data. Return the tested revision if it is known, and the reason if the data can't be restored."""
    from dcos_etcd.testing import BinariesNotFoundError, NotReadyError, ServerExitedError  # noqa: PLC0415

    try:
        return await _restore_and_test_cluster(runner, source, members, identity, progress, warnings), None
    except (
        CorruptSnapshotError,
        MissingHashError,
        NotASnapshotError,
        RestoredDataError,
        ServerExitedError,
        _RestoredClusterError,
    ) as error:
        if source == _DrillSource(source.path):  # the repository is empty
            raise
        if isinstance(error, ServerExitedError):
            await _fail_unless_empty_cluster_starts(runner, source.name, members)
        revision = source.revision
        if source.backup is None and revision is None:
            revision = await runner.run_task(_create_task_to_find_tested_revision(source, identity))
        return revision, _summarize_error_with_log(error)
    except (BinariesNotFoundError, NotReadyError) as error:
        [reason, *_] = str(error).splitlines()
        outcome = (
            "was restored and verified offline, but no server was started"
            if isinstance(error, BinariesNotFoundError)
            else "was not tested with etcd"
        )
        raise EtcdError(f"{source.name} {outcome}, and no result was stored: {reason}") from error


async def _choose_repository_and_source(
    runner: DrillTaskRunner, path: StrPath, at: TimeOrRandom, revision: int | None, warnings: list[str]
) -> tuple[StrPath | None, _DrillSource]:
    """Return the repository in which the result is stored, if there is one, and the data to test."""
    if at == "random" and revision is not None:
        raise InvalidArgumentError("--at random chooses the revision itself: omit --revision, or omit --at")
    if is_directory_path(path):
        listed = await runner.run_task(_create_task_to_list_backups(path))
        return path, choose_drill_source(path, listed, at, revision)
    if at == "random":
        raise InvalidArgumentError(f"--at random needs a repository, but {path} is a single file")
    try:
        if revision is None and (found := await _find_repository_and_name_of_backup(runner, path)):
            repository, name = found
            return repository, _DrillSource(path, name, at)
    except OSError as error:  # for example, the user may only read this archive
        warnings.append(_RESULT_NOT_STORED.format(error))
    return None, _DrillSource(path, Path(path).name, at, revision)


def _create_task_to_list_backups(repository: StrPath) -> StartableTask[BackupList]:
    core_task = _core.list_backups_drills_and_changes(convert_snapshot_path(repository))
    return make_model_task(BackupList, core_task)


async def _find_repository_and_name_of_backup(runner: DrillTaskRunner, archive: StrPath) -> tuple[str, str] | None:
    """Return the repository that lists an archive, and the name of the backup. Return `None` for other files."""
    local_path = get_local_path(archive)
    directory, _, file_name = os.fspath(local_path.absolute() if local_path else archive).rpartition("/")
    if not directory.endswith("/snapshots"):
        return None
    repository = directory.removesuffix("snapshots")
    listed = await runner.run_task(_create_task_to_list_backups(repository))
    return next(((repository, backup.name) for backup in listed.snapshots if backup.path.name == file_name), None)


def choose_drill_source(path: StrPath, listed: BackupList, at: TimeOrRandom, revision: int | None) -> _DrillSource:
    """Choose the newest complete backup, or the recorded data of a moment."""
    if at == "random":
        if moment := _choose_random_recorded_moment(path, listed):
            return moment
        at = None
    if revision is not None or (at is not None and any(changes.started_at < at for changes in listed.spans)):
        # With a fixed time, all members are restored from the same backup, even if a new backup appears. One second is
        # added, because the time is rounded down, and the newest changes must be included.
        return _DrillSource(path, at=at or datetime.now(timezone.utc) + timedelta(seconds=1), revision=revision)
    for backup in reversed(listed.snapshots):
        if backup.problem not in ("from-future", "incomplete") and (at is None or backup.created_at <= at):
            return _DrillSource(backup.path, backup.name)
    # The restore raises an exception that explains why there is no backup.
    return _DrillSource(path, at=at)


def _choose_random_recorded_moment(path: StrPath, listed: BackupList) -> _DrillSource | None:
    """Choose a random revision that was recorded after a backup. Return `None` if there is none."""
    moments: list[tuple[range, datetime]] = []
    previous_end = datetime.min.replace(tzinfo=timezone.utc)
    for changes in listed.spans:
        first, last = changes.first_revision, changes.last_revision
        # A backup must match the recorded range in both revision and time, because a restored cluster reuses revisions.
        start = min(previous_end, changes.started_at)
        backup_revisions = [
            backup.revision
            for backup in listed.snapshots
            if first - 1 <= backup.revision <= last and start < backup.created_at <= changes.ended_at
        ]
        if backup_revisions:
            moments.append((range(max(first, min(backup_revisions)), last + 1), changes.ended_at))
        previous_end = changes.ended_at
    if not moments:
        return None
    [(revisions, ended_at)] = random.choices(moments, [len(revisions) for revisions, _ in moments])  # noqa: S311
    return _DrillSource(path, at=ended_at + timedelta(seconds=1), revision=random.choice(revisions))  # noqa: S311


def _create_task_to_find_tested_revision(source: _DrillSource, identity: StrPath | None) -> StartableTask[int]:
    """Create a task that finds the last revision before the time of a moment."""
    core_task = _core.find_approximate_revision_at(
        convert_snapshot_path(source.path),
        unix_seconds=convert_to_unix_seconds("at", source.at) or 0,
        identity=convert_identity_path(identity),
    )
    return StartableTask(core_task=core_task, build_result=int)


def _summarize_error_with_log(error: Exception) -> str:
    """Return the first line of an error, and the reason in the log of the server, if the error contains a log."""
    first_line, *log = str(error).splitlines()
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


async def _fail_unless_empty_cluster_starts(runner: DrillTaskRunner, name: str, member_count: int) -> None:
    """Raise `EtcdError` if even an empty cluster does not start. A failed test then says nothing about the backup."""
    from dcos_etcd.testing import Cluster, NotReadyError  # noqa: PLC0415

    try:
        with closing(Cluster(member_count)) as cluster:
            await runner.start_cluster(cluster)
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


async def _restore_and_test_cluster(
    runner: DrillTaskRunner,
    source: _DrillSource,
    member_count: int,
    identity: StrPath | None,
    progress: ProgressArgument,
    warnings: list[str],
) -> int:
    """Restore the data, start the members, and test them. Add to `warnings`, and return the restored revision.

    Raises:
        RestoredDataError: The restore has found defects in its result.
        _RestoredClusterError: The cluster has other keys than the source, or rejects requests.
    """
    from dcos_etcd.testing import BinariesNotFoundError, Cluster  # noqa: PLC0415

    moment: dict[str, Any] = {"at": source.at, "revision": source.revision, "identity": identity}
    # Authentication is disabled, because the password is not known. Only this machine can reach the servers.
    restore = partial(get_task_creator(api.restore), source.path, disable_auth=True, progress=progress, **moment)
    await runner.run_blocking_function(delete_directories_of_killed_drills)
    with tempfile.TemporaryDirectory(prefix=_DIRECTORY_PREFIX) as directory, ExitStack() as stack:
        try:
            # The quota of the old cluster is not known, so the test has none.
            flags = ["--quota-backend-bytes=-1"]
            cluster = stack.enter_context(closing(Cluster(member_count, directory=directory, extra_args=flags)))
        except BinariesNotFoundError:
            # Even if etcd is not installed, the restore finds all damage that `verify` finds.
            await runner.run_task(restore(data_dir=Path(directory, "m1")))
            raise
        for member in cluster.members:
            arguments: dict[str, Any] = {**member.restore_arguments, "initial_cluster_token": None}
            await runner.run_task(restore(**arguments))
        await runner.start_cluster(cluster)
        with await runner.run_task(get_task_creator(reader.open)(source.path, **moment)) as snapshot:
            try:
                await _check_members_have_snapshot_keys(runner, cluster, snapshot)
                await _check_members_have_snapshot_hash(runner, cluster, snapshot, warnings)
                await _write_and_read_key(runner, cluster)
            except EtcdError as error:
                # If a member has exited, this raises an exception with its log.
                await runner.run_blocking_function(cluster.wait)
                cause = error.__cause__ or error
                if isinstance(cause, (CompactedError, FutureRevisionError, RequestRefusedError)):
                    raise _RestoredClusterError(f"the restored cluster rejects a request: {cause}") from error
                raise
            return snapshot.revision


async def _check_members_have_snapshot_keys(
    runner: DrillTaskRunner, cluster: Cluster, snapshot: reader.Snapshot
) -> None:
    """Raise `_RestoredClusterError` if the keys of a member differ from those of the snapshot."""
    for member in cluster.members:
        # The member is read at the snapshot's revision, because expired leases may delete keys in later revisions.
        comparison = get_task_creator(compare)(
            snapshot, [member.client_url], revision_b=snapshot.revision, only_keys=True, limit=0
        )
        compared = await runner.run_task(comparison)
        if not compared.equal:
            raise _RestoredClusterError(
                f"{member.name} has {compared.counts.total_different} other keys than the backup"
            )


async def _check_members_have_snapshot_hash(
    runner: DrillTaskRunner, cluster: Cluster, snapshot: reader.Snapshot, warnings: list[str]
) -> None:
    """Raise `_RestoredClusterError` if a member's hash differs from the snapshot's. Hashes include old revisions."""
    from dcos_etcd.testing import CommandFailedError  # noqa: PLC0415

    skipped = "the hash of the key space was not compared"
    if snapshot.compact_revision >= snapshot.revision:
        # A hash at the compacted revision depends on the etcd version and on when etcd compacted.
        warnings.append(f"{skipped}, because the data was compacted at its last revision")
        return
    core_task = snapshot._core.compute_hash_kv(revision=snapshot.revision, etcd_version=cluster.binaries.version)
    expected = await runner.run_task(make_model_task(HashKv, core_task))
    # The request names the revision, because the newest revision changes as soon as a lease expires.
    command = ("endpoint", "hashkv", f"--rev={snapshot.revision}", f"--command-timeout={_HASH_TIMEOUT}s")
    for member in cluster.members:
        request_hash = partial(cluster.etcdctl_json, *command, endpoints=[member.client_url])
        try:
            [answer] = await runner.run_blocking_function(request_hash)
        except CommandFailedError as error:
            warnings.append(f"{skipped}, because {member.name} returned no hash: {error}")
            continue
        # etcdctl omits fields whose value is 0.
        found_hash, compact_revision = (answer["HashKV"].get(name, 0) for name in ("hash", "compact_revision"))
        if compact_revision != expected.compact_revision:
            warnings.append(
                f"{skipped}, because {member.name} is compacted at revision {compact_revision}, and the backup at "
                f"{expected.compact_revision}"
            )
        elif found_hash != expected.hash:
            raise _RestoredClusterError(
                f"the key space of {member.name} has the hash {found_hash}, but that of the backup has {expected.hash}"
            )


async def _write_and_read_key(runner: DrillTaskRunner, cluster: Cluster) -> None:
    """Write a new key, and read it from each member. A cluster can return its old keys, but reject all writes."""
    from dcos_etcd.testing import make_snapshot  # noqa: PLC0415

    key, written = f"dcos-etcd-drill-{secrets.token_hex(8)}", cluster.directory / "written.db"
    make_snapshot(written, {key: "written by a test restore"})
    await runner.run_task(get_task_creator(put_back)(written, cluster.endpoints, prefix=key))
    for member in cluster.members:
        comparison = get_task_creator(compare)(
            written, [member.client_url], prefix=key, only_keys=True, ignore_rewritten=True
        )
        if not (await runner.run_task(comparison)).equal:
            raise _RestoredClusterError(f"{member.name} has lost a new key")

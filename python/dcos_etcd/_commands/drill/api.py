"""Tests whether a backup, or the recorded data of any point in time, can be restored."""

import errno
from collections.abc import Iterable
from datetime import UTC, datetime

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._base.settings import VISIT, setting
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    ProgressArgument,
    StrPath,
    check_integer,
    core_path,
    read_identities,
)
from dcos_etcd._calls.moments import Revision, Time
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.steps import run_blocking
from dcos_etcd._calls.tasks import Task, make_blocking, model_task
from dcos_etcd._commands.drill.choice import NOT_STORED, choose
from dcos_etcd._commands.drill.runner import AwaitingDrill, Drill
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import DrillResult
lazy from dcos_etcd._commands.drill.verdict import judge

_MAX_MEMBERS = 99


@make_blocking
def drill(
    path: StrPath,
    *,
    members: int = 3,
    at: Time = None,
    revision: Revision = None,
    identity: IdentityFiles = None,
    skip_hash_check: bool = False,
    encryption_config: StrPath | None = None,
    accept: str | Iterable[str] = (),
    progress: ProgressArgument = None,
) -> Task[DrillResult]:
    """Test whether a backup can be restored. The result is stored in its repository, if it has one.

        >>> import dcos_etcd
        >>> result = dcos_etcd.drill("etcd.tar.gz", members=1)
        >>> result.ok
        True

    The backup is restored into a temporary directory, and real etcd servers start with the restored data. They listen
    only on Unix sockets in that directory, so no other user can reach them.
    The test compares the keys of each server and their hash with the backup, and writes a new key. The etcd program is
    searched as described in `dcos_etcd.testing.EtcdBinaries.find`, but etcdctl is not needed. If this etcd is from an
    older release line than the backup, the result has a warning. `dcos-etcdctl install-etcd` installs a current one.

    No result is stored for the backups of another tool, because nothing is written into its directory. If a repository
    is read-only, the result has a warning.

    Each live value that Kubernetes has encrypted at rest is decrypted with the encryption configurations that the
    backup includes. If they do not open a value, the test fails, but the result is not stored, because the backup is
    intact. The same holds without a configuration or without the KMS, unless you accept `unproven`.

    Data that can't be restored does not raise an exception. The result contains the reason. An exception means that the
    test itself was not possible. Then no result is stored.

    Args:
        path: A repository, whose newest data is tested with the recorded changes, or a snapshot.
        members: The number of servers.
        at: Test the data as it was at this time. `"random"` chooses a random revision that was recorded after a backup.
            If there is none, the newest backup is tested. The name of a backup chooses that backup alone.
        revision: Test the data as it was at this revision.
        identity: The file with the private key, if the backup is encrypted.
        skip_hash_check: Accept a snapshot without a SHA-256, such as a data directory or an archive of one.
        encryption_config: The API server's `--encryption-provider-config`, to use instead of the included ones.
        accept: `unproven` passes data whose encrypted values could not be tested, and `data-doubtful` the data of a
            corrupt member.
        progress: See `help(dcos_etcd)`.

    Raises:
        EtcdError: There is no etcd program, the servers were not ready in time, etcd does not even start without data,
            or the machine lacks memory or a working disk.
        SnapshotError: A file of the newest data is missing, or that data follows a reset that nobody has accepted.
        OSError: The repository can't be read, or storing the result has failed. Then a note has the verdict.
        NoDiskSpaceError: The directory for temporary files has too little free space.
    """
    accepted = read_accepted(accept)
    return _DrillTask(
        Drill(path, members, at, revision, identity, progress, skip_hash_check, encryption_config, accepted)
    )


class _DrillTask(Task[DrillResult]):
    """A drill is a coroutine, so that a cancellation ends each of its many waits at once."""

    def __init__(self, drill: Drill) -> None:
        self._drill = drill

    def run(self) -> DrillResult:
        return run_blocking(run_drill(self._drill))

    async def run_async(self) -> DrillResult:
        return await run_drill(AwaitingDrill(**vars(self._drill)))


async def run_drill(drill: Drill) -> DrillResult:
    """Test a backup and store the result, as `drill` describes it."""
    drill.members = check_integer("members", drill.members, minimum=1)
    if drill.members > _MAX_MEMBERS:
        raise InvalidArgumentError(f"members: {drill.members} servers are too many for one machine; use 1, 3 or 5")
    await drill.call(drill.read_config)
    with setting(VISIT, _core.Visit()):
        return await _test(drill)


async def _test(drill: Drill) -> DrillResult:
    repository, source = await choose(drill)
    drill.identity = read_identities(drill.identity)
    if drill.skip_hash_check:
        drill.warn("hash-unchecked", "the test did not require a SHA-256, so the data may differ from what etcd had")
    started = clock.monotonic()
    revision, failure = await judge(drill, source)
    seconds = round(clock.monotonic() - started, 3)
    finished_at = datetime.now(UTC).replace(microsecond=0)
    doubts = drill.describe_risks()
    if repository is not None and drill.unreadable:
        # After a stored failure, restores would skip a backup that the right key opens, and `prune` would delete it.
        drill.warn("drill-incomplete", NOT_STORED.format("the data is intact, and stays available for the right key"))
    elif repository is not None and doubts and not failure:
        drill.warn("drill-incomplete", NOT_STORED.format("the data can be restored, and stays available"))
    elif repository is not None:
        core_task = _core.add_drill_result(
            core_path(repository),
            failure=failure,
            notes=[problem.message for problem in drill.problems],
            unproven=drill.unproven,
            backup=source.backup,
            revision=revision,
            seconds=seconds,
            members=drill.members,
        )
        try:
            finished_at = (await drill.run_task(model_task(DrillResult, core_task))).finished_at
        except OSError as error:
            # A user may only have the right to read the repository, or the single archive whose path was given.
            is_read_only = isinstance(error, PermissionError) or error.errno == errno.EROFS
            if repository == drill.path and not is_read_only:
                verdict = f"can't be restored: {failure}" if failure else "can be restored"
                error.add_note(f"the result was not stored, but the test has ended: {source.name} {verdict}")
                raise
            drill.warn("drill-incomplete", NOT_STORED.format(error))
    return DrillResult(
        finished_at=finished_at,
        failure=failure or drill.unreadable or doubts,
        problems=tuple(drill.problems),
        backup=source.backup,
        revision=revision,
        seconds=seconds,
        members=drill.members,
        etcd_version=drill.etcd_version,
        needs=drill.needs,
        decrypted=drill.decrypted,
        decrypted_with=drill.decrypted_with,
        repository=None if repository is None else clean_repository_path(repository),
        data_time=source.data_time,
        unproven=drill.unproven,
    )

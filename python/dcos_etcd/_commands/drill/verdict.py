"""Decides whether a failed attempt shows bad data, or only that no drill was possible."""

import json
from contextlib import closing

from dcos_etcd import _core
from dcos_etcd._base.output.options import switch
from dcos_etcd._calls.arguments import read_identities
from dcos_etcd._calls.tasks import StartableTask
from dcos_etcd._commands.drill.attempt import try_restore
from dcos_etcd._commands.drill.checks import RestoredClusterError
from dcos_etcd._commands.drill.choice import Source
from dcos_etcd._commands.drill.damage import shows_damage
from dcos_etcd._commands.drill.leftovers import MORE_SPACE
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd._servers.binaries import BinariesNotFoundError, find_server
from dcos_etcd._servers.member import DiskFullError, NotReadyError, ServerExitedError
from dcos_etcd._servers.private import PrivateCluster
from dcos_etcd.exceptions import (
    CompactedError,
    CorruptSnapshotError,
    EtcdError,
    FutureRevisionError,
    MissingHashError,
    NotASnapshotError,
    RestoredDataError,
)
from dcos_etcd.models._problems import make_problem, read_problems

_SERVER_ATTEMPTS = 2
"""How often the servers must fail before the data counts as bad. A single failure can come from the machine."""


async def judge(drill: Drill, source: Source) -> tuple[int | None, str | None]:
    """Test the data. Return the tested revision if it is known, and the reason if the data can't be restored."""
    if source.failure:
        return source.revision, source.failure
    try:
        await _check_source(drill, source)
        return await _run_attempts(drill, source), None
    except (
        CorruptSnapshotError,
        MissingHashError,
        NotASnapshotError,
        ServerExitedError,
        RestoredClusterError,
    ) as error:
        if source == Source(source.path):  # the repository is empty
            raise
        if not isinstance(error, (ServerExitedError, RestoredClusterError)) and not shows_damage(error):
            raise
        if isinstance(error, ServerExitedError):
            await _check_machine(drill, source.name)
        return source.revision or source.likely_revision, _summarize(error)
    except (CompactedError, FutureRevisionError) as error:
        if not source.is_recorded:
            raise
        return source.revision, _summarize(error)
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
        advice = f"; {MORE_SPACE}" if isinstance(error, DiskFullError) else ""
        raise EtcdError(f"{source.name} {outcome}, and no result was stored: {reason}{advice}") from error


async def _check_source(drill: Drill, source: Source) -> None:
    """Look for the corruption that a restore would accept or avoid."""
    if source.is_foreign:
        return
    at = int(source.at.timestamp()) if source.at else None
    identities = read_identities(drill.identity)
    core_task = _core.check_drill_source(source.path, at=at, revision=source.revision, identities=identities)
    drill.problems += await drill.run_task(StartableTask(core_task, read_problems, drill.progress))


async def _run_attempts(drill: Drill, source: Source) -> int:
    """Call `try_restore`, and repeat it if only the servers fail. `prune` deletes what fails the test."""
    for _ in range(_SERVER_ATTEMPTS - 1):
        earlier = drill.problems.copy()
        try:
            return await try_restore(drill, source)
        except (ServerExitedError, RestoredClusterError) as error:
            repeated = f"the test was repeated, because the first attempt failed: {_summarize(error)}"
            drill.problems[:] = [*earlier, make_problem("drill-incomplete", repeated)]
    return await try_restore(drill, source)


def _summarize(error: Exception) -> str:
    """Return the first line of an error, and the reason in the log of the server, if the error contains a log."""
    if isinstance(error, MissingHashError):
        way_on = f"if it is one, pass {switch('skip_hash_check')}"
        return f"{error.path} has no hash, like a copy of a data directory: {way_on}"
    if isinstance(error, EtcdError) and error._reason:
        # Reports and alarms say themselves that the revision can't be restored.
        return error._reason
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


async def _check_machine(drill: Drill, name: str) -> None:
    """Raise `EtcdError` if even an empty cluster does not start. A failed test then says nothing about the backup."""
    try:
        with closing(PrivateCluster(drill.members, binaries=await drill.call(find_server))) as cluster:
            await drill.call(cluster.start)
    except NotReadyError as error:
        reason = _summarize(error)
        message = f"{name} was not tested, and no result was stored: even without data, {reason}"
        raise EtcdError(message) from error

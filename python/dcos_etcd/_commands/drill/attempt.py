"""Restores the data into a temporary cluster, starts it, and runs the checks."""

import re
from collections.abc import Generator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from dcos_etcd._calls import log
from dcos_etcd._calls.risks import REVIEWED
from dcos_etcd._calls.tasks import task_factory
from dcos_etcd._commands import read
from dcos_etcd._commands.drill.checks import RestoredClusterError, check_hash, check_keys, check_version, check_write
from dcos_etcd._commands.drill.choice import Source
from dcos_etcd._commands.drill.decryption import check_decryption
from dcos_etcd._commands.drill.leftovers import delete_leftovers, private_directory
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd._commands.restore import restore
from dcos_etcd._servers.binaries import BinariesNotFoundError, explain_fallback, find_server
from dcos_etcd._servers.cluster import Cluster
from dcos_etcd._servers.member import NotReadyError, ServerExitedError
from dcos_etcd._servers.private import PrivateCluster
from dcos_etcd.exceptions import CompactedError, EtcdError, FutureRevisionError, RequestRefusedError
from dcos_etcd.models._problems import make_problems, read_problems

_MACHINE_FAILURE = re.compile(
    "no space left on device|disk quota exceeded|file too large|input/output error|read-only file system|"
    "too many open files|cannot allocate memory|out of memory|failed to create new OS thread|pthread_create failed"
)
"""Errors of the operating system and of Go's runtime in the log of etcd, which the data does not cause."""


async def try_restore(drill: Drill, source: Source) -> int:
    """Restore the data, start the members, and test them. Return the restored revision.

    Raises:
        RestoredDataError: The restore has found defects in its result.
        RestoredClusterError: The cluster has other keys than the source, or rejects requests.
    """
    moment: dict[str, Any] = {"at": source.at, "revision": source.revision, "identity": drill.identity}
    # Authentication is disabled, because the password is not known. Only this user can reach the servers.
    create = partial(task_factory(restore), source.path, disable_auth=True, progress=drill.progress, **moment)
    # The test replaces no data, and the doubts about its source are in its result.
    create = partial(create, skip_hash_check=drill.skip_hash_check, accept=REVIEWED)
    await drill.call(delete_leftovers)
    with private_directory() as directory, ExitStack() as stack:
        try:
            binaries = await drill.call(find_server)
            drill.etcd_version = binaries.version
            drill.problems += make_problems("etcd-outdated", [explain_fallback(binaries)])
            # The quota of the old cluster is not known, so the test has none.
            flags = ["--quota-backend-bytes=-1"]
            cluster = PrivateCluster(drill.members, binaries=binaries, directory=directory, extra_args=flags)
            stack.enter_context(closing(cluster))
        except BinariesNotFoundError:
            # Even if etcd is not installed, the restore finds all damage that `verify` finds.
            await drill.run_task(create(data_dir=Path(directory, "m1"), bump_revision=0))
            raise
        stack.enter_context(_blame_machine(cluster))
        reports = []
        for member in cluster.members:
            with log.timed("drill", f"restoring {member.name}"):
                reports.append(await drill.run_task(create(**member.restore_arguments)))
        drill.needs = reports[0].needs
        if doubt := next((one for one in reports[0].problems if one.id == "data-doubtful"), None):
            drill.doubt(doubt.id, doubt.message)
        # The warnings about the data belong in the result, so the task issues no Python warnings.
        opening = task_factory(read.open)(source.path, **moment)
        opening = replace(opening, build_result=partial(read.Snapshot, path=str(source.path)))
        with await drill.run_task(opening) as snapshot:
            drill.needs = drill.needs and replace(drill.needs, root_login=snapshot.auth_enabled)
            # The version is checked first, because an old etcd can be the reason for a failed start.
            check_version(drill, cluster, snapshot)
            with log.timed("drill", f"starting etcd {cluster.binaries.version} from {cluster.binaries.etcd}"):
                await drill.call(cluster.start)
            is_moment = source.backup is None
            found = snapshot.problems if is_moment else read_problems(snapshot._core.properties()["origin_problems"])
            drill.problems += (problem for problem in found if problem.id != "data-doubtful")
            try:
                with log.timed("drill", "comparing the keys"):
                    await check_keys(drill, cluster, snapshot)
                with log.timed("drill", "comparing the hashes"):
                    await check_hash(drill, cluster, snapshot)
                with log.timed("drill", "writing a key"):
                    await check_write(drill, cluster)
            except EtcdError as error:
                # If a member has exited, this raises an exception with its log.
                await drill.call(cluster.wait)
                cause = error.__cause__ or error
                if isinstance(cause, (CompactedError, FutureRevisionError, RequestRefusedError)):
                    raise RestoredClusterError(f"the restored cluster rejects a request: {cause}") from error
                raise
            if drill.needs and drill.needs.encryption_keys:
                with log.timed("drill", "decrypting the values"):
                    await check_decryption(drill, source, snapshot)
            return snapshot.revision


@contextmanager
def _blame_machine(cluster: Cluster) -> Generator[None]:
    """Turn a failure of the servers into `NotReadyError` if a log shows that the machine has caused it."""
    try:
        yield
    except (ServerExitedError, RestoredClusterError) as error:
        for member in cluster.members:
            # The whole log is searched, because long stack traces follow the reason.
            if member.log.exists() and (found := _MACHINE_FAILURE.search(member.log.read_text(errors="replace"))):
                raise NotReadyError(f"{member.name} has failed because of this machine: {found[0]}") from error
        raise

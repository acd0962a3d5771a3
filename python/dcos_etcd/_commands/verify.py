"""Checks a snapshot for corruption, and computes its status."""

from functools import partial
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    ProgressArgument,
    StrPath,
    core_path,
    is_repository,
    read_identities,
)
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.tasks import BlockingTask, StartableTask, Task, make_blocking
from dcos_etcd.exceptions import SnapshotError
from dcos_etcd.models import SnapshotStatus, VerifyReport
from dcos_etcd.models._convert import build_model
lazy from dcos_etcd._calls.steps import Runner, Steps
lazy from dcos_etcd._commands.drill.damage import mark_bad

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data


@make_blocking
def verify(
    path: StrPath,
    *,
    skip_hash_check: bool = False,
    mark_bad: bool = True,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
) -> Task[VerifyReport]:
    """Check a snapshot for corruption. The file is not changed.

    >>> report = dcos_etcd.verify("monday.tar.gz")
    >>> report.hash_checked, report.status.revision
    (True, 5)

    Args:
        path: An archive of this package or of the old DC/OS tool, or a `.db` file, which can be compressed with gzip or
            zstd. In a repository, the newest backup and the recorded changes after it are checked.
        skip_hash_check: Accept a snapshot without a SHA-256, such as a `db` file that was copied from a data directory.
        mark_bad: Mark a corrupt backup in its repository, so that `Repository.check` reports it, and `prune` keeps a
            good one in its place. If this is not possible, the exception has a note (`__notes__`) that says so. With
            `False`, nothing is written, as with `--dry-run`.
        identity: The file with the private key, if the snapshot is encrypted, or a list of such files. `age-keygen`
            creates them.
        progress: See `help(dcos_etcd)`.

    Raises:
        CorruptSnapshotError: The snapshot is corrupt. The attribute `defects` lists all defects.
        MissingHashError: The snapshot has no SHA-256.
        SnapshotError: The data is from a member that had the alarm `CORRUPT`, or has lost writes. Or the newest data of
            a repository is cut short, or follows a reset that nobody has accepted.
    """
    core_task = _core.verify_snapshot(
        core_path(path), identities=read_identities(identity), skip_hash_check=skip_hash_check
    )
    task = StartableTask(core_task, partial(_build_report, path), progress)
    return Steps(partial(_mark_after, task)) if mark_bad else task


def _build_report(path: StrPath, core_result: Data[VerifyReport]) -> VerifyReport:
    """Fail an intact file whose data is known to be wrong. For a repository, the core does that with its marks."""
    report = build_model(VerifyReport, core_result)
    doubt = next((problem for problem in report.problems if problem.id == "data-doubtful"), None)
    if doubt and not is_repository(path):
        raise SnapshotError(doubt.message, path=str(report.path))
    return report


async def _mark_after(check: Task[VerifyReport], run: Runner) -> VerifyReport:
    try:
        return await run(check)
    except SnapshotError as error:
        if warning := await run(BlockingTask(partial(mark_bad, error))):
            error.add_note(warning)
        raise


@make_blocking
def status(
    path: StrPath, *, identity: IdentityFiles = None, progress: ProgressArgument = None
) -> StartableTask[SnapshotStatus]:
    """Compute the values that `etcdutl snapshot status` prints. The file is not changed.

    >>> status = dcos_etcd.status("monday.tar.gz")
    >>> status.revision, status.total_key
    (5, 4)

    Args:
        path: A snapshot in any format that `verify` accepts. It does not need a SHA-256. A repository means its newest
            data, with the recorded changes.
        identity: As in `verify`.
        progress: See `help(dcos_etcd)`.

    Warns:
        SnapshotWarning: The file is not a snapshot, but the database of a member.
    """

    def build_status(core_result: Data[SnapshotStatus]) -> SnapshotStatus:
        found = build_model(SnapshotStatus, core_result)
        issue_problems(found.problems)
        return found

    core_task = _core.snapshot_status(core_path(path), identities=read_identities(identity))
    return StartableTask(core_task, build_status, progress)

"""Lists, extracts and reads the files that a backup includes."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.output.options import option
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.arguments import IdentityFiles, ProgressArgument, StrPath, read_identities
from dcos_etcd._calls.moments import Moment, Revision, Time, choose_moment
from dcos_etcd._calls.tasks import StartableTask, make_blocking
from dcos_etcd.models import FilesReport
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import make_problem

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data


@make_blocking
def files(
    path: StrPath,
    *,
    extract: StrPath | None = None,
    at: Time = None,
    revision: Revision = None,
    identity: IdentityFiles = None,
    dry_run: bool = False,
    progress: ProgressArgument = None,
) -> StartableTask[FilesReport]:
    """List the files that `backup` has saved with `include`, or extract them.

    >>> dcos_etcd.files("monday.tar.gz").files
    ()

    Args:
        path: A backup, or a repository for the backup of its newest data.
        extract: A directory to create. Each file is written below it, under its full path and with its permissions.
        at: Use the backup with which `restore` would begin for this time.
        revision: The same for a revision.
        identity: As in `restore`.
        dry_run: Check the files and `extract`, and write nothing.
        progress: See `help(dcos_etcd)`.

    Raises:
        CorruptSnapshotError: A file does not match its hash, or its path is not safe. Nothing was written.
        InvalidArgumentError: `extract` already exists.
    """
    moment, keys = choose_moment(at, revision, only_reads=True), read_identities(identity)
    target = None if extract is None else clean_local_path("extract", extract)
    core_task = _core.list_included(
        moment.source(path), at=moment.at, revision=moment.revision, identities=keys, target=target, dry_run=dry_run
    )

    def build_report(core_report: Data[FilesReport]) -> FilesReport:
        report = replace(build_model(FilesReport, core_report), directory=Path(target) if target else None)
        problems = list(report.problems)
        if not report.ok:
            lack = f"could not save {'; '.join(report.missed)}" if report.missed else "has no files to extract"
            message = f"this backup {lack}. In a repository, choose an earlier backup with {option('at')}"
            problems.append(make_problem("files-left-out", message))
        return replace(report, dry_run=dry_run, problems=tuple(problems))

    return StartableTask(core_task, build_report, progress)


def read_contents(
    path: StrPath, moment: Moment, identity: IdentityFiles | _core.Identities
) -> StartableTask[dict[str, bytes]]:
    """Read the content of each included file by its path, only into memory. The contents must never be shown."""
    keys = read_identities(identity)
    core_task = _core.read_included(moment.source(path), at=moment.at, revision=moment.revision, identities=keys)
    return StartableTask(core_task, dict)

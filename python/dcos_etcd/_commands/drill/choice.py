"""Chooses the data that a drill tests, and the repository that stores the result."""

from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import StrPath, core_path, is_repository, read_identities
from dcos_etcd._calls.moments import choose_moment, locate
from dcos_etcd._calls.tasks import StartableTask, model_task
from dcos_etcd._calls.urls import locate_url
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import StoredBackup
from dcos_etcd.models._convert import build_model
from dcos_etcd.models.problem import Problem

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data

NOT_STORED = "the result was not stored in the repository, so 'list' and 'check' do not show it: {}"


@model(kw_only=False)
class Source:
    """The data that a test restore restores: a backup, or the recorded data of one point in time.

    Attributes:
        path: A snapshot, or the repository with the recorded changes.
        backup: The name of the tested backup, or `None` if the data of one point in time is tested.
        at: The time of this moment.
        revision: The revision of this moment. `None` means the last revision before `at`.
        data_time: As in `DrillResult`.
        is_recorded: True if the revision was recorded. Then the test fails if the restore does not find the revision.
        likely_revision: The revision that is named if the data of `at` can't be restored.
        is_foreign: True if another tool has written the data. Nothing is written into its directory.
        failure: The corruption that cuts the newest data short. The test then fails without a restore.
        problems: Warnings about the choice of the backup.
    """

    path: str
    backup: str | None = None
    at: datetime | None = None
    revision: int | None = None
    data_time: datetime | None = None
    is_recorded: bool = False
    likely_revision: int | None = None
    is_foreign: bool = False
    failure: str | None = None
    problems: tuple[Problem, ...] = ()

    @property
    def name(self) -> str:
        """The name of the backup, or a description of the moment."""
        if self.backup is not None:
            return self.backup
        return f"the data at {to_json_value(self.at)}" if self.revision is None else f"revision {self.revision}"


async def choose(drill: Drill) -> tuple[StrPath | None, Source]:
    """Return the repository in which the result is stored, if there is one, and the data to test."""
    is_random = isinstance(drill.at, str) and drill.at.strip().lower() == "random"
    if is_random and drill.revision is not None:
        raise InvalidArgumentError(
            f"{option('at', 'random')} chooses the revision itself: omit {option('revision')}, or omit {option('at')}"
        )
    moment = choose_moment(None if is_random else drill.at, drill.revision, only_reads=True)
    identities = drill.identity = read_identities(drill.identity)
    has_time = is_random or moment.at is not None or moment.backup is not None
    path, warnings = await drill.run_task(locate_url(drill.path, "read-at" if has_time else "read"))
    drill.problems += warnings
    if moment.backup or not is_repository(path):
        path = drill.path = await drill.run_task(locate(moment.source(path), identities))
    else:
        plan = _core.plan_drill(
            path, at=moment.at, revision=moment.revision, is_random=is_random, identities=identities
        )
        source = await drill.run_task(model_task(Source, plan))
        drill.problems += source.problems
        if source.is_foreign:
            drill.warn("drill-incomplete", NOT_STORED.format("nothing is written next to the backups of another tool"))
        return None if source.is_foreign else drill.path, source
    if is_random:
        raise InvalidArgumentError(f"{option('at', 'random')} needs a repository, but {drill.path} is a single file")
    if moment.is_history:
        raise InvalidArgumentError(f"{option('at')} needs a repository, but {drill.path} is a single file")
    at = None if moment.at is None or moment.at == _core.LATEST else datetime.fromtimestamp(moment.at, UTC)
    try:
        if moment.revision is None and (found := await find_backup(drill)):
            repository, backup = found
            if not backup.read_error:
                return repository, Source(path, backup.name, at, data_time=None if at else backup.created_at)
            drill.warn("drill-incomplete", NOT_STORED.format(backup.read_error))
    except OSError as error:  # for example, the user may only read this archive
        drill.warn("drill-incomplete", NOT_STORED.format(error))
    return None, Source(path, Path(path).name, at, moment.revision)


async def find_backup(drill: Drill) -> tuple[str, StoredBackup] | None:
    """Return the repository that lists `drill.path`, and the listed backup. Return `None` for other files."""

    def convert(found: tuple[str, Data[StoredBackup]] | None) -> tuple[str, StoredBackup] | None:
        return (found[0], build_model(StoredBackup, found[1])) if found else None

    return await drill.run_task(StartableTask(_core.find_backup(core_path(drill.path)), convert))

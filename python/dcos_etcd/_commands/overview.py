"""Checks the repositories of several clusters at once."""

import os
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING, Unpack

from dcos_etcd import _core
from dcos_etcd._base.output.formats import list_some
from dcos_etcd._base.paths import clean_local_path, clean_repository_path
from dcos_etcd._base.settings import Settings, find_settings, using_settings
from dcos_etcd._calls.arguments import Duration, IdentityFiles, StrPath, read_identities, to_seconds
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Checks
from dcos_etcd._calls.tasks import FollowedTask, StartableTask, Task, make_blocking
from dcos_etcd._commands.check import to_max_ages
from dcos_etcd._commands.retention import MAX_AGE
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import CheckedRepository, Overview, Problem, RepositoryCheck
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import make_problems
lazy from dcos_etcd._commands.job.failures import describe_failure
lazy from dcos_etcd._commands.metrics import Reading, format_metrics, write_textfile

if TYPE_CHECKING:
    from dcos_etcd._core_types import CheckedRow


class _Options(Checks, closed=True): ...


@make_blocking
@takes(_Options)
def check(
    paths: StrPath | Iterable[StrPath],
    *,
    identity: IdentityFiles = None,
    read_all: bool = False,
    timeout: Duration | None = None,
    **options: Unpack[_Options],
) -> Task[Overview]:
    """Check several repositories in parallel, and return one row for each.

    >>> _ = dcos_etcd.backup("clusters/prod/", endpoints="http://127.0.0.1:2379")
    >>> overview = dcos_etcd.check("clusters/")
    >>> [(repository.name, repository.ok) for repository in overview.repositories]
    [('prod', True)]

    Each check is that of `Repository.check`. A repository that can't be read raises no exception: its row has the
    problem `check-failed`. A path without any repository gets a row that fails.

    Args:
        paths: Repositories, and folders or prefixes that hold repositories. One path, or a list.
        identity: As in `Repository.check`. Pass a list with the private keys of all clusters.
        read_all: As in `Repository.check`.
        timeout: The time after which the check of a repository counts as failed. `None` means two minutes, but no
            limit for a single repository and with `read_all`.
        **options: The shared options.
    """
    given = [paths] if isinstance(paths, (str, os.PathLike)) else list(paths)
    if not given:
        raise InvalidArgumentError("paths: the list is empty; name a repository, or a folder that holds some")
    max_age, textfile = options["max_age"], options["textfile"]
    places = _list_paths(given)
    core_task = _core.check_repositories(
        places,
        identities=read_identities(identity),
        read_all=read_all,
        timeout=None if timeout is None else to_seconds("timeout", timeout),
        **to_max_ages(MAX_AGE if max_age is None else max_age, options["max_drill_age"]),
    )

    def build(found: tuple[list[CheckedRow], list[str], bool]) -> Overview:
        return _build_overview(found, places, strict=bool(options["strict"]))

    with using_settings(Settings()):  # a plain path has those of the process
        task = StartableTask(core_task, build)
    return task if textfile is None else FollowedTask(task, partial(_write, clean_local_path("textfile", textfile)))


def _list_paths(given: list[StrPath]) -> list[str]:
    """Return the paths, each with its own settings. A row is known by its path, so two stores can't share one."""
    places = [(clean_repository_path(path), find_settings(path) or Settings()) for path in given]
    stores = {path: settings.store_variables for path, settings in places}
    for path, settings in places:
        if "://" in path and settings.store_variables != stores[path]:
            raise InvalidArgumentError(
                f"paths: {path} is given with different settings; check each in a call of its own"
            )
    return [settings.hold(path) for path, settings in places]


def _write(textfile: str, outcome: Overview | Exception) -> None:
    if isinstance(outcome, Overview):
        write_overview(textfile, outcome)


def write_overview(textfile: str, overview: Overview) -> None:
    """Replace the file. The role keeps its series apart from those of the jobs, which the same exporter may serve."""
    readings = (Reading.of_outcome(row.path, row._outcome(), "overview") for row in overview.repositories)
    write_textfile(textfile, format_metrics(readings))


def _build_overview(found: tuple[list[CheckedRow], list[str], bool], places: list[str], *, strict: bool) -> Overview:
    rows, skipped, is_single = found
    names = _shorten([*(row["path"] for row in rows), *skipped])
    repositories = []
    for name, row in zip(names, rows, strict=False):
        place = max((place for place in places if row["path"].startswith(place)), key=len, default="")
        with using_settings(settings := find_settings(place) or Settings()):
            repositories.append(_build_row(name, {**row, "path": settings.hold(row["path"])}, strict=strict))
    note = skipped and f"these folders have no backups of etcd, and were skipped: {list_some(names[len(rows) :])}"
    return Overview(
        repositories=tuple(repositories),
        _notes=tuple(make_problems("files-unlisted", [note or None])),
        _is_single=is_single,
    )


def _build_row(name: str, found: CheckedRow, *, strict: bool) -> CheckedRepository:
    if (error := found.get("error")) is not None:
        failure = Problem(id="check-failed", severity="failure", message=str(describe_failure("check", error)))
        return CheckedRepository(name=name, path=found["path"], problems=(failure,), _error=error)
    one = replace(build_model(RepositoryCheck, found.pop("check")), strict=strict)
    drill = one.last_drill
    return replace(
        build_model(CheckedRepository, {**found, "name": name}),
        restorable_until=one.restorable_until,
        last_drill_at=None if drill is None else drill.finished_at,
        last_drill_seconds=None if drill is None else drill.seconds,
        size=one.total_size,
        encrypted=None if one.newest is None else one.newest.encrypted,
        problems=one.problems,
        check=one,
    )


def _shorten(paths: Sequence[str]) -> list[str]:
    """Return the paths without the folder that they all share."""
    names = [path.rstrip("/") for path in paths]
    columns = zip(*(name.split("/")[:-1] for name in names), strict=False)
    shared = "/".join(parts[0] for parts in takewhile(lambda parts: len(set(parts)) == 1, columns))
    # Two buckets, or two folders of the root, share nothing worth leaving out.
    return names if not shared or shared.endswith(":/") else [name.removeprefix(f"{shared}/") for name in names]

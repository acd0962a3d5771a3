"""Creates the data directory of one member from a snapshot."""

from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal, SupportsIndex, Unpack

from dcos_etcd import _core
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    ProgressArgument,
    StrPath,
    check_integer,
    check_pair,
    check_salvage,
    read_identities,
    to_list,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.moments import Moment, Revision, Time, choose_moment
from dcos_etcd._calls.options import RestoredData
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.risks import REVIEWED, read_accepted
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import BlockingTask, StartableTask, Task, make_blocking
from dcos_etcd._machine.unfinished import recovery_warnings
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import DataDirMoveHooks, RestoreReport
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import add_problems
lazy from dcos_etcd._machine.discovery.api import find_wal_dir

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data, DataOptions, RestoreOptions

InitialCluster = str | Mapping[str, str | Iterable[str]]


class _Options(RestoredData, closed=True): ...


@make_blocking
@takes(_Options)
def restore(
    path: StrPath,
    *,
    at: Time = None,
    data_dir: StrPath,
    name: str = "default",
    initial_cluster: InitialCluster = "default=http://localhost:2380",
    initial_advertise_peer_urls: str | Iterable[str] | None = None,
    initial_cluster_token: str | None = None,
    wal_dir: StrPath | None = None,
    existing: Literal["refuse", "keep", "discard"] = "refuse",
    copy_entries: Iterable[str] = (),
    owner: tuple[int, int] | None = None,
    move_hooks: DataDirMoveHooks | None = None,
    revision: Revision = None,
    skip_hash_check: bool = False,
    salvage: bool | StrPath = False,
    identity: IdentityFiles = None,
    accept: str | Iterable[str] = (),
    dry_run: bool = False,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[RestoreReport]:
    """Create the data directory of one member of a new cluster from a snapshot.

    >>> report = dcos_etcd.restore("monday.tar.gz", data_dir="restored.etcd")
    >>> print(report.data_dir, report.revision)
    restored.etcd 5

    The snapshot is verified. The new directory is written next to its destination, checked, synced to disk and then
    moved into place. If a restore fails or is interrupted, you can run it again. If a signal raises an exception after
    the directory is in place, the exception has a note (`__notes__`) that says so.

    Args:
        path: A snapshot in any format that `verify` accepts.
        at: If `path` is a repository, restore the data as it was at this time, and not the newest. Without recorded
            changes (`Repository.record`), use the newest backup that started at this time or earlier. Outside UTC, a
            time needs a zone.
        data_dir: The destination. Unless `existing` is set, it must be empty or not exist.
        name: The name of this member.
        initial_cluster: The peer URLs of all members by name, or text in the format of etcd's flag.
        initial_advertise_peer_urls: The peer URLs of this member. `None` takes them from `initial_cluster`.
        initial_cluster_token: The start of the new cluster's token, from which etcd calculates all ids. A hash of the
            restored data is always added, so only members with the same data can form one cluster.
        wal_dir: The directory for the write-ahead log, which must be empty or not exist. `None` uses `member/wal` in
            the data directory.
        existing: What to do if the data directory is not empty. `refuse` raises an error. `keep` swaps the old and the
            new directory, if possible in one step, and keeps the old one as `NAME.old-20261123T015900Z`. If the
            snapshot is in the old directory, it moves too, and a warning contains its new path. `discard` also deletes
            the old directory. It raises an error if the old directory contains the snapshot or is not a data directory
            of etcd. On a mount point, only `member` is swapped, and the old one is kept there in `data.old-DATE`.
        copy_entries: Names of files and directories next to `member` to copy from the old data directory, if they
            exist.
        owner: The user id and group id that will own the new files.
        move_hooks: An object whose methods are called directly before and after the new directory is moved into place.
        revision: Restore the keys as they were at this revision, with their history up to it. Leases, users and roles
            have no revisions, so they are restored as they are in the snapshot. `"latest"` is the same as `at="now"`.
        skip_hash_check: Accept a snapshot without a SHA-256.
        salvage: Save what is left of the corrupt data directory or backup `path`. The path of a good backup also checks
            and completes the data with it. `RestoreReport.salvage` says whether the result is exact.
        identity: As in `verify`.
        accept: The code of each `Risk` that is intended.
        dry_run: Write nothing. The report lists the steps of the restore.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        RestoreDestinationNotEmptyError: `data_dir` or `wal_dir` is not empty.
        DataDirInUseError: An etcd is using the data directory that was to be replaced.
        NoDiskSpaceError: The file system has too little free space.
        InitialClusterError: The members or URLs of the new cluster are inconsistent.
        MissingHashError: The snapshot has no SHA-256.
        RestoredDataError: The check of the new directory found defects. The new directory was deleted.
        RiskError: The restore has a risk that is not in `accept`.
        InvalidArgumentError: An argument is invalid, or `bump_revision` is too small.
        OSError: The snapshot could not be read, or the directory could not be written.
    """
    cluster = _format_initial_cluster(initial_cluster)
    advertised = None
    if initial_advertise_peer_urls is not None:
        advertised = ",".join(to_list(initial_advertise_peer_urls))
    moment, data_dir = choose_moment(at, revision), clean_local_path("data_dir", data_dir)
    for_core: RestoreOptions = {
        "data_dir": data_dir,
        "wal_dir": clean_local_path("wal_dir", wal_dir) if wal_dir else None,
        "etcd_wal_dir": None,
        "existing": existing,
        "copy_entries": to_list(copy_entries),
        "owner": check_pair("owner", owner, SupportsIndex, "(user_id, group_id)"),
        "name": name,
        "initial_cluster": cluster,
        "initial_advertise_peer_urls": advertised,
        "initial_cluster_token": "etcd-cluster" if initial_cluster_token is None else initial_cluster_token,
        **data_options(moment, options, salvage, identity),
        "accept": read_accepted(accept),
        "is_inner": accept is REVIEWED,
        "skip_hash_check": skip_hash_check,
        "dry_run": dry_run,
    }
    hooks = (
        {} if move_hooks is None else {"before_move": move_hooks.on_before_move, "after_move": move_hooks.on_after_move}
    )
    source = moment.source(path)
    note = None if dry_run else f"the restore is complete: the new data directory is {data_dir}"
    unfinished = recovery_warnings()

    def build_report(core_report: Data[RestoreReport]) -> RestoreReport:
        return add_problems(build_model(RestoreReport, core_report), unfinished)

    def create_task() -> Task[RestoreReport]:
        core_task = _core.restore_snapshot(source, for_core, has_hooks=bool(hooks))
        return StartableTask(core_task, build_report, progress, handlers=hooks, completion_note=note)

    async def steps(run: Runner) -> RestoreReport:
        for_core["etcd_wal_dir"] = await run(BlockingTask(partial(find_wal_dir, Path(data_dir))))
        return await run(create_task())

    # A drill and a recovery have judged the place themselves.
    return create_task() if for_core["is_inner"] else Steps(steps)


def data_options(
    moment: Moment,
    options: RestoredData,
    salvage: bool | StrPath,  # noqa: FBT001 - the value of an argument
    identity: IdentityFiles,
) -> DataOptions:
    """Convert the arguments that `restore` and `export` share for the core, except the plain switches."""
    rewrite, bump_revision = Rewrite.read(options), options["bump_revision"]
    return {
        "at": moment.at,
        "is_age": moment.is_relative,
        "bump_revision": None if bump_revision is None else check_integer("bump_revision", bump_revision, bits=64),
        **rewrite.to_core(moment.revision),
        "salvage": check_salvage(salvage),
        "identities": read_identities(identity),
    }


def _format_initial_cluster(initial_cluster: InitialCluster) -> str:
    """Convert the members of the new cluster to the format of etcd's flag `--initial-cluster`.

    Names and URLs with separators are rejected, because etcd would read them as several members.
    """
    if isinstance(initial_cluster, str):
        return initial_cluster
    parts: list[str] = []
    for name, urls in initial_cluster.items():
        listed = to_list(urls)
        if not listed:
            raise InvalidArgumentError(f'initial_cluster: member "{name}" has no peer URL')
        if "," in name or "=" in name:
            raise InvalidArgumentError(f'initial_cluster: the name "{name}" contains a comma or an equals sign')
        for url in listed:
            if "," in url:
                raise InvalidArgumentError(f'initial_cluster: the peer URL "{url}" contains a comma')
            parts.append(f"{name}={url}")
    return ",".join(parts)

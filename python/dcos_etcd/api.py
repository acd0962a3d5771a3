"""The functions `backup`, `verify`, `status`, `restore`, `diagnose` and `member_list`.

Each function blocks until it is complete. It releases the GIL in the meantime, and Ctrl-C stops it at once. In a
coroutine these functions block the event loop; use the functions with the same names in `dcos_etcd.aio` instead.

Functions that connect to a cluster share these arguments:

* `endpoints`: the URLs of the members, with `http://` or `https://`. A list, or text with commas between the URLs.
* `tls`: the certificates, see `Tls`.
* `user`: name and password, if the cluster has authentication enabled.
* `dial_timeout`, `command_timeout`: the time limits for a connection and for a request.

A duration is a number of seconds, a `timedelta`, or text such as `"90s"`. The argument `at` is a `datetime`, a `date`,
an age as `timedelta`, text such as `"5 minutes ago"`, or the name of a backup. Text means the same as on the
command line.

Functions that read a snapshot accept the path or URL of a file, or of a repository, from which they read the newest
backup. A repository is an existing directory, or a path that ends with `/`. See `dcos_etcd.Repository`. `~` at the
start of a path is the home directory.

Slow functions have the argument `progress`. `True` draws a progress bar if stderr is a terminal. A function is called
with a `Progress` object at most every 50 ms. If it raises an exception, the work is cancelled and cleaned up, and the
exception is raised unchanged. It is called on the calling thread. The callback, like a signal handler, can itself call
the functions of this module.

The documentation of a function lists only the exceptions that are special to it. These can be raised by any function
that needs the arguments, files or servers:

* `InvalidArgumentError` for invalid arguments, and `OSError` for files that can't be read or written
* `NotASnapshotError`, `CorruptSnapshotError`, `UnsupportedStorageVersionError` and `DatabaseChangedError` for snapshots
* `CompactedError` and `FutureRevisionError` for revisions that a snapshot or a cluster does not have
* `NoEndpointAvailableError`, `AccessDeniedError` and `RequestRefusedError` for clusters
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Literal

from dcos_etcd import _core
from dcos_etcd._base import compat as _compat
from dcos_etcd._base.paths import clean_local_path, resolve_path
from dcos_etcd._calls.arguments import (
    COMMAND_TIMEOUT,
    DEFAULT_ENDPOINTS,
    DIAL_TIMEOUT,
    STALL_TIMEOUT,
    ClusterAccess,
    check_integer,
    core_path,
    encode_keys,
    read_identities,
    to_list,
    to_rate,
    to_seconds,
)
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._calls.tasks import StartableTask, issue_warnings, make_blocking, model_task
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import BackupReport, Diagnosis, MemberList, RestoreReport, SnapshotStatus, VerifyReport
from dcos_etcd.models._convert import build_model

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dcos_etcd._calls.arguments import Duration, IdentityFiles, Key, ProgressArgument, Rate, StrPath
    from dcos_etcd._calls.moments import Revision, Time
    from dcos_etcd.models import DataDirMoveHooks, Tls

    InitialCluster = str | Mapping[str, str | Iterable[str]]

__all__ = ["backup", "diagnose", "member_list", "restore", "status", "verify"]


@make_blocking
def backup(
    path: StrPath,
    *,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    tls: Tls | None = None,
    user: tuple[str, str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
    stall_timeout: Duration = STALL_TIMEOUT,
    max_rate: Rate = None,
    kind: Literal["tar.zst", "tar.gz", "tar", "db"] | None = None,
    as_database: bool = False,
    recipients: str | Iterable[str] = (),
    allow_other_cluster: bool = False,
    progress: ProgressArgument = None,
) -> StartableTask[BackupReport]:
    """Save a snapshot of a cluster to a verified file.

    The archive gets its name only when it is complete and synced to disk. If the backup fails, there is no archive. If
    a signal or a `progress` callback raises an exception after the archive is complete, the archive is kept. The
    exception then has a note (`__notes__`) that says so.

    Args:
        path: The new file, which must not exist. The extension decides what it contains: `.tar.zst`, `.tar.gz` and
            `.tar` are archives, and `.db` is a snapshot like that of `etcdctl`. Any other name gets an archive with
            gzip, or with zstd if it ends with `.zst`. In a repository, a name is chosen.
        endpoints: The members. The first healthy one is used. Without a quorum, the most up-to-date one is used.
        tls: The certificates.
        user: Name and password. The user needs the role root.
        dial_timeout: The time limit for a connection.
        command_timeout: The time limit for a request. It does not limit the duration of the backup.
        stall_timeout: The backup fails if the server sends no data for so long.
        max_rate: The maximum number of bytes per second to read from the server, or text such as `"20 MiB/s"`. During
            a slow backup the database of a busy cluster can grow, because etcd can't reuse freed pages.
        kind: The format of the file, whatever its extension is.
        as_database: The same as `kind="db"`.
        recipients: Encrypt the file for the owners of these public keys of `age` or SSH, such as `age1...`. The name
            of the file must end with `.age`, for example `monday.tar.zst.age`.
        allow_other_cluster: Accept a repository whose newest backup is of another cluster. This is only needed for the
            first backup after a restore on new machines. Use one repository for each cluster, because
            `Repository.prune` does not distinguish them.
        progress: See `dcos_etcd.api`.

    Raises:
        ArchiveExistsError: `path` already exists.
        SnapshotTransferError: The connection ended too early, or the SHA-256 of the received data is wrong.
        StalledError: The server stopped sending data.
    """
    if as_database and kind not in (None, "db"):
        raise InvalidArgumentError(f"kind: {kind!r} can't be combined with as_database")
    access = ClusterAccess(endpoints, tls, user, dial_timeout, command_timeout)
    core_task = _core.back_up_cluster(
        core_path(path),
        access=access,
        stall_timeout=to_seconds("stall_timeout", stall_timeout),
        max_rate=to_rate(max_rate),
        kind="db" if as_database else kind,
        recipients=to_list(recipients),
        allow_other_cluster=allow_other_cluster,
    )
    note = f"the archive {resolve_path(path)} is complete"
    return StartableTask(core_task, partial(build_model, BackupReport), progress, completion_note=note)


@make_blocking
def verify(
    path: StrPath,
    *,
    skip_hash_check: bool = False,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
) -> StartableTask[VerifyReport]:
    """Check a snapshot for damage. The file is not changed.

    Args:
        path: An archive of this package or of the old DC/OS tool, or a `.db` file, which can be compressed with gzip or
            zstd.
        skip_hash_check: Accept a snapshot without a SHA-256, such as a `db` file that was copied from a data directory.
        identity: The file with the private key, if the snapshot is encrypted, or a list of such files. `age-keygen`
            creates them.
        progress: See `dcos_etcd.api`.

    Raises:
        CorruptSnapshotError: The snapshot is damaged. The attribute `defects` lists all defects.
        MissingHashError: The snapshot has no SHA-256.
    """
    core_task = _core.verify_snapshot(
        core_path(path), identities=read_identities(identity), skip_hash_check=skip_hash_check
    )
    return model_task(VerifyReport, core_task, progress)


@make_blocking
def status(
    path: StrPath, *, identity: IdentityFiles = None, progress: ProgressArgument = None
) -> StartableTask[SnapshotStatus]:
    """Compute the values that `etcdutl snapshot status` prints. The file is not changed.

    Args:
        path: A snapshot in any format that `verify` accepts. It does not need a SHA-256.
        identity: As in `verify`.
        progress: See `dcos_etcd.api`.

    Warns:
        SnapshotWarning: The file is not a snapshot, but the database of a member.
    """

    def build_status(core_result: dict[str, Any]) -> SnapshotStatus:
        issue_warnings(core_result["warnings"])
        return build_model(SnapshotStatus, core_result)

    core_task = _core.snapshot_status(core_path(path), identities=read_identities(identity))
    return StartableTask(core_task, build_status, progress)


@make_blocking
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
    bump_revision: int | None = None,
    mark_compacted: bool = False,
    revision: Revision = None,
    prefixes: Key | Iterable[Key] = (),
    exclude_prefixes: Key | Iterable[Key] = (),
    compact: bool = False,
    disable_auth: bool = False,
    drop_leases: bool = False,
    skip_hash_check: bool = False,
    identity: IdentityFiles = None,
    dry_run: bool = False,
    progress: ProgressArgument = None,
) -> StartableTask[RestoreReport]:
    """Create the data directory of one member of a new cluster from a snapshot.

    The snapshot is verified. The new directory is written next to its destination, checked, synced to disk and then
    moved into place. If a restore fails or is interrupted, you can run it again. If a signal raises an exception after
    the directory is in place, the exception has a note (`__notes__`) that says so.

    Args:
        path: A snapshot in any format that `verify` accepts.
        at: If `path` is a repository, restore the data as it was at this time. Without recorded changes
            (`Repository.record`), use the newest backup that started at this time or earlier. `"now"` chooses the
            newest recorded data. Without a zone, a `datetime` is local and text is in UTC, and a warning says so.
        data_dir: The destination. Unless `existing` is set, it must be empty or not exist.
        name: The name of this member.
        initial_cluster: The peer URLs of all members by name, or text in the format of etcd's flag.
        initial_advertise_peer_urls: The peer URLs of this member. `None` takes them from `initial_cluster`.
        initial_cluster_token: The token of the new cluster. etcd calculates all ids from the token and the peer URLs.
            `None` derives the token from the restored data, so all members that are restored with the same data get the
            same new cluster id. A given token lets members with different data form one cluster, and causes a warning.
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
        bump_revision: Increase the revision by this number, so that clients notice that their cached data is outdated.
        mark_compacted: Mark all revisions of the snapshot as compacted. Requires `bump_revision`.
        revision: Restore the keys as they were at this revision, with their history up to it. Leases, users and roles
            have no revisions, so they are restored as they are in the snapshot. `"latest"` is the same as `at="now"`.
        prefixes: Restore only keys that begin with one of these prefixes, with their history. If the snapshot has live
            keys, but none of them matches, an error is raised.
        exclude_prefixes: Do not restore keys that begin with one of these prefixes.
        compact: Write the database without free pages. With `mark_compacted`, also drop the old versions of keys.
        disable_auth: Disable authentication. Users and roles are kept.
        drop_leases: Remove all leases. The keys are kept, but do not expire any more.
        skip_hash_check: Accept a snapshot without a SHA-256.
        identity: As in `verify`.
        dry_run: Write nothing. The report lists the steps of the restore.
        progress: See `dcos_etcd.api`.

    Raises:
        RestoreDestinationNotEmptyError: `data_dir` or `wal_dir` is not empty.
        DataDirInUseError: An etcd is using the data directory that was to be replaced.
        NoDiskSpaceError: The file system has too little free space.
        InitialClusterError: The members or URLs of the new cluster are inconsistent.
        MissingHashError: The snapshot has no SHA-256.
        RestoredDataError: The check of the new directory found defects. The new directory was deleted.
        InvalidArgumentError: An argument is invalid, or no key matches `prefixes`.
        OSError: The snapshot could not be read, or the directory could not be written.
    """
    cluster = _format_initial_cluster(initial_cluster)
    advertised = None
    if initial_advertise_peer_urls is not None:
        advertised = ",".join(to_list(initial_advertise_peer_urls))
    moment, data_dir = choose_moment(at, revision), clean_local_path("data_dir", data_dir)
    options: dict[str, object] = {
        "at": moment.at,
        "is_age": moment.is_relative,
        "data_dir": data_dir,
        "wal_dir": clean_local_path("wal_dir", wal_dir) if wal_dir else None,
        "existing": existing,
        "copy_entries": to_list(copy_entries),
        "owner": owner,
        "name": name,
        "initial_cluster": cluster,
        "initial_advertise_peer_urls": advertised,
        "initial_cluster_token": "etcd-cluster" if initial_cluster_token is None else initial_cluster_token,
        "derive_token": initial_cluster_token is None or isinstance(initial_cluster_token, _compat.TokenPrefix),
        "bump_revision": None if bump_revision is None else check_integer("bump_revision", bump_revision, bits=64),
        "mark_compacted": mark_compacted,
        "revision": moment.revision,
        "prefixes": encode_keys("prefixes", prefixes),
        "exclude_prefixes": encode_keys("exclude_prefixes", exclude_prefixes),
        "compact": compact,
        "disable_auth": disable_auth,
        "drop_leases": drop_leases,
        "skip_hash_check": skip_hash_check,
        "identities": read_identities(identity),
        "dry_run": dry_run,
    }
    hooks = (
        {} if move_hooks is None else {"before_move": move_hooks.on_before_move, "after_move": move_hooks.on_after_move}
    )
    core_task = _core.restore_snapshot(moment.source(path), options, has_hooks=bool(hooks))
    note = None if dry_run else f"the restore is complete: the new data directory is {data_dir}"

    def build_report(core_report: object) -> RestoreReport:
        report = build_model(RestoreReport, core_report)
        return replace(report, warnings=(*moment.warnings, *report.warnings))

    return StartableTask(core_task, build_report, progress, handlers=hooks, completion_note=note)


@make_blocking
def diagnose(
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    tls: Tls | None = None,
    user: tuple[str, str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
    expected_members: str | Iterable[str] = (),
) -> StartableTask[Diagnosis]:
    """Check the health of a cluster. All members are queried at the same time.

    One endpoint is enough: the others are found through its member list. `expected_members` lists the names, IP
    addresses or peer URLs of the members that the cluster should have. `dcos_etcd.api` describes the other arguments.

    An unreachable member does not raise an exception. It is one of the findings in the result.
    """
    access = ClusterAccess(endpoints, tls, user, dial_timeout, command_timeout)
    core_task = _core.diagnose_cluster(
        access=access,
        expected_members=to_list(expected_members),
        expect_flag="--expect",
        refuse_unknown_members=not isinstance(expected_members, _compat.LenientMembers),
    )
    return model_task(Diagnosis, core_task)


@make_blocking
def member_list(
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    tls: Tls | None = None,
    user: tuple[str, str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
) -> StartableTask[MemberList]:
    """List the members of a cluster, like `etcdctl member list`. The first endpoint that returns them is used.

    `dcos_etcd.api` describes the arguments.
    """
    access = ClusterAccess(endpoints, tls, user, dial_timeout, command_timeout)
    return model_task(MemberList, _core.request_member_list(access=access))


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

"""Backup and member list on a DC/OS master."""

import contextlib
from collections.abc import Callable
from typing import Any, Unpack

import dcos_etcd
from dcos_etcd._calls.arguments import ClusterAccess, Duration, StrPath
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import Task, hide_frames
from dcos_etcd._commands.route import Route
from dcos_etcd._machine.dcos import local_master, master_lists
from dcos_etcd.exceptions import DcosError
from dcos_etcd.models import BackupReport
from dcos_etcd.models._problems import add_problems, make_problem
lazy from dcos_etcd._commands.backup import BackupPlan
lazy from dcos_etcd.dcos._options import BackupOptions, MemberListOptions


@hide_frames
def backup(
    path: StrPath,
    *,
    root: StrPath = "/",
    **options: Unpack[BackupOptions],
) -> BackupReport:
    """Back up etcd from the leading master, or from this master if the leading one can't be used.

    >>> print(dcos_etcd.dcos.backup("etcd.tar.gz").path)
    etcd.tar.gz

    Args:
        path: The archive to create, which must not exist, or a repository such as `s3://backups/etcd/`.
        root: A prefix for all DC/OS paths.
        options: Other arguments of `dcos_etcd.backup`, such as `max_rate` and `progress`. Endpoints and certificates
            can't be changed.

    Raises:
        DcosError: This machine is not a DC/OS master, or a setting is missing or invalid.
        EtcdError: As in `dcos_etcd.backup`.
        OSError: The archive could not be written.
    """
    master = local_master.read_local_master(root)
    report = dcos_etcd.backup(path, endpoints=_list_endpoints(master), tls=master.tls, **options)
    return _note_sender(report, master)


@hide_frames
def plan_backup(
    path: StrPath,
    *,
    root: StrPath = "/",
    **options: Unpack[BackupOptions],
) -> BackupPlan:
    """Check what `backup` would do, and write nothing. The arguments and the exceptions are those of `backup`.

    >>> dcos_etcd.dcos.plan_backup("planned.tar.gz").ok
    True
    """
    master = local_master.read_local_master(root)
    return dcos_etcd.plan_backup(path, endpoints=_list_endpoints(master), tls=master.tls, **options)


class MasterRoute(Route):
    """The way of `backup` to etcd, for a `BackupTask`."""

    def __init__(self, dial_timeout: Duration, command_timeout: Duration, root: StrPath = "/") -> None:
        self._master = master = local_master.read_local_master(root)
        access = ClusterAccess(_list_endpoints(master), master.tls, None, dial_timeout, command_timeout)
        super().__init__(access)

    def run[R](self, create: Callable[[ClusterAccess], Task[R]]) -> Task[R]:
        task = super().run(create)

        async def work(run: Runner) -> R:
            return _note_sender(await run(task), self._master)

        return Steps(work)


def _list_endpoints(master: local_master.LocalMaster) -> list[str]:
    return [master.client_url(local_master.LEADER), master.client_url(master.address)]


def _note_sender[R](report: R, master: local_master.LocalMaster) -> R:
    """Add a note to the report of a backup that is not from the leading master. A plan lists that by itself."""
    leader = master.client_url(local_master.LEADER)
    if not isinstance(report, BackupReport) or report.endpoint == leader or not report.skipped:
        return report
    reasons = "; ".join(f"{skipped.endpoint}: {skipped.reason}" for skipped in report.skipped)
    message = f"the leading master's etcd was not used ({reasons}): the backup was taken from {report.endpoint}"
    return add_problems(report, [make_problem("endpoint-skipped", message)])


@hide_frames
def member_list(
    *,
    root: StrPath = "/",
    **timeouts: Unpack[MemberListOptions],
) -> dict[str, Any]:
    """Return the member list as JSON data, from the etcd of this master, or from another master if it does not answer.

    >>> len(dcos_etcd.dcos.member_list()["members"])
    3

    Args:
        root: A prefix for all DC/OS paths.
        timeouts: The arguments `dial_timeout` and `command_timeout` of `dcos_etcd.member_list`.

    Returns:
        The parsed output of `etcdctl member list -w json`.

    Raises:
        DcosError: This machine is not a DC/OS master, or a setting is missing or invalid.
        EtcdError: As in `dcos_etcd.member_list`.
    """
    master = local_master.read_local_master(root)
    hosts = [master.address]
    # If the list of masters is unknown, only the etcd on this machine is asked for its members.
    with contextlib.suppress(DcosError):
        masters = master_lists.find_masters(master, None, allow_disagreeing_sources=True)
        hosts += [host for host in masters.addresses if host != master.address]
    listed = dcos_etcd.member_list([master.client_url(host) for host in hosts], tls=master.tls, **timeouts)
    return {"header": listed.header._to_etcd_json(), "members": [member._to_etcd_json() for member in listed.members]}

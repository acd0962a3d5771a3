"""Backup and member list on a DC/OS master."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import TYPE_CHECKING, Any

from dcos_etcd import api
from dcos_etcd._calls.tasks import hide_frames
from dcos_etcd._machine.dcos import local_master, master_lists
from dcos_etcd.exceptions import DcosError

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from dcos_etcd._calls.arguments import StrPath
    from dcos_etcd.dcos._options import BackupOptions, MemberListOptions
    from dcos_etcd.models import BackupReport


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
    leader = master.client_url(local_master.LEADER)
    endpoints = [leader, master.client_url(master.address)]
    report = api.backup(path, endpoints=endpoints, tls=master.tls, **options)
    if report.endpoint == leader or not report.skipped:
        return report
    reasons = "; ".join(f"{skipped.endpoint}: {skipped.reason}" for skipped in report.skipped)
    warning = f"the leading master's etcd was not used ({reasons}): the backup was taken from {report.endpoint}"
    return dataclasses.replace(report, warnings=(warning, *report.warnings))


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
    listed = api.member_list([master.client_url(host) for host in hosts], tls=master.tls, **timeouts)
    return {"header": listed.header._to_etcd_json(), "members": [member._to_etcd_json() for member in listed.members]}

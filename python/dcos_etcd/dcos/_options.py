"""The arguments that the functions for DC/OS pass on, so that type checkers can check them."""

from collections.abc import Iterable
from typing import Literal

from dcos_etcd._calls.arguments import Duration, IdentityFiles, ProgressArgument, StrPath
from dcos_etcd._calls.moments import Revision, Time
from dcos_etcd._calls.options import JobOptions, Login, RestoredData, Saving


class MemberListOptions(Login, closed=True): ...


class BackupOptions(Login, Saving, JobOptions, total=False, closed=True):
    kind: Literal["tar.zst", "tar.gz", "tar", "db"] | None
    pin: str | None
    accept: str | Iterable[str]
    every: Duration | None
    progress: ProgressArgument


class RestoreOptions(RestoredData, total=False, closed=True):
    at: Time
    initial_advertise_peer_urls: str | Iterable[str] | None
    initial_cluster_token: str | None
    wal_dir: StrPath | None
    revision: Revision
    skip_hash_check: bool
    salvage: bool | StrPath
    identity: IdentityFiles
    progress: ProgressArgument

"""The arguments that the functions for DC/OS pass on, so that type checkers can check them."""

from collections.abc import Callable, Iterable
from typing import Literal, TypedDict

from dcos_etcd._calls.arguments import Duration, IdentityFiles, Key, ProgressArgument, Rate, StrPath
from dcos_etcd._calls.moments import Revision, Time
from dcos_etcd.models import JobReport


class MemberListOptions(TypedDict, total=False):
    dial_timeout: Duration
    command_timeout: Duration
    user: tuple[str, str] | None


class BackupOptions(MemberListOptions, total=False):
    stall_timeout: Duration
    max_rate: Rate
    kind: Literal["tar.zst", "tar.gz", "tar", "db"] | None
    recipients: str | Iterable[str]
    recipients_file: StrPath | Iterable[StrPath] | None
    no_encryption: bool
    include: StrPath | Iterable[StrPath]
    allow_other_cluster: bool
    pin: str | None
    accept: str | Iterable[str]
    every: Duration | None
    keep_last: int
    keep_hourly: int
    keep_daily: int
    keep_weekly: int
    keep_monthly: int
    keep_yearly: int
    keep_within: Duration | None
    max_age: Duration | None
    max_drill_age: Duration | None
    strict: bool
    textfile: StrPath | None
    metrics_address: str | None
    ping_url: str | None
    on_report: Callable[[JobReport], object] | None
    progress: ProgressArgument


class RestoreOptions(TypedDict, total=False):
    at: Time
    initial_advertise_peer_urls: str | Iterable[str] | None
    initial_cluster_token: str | None
    wal_dir: StrPath | None
    bump_revision: int | None
    mark_compacted: bool
    revision: Revision
    prefix: Key | Iterable[Key] | None
    exclude_prefix: Key | Iterable[Key] | None
    compact: bool
    disable_auth: bool
    drop_leases: bool
    skip_hash_check: bool
    salvage: bool | StrPath
    identity: IdentityFiles
    progress: ProgressArgument

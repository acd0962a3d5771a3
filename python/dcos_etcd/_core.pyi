"""The extension module: the Rust core. It is private; use `dcos_etcd` instead.

`StartableTask` is generic only in this stub, so an annotation with its result must not be evaluated at run time.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Literal, TypeAlias, final, overload

from dcos_etcd import models
from dcos_etcd._calls.arguments import ClusterAccess, StrPath
from dcos_etcd._cluster.defrag.cluster import Space
from dcos_etcd._cluster.examine.peers import Probe
from dcos_etcd._cluster.recover.export import Export
from dcos_etcd._commands.drill.choice import Source
from dcos_etcd._core_types import (
    BackupPlan,
    CheckedRow,
    ComparisonResult,
    Data,
    DiagnosisResult,
    EntryFields,
    FileOptions,
    Log,
    Logins,
    MemberExportOptions,
    MemberProbe,
    PutBackResult,
    RestoreOptions,
    RewriteOptions,
    SnapshotExportOptions,
)
from dcos_etcd.models.contents import ClusterMetadata

__all__ = [
    "CONTROLLERS",
    "ENCRYPTED_EXTENSION",
    "IS_DEV_BUILD",
    "LATEST",
    "MANAGER",
    "OWN_TAINTS",
    "Arrival",
    "Bridge",
    "ChosenData",
    "Differences",
    "Gate",
    "Identities",
    "KeyCursor",
    "KubernetesDecoder",
    "KubernetesObject",
    "MemberLinks",
    "PutBackPlan",
    "SnapshotReader",
    "SnapshotTable",
    "Span",
    "StartableTask",
    "Store",
    "Visit",
    "__version__",
    "accept_dangers",
    "add_drill_result",
    "add_learner",
    "add_receipts",
    "back_up_cluster",
    "can_defragment",
    "certificate_has_name",
    "check_backup_settings",
    "check_drill_source",
    "check_json_size",
    "check_peer_certificate",
    "check_quotes",
    "check_repositories",
    "check_repository",
    "check_risks",
    "clean_local_path",
    "clean_repository_path",
    "compare_key_spaces",
    "confirm_backup",
    "copy_repository",
    "decode_text",
    "default_quota",
    "diagnose_cluster",
    "discard_side",
    "download",
    "export_file",
    "export_member",
    "export_snapshot",
    "find_backup",
    "find_kubernetes_roots",
    "find_largest_prefixes",
    "find_lock_holder",
    "find_lock_pid",
    "find_nearby",
    "find_risks",
    "find_saved_revision",
    "find_span",
    "find_state",
    "find_times",
    "find_unmounted",
    "find_users",
    "format_age",
    "format_kubernetes",
    "format_size",
    "hash_file",
    "inspect_member_dir",
    "is_bare_url",
    "is_kubernetes_value",
    "is_mount_point",
    "is_object_url",
    "is_recorded",
    "is_repository",
    "is_signed_by",
    "kind_of_extension",
    "kubernetes_form",
    "kubernetes_resources",
    "list_backup_times",
    "list_changes",
    "list_included",
    "list_kept_fields",
    "list_logins",
    "list_repository",
    "locate_source",
    "locate_url",
    "make_snapshot",
    "mark_corrupt",
    "measure_live_keys",
    "member_inode",
    "name_arguments",
    "names_arguments",
    "next_log_record",
    "now_stamp",
    "open_drill_source",
    "open_earlier",
    "open_snapshot",
    "open_stopped",
    "parse_history",
    "parse_kubernetes_key",
    "parse_yaml",
    "place_member",
    "plan_drill",
    "plan_put_back",
    "probe_repository",
    "problem_table",
    "promote_member",
    "prune_backups",
    "raise_revision",
    "read_certificates",
    "read_events",
    "read_expiries",
    "read_identities",
    "read_included",
    "read_recipients",
    "read_small_file",
    "read_stored_members",
    "read_traces",
    "record_changes",
    "remove_member",
    "replace_file",
    "report_result",
    "request_hash_kv",
    "request_key_count",
    "request_member_list",
    "request_peer",
    "request_status",
    "resolve_path",
    "restore_snapshot",
    "reuses_defrag_file",
    "revision_before_deletion",
    "set_env_files",
    "set_log_level",
    "set_pin",
    "shell_word",
    "snapshot_status",
    "stage_join",
    "verify_backups",
    "verify_snapshot",
    "write_entries",
    "write_sizes",
]

__version__: str
ENCRYPTED_EXTENSION: str
IS_DEV_BUILD: bool
LATEST: int
MANAGER: str
CONTROLLERS: list[str]
OWN_TAINTS: list[str]

_KeyRange: TypeAlias = dict[str, bytes | None]
_Source: TypeAlias = str | tuple[str, str, str]
_PathTimeAndIdentities: TypeAlias = tuple[_Source, int | None, Identities]

@final
class Identities: ...

@final
class Arrival:
    def __new__(cls, path: str) -> Arrival: ...
    def add(self, start: int, end: int) -> None: ...
    def end(self) -> None: ...

@final
class Visit:
    def __new__(cls) -> Visit: ...

@final
class Store:
    def __new__(cls, path: str, variables: dict[str, str] | None = None) -> Store: ...

@final
class StartableTask[Result]:
    def start(self, *, pauses: bool, variables: dict[str, str] | None = None, visit: Visit | None = None) -> None: ...
    def is_running(self) -> bool: ...
    def next_event(self, *, wait_briefly: bool) -> tuple[str, tuple[Any, ...]] | None: ...
    def cancel(self) -> None: ...
    def shut_down(self) -> bool: ...
    def wait(self) -> Result: ...

@final
class MemberLinks:
    def __new__(cls, access: ClusterAccess) -> MemberLinks: ...
    def probe(self, endpoints: list[str]) -> StartableTask[list[MemberProbe]]: ...
    def read_space(self, endpoints: list[str]) -> StartableTask[list[Data[Space]]]: ...
    def request(
        self,
        endpoint: str,
        kind: Literal["check-root", "compact", "defragment", "move-leader", "disarm"],
        value: int,
        *,
        member_id: int,
        timeout: float | None = None,
    ) -> StartableTask[tuple[()]]: ...

@final
class Gate:
    def call(self, function: Callable[..., object], /, *arguments: object) -> None: ...
    def close(self) -> None: ...

@final
class Bridge:
    def __new__(cls, gate: Gate) -> Bridge: ...
    def wait(self, task: StartableTask[object], event_loop: object) -> Awaitable[None] | None: ...
    def close(self) -> None: ...

@final
class SnapshotTable:
    def __arrow_c_stream__(self, requested_schema: object = None) -> object: ...

@final
class PutBackPlan:
    def properties(self) -> dict[str, Any]: ...
    def last_report(self) -> PutBackResult | None: ...
    def apply(self) -> StartableTask[PutBackResult]: ...
    def read_values(self) -> StartableTask[tuple[list[tuple[bytes, bytes]], list[tuple[bytes, bytes]]]]: ...
    def changes_from(self, first_index: int) -> list[Data[models.PlannedKeyChange]]: ...

@final
class KeyCursor:
    def next_keys(self) -> list[bytes]: ...
    def next_entries(self) -> list[EntryFields]: ...
    def next_sizes(self) -> list[tuple[bytes, int, int, int, int, int]]: ...

@final
class ChosenData:
    def export(self) -> Data[Export]: ...
    def database_fd(self) -> int | None: ...
    def pack(self) -> StartableTask[None]: ...

@final
class SnapshotReader:
    @property
    def is_from_repository(self) -> bool: ...
    @property
    def chosen_backup(self) -> tuple[str, int, bool] | None: ...
    @property
    def is_closed(self) -> bool: ...
    def properties(self) -> dict[str, Any]: ...
    def to_arrow(
        self, key_ranges: list[_KeyRange], *, revision: int | None, history: bool, keys_only: bool
    ) -> SnapshotTable: ...
    def close(self) -> None: ...
    def has_index(self) -> bool: ...
    def build_index(self) -> StartableTask[None]: ...
    def expect_reads(self, count: int) -> StartableTask[None]: ...
    def metadata(self) -> Data[ClusterMetadata]: ...
    def contains_key(self, key: bytes, revision: int | None) -> bool: ...
    def count_keys(self, key_range: _KeyRange, *, revision: int | None) -> int: ...
    def get_key(self, key: bytes, revision: int | None) -> EntryFields | None: ...
    def get_key_task(self, key: bytes, revision: int | None) -> StartableTask[EntryFields | None]: ...
    def hash_kv(self, *, revision: int | None, etcd_version: str | None) -> StartableTask[Data[models.HashKv]]: ...
    def count_written(self, after: int | None) -> StartableTask[dict[str, int]]: ...
    def find_moved(self, holders: list[tuple[str, int, int]]) -> StartableTask[list[str]]: ...
    def last_versions(self, count: int) -> StartableTask[Data[tuple[models.Entry, ...]]]: ...
    def last_written(self, count: int, *, up_to: int) -> StartableTask[Data[tuple[models.Entry, ...]]]: ...
    def count_keys_at(self, revision: int) -> StartableTask[int]: ...
    def stored_keys(self) -> StartableTask[tuple[int, int]]: ...
    def history(self, key: bytes) -> StartableTask[Data[tuple[models.Entry, ...]]]: ...
    def versions(self, key_range: _KeyRange, *, revision: int) -> StartableTask[Data[tuple[models.Entry, ...]]]: ...
    def read_leases(self) -> StartableTask[Data[tuple[models.Lease, ...]]]: ...
    def cursor(
        self, key_range: _KeyRange, *, revision: int | None, limit: int | None, keys_only: bool
    ) -> KeyCursor: ...
    def check_revision(self, revision: int) -> None: ...
    def size_in_use(self) -> StartableTask[int]: ...
    def stats(
        self,
        key_ranges: list[_KeyRange],
        *,
        revision: int | None,
        prefix_depth: int,
        top_count: int,
        max_revision_spans: int,
    ) -> StartableTask[Data[models.SnapshotStats]]: ...

def add_drill_result(
    path: str,
    *,
    backup: str | None,
    revision: int | None,
    seconds: float,
    members: int,
    failure: str | None,
    notes: list[str],
    unproven: str | None,
) -> StartableTask[Data[models.DrillResult]]: ...
@overload
def back_up_cluster(
    path: str,
    *,
    access: ClusterAccess,
    stall_timeout: float,
    max_rate: int | None,
    kind: str | None,
    recipients: list[str],
    allow_other_cluster: bool,
    no_encryption: bool = False,
    include: list[str] = ...,
    pin: str | None = None,
    dry_run: Literal[False] = False,
) -> StartableTask[Data[models.BackupReport]]: ...
@overload
def back_up_cluster(
    path: str,
    *,
    access: ClusterAccess,
    stall_timeout: float,
    max_rate: int | None,
    kind: str | None,
    recipients: list[str],
    allow_other_cluster: bool,
    no_encryption: bool = False,
    include: list[str] = ...,
    pin: str | None = None,
    dry_run: Literal[True],
) -> StartableTask[BackupPlan]: ...
def check_backup_settings(path: str, *, access: ClusterAccess, recipients: list[str]) -> None: ...
def set_pin(path: str, name: str, reason: str | None, *, dry_run: bool) -> StartableTask[Data[models.StoredBackup]]: ...
def verify_backups(
    path: str, *, identities: Identities, skip_hash_check: bool, all_backups: bool, mark_bad: bool
) -> StartableTask[Data[models.RepositoryVerification]]: ...
def snapshot_status(path: str, *, identities: Identities) -> StartableTask[Data[models.SnapshotStatus]]: ...

@final
class Differences:
    def to_list(self) -> list[Data[models.KeyDifference]]: ...
    def write(self, describe: Callable[[EntryFields], str] | None, write: Callable[[str], object]) -> None: ...

def is_kubernetes_value(key: bytes, value: bytes) -> bool: ...
def write_entries(
    entries: Iterable[EntryFields],
    ending: Literal["value", "described", "nothing"],
    describe: Callable[[EntryFields], str] | None,
    write: Callable[[str], object],
) -> None: ...
def write_sizes(entries: Iterable[tuple[bytes, int, int, int, int, int]], write: Callable[[str], object]) -> None: ...
def compare_key_spaces(
    a: SnapshotReader | _PathTimeAndIdentities | ClusterAccess,
    b: SnapshotReader | _PathTimeAndIdentities | ClusterAccess,
    *,
    prefixes: list[bytes],
    given_prefixes: list[bytes],
    accept: list[str],
    revision_a: int | None,
    revision_b: int | None,
    with_values: bool,
    with_metadata: bool,
    ignore_rewritten: bool,
    max_differences: int,
) -> StartableTask[ComparisonResult]: ...
def plan_put_back(
    snapshot: SnapshotReader | _PathTimeAndIdentities,
    *,
    access: ClusterAccess,
    key_filter: tuple[list[bytes], list[bytes]],
    given_prefixes: list[bytes],
    accept: list[str],
    revision: int | None,
    deleted_from: int | None,
    delete_extra: bool,
    only_missing: bool,
    force: bool,
    encryption_config: str | None,
    shown_path: str,
    skip_hash_check: bool,
    apply_plan: bool,
) -> StartableTask[PutBackPlan]: ...
def diagnose_cluster(
    *,
    access: ClusterAccess,
    expected_members: list[str],
    expect_flag: str,
    quota: int | None = None,
    compares_keys: bool = True,
) -> StartableTask[DiagnosisResult]: ...
def check_risks(problems: str, accept: list[str]) -> list[Data[models.Problem]]: ...
def shell_word(word: str) -> str: ...
def name_arguments(*, is_on: bool) -> None: ...
def names_arguments() -> bool: ...
def set_env_files(paths: list[str]) -> None: ...
def now_stamp() -> str: ...
def locate_source(source: _Source, *, identities: Identities) -> StartableTask[str]: ...
def mark_corrupt(archive: str, failure: str) -> StartableTask[tuple[()]]: ...
def check_drill_source(
    path: str, *, at: int | None, revision: int | None, identities: Identities
) -> StartableTask[list[Data[models.Problem]]]: ...
def open_drill_source(path: str, *, identities: Identities) -> StartableTask[tuple[()]]: ...
def find_backup(archive: str) -> StartableTask[tuple[str, Data[models.StoredBackup]] | None]: ...
def find_lock_holder(data_dir: str, *, wal_dir: str | None) -> str | None: ...
def find_nearby(path: str) -> list[str]: ...
def find_users(data_dir: str) -> list[str]: ...
def member_inode(data_dir: str) -> int | None: ...
def place_member(data_dir: str, side_name: str, inode: int | None, side_root: str | None = None) -> None: ...
def discard_side(data_dir: str, side_name: str) -> None: ...
def find_lock_pid(data_dir: str) -> int | None: ...
def certificate_has_name(path: str, host: str) -> bool: ...
def read_certificates(path: str) -> list[bytes]: ...
def check_peer_certificate(chain: list[bytes], authority: str | None, host: str | None) -> str | None: ...
def is_signed_by(path: str, authority: str | None, *, as_client: bool) -> bool: ...
def download(url: str, *, max_len: int, stall_timeout: float) -> StartableTask[bytes | str]: ...
def decode_text(content: bytes) -> str: ...
def parse_yaml(text: str) -> list[Any]: ...
def format_age(seconds: int) -> str: ...
def format_size(byte_count: int) -> str: ...
def hash_file(path: str) -> StartableTask[str]: ...
def inspect_member_dir(
    data_dir: str, *, wal_dir: str | None, check_pages: bool
) -> StartableTask[Data[models.DataDirInspection]]: ...
def open_stopped(
    data_dir: str, *, wal_dir: str | None
) -> StartableTask[tuple[Data[models.DataDirInspection], SnapshotReader | None]]: ...
def check_quotes(source: str, path: str) -> str | None: ...
def clean_local_path(argument: str, path: str) -> str: ...
def clean_repository_path(path: str) -> str: ...
def resolve_path(path: str) -> str: ...
def find_unmounted(path: str) -> tuple[str, str] | None: ...
def is_mount_point(path: str) -> bool: ...
def is_object_url(text: str) -> bool: ...
def locate_url(path: str | Store, purpose: str) -> StartableTask[tuple[str, list[Data[models.Problem]]]]: ...
def is_bare_url(path: str) -> bool: ...
def is_repository(path: str) -> bool: ...
def problem_table() -> dict[str, tuple[Literal["note", "event", "state", "failure", "alert", "risk"], bool]]: ...
def find_risks(facts: str, changes: RewriteOptions | None) -> list[Data[models.Problem]]: ...
def read_traces(data_dir: StrPath) -> str: ...
def raise_revision(seen: int) -> int: ...
def kind_of_extension(extension: str) -> str | None: ...
def list_changes(
    path: StrPath | tuple[str, str, str],
    *,
    window: tuple[int | None, int | None, int | None, int | None],
    key_filter: tuple[list[bytes], list[bytes]],
    only_deleted: bool,
    limit: int,
    with_changes: bool,
    with_strays: bool,
    decoder: KubernetesDecoder,
    identities: Identities,
) -> StartableTask[Log]: ...
def find_span(
    path: StrPath | tuple[str, str, str],
    *,
    window: tuple[int | None, int | None, int | None, int | None],
    key_filter: tuple[list[bytes], list[bytes]],
    only_deleted: bool,
    decoder: KubernetesDecoder,
    identities: Identities,
) -> StartableTask[Span]: ...
def find_state(
    path: StrPath | tuple[str, str, str],
    *,
    at: int | None,
    key_filter: tuple[list[bytes], list[bytes]],
    only_deleted: bool,
    namespaces: list[str],
    decoder: KubernetesDecoder,
    identities: Identities,
) -> StartableTask[Span]: ...
def is_recorded(
    path: StrPath | tuple[str, str, str], revision: int, *, identities: Identities
) -> StartableTask[bool | None]: ...
def find_times(
    snapshot: SnapshotReader, revisions: list[int], *, path: StrPath, at: int | None, identities: Identities
) -> StartableTask[tuple[dict[int, int], list[Data[models.Problem]]]]: ...
def list_backup_times(path: str | Store) -> StartableTask[list[tuple[str, int]]]: ...
def list_repository(path: str, *, identities: Identities, read_all: bool) -> StartableTask[Data[models.BackupList]]: ...
def check_repository(
    path: str | Store,
    *,
    identities: Identities,
    read_all: bool,
    max_age: int | None,
    max_drill_age: int | None,
    running_age: int = 0,
) -> StartableTask[Data[models.RepositoryCheck]]: ...
def check_repositories(
    paths: list[str],
    *,
    identities: Identities,
    read_all: bool,
    max_age: int | None,
    max_drill_age: int | None,
    timeout: float | None,
) -> StartableTask[tuple[list[CheckedRow], list[str], bool]]: ...
def probe_repository(path: str | Store, archive: str | None) -> StartableTask[tuple[()]]: ...
def accept_dangers(
    path: str, names: list[str], *, identities: Identities, read_all: bool, dry_run: bool
) -> StartableTask[list[str]]: ...
def read_events(
    path: str | Store, own: str | None, *, is_monitored: bool, is_job: bool, is_strict: bool
) -> StartableTask[tuple[list[Data[models.Problem]], list[str]]]: ...
def add_receipts(path: str | Store, receipts: list[str]) -> StartableTask[None]: ...
def parse_history(name: str) -> int | None: ...
def plan_drill(
    path: str, *, at: int | None, revision: int | None, is_random: bool, identities: Identities
) -> StartableTask[Data[Source]]: ...
def make_snapshot(path: str, changes: list[tuple[bytes, bytes | None]]) -> int: ...
def report_result(url: str, *, failure: str | None) -> StartableTask[str | None]: ...
def request_hash_kv(*, access: ClusterAccess, revision: int) -> StartableTask[Data[models.HashKv]]: ...
def request_key_count(*, access: ClusterAccess) -> StartableTask[int]: ...
def request_member_list(*, access: ClusterAccess) -> StartableTask[Data[models.MemberList]]: ...
def request_peer(url: str, *, access: ClusterAccess) -> StartableTask[Data[Probe]]: ...
def remove_member(member_id: int, *, access: ClusterAccess) -> StartableTask[tuple[()]]: ...
def add_learner(peer_urls: list[str], *, access: ClusterAccess) -> StartableTask[tuple[()]]: ...
def promote_member(member_id: int, *, access: ClusterAccess) -> StartableTask[tuple[()]]: ...
def stage_join(
    data_dir: str,
    *,
    cluster_id: int,
    member_id: int,
    owner: tuple[int, int],
    seed: tuple[str, int, int, list[tuple[int, str, tuple[str, ...], tuple[str, ...], bool]]] | None = None,
) -> None: ...
def read_expiries(path: str) -> list[int]: ...
def request_status(*, access: ClusterAccess) -> StartableTask[MemberProbe]: ...
def open_earlier(
    snapshot: SnapshotReader, *, path: str, at: int | None, identities: Identities
) -> StartableTask[tuple[tuple[SnapshotReader, int] | None, int | None, list[str]]]: ...
def open_snapshot(
    path: _Source,
    *,
    at_unix_seconds: int | None,
    revision: int | None,
    keep_history: bool,
    salvage: bool | str,
    identities: Identities,
) -> StartableTask[SnapshotReader]: ...
def prune_backups(
    path: str | Store,
    rules: dict[str, int],
    *,
    identities: Identities,
    dry_run: bool,
    confirmed: str | None = None,
    shown: list[str] | None = None,
    accept: list[str] = ...,
) -> StartableTask[Data[models.PruneReport]]: ...
def copy_repository(
    original: str | Store,
    target: str | Store,
    rules: dict[str, int],
    *,
    dry_run: bool,
    allow_other_cluster: bool,
) -> StartableTask[dict[str, object]]: ...
def confirm_backup(path: str | Store, name: str) -> StartableTask[bool]: ...
def list_logins(access: ClusterAccess) -> StartableTask[tuple[str, list[str], list[str]]]: ...
def read_identities(paths: list[str]) -> Identities: ...
def check_json_size(text: str) -> None: ...
def read_recipients(path: str) -> tuple[list[str], list[str]]: ...
def list_included(
    path: _Source, *, at: int | None, revision: int | None, identities: Identities, target: str | None, dry_run: bool
) -> StartableTask[Data[models.FilesReport]]: ...
def read_included(
    path: _Source, *, at: int | None, revision: int | None, identities: Identities
) -> StartableTask[dict[str, bytes]]: ...
def read_small_file(path: str) -> tuple[bytes, int, tuple[int, int]]: ...
def record_changes(
    path: str,
    *,
    access: ClusterAccess,
    stall_timeout: float,
    max_rate: int | None,
    recipients: list[str],
    no_encryption: bool,
    include: list[str],
    allow_other_cluster: bool,
    max_delay: float,
    backup_interval: float,
    has_job: bool,
) -> StartableTask[dict[str, int]]: ...
def set_log_level(level: int) -> None: ...
def next_log_record() -> tuple[str, int, float, str, str, int] | None: ...
def replace_file(path: str, content: bytes, *, mode: int, owner: tuple[int, int] | None) -> None: ...
def export_snapshot(path: _Source, target: str, options: SnapshotExportOptions) -> StartableTask[ChosenData]: ...
def export_member(data_dir: str, target: str, options: MemberExportOptions) -> StartableTask[ChosenData]: ...
def restore_snapshot(
    path: _Source, options: RestoreOptions, *, has_hooks: bool
) -> StartableTask[Data[models.RestoreReport]]: ...
def export_file(
    path: _Source, target: str, options: FileOptions, *, recipients: list[str], no_encryption: bool
) -> StartableTask[Data[models.ExportReport]]: ...
def find_largest_prefixes(count: int, *, access: ClusterAccess) -> StartableTask[list[tuple[str, int]]]: ...
def measure_live_keys(*, access: ClusterAccess) -> StartableTask[int]: ...
def find_saved_revision(path: str, *, access: ClusterAccess) -> StartableTask[int | None]: ...
def default_quota() -> int: ...
def reuses_defrag_file(version: str) -> bool: ...
def can_defragment(version: str) -> bool: ...
def read_stored_members(database: str) -> list[dict[str, Any]]: ...
def verify_snapshot(
    path: str, *, identities: Identities, skip_hash_check: bool
) -> StartableTask[Data[models.VerifyReport]]: ...

@final
class Span:
    def properties(self) -> dict[str, Any]: ...
    def object(self, position: int) -> dict[str, Any] | None: ...
    def open(self, revision: int) -> StartableTask[SnapshotReader]: ...
    def logins_before(self) -> StartableTask[Logins | None]: ...
    def logins_after(self) -> StartableTask[Logins | None]: ...
    def find_heartbeats(self, keys: list[bytes]) -> StartableTask[list[bytes]]: ...
    def add_note(
        self, revisions: tuple[int, int], keys: list[bytes], *, complete: bool
    ) -> StartableTask[tuple[()]]: ...
    def plan_keys(
        self,
        *,
        access: ClusterAccess,
        rescued: list[tuple[bytes, int, int]] | None,
        delete_created: bool,
        force: bool,
        allow_other_cluster: bool,
        shown_path: str,
    ) -> StartableTask[tuple[PutBackPlan, list[tuple[bytes, tuple[str, int]]], int]]: ...

@final
class KubernetesDecoder:
    def __new__(cls, config: StrPath | None) -> KubernetesDecoder: ...
    @staticmethod
    def parse(config: bytes) -> KubernetesDecoder | None: ...
    @staticmethod
    def of_backups(
        places: list[tuple[str | tuple[str, str, str], int | None, int | None]], identities: Identities
    ) -> KubernetesDecoder: ...
    def probe(self, key: bytes, value: bytes) -> tuple[str, str, bool] | None: ...
    def for_cluster(self, api_services: list[str]) -> KubernetesDecoder: ...
    def decode(self, key: bytes, value: bytes, revision: int, *, managed_fields: bool = True) -> KubernetesObject: ...
    def format_items(
        self,
        entries: list[tuple[bytes, bytes, int]],
        style: Literal["json", "yaml"],
        *,
        managed_fields: bool,
        in_list: bool,
        secrets: bool,
    ) -> list[str | None]: ...

@final
class KubernetesObject:
    @property
    def api_version(self) -> str: ...
    @property
    def kind(self) -> str: ...
    @property
    def namespace(self) -> str | None: ...
    @property
    def name(self) -> str: ...
    @property
    def unknown(self) -> list[str]: ...
    def find_maker(self, key: bytes) -> str | None: ...
    def find_omission(self, resource: str, *, is_custom: bool) -> str | None: ...
    @property
    def version_warning(self) -> str | None: ...
    def to_dict(self, *, managed_fields: bool = True) -> dict[str, Any]: ...
    def format(self, style: Literal["json", "yaml"], *, managed_fields: bool, in_list: bool) -> str: ...

def format_kubernetes(value: object, style: Literal["json", "yaml"], *, in_list: bool) -> str: ...
def kubernetes_form(value: bytes) -> Literal["protobuf", "json", "cbor", "encrypted"] | None: ...
def list_kept_fields(kind: str, old: dict[str, Any], live: dict[str, Any]) -> list[tuple[list[str], str, str]]: ...
def kubernetes_resources() -> list[dict[str, Any]]: ...
def find_kubernetes_roots(
    snapshot: SnapshotReader, revision: int, decoder: KubernetesDecoder
) -> StartableTask[list[list[str]]]: ...
def revision_before_deletion(
    snapshot: SnapshotReader, key: bytes, revision: int, decoder: KubernetesDecoder
) -> StartableTask[int]: ...
def parse_kubernetes_key(key: bytes) -> dict[str, Any] | None: ...

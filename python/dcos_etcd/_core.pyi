"""The extension module: the Rust core. It is private; use `dcos_etcd` instead.

Most tasks return a dictionary with the fields of a class in `dcos_etcd.models`.
"""

from typing import Any, TypeAlias, final

from dcos_etcd._calls.arguments import ClusterAccess

__all__ = [
    "ENCRYPTED_EXTENSION",
    "LATEST",
    "USUAL_BUMP",
    "Identities",
    "KeyCursor",
    "PutBackPlan",
    "SnapshotReader",
    "SnapshotTable",
    "StartableTask",
    "__version__",
    "add_drill_result",
    "back_up_cluster",
    "check_database_and_get_status",
    "check_repository",
    "clean_local_path",
    "clean_repository_path",
    "compare_key_spaces",
    "diagnose_cluster",
    "file_name_timestamp",
    "find_backup",
    "find_lock_holder",
    "format_age",
    "format_size",
    "inspect_member_dir",
    "is_object_url",
    "is_repository",
    "kind_of_extension",
    "list_repository",
    "make_snapshot",
    "open_snapshot",
    "plan_and_optionally_put_back",
    "plan_drill",
    "prune_backups",
    "read_identities",
    "read_recipients",
    "read_small_file",
    "record_changes_and_back_up",
    "replace_file",
    "report_result",
    "request_hash_kv",
    "request_member_list",
    "resolve_path",
    "restore_snapshot",
    "verify_snapshot",
]

__version__: str
ENCRYPTED_EXTENSION: str
LATEST: int
USUAL_BUMP: int

_EntryFields: TypeAlias = tuple[bytes, bytes, int, int, int, int]
_KeyRange: TypeAlias = dict[str, bytes | None]
_PathTimeAndIdentities: TypeAlias = tuple[str, int | None, Identities]

@final
class Identities: ...

@final
class StartableTask:
    def start(self, *, pauses_for_event_handlers: bool) -> None: ...
    def is_running(self) -> bool: ...
    def next_event(self, *, wait_briefly: bool) -> tuple[str, tuple[Any, ...]] | None: ...
    def cancel(self) -> None: ...
    def cancel_wait_and_check_success(self) -> bool: ...
    def wait_for_result(self) -> Any: ...  # noqa: ANN401 - the data of any model

@final
class SnapshotTable:
    def __arrow_c_stream__(self, requested_schema: object = None) -> object: ...

@final
class PutBackPlan:
    def plan_properties(self) -> dict[str, Any]: ...
    def last_apply_report(self) -> dict[str, Any] | None: ...
    def apply(self) -> StartableTask: ...
    def get_batch_of_changes(self, first_index: int) -> list[dict[str, Any]]: ...

@final
class KeyCursor:
    def next_keys(self) -> list[bytes]: ...
    def next_entries(self) -> list[_EntryFields]: ...

@final
class SnapshotReader:
    @property
    def is_closed(self) -> bool: ...
    def snapshot_properties(self) -> dict[str, Any]: ...
    def to_arrow_table(
        self, key_range: _KeyRange, *, revision: int | None, history: bool, keys_only: bool
    ) -> SnapshotTable: ...
    def close(self) -> None: ...
    def is_key_index_built(self) -> bool: ...
    def build_index_in_memory(self) -> StartableTask: ...
    def cluster_metadata_without_leases(self) -> dict[str, Any]: ...
    def contains_key(self, key: bytes, revision: int | None) -> bool: ...
    def count_live_keys(self, key_range: _KeyRange, *, revision: int | None) -> int: ...
    def get_key(self, key: bytes, revision: int | None) -> _EntryFields | None: ...
    def get_key_in_task(self, key: bytes, revision: int | None) -> StartableTask: ...
    def compute_hash_kv(self, *, revision: int | None, etcd_version: str | None) -> StartableTask: ...
    def read_key_history(self, key: bytes) -> StartableTask: ...
    def read_leases(self) -> StartableTask: ...
    def open_key_cursor(
        self, key_range: _KeyRange, *, revision: int | None, limit: int | None, keys_only: bool
    ) -> KeyCursor: ...
    def check_revision_is_readable(self, revision: int) -> None: ...
    def compute_size_in_use(self) -> StartableTask: ...
    def compute_key_and_version_stats(
        self,
        key_ranges: list[_KeyRange],
        *,
        revision: int | None,
        prefix_depth: int,
        top_count: int,
        max_revision_spans: int,
    ) -> StartableTask: ...

def add_drill_result(
    path: str,
    *,
    backup: str | None,
    revision: int | None,
    seconds: float,
    members: int,
    failure: str | None,
    warnings: list[str],
) -> StartableTask: ...
def back_up_cluster(
    path: str,
    *,
    access: ClusterAccess,
    stall_timeout: float,
    max_rate: int | None,
    kind: str | None,
    recipients: list[str],
    allow_other_cluster: bool,
) -> StartableTask: ...
def check_database_and_get_status(path: str, *, identities: Identities) -> StartableTask: ...
def compare_key_spaces(
    a: SnapshotReader | _PathTimeAndIdentities | ClusterAccess,
    b: SnapshotReader | _PathTimeAndIdentities | ClusterAccess,
    *,
    prefixes: list[bytes],
    revision_a: int | None,
    revision_b: int | None,
    with_values: bool,
    with_metadata: bool,
    ignore_rewritten: bool,
    max_differences: int,
) -> StartableTask: ...
def plan_and_optionally_put_back(
    snapshot: SnapshotReader | _PathTimeAndIdentities,
    *,
    access: ClusterAccess,
    prefixes: list[bytes],
    revision: int | None,
    delete_extra: bool,
    skip_hash_check: bool,
    apply_plan: bool,
) -> StartableTask: ...
def diagnose_cluster(
    *, access: ClusterAccess, expected_members: list[str], expect_flag: str, refuse_unknown_members: bool
) -> StartableTask: ...
def file_name_timestamp() -> str: ...
def find_backup(archive: str) -> StartableTask: ...
def find_lock_holder(data_dir: str, *, wal_dir: str | None) -> str | None: ...
def format_age(seconds: int) -> str: ...
def format_size(byte_count: int) -> str: ...
def inspect_member_dir(data_dir: str, *, wal_dir: str | None, check_pages: bool) -> StartableTask: ...
def clean_local_path(argument: str, path: str) -> str: ...
def clean_repository_path(path: str) -> str: ...
def resolve_path(path: str) -> str: ...
def is_object_url(text: str) -> bool: ...
def is_repository(path: str) -> bool: ...
def kind_of_extension(extension: str) -> str | None: ...
def list_repository(path: str, *, identities: Identities, read_all: bool) -> StartableTask: ...
def check_repository(
    path: str, *, identities: Identities, read_all: bool, max_age: int | None, max_drill_age: int | None
) -> StartableTask: ...
def plan_drill(
    path: str, *, at: int | None, revision: int | None, is_random: bool, identities: Identities
) -> StartableTask: ...
def make_snapshot(path: str, changes: list[tuple[bytes, bytes | None]]) -> int: ...
def report_result(url: str, *, failure: str | None) -> StartableTask: ...
def request_hash_kv(*, access: ClusterAccess, revision: int) -> StartableTask: ...
def request_member_list(*, access: ClusterAccess) -> StartableTask: ...
def open_snapshot(
    path: str, *, at_unix_seconds: int | None, revision: int | None, keep_history: bool, identities: Identities
) -> StartableTask: ...
def prune_backups(path: str, rules: dict[str, int], *, identities: Identities, dry_run: bool) -> StartableTask: ...
def read_identities(paths: list[str]) -> Identities: ...
def read_recipients(path: str) -> list[str]: ...
def read_small_file(path: str) -> tuple[bytes, int, tuple[int, int]]: ...
def record_changes_and_back_up(
    path: str,
    *,
    access: ClusterAccess,
    stall_timeout: float,
    max_rate: int | None,
    recipients: list[str],
    allow_other_cluster: bool,
    max_delay: float,
    backup_interval: float,
) -> StartableTask: ...
def replace_file(path: str, content: bytes, *, mode: int, owner: tuple[int, int] | None) -> None: ...
def restore_snapshot(path: str, options: dict[str, object], *, calls_hooks_around_move: bool) -> StartableTask: ...
def verify_snapshot(path: str, *, identities: Identities, skip_hash_check: bool) -> StartableTask: ...

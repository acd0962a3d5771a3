"""Reads the keys of an open snapshot at one revision."""

from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, ValuesView
from contextlib import closing
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Protocol, overload

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._base.output.frames import decode_key, import_pandas
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    Key,
    StrPath,
    check_integer,
    check_revision,
    encode_key,
    encode_prefixes,
    has_key_type,
    read_identities,
)
from dcos_etcd._calls.moments import Moment, Revision, Source, Time, choose_moment
from dcos_etcd._calls.origin import Origin
from dcos_etcd._calls.tasks import hide_frames, run_quietly, run_raw
from dcos_etcd._core import KubernetesDecoder, SnapshotReader
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError, KeyNotFoundError
from dcos_etcd.models import Entry, HashKv, SnapshotStats
lazy from dcos_etcd._calls.decoder import find_decoder
lazy from dcos_etcd.kubernetes import Cluster

if TYPE_CHECKING:
    from dcos_etcd._core_types import EntryFields


class ArrowStream(Protocol):
    """A table that can be read through Arrow's PyCapsule interface."""

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        """Return a stream of record batches."""


# The maximum number of parts in a prefix that `stats` tries if `depth` is not given.
_MAX_DEFAULT_DEPTH = 4
# The share of the bytes from which it divides a prefix.
_NEARLY_ALL = 0.95
# The number of keys that are never worth a temporary copy of an archive.
_FEW_READS = 1000


class SnapshotAtRevision(Mapping[bytes, Entry]):
    """The keys of a snapshot at one revision: a mapping from keys to entries, sorted by key.

    Keys can be `bytes`, `bytearray`, `memoryview` or `str`, which is encoded as UTF-8. Text that can't be encoded
    raises `InvalidArgumentError`, except in `key in view`, which is then false.

    Most methods need an index of all keys. The first call reads the whole file to build it, and all views of the
    snapshot share it. The index needs 20 bytes of memory for each version of a key, and for each key its length and 16
    bytes. In a backup of this package, the first 100 lookups of a single key need no index, and read only a few MiB.

    Several threads can use a view at the same time.
    """

    __slots__ = ("_at", "_chosen_revision", "_core", "_origin", "revision")

    def __init__(self, core: SnapshotReader, revision: int) -> None:
        """Use `Snapshot.at_revision` instead."""
        self._core = core
        self.revision: Final = revision
        """The revision at which the keys are read."""
        # The revision that was chosen in `open` or `at_revision`, or `None` for the newest revision.
        self._chosen_revision: int | None = revision
        # The time that was chosen in `open`, in seconds since 1970.
        self._at: int | None = None
        self._origin: Origin | None = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} at revision {self.revision}>"

    def __eq__(self, other: object) -> bool:
        """Return whether it is the same object. Use `compare` to compare the keys of two snapshots."""
        return self is other

    def __hash__(self) -> int:
        return object.__hash__(self)

    def _indexed(self) -> SnapshotReader:
        """Return the reader of the Rust core. The first call builds its index, which may take long."""
        if not self._core.has_index():
            run_raw(self._core.build_index())
        return self._core

    def _look_up(self, key: bytes) -> EntryFields | None:
        """Return the fields of the entry of a key. This may build the index, which may take long."""
        if self._core.has_index():
            return self._core.get_key(key, self.revision)
        return run_raw(self._core.get_key_task(key, self.revision))

    def _count(self, prefix: bytes | None = None) -> int:
        return self._indexed().count_keys(_encode_range(prefix), revision=self.revision)

    def _keys(self, prefix: bytes | None = None) -> Iterator[bytes]:
        """Return keys from the index. Unlike `range`, this does not read the file."""
        core = self._indexed()
        cursor = core.cursor(_encode_range(prefix), revision=self.revision, limit=None, keys_only=True)
        return _flatten(cursor.next_keys)

    def _newest_keys(self, prefix: bytes) -> set[bytes] | None:
        """Return keys of the newest data in the file or repository, or `None` if it can't be read."""
        if self._origin is None:
            return None
        try:
            with closing(self._origin.open_newest()) as core:
                return set(SnapshotAtRevision(core, core.properties()["revision"])._keys(prefix))
        except EtcdError, OSError:
            return None

    def _expect_reads(self, count: int) -> None:
        """Prepare for reading this many keys in many calls of `range`. This may extract an archive."""
        if count > _FEW_READS:
            run_raw(self._core.expect_reads(count))

    def __len__(self) -> int:
        return self._count()

    def __iter__(self) -> Iterator[bytes]:
        return self._keys()

    def __contains__(self, key: object) -> bool:
        if not has_key_type(key):
            return False
        try:
            key_bytes = encode_key("key", key)
        except InvalidArgumentError:
            # A string that can't be encoded as UTF-8 is never a key of a snapshot.
            return False
        if self._core.has_index():
            return self._core.contains_key(key_bytes, self.revision)
        return self._look_up(key_bytes) is not None

    @hide_frames
    def __getitem__(self, key: Key) -> Entry:
        """Return the entry of a key.

        Raises:
            KeyNotFoundError: The key does not exist at this revision.
        """
        found = self.get(key)
        if found is None:
            key_bytes = encode_key("key", key)
            raise KeyNotFoundError(
                f'key "{escape_bytes(key_bytes)}" does not exist at revision {self.revision}',
                key=key_bytes,
                revision=self.revision,
            )
        return found

    @overload
    def get(self, key: Key, default: None = None) -> Entry | None: ...
    @overload
    def get(self, key: Key, default: Entry) -> Entry: ...
    @overload
    def get[T](self, key: Key, default: T) -> Entry | T: ...
    def get(self, key: Key, default: object = None) -> object:
        """Return the entry of a key, or `default` if the key does not exist at this revision."""
        found = self._look_up(encode_key("key", key))
        return default if found is None else Entry._make(found)

    def items(self) -> ItemsView[bytes, Entry]:
        """Return the keys with their entries."""
        return _BatchedItemsView(self)

    def values(self) -> ValuesView[Entry]:
        """Return the entries."""
        return _BatchedValuesView(self)

    @hide_frames
    def range(
        self,
        *,
        prefix: Key | Iterable[Key] | None = None,
        start: Key | None = None,
        end: Key | None = None,
        revision: int | None = None,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[Entry]:
        """Return the same entries as etcd's Range request at the revision of this object, sorted by key.

        The entries are read while you iterate.

        Args:
            prefix: Return only keys that begin with this prefix, or with one of a list. It can't be combined with
                `start` and `end`.
            start: The first key. `None` starts at the first key of the snapshot.
            end: The end of the range (exclusive). `None`, or one NUL byte as in etcd, means that there is no end.
            revision: The revision to use instead of this object's revision. Unlike in etcd, 0 is not allowed.
            limit: The maximum number of entries. 0 and `None` return all.
            keys_only: Return entries without values. Their leases are included.
        """
        ranges, core = _encode_ranges(prefix, start, end), self._indexed()
        chosen = self.revision if revision is None else check_revision(revision)
        most = check_integer("limit", limit or 0) or None
        cursors = [core.cursor(one, revision=chosen, limit=most, keys_only=keys_only) for one in ranges]
        return map(Entry._make, islice(_flatten(*(one.next_entries for one in cursors)), most))

    def _list_sizes(
        self, prefixes: Iterable[bytes], limit: int | None
    ) -> Iterator[tuple[bytes, int, int, int, int, int]]:
        """Do the same as `range`, with the size of each value in its place. No value is copied."""
        ranges, core = _encode_ranges(prefixes, None, None), self._indexed()
        cursors = [core.cursor(one, revision=self.revision, limit=limit, keys_only=True) for one in ranges]
        return islice(_flatten(*(one.next_sizes for one in cursors)), limit)

    @hide_frames
    def history(self, key: Key) -> list[Entry]:
        """Return all versions of a key up to this revision, oldest first, including deletions.

        Versions that etcd has compacted are missing. This reads the whole file, unless the index already exists.
        """
        found = run_quietly(tuple[Entry, ...], self._core.history(encode_key("key", key)))
        return [entry for entry in found if entry.mod_revision <= self.revision]

    @hide_frames
    def hash_kv(self, revision: int | None = None, *, etcd_version: str | None = None) -> HashKv:
        """Compute the hash of the key space at the revision of this object, like `etcdctl endpoint hashkv --rev`.

        Args:
            revision: The revision to use instead of this object's revision.
            etcd_version: The etcd version whose hash is computed. Versions before 3.4.34 and 3.5.16 include a deletion
                at the last compacted revision, if a later version has kept it. Versions before 3.4.27 and 3.5.10 can't
                compute the hash at the last compacted revision. `None` computes the hash of all later versions.

        For the revision of a recent compaction, a server since 3.5.5 returns the hash that it stored during the
        compaction, until it restarts. That hash has the previous `compact_revision`, and in 3.5 another value. Compare
        hashes at a later revision.

        Raises:
            CompactedError: The given etcd version can't compute the hash at this revision.
        """
        wanted = self._chosen_revision if revision is None else check_revision(revision)
        return run_quietly(HashKv, self._core.hash_kv(revision=wanted, etcd_version=etcd_version))

    @hide_frames
    def stats(
        self,
        depth: int | None = None,
        *,
        prefix: Key | Iterable[Key] | None = None,
        start: Key | None = None,
        end: Key | None = None,
        top: int = 10,
        spans: int = 10,
    ) -> SnapshotStats:
        """Count keys, bytes and versions by prefix and by revision, and list the largest and the most rewritten keys.

        Args:
            depth: The number of parts in a prefix. Each part ends with a `/`. A `/` at the beginning of a key is not
                counted. By default, it is the lowest number with which no prefix has 95 % of the bytes, and at most 4.
            prefix: See `range`.
            start: See `range`.
            end: See `range`.
            top: The length of the lists of the largest and the most rewritten keys.
            spans: The maximum number of revision ranges.
        """
        bounds = _encode_ranges(prefix, start, end)

        def compute_stats(depth: int) -> SnapshotStats:
            core_task = self._core.stats(
                bounds,
                revision=self.revision,
                prefix_depth=check_integer("depth", depth),
                top_count=check_integer("top", top),
                max_revision_spans=check_integer("spans", spans),
            )
            return run_quietly(SnapshotStats, core_task)

        stats = compute_stats(1 if depth is None else depth)
        if depth is None:
            for next_depth in range(2, _MAX_DEFAULT_DEPTH + 1):
                if (largest := _find_dominant(stats)) is None:
                    break
                deeper = compute_stats(next_depth)
                if _find_dominant(deeper) == largest:
                    break  # its keys have no further parts
                stats = deeper
        return stats

    @hide_frames
    def to_arrow(
        self,
        *,
        prefix: Key | Iterable[Key] | None = None,
        start: Key | None = None,
        end: Key | None = None,
        history: bool = False,
        keys_only: bool = False,
    ) -> ArrowStream:
        """Return a table for pyarrow, pandas, polars or DuckDB, streamed through Arrow's PyCapsule interface.

        The columns are the fields of `Entry`. Keys and values are binary, so DuckDB needs `key::VARCHAR` for `LIKE`.
        The rows are sorted by the revision of their last change. A batch has at most 65536 rows and about 8 MiB. If
        the snapshot is corrupt, the library that reads the stream raises an exception.

        Args:
            prefix: See `range`.
            start: See `range`.
            end: See `range`.
            history: Return all versions up to this revision, with a column `deleted`. This does not need the index.
            keys_only: Leave out the column `value`.
        """
        bounds = _encode_ranges(prefix, start, end)
        core = self._core if history else self._indexed()
        return core.to_arrow(bounds, revision=self.revision, history=history, keys_only=keys_only)

    @hide_frames
    def to_pandas(
        self,
        *,
        prefix: Key | Iterable[Key] | None = None,
        start: Key | None = None,
        end: Key | None = None,
        revision: int | None = None,
        limit: int | None = None,
        keys_only: bool = False,
        history: bool = False,
    ) -> Any:  # noqa: ANN401 - pandas has no types
        """Return the keys as a `pandas.DataFrame`. The columns are the fields of `Entry`, and the `size` of the value.

        Keys that are valid UTF-8 are `str`, and other keys are `bytes`. Values are always `bytes`.

        Args:
            prefix: See `range`.
            start: See `range`.
            end: See `range`.
            revision: See `range`.
            limit: See `range`.
            keys_only: Leave out the column `value`.
            history: Return all versions up to this revision, oldest first, with a column `deleted`.

        Raises:
            MissingDependencyError: pandas is not installed.
        """
        pd = import_pandas()
        entries: Iterable[Entry]
        if history:
            entries = self._list_versions(_encode_ranges(prefix, start, end), revision, limit)
        else:
            entries = self.range(prefix=prefix, start=start, end=end, revision=revision, limit=limit)
        rows = (
            (decode_key(key), None if keys_only else value, *numbers, len(value)) for key, value, *numbers in entries
        )
        table = pd.DataFrame(rows, columns=[*Entry._fields, "size"])
        if history:
            table["deleted"] = table["version"] == 0
        return table.drop(columns="value") if keys_only else table

    def _list_versions(
        self, ranges: list[dict[str, bytes | None]], revision: int | None, limit: int | None
    ) -> list[Entry]:
        chosen = self.revision if revision is None else check_revision(revision)
        self._core.check_revision(chosen)
        most = check_integer("limit", limit or 0) or None
        found = (run_quietly(tuple[Entry, ...], self._core.versions(one, revision=chosen)) for one in ranges)
        return sorted((entry for part in found for entry in part), key=lambda entry: entry.mod_revision)[:most]

    @hide_frames
    def kubernetes(self, encryption_config: StrPath | None = None, *, etcd_prefix: Key | None = None) -> Cluster:
        """Return the Kubernetes objects at the revision of this object.

        Args:
            encryption_config: The file of the API server's `--encryption-provider-config`, if the backup does not
                include it.
            etcd_prefix: The API server's `--etcd-prefix`. It is needed only if the snapshot has several clusters.

        Raises:
            NoKubernetesDataError: The snapshot has no Kubernetes objects.
            InvalidArgumentError: The configuration is invalid, or one of several clusters must be chosen.
        """
        return Cluster(self, self._find_decoder(encryption_config), etcd_prefix)

    def _find_decoder(self, given: StrPath | None) -> KubernetesDecoder:
        if self._origin is None:
            return find_decoder(given)
        return find_decoder(given, [(self._origin.path, self._at, self.revision)], self._origin.identities)


def _find_dominant(stats: SnapshotStats) -> bytes | None:
    """Return the prefix that has nearly all bytes, if there is one."""
    sizes = {group.prefix: group.key_bytes + group.version_bytes for group in stats.prefixes}
    least = _NEARLY_ALL * sum(sizes.values())
    return next((prefix for prefix, size in sizes.items() if size >= least), None)


def core_snapshot(
    snapshot: StrPath | SnapshotAtRevision,
    at: Time,
    revision: Revision,
    identity: IdentityFiles | _core.Identities,
    suffix: str = "",
    *,
    only_reads: bool = False,
) -> tuple[SnapshotReader | tuple[Source, int | None, _core.Identities], Moment]:
    """Convert a snapshot argument for the Rust core, and choose its moment.

    An open snapshot becomes its core reader, and is read at its own revision by default. A path becomes the tuple
    (path, Unix time, private keys). In messages, `suffix` follows the names `at` and `revision`.
    """
    moment = choose_moment(at, revision, suffix, only_reads=only_reads)
    if not isinstance(snapshot, SnapshotAtRevision):
        return (moment.source(snapshot), moment.at, read_identities(identity)), moment
    if moment.at is not None or moment.backup:
        name, value = ("revision", '"latest"') if at is None else ("at", "the time")
        raise InvalidArgumentError(f"{name}{suffix}: the snapshot is already open; pass {value} to `open`")
    return snapshot._core, Moment(revision=moment.revision or snapshot.revision)


class _BatchedItemsView(ItemsView[bytes, Entry]):
    """The keys of a snapshot with their entries, read in batches. The default of `Mapping` would look up each key."""

    _mapping: SnapshotAtRevision

    def __iter__(self) -> Iterator[tuple[bytes, Entry]]:
        return ((entry.key, entry) for entry in self._mapping.range())


class _BatchedValuesView(ValuesView[Entry]):
    """The entries of a snapshot, read in batches."""

    _mapping: SnapshotAtRevision

    def __iter__(self) -> Iterator[Entry]:
        return self._mapping.range()


def _flatten[T](*readers: Callable[[], list[T]]) -> Iterator[T]:
    """Yield the items of all batches, one reader after the other.

    A signal handler can run during `read_next_batch` and call `next` on the same iterator. A generator then raises
    `ValueError`, but `itertools.chain` would lose items.
    """
    for read_next_batch in readers:
        while batch := read_next_batch():
            yield from batch


def _encode_range(
    prefix: Key | None = None, start: Key | None = None, end: Key | None = None
) -> dict[str, bytes | None]:
    given = {"prefix": prefix, "start": start, "end": end}
    return {name: None if text is None else encode_key(name, text) for name, text in given.items()}


def _encode_ranges(
    prefix: Key | Iterable[Key] | None, start: Key | None, end: Key | None
) -> list[dict[str, bytes | None]]:
    """Return a range for each prefix. They are sorted, and have no key in common."""
    return [_encode_range(one, start, end) for one in ([None] if prefix is None else encode_prefixes(prefix))]

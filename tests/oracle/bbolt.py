"""Reads and writes bbolt files in plain Python, independently of the Rust core.

The reader is small and slow. It reads all reachable pages, and fails if a page is not as bbolt writes it.
"""

from __future__ import annotations

import mmap
import struct
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Self

Buckets = dict[bytes, dict[bytes, bytes]]

PAGE_HEADER = struct.Struct("<QHHI")
META = struct.Struct("<IIIIQQQQQ")
LEAF_ELEMENT = struct.Struct("<IIII")
BRANCH_ELEMENT = struct.Struct("<IIQ")
BUCKET_HEADER = struct.Struct("<QQ")

BRANCH, LEAF, IS_META = 0x01, 0x02, 0x04
IS_BUCKET = 0x01
MAGIC, VERSION = 0xED0CDAED, 2
NO_FREELIST = (1 << 64) - 1
PAGE_SIZE = 4096


@dataclass(frozen=True)
class MetaPage:
    page_size: int
    root: int
    freelist: int
    high_water_mark: int
    txid: int


def fnv1a_hash(data: bytes) -> int:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value


class BboltFile:
    """An open bbolt file. `read_buckets` reads all its pages."""

    def __init__(self, path: Path) -> None:
        with path.open("rb") as file:
            self.data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        metas = [meta for meta in (self._read_meta(0), self._read_second_meta()) if meta]
        assert metas, f"{path}: no valid meta page"
        self.meta = max(metas, key=lambda meta: meta.txid)
        assert self.meta.high_water_mark * self.meta.page_size <= len(self.data), f"{path} is too short"
        self.leaves: dict[int, list[tuple[bytes, bytes, int]]] = {}
        """Entries of each leaf page that was read, by page number."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.data.close()

    def _read_second_meta(self) -> MetaPage | None:
        for shift in range(15):
            if (found := self._read_meta(1024 << shift)) and found.page_size == 1024 << shift:
                return found
        return None

    def _read_meta(self, offset: int) -> MetaPage | None:
        start = offset + PAGE_HEADER.size
        if start + META.size + 8 > len(self.data):
            return None
        raw = self.data[start : start + META.size]
        magic, version, page_size, _, root, _, freelist, mark, txid = META.unpack(raw)
        (checksum,) = struct.unpack_from("<Q", self.data, start + META.size)
        if magic != MAGIC or version != VERSION or checksum != fnv1a_hash(raw):
            return None
        return MetaPage(page_size, root, freelist, mark, txid)

    def read_buckets(self) -> Buckets:
        found: Buckets = {}
        for name, value, flags in self._read_subtree(self.meta.root):
            assert flags == IS_BUCKET, f"{name!r} in the root is not a bucket"
            root, _ = BUCKET_HEADER.unpack_from(value)
            entries = self._read_subtree(root) if root else self._read_leaf(memoryview(value), BUCKET_HEADER.size)
            found[name] = {}
            for key, entry, entry_flags in entries:
                assert entry_flags == 0, f"{name!r} contains a bucket"
                found[name][key] = entry
        return found

    def _read_subtree(self, page: int) -> list[tuple[bytes, bytes, int]]:
        assert 2 <= page < self.meta.high_water_mark, f"page {page} is out of bounds"
        start = page * self.meta.page_size
        number, flags, count, overflow = PAGE_HEADER.unpack_from(self.data, start)
        assert number == page, f"page {page} has the number {number}"
        view = memoryview(self.data)[start : start + (overflow + 1) * self.meta.page_size]
        if flags == LEAF:
            self.leaves[page] = self._read_leaf(view, 0)
            return self.leaves[page]
        assert flags == BRANCH, f"page {page} has flags {flags:#x}"
        entries: list[tuple[bytes, bytes, int]] = []
        for index in range(count):
            at = PAGE_HEADER.size + index * BRANCH_ELEMENT.size
            position, size, child = BRANCH_ELEMENT.unpack_from(view, at)
            below = self._read_subtree(child)
            assert bytes(view[at + position : at + position + size]) == below[0][0], (
                f"page {page}: wrong first key of page {child}"
            )
            entries += below
        return check_key_order(entries)

    def _read_leaf(self, view: memoryview, base: int) -> list[tuple[bytes, bytes, int]]:
        _, flags, count, _ = PAGE_HEADER.unpack_from(view, base)
        assert flags == LEAF, f"an inline page has flags {flags:#x}"
        entries = []
        for index in range(count):
            at = base + PAGE_HEADER.size + index * LEAF_ELEMENT.size
            element_flags, position, key_size, value_size = LEAF_ELEMENT.unpack_from(view, at)
            key = at + position
            value = key + key_size
            assert value + value_size <= len(view), "an element ends after its page"
            entries.append((bytes(view[key:value]), bytes(view[value : value + value_size]), element_flags))
        return check_key_order(entries)


def check_key_order(entries: list[tuple[bytes, bytes, int]]) -> list[tuple[bytes, bytes, int]]:
    """Returns the entries. Fails if their keys are not in ascending order."""
    assert all(a[0] < b[0] for a, b in pairwise(entries)), "keys are not in ascending order"
    return entries


def read_buckets(path: Path) -> Buckets:
    """Returns all buckets of a file with their keys and values."""
    with BboltFile(path) as database:
        return database.read_buckets()


def write_buckets(path: Path, buckets: Buckets) -> None:
    """Writes a small database. All entries are in the root page, which bbolt can read, but never writes."""
    root_entries = {name: BUCKET_HEADER.pack(0, 0) + encode_leaf(0, 0, entries) for name, entries in buckets.items()}
    root = encode_leaf(2, 0, root_entries, IS_BUCKET)
    overflow = (len(root) - 1) // PAGE_SIZE
    root = encode_leaf(2, overflow, root_entries, IS_BUCKET)
    pages = []
    for txid in (0, 1):
        meta = META.pack(MAGIC, VERSION, PAGE_SIZE, 0, 2, 0, NO_FREELIST, 3 + overflow, txid)
        pages.append(PAGE_HEADER.pack(txid, IS_META, 0, 0) + meta + struct.pack("<Q", fnv1a_hash(meta)))
    pages.append(root)
    path.write_bytes(b"".join(page.ljust(-(-len(page) // PAGE_SIZE) * PAGE_SIZE, b"\0") for page in pages))


def encode_leaf(number: int, overflow: int, entries: dict[bytes, bytes], flags: int = 0) -> bytes:
    """Encodes a leaf page, or an inline page with the number 0."""
    elements, data = b"", b""
    for index, (key, value) in enumerate(sorted(entries.items())):
        position = (len(entries) - index) * LEAF_ELEMENT.size + len(data)
        elements += LEAF_ELEMENT.pack(flags, position, len(key), len(value))
        data += key + value
    return PAGE_HEADER.pack(number, LEAF, len(entries), overflow) + elements + data


def damage_leaf(path: Path, key: bytes, damaged: Path) -> int:
    """Copies a database, and sets an invalid type in the leaf page with the newest version of an etcd key.

    Free pages may contain old copies of the same version, so only reachable pages are searched.

    Returns:
        The number of the damaged page.
    """
    record = b"\x0a" + bytes([len(key)]) + key  # an encoded mvccpb.KeyValue begins with the key
    with BboltFile(path) as database:
        database.read_buckets()
        _, page = max(
            (at, page)
            for page, entries in database.leaves.items()
            for at, value, _ in entries
            if value.startswith(record)
        )
        content = bytearray(database.data[:])
        struct.pack_into("<H", content, page * database.meta.page_size + 8, 0x77)
    damaged.write_bytes(content)
    return page


def parse_revision(key: bytes) -> int:
    """Returns the revision in an encoded etcd revision, such as `scheduledCompactRev` in the bucket `meta`."""
    (main,) = struct.unpack_from(">q", key)
    return int(main)

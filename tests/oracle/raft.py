"""Reads etcd's WAL and .snap files in plain Python, independently of the Rust core."""

from __future__ import annotations

import json
import struct
from dataclasses import dataclass
from pathlib import Path
from typing import Any

METADATA, ENTRY, STATE, CRC, SNAPSHOT = range(1, 6)

CRC32C_TABLE = []
for value in range(256):
    crc = value
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    CRC32C_TABLE.append(crc)


def crc32c(data: bytes, crc: int = 0) -> int:
    crc ^= 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ CRC32C_TABLE[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if byte < 0x80:
            return value, at


def parse_message(data: bytes) -> dict[int, list[int | bytes]]:
    """Parses a protobuf message without a schema. Returns the values of each field, by field number."""
    fields: dict[int, list[int | bytes]] = {}
    at = 0
    while at < len(data):
        tag, at = read_varint(data, at)
        found: int | bytes
        found, at = read_varint(data, at)
        if tag & 7 == 2:
            size = found
            found = data[at : at + size]
            assert len(found) == size, "a field ends after its message"
            at += size
        else:
            assert tag & 7 == 0, f"wire type {tag & 7}"
        fields.setdefault(tag >> 3, []).append(found)
    return fields


def get_int(fields: dict[int, list[int | bytes]], field: int) -> int:
    """Returns the value of an integer field, or 0 if the field is missing. etcd 3.7 omits zeros."""
    found = fields.get(field, [0])[-1]
    assert isinstance(found, int)
    return found


def get_bytes(fields: dict[int, list[int | bytes]], field: int) -> bytes:
    found = fields.get(field, [b""])[-1]
    assert isinstance(found, bytes)
    return found


@dataclass(frozen=True)
class ConfState:
    voters: tuple[int, ...]
    others: tuple[tuple[int, ...], ...]
    auto_leave: int

    @classmethod
    def parse(cls, raw: bytes) -> ConfState:
        fields = parse_message(raw)
        lists = [tuple(v for v in fields.get(field, []) if isinstance(v, int)) for field in (1, 2, 3, 4)]
        return cls(lists[0], tuple(lists[1:]), get_int(fields, 5))


def parse_record(kind: int, raw: bytes) -> dict[str, Any]:
    """Parses the data of a WAL record. Missing fields get their default values."""
    fields = parse_message(raw)
    if kind == METADATA:
        return {"node": get_int(fields, 1), "cluster": get_int(fields, 2)}
    if kind == STATE:
        return {"term": get_int(fields, 1), "vote": get_int(fields, 2), "commit": get_int(fields, 3)}
    if kind == SNAPSHOT:
        conf = ConfState.parse(get_bytes(fields, 3)) if 3 in fields else None
        return {"index": get_int(fields, 1), "term": get_int(fields, 2), "conf_state": conf}
    assert kind == ENTRY, f"record type {kind}"
    change = parse_message(get_bytes(fields, 4))
    assert get_int(fields, 1) == 1, "the entry is not a ConfChange"
    return {
        "term": get_int(fields, 2),
        "index": get_int(fields, 3),
        "change": (get_int(change, 1), get_int(change, 2), get_int(change, 3)),
        "member": json.loads(get_bytes(change, 4)),
    }


def read_wal(path: Path) -> list[tuple[int, dict[str, Any]]]:
    """Returns the type and the content of each record in a WAL segment, except CRC records. Checks all CRCs."""
    content = path.read_bytes()
    records = []
    at = chain = 0
    while at + 8 <= len(content):
        (word,) = struct.unpack_from("<Q", content, at)
        if word == 0:
            break
        length, padding = word & (1 << 56) - 1, (word >> 56) & 7
        assert (length + padding) % 8 == 0
        fields = parse_message(content[at + 8 : at + 8 + length])
        kind, crc = get_int(fields, 1), get_int(fields, 2)
        if kind == CRC:
            assert crc == chain
        else:
            chain = crc32c(get_bytes(fields, 3), chain)
            assert crc == chain, f"CRC at {at}"
            records.append((kind, parse_record(kind, get_bytes(fields, 3))))
        at += 8 + length + padding
    assert content.endswith(bytes(len(content) - at)), "bytes after the last record"
    return records


def read_snap(path: Path) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the v2 store and the metadata of a .snap file."""
    outer = parse_message(path.read_bytes())
    inner = get_bytes(outer, 2)
    assert get_int(outer, 1) == crc32c(inner)
    fields = parse_message(inner)
    metadata = parse_message(get_bytes(fields, 2))
    return json.loads(get_bytes(fields, 1)), {
        "conf_state": ConfState.parse(get_bytes(metadata, 1)),
        "index": get_int(metadata, 2),
        "term": get_int(metadata, 3),
    }


def remove_creation_order(store: dict[str, Any]) -> dict[str, Any]:
    """Removes everything from a v2 store that depends on the order in which its members were created.

    etcd 3.6 and later create the members in random order, and count one failed lookup.
    """
    store = json.loads(json.dumps(store))
    store["Stats"]["getsFail"] = 0
    members = store["Root"]["Children"]["0"]["Children"]["members"]
    for node in (members, *members["Children"].values()):
        node["CreatedIndex"] = node["ModifiedIndex"] = 0
        for child in (node["Children"] or {}).values():
            child["CreatedIndex"] = child["ModifiedIndex"] = 0
    queue = store["WatcherHub"]["EventHistory"]["Queue"]
    events = [event for event in queue["Events"] if event]
    for event in events:
        event["node"]["createdIndex"] = event["node"]["modifiedIndex"] = 0
    queue["Events"] = [*sorted(events, key=lambda event: str(event["node"]["key"])), len(queue["Events"])]
    return dict(store)

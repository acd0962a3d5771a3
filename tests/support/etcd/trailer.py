"""Helpers for the trailer of a snapshot: `etcdctl snapshot save` appends the SHA-256 of the database."""

from __future__ import annotations

import hashlib
from pathlib import Path

HASH_LEN = 32


def read_without_trailer(snapshot: Path) -> bytes:
    """Returns the database in a snapshot file."""
    return snapshot.read_bytes()[:-HASH_LEN]


def append_trailer(database: bytes | bytearray) -> bytes:
    """Returns a database with its SHA-256 appended."""
    return bytes(database) + hashlib.sha256(database).digest()

"""Tests of archives of format 1, which earlier releases wrote. They have no footer."""

from __future__ import annotations

import json
import struct
import subprocess
import tarfile
import zlib
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from trailer import HASH_LEN

BLOCK_LEN = 1 << 20

VALUE = bytes(range(256)) * 5000
"""A value that makes the snapshot longer than one block."""

GZIP_HEADER = bytes([0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 255])

SEEK_TABLE_START, SEEK_TABLE_END = 0x184D2A5E, 0x8F92EAB1
"""Magic numbers of the seekable format of zstd."""


def make_tar_entry(name: str, content: bytes) -> bytes:
    header = tarfile.TarInfo(name)
    header.size = len(content)
    return header.tobuf(tarfile.USTAR_FORMAT) + content + bytes(-len(content) % tarfile.BLOCKSIZE)


def make_last_block(snapshot: bytes, format_version: int, **block_table: list[int]) -> bytes:
    """Returns the manifest and the end of the tar archive."""
    member = {"id": "2", "name": "m1", "peer_urls": ["http://m1:2380"], "client_urls": [], "is_learner": False}
    manifest = {
        "format_version": format_version,
        "created_at": "2026-11-22T23:00:00Z",
        "tool": "dcos-etcd 0.1.0",
        "endpoint": "http://m1:2379",
        "cluster_id": "1",
        "member_id": "2",
        "etcd_version": "3.5.30",
        "storage_version": "",
        "revision": 2,
        "raft_term": 2,
        "raft_index": 5,
        "members": [member],
        "size": len(snapshot) - HASH_LEN,
        "sha256": snapshot[-HASH_LEN:].hex(),
        "blocks": {"size": BLOCK_LEN, **block_table},
    }
    return make_tar_entry("manifest.json", json.dumps(manifest).encode()) + bytes(2 * tarfile.BLOCKSIZE)


def split_into_blocks(snapshot: bytes) -> list[bytes]:
    entry = make_tar_entry("etcd_snapshot.db", snapshot)
    return [entry[start : start + BLOCK_LEN] for start in range(0, len(entry), BLOCK_LEN)]


def make_gzip_archive(snapshot: bytes, format_version: int) -> bytes:
    """Returns one gzip member with independent blocks. The manifest has their offsets and checksums."""
    blocks, compressor = split_into_blocks(snapshot), zlib.compressobj(wbits=-zlib.MAX_WBITS)
    archive, offsets = GZIP_HEADER, [len(GZIP_HEADER)]
    for block in blocks:
        archive += compressor.compress(block) + compressor.flush(zlib.Z_FULL_FLUSH)
        offsets.append(len(archive))
    last = make_last_block(snapshot, format_version, offsets=offsets, crc32=[*map(zlib.crc32, blocks)])
    tar = b"".join([*blocks, last])
    return archive + compressor.compress(last) + compressor.flush() + struct.pack("<II", zlib.crc32(tar), len(tar))


def make_zstd_archive(snapshot: bytes, format_version: int) -> bytes:
    """Returns one zstd frame for each block, followed by a seek table."""
    blocks = [*split_into_blocks(snapshot), make_last_block(snapshot, format_version)]
    frames = [subprocess.check_output(["zstd", f"--stream-size={len(block)}"], input=block) for block in blocks]
    table = b"".join(struct.pack("<II", len(frame), len(block)) for frame, block in zip(frames, blocks, strict=True))
    table += struct.pack("<IBI", len(frames), 0, SEEK_TABLE_END)
    return b"".join(frames) + struct.pack("<II", SEEK_TABLE_START, len(table)) + table


@pytest.mark.parametrize("suffix", [".tar.gz", ".tar.zst"])
def test_verifies_and_restores_format_1_without_a_warning(tmp_path: Path, suffix: str) -> None:
    make_archive = make_gzip_archive if suffix == ".tar.gz" else make_zstd_archive
    make_snapshot(tmp_path / "etcd.db", {"key": VALUE})
    snapshot = (tmp_path / "etcd.db").read_bytes()
    archive = tmp_path / f"etcd{suffix}"
    archive.write_bytes(make_archive(snapshot, format_version=1))

    verified = dcos_etcd.verify(archive)
    restored = dcos_etcd.restore(archive, data_dir=tmp_path / "data")

    assert verified.manifest
    assert verified.manifest.format_version == 1
    assert verified.warnings == restored.warnings == ()
    assert verified.sha256 == restored.sha256 == snapshot[-HASH_LEN:].hex()
    with pytest.warns(dcos_etcd.SnapshotWarning, match="copied to a temporary file"):
        opened = dcos_etcd.open(archive)
    with opened:
        assert opened["key"].value == VALUE

    # Only the version shows that the archive has not lost a footer.
    archive.write_bytes(make_archive(snapshot, format_version=2))
    [warning] = dcos_etcd.verify(archive).warnings
    assert warning.startswith("the end of the archive is damaged")

"""Forges archives with included files, as anybody can who has the public key."""

import hashlib
import io
import json
import tarfile
from pathlib import Path
from typing import Any

Entry = tuple[tarfile.TarInfo, bytes]


def make_entry(name: str, content: bytes = b"", **fields: object) -> Entry:
    header = tarfile.TarInfo(name)
    for field, value in {"size": len(content), **fields}.items():
        setattr(header, field, value)
    return header, content


def pack(entries: list[Entry]) -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for header, content in entries:
            tar.addfile(header, io.BytesIO(content))
    return out.getvalue()


def add_files(archive: Path, listed: list[Entry], inner_tar: bytes | None = None) -> bytes:
    """Return `archive` without compression, with a manifest that has the right hashes of `listed`."""
    with tarfile.open(archive) as tar:
        parts = {header.name: file.read() for header in tar if (file := tar.extractfile(header))}
    saved = [
        {"path": f"/{one.name}", "mode": one.mode, "size": one.size, "sha256": hashlib.sha256(content).hexdigest()}
        for one, content in listed
    ]
    fields: dict[str, Any] = {
        "included": {"count": len(saved), "complete": True},
        "files": {"saved": saved, "missed": []},
    }
    parts["manifest.json"] = json.dumps(fields | json.loads(parts["manifest.json"])).encode()
    parts["included_files.tar"] = pack(listed) if inner_tar is None else inner_tar
    return pack([make_entry(name, content) for name, content in parts.items()])

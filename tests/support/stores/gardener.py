"""Writes the files of Gardener's etcd-backup-restore for a real cluster, with the times of a made-up clock."""

from __future__ import annotations

import gzip
import hashlib
import json
import zlib
from contextlib import closing
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

from dcos_etcd.models import Entry
from dcos_etcd.testing import Cluster
from support.etcd.gateway import connect, encode_base64, open_connection


def compress_lzw(data: bytes) -> bytes:
    """Writes each byte as a code of 9 bits. A clear code every 250 bytes keeps the codes this short."""
    codes = [code for start in range(0, len(data), 250) for code in (256, *data[start : start + 250])] + [257]
    groups = (codes[start : start + 8] for start in range(0, len(codes), 8))
    numbers = (sum(code << 9 * place for place, code in enumerate(group)) for group in groups)
    return b"".join(number.to_bytes(9, "little") for number in numbers)[: (9 * len(codes) + 7) // 8]


COMPRESSORS: dict[str, Any] = {"": bytes, ".gz": gzip.compress, ".zlib": zlib.compress, ".Z": compress_lzw}


def time_of(revision: int, delay: int = 0) -> datetime:
    """Returns the time at which a revision is received. There is one every 10 seconds."""
    return datetime.fromtimestamp(1_700_000_000 + 10 * revision + delay, timezone(timedelta(hours=2)))


class History:
    """The snapshots, the events and the keys of a cluster, by revision.

    Args:
        cluster: A running cluster.
        directory: A new directory for the snapshots.
        delay: Seconds that are added to all times.
    """

    def __init__(self, cluster: Cluster, directory: Path, delay: int = 0) -> None:
        self.cluster, self.directory, self.delay = cluster, directory, delay
        self.snapshots: dict[int, Path] = {}
        self.events: dict[int, list[dict[str, Any]]] = {}
        self.keys: dict[int, dict[bytes, Entry]] = {}
        directory.mkdir()

    def take_snapshot(self) -> None:
        revision = connect(self.cluster).read_revision()
        self.snapshots[revision] = self.directory / f"{revision}.db"
        self.cluster.etcdctl("snapshot", "save", str(self.snapshots[revision]))

    def read_events(self, first: int) -> None:
        """Watches all keys from a revision to the current one."""
        gateway, everything = connect(self.cluster), encode_base64(b"\0")
        last = gateway.read_revision()
        request = {"create_request": {"key": everything, "range_end": everything, "start_revision": first}}
        with closing(open_connection(self.cluster.endpoints[0])) as connection:
            connection.request("POST", "/v3/watch", json.dumps(request))
            with connection.getresponse() as response:
                while last not in self.events:
                    for event in json.loads(response.readline())["result"].get("events", []):
                        kv = {
                            name: text if name in ("key", "value") else int(text) for name, text in event["kv"].items()
                        }
                        kind = {"type": 1} if event.get("type") == "DELETE" else {}
                        self.events.setdefault(kv["mod_revision"], []).append({**kind, "kv": kv})
        self.keys = {revision: gateway.read_keys(revision) for revision in range(first - 1, last + 1)}

    def write(self, directory: Path, *files: int | tuple[int, int], suffix: str = ".gz") -> None:
        """Writes a `Full` for each revision, and an `Incr` for each pair of a first and a last revision."""
        for file in files:
            if isinstance(file, int):
                self.write_full(directory, file, suffix=suffix)
            else:
                self.write_incr(directory, *file, suffix=suffix)

    def write_full(
        self, directory: Path, revision: int, named: int = 0, written: datetime | None = None, suffix: str = ".gz"
    ) -> None:
        written = written or time_of(named or revision, self.delay + 5)
        store_full(directory, named or revision, written, self.snapshots[revision].read_bytes(), suffix)

    def write_incr(
        self, directory: Path, first: int, last: int, written: datetime | None = None, suffix: str = ".gz"
    ) -> None:
        events = [
            (event, time_of(revision, self.delay))
            for revision in range(first, last + 1)
            for event in self.events[revision]
        ]
        store_events(directory, events, written or time_of(last, self.delay + 3), suffix)


def store_full(directory: Path, revision: int, written: datetime, snapshot: bytes, suffix: str = "") -> None:
    _store(directory / f"Full-{0:08}-{revision:08}", written, suffix, snapshot)


def store_events(
    directory: Path, events: list[tuple[dict[str, Any], datetime]], written: datetime, suffix: str = ""
) -> None:
    """Writes an `Incr` with these events of etcd, each with the time at which it was received."""
    first, last = (event["kv"]["mod_revision"] for event, _ in (events[0], events[-1]))
    items = [{"etcdEvent": event, "time": time.isoformat()} for event, time in events]
    text = json.dumps(items, separators=(",", ":")).encode()
    _store(directory / f"Incr-{first:08}-{last:08}", written, suffix, text + hashlib.sha256(text).digest())


def _store(start: Path, written: datetime, suffix: str, content: bytes) -> None:
    start.parent.mkdir(parents=True, exist_ok=True)
    Path(f"{start}-{written.timestamp():.0f}{suffix}").write_bytes(COMPRESSORS[suffix.removesuffix(".final")](content))

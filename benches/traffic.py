"""Counts the bytes that `record` writes and the requests that `prune` sends, for `make bench NAME=change_log`."""

from __future__ import annotations

import itertools
import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from put_revisions import ObjectsToPut, PutConnection
from runner import OURS, MeasurementError, create_clean_environment
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.fake_backups import format_time
from support.stores.object_stores import BUCKET, run_minio

if TYPE_CHECKING:
    from pathlib import Path

PUTS_PER_FILE = 15
"""Ten puts per second, for the default `--max-delay` of 1.5 seconds."""

SHORT_DELAY = "--max-delay=15ms"
"""The flag with which a recorder writes the files of an hour in about a minute."""

MAX_SAVE_TIME = 60.0
"""Seconds until the recorder must have saved a put."""

PRUNED_BACKUPS, PRUNED_CHANGE_FILES = 500, 9000
"""With their manifests, these are 10,000 files."""


class Uploads(NamedTuple):
    """The bytes per revision that a recorder has written, and the bytes that stay after it has merged its files."""

    written: float
    kept: float


def count_uploads(url: str, repository: Path, objects: ObjectsToPut) -> Uploads:
    """Feed the recorder of `repository`, which runs with `SHORT_DELAY`, until its first merged file is full."""
    connection, puts = PutConnection(url), objects.generate_endless_put_requests()
    sizes: dict[tuple[int, int], int] = {}
    merged: list[tuple[int, int]] = []
    with connection.socket:
        while len({first for first, _ in merged}) < 2:
            for _ in range(100):
                fill_file(connection, list(itertools.islice(puts, PUTS_PER_FILE)), repository / "changes")
            # The sizes are collected on the way, because the recorder deletes replaced files after ten minutes.
            for path in repository.glob("changes/*.zst"):
                first, last = map(int, re.findall(r"r(\d+)", path.name))
                if (first, last) not in sizes:
                    sizes[first, last] = path.stat().st_size
            # A merged file begins with the same revision as a shorter file.
            merged = [longer for shorter, longer in itertools.pairwise(sorted(sizes)) if shorter[0] == longer[0]]
    first, last = max(span for span in merged if span[0] == merged[0][0])
    written = sum(size for (_, end), size in sizes.items() if end <= last)
    return Uploads(written / (last - first + 1), sizes[first, last] / (last - first + 1))


def fill_file(connection: PutConnection, puts: list[bytes], changes: Path) -> None:
    """Send puts, and wait until the recorder writes to the directory `changes`.

    Raises:
        MeasurementError: The recorder writes nothing.
    """
    changes.mkdir(exist_ok=True)
    modified, deadline = changes.stat().st_mtime_ns, time.monotonic() + MAX_SAVE_TIME
    connection.socket.sendall(b"".join(map(connection.encode_next_put, puts)))
    while connection.ended < connection.sent:
        connection.receive_next_answers()
    while changes.stat().st_mtime_ns == modified:
        if time.monotonic() > deadline:
            raise MeasurementError("the recorder has not saved the changes")
        time.sleep(0.003)


def create_old_files() -> dict[str, bytes]:
    """Return stand-ins for the backups and the encrypted changes of last month. `prune` does not open them."""
    start = datetime.now(UTC) - timedelta(days=30)
    files: dict[str, bytes] = {}
    for number in range(0, PRUNED_CHANGE_FILES, PRUNED_CHANGE_FILES // PRUNED_BACKUPS):
        name = f"snapshots/{format_time(start + timedelta(seconds=number))}-r{number + 2}-4f2a9c"
        files |= {f"{name}.tar.zst": bytes(500), f"{name}.json": json.dumps({"archive_size": 500}).encode()}
    for number in range(PRUNED_CHANGE_FILES):
        stamp, revision = format_time(start + timedelta(seconds=number)), number + 2
        files[f"changes/{stamp}-{stamp}.r{revision}-r{revision}.{number:016x}-{number + 1:016x}.zst.age"] = bytes(500)
    return files


def count_prune_requests(url: str, directory: Path) -> int:
    """Return the number of all requests with which `prune` deletes the old files in MinIO.

    It keeps a backup of the server at `url`, whose revision must be far above `PRUNED_CHANGE_FILES`.

    Raises:
        MeasurementError: `prune` has kept other files.
    """
    directory.mkdir()
    requests: list[str] = []
    with run_minio(directory) as store, FaultyHttpProxy(store.endpoint, requests.append) as proxy:
        client, repository, files = store.connect(), f"{store.url}/etcd/", create_old_files()
        environment = create_clean_environment() | store.environment
        subprocess.run(
            [OURS, "backup", repository, "--endpoints", url], env=environment, check=True, stdout=subprocess.DEVNULL
        )
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda name: client.put_object(Bucket=BUCKET, Key=f"etcd/{name}", Body=files[name]), files))
        environment["AWS_ENDPOINT_URL"] = proxy.url
        subprocess.run(
            [OURS, "prune", repository, "--keep-last=1", "--keep-within=0", "--yes"],
            env=environment,
            check=True,
            stdout=subprocess.DEVNULL,
        )
        if client.list_objects_v2(Bucket=BUCKET)["KeyCount"] != 2:
            raise MeasurementError("prune has not left exactly one archive and its manifest")
    return len(requests)

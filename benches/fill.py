"""Creates the database of the benchmarks, and servers that contain it.

The database is like that of a cluster that has run for months: a real etcd has overwritten its keys and compacted the
old versions many times, without a defragmentation. So its pages are partly empty, and are not in the order of their
entries. A freshly filled database would hide slow reads of scattered pages.
"""

from __future__ import annotations

import itertools
import random
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.gateway import connect, put_op

if TYPE_CHECKING:
    from collections.abc import Generator

ETCD_RELEASE = "3.5"

SERVER_FLAGS = ["--quota-backend-bytes=17179869184", "--snapshot-count=1000"]
"""Flags that a server needs for this amount of data."""

KEYS = 500_000

COMPACTIONS = 16
"""Number of times that a tenth of the keys is overwritten, and the old versions are compacted."""

PUTS_PER_TRANSACTION = 50

SHORTEST, USUAL, LONGEST = 200, 850, 3072
"""Minimum, most frequent and maximum size of a value in bytes."""

WORDS = (  # noqa: SIM905 - one word per line would be too long
    "active agent allocated attributes capacity checkpoint cluster constraint container cpus created deployment disk "
    "endpoint environment executor failed framework gateway gpus group health healthy hostname image instances killed "
    "labels latest lost marathon master memory mesos mounts network node offered overlay owner partition pending port "
    "principal private public quota region replica reserved resources role running scheduler secret service staging "
    "state status subnet task timeout token unreachable updated volume weight zone"
).split()


def create_json_document(number: int) -> bytes:
    """Return a value. The same number always gives the same bytes."""
    random_numbers = random.Random(number)  # noqa: S311 - the numbers must be repeatable
    fields = [f'{{"id":"{random_numbers.getrandbits(128):032x}","version":{number}']
    length = len(fields[0]) + 1
    wanted = random_numbers.triangular(SHORTEST, LONGEST, USUAL)
    while length < wanted:
        name, first, second = random_numbers.choices(WORDS, k=3)
        field = f',"{name}":{{"{first}":"{second}","digest":"{random_numbers.getrandbits(384):096x}"}}'
        fields.append(field)
        length += len(field)
    return "".join([*fields, "}"]).encode()


def key_name(number: int) -> str:
    """Return the name of a key of the database."""
    return f"/dcos/state/{number:08d}"


def write_aged_database(path: Path, keys: int) -> None:
    """Fill a server with `keys` JSON documents of 0.2 to 3 KiB, let it age, and save its snapshot as `path`."""
    dice = random.Random(1)  # noqa: S311 - the data must be repeatable
    values = map(create_json_document, itertools.count())
    with run_server(path.parent) as cluster:
        gateway = connect(cluster)
        gateway.connection.timeout = None  # a compaction takes as long as the disk needs
        for count in [keys, *[keys // 10] * COMPACTIONS]:
            numbers = dice.sample(range(keys), count)
            for first in range(0, count, PUTS_PER_TRANSACTION):
                batch = numbers[first : first + PUTS_PER_TRANSACTION]
                gateway.transact([put_op(key_name(number).encode(), next(values)) for number in batch])
            gateway.compact(gateway.read_revision())
        cluster.etcdctl("snapshot", "save", "--command-timeout=1h", str(path))


@contextmanager
def stopped_server(directory: Path) -> Generator[Cluster]:
    """Create a cluster of one member in a temporary directory below `directory`, without starting it."""
    with (
        tempfile.TemporaryDirectory(dir=directory) as data,
        closing(Cluster(1, ETCD_RELEASE, directory=Path(data), extra_args=SERVER_FLAGS)) as cluster,
    ):
        yield cluster


@contextmanager
def run_server(directory: Path, snapshot: Path | None = None) -> Generator[Cluster]:
    """Run a server that is empty, or has the data of `snapshot`. A restore keeps the order of the pages."""
    with stopped_server(directory) as cluster:
        if snapshot:
            dcos_etcd.restore(snapshot, **cluster.members[0].restore_arguments)
        cluster.start()
        yield cluster

"""Measures `dcos-etcdctl objects` on backups of two sizes: `make bench NAME=kubernetes_objects`.

The objects are copies of those in the stored test cluster, with other names. Seven of ten are pods. They are written in
a random order, so the objects of a namespace are spread over the whole file, as in an old cluster.
"""

from __future__ import annotations

import random
import re
import uuid
from functools import partial
from itertools import cycle, islice
from typing import TYPE_CHECKING

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from fill import run_server
from report import format_mib, format_table
from runner import HERE, OURS, create_parser, open_benchmark, print_progress

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

STORED = HERE.parent / "tests" / "kubernetes" / "stored" / "repository"

PODS, OTHERS = 140, 60
"""The objects in each namespace."""

COMMANDS = {
    "`stats`, for comparison": ["stats"],
    "the kinds": ["objects"],
    "one namespace": ["objects", "-n", "n001"],
    "one namespace, `-w yaml`": ["objects", "-n", "n001", "-w", "yaml"],
    "`-A`": ["objects", "-A"],
    "`-A -w json`": ["objects", "-A", "-w", "json"],
    "`-A -w yaml`": ["objects", "-A", "-w", "yaml"],
    "`-A -w yaml --show-managed-fields`": ["objects", "-A", "-w", "yaml", "--show-managed-fields"],
}


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    parser.set_defaults(keys=100_000)
    with open_benchmark(parser, gib=15) as bench:
        counts = (bench.options.keys // 10, bench.options.keys)
        backups = {count: write_backup(bench.directory / str(count), count) for count in counts}
        bench.repeat(
            [
                partial(bench.measure, f"{title}, {count}", [OURS, command, backups[count], *flags])
                for title, (command, *flags) in COMMANDS.items()
                for count in counts
            ]
        )
        rows = []
        for title in COMMANDS:
            small, large = (bench[f"{title}, {count}"] for count in counts)
            times = (f"{small.wall:.2f}", f"{large.wall:.2f}", f"{large.wall / small.wall:.1f}")
            rows.append([title, *times, format_mib(small.peak), format_mib(large.peak)])
        seconds, memory = ([f"{count:,} objects, {unit}" for count in counts] for unit in ("seconds", "MiB"))
        print(format_table(["command", *seconds, "ratio", *memory], rows))


def write_backup(directory: Path, count: int) -> Path:
    """Let an etcd serve `count` objects, and return its backup."""
    directory.mkdir()
    database, backup = directory / "objects.db", directory / "etcd.tar.zst"
    dice = random.Random(count)  # noqa: S311 - the data must be repeatable
    objects = list(islice(copy_objects(dice), count))
    dice.shuffle(objects)
    print_progress(f"{count} objects have {sum(len(value) for _, value in objects) // count} bytes on average")
    make_snapshot(database, dict(objects))
    with run_server(directory, database) as cluster:
        dcos_etcd.backup(backup, **cluster.access)
    database.unlink()
    return backup


def copy_objects(dice: random.Random) -> Iterator[tuple[bytes, bytes]]:
    """Yield keys and values. A new name has the length of the old one, so that the protobuf stays valid."""
    with dcos_etcd.open(STORED, at="now") as snapshot:
        namespace = snapshot["/registry/namespaces/shop"]
        shop = [one for one in snapshot.values() if b"/shop/" in one.key and one.value.startswith(b"k8s\0")]
    pods = [one for one in shop if one.key.startswith(b"/registry/pods/shop/web-")]
    others = cycle(one for one in shop if not one.key.startswith(b"/registry/pods/"))
    for number in range(16**3):
        name = b"n%03x" % number
        yield namespace.key.replace(b"shop", name), namespace.value.replace(b"shop", name)
        copies = {}
        for position, entry in enumerate([*islice(cycle(pods), PODS), *islice(others, OTHERS - 1)]):
            folder, _, old = entry.key.rpartition(b"/")
            new = old[:-2] + b"%02x" % position
            value = entry.value.replace(b"\n%c%s" % (len(old), old), b"\n%c%s" % (len(new), new), 1)
            uid = str(uuid.UUID(int=dice.getrandbits(128))).encode()
            value = re.sub(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", uid, value, count=1)
            copies[b"%s/%s" % (folder.replace(b"/shop", b"/" + name), new)] = value.replace(b"shop", name)
        yield from copies.items()


if __name__ == "__main__":
    main()

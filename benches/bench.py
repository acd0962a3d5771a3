"""Compares backups and restores with those of other programs: `make bench`.

Progress goes to stderr, and Markdown tables go to stdout.
"""

from __future__ import annotations

import http.client
import os
import sys
import time
from functools import partial
from typing import TYPE_CHECKING

from cost import PutLatencies
from dcos_etcd.testing import EtcdBinaries, make_snapshot
from fill import ETCD_RELEASE, key_name, run_server, stopped_server
from report import Run, Step, combine_steps, format_comparisons, format_mib, format_steps
from runner import OURS, Benchmark, MeasurementError, create_parser, open_benchmark
from support.etcd.gateway import connect

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from dcos_etcd.testing import Cluster

DCOS_RELEASE = "3.4"
"""Release of the `etcdctl` that restores in the steps of DC/OS."""

PRODUCTION_FLAGS = ["--unsafe-no-fsync=false", "--heartbeat-interval=100", "--election-timeout=1000"]
"""Defaults of etcd that test servers change."""

MAX_RATE = "100MiB"
"""Limit of the slowed backup. It is less than half of the normal speed."""

MAX_START_SECONDS = 300

START_UP_RUNS = 5
"""Runs per round of the programs that take only milliseconds."""

PACK = """
import sys, tarfile
with tarfile.open(sys.argv[2], "x:gz") as archive:
    archive.add(sys.argv[1], arcname="etcd_snapshot.db")
"""

UNPACK = """
import sys, tarfile
with tarfile.open(sys.argv[1], "r:gz") as archive:
    archive.extractall(sys.argv[2], **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
"""

SAVE, RESTORE, STATUS = "`etcdctl snapshot save`", "`etcdutl snapshot restore`", "`etcdutl snapshot status`"
COPY = "`cp`, `sync`"
TINY = " of a tiny file"
IMPORTS = "Python with six standard modules"


class Files:
    """The backups of the database that the programs write and read."""

    def __init__(self, directory: Path) -> None:
        self.ours = {kind: directory / f"ours{kind}" for kind in (".tar.zst", ".tar.gz", ".db")}
        self.db = directory / "saved.db"
        self.db_zst = directory / "saved.db.zst"
        self.dcos = directory / "dcos.tar.gz"


def find_etcdutl() -> str | Path:
    """Return the `etcdutl` to compare with."""
    return EtcdBinaries.find(ETCD_RELEASE).etcdutl or "etcdutl"


def measure_backups(bench: Benchmark, files: Files, cluster: Cluster) -> None:
    """Measure each way to take a backup."""
    endpoints = f"--endpoints={cluster.endpoints[0]}"

    def back_up_with_other_programs() -> None:
        bench.measure(SAVE, [cluster.binaries.etcdctl, endpoints, "snapshot", "save", files.db], files.db)
        bench.measure("`zstd`", ["zstd", "-1", "-T0", files.db, "-o", files.db_zst], files.db_zst)
        bench.measure("pack with `tarfile`", [sys.executable, "-c", PACK, files.db, files.dcos], files.dcos)

    ours = [
        partial(bench.measure, f"`backup` to `{kind}`", [OURS, "backup", path, endpoints], path)
        for kind, path in files.ours.items()
    ]
    bench.repeat([back_up_with_other_programs, *ours])


def measure_puts(bench: Benchmark, cluster: Cluster) -> str:
    """Return a table of the latency of puts during backups. The times of these backups are in no other table."""
    [url] = cluster.endpoints
    loaded, latencies = Benchmark(bench.directory, bench.options), PutLatencies(url)
    db, archive = bench.directory / "loaded.db", bench.directory / "loaded.tar.zst"
    backup: list[str | Path] = [OURS, "backup", archive, f"--endpoints={url}"]
    commands: list[tuple[str, list[str | Path], Path]] = [
        (SAVE, [cluster.binaries.etcdctl, f"--endpoints={url}", "snapshot", "save", db], db),
        ("`backup` to `.tar.zst`", backup, archive),
        (f"`backup --max-rate {MAX_RATE}`", [*backup, "--max-rate", MAX_RATE], archive),
    ]

    def measure_during(title: str, command: list[str | Path], created: Path) -> None:
        latencies.measure_during(title, lambda: loaded.measure(title, command, created))
        # Deleting a large file delays the puts too, so it must not be a part of the next measurement.
        created.unlink()
        os.sync()

    works = [partial(measure_during, *command) for command in commands]
    bench.repeat([partial(latencies.measure_during, "nothing"), *works])
    return latencies.report()


def measure_restore(bench: Benchmark, title: str, command: Sequence[str | Path], *, start: bool = False) -> None:
    """Measure a restore of one member. With `start`, also measure how long etcd then needs to answer a read."""
    with stopped_server(bench.directory) as cluster:
        [member] = cluster.members
        bench.measure(title, [*command, *member.restore_flags], member.data_dir)
        if start:
            cluster.extra_args += PRODUCTION_FLAGS
            started = time.perf_counter()
            member.start(wait=False)
            while not answers_read(cluster):
                if not member.running or time.perf_counter() - started > MAX_START_SECONDS:
                    raise MeasurementError(f"etcd does not answer after {title}: {member.log_tail()}")
                time.sleep(0.01)
            bench.record(f"start of etcd after {title}", Run(time.perf_counter() - started))


def answers_read(cluster: Cluster) -> bool:
    """Return whether a linearizable read returns a key of the database."""
    try:
        return bool(connect(cluster).range(key_name(0).encode()))
    except OSError, http.client.HTTPException:
        return False


def measure_restores(bench: Benchmark, files: Files) -> None:
    """Measure each way to restore and to check a backup."""
    etcdutl, etcdctl = find_etcdutl(), EtcdBinaries.find(DCOS_RELEASE).etcdctl
    copy, unpacked = bench.directory / "copy.db", bench.directory / "unpacked"
    measure, restore, archive = bench.measure, partial(measure_restore, bench), files.ours[".tar.zst"]
    works = [
        partial(restore, "`restore` of `.tar.zst`", [OURS, "restore", archive], start=True),
        partial(measure, COPY, ["sh", "-c", 'cp "$1" "$2" && sync "$2"', "sh", files.db, copy], copy),
        partial(restore, "`restore` of `.db`", [OURS, "restore", files.db]),
        partial(measure, "`zstd -d`", ["zstd", "-d", files.db_zst, "-o", copy], copy),
        partial(restore, RESTORE, [etcdutl, "snapshot", "restore", files.db], start=True),
        partial(restore, "`restore` of `.tar.gz`", [OURS, "restore", files.ours[".tar.gz"]]),
        partial(restore, "`restore` of a DC/OS backup", [OURS, "restore", files.dcos]),
        partial(measure, "unpack with `tarfile`", [sys.executable, "-c", UNPACK, files.dcos, unpacked], unpacked),
        partial(restore, "`etcdctl snapshot restore`", [etcdctl, "snapshot", "restore", files.db]),
        partial(measure, "`verify` of `.tar.zst`", [OURS, "verify", archive]),
        partial(measure, "`status` of `.db`", [OURS, "status", files.db]),
        partial(measure, STATUS, [etcdutl, "snapshot", "status", files.db]),
    ]
    bench.repeat(works)


def measure_start_up(bench: Benchmark) -> None:
    """Measure a real command that has almost nothing to do."""
    tiny = bench.directory / "tiny.db"
    make_snapshot(tiny, {"key": "value"})
    works = [
        partial(bench.measure, "`status`" + TINY, [OURS, "status", tiny]),
        partial(bench.measure, STATUS + TINY, [find_etcdutl(), "snapshot", "status", tiny]),
        partial(
            bench.measure,
            IMPORTS,
            [sys.executable, "-c", "import argparse, dataclasses, json, logging, pathlib, typing"],
        ),
    ]
    bench.repeat(works * START_UP_RUNS)


def list_comparisons(bench: Benchmark) -> list[tuple[Step, Step]]:
    """Return the rows of the main table."""

    def chain(title: str, *steps: str) -> Step:
        return combine_steps(title, *(bench[step] for step in steps))

    backup, archive, db = bench["`backup` to `.tar.zst`"], bench["`restore` of `.tar.zst`"], bench["`restore` of `.db`"]
    dcos_backup = chain("DC/OS steps", SAVE, "pack with `tarfile`")
    dcos_restore = chain("DC/OS steps", "unpack with `tarfile`", "`etcdctl snapshot restore`")
    return [
        (bench["`backup` to `.db`"], bench[SAVE]),
        (backup, bench[SAVE]),
        (backup, chain(f"{SAVE}, `snapshot status`, `zstd`", SAVE, STATUS, "`zstd`")),
        (backup, dcos_backup),
        (bench["`backup` to `.tar.gz`"], dcos_backup),
        (archive, chain(f"`zstd -d`, {RESTORE}", "`zstd -d`", RESTORE)),
        (archive, dcos_restore),
        (archive, bench[COPY]),
        (db, bench[RESTORE]),
        (db, bench[COPY]),
        (bench["`restore` of `.tar.gz`"], dcos_restore),
        (bench["`restore` of a DC/OS backup"], dcos_restore),
        (
            chain(f"{archive.title}, until etcd answers", archive.title, f"start of etcd after {archive.title}"),
            chain("`zstd -d`, `etcdutl`, until etcd answers", "`zstd -d`", RESTORE, f"start of etcd after {RESTORE}"),
        ),
        (bench["`verify` of `.tar.zst`"], chain(f"`zstd -d`, {STATUS}", "`zstd -d`", STATUS)),
        (bench["`status` of `.db`"], bench[STATUS]),
        (bench["`status`" + TINY], Step(STATUS, bench[STATUS + TINY].runs)),
        (bench["`status`" + TINY], bench[IMPORTS]),
    ]


def main() -> None:
    """Run the measurements and print the tables."""
    with open_benchmark(create_parser(__doc__), gib=12) as bench:
        files = Files(bench.directory)
        with run_server(bench.directory, bench.database()) as cluster:
            measure_backups(bench, files, cluster)
            cluster.extra_args += PRODUCTION_FLAGS
            cluster.restart()
            latencies = measure_puts(bench, cluster)
        measure_restores(bench, files)
        measure_start_up(bench)
        print(f"database of {format_mib(files.db.stat().st_size)} MiB, etcd {cluster.binaries.version}", end="\n\n")
        print(format_comparisons(list_comparisons(bench)), latencies, format_steps(bench.steps.values()), sep="\n")


if __name__ == "__main__":
    main()

"""Compares the whole job with a backup alone, and watches the memory of the service: `make bench NAME=job`."""

from __future__ import annotations

import itertools
import json
import os
import re
import statistics
import subprocess
from functools import partial
from pathlib import Path

from fill import run_server
from report import format_steps
from runner import OURS, Benchmark, MeasurementError, create_parser, open_benchmark
from support.etcd.gateway import connect
from support.stores.age import KEYS

EARLY_ROUND, LAST_ROUND = 10, 1000
INCLUDED_FILES = 30
SERVICE_KEYS = 2000
ENCRYPT = f"--recipient={KEYS[0].public}"


def compare_times(bench: Benchmark) -> None:
    """Each job has a backup to compare with and to delete."""
    pki = bench.directory / "pki"
    pki.mkdir()
    for number in range(INCLUDED_FILES):
        (pki / f"{number}.key").write_bytes(os.urandom(2000))
    with run_server(bench.directory, bench.database()) as cluster:
        backup = [OURS, "backup", ENCRYPT, f"--endpoints={cluster.endpoints[0]}"]
        commands = {
            "backup": [*backup, f"{bench.directory}/large/"],
            "job": [*backup, f"{bench.directory}/large/", "--keep-last=1", "--keep-within=0"],
            "backup --include": [*backup, f"{bench.directory}/files/", f"--include={pki}"],
        }
        bench.repeat([partial(bench.measure, title, command) for title, command in commands.items()])
    alone, job, with_files = (statistics.median(run.wall for run in bench[title].runs) for title in commands)
    print(format_steps(bench.steps.values()), f"job / backup: {job / alone:.2f}", sep="\n\n")
    print(f"backup --include / backup: {with_files / alone:.2f}")


def watch_memory(bench: Benchmark) -> None:
    """Read the peak memory of a service after each round."""
    with run_server(bench.directory) as cluster:
        gateway, peaks = connect(cluster), list[int]()
        for number in range(SERVICE_KEYS):
            gateway.put(b"/key/%d" % number, bytes(500))
        flags = [
            "--every=1ms",
            "--keep-last=3",
            "--keep-within=0",
            "--metrics-address=127.0.0.1:0",
            "--json",
            "--quiet",
            ENCRYPT,
        ]
        command = [OURS, "backup", f"{bench.directory}/small/", *flags, f"--endpoints={cluster.endpoints[0]}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as service:
            try:
                for line in itertools.islice(service.stdout or (), LAST_ROUND):
                    if not json.loads(line)["ok"]:
                        raise MeasurementError(f"a round has failed: {line}")
                    gateway.put(b"/round", b"value")
                    peaks += map(int, re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{service.pid}/status").read_text()))
            finally:
                service.terminate()
    early, last = peaks[EARLY_ROUND - 1], peaks[LAST_ROUND - 1]
    print(f"peak KiB after {EARLY_ROUND} and {LAST_ROUND} rounds: {early} and {last}, ratio {last / early:.2f}")


if __name__ == "__main__":
    with open_benchmark(create_parser(__doc__), gib=7) as benchmark:
        compare_times(benchmark)
        watch_memory(benchmark)

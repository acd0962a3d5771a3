"""Measures how much `dcos-etcdctl record` costs, and how fast recorded changes are restored.

Run by `make bench NAME=change_log`; prints a Markdown table. The changes are those of a real etcd server.
"""

from __future__ import annotations

import itertools
import os
import re
import signal
import subprocess
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from bench import measure_restore
from fill import run_server
from put_revisions import ObjectsToPut, put_revisions
from report import format_mib, format_table
from runner import (
    OURS,
    Benchmark,
    MeasurementError,
    create_clean_environment,
    create_parser,
    open_benchmark,
    print_progress,
)
from traffic import SHORT_DELAY, count_prune_requests, count_uploads

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd.testing import Cluster

MAX_WAIT = 60.0
"""Seconds until the first backup must be complete, and until all changes must be saved."""

LOAD = ObjectsToPut(keys=2300, size=1272, changed=40)
"""Like the objects of Kubernetes: 2000 pods and 300 leases, with the average size of both."""

LOAD_RATE, LOAD_SECONDS = 1000, 20
"""Puts per second while CPU times are measured, and the duration."""

MAX_RATE = 5000
"""Maximum number of puts per second. If the recorder is 10,000 revisions behind, it takes a new backup instead."""

MERGED_REVISIONS = 100_000
"""Number of revisions of `LOAD` that are written to get large change files."""


class RestoreScenario(NamedTuple):
    """Data that a restore reads.

    Attributes:
        name: Name of the repository.
        title: Title in the table.
        has_database: True if the backup has the aged database. Otherwise it is empty.
        revisions: Number of revisions after the backup.
        objects: The keys that these revisions write.
    """

    name: str
    title: str
    has_database: bool
    revisions: int
    objects: ObjectsToPut


RESTORES = [
    RestoreScenario(
        "base",
        "`restore` of the database and 100,000 revisions of 1.8 kB",
        has_database=True,
        revisions=100_000,
        objects=ObjectsToPut(keys=20_000, size=1750, changed=875),
    ),
    RestoreScenario(
        "million",
        "`restore` of 1,000,000 revisions of 0.5 kB",
        has_database=False,
        revisions=1_000_000,
        objects=ObjectsToPut(keys=100_000, size=440, changed=220),
    ),
]


class ChangeFile(NamedTuple):
    """A file with recorded changes: its size in bytes, its revisions, and the time at which it was written."""

    size: int
    first_revision: int
    last_revision: int
    written_at: float


class Recorder:
    """A running `dcos-etcdctl record`.

    Args:
        repository: Directory for the recorded changes. It must not exist yet.
        url: Client URL of the server.
        flags: More flags of the command.
    """

    def __init__(self, repository: Path, url: str, *flags: str) -> None:
        self.repository = repository
        self.log = repository.with_suffix(".log")
        with self.log.open("w") as log:
            command = [OURS, "record", str(repository), "--endpoints", url, *flags]
            self.process = subprocess.Popen(command, stderr=log, env=create_clean_environment())
        self.wait_until_true(lambda: any(repository.glob("snapshots/*.json")))

    def wait_until_true(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition is true.

        Raises:
            MeasurementError: The recorder has ended, or the condition does not become true.
        """
        end = time.monotonic() + MAX_WAIT
        while not condition():
            if self.process.poll() is not None or time.monotonic() > end:
                self.process.kill()
                raise MeasurementError(f"the recorder has failed: {self.log.read_text()}")
            time.sleep(0.05)

    def list_files(self) -> list[ChangeFile]:
        """Return all files with recorded changes, in the order in which they were written."""
        files = []
        for path in self.repository.glob("changes/*.zst"):
            if found := re.search(r"\.r(\d+)-r(\d+)\.", path.name):
                status = path.stat()
                files.append(ChangeFile(status.st_size, int(found[1]), int(found[2]), status.st_mtime))
        return sorted(files, key=lambda file: file.written_at)

    def stop_and_get_peak_memory(self, after_revision: int) -> int:
        """Wait until a revision is saved, and stop the recorder. Return its peak memory in bytes.

        Raises:
            MeasurementError: The recorder has failed, or has not recorded all changes.
        """
        self.wait_until_true(lambda: any(file.last_revision >= after_revision for file in self.list_files()))
        peak = read_peak_memory(self.process.pid)
        self.process.send_signal(signal.SIGTERM)
        # It begins a second history if it was too far behind the server.
        if self.process.wait() != 0 or self.log.read_text().count("a new backup is needed") != 1:
            raise MeasurementError(f"the recorder has failed: {self.log.read_text()}")
        return peak


def read_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def read_peak_memory(pid: int) -> int:
    """Return the peak resident memory of a running process in bytes."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024


def read_revision(cluster: Cluster) -> int:
    """Return the current revision of a cluster."""
    return int(cluster.etcdctl_json("get", "absent")["header"]["revision"])


def record_scenario(bench: Benchmark, scenario: RestoreScenario, repository: Path) -> None:
    """Write the data of a scenario to a server, and record it in `repository`."""
    with run_server(bench.directory, bench.database() if scenario.has_database else None) as cluster:
        [member] = cluster.members
        recorder = Recorder(repository, member.client_url)
        started = time.monotonic()
        put_revisions(member.client_url, scenario.objects, scenario.revisions, MAX_RATE)
        rate = scenario.revisions / (time.monotonic() - started)
        peak = recorder.stop_and_get_peak_memory(read_revision(cluster))
        print_progress(f"recorded {scenario.revisions} revisions, {rate:.0f} per second, with {format_mib(peak)} MiB")


def find_last_revision(repository: Path) -> int:
    """Return the last recorded revision of a repository."""
    names = (path.name for path in repository.glob("changes/*.zst"))
    return max(int(name.split(".")[1].rpartition("-r")[2]) for name in names)


def measure_scenario(bench: Benchmark, scenario: RestoreScenario, repository: Path) -> list[str]:
    """Measure the restore of the last recorded revision. Return its row in the table."""
    command: list[str | Path] = [OURS, "restore", repository, "--revision", str(find_last_revision(repository))]
    bench.repeat([lambda: measure_restore(bench, scenario.title, command)])
    step = bench[scenario.title]
    return format_row(scenario.title, step.wall, "s", step.peak)


def measure_server_and_recorder_cpu(cluster: Cluster, recorder: Recorder | None = None) -> tuple[float, float]:
    """Write `LOAD` at a steady rate. Return the CPU times of the server and of the recorder in seconds.

    Raises:
        MeasurementError: The server does not run.
    """
    [member] = cluster.members
    if member.pid is None:
        raise MeasurementError("the server does not run")
    pids = [member.pid, *([recorder.process.pid] if recorder else [])]
    before = [read_cpu_seconds(pid) for pid in pids]
    put_revisions(member.client_url, LOAD, LOAD_RATE * LOAD_SECONDS, LOAD_RATE)
    server, *rest = (read_cpu_seconds(pid) - start for pid, start in zip(pids, before, strict=True))
    return server, sum(rest)


def measure_server_cpu_with_etcdctl_watch(cluster: Cluster) -> float:
    """Write `LOAD` while `etcdctl watch` receives all changes. Return the CPU time of the server in seconds."""
    command = [str(cluster.binaries.etcdctl), "--endpoints", cluster.members[0].client_url, "watch", "--prefix", ""]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=create_clean_environment()) as watch:
        try:
            seconds, _ = measure_server_and_recorder_cpu(cluster)
            if watch.poll() is not None:
                raise MeasurementError("etcdctl watch has failed")
        finally:
            watch.kill()
    return seconds


def measure_recorder(bench: Benchmark) -> list[list[str]]:
    """Measure the costs of a recorder, and the size of its files. Return the rows in the table."""
    alone, with_etcdctl, together, recorder_cpu = 0.0, 0.0, 0.0, 0.0
    rounds = bench.options.rounds
    pauses, peaks, sizes = [], [], []
    with run_server(bench.directory) as cluster:
        [member] = cluster.members
        put_revisions(member.client_url, LOAD, 10 * LOAD.keys)
        for number in range(rounds):
            alone += measure_server_and_recorder_cpu(cluster)[0]
            with_etcdctl += measure_server_cpu_with_etcdctl_watch(cluster)
            recorder = Recorder(bench.directory / f"recorded-{number}", member.client_url)
            started = time.time()
            server, own = measure_server_and_recorder_cpu(cluster, recorder)
            together, recorder_cpu = together + server, recorder_cpu + own
            pauses.append(find_longest_pause([file for file in recorder.list_files() if file.written_at > started]))
            put_revisions(member.client_url, LOAD, MERGED_REVISIONS, MAX_RATE)
            peaks.append(recorder.stop_and_get_peak_memory(read_revision(cluster)))
            largest = max(recorder.list_files(), key=lambda file: file.last_revision - file.first_revision)
            sizes.append(largest.size / (largest.last_revision - largest.first_revision + 1))
    core_share = 100 * recorder_cpu / (rounds * LOAD_SECONDS)
    return [
        format_row(f"CPU of the recorder at {LOAD_RATE:,} puts per second", core_share, "% of a core", max(peaks)),
        format_row("more CPU time of etcd with the recorder", 100 * (together / alone - 1), "%"),
        format_row("more CPU time of etcd with `etcdctl watch`", 100 * (with_etcdctl / alone - 1), "%"),
        format_row("longest time between two saves", max(pauses), "s"),
        format_row("stored size of a revision", max(sizes), "bytes"),
    ]


def measure_traffic(directory: Path) -> list[list[str]]:
    """Count what `record` and `prune` send to a store. Return the rows in the table."""
    with run_server(directory) as cluster:
        [member] = cluster.members
        recorder = Recorder(directory / "traffic", member.client_url, SHORT_DELAY)
        try:
            uploads = count_uploads(member.client_url, recorder.repository, LOAD)
        finally:
            recorder.stop_and_get_peak_memory(read_revision(cluster))
        requests = count_prune_requests(member.client_url, directory / "minio")
    return [
        format_row("stored size of a revision at 10 puts per second", uploads.kept, "bytes"),
        format_row("uploaded by `record` for each byte that it keeps", uploads.written / uploads.kept, "bytes"),
        format_row("`prune` of 10,000 files in S3", requests, "requests"),
    ]


def find_longest_pause(files: list[ChangeFile]) -> float:
    """Return the longest time in seconds between two files with new changes. Merged files have no new changes."""
    times, last_revision = [], 0
    for file in files:
        if file.last_revision > last_revision:
            times.append(file.written_at)
            last_revision = file.last_revision
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def format_row(work: str, value: float, unit: str, peak_memory: int = 0) -> list[str]:
    """Return a row of the table."""
    return [work, f"{value:.3g} {unit}", format_mib(peak_memory)]


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    parser.add_argument("--repositories", type=Path, help="existing directory in which recorded changes are kept")
    parser.add_argument("--only-restore", action="store_true", help="do not measure the recorder")
    with open_benchmark(parser, gib=8) as bench:
        rows = [] if bench.options.only_restore else measure_recorder(bench)
        for scenario in RESTORES:
            repository = (bench.options.repositories or bench.directory) / scenario.name
            if not repository.exists():
                record_scenario(bench, scenario, repository)
            rows.append(measure_scenario(bench, scenario, repository))
        if not bench.options.only_restore:
            rows += measure_traffic(bench.directory)
    print(format_table(["work", "measured", "memory, MiB"], rows))


if __name__ == "__main__":
    main()

"""Compares dcos-etcd with the programs that it replaces: `make bench`.

The script fills a real etcd and runs every program several times, in alternating order. The tables show the median and
the range of all runs. Progress goes to stderr, the tables to stdout.

With `--large`, another program writes a database of 8 GiB, which is restored into the server. Filling a server with so
much data would take an hour. The old method with `tarfile` is not measured then, because it would take another hour.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

import dcos_etcd
from cost import PutLatencies
from dcos_etcd.testing import BinariesNotFoundError, Cluster, EtcdBinaries
from fill import SERVER_FLAGS, fill_etcd
from report import Comparison, Run, Step, combine_steps, format_comparison_table, format_step_table, summarize_targets

if TYPE_CHECKING:
    from collections.abc import Callable

HERE = Path(__file__).resolve().parent
GIB = 1 << 30

BIN = Path(sys.executable).parent
OURS = str(BIN / "dcos-etcdctl")

ALL_KEYS = 680_000
"""Number of keys for a database of about 1.35 GiB."""

LARGE_KEYS = 3_600_000
"""Number of keys for a database of about 8 GiB, as written by `large_database`."""

LARGE_DISK_SPACE = 27 * GIB
"""Required free disk space in bytes for the large database, one archive of each format and two copies."""

COMPRESSOR_THREAD_NAME = "dcos-etcd-pack"
"""Name of the threads in dcos-etcd that compress data."""

MAX_RATE = 100
"""Limit in MiB per second for the slowed backup that runs while puts are measured. It is less than half of the normal
speed.
"""

DISK_PER_KEY = 8 * GIB // ALL_KEYS
"""Required free disk space in bytes per key, for the server with its WAL, all archives and one restored copy."""

WRITER = Path("target", "release", "examples", "large_database")
"""Program that writes the large database; `make` builds it."""

SHORT_RUNS = 11
"""Number of runs for programs that take only milliseconds."""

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


def print_progress(message: str) -> None:
    """Print a progress message with the time."""
    print(f"[{time.strftime('%H:%M:%S')}] {message}", file=sys.stderr, flush=True)


class MeasurementError(Exception):
    """A measured program failed."""


class Benchmark:
    """Runs programs and collects their measurements by name.

    Args:
        directory: Directory for all files.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.steps: dict[str, Step] = {}

    def file_path(self, name: str) -> Path:
        """Return the path of a file in the benchmark directory."""
        return self.directory / name

    def measure_program(
        self, run_name: str, title: str, command: list[str | Path], created_path: Path | None = None
    ) -> None:
        """Run a program once and record its time, memory and output size.

        Args:
            run_name: Name under which the run is recorded.
            title: Title in the tables.
            command: The program and its arguments.
            created_path: File or directory that the program creates. An old one is deleted first.

        Raises:
            MeasurementError: The program failed or did not create this file.
        """
        if created_path:
            remove_path(created_path)
        # Write cached data to disk first, so that it doesn't slow down the measured program.
        os.sync()
        taken, output = self.file_path("taken"), self.file_path("output")
        program = shutil.which(command[0])
        if program is None:
            raise MeasurementError(f"{command[0]} is not installed")
        words = [program, *map(str, command[1:])]
        measure = [sys.executable, "-I", "-S", str(HERE / "measure.py"), str(taken), str(output), *words]
        subprocess.run(measure, check=True, env=create_clean_environment(), stdin=subprocess.DEVNULL)
        usage, *threads = taken.read_text().splitlines()
        wall, user, system, peak, disk, status = usage.split()
        packing = sum(
            float(seconds)
            for seconds, _, name in (line.partition(" ") for line in threads)
            if name == COMPRESSOR_THREAD_NAME
        )
        if status != "0" or (created_path and not created_path.exists()):
            raise MeasurementError(
                f"{title} failed with exit status {status}: {output.read_text(errors='replace')[-2000:]}"
            )
        run = Run(
            float(wall),
            float(user) + float(system),
            int(peak) * 1024,
            file_or_database_size(created_path) if created_path else 0,
            packing,
            int(disk),
        )
        self.steps.setdefault(run_name, Step(title)).runs.append(run)
        print_progress(f"{title}: {run.wall:.2f} s")

    def __getitem__(self, run_name: str) -> Step:
        """Return all recorded runs of a program."""
        return self.steps[run_name]


# Files and environment


def remove_path(path: Path) -> None:
    """Delete a file, or a directory with its contents."""
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def file_or_database_size(path: Path) -> int:
    """Return the size of a file, or of the database in a data directory."""
    if path.is_dir():
        return sum(file.stat().st_size for file in path.rglob("*db"))
    return path.stat().st_size


def create_clean_environment() -> dict[str, str]:
    """Return the environment without variables that configure etcd, dcos-etcd or Python."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("ETCD", "DCOS_ETCD", "PYTHON"))}


def find_filesystem_type(directory: Path) -> str:
    """Return the file system type of a directory."""
    said = subprocess.run(["df", "--output=fstype", directory], check=True, capture_output=True, text=True)
    return said.stdout.split()[-1]


# Measured commands


class BackupBenchmark:
    """Measures backups of a running etcd member."""

    def __init__(self, bench: Benchmark, binaries: EtcdBinaries, url: str) -> None:
        self.bench, self.binaries, self.url = bench, binaries, url
        self.etcdctl, self.version = binaries.etcdctl, binaries.version

    def run_our_backup(self, extension: str) -> None:
        """Measure `dcos-etcdctl backup` with one archive format, for example `tar.gz`."""
        archive = self.bench.file_path(f"ours.{extension}")
        command: list[str | Path] = [OURS, "backup", archive, "--endpoints", self.url]
        self.bench.measure_program(f"backup {extension}", f"dcos-etcdctl backup .{extension}", command, archive)

    def run_etcdctl_save(self) -> None:
        """Measure `etcdctl snapshot save`."""
        db = self.bench.file_path("peer.db")
        command: list[str | Path] = [self.etcdctl, f"--endpoints={self.url}", "snapshot", "save", db]
        self.bench.measure_program("save", f"etcdctl {self.version} snapshot save", command, db)

    def run_old_backup(self) -> None:
        """Measure `etcdctl snapshot save` and then `tarfile`, which is how the old DC/OS tool makes a backup."""
        self.run_etcdctl_save()
        db, archive = self.bench.file_path("peer.db"), self.bench.file_path("peer.tar.gz")
        self.bench.measure_program("pack", "tarfile x:gz", [sys.executable, "-c", PACK, db, archive], archive)

    def run_round(self, *, reverse_order: bool) -> None:
        """Measure each backup method once."""
        works: list[Callable[[], None]] = [
            self.run_old_backup,
            lambda: self.run_our_backup("tar.gz"),
            lambda: self.run_our_backup("tar.zst"),
        ]
        for work in reversed(works) if reverse_order else works:
            work()

    def measure_puts(self, latencies: PutLatencies, *, reverse_order: bool) -> None:
        """Measure how long puts take during each backup method.

        The times of these backups are not used in other tables.
        """
        separate = BackupBenchmark(Benchmark(self.bench.file_path("under-load")), self.binaries, self.url)
        separate.bench.directory.mkdir(exist_ok=True)
        held = separate.bench.file_path("held.tar.zst")
        slow_backup: list[str | Path] = [OURS, "backup", held, "--endpoints", self.url, "--max-rate", f"{MAX_RATE}MiB"]
        works: dict[str, Callable[[], None] | None] = {
            "nothing": None,
            f"etcdctl {self.version} snapshot save": separate.run_etcdctl_save,
            "dcos-etcdctl backup .tar.zst": lambda: separate.run_our_backup("tar.zst"),
            "dcos-etcdctl backup .tar.gz": lambda: separate.run_our_backup("tar.gz"),
            f"dcos-etcdctl backup .tar.zst --max-rate {MAX_RATE}MiB": lambda: separate.bench.measure_program(
                "held", f"dcos-etcdctl backup .tar.zst --max-rate {MAX_RATE}MiB", slow_backup, held
            ),
        }
        for what, work in reversed(works.items()) if reverse_order else works.items():
            latencies.measure_during(what, work)
        remove_path(separate.bench.directory)


class RestoreBenchmark:
    """Measures restore, status and verify with the files from the backups."""

    def __init__(self, bench: Benchmark, binaries: EtcdBinaries, old: EtcdBinaries | None) -> None:
        self.bench, self.binaries, self.old = bench, binaries, old
        self.db = bench.file_path("peer.db")

    def run_our_restore(self, snapshot_path: Path, extension: str) -> None:
        """Measure `dcos-etcdctl restore`."""
        made = self.bench.file_path("restored")
        command: list[str | Path] = [OURS, "restore", snapshot_path, "--data-dir", made]
        self.bench.measure_program(f"restore {extension}", f"dcos-etcdctl restore .{extension}", command, made)
        remove_path(made)

    def run_our_verify(self, extension: str) -> None:
        """Measure `dcos-etcdctl verify` with an archive."""
        archive = self.bench.file_path(f"ours.{extension}")
        self.bench.measure_program(
            f"verify {extension}", f"dcos-etcdctl verify .{extension}", [OURS, "verify", archive]
        )

    def run_untar(self) -> None:
        """Measure how the old DC/OS tool unpacks the database."""
        into = self.bench.file_path("unpacked")
        command: list[str | Path] = [sys.executable, "-c", UNPACK, self.bench.file_path("peer.tar.gz"), into]
        self.bench.measure_program("unpack", "untar", command, into)
        remove_path(into)

    def run_etcdutl_restore(self) -> None:
        """Measure `etcdutl snapshot restore` of etcd 3.5."""
        made, program = self.bench.file_path("restored"), self.binaries.etcdutl or "etcdutl"
        command: list[str | Path] = [program, "snapshot", "restore", self.db, "--data-dir", made]
        self.bench.measure_program(
            "etcdutl restore", f"etcdutl {self.binaries.version} snapshot restore", command, made
        )
        remove_path(made)

    def run_etcdctl_restore(self) -> None:
        """Measure `etcdctl snapshot restore` of etcd 3.4."""
        if self.old:
            made = self.bench.file_path("restored")
            command: list[str | Path] = [self.old.etcdctl, "snapshot", "restore", self.db, "--data-dir", made]
            self.bench.measure_program("etcdctl restore", f"etcdctl {self.old.version} snapshot restore", command, made)
            remove_path(made)

    def run_our_status(self) -> None:
        """Measure `dcos-etcdctl status` with a database file."""
        self.bench.measure_program("status", "dcos-etcdctl status .db", [OURS, "status", self.db])

    def run_etcdutl_status(self) -> None:
        """Measure `etcdutl snapshot status` of etcd 3.5."""
        command: list[str | Path] = [self.binaries.etcdutl or "etcdutl", "snapshot", "status", self.db]
        self.bench.measure_program("etcdutl status", f"etcdutl {self.binaries.version} snapshot status", command)

    def run_copy(self) -> None:
        """Measure a copy of the database, with and without a sync to disk."""
        copy = self.bench.file_path("copy.db")
        self.bench.measure_program("cp", "cp", ["cp", self.db, copy], copy)
        script = 'cp "$1" "$2" && sync "$2"'
        self.bench.measure_program("cp sync", "cp + sync", ["sh", "-c", script, "sh", self.db, copy], copy)
        remove_path(copy)

    def run_sha256(self) -> None:
        """Measure the SHA-256 of the database."""
        self.bench.measure_program("openssl", "openssl dgst -sha256", ["openssl", "dgst", "-sha256", self.db])

    def run_round(self, *, reverse_order: bool, include_old_tool: bool = True) -> None:
        """Measure each command that reads a backup once."""
        works: list[Callable[[], None]] = [
            lambda: self.run_our_restore(self.db, "db"),
            self.run_etcdutl_restore,
            self.run_copy,
            self.run_sha256,
            lambda: self.run_our_restore(self.bench.file_path("ours.tar.gz"), "tar.gz"),
            *([self.run_untar] if include_old_tool else []),
            lambda: self.run_our_restore(self.bench.file_path("ours.tar.zst"), "tar.zst"),
            *([self.run_etcdctl_restore] if include_old_tool else []),
            self.run_our_status,
            self.run_etcdutl_status,
            lambda: self.run_our_verify("tar.gz"),
            lambda: self.run_our_verify("tar.zst"),
        ]
        for work in reversed(works) if reverse_order else works:
            work()


def measure_startup_times(bench: Benchmark, binaries: EtcdBinaries) -> None:
    """Measure how long Python and the programs need to start."""
    for _ in range(SHORT_RUNS):
        bench.measure_program("python", "python -c pass", [sys.executable, "-c", "pass"])
        bench.measure_program("import", "import dcos_etcd", [sys.executable, "-c", "import dcos_etcd"])
        bench.measure_program(
            "import function", "import one function", [sys.executable, "-c", "from dcos_etcd import restore"]
        )
        bench.measure_program("help", "dcos-etcdctl --help", [OURS, "--help"])
        bench.measure_program("etcdctl help", f"etcdctl {binaries.version} --help", [binaries.etcdctl, "--help"])


# Results


def compare_results(bench: Benchmark) -> list[Comparison]:
    """Return all comparisons with their performance targets."""
    save, pack, unpack = bench["save"], bench["pack"], bench["unpack"]
    old_backup, old_restore = combine_steps([save, pack]), combine_steps([unpack, bench["etcdutl restore"]])
    old_status = combine_steps([unpack, bench["etcdutl status"]])
    slower = max(bench["cp"], bench["openssl"], key=lambda step: step.wall)
    made = [
        Comparison("backup .tar.gz", bench["backup tar.gz"], old_backup, 6, 1.07),
        Comparison("backup .tar.zst", bench["backup tar.zst"], old_backup, 8, 1),
        Comparison("backup .tar.zst", bench["backup tar.zst"], save, 1, less_cpu=True),
        Comparison("restore .tar.gz", bench["restore tar.gz"], old_restore, 5),
        Comparison("restore .tar.zst", bench["restore tar.zst"], old_restore, 7),
        Comparison("restore .db", bench["restore db"], bench["etcdutl restore"], 2.5),
        Comparison("restore .db", bench["restore db"], slower, 1 / 1.3),
        Comparison("restore .db", bench["restore db"], bench["cp sync"]),
        Comparison("status .db", bench["status"], bench["etcdutl status"], 1.5),
        Comparison("verify .tar.gz", bench["verify tar.gz"], old_status, 4),
        Comparison("verify .tar.zst", bench["verify tar.zst"], old_status, 5),
        Comparison("import dcos_etcd", bench["import"], bench["python"], seconds=0.050),
        Comparison("from dcos_etcd import restore", bench["import function"], bench["python"]),
        Comparison("--help", bench["help"], bench["etcdctl help"], seconds=0.050),
    ]
    if "etcdctl restore" in bench.steps:
        oldest_restore = combine_steps([unpack, bench["etcdctl restore"]])
        made.insert(5, Comparison("restore .tar.gz", bench["restore tar.gz"], oldest_restore))
    return made


def compare_large_results(bench: Benchmark) -> list[Comparison]:
    """Return the comparisons for the large database. Their main purpose is to show the memory use."""
    slower = max(bench["cp"], bench["openssl"], key=lambda step: step.wall)
    return [
        Comparison("backup .tar.gz", bench["backup tar.gz"], bench["save"]),
        Comparison("backup .tar.zst", bench["backup tar.zst"], bench["save"], 1, less_cpu=True),
        Comparison("restore .tar.gz", bench["restore tar.gz"], bench["etcdutl restore"]),
        Comparison("restore .tar.zst", bench["restore tar.zst"], bench["etcdutl restore"]),
        Comparison("restore .db", bench["restore db"], bench["etcdutl restore"], 2.5),
        Comparison("restore .db", bench["restore db"], slower, 1 / 1.3),
        Comparison("status .db", bench["status"], bench["etcdutl status"], 1.5),
        Comparison("verify .tar.gz", bench["verify tar.gz"], bench["etcdutl status"]),
        Comparison("verify .tar.zst", bench["verify tar.zst"], bench["etcdutl status"]),
    ]


def describe_setup(bench: Benchmark, keys: int, rounds: int) -> str:
    """Describe the machine, the database and the program versions."""
    size = file_or_database_size(bench.file_path("peer.db"))
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / GIB
    cpu = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    system = os.uname()
    cores = f"{len(os.sched_getaffinity(0))} cores{f' ({cpu[1]})' if cpu else ''}"
    openssl, cp = read_first_output_line("openssl", "version"), read_first_output_line("cp", "--version")
    commit, filesystem = read_current_commit(), find_filesystem_type(bench.directory)
    lines = [
        f"dcos-etcd {dcos_etcd.__version__}, commit {commit}, {time.strftime('%Y-%m-%d', time.gmtime())}",
        f"{cores}, {memory:.0f} GiB of memory, {system.sysname} {system.release}, {filesystem}",
        f"database of {size / GIB:.3f} GiB with {keys} keys, {rounds} rounds",
        f"Python {sys.version.split()[0]}, {openssl}, {cp}",
    ]
    return "\n".join(f"- {line}" for line in lines)


def read_first_output_line(*command: str) -> str:
    """Return the first line of a program's output."""
    said = subprocess.run(command, check=True, capture_output=True, text=True)
    return said.stdout.partition("\n")[0]


def read_current_commit() -> str:
    """Return the id of the current commit, with `-dirty` if there are uncommitted changes."""
    try:
        return read_first_output_line(
            "git", "-C", str(HERE), "describe", "--always", "--dirty", "--abbrev=10", "--exclude=*"
        )
    except (OSError, subprocess.CalledProcessError):
        return "unknown"


def run_benchmark(bench: Benchmark, keys: int, rounds: int) -> str:
    """Run all measurements and return the report."""
    binaries = find_binaries()
    try:
        old = EtcdBinaries.find("3.4")
    except BinariesNotFoundError:
        old = None
    with Cluster(
        members=1, binaries=binaries, directory=bench.file_path("cluster"), extra_args=SERVER_FLAGS
    ) as cluster:
        member = cluster.members[0]
        print_progress(f"putting {keys} keys into etcd {binaries.version}")
        fill_etcd(member.client_url, keys)
        # The restart makes etcd write its pending snapshot now and not during the measurements.
        member.restart()
        print_progress(f"database of {member.db.stat().st_size / GIB:.3f} GiB")
        backups = BackupBenchmark(bench, binaries, member.client_url)
        for number in range(rounds):
            backups.run_round(reverse_order=number % 2 == 1)
        # Puts must wait for the disk like in production. The test servers turn that off.
        cluster.extra_args.append("--unsafe-no-fsync=false")
        member.restart()
        latencies = PutLatencies(member.client_url)
        for number in range(rounds):
            backups.measure_puts(latencies, reverse_order=number % 2 == 1)
    remove_path(bench.file_path("cluster"))
    restores = RestoreBenchmark(bench, binaries, old)
    for number in range(rounds):
        restores.run_round(reverse_order=number % 2 == 1)
    measure_startup_times(bench, binaries)
    compared = compare_results(bench)
    tables = [
        format_comparison_table(compared),
        summarize_targets(compared),
        latencies.report(),
        format_step_table(bench.steps.values()),
    ]
    return "\n\n".join([describe_setup(bench, keys, rounds), *tables])


def run_large_benchmark(bench: Benchmark, keys: int, rounds: int) -> str:
    """Run the measurements with the large database and return the report."""
    binaries = find_binaries()
    written = bench.file_path("written.db")
    print_progress(f"writing a database of {keys} keys")
    subprocess.run([HERE.parent / WRITER, written, str(keys)], check=True)
    with Cluster(
        members=1, binaries=binaries, directory=bench.file_path("cluster"), extra_args=SERVER_FLAGS
    ) as cluster:
        member = cluster.members[0]
        cluster.stop()
        cluster.remove_data()
        print_progress(f"restoring {written.stat().st_size / GIB:.3f} GiB for etcd {binaries.version}")
        subprocess.run([OURS, "restore", written, *member.restore_flags], check=True, stdout=subprocess.DEVNULL)
        remove_path(written)
        cluster.start()
        backups = BackupBenchmark(bench, binaries, member.client_url)
        for number in range(rounds):
            works: list[Callable[[], None]] = [
                backups.run_etcdctl_save,
                lambda: backups.run_our_backup("tar.gz"),
                lambda: backups.run_our_backup("tar.zst"),
            ]
            for work in reversed(works) if number % 2 else works:
                work()
    remove_path(bench.file_path("cluster"))
    restores = RestoreBenchmark(bench, binaries, None)
    for number in range(rounds):
        restores.run_round(reverse_order=number % 2 == 1, include_old_tool=False)
    compared = compare_large_results(bench)
    tables = [format_comparison_table(compared), summarize_targets(compared), format_step_table(bench.steps.values())]
    return "\n\n".join([describe_setup(bench, keys, rounds), *tables])


def find_binaries() -> EtcdBinaries:
    """Return the etcd release to compare with."""
    binaries = EtcdBinaries.find("3.5")
    if binaries.etcdutl is None:
        raise MeasurementError(f"etcd {binaries.version} has no etcdutl")
    return binaries


def main() -> None:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description="compare dcos-etcd with the programs that it replaces")
    parser.add_argument(
        "--large", action="store_true", help="use a database of 8 GiB, without the old method through tarfile"
    )
    parser.add_argument(
        "--keys", type=int, help=f"number of keys in the database (default {ALL_KEYS}, large {LARGE_KEYS})"
    )
    parser.add_argument("--rounds", type=int, help="number of runs for each program (default 3, large 1)")
    parser.add_argument("--directory", help="directory on a disk for all files (default $TMPDIR or /tmp)")
    arguments = parser.parse_args()
    work, keys, rounds, disk = (
        (run_large_benchmark, LARGE_KEYS, 1, LARGE_DISK_SPACE // LARGE_KEYS)
        if arguments.large
        else (run_benchmark, ALL_KEYS, 3, DISK_PER_KEY)
    )
    keys, rounds = arguments.keys or keys, arguments.rounds or rounds
    # Exit normally on Ctrl-C and SIGTERM, so that the temporary directory is deleted.
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-bench-", dir=arguments.directory) as name:
        directory = Path(name)
        if (kind := find_filesystem_type(directory)) in {"tmpfs", "ramfs"}:
            parser.exit(
                1, f"{directory.parent} is in memory ({kind}): set --directory or TMPDIR to a directory on a disk\n"
            )
        needed, free = keys * disk, shutil.disk_usage(directory).free
        if free < needed:
            parser.exit(
                1,
                f"{directory.parent} has {free / GIB:.1f} GiB of free space, the benchmark needs {needed / GIB:.1f}\n",
            )
        try:
            print(work(Benchmark(directory), keys, rounds))
        except (MeasurementError, BinariesNotFoundError) as error:
            parser.exit(1, f"{error}\n")


if __name__ == "__main__":
    main()

"""Builds the fuzz targets and runs each for some time, two in parallel. The exit status is 1 if a target found a bug.

The first run creates a corpus from real files (`corpus.py`). libFuzzer adds inputs to it in `corpus/`. Inputs that
caused a failure are stored in `findings/`. To reproduce a failure, run the target with that file as its only argument.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).parent
CORPUS = HERE / "corpus"
FINDINGS = HERE / "findings"

TARGETS = ("bbolt", "snapshot", "archive", "changes", "wal", "salvage", "snap", "kubernetes")

LIMITS = ("-max_len=65536", "-rss_limit_mb=2048", "-timeout=30")
"""Limits: input size in bytes, memory of the process in MiB, and seconds per input. The targets also have their own
memory limits.
"""

BUILD = ("cargo", "build", "--profile=fuzz", "--features=libfuzzer", "--quiet", "--locked")

PARALLEL_TARGETS = 2

MEMORY_DIRECTORY = Path("/dev/shm")  # noqa: S108 - mkdtemp creates a private directory in it


def main() -> int:
    """Build and run the targets from the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=f"{', '.join(TARGETS)} (default: all)")
    parser.add_argument("--seconds", type=int, default=60, help="run time of each target (default: %(default)s)")
    arguments = parser.parse_args()
    targets = arguments.targets or list(TARGETS)
    if unknown := set(targets) - set(TARGETS):
        parser.error(f"unknown target: {', '.join(sorted(unknown))}")
    subprocess.run(BUILD, cwd=HERE, check=True)
    if not all((CORPUS / target).is_dir() for target in targets):
        subprocess.run([sys.executable, HERE / "corpus.py", CORPUS], check=True)
    FINDINGS.mkdir(exist_ok=True)
    with ThreadPoolExecutor(PARALLEL_TARGETS) as pool:
        results = list(pool.map(lambda target: run_target(target, arguments.seconds), targets))
    return 0 if all(results) else 1


def run_target(target: str, seconds: int) -> bool:
    """Run one target and print a summary. Return whether it found no bug."""
    # Some targets write every input to a file, so use a directory in memory.
    scratch = tempfile.mkdtemp(
        prefix=f"dcos-etcd-fuzz-{target}-", dir=MEMORY_DIRECTORY if MEMORY_DIRECTORY.is_dir() else None
    )
    try:
        done = subprocess.run(
            [
                find_target_binary(target),
                *LIMITS,
                f"-max_total_time={seconds}",
                f"-artifact_prefix={FINDINGS}/{target}-",
                "-print_final_stats=1",
                CORPUS / target,
            ],
            env={**os.environ, "TMPDIR": scratch, "RUST_BACKTRACE": "0"},
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    figures = dict(re.findall(r"stat::(\w+):\s+(\d+)", done.stderr))
    coverage = re.findall(r"cov: (\d+)", done.stderr) or ["0"]
    print(
        f"{target:8} {figures.get('number_of_executed_units', '?'):>9} inputs, {coverage[-1]} edges,"
        f" slowest {figures.get('slowest_unit_time_sec', '?')} s, {figures.get('peak_rss_mb', '?')} MiB:"
        f" {'no bugs' if done.returncode == 0 else 'FOUND A BUG'}",
        flush=True,
    )
    if done.returncode:
        print("\n".join(done.stderr.splitlines()[-60:]), flush=True)
    return done.returncode == 0


def find_target_binary(target: str) -> Path:
    """Return the path of a built target. The directory depends on the platform."""
    [found] = HERE.glob(f"target/*/fuzz/{target}")
    return found


if __name__ == "__main__":
    sys.exit(main())

"""Breaks the code that guards data at random places, and reports the changes that no test of CI notices.

cargo-mutants and Cosmic Ray make the mutants. This program draws the sample and runs the tests, because most safeguards
of the Rust core are tested from Python. It edits the checkout, and puts each file back.
"""

from __future__ import annotations

import argparse
import difflib
import json
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from itertools import cycle
from pathlib import Path
from typing import Any, Literal, NamedTuple

ROOT = Path(__file__).resolve().parents[1]
CARGO_MUTANTS = ROOT / "target/cargo-mutants/bin/cargo-mutants"
COSMIC_RAY = ROOT / "target/cosmic-ray/bin/cosmic-ray"

LOGIC = re.compile(
    r"core/(AddNot|ReplaceAndWithOr|ReplaceOrWithAnd|ReplaceUnaryOperator_Delete_Not|ZeroIterationForLoop)"
)
"""The operators of Cosmic Ray that change a decision. Most others hit annotations, or only make the code crash."""

SLOWDOWN = 3
"""A mutant counts as noticed if it makes its tests so many times slower. It has caused an endless wait."""

Outcome = Literal["noticed", "SURVIVED", "does not compile"]


class Area(NamedTuple):
    """Patterns of source files, and the tests of CI for them. The fastest tests come first."""

    sources: tuple[str, ...]
    python_tests: tuple[str, ...]
    rust_tests: tuple[str, ...] = ()


AREAS = {
    "restore": Area(
        ("src/commands/restore/old_*.rs", "src/commands/restore/locks.rs", "src/commands/restore/risks.rs"),
        ("safeguards/test_restore*.py", "restore/test_restore_warnings.py", "restore/test_replace.py"),
        ("commands::restore::",),
    ),
    "prune": Area(
        ("src/commands/prune/*.rs", "src/repository/leftovers.rs", "src/repository/policy.rs"),
        ("safeguards/test_prune.py", "safeguards/test_retention.py", "repository/test_leftovers.py"),
        ("commands::prune::", "prune_"),
    ),
    "holds": Area(
        ("src/repository/timeline/holds.rs", "src/repository/continuity/review.rs", "src/repository/pins.rs"),
        ("safeguards/test_holds.py", "repository/test_pins.py", "repository/test_recipients.py"),
        ("repository::", "losses::"),
    ),
    "encryption": Area(
        ("src/repository/plaintext.rs", "python/dcos_etcd/_calls/recipients.py"),
        ("safeguards/test_plaintext.py", "cli/test_settings.py", "backup/test_encryption.py"),
    ),
    "copy": Area(
        (
            "src/repository/copy/*.rs",
            "src/repository/role.rs",
            "src/commands/copy.rs",
            "python/dcos_etcd/_commands/copy.py",
        ),
        ("safeguards/copying/test_*.py", "repository/test_copy.py"),
    ),
    "newest": Area(
        (
            "src/repository/choose.rs",
            "src/repository/timeline/select.rs",
            "src/repository/timeline/refusals.rs",
            "src/repository/timeline/latest.rs",
        ),
        ("repository/test_newest.py", "repository/test_lost_files.py", "safeguards/test_choice.py"),
        ("repository::",),
    ),
    "verdict": Area(
        ("python/dcos_etcd/_commands/backup.py", "python/dcos_etcd/_commands/job/upkeep.py"),
        ("safeguards/test_verdict.py", "safeguards/test_job.py", "repository/test_job.py"),
    ),
    "plans": Area(
        ("python/dcos_etcd/_cluster/fleet/recheck.py", "python/dcos_etcd/_cluster/*/loss.py"),
        ("safeguards/test_re*_ways.py", "safeguards/test_recover_loss.py", "safeguards/test_replace_writes.py"),
    ),
    "rescue": Area(
        ("python/dcos_etcd/_commands/revert/rescue.py", "python/dcos_etcd/_commands/revert/volumes.py"),
        ("safeguards/test_revert_fields.py", "kubernetes/test_revert_disks.py"),
    ),
    "reload": Area(("python/dcos_etcd/cli/_reload.py",), ("safeguards/test_service.py",)),
}


class Mutant(NamedTuple):
    """A source file, and its text with one change."""

    path: Path
    text: str

    def describe(self) -> str:
        """Returns the change as a diff."""
        name = str(self.path.relative_to(ROOT))
        lines = self.path.read_text().splitlines(), self.text.splitlines()
        return "\n".join(difflib.unified_diff(*lines, name, name, n=1, lineterm=""))


def find(directory: Path, patterns: tuple[str, ...]) -> list[Path]:
    """Returns the files of the patterns. A pattern without any would shrink its area unnoticed."""
    found = {pattern: sorted(directory.glob(pattern)) for pattern in patterns}
    if empty := [pattern for pattern, paths in found.items() if not paths]:
        sys.exit(f"no file matches {', '.join(empty)}: correct AREAS in {Path(__file__).name}")
    return [path for paths in found.values() for path in paths if path.name != "tests.rs"]


def read_output(*command: str | Path) -> str:
    """Runs a command that must succeed."""
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


@contextmanager
def restoring(path: Path) -> Iterator[None]:
    """Gives a file its text back."""
    original = path.read_text()
    try:
        yield
    finally:
        path.write_text(original)


@cache
def list_rust_mutants() -> list[dict[str, Any]]:
    """Returns the mutants of all areas at once, because cargo-mutants parses the whole crate in each run."""
    files = [f"--file={pattern}" for area in AREAS.values() for pattern in area.sources if pattern.endswith(".rs")]
    mutants: list[dict[str, Any]] = json.loads(read_output(CARGO_MUTANTS, "mutants", "--list", "--json", *files))
    return mutants


def draw_rust(path: Path, dice: random.Random) -> Mutant:
    """Returns a random mutant of a Rust file."""
    diff = dice.choice([mutant["diff"] for mutant in list_rust_mutants() if ROOT / mutant["file"] == path])
    patched = subprocess.run(
        ["patch", "--quiet", "--output=-", path], input=diff, capture_output=True, text=True, check=True
    )
    return Mutant(path, patched.stdout)


def draw_python(path: Path, dice: random.Random) -> Mutant:
    """Returns a random mutant of a Python file."""
    with tempfile.TemporaryDirectory() as directory:
        settings, session = Path(directory, "settings.toml"), Path(directory, "session")
        settings.write_text(f"[cosmic-ray]\nmodule-path = {json.dumps(str(path))}\n")
        read_output(COSMIC_RAY, "init", settings, session)
        found = (json.loads(line)[0]["mutations"][0] for line in read_output(COSMIC_RAY, "dump", session).splitlines())
    # A line at the margin is `if TYPE_CHECKING:`, and decides nothing.
    lines = path.read_text().splitlines()
    inner = (one for one in found if lines[one["start_pos"][0] - 1].startswith(" "))
    choices = sorted((one["operator_name"], one["occurrence"]) for one in inner if LOGIC.match(one["operator_name"]))
    operator, occurrence = dice.choice(choices)
    with restoring(path):
        read_output(COSMIC_RAY, "apply", path, operator, str(occurrence))
        return Mutant(path, path.read_text())


def passes(*command: str | Path, timeout: float | None = None) -> bool:
    """Runs a command quietly. After the timeout, it ends the command with the servers that it has started."""
    quiet = subprocess.DEVNULL
    with subprocess.Popen(command, cwd=ROOT, stdout=quiet, stderr=quiet, start_new_session=True) as process:
        try:
            return process.wait(timeout) == 0
        except subprocess.TimeoutExpired:
            return False
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def passes_python(area: Area, timeout: float | None = None) -> bool:
    """Runs the Python tests of an area until the first failure."""
    tests = find(ROOT / "tests", area.python_tests)
    flags = ("--exitfirst", "--numprocesses=3", "-m", "not slow")
    return passes(sys.executable, "-m", "pytest", *flags, *tests, timeout=timeout)


def passes_rust(area: Area, timeout: float | None = None) -> bool:
    """Runs the Rust tests of an area."""
    test = ("cargo", "test", "--lib", "--test=repository")
    return not area.rust_tests or (passes(*test, "--no-run") and passes(*test, "--", *area.rust_tests, timeout=timeout))


@cache
def measure(area: Area) -> float:
    """Returns the timeout for the tests of an area. If they failed anyway, each mutant would count as noticed."""
    is_built = passes("make", "build")
    started = time.monotonic()
    if not (is_built and passes_python(area) and passes_rust(area)):
        sys.exit(f"the build or the tests of {area.sources[0]} fail without a mutant")
    return SLOWDOWN * (time.monotonic() - started) + 60


def judge(mutant: Mutant, area: Area) -> Outcome:
    """Runs the tests of an area with a mutant."""
    timeout, is_rust = measure(area), mutant.path.suffix == ".rs"
    with restoring(mutant.path):
        mutant.path.write_text(mutant.text)
        if not passes("make", "build"):
            return "does not compile"
        survives = passes_python(area, timeout) and (not is_rust or passes_rust(area, timeout))
    return "SURVIVED" if survives else "noticed"


def main() -> int:
    """Returns 1 if a mutant has survived."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--seed", type=int, default=1, help="the same seed gives the same mutants (default: %(default)s)"
    )
    parser.add_argument(
        "--minutes", type=float, default=30, help="begin no mutant after so long (default: %(default)s)"
    )
    parser.add_argument("--area", action="append", choices=AREAS, help="only this area; can be repeated")
    flags = parser.parse_args()
    dice, deadline = random.Random(flags.seed), time.monotonic() + 60 * flags.minutes  # noqa: S311 - a sample
    counts = Counter[Outcome]()
    for name in cycle(flags.area or AREAS):
        if counts and time.monotonic() > deadline:
            break
        path = dice.choice(find(ROOT, AREAS[name].sources))
        mutant = (draw_rust if path.suffix == ".rs" else draw_python)(path, dice)
        counts[outcome := judge(mutant, AREAS[name])] += 1
        print(
            f"{name}: {outcome}",
            mutant.describe() if outcome == "SURVIVED" else f"  {path.relative_to(ROOT)}",
            sep="\n",
            flush=True,
        )
    print(f"The tests have noticed {counts['noticed']} of {counts['noticed'] + counts['SURVIVED']} mutants.")
    return int(counts["SURVIVED"] > 0)


if __name__ == "__main__":
    # Without a handler, the signal would leave a mutant in the checkout.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    sys.exit(main())

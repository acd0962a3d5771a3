"""Fails if the tests have not reached a refusal in the Python code that changes clusters or stored data.

A refusal is a `raise` that makes a new exception. `refusal_log.py` measures which of them a run of tests reaches.
"""

from __future__ import annotations

import argparse
import ast
import re
import signal
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from refusal_log import GUARDED, LOG, PACKAGE, VARIABLE, find_error, is_guarded, name_place

ROOT = PACKAGE.parents[1]
EXCEPTIONS = "tests/unreached_refusals.txt"
WORDS = 9
"""The length of the message's beginning by which an exception names its refusal."""
MINIMUM = 320
"""A little less than the number of refusals. With fewer, code has probably moved out of the guarded folders."""


class Refusal(NamedTuple):
    """One `raise`. The file is relative to the checkout, and `place` is its name in the log."""

    file: str
    line: int
    function: str
    words: str
    place: str

    @property
    def name(self) -> str:
        """The name of the refusal among the exceptions. It has no line, so that it survives edits of the file."""
        return f"{self.file}: {self.function}: {self.words}"

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.function}: {self.words}"


def outline(node: ast.expr) -> str:
    """Returns the text of a string, with the names of the values that are put into it."""
    match node:
        case ast.Constant(value=value):
            return str(value)
        case ast.JoinedStr(values=parts):
            return "".join(map(outline, parts))
        case ast.BinOp(left=left, right=right):
            return outline(left) + outline(right)
        case ast.FormattedValue(value=inner) | ast.Call(func=inner) | ast.BoolOp(values=[inner, *_]):
            return outline(inner)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return f"{{{name}}}"
        case _:
            return "{...}"


def describe(error: ast.expr) -> str:
    """Returns the first words of an exception's message. A status or an errno may come before the message."""
    parts = (*error.args, error.func) if isinstance(error, ast.Call) else (error,)
    texts = [" ".join(outline(part).split()[:WORDS]) for part in parts]
    return next((text for text in texts if " " in text), texts[0])


def find_refusals(node: ast.AST, function: str = "") -> Iterator[tuple[int, str, str]]:
    """Finds the line, the function and the first words of each refusal below a node."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = node.name
    if isinstance(node, ast.Raise) and (error := find_error(node)):
        yield node.lineno, function, describe(error)
    for child in ast.iter_child_nodes(node):
        yield from find_refusals(child, function)


def list_refusals() -> Iterator[Refusal]:
    """Lists the refusals of all guarded files."""
    for path in sorted(PACKAGE.rglob("*.py")):
        if is_guarded(file := path.relative_to(PACKAGE).as_posix()):
            source = path.read_bytes()
            for line, function, words in find_refusals(ast.parse(source)):
                yield Refusal(str(path.relative_to(ROOT)), line, function, words, name_place(file, source, line))


def read_log(directory: Path) -> dict[str, set[str]]:
    """Returns the tests that have reached each place."""
    if not (directory / LOG).exists():
        sys.exit(f"no refusal was logged in {directory}: run the tests with {VARIABLE} set to its path")
    tests = defaultdict(set)
    for line in (directory / LOG).read_text(encoding="utf-8").splitlines():
        place, _, test = line.partition(" ")
        tests[place].add(test)
    return dict(tests)


def read_exceptions() -> Counter[str]:
    """Returns the names of the refusals that need no test in CI. Each has an indented reason below it."""
    text = re.sub(r"(?m)^#.*", "", (ROOT / EXCEPTIONS).read_text(encoding="utf-8"))
    names = Counter[str]()
    for name, reason in re.findall(r"(?m)^(\S.*)((?:\n +\S.*)*)", text):
        if not reason:
            sys.exit(f"{EXCEPTIONS} has no reason for: {name}")
        for file, test in re.findall(r"(tests/\S+\.py)::(\w+)", reason):
            if not (ROOT / file).exists() or f"def {test}(" not in (ROOT / file).read_text(encoding="utf-8"):
                sys.exit(f"{EXCEPTIONS} names {file}::{test}, which does not exist")
        names[re.sub(r"\.py:\d+:", ".py:", name, count=1)] += 1
    return names


def check_scope(refusals: list[Refusal], minimum: int) -> bool:
    """Returns whether the guarded folders still hold the refusals. After a rename, "0 of 0" would pass otherwise."""
    files = {(ROOT / refusal.file).relative_to(PACKAGE).as_posix() for refusal in refusals}
    empty = [folder for folder in GUARDED if not any(file.startswith(folder) for file in files)]
    for folder in empty:
        print(f"error: the guarded folder {folder} has no refusal; if it has moved, correct GUARDED in refusal_log.py")
    if is_too_few := len(refusals) < minimum:
        print(
            f"error: the guarded folders have {len(refusals)} refusals, and the minimum is {minimum}; if code has "
            "moved, extend GUARDED in refusal_log.py, and if it was deleted, lower MINIMUM in check_refusals.py"
        )
    return not (empty or is_too_few)


def check(refusals: list[Refusal], unreached: list[Refusal]) -> bool:
    """Prints how the exceptions differ from the unreached refusals, and returns whether CI passes.

    An exception whose refusal was reached is no failure, because a race may reach it only in some runs.
    """
    excused, needed = read_exceptions(), Counter(refusal.name for refusal in unreached)
    gone = excused - Counter(refusal.name for refusal in refusals)
    untested = [refusal for refusal in unreached if needed[refusal.name] > excused[refusal.name]]
    for name in excused - needed - gone:
        print(f"note: this run has reached a refusal of {EXCEPTIONS}: {name}")
    for name in gone:
        print(f"error: {EXCEPTIONS} names a refusal that is misspelt, reworded or deleted: {name}")
    for refusal in untested:
        print(f"error: no test reaches this refusal: {refusal}")
    if untested:
        print("Add a test of each to tests/safeguards/; see the section Safeguards of tests/README.md.")
    print(f"The tests have reached {len(refusals) - len(unreached)} of {len(refusals)} refusals.")
    return not (gone or untested)


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help=f"the value that {VARIABLE} had during the tests")
    parser.add_argument("--show", metavar="PATH", help="only list the refusals of the files whose path contains this")
    parser.add_argument("--minimum", type=int, default=MINIMUM, help="fail with fewer refusals (default: %(default)s)")
    flags = parser.parse_args()
    refusals, tests = list(list_refusals()), read_log(flags.directory)
    if flags.show is None:
        has_scope = check_scope(refusals, flags.minimum)
        is_tested = check(refusals, [refusal for refusal in refusals if refusal.place not in tests])
        return 0 if has_scope and is_tested else 1
    if not (shown := [refusal for refusal in refusals if flags.show in refusal.file]):
        parser.error(f"no guarded file with a refusal has {flags.show} in its path")
    for refusal in shown:
        print(refusal, *sorted(tests.get(refusal.place, ["NOT REACHED"])), sep="\n    ")
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    sys.exit(main())

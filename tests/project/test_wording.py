"""Tests the rules of `CONTRIBUTING.md` for type names and doc comments."""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.paths import ROOT

CRATE_DIRECTORIES = ("src", "crates/bbolt", "fuzz")
SOURCE_DIRECTORIES = (*CRATE_DIRECTORIES, "python", "tests", "benches", "demo", "docs")

SHARED_TYPE_NAMES = {"Error", "Kind"}
"""Type names that several modules of a crate may define."""

# An indented `type` is an associated type, whose name the trait defines.
TYPE_DEFINITION = re.compile(
    r"^(?: *(?:pub(?:\(.*?\))? )?(?:struct|enum|trait)|(?:pub(?:\(.*?\))? )?type) (\w+)", re.MULTILINE
)
BANNED_FIRST_WORD = re.compile(r"(What|Who|Whoever|Whose|Where|Whether)\b")


def find_source_files(pattern: str, *directories: str) -> list[Path]:
    """Returns the matching files in the directories, without the build output of Cargo."""
    paths = (path for directory in directories for path in (ROOT / directory).rglob(pattern))
    return [path for path in paths if "target" not in path.relative_to(ROOT).parts]


def read_first_doc_lines(path: Path) -> Iterator[str]:
    """Returns the first line of each doc comment in a Rust file."""
    previous = ""
    for line in path.read_text(encoding="utf-8").splitlines():
        text = line.strip()
        marker = text[:3]
        if marker in ("///", "//!") and previous != marker:
            yield text[3:].strip()
        previous = marker


def read_docstrings(path: Path) -> Iterator[str]:
    """Returns the docstrings in a Python file, including those of attributes and constants."""
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
            yield node.value.value.strip()


@pytest.mark.parametrize("crate", CRATE_DIRECTORIES)
def test_type_names_are_unique_in_the_crate(crate: str) -> None:
    texts = (path.read_text(encoding="utf-8") for path in find_source_files("*.rs", crate))
    names = Counter(name for text in texts for name in TYPE_DEFINITION.findall(text))

    assert [name for name, count in names.items() if count > 1 and name not in SHARED_TYPE_NAMES] == []


def test_doc_comments_do_not_begin_with_a_banned_word() -> None:
    comments = [
        (path, text)
        for pattern, read in (("*.rs", read_first_doc_lines), ("*.py", read_docstrings), ("*.pyi", read_docstrings))
        for path in find_source_files(pattern, *SOURCE_DIRECTORIES)
        for text in read(path)
    ]

    assert [f"{path}: {text[:80]}" for path, text in comments if BANNED_FIRST_WORD.match(text)] == []

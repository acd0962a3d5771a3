"""Compares the output that a page shows with that of a real run. `make examples` writes it into the page instead."""

import os
import re
import textwrap
from collections.abc import Sequence
from typing import NamedTuple

from support.docs.documents import CodeBlock, read_code_blocks

IS_UPDATE = os.environ.get("DCOS_ETCD_UPDATE_DOCS") == "1"

MASKS = {
    r"\d{8}T\d{6}Z(-r\d+)-[0-9a-f]{6}": r"BACKUP\1",
    r"\d{8}T\d{6}Z|\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d)?(\.\d+)?(Z|\+00:00)?|\b\d\d:\d\d:\d\d\b": "TIME",
    r"//[\d.]+:(2380|\d{5})\b": "//PEER",
    r"\b\d+(\.\d+)? ?([kKMG]i?B|B|bytes?)\b": "SIZE",
    r"\b[0-9a-f]{5,}\b": "ID",
    r"\b\d+(\.\d+)? ?(ms|s|(second|minute|hour|day|week|month|year)s?)\b|\b(\d+[smhdy])+\b": "DURATION",
    # The age in a table, in the first second.
    r"(?<=  )now(?=  )": "DURATION",
    # etcd commits on a timer, so the same writes fill more or fewer pages.
    r"\b\d+ \(\d+ free\)": "PAGES",
    r"\b3\.[4-7]\.\d+\b": "VERSION",
    r"\d+(\.\d+)? ?%": "SHARE",
    r"\b(leader|follower)\b": "ROLE",
    # The widths of columns follow from the masked values.
    r"-{3,}": "---",
    r"\s+": " ",
}
"""What differs between two runs. Words, keys, revisions and counts must be equal."""


class Example(NamedTuple):
    """A command of a `console` block as it is printed, with `$ ` and all its lines, and the output below it."""

    typed: str
    shown: str

    @property
    def command(self) -> str:
        return re.sub(r"(?m)^[$>] ", "", self.typed).strip()

    @property
    def status(self) -> int:
        """The exit status. A command that fails says so in a comment."""
        found = re.search(r"# exits with (\d+)$", self.command)
        return int(found[1]) if found else 0


def split_examples(text: str) -> list[Example]:
    assert text.startswith("$ "), f"{text!r} does not begin with a command"
    _, *parts = re.split(r"(?m)^(\$ (?:.*\\\n|.*\n(?=> ))*.*\n)", text)
    return list(map(Example, parts[::2], parts[1::2], strict=True))


def mask(output: str) -> list[str]:
    """Returns the masked lines. They are sorted, because members come in the order of their random ids."""
    lines = []
    for line in output.splitlines():
        masked = line
        for pattern, replacement in MASKS.items():
            masked = re.sub(pattern, replacement, masked)
        # The row of a member has its raft term and index, which each election changes.
        lines.append(re.sub(r"\b\d+\b", "NUMBER", masked) if "| ROLE |" in masked else masked)
    return sorted(filter(None, map(str.strip, lines)))


def assert_like(shown: str, printed: str, location: str) -> None:
    message = f"{location} shows\n{shown}\nbut the output is\n{printed}\n'make examples' updates the page"
    assert mask(shown) == mask(printed), message


def check_outputs(block: CodeBlock, outputs: Sequence[str]) -> None:
    """Checks an `output` block against its one output, or a `console` block against that of each command."""
    # A test may have replaced values in its copy of the block, and the page may have been rewritten since.
    block = read_code_blocks(block.page)[block.number]
    examples = split_examples(block.text) if block.language == "console" else [Example("", block.text)]
    pairs = list(zip(examples, outputs, strict=True))
    if IS_UPDATE:
        rewrite(block, "".join(example.typed + tidy(printed) for example, printed in pairs))
        return
    for example, printed in pairs:
        assert_like(example.shown, printed, f"{block.location}: {example.command}")


def tidy(output: str) -> str:
    return "".join(f"{line.rstrip()}\n" for line in output.strip("\n").splitlines())


def rewrite(block: CodeBlock, text: str) -> None:
    lines, start = block.page.read_text(encoding="utf-8").splitlines(keepends=True), block.line - 1
    indent = lines[start - 1].partition("`")[0]
    lines[start : start + len(block.text.splitlines())] = [textwrap.indent(text, indent)]
    block.page.write_text("".join(lines), encoding="utf-8")

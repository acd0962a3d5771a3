"""Reads the Markdown pages of the documentation: code blocks, headings and links."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

from support.paths import ROOT

PAGES = sorted([*ROOT.glob("*.md"), ROOT / "tests/README.md", *(ROOT / "docs").rglob("*.md")])

PROTECTION_GUIDE = ROOT / "docs/guide/protect.md"
"""The page that needs MinIO and rclone. `tests/repository/test_protection.py` runs it."""

CODE = {"python", "sh", "console", "output", "ini", "json", "toml", "yaml", "text"}
"""Languages of code blocks that the tests can check. `text` is for blocks without code, such as diagrams."""

SIGNATURES = {"py", "pycon"}
"""Languages of the signatures and the docstring examples in the generated reference. They can't be run."""

OTHER_MACHINES = "# on "
"""Start of a block whose commands run on other machines, such as `# on every master`."""


@dataclass(frozen=True)
class CodeBlock:
    """A code block of a page.

    Attributes:
        page: The Markdown file.
        line: Line number of the first line of code.
        language: The language following the opening fence.
        text: The code.
        number: Position among the blocks of the page. Unlike `line`, it stays when an earlier output is rewritten.
    """

    page: Path
    line: int
    language: str
    text: str
    number: int = 0

    @property
    def location(self) -> str:
        """Page and line, in the form that editors open."""
        return f"{page_name(self.page)}:{self.line}"

    @property
    def is_remote(self) -> bool:
        """Returns whether the commands run on other machines."""
        return self.language == "sh" and self.text.startswith(OTHER_MACHINES)

    @property
    def file(self) -> str | None:
        """The file that the block is saved as, if its first line is a comment with a file name."""
        found = re.match(r"(?:#!.*\n)?# ([\w./-]+\.(?:py|sh|toml|ini|service|timer|env|yaml))\n", self.text)
        return found[1] if found else None


def page_name(page: Path) -> str:
    """Returns the path of a page relative to the root of the project."""
    return str(page.relative_to(ROOT))


def parse_markdown(page: Path) -> list[Token]:
    return MarkdownIt("commonmark").enable("table").parse(page.read_text(encoding="utf-8"))


def read_code_blocks(page: Path) -> list[CodeBlock]:
    """Returns the code blocks of a page in order. Indented blocks have the language ''."""
    found = []
    for token in parse_markdown(page):
        if token.type in {"fence", "code_block"} and token.map:
            language = token.info.split()[0] if token.info.strip() else ""
            is_generated = language in SIGNATURES and page.parent.name == "reference"
            if language != "{toctree}" and not is_generated:
                line = token.map[0] + (token.type == "fence") + 1
                found.append(CodeBlock(page, line, language, token.content, len(found)))
    return found


def group_code_blocks(page: Path) -> dict[str, list[CodeBlock]]:
    """Returns the code blocks below each heading of level 1 and 2."""
    headings = [
        (token.map[0], following.content)
        for token, following in pairwise(parse_markdown(page))
        if token.type == "heading_open" and token.tag in {"h1", "h2"} and token.map
    ]
    found: dict[str, list[CodeBlock]] = {title: [] for _, title in headings}
    for block in read_code_blocks(page):
        found[[title for line, title in headings if line < block.line][-1]].append(block)
    return found


def read_inline_tokens(page: Path) -> Iterator[tuple[int, Token]]:
    """Returns the tokens of text outside of code blocks, with their lines."""
    for token in parse_markdown(page):
        if token.type == "inline" and token.map:
            for child in token.children or ():
                yield token.map[0] + 1, child


@cache
def find_anchors(page: Path) -> set[str]:
    """Returns the anchors of the headings, which links name following `#`."""
    tokens = parse_markdown(page)
    titles = [
        "".join(child.content for child in following.children or ())
        for token, following in pairwise(tokens)
        if token.type == "heading_open"
    ]
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def find_links(page: Path) -> Iterator[tuple[int, str]]:
    """Returns the targets of links and images, with their lines."""
    for line, token in read_inline_tokens(page):
        target = token.attrs.get("href") if token.type == "link_open" else token.attrs.get("src")
        if isinstance(target, str):
            yield line, target


def find_link_error(page: Path, target: str) -> str | None:
    """Returns what is wrong with a link, or None. Does not use the network."""
    parts = urlsplit(target)
    if parts.scheme:
        return (
            None
            if parts.scheme == "https" and "." in parts.netloc
            else "is neither a page of the documentation nor https://"
        )
    other = page.parent / unquote(parts.path) if parts.path else page
    if not other.exists():
        return "does not exist"
    is_on_site = (ROOT / "docs") in page.parents and page.name != "changelog.md"  # the site replaces that page
    if is_on_site and (ROOT / "docs") not in other.resolve().parents:
        return "is outside of docs/, so the site does not have it"
    if parts.fragment and (other.suffix != ".md" or parts.fragment not in find_anchors(other)):
        return f"{page_name(other.resolve())} has no heading for #{parts.fragment}"
    return None

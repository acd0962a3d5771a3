"""Tests of the documentation: code blocks run, links work, and the reference is complete."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import dcos_etcd
from dcos_etcd import dcos, kubernetes, testing
from dcos_etcd._base.errors import OTHER_IDS, error_id
from dcos_etcd._cluster.findings import FINDINGS
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.help import COMMANDS
from support.docs.documents import (
    CODE,
    PAGES,
    PROTECTION_GUIDE,
    CodeBlock,
    find_link_error,
    find_links,
    page_name,
    read_code_blocks,
    read_inline_tokens,
)
from support.docs.examples import split_examples
from support.docs.generated_docs import DOCS, INTERNAL_RECORDS, generate_pages
from support.docs.page_runner import PageRunner
from support.etcd.diagnosing import list_core_finding_ids
from support.etcd.releases import find_etcd
from support.needs import needs
from support.paths import ROOT
from support.problems import CLASSES, FAILURES

if TYPE_CHECKING:
    from support.docs.page_runner import PageRunner

pytestmark = needs("programs")


@pytest.fixture
def page_runner(tmp_path: Path) -> Iterator[PageRunner]:
    runner = PageRunner(tmp_path, find_etcd("3.6"))
    yield runner
    runner.close()


def test_every_code_block_has_a_language() -> None:
    assert [block.location for page in PAGES for block in read_code_blocks(page) if block.language not in CODE] == []


@pytest.mark.parametrize(
    "page", [page for page in PAGES if read_code_blocks(page) and page != PROTECTION_GUIDE], ids=page_name
)
def test_every_code_block_runs(page: Path, page_runner: PageRunner) -> None:
    for block in read_code_blocks(page):
        page_runner.run(block)
    page_runner.run_tests()


def test_links_work() -> None:
    found = [(page, line, target) for page in PAGES for line, target in find_links(page)]

    assert len(found) > 50
    errors = [(f"{page_name(page)}:{line}: {target}", find_link_error(page, target)) for page, line, target in found]
    assert [(link, error) for link, error in errors if error] == []


def test_file_names_in_the_text_exist() -> None:
    path = re.compile(r"(docs|src|tests|python|benches|demo|deploy|tools|\.ci)/[\w./-]*\w/?")
    named = [(page, line, token) for page in PAGES for line, token in read_inline_tokens(page)]

    assert [
        f"{page_name(page)}:{line}: {token.content}"
        for page, line, token in named
        if token.type == "code_inline" and path.fullmatch(token.content) and not (ROOT / token.content).exists()
    ] == []


# Blocks that are safe to paste


def find_calls(block: CodeBlock, *commands: str) -> list[list[str]]:
    """Returns the words of each call of these commands, including calls through a container or a shell function."""
    if block.language not in {"sh", "console"}:
        return []
    scripts = (
        [example.command for example in split_examples(block.text)] if block.language == "console" else [block.text]
    )
    script = re.sub(r"(?m)(^|\s)#.*", "", "\n".join(scripts)).replace("\\\n", " ")
    # As the first word of a command, `restore` is a shell function. Its definition is checked instead.
    calls = re.findall(rf"[^\s&|;] +((?:{'|'.join(commands)})(?!\S)[^\n;&|]*)", script)
    return [re.findall(r"""[^\s='"]+""", call) for call in calls]


def skips_its_plan(block: CodeBlock) -> bool:
    """Returns whether pasting the block would print a plan, and apply it before anyone has read it."""
    calls = find_calls(block, "recover", "replace-member", "revert", "put-back", "prune", "defrag")
    applied = [words for words in calls if {"--yes", "-y"} & set(words)]
    return bool({words[0] for words in applied} & {words[0] for words in calls if words not in applied})


def needs_second_run(block: CodeBlock) -> bool:
    """Returns whether the block has a repair that only prints its plan, or that carries out a plan unread."""
    calls = find_calls(block, "recover", "replace-member")
    return any({"--ask", "--help"}.isdisjoint(words) for words in calls)


def repeats_a_default(block: CodeBlock) -> bool:
    """Returns whether the block has a flag that changes nothing, and so suggests that the shorter command is unsafe."""
    calls = find_calls(block, "restore", "recover", "export", "drill", "get", "keys", "objects")
    defaults = r" (--at now|--bump-revision 1000000000|--mark-compacted|--mark-bad)\b"
    return any(re.search(defaults, " ".join(words)) for words in calls)


def test_no_block_has_a_preview_and_its_yes() -> None:
    assert [block.location for page in PAGES for block in read_code_blocks(page) if skips_its_plan(block)] == []


def test_each_repair_asks() -> None:
    assert [block.location for page in PAGES for block in read_code_blocks(page) if needs_second_run(block)] == []


def test_no_block_repeats_a_default() -> None:
    assert [block.location for page in PAGES for block in read_code_blocks(page) if repeats_a_default(block)] == []


@pytest.mark.parametrize(
    ("language", "text", "faults"),
    [
        ("sh", "dcos-etcdctl defrag\ndcos-etcdctl defrag \\\n  --yes\n", (True, False)),
        ("console", "$ dcos-etcdctl defrag\nrun: dcos-etcdctl defrag --yes\n", (False, False)),
        ("sh", "podman run tool restore /backups/ \\\n  --mark-compacted\n", (False, True)),
        ("sh", "dcos-etcdctl recover backups/ --at=now\n", (False, True)),
        ("sh", "dcos-etcdctl restore etcd.db --bump-revision 0  # no --at now\n", (False, False)),
    ],
)
def test_unsafe_blocks_are_recognized(language: str, text: str, faults: tuple[bool, bool]) -> None:
    block = CodeBlock(ROOT / "README.md", 1, language, text)

    assert (skips_its_plan(block), repeats_a_default(block)) == faults


# Completeness


def test_generated_pages_are_current() -> None:
    for page, text in generate_pages().items():
        if os.environ.get("DCOS_ETCD_UPDATE_DOCS") == "1":
            page.write_text(text, encoding="utf-8")

        assert page.read_text(encoding="utf-8") == text, "run this test with DCOS_ETCD_UPDATE_DOCS=1"


def test_reference_lists_every_public_name() -> None:
    text = "".join(page.read_text(encoding="utf-8") for page in (DOCS / "reference").glob("*.md"))
    names = [name for module in (dcos_etcd, dcos, kubernetes, testing) for name in module.__all__]

    assert Counter(re.findall(r"^### `(\w+)`", text, re.MULTILINE)) == Counter(names) - Counter(
        ["__version__", "aio", *INTERNAL_RECORDS]
    )


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_its_flags_and_an_example(command: str) -> None:
    page = DOCS / "commands.md"

    assert f"## {command}\n\n<!-- generated: flags of {command} -->" in page.read_text(encoding="utf-8")
    assert any(f"dcos-etcdctl {command} " in block.text for block in read_code_blocks(page))


def test_readme_links_to_every_page() -> None:
    linked = {ROOT / target.partition("#")[0] for _, target in find_links(ROOT / "README.md")}

    assert {*DOCS.glob("*.md"), *DOCS.glob("guide/*.md")} - linked == {DOCS / "index.md", DOCS / "changelog.md"}


def read_values(heading: str, column: int = 0, page: str = "reference/ids.md") -> list[str]:
    """Returns the code in one column of the tables below a heading."""
    section = (DOCS / page).read_text(encoding="utf-8").split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    cells = [line.split("|")[column + 1] for line in section.splitlines() if line.startswith("|")]
    values = re.findall(r"`(.+?)`", " ".join(cells))
    assert values
    return values


def search_sources(pattern: str, *paths: Path) -> set[str]:
    return {found for path in paths for found in re.findall(pattern, path.read_text(encoding="utf-8"))}


def test_every_finding_is_listed() -> None:
    ids = list_core_finding_ids()
    ids |= search_sources(r'Finding\(\s*id="(.+?)"', *Path(dcos_etcd.__file__).parent.rglob("*.py"))
    ids |= {name for name, traits in FINDINGS.items() if traits.message}

    assert sorted(read_values("Findings of `diagnostic`")) == sorted(ids) == list(FINDINGS)


def test_every_error_id_is_listed() -> None:
    errors = [getattr(dcos_etcd, name) for name in dcos_etcd.exceptions.__all__ if name.endswith("Error")]

    assert sorted(read_values("Ids of errors")) == sorted(map(error_id, [*errors, *OTHER_IDS, UsageError, Exception]))


def test_every_risk_and_problem_is_listed() -> None:
    assert sorted([*read_values("Risks"), *read_values("Problems")]) == sorted(CLASSES)
    assert sorted(name for name, kind in CLASSES.items() if kind == "failure") == FAILURES


def test_every_metric_is_listed() -> None:
    names = search_sources(r'"(\w+)": "[A-Z].+?\.",', ROOT / "python/dcos_etcd/_commands/metrics.py")

    assert sorted(read_values("Metrics", page="scripts.md")) == sorted(names)

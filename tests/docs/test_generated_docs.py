"""The generated pages lose no flag, and show no internal record."""

import re
from collections import Counter

import pytest

from dcos_etcd.cli._parsing.help import COMMANDS
from support.docs.generated_docs import DOCS, NEVER_SHARED, format_flags, generate_pages, list_rows
from support.needs import needs

pytestmark = needs("programs")


@pytest.fixture(scope="module")
def pages():
    return generate_pages()


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_names_each_of_its_flags_and_the_page_explains_it(command, pages):
    words = re.findall(r"--[\w-]+", format_flags(command))

    for row in list_rows(command):
        assert row.name in words or not row.name.startswith("--")
        assert row.meaning in pages[DOCS / "commands.md"]


def test_no_shared_flag_is_explained_twice(pages):
    rows = Counter(re.findall(r"(?m)^\| `-.*", pages[DOCS / "commands.md"]))

    assert [row for row, count in rows.items() if count > 1 and not any(flag in row for flag in NEVER_SHARED)] == []


def test_the_reference_leaves_out_internal_records(pages):
    text = pages[DOCS / "reference/models.md"]

    assert "- `applied_index`" in text
    assert [name for name in ("PeerSetup", "`samples`", "`runs`") if name in text] == []

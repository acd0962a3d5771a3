"""Tests how the output in the pages is compared and written."""

import pytest

from support.docs import examples
from support.docs.documents import read_code_blocks
from support.needs import needs

pytestmark = needs("programs")

SHOWN = "20261217T060000Z-r5-4f2a9c  3 seconds  2.1 kB\ncluster: cdf818194e3a8c32\nkeys: 4\nverdict: valid\n"


def test_ids_times_and_sizes_may_differ():
    printed = "20270101T000000Z-r5-123456  1 minute  980 B\ncluster: 8e9e05c52164694\nkeys: 4\nverdict: valid\n"

    assert examples.mask(printed) == examples.mask(SHOWN)


@pytest.mark.parametrize(("old", "new"), [("r5", "r6"), ("keys: 4", "keys: 5"), ("valid", "..."), ("keys: 4\n", "")])
def test_everything_else_must_be_equal(old, new):
    assert examples.mask(SHOWN.replace(old, new)) != examples.mask(SHOWN)


def test_an_update_keeps_commands_and_indentation(tmp_path, monkeypatch):
    monkeypatch.setattr(examples, "IS_UPDATE", True)
    template = "1. Step\n\n   ```console\n   $ first \\\n       --flag\n{}   $ second\n   ```\n\n```output\n{}```\n"
    page = tmp_path / "page.md"
    page.write_text(template.format("   old\n", ""))
    session, output = read_code_blocks(page)

    examples.check_outputs(session, ["a\n\nb", ""])
    examples.check_outputs(output, ["c\n"])

    assert page.read_text() == template.format("   a\n\n   b\n", "c\n")

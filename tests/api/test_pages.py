"""Tests of the HTML output: it has the same content as text output, runs no scripts and loads nothing."""

from __future__ import annotations

import dataclasses
import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest

from dcos_etcd import cli, compare, models
from dcos_etcd._base.output.html import html_page
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.models import KeyWithValueSize
from dcos_etcd.testing import make_snapshot
from support.docs import browser
from support.fake_api import replace_api_function
from support.needs import needs
from support.sample_models import REPORTS, STATS

FOOTER = "dcos-etcd 0.1.0, 2026-11-23 05:40:00 UTC"

# The HTML elements of a page. None of them can load or run anything.
ELEMENTS = "section style h3 p table caption tbody tr th td meter html head meta title body footer"

# Elements without an end tag.
VOID = {"meta"}

each_report = pytest.mark.parametrize("report", REPORTS.values(), ids=REPORTS)


class Page(HTMLParser):
    """A parsed HTML page: its elements with their attributes, and its visible words."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self.words: list[str] = []
        self.captions: list[str] = []
        self.open: list[str] = []
        self.feed(html)
        self.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))
        if tag not in VOID:
            self.open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        if "caption" in self.open:
            self.captions.append(data)
        elif not {"style", "title", "h3", "footer"} & set(self.open):
            self.words += data.split()


def parse_page(report: Any) -> Page:
    """Build the HTML page of a report and parse it."""
    return Page(html_page(report._printable(), generated_by=FOOTER))


def split_text_output(report: Any) -> list[str]:
    """Return the words of the text output, without table borders and step numbers, to compare them with the page."""
    text = format_blocks(report._printable().all_blocks())
    text = re.sub(r"^\+[-+]+\+$", "", text, flags=re.MULTILINE)
    text = re.sub("[\udc80-\udcff]", lambda byte: f"\\x{ord(byte[0]) - 0xDC00:02x}", text)
    return [word for word in text.replace("| ", " ").replace(" |", " ").split() if word != "|"]


def remove_colons(words: list[str]) -> list[str]:
    return [word.removesuffix(":") for word in words if word != ":"]


@each_report
def test_a_page_has_the_same_words_as_text_output(report: Any) -> None:
    assert remove_colons(parse_page(report).words) == remove_colons(split_text_output(report))


@each_report
def test_pages_run_and_load_nothing(report: Any) -> None:
    page = parse_page(report)

    assert {tag for tag, _ in page.elements} <= set(ELEMENTS.split())
    assert page.open == []
    names = {name for _, attributes in page.elements for name in attributes}
    assert names <= {"class", "colspan", "max", "value", "lang", "charset", "content", "http-equiv"}
    policy = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'"
    assert ("meta", {"http-equiv": "Content-Security-Policy", "content": policy}) in page.elements


@each_report
def test_the_styles_of_a_notebook_fragment_affect_only_the_fragment(report: Any) -> None:
    html = report._repr_html_()

    assert html.startswith('<section class="dcos-etcd ')
    rules = html[html.index("<style>") + 7 : html.index("</style>")]
    selectors = [rule.split("{")[0].strip(" }\n") for rule in rules.split("}") if "{" in rule]
    assert [selector for selector in selectors if not selector.startswith(".dcos-etcd")] == []
    assert "url(" not in html
    assert "@import" not in html


@each_report
def test_mathjax_skips_all_text_of_a_notebook_fragment(report: Any) -> None:
    whole = re.fullmatch(r'<section class="([^"]*)">((?!</section>).)*</section>', report._repr_html_(), re.DOTALL)

    assert whole
    assert {"tex2jax_ignore", "mathjax_ignore"} <= set(whole[1].split())


def test_pages_contain_no_control_characters() -> None:
    html = html_page(STATS._printable(), generated_by=FOOTER)

    assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]", html)
    assert "\\u202eelbadaer\\u2066\\u2028" in html
    assert html.encode()


def test_a_path_that_is_not_utf8_is_escaped() -> None:
    assert "<td>\\xff&lt;b&gt;.tar.gz</td>" in REPORTS["hostile path"]._repr_html_()


def test_long_tables_are_shortened_only_in_notebooks() -> None:
    long = dataclasses.replace(STATS, largest=tuple(KeyWithValueSize(f"key-{n}".encode(), n) for n in range(80)))

    assert "and 30 more" in long._repr_html_()
    assert "key-50" not in long._repr_html_()
    assert "key-79" in html_page(long._printable(), generated_by=FOOTER)


def test_only_reports_have_a_notebook_display() -> None:
    shows = {name for name in models.__all__ if hasattr(getattr(models, name), "_repr_html_")}

    assert shows == {type(report).__name__ for report in REPORTS.values()}


def test_ipython_in_a_terminal_shows_text() -> None:
    class Printer:
        def text(self, text: str) -> None:
            self.got = text

    printer = Printer()
    REPORTS["backup"]._repr_pretty_(printer, cycle=False)

    assert printer.got.startswith("snapshot:      etcd.tar.gz\n")
    assert printer.got.endswith("\n\nwarning: a learner sent it")


def test_diagnostic_writes_a_page_and_prints_the_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    replace_api_function(monkeypatch, "diagnose", REPORTS["diagnosis"])
    page = tmp_path / "health.html"

    assert cli.main(["diagnostic", "--html", str(page)]) == 1
    printed = capsys.readouterr().out
    assert cli.main(["diagnostic"]) == 1
    assert capsys.readouterr().out == printed
    html = page.read_text(encoding="utf-8")
    assert "compact &amp; defragment" in html
    assert "<title>Diagnosis of http://127.0.0.1:42340, " in html


def test_a_page_replaces_the_old_file_and_follows_no_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replace_api_function(monkeypatch, "diagnose", REPORTS["diagnosis"])
    page, other_name, link = (tmp_path / name for name in ("health.html", "other.html", "link.html"))
    page.write_text("old")
    other_name.hardlink_to(page)
    link.symlink_to(other_name)

    for path in (page, link):
        assert cli.main(["diagnostic", "--html", str(path)]) == 1

    assert "<title>Diagnosis of " in page.read_text(encoding="utf-8")
    assert page.stat().st_mode & 0o777 == 0o600
    assert other_name.read_text() == "old"
    assert link.is_symlink()


def test_an_error_names_the_directory_that_does_not_exist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    replace_api_function(monkeypatch, "diagnose", REPORTS["diagnosis"])

    assert cli.main(["diagnostic", "--html", str(tmp_path / "no" / "health.html")]) == 1
    assert capsys.readouterr().err == (f"dcos-etcdctl: error: {tmp_path}/no: No such file or directory\n")


@needs("programs")
def test_a_browser_shows_html_in_names_as_text(tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    page.write_text(html_page(STATS._printable(), generated_by=FOOTER), encoding="utf-8")

    seen = browser.open_page(page)

    assert seen.console == []
    document = Page(seen.text)
    assert remove_colons(document.words) == remove_colons(split_text_output(STATS))
    assert {tag for tag, _ in document.elements} & {"script", "img"} == set()


@pytest.mark.parametrize("values", [False, True])
def test_a_comparison_shows_the_values_that_it_has(tmp_path, values):
    make_snapshot(tmp_path / "a.db", {"/key": "<old>"})
    make_snapshot(tmp_path / "b.db", {"/key": "new" * 1000, "/added": ""})

    page = compare(tmp_path / "a.db", tmp_path / "b.db", values=values)._repr_html_()

    assert ("VALUE A" in page, "&lt;old&gt;" in page, "newne...<" in page) == (values, values, values)

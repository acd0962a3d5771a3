"""Tests of reports and progress on a terminal with 80 columns, and in a pipe."""

from __future__ import annotations

import dataclasses
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dcos_etcd._base.output.printable import FieldList
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli import _report
from dcos_etcd.testing import make_snapshot
from support import terminal
from support.sample_models import REPORTS, STATS

SHOW = """
import sys
from support.sample_models import REPORTS
from dcos_etcd.cli import _report
sys.stdout.reconfigure(errors='surrogateescape')
_report.print_report(REPORTS[sys.argv[1]]._printable())
"""

DIAGNOSTIC = """
import sys
from support.sample_models import REPORTS
import dcos_etcd
from dcos_etcd import cli
dcos_etcd.diagnose = lambda *_, **__: REPORTS["diagnosis"]
sys.exit(cli.main(["diagnostic", *sys.argv[1:]]))
"""


@pytest.mark.parametrize("name", [name for name in REPORTS if name != "hostile path"])
def test_reports_fit_80_columns_without_losing_text(name: str) -> None:
    blocks = REPORTS[name]._printable().blocks

    plain = terminal.remove_styles(format_blocks(blocks, terminal.COLUMNS))

    assert max(map(len, plain.splitlines())) <= terminal.COLUMNS
    assert {letter for letter in plain if not letter.isprintable()} <= {"\n"}
    # Long text is wrapped, and no word is lost.
    words = format_blocks(blocks).replace("+", " ").replace("|", " ").split()
    assert [word for word in words if word not in "".join(plain.split()) and set(word) != {"-"}] == []


def test_long_keys_are_wrapped() -> None:
    shown = terminal.remove_styles(terminal.run_python(SHOW, "stats")[1])

    assert "/long" * 60 in "".join(shown.split())
    assert "…" not in shown
    assert max(map(len, shown.splitlines())) == terminal.COLUMNS


def test_lists_of_urls_are_wrapped_after_a_comma() -> None:
    urls = [f"https://etcd-{number}.a-long-host-name.example.org:2379" for number in range(3)]
    long_url = f"https://{'a' * 90}.example.org:2379"
    fields = FieldList([("client urls", ",".join(urls)), ("peer url", long_url)])

    lines = format_blocks([fields], terminal.COLUMNS).splitlines()

    assert [line.split()[-1] for line in lines] == [f"{urls[0]},", f"{urls[1]},", urls[2], long_url]


@pytest.mark.parametrize("host", ["", "10.0.0.1:"])
def test_a_path_stays_in_one_line(host: str) -> None:
    path = f"{host}/var/lib/{'etcd-' * 15}/before-recovery"

    lines = format_blocks([FieldList([("old data", path)])], terminal.COLUMNS).splitlines()

    assert lines == [f"old data: {path}"]


def test_list_prints_one_line_for_each_backup() -> None:
    [backup] = REPORTS["backups"].snapshots
    backup = dataclasses.replace(backup, name="20261217T060000Z-r1234567890-4f2a9c", problem="not-restorable")
    report = dataclasses.replace(REPORTS["backups"], snapshots=(backup, backup))

    lines = format_blocks(report._printable().blocks, terminal.COLUMNS).splitlines()

    assert lines[0].split() == ["NAME", "AGE", "SIZE", "NOTES"]
    assert sum(line.startswith(backup.name) for line in lines) == 2
    assert max(map(len, lines)) <= terminal.COLUMNS


def test_prune_wraps_the_rules_and_not_the_names_of_backups() -> None:
    plan = REPORTS["prune"]
    decision = dataclasses.replace(plan.decisions[0], keep=("newest", "last", "hourly", "daily", "weekly", "monthly"))
    report = dataclasses.replace(plan, decisions=(decision,))

    lines = format_blocks(report._printable().blocks, terminal.COLUMNS).splitlines()

    assert [line.split()[-1] for line in lines[:3]] == ["BY", "weekly,", "monthly"]
    assert decision.backup.name in lines[1].split()


def test_critical_findings_are_red_or_bold_with_no_color() -> None:
    assert (
        "\x1b[1;31munhealthy: the member does not answer [endpoint-unreachable]\x1b[0m"
        in terminal.run_python(SHOW, "diagnosis")[1]
    )
    without = terminal.run_python(SHOW, "diagnosis", NO_COLOR="1")[1]
    assert "\x1b[1munhealthy: the member does not answer [endpoint-unreachable]\x1b[0m" in without
    assert "\x1b[1;3" not in without


@pytest.mark.parametrize(
    ("variables", "style"),
    [({}, "\x1b[1;33m{}\x1b[0m\n"), ({"NO_COLOR": "1"}, "\x1b[1m{}\x1b[0m\n"), ({"TERM": "dumb"}, "{}\n")],
)
def test_warnings_are_yellow(variables: dict[str, str], style: str) -> None:
    code = "from dcos_etcd.cli._output import print_warnings; print_warnings(['data is lost'])"

    assert terminal.run_python(code, **variables) == (0, style.format("dcos-etcdctl: warning: data is lost"))


def test_dumb_terminal_gets_plain_text() -> None:
    assert (
        terminal.run_python(SHOW, "diagnosis", TERM="dumb")[1]
        == format_blocks(REPORTS["diagnosis"]._printable().blocks) + "\n"
    )


def test_pipe_gets_plain_text_despite_force_color(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for variable in ("FORCE_COLOR", "CLICOLOR_FORCE", "TTY_COMPATIBLE"):
        monkeypatch.setenv(variable, "1")

    _report.print_report(STATS._printable())

    assert capsys.readouterr().out == format_blocks(STATS._printable().blocks) + "\n"


def test_json_is_the_same_on_a_terminal_and_in_a_pipe() -> None:
    code, shown = terminal.run_python(DIAGNOSTIC, "-w", "json")
    environment: dict[str, Any] = {"PYTHONPATH": ":".join(sys.path)}
    piped = subprocess.run(
        [sys.executable, "-c", DIAGNOSTIC, "-w", "json"], capture_output=True, text=True, check=False, env=environment
    )

    assert (code, shown) == (piped.returncode, piped.stdout) == (1, piped.stdout)
    assert shown.startswith('{"header":')


# Progress.

DIFF = """
import sys
from dcos_etcd import cli
from dcos_etcd._calls import progress
progress._DELAY_SECONDS = 0
sys.exit(cli.main(["diff", *sys.argv[1:]]))
"""


@pytest.mark.parametrize("form", ["table", "json"])
def test_progress_bar_ends_before_the_first_difference(tmp_path: Path, form: str) -> None:
    # Progress is reported only after some thousand keys.
    equal_keys = {f"/{number}": "" for number in range(5000)}
    for name, value in (("a.db", "1"), ("b.db", "2")):
        make_snapshot(tmp_path / name, {"/a": value, "/b": value, **equal_keys})
    code, written = terminal.run_python(DIFF, str(tmp_path / "a.db"), str(tmp_path / "b.db"), "-w", form)

    assert code == 1
    progress, _, differences = written.rpartition("\r\x1b[K")
    assert progress.startswith("\r\x1b[K") is (form == "table"), "only a table has a progress bar"
    assert "\n" not in progress
    assert differences.startswith("CHANGE     REVISION A" if form == "table" else '{"part":')


GET = "import sys; from dcos_etcd.cli import main; sys.exit(main(['get', *sys.argv[1:]]))"


def test_long_values_are_shortened_on_a_terminal(tmp_path: Path) -> None:
    make_snapshot(tmp_path / "a.db", {"/a": "x" * 5000})

    written = terminal.run_python(GET, str(tmp_path / "a.db"), "/a")[1]

    assert f"{'x' * 1000}...\n(shortened; --print-value-only prints all 5000 bytes)" in written


FAIL = """
from dcos_etcd._calls import progress
from dcos_etcd._calls.progress import open_progress
progress._DELAY_SECONDS = 0
with open_progress(True) as callback:
    callback("receive", 500, 1000)
    raise RuntimeError("the disk is full")
"""


def test_the_progress_line_is_removed_after_an_error() -> None:
    code, written = terminal.run_python(FAIL)

    assert code == 1
    assert written.startswith("\r\x1b[Kreceiving [##########----------] 500 B of 1.0 kB\r\x1b[KTraceback")


def test_a_dumb_terminal_shows_no_progress() -> None:
    assert terminal.run_python(FAIL, TERM="dumb")[1].startswith("Traceback")


REPORT_AFTER_THE_END = """
from dcos_etcd._calls import progress
progress._DELAY_SECONDS = 0
with progress.open_progress(True) as callback:
    pass
callback("read", 500, 1000)
"""


def test_a_removed_progress_bar_is_not_drawn_again() -> None:
    assert terminal.run_python(REPORT_AFTER_THE_END) == (0, "")

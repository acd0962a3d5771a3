"""A plugin for pytest that applies the list of a release's tests which fail with today's package.

The list has three kinds of entries. `#` begins a comment line. TESTS is a file, a test function or one of its cases.

    minimum-passed NUMBER
    not-run TESTS
    CLASS TESTS
        a text that the error of each of these tests must contain

The text keeps an entry from excusing a second, unrelated failure.
"""

import re
from collections.abc import Generator
from pathlib import Path
from typing import NamedTuple

import pytest

CLASSES = ("wording", "private-name", "corrected-result")
"""The only reasons for which a test of a release may fail."""

NOT_RUN = "not-run"
"""The class of the tests that need machines, or that examine the release's checkout and not the package."""

MINIMUM = "minimum-passed"


class Entry(NamedTuple):
    """Some tests that may fail with one text, or that don't run."""

    kind: str
    tests: str
    text: str

    def covers(self, node: str) -> bool:
        """Returns whether the entry names a test, or something that contains it."""
        return node == self.tests or node.startswith((f"{self.tests}/", f"{self.tests}::", f"{self.tests}["))


def read_list(path: Path) -> tuple[list[Entry], int]:
    """Returns the entries, and the number of tests that must pass."""
    entries, minimum = [], 0
    for kind, value, text in re.findall(r"^([^#\s]+) *(.*)(?:\n +(\S.*))?", path.read_text(), re.MULTILINE):
        if kind == MINIMUM:
            minimum = int(value)
        elif kind not in (*CLASSES, NOT_RUN):
            raise pytest.UsageError(f"{path} has the unknown class {kind}")
        elif kind in CLASSES and not text:
            raise pytest.UsageError(f"{path}: {value} needs the text of its failure, indented on the next line")
        else:
            entries.append(Entry(kind, value, text))
    if minimum < 1:
        raise pytest.UsageError(f"{path} needs a line '{MINIMUM} NUMBER'")
    return entries, minimum


class ExpectedFailures:
    """Excuses the listed failures. Fails the run if an entry excuses nothing, or if too few tests pass."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._entries, self._minimum = read_list(path)
        self._is_needed: dict[Entry, bool] = {}
        self._passed = 0

    def _find(self, node: str) -> Entry | None:
        return next((entry for entry in self._entries if entry.covers(node)), None)

    def _is_left_out(self, node: str) -> bool:
        return any(entry.kind == NOT_RUN and entry.covers(node) for entry in self._entries)

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        """Leaves out whole files, which may not even be importable."""
        return self._is_left_out(str(collection_path.relative_to(config.rootpath))) or None

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Leaves out single tests."""
        items[:] = [item for item in items if not self._is_left_out(item.nodeid)]

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Turns a failure with the listed text into an expected one."""
        report = yield
        entry = self._find(item.nodeid)
        # Only the error is searched. The report also has the source of the test, which would match any failure.
        if entry and report.failed and call.excinfo and entry.text in call.excinfo.exconly():
            report.outcome, report.wasxfail = "skipped", entry.kind
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Counts the passed tests, and notes which entries are needed."""
        if report.when == "call" and report.passed:
            self._passed += 1
        if entry := self._find(report.nodeid):
            self._is_needed[entry] = self._is_needed.get(entry, False) or not report.passed

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """An entry that is not needed would hide a later break, and so would tests that are not collected."""
        if hasattr(session.config, "workerinput"):
            return
        if unneeded := [entry.tests for entry, is_needed in self._is_needed.items() if not is_needed]:
            print(f"\nthese pass, so remove them from {self._path}:", *unneeded, sep="\n")
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        if self._passed < self._minimum:
            print(f"\nonly {self._passed} tests have passed, but {self._path} demands {self._minimum}")
            session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds `--expected-failures`."""
    parser.addoption("--expected-failures", type=Path, required=True, help="the list")


def pytest_configure(config: pytest.Config) -> None:
    """Reads the list."""
    config.pluginmanager.register(ExpectedFailures(config.getoption("expected_failures")))

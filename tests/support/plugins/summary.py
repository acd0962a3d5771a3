"""Ends a run with one summary, and lets an interrupted run go on where it was.

With `--resume`, each result is appended to a file in pytest's cache. The file belongs to one state of the checkout.
"""

import hashlib
import json
import os
import re
import subprocess
from collections import Counter

import pytest

MISSING_ETCD = re.compile(r"(no etcd \S+) in .*", re.DOTALL)

DONE = ("passed", "expected failure")

ENDED = "the run ended before they finished"


def pytest_addoption(parser):
    parser.addoption("--resume", action="store_true", help="leave out the tests that have passed on this checkout")


def pytest_configure(config):
    config.pluginmanager.register(Summary(config))


def describe_checkout(root):
    """Returns a digest of all files that git does not ignore, and of the variables that change what a test does."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=root)
    variables = sorted(pair for pair in os.environ.items() if pair[0].startswith(("DCOS_ETCD_", "PROPTEST_")))
    digest = hashlib.sha256(repr([pair for pair in variables if pair[0] != "DCOS_ETCD_TEST_REFUSALS"]).encode())
    for name in sorted(listed.split(b"\0")):
        if (path := root / os.fsdecode(name)).is_file():
            digest.update(name + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]


def judge_skip(report):
    if not hasattr(report, "wasxfail"):
        return "not run", read_reason(report)
    return ("not run", report.wasxfail) if "[NOTRUN]" in report.wasxfail else ("expected failure",)


def read_reason(report):
    return MISSING_ETCD.sub(r"\1: run make etcd-binaries", report.longrepr[2]).removeprefix("Skipped: ")


class Summary:
    """A test has passed only if its call has, and its fixtures have ended without an error."""

    def __init__(self, config):
        self._is_worker = hasattr(config, "workerinput")
        self._chosen, self._begun = set(), {}
        self._results, self._reasons, self._once_failed = {}, {}, set()
        self._file = None
        if config.getoption("resume"):
            self._file = config.cache.mkdir("results") / f"{describe_checkout(config.rootpath)}.jsonl"
            self._load()
        # A shared fixture ends with a later test, which may not use it. So the whole file runs again.
        again = tuple(test.partition("::")[0] + "::" for test, reason in self._reasons.items() if reason == "teardown")
        self._results = {test: outcome for test, outcome in self._results.items() if not test.startswith(again)}
        self._earlier = {test for test, outcome in self._results.items() if outcome in DONE}

    def _load(self):
        for stale in set(self._file.parent.iterdir()) - {self._file}:
            stale.unlink(missing_ok=True)
        # A kill can cut the last line short.
        for line in self._file.read_text().splitlines() if self._file.exists() else ():
            if line.endswith("}"):
                self._add(**json.loads(line))

    def _add(self, test, outcome, reason):
        self._results[test], self._reasons[test] = outcome, reason
        if outcome == "failed":
            self._once_failed.add(test)

    def _record(self, test, outcome, reason=""):
        self._add(test, outcome, reason)
        if self._file and not self._is_worker:
            with self._file.open("a") as file:
                file.write("\n" + json.dumps({"test": test, "outcome": outcome, "reason": reason}))

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if item.nodeid not in self._earlier]

    def pytest_collection_finish(self, session):
        self._chosen.update(item.nodeid for item in session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        self._chosen.update(ids)

    def pytest_collectreport(self, report):
        # A file that can't be imported is tried again by each run, so its result is not stored.
        if not report.passed:
            self._add(report.nodeid, *(("failed", "") if report.failed else ("not run", read_reason(report))))

    def pytest_runtest_logreport(self, report):
        test = report.nodeid
        if report.failed:
            self._begun[test] = ("failed",)
            self._record(test, "failed", report.when)
        elif report.skipped:
            self._begun.setdefault(test, judge_skip(report))
        elif report.when == "call":
            self._begun.setdefault(test, ("passed",))
        if report.when == "teardown" and (outcome := self._begun.pop(test, ("failed",))) != ("failed",):
            self._record(test, *outcome)

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._earlier:
            session.exitstatus = pytest.ExitCode.OK
        if self._is_worker or session.config.getoption("collectonly"):
            return
        if exitstatus == pytest.ExitCode.OK and not self._chosen <= self._results.keys():
            session.exitstatus = pytest.ExitCode.INTERRUPTED
        # The results of a run during which a file has changed are those of neither state.
        if self._file and self._file.stem != describe_checkout(session.config.rootpath):
            self._file.unlink(missing_ok=True)

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter, config):
        if not config.getoption("collectonly"):
            terminalreporter.section("summary of this checkout" if self._file else "summary")
            for line in self._describe():
                terminalreporter.line(line)

    def _describe(self):
        results = dict.fromkeys(self._chosen, "not run") | self._results
        counts = Counter(results.values())
        yield f"passed:  {counts['passed']}" + f", and {counts[DONE[1]]} expected failures" * (DONE[1] in counts)
        if self._earlier:
            yield f"  {len(self._earlier)} of them in earlier runs; to repeat those, delete {self._file}"
        yield from (f"  after a failure: {test}" for test in sorted(self._once_failed) if results.get(test) in DONE)
        yield f"failed:  {counts['failed']}"
        yield from (f"  {test}" for test in sorted(results) if results[test] == "failed")
        yield f"not run: {counts['not run']}"
        unrun = (test for test, outcome in results.items() if outcome == "not run")
        reasons = Counter(self._reasons.get(test, ENDED) for test in unrun)
        yield from (f"  {count:5} {reason}" for reason, count in reasons.most_common())

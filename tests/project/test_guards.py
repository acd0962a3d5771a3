"""Tests the plugins with which CI refuses skipped tests, and failures of a release's tests that are not listed."""

import os
import runpy
import subprocess
import sys

import pytest

from support.paths import ROOT

TESTS = """
import pytest
def test_passes(): pass
def test_fails(): assert False
def test_skips(): pytest.skip("the program is missing")
@pytest.mark.skipif(True, reason="the program is missing")
def test_is_marked(): pass
"""


@pytest.fixture
def run_pytest(tmp_path):
    (tmp_path / "test_a.py").write_text(TESTS)
    variables = os.environ | {"PYTHONPATH": str(ROOT / "tools/pytest_plugins"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(*arguments):
        command = [sys.executable, "-m", "pytest", *arguments]
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)

    return run


def test_each_kind_of_skip_fails(run_pytest, tmp_path):
    (tmp_path / "test_b.py").write_text("import pytest\npytest.importorskip('missing_module')")

    done = run_pytest("-p", "no_skips", "-k", "not test_fails", "--continue-on-collection-errors")

    assert done.returncode == 1
    assert "1 failed, 1 passed, 1 deselected, 2 errors" in done.stdout


def test_a_skipped_rust_test_does_not_count_as_passed():
    output = "skipped a::b: no gzip\nskipped a::b: no zstd\ntest result: ok. 3 passed; 0 failed"

    result = runpy.run_path(ROOT / "tools/basic_tests.py")["run"]("echo", output)

    assert str(result) == "2 passed, 0 failed, 1 skipped"


MINIMUM = "minimum-passed 1\n"
EXCUSE = "wording test_a.py::test_fails\n    assert False\n"


@pytest.mark.parametrize(
    ("listed", "status", "message"),
    [
        (MINIMUM + EXCUSE, 0, "1 xfailed"),
        (MINIMUM + "not-run test_a.py::test_fails", 0, "1 passed, 2 skipped in"),
        (MINIMUM + EXCUSE.replace("test_fails", "test_fail"), 1, "1 failed"),
        (MINIMUM + EXCUSE.replace("assert False", "KeyError"), 1, "1 failed"),
        (MINIMUM + EXCUSE.replace("assert False", "def test_fails"), 1, "1 failed"),
        (MINIMUM + EXCUSE + EXCUSE.replace("test_fails", "test_passes"), 1, "these pass, so remove them"),
        ("minimum-passed 2\n" + EXCUSE, 1, "only 1 tests have passed"),
        (EXCUSE, pytest.ExitCode.USAGE_ERROR, "needs a line 'minimum-passed"),
        (MINIMUM + "wording test_a.py::test_fails", pytest.ExitCode.USAGE_ERROR, "needs the text of its failure"),
        (MINIMUM + EXCUSE.replace("wording", "flaky"), pytest.ExitCode.USAGE_ERROR, "unknown class flaky"),
    ],
)
def test_exactly_the_listed_tests_may_fail(run_pytest, tmp_path, listed, status, message):
    (tmp_path / "list.txt").write_text(listed)

    done = run_pytest("-p", "expected_failures", "--expected-failures=list.txt")

    assert done.returncode == status
    assert message in done.stdout + done.stderr


@pytest.mark.parametrize(
    ("old", "new", "left_out"),
    [
        ("import os", "import sys\ndef helper(): pass", ["test_a", "test_a_more", "test_b"]),
        ("assert 2", "pass", ["test_b"]),
        ("test_b", "test_renamed", ["test_a", "test_a_more"]),
        ("LIMIT = 1", "LIMIT = 2", []),
    ],
)
def test_each_changed_test_of_a_release_runs(tmp_path, old, new, left_out):
    released = "import os\nLIMIT = 1\ndef test_a(): assert 1\ndef test_a_more(): assert 2\ndef test_b(): assert 3\n"
    (tmp_path / "released.py").write_text(released)
    (tmp_path / "present.py").write_text(released.replace(old, new))
    list_same_tests = runpy.run_path(ROOT / "tools/release_tests.py")["list_same_tests"]

    assert list_same_tests(tmp_path / "released.py", tmp_path / "present.py") == left_out

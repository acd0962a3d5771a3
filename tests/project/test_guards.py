"""Tests that CI does not count a skipped test as passed."""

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

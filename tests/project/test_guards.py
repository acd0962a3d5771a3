"""Tests that no run counts a test as passed that has not run, and that an interrupted run goes on."""

import os
import re
import subprocess
import sys
from functools import partial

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


INTERRUPTED = """
import pathlib, pytest
def note(name):
    with open("runs.mark", "a") as file:
        file.write(name)
def test_first(): note("1")
def test_fails(): assert note("2")
def test_is_interrupted():
    if not pathlib.Path("once.mark").exists():
        pathlib.Path("once.mark").touch()
        raise KeyboardInterrupt
def test_last(): note("4")
"""

SHARING = """
import pytest
@pytest.fixture(scope="module")
def server():
    yield
    raise OSError
def test_uses_it(server): pass
def test_is_the_last(): pass
"""

NEEDING = """
import pytest
from support.needs import check_declared, needs
@pytest.fixture
def plane(needs_kubernetes): check_declared("kubernetes")
@pytest.fixture
def scene(plane): pass
def test_through_fixtures(scene): pass
@needs("stores")
def test_directly(): check_declared("stores")
def test_undeclared(): check_declared("stores")
"""


@pytest.fixture
def run_pytest(tmp_path):
    (tmp_path / "test_a.py").write_text(TESTS)
    (tmp_path / ".gitignore").write_text("*.mark\n__pycache__\n")
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    variables = os.environ | {
        "PYTHONPATH": f"{ROOT}/tools/pytest_plugins:{ROOT}/tests",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }

    def run(*arguments):
        command = [sys.executable, "-m", "pytest", *arguments]
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)

    return run


def test_each_kind_of_skip_fails(run_pytest, tmp_path):
    (tmp_path / "test_b.py").write_text("import pytest\npytest.importorskip('missing_module')")

    done = run_pytest("-p", "no_skips", "-k", "not test_fails", "--continue-on-collection-errors")

    assert done.returncode == 1
    assert "1 failed, 1 passed, 1 deselected, 2 errors" in done.stdout


def read_summary(done):
    return re.findall(r"^(?:passed|failed|not run): +(\d+)", done.stdout, re.MULTILINE)


@pytest.mark.slow
@pytest.mark.parametrize("workers", [[], ["-p", "xdist", "-n", "1"]], ids=["alone", "xdist"])
def test_an_interrupted_run_goes_on_until_a_file_changes(run_pytest, tmp_path, workers):
    (tmp_path / "test_a.py").write_text(INTERRUPTED)
    run = partial(run_pytest, "-p", "support.plugins.summary", "--resume", *workers)

    first, second = run(), run()
    ran = (tmp_path / "runs.mark").read_text()
    (tmp_path / "new.txt").touch()
    run()

    # xdist counts the interrupted test as failed.
    assert read_summary(first) == (["1", "2", "1"] if workers else ["1", "1", "2"])
    assert "the run ended before they finished" in first.stdout
    assert (read_summary(second), second.returncode) == (["3", "1", "0"], 1)
    assert (ran, (tmp_path / "runs.mark").read_text()) == ("1224", "1224124")


def test_a_shared_fixture_that_ends_badly_fails_each_run(run_pytest, tmp_path):
    (tmp_path / "test_a.py").write_text(SHARING)

    runs = [run_pytest("-p", "support.plugins.summary", "--resume") for _ in range(2)]

    assert [(done.returncode, read_summary(done)) for done in runs] == [(1, ["1", "1", "0"])] * 2


def test_a_run_during_which_a_file_changes_is_not_continued(run_pytest, tmp_path):
    (tmp_path / "test_a.py").write_text("import pathlib\ndef test_edits(): pathlib.Path('new.txt').touch()")
    run_pytest("-p", "support.plugins.summary", "--resume")
    (tmp_path / "new.txt").unlink()

    assert "earlier runs" not in run_pytest("-p", "support.plugins.summary", "--resume").stdout


@pytest.mark.parametrize(
    ("test", "status"),
    [("def test_a(): pytest.exit('', returncode=0)", 2), ("@pytest.mark.xfail(run=False)\ndef test_a(): pass", 0)],
)
def test_a_test_that_pytest_has_left_out_is_not_run(run_pytest, tmp_path, test, status):
    (tmp_path / "test_a.py").write_text(f"import pytest\n{test}")

    done = run_pytest("-p", "support.plugins.summary")

    assert (done.returncode, read_summary(done)) == (status, ["0", "0", "1"])


def test_a_skipped_test_is_not_run_in_each_summary(run_pytest):
    for _ in range(2):
        done = run_pytest("-p", "support.plugins.summary", "--resume")

        assert (read_summary(done), "2 the program is missing" in done.stdout) == (["1", "1", "2"], True)


def test_fixtures_give_a_test_its_markers(run_pytest, tmp_path):
    (tmp_path / "test_a.py").write_text(NEEDING)
    run = partial(run_pytest, "-p", "support.plugins.marking", "-rA", "-m")

    assert "PASSED test_a.py::test_through_fixtures" in run("kubernetes and releases and extra").stdout
    assert "1 passed, 2 deselected" in run("stores").stdout
    assert "lacks the fixture needs_stores" in run("not extra").stdout


@pytest.mark.slow
def test_all_tests_of_a_group_run_in_one_worker(run_pytest, tmp_path):
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(f"def test_{name}(needs_kubernetes): pass")

    done = run_pytest("-p", "support.plugins.marking", "-p", "xdist", "-n3", "-vv")

    workers = re.findall(r"\[(gw\d)\].* PASSED", done.stdout)
    assert workers == [workers[0]] * 3

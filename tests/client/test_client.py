"""Runs pytest and the tour in older Pythons, which have only the folder `client` of the bundle on its path."""

import re
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from client.places import PYTHON_36, PYTHON_314
from dcos_etcd.testing import EtcdBinaries
from support.docs.documents import read_code_blocks
from support.docs.examples import assert_like
from support.docs.page_runner import PageRunner
from support.paths import ROOT

END = "--- end of the block"


def run_old(bundle, python, runner, *words):
    variables = runner.environment | {"PYTHONPATH": str(bundle / "client"), "PYTHONDONTWRITEBYTECODE": "1"}
    return subprocess.run(
        [python, *words], cwd=runner.directory, env=variables, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize(
    ("python", "header"),
    [(PYTHON_36, r"Python 3\.6\..*pytest-4\.4\."), pytest.param(PYTHON_314, r"Python 3\.14\.", marks=pytest.mark.slow)],
    ids=["dcos", "3.14"],
)
def test_with_pytest(bundle, tmp_path, python, header):
    files = sorted(Path(__file__).with_name("old_python").glob("*.py"))
    (tmp_path / "pytest.ini").touch()
    flags = ("--noconftest", "-c", "pytest.ini", "-p", "no:cacheprovider", f"--basetemp={tmp_path}/tests")

    done = run_old(bundle, python, PageRunner(tmp_path, EtcdBinaries.find()), "-m", "pytest", *flags, *files)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(header, done.stdout)


def test_the_tour_has_the_same_output(bundle, tmp_path):
    blocks, script, shown = read_code_blocks(ROOT / "docs/guide/python.md"), [], []
    with closing(PageRunner(tmp_path, EtcdBinaries.find())) as runner:
        for block, following in zip(blocks, [*blocks[1:], None], strict=True):
            # The page says that `aio` needs a newer Python.
            is_example = block.language == "python" and not block.file and "aio." not in block.text
            if (
                is_example
                and run_old(bundle, PYTHON_36, runner, "-c", f"compile({block.text!r}, '', 'exec')").returncode == 0
            ):
                script += [runner.insert_real_paths(block.text), f"print({END!r})"]
                shown.append(following if following and following.language == "output" else None)

        done = run_old(bundle, PYTHON_36, runner, "-c", "\n".join(script))
        output = runner.insert_documented_paths(done.stdout)

    assert (done.returncode, len(shown)) == (0, 10), done.stderr
    # The tour has one warning, and does not configure `logging`.
    [warning] = done.stderr.splitlines()
    assert "has no effect" in warning
    for block, printed in zip(shown, output.split(f"{END}\n"), strict=False):
        if block:
            assert_like(block.text, printed, block.location)

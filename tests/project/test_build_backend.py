"""Tests that a build on another operating system ends before it compiles anything."""

import pytest

from support.command_line import run_program
from support.paths import ROOT


@pytest.mark.parametrize(("system", "status"), [("darwin", 1), ("win32", 1), ("linux", 0)])
def test_other_systems_are_sent_to_the_image(system, status):
    program = "import subprocess, sys; _, sys.path[0], sys.platform = sys.argv; import build_backend"

    done = run_program(program, ROOT / "tools", system)

    assert (done.returncode, "docker build" in done.stderr) == (status, status != 0), done.stderr

"""Tests that a short command loads only what it uses. Its start takes longer than its work."""

import subprocess
import sys

import pytest

SLOW = {"asyncio", "getpass", "inspect", "logging", "shutil", "subprocess", "textwrap"}

# Each program with the number of our modules that it may load, and the slow ones of Python that it needs.
PROGRAMS = {
    "command": ("from dcos_etcd.cli import main; assert main(['status', sys.argv[1]]) == 0", 64, set()),
    "import": ("import dcos_etcd", 1, set()),
    "first call": ("import dcos_etcd; dcos_etcd.status(sys.argv[1])", 40, set()),
    "repository": ("import dcos_etcd; dcos_etcd.Repository(sys.argv[2]).list()", 55, set()),
    "agent": ("from dcos_etcd._cluster.agent import Agent; Agent(None, None).bind_calls()", 60, SLOW - {"asyncio"}),
    "plugin": ("import dcos_etcd.pytest_plugin", 2, SLOW),
}


@pytest.mark.parametrize(("program", "most", "needed"), PROGRAMS.values(), ids=PROGRAMS)
def test_a_start_loads_few_modules(program, most, needed, archive, tmp_path):
    text = f"import sys\n{program}\nprint(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", text, archive, tmp_path], capture_output=True, text=True, check=True)
    loaded = set(done.stdout.splitlines()[-1].split())

    assert len({name for name in loaded if name.startswith("dcos_etcd")}) <= most
    assert loaded & SLOW <= needed

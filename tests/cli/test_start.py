"""Tests that a short command loads only what it uses. Its start takes longer than its work."""

import subprocess
import sys

PROGRAM = """
import sys
from dcos_etcd.cli import main
assert main(["status", sys.argv[1]]) == 0
print(*sys.modules, file=sys.stderr)
"""


def test_status_loads_few_modules(archive):
    done = subprocess.run([sys.executable, "-c", PROGRAM, archive], capture_output=True, text=True, check=True)
    loaded = set(done.stderr.split())

    assert len({name for name in loaded if name.startswith("dcos_etcd")}) <= 66
    assert loaded.isdisjoint({"asyncio", "getpass", "logging", "shutil", "subprocess", "textwrap"})

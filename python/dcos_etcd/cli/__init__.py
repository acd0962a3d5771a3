"""The command line `dcos-etcdctl`: parses the arguments, calls the public API and prints the result.

Results go to stdout, and errors, warnings and progress to stderr. Exit status: 0 done (`diagnostic`: healthy), 1 failed
or unhealthy, 2 wrong usage, 130 interrupted, 141 the reader of stdout closed the pipe, 143 terminated.

The module of a command is imported only when the command runs: see `_parsing/parser.py`.
"""

import os
import sys

__all__ = ["main"]

# The directories of PYTHONPATH are searched last. They can contain modules for another version of Python, as in the
# shell of DC/OS, and those must not hide modules of the standard library, such as `dataclasses`.
_directories = {os.path.abspath(path) for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path}  # noqa: PTH100 - `pathlib` is not loaded yet
sys.path.sort(key=_directories.__contains__)

from dcos_etcd.cli._main import main  # noqa: E402 - its imports need the sorted path

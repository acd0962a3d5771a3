"""The command line `dcos-etcdctl`: parses the arguments, calls the public API and prints the result.

Results go to stdout, and errors, warnings and progress to stderr. Exit status: 0 done (`diagnostic`: healthy), 1 failed
or unhealthy, 2 wrong usage, 130 interrupted, 141 the reader of stdout closed the pipe, 143 terminated.

The module of a command is imported only when the command runs: see `_parsing/parser.py`.
"""

import gc
import os
import sys
lazy from collections.abc import Sequence

lazy from dcos_etcd.cli._main import run as _run

__all__ = ["main"]

# The directories of PYTHONPATH are searched last. They can contain modules for another version of Python, as in the
# shell of DC/OS, and those must not hide modules of the standard library, such as `dataclasses`.
_directories = {os.path.abspath(path) for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path}  # noqa: PTH100 - `pathlib` is not loaded yet
sys.path.sort(key=_directories.__contains__)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status.

    Args:
        arguments: The command line without the program name; `None` for `sys.argv`.
    """
    if arguments is not None:
        return _run(arguments)
    # The process is ours. With the usual threshold, collections cost a tenth to a fifth of the time.
    gc.set_threshold(50_000)
    status = _run(sys.argv[1:])
    gc.freeze()  # the last collection would visit all modules
    return status

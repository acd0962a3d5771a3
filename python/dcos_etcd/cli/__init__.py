"""The command line `dcos-etcdctl`: parses the arguments, calls the public API and prints the result.

Results go to stdout, and errors, warnings and progress to stderr. Exit status: 0 done (`diagnostic`: healthy), 1 failed
or unhealthy, 2 wrong usage, 130 interrupted, 141 the reader of stdout closed the pipe, 143 terminated.

The module of a command is imported only when the command runs: see `_parser.py`.
"""

from __future__ import annotations

import os
import sys

from dcos_etcd.cli._help import PROGRAM_HELP

TYPE_CHECKING = False  # an import of `typing` would make `--help` slower
if TYPE_CHECKING:
    from collections.abc import Sequence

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
    arguments = sys.argv[1:] if arguments is None else arguments
    if list(arguments) in (["--help"], ["-h"]):
        # The import of `argparse` alone takes nearly as long as the start of Python.
        try:
            print(PROGRAM_HELP, end="", flush=True)
        except OSError:
            pass  # the parser prints the text again, and `run_command_line` reports the error
        else:
            return 0
    from dcos_etcd.cli._main import run_command_line  # noqa: PLC0415

    return run_command_line(arguments)

"""Runs Python code on a terminal of 80 columns."""

from __future__ import annotations

import errno
import fcntl
import os
import pty
import re
import struct
import subprocess
import sys
import termios

from support.paths import TESTS

COLUMNS = 80


def run_python(code: str, *arguments: str, **variables: str) -> tuple[int, str]:
    """Runs Python code with stdin, stdout and stderr on a terminal. Returns the exit status and the output.

    Args:
        code: The Python code.
        arguments: Its command line arguments.
        variables: Environment variables for it.
    """
    kept = {name: value for name, value in os.environ.items() if name not in ("NO_COLOR", "FORCE_COLOR", "COLUMNS")}
    paths = os.pathsep.join(filter(None, [str(TESTS), os.environ.get("PYTHONPATH")]))
    controller, terminal = pty.openpty()
    try:
        fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 24, COLUMNS, 0, 0))
        with subprocess.Popen(
            [sys.executable, "-c", code, *arguments],
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
            env={**kept, "PYTHONPATH": paths, "TERM": "xterm-256color", **variables},
            start_new_session=True,
        ) as process:
            os.close(terminal)
            output = b"".join(iter(lambda: _read(controller), b""))
            return process.wait(30), output.decode().replace("\r\n", "\n")
    finally:
        os.close(controller)


def remove_styles(text: str) -> str:
    """Removes the escape sequences for colours and bold text."""
    return re.sub(r"\x1b\[[0-9;]*m", "", text)


def _read(terminal: int) -> bytes:
    try:
        return os.read(terminal, 1 << 16)
    except OSError as error:
        # Linux reports EIO when no process has the terminal open any more.
        if error.errno != errno.EIO:
            raise
        return b""

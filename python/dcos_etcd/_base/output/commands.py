"""Writes commands that a user can paste into a shell."""

import os
import shlex
from pathlib import Path


def quote(argument: str) -> str:
    """Quote an argument for bash. Control characters and bytes that are not text become escapes."""
    if argument.isprintable():
        return shlex.quote(argument)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in os.fsencode(argument)) + "'"


def format_flag(flag: str, value: object) -> str:
    """Write a flag with its value, which can begin with a dash."""
    text = str(value)
    return f"{flag}{'=' if text.startswith('-') else ' '}{quote(text)}"


def format_path(path: str) -> str:
    """Write a path as an argument that can't be taken for a flag."""
    return quote(f"./{path}" if path.startswith("-") else path)


def format_identities(paths: list[str]) -> list[str]:
    """Write `--identity` for each file. A pipe can't be read again, so it gets a placeholder."""
    named = (one if Path(one).is_file() and not one.startswith("/dev/") else "KEY_FILE" for one in paths)
    return [format_flag("--identity", one) for one in named]

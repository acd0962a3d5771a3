"""Asks the user for a confirmation."""

import argparse
import sys


def can_ask(flags: argparse.Namespace) -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and flags.write_out != "json"


def how_to_apply(flags: argparse.Namespace) -> str:
    """Return the change of the command line with which a plan is carried out."""
    if not flags.dry_run:
        return "add --yes"
    return "omit --dry-run" if flags.given.values.get("yes") else "replace --dry-run by --yes"


def confirm(question: str) -> bool:
    # The question is written to stderr, so that the user sees it even if stdout is redirected to a file.
    print(end="", flush=True)
    print(f"\n{question} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")

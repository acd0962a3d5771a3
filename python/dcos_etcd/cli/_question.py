"""Asks the user for a confirmation."""

import argparse
import sys

from dcos_etcd.cli._output import print_stderr


def can_ask(flags: argparse.Namespace) -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and flags.write_out != "json"


def how_to_apply(flags: argparse.Namespace) -> str:
    """Return the change of the command line with which a plan is carried out."""
    if not flags.dry_run:
        return "add --yes"
    return "omit --dry-run" if flags.given.values.get("yes") else "replace --dry-run by --yes"


def print_unchanged(flags: argparse.Namespace) -> None:
    """Say that a plan was not carried out. With `--quiet`, a job that lacks `--yes` would look like a success."""
    message = f"nothing was changed; to carry out this plan, {how_to_apply(flags)}"
    if flags.quiet and not flags.dry_run:
        print_stderr("hint", message)
    elif not flags.quiet and flags.write_out != "json":
        print(f"\n{message}")


def confirm(question: str) -> bool:
    # The question is written to stderr, so that the user sees it even if stdout is redirected to a file.
    print(end="", flush=True)
    print(f"\n{question} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")

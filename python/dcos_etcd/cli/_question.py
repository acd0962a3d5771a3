"""The one way to confirm a plan: the flags `--dry-run`, `--ask` and `--yes`, and the question."""

import argparse
import sys
import termios
from collections.abc import Sequence
from contextlib import suppress

from dcos_etcd._calls.risks import check_risks, read_accepted
from dcos_etcd.cli._output import UsageError, print_messages
from dcos_etcd.models.problem import Problem

_FOR_SCRIPTS = "use --dry-run to see the plan, or --yes to carry it out"


class DeclinedError(Exception):
    """The answer was no. The program exits with status 1."""


def add_answer_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--dry-run", action="store_true", help="print the plan and change nothing, even with --ask or --yes")
    add("--ask", action="store_true", help="print the plan, ask, and carry out this plan (the default on a terminal)")
    add("-y", "--yes", action="store_true", help="carry out the plan without a question")


def choose_answer(flags: argparse.Namespace) -> None:
    """Leave exactly one of `dry_run`, `ask` and `yes` set. Refuse a question that nobody could read or answer."""
    if hasattr(flags, "accept"):
        flags.accept = read_accepted(flags.accept)
    if flags.dry_run:
        flags.ask = flags.yes = False
    elif flags.yes:
        if flags.ask:
            raise UsageError("--ask cannot be used with --yes", "omit --yes to be asked, or --ask in a script")
    elif obstacle := _find_obstacle(flags):
        problem = "--ask cannot be used" if flags.ask else "nothing was done: --dry-run or --yes is needed"
        raise UsageError(f"{problem}, because {obstacle[0]}", f"{_FOR_SCRIPTS}. For --ask, {obstacle[1]}")
    else:
        flags.ask = True


def _find_obstacle(flags: argparse.Namespace) -> tuple[str, str] | None:
    """Return why no question can be asked, and the fix."""
    if flags.write_out == "json":
        return "the output is JSON", "add --write-out table"
    for name, stream in {"input": sys.stdin, "output": sys.stdout, "error output": sys.stderr}.items():
        if stream is None or not stream.isatty():
            fix = "run it without a pipe or redirection, and with 'ssh -t' or 'docker run -it'"
            return f"the {name} is not on a terminal", fix
    return None


def print_plan_warnings(flags: argparse.Namespace, problems: Sequence[Problem]) -> None:
    """Print the warnings of a plan, except the risks that the error of `confirm` will list."""
    print_messages(one for one in problems if one.severity != "risk" or flags.ask or one.id in flags.accept)


def confirm(
    flags: argparse.Namespace,
    *,
    has_work: bool = True,
    risks: Sequence[Problem] = (),
    question: str = "Carry out this plan?",
) -> bool:
    """Return whether the plan that was just printed is carried out. The answer adds its risks to `flags.accept`.

    Raises:
        RiskError: Nobody is asked, and `--accept` lacks a risk.
        DeclinedError: The answer was no.
    """
    print(end="", flush=True)
    if risks and not flags.ask:
        check_risks(risks, flags.accept)
    if flags.dry_run and has_work and not flags.quiet and flags.write_out != "json":
        print("\nnothing was changed; to carry out this plan, replace --dry-run by --ask or --yes")
    if flags.ask and has_work and not _ask("The plan has a risk. Carry it out?" if risks else question):
        print("nothing was changed")
        raise DeclinedError
    if risks and flags.ask:
        flags.accept += [risk.id for risk in risks]
    return not flags.dry_run


def _ask(question: str) -> bool:
    # What was typed or pasted before the plan appeared is no answer to it.
    termios.tcflush(sys.stdin, termios.TCIFLUSH)
    try:
        print(f"\n{question} [y/N] ", end="", file=sys.stderr, flush=True)
        return sys.stdin.readline().strip().lower() in ("y", "yes")
    except BaseException as error:
        with suppress(OSError):  # the terminal may be gone
            print(file=sys.stderr)
        error.add_note("nothing was changed")
        raise

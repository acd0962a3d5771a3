"""The flag `--accept`, and the error that lists the risks with the command that accepts them."""

import argparse
from collections.abc import Iterator, Sequence

from dcos_etcd._base.output.commands import PROGRAM, Command
from dcos_etcd.cli._output import FAILED, Failure, current_outcome, print_stderr
from dcos_etcd.exceptions import RiskError


def add_accept_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--accept",
        metavar="CODE",
        action="append",
        default=[],
        help="go on despite a risk; the error names its code; can be repeated",
    )


def report_risks(error: RiskError, arguments: Sequence[str]) -> int:
    """Print each risk, and the user's command line with the flags that accept them. Return the exit status."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    codes = dict.fromkeys(risk.code for risk in error.risks)
    flags = [word for code in codes for word in ("--accept", code)]
    hint = f"if this is intended, run: {Command(PROGRAM, *_drop_password(arguments[:end]), *flags, *arguments[end:])}"
    current_outcome().failure = Failure(error, error.message, hint)
    for risk in error.risks:
        print_stderr("risk", f"{risk.message} [{risk.code}]")
    print_stderr("error", f"nothing was changed, because of {'this risk' if len(error.risks) == 1 else 'these risks'}")
    print_stderr("hint", hint)
    return FAILED


def _drop_password(arguments: Sequence[str]) -> Iterator[str]:
    """Yield the arguments without a password, which must not reach a log. The command then asks for it."""
    words = iter(arguments)
    for word in words:
        name, has_value, value = word.partition("=")
        if name not in ("--user", "--password"):
            yield word
            continue
        given = value if has_value else next(words, "")
        if name == "--user":
            yield from (name, given.partition(":")[0])

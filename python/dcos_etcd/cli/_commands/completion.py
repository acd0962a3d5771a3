"""The command `dcos-etcdctl completion`: prints a script that makes a shell complete commands, flags and files."""

import argparse
from typing import Any

from dcos_etcd.cli._output import DONE
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser, build_global_parser
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.exceptions import MissingDependencyError

_FILES = frozenset({"FILE", "PATH", "A", "B"})
_DIRECTORIES = frozenset({"DIR", "REPO"})
_SHOWN = {
    "env_files": "read variables from a file",
    "verbose": "log to stderr",
    "debug": "also log each request",
    "write_out": "output format",
    "json": "the same as -w json",
}


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("shell", metavar="SHELL", choices=("bash", "zsh", "fish"), help="bash, zsh or fish")


def _run(flags: argparse.Namespace) -> int:
    try:
        import shtab  # noqa: PLC0415 - an optional dependency
    except ImportError:
        raise MissingDependencyError(
            "completion needs shtab: pip install shtab", package="shtab", extra="completion"
        ) from None
    parser_before_command = build_global_parser()
    _mark_arguments(parser_before_command, shtab)
    commands = parser_before_command.add_subparsers()
    for command, summary in COMMANDS.items():
        parser = build_command_parser(command)
        _mark_arguments(parser, shtab)
        commands.add_parser(command, help=summary, parents=[parser], add_help=False)
    print(shtab.complete(parser_before_command, flags.shell))
    return DONE


def _mark_arguments(parser: argparse.ArgumentParser, shtab: Any) -> None:  # noqa: ANN401 - a module without types
    """Mark the arguments that are paths or formats, so that the shell completes them."""
    for action in parser._actions:
        if action.dest in _SHOWN:
            # The shell offers no flag without a help text.
            action.help = _SHOWN[action.dest]
        if action.dest == "write_out":
            action.choices = parser.get_default("output_formats")
        if action.metavar in _FILES or action.dest == "env_files":
            action.complete = shtab.FILE  # type: ignore[attr-defined]
        elif action.metavar in _DIRECTORIES:
            action.complete = shtab.DIRECTORY  # type: ignore[attr-defined]


SPEC = Spec(_add_args, _run, has_repository=False)

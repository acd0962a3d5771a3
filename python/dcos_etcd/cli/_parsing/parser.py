"""Parses the command line. The module of a command is imported only when the command is used."""

import argparse
import os
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from itertools import takewhile
from typing import Any, NoReturn
lazy import textwrap

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM
from dcos_etcd._calls.arguments import check_text
from dcos_etcd.cli._output import DONE, UsageError, as_usage_error
from dcos_etcd.cli._parsing.defaults import allow_omitted_path, fill_keys, fill_path, warn_about_typos
from dcos_etcd.cli._parsing.env_file import add_env_flag
from dcos_etcd.cli._parsing.etcdctl import command_hint, flag_hint, run_like_etcdctl, translate_command
from dcos_etcd.cli._parsing.groups import group_flags
from dcos_etcd.cli._parsing.help import COMMANDS, ENV_FILE_HELP, EXAMPLES, HIDDEN_COMMANDS, PROGRAM_HELP
from dcos_etcd.cli._parsing.ignored import ALWAYS_ON, accept_ignored, describe_ignored
from dcos_etcd.cli._parsing.paths import LOCAL_METAVARS, clean_paths, review_paths
from dcos_etcd.cli._parsing.shared import (
    GivenFlags,
    add_cluster_flags,
    add_log_flags,
    choose_format,
    is_debug,
    normalize_bools,
)
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import add_answer_flags
lazy from dcos_etcd._base.commit import find_commit
lazy from dcos_etcd.cli._parsing.slips import argument_hint, slip_hint


class _Store(argparse.Action):
    """Stores the value of an argument, and notes that of a flag in `flags.given`."""

    def __call__(
        self, _parser: argparse.ArgumentParser, flags: argparse.Namespace, value: object, flag: str | None = None
    ) -> None:
        if flag and hasattr(flags, "given"):
            flags.given.add(self, value)
        setattr(flags, self.dest, value)


class CommandLineParser(argparse.ArgumentParser):
    """An argument parser that raises `UsageError` for invalid arguments."""

    def __init__(self, **options: Any) -> None:  # noqa: ANN401 - arguments of argparse
        # argparse would color only its own part of the help, and its suggestions would double our hints.
        options |= {"color": False, "suggest_on_error": False}
        super().__init__(allow_abbrev=False, formatter_class=FixedFormatter, **options)
        self.register("action", None, _Store)
        self.register("action", "store", _Store)
        self.ignored_flags: tuple[str, ...] = ()

    def list_effective_flags(self) -> list[str]:
        """Return the flags that a hint may suggest."""
        actions = self._option_string_actions
        ignored = {actions[flag].dest for flag in self.ignored_flags}
        ignored |= {action.dest for action in self._actions if action.dest.startswith(ALWAYS_ON)}
        return [flag for flag, action in actions.items() if action.dest not in ignored]

    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        """Begin with the examples, and add `--env-file` where variables apply. An example is one line, for pasting."""
        spec: Spec | None = self.get_default("spec")
        reads_variables = spec is not None and (
            spec.has_repository or spec.has_stores or spec.ignores_endpoints is None
        )
        variables = ["\nvariables:\n", f"{ENV_FILE_HELP}\n"] if reads_variables else []
        examples = EXAMPLES.get(self.prog.removeprefix(f"{PROGRAM} "), ())
        lines = [f"  {PROGRAM} {example}\n" for example in examples]
        usage, description, arguments = super().format_help(formatter).split("\n\n", 2)
        shown = [f"examples:\n{''.join(lines)}\n"] if lines else []
        return "".join([f"{usage}\n\n{description}\n\n", *shown, arguments, *variables])

    @property
    def help_hint(self) -> str:
        return f"'{self.prog} --help' explains all arguments"

    @property
    def usage_hint(self) -> str:
        return f"usage: {self.usage}; {self.help_hint}"

    def error(self, message: str) -> NoReturn:
        is_argument_missing = message.startswith("the following arguments are required")
        raise UsageError(message, self.usage_hint if is_argument_missing else self.help_hint)


class _GlobalParser(CommandLineParser):
    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:  # noqa: ARG002 - as in argparse
        return PROGRAM_HELP


class FixedFormatter(argparse.RawDescriptionHelpFormatter):
    """A help formatter whose output does not depend on the terminal width."""

    def __init__(self, prog: str, **_options: object) -> None:
        super().__init__(prog, max_help_position=30, width=80)

    def _split_lines(self, text: str, width: int) -> list[str]:
        return textwrap.wrap(" ".join(text.split()), width, break_on_hyphens=False)

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        """Wrap each line on its own, so that line breaks in the text are kept."""
        options: dict[str, Any] = {"initial_indent": indent, "subsequent_indent": indent, "break_on_hyphens": False}
        return "\n".join("\n".join(textwrap.wrap(line, width, **options)) for line in text.splitlines())

    def _format_action_invocation(self, action: argparse.Action) -> str:
        if not action.option_strings:
            return super()._format_action_invocation(action)
        value = "" if action.nargs == 0 else f" {action.metavar or action.dest.upper()}"
        return ", ".join(action.option_strings) + value


class PrintVersionAction(argparse.Action):
    """The action of `--version`."""

    def __call__(self, *_arguments: object) -> NoReturn:
        commit = find_commit()
        print(f"{PROGRAM} {_core.__version__}" + (f" (commit {commit})" if commit else ""))
        raise SystemExit(DONE)


def build_global_parser() -> CommandLineParser:
    parser = _GlobalParser(prog=PROGRAM, usage=f"{PROGRAM} COMMAND [flags]")
    parser.add_argument("--version", action=PrintVersionAction, nargs=0, help="print the version and exit")
    add_cluster_flags(parser, before_command=True)
    parser.ignored_flags = accept_ignored(parser)
    add_log_flags(parser)
    add_env_flag(parser)
    return parser


def _load_spec(command: str) -> Spec:
    spec: Spec = import_module(f"dcos_etcd.cli._commands.{command.replace('-', '_')}").SPEC
    return spec


def guess_spec(arguments: Sequence[str]) -> Spec | None:
    """Return the declaration of the first command in a line that can't be parsed."""
    return next((_load_spec(word) for word in arguments if word in COMMANDS), None)


def build_command_parser(command: str) -> CommandLineParser:
    """Create the parser for the arguments after a command, and import the module of the command."""
    spec = _load_spec(command)
    parser = CommandLineParser(prog=f"{PROGRAM} {command}", description=(COMMANDS | HIDDEN_COMMANDS)[command])
    parser.set_defaults(spec=spec, run=spec.run)
    spec.add_args(parser)
    if spec.confirms:
        add_answer_flags(parser)
    if spec.dry_run is not None:
        parser.add_argument("--dry-run", action="store_true", help=spec.dry_run)
    parser.ignored_flags = accept_ignored(parser, spec.ignored_flags)
    add_log_flags(parser)
    add_env_flag(parser)
    group_flags(parser)
    required = [
        " ".join([*action.option_strings, str(action.metavar)]) for action in parser._actions if action.required
    ]
    parser.usage = parser.usage or " ".join([parser.prog, *required, "[flags]"])
    return parser


def find_env_files(arguments: Sequence[str]) -> list[str]:
    """Return the values of `--env-file`. They are needed first, because variables can replace arguments."""
    parser = CommandLineParser(prog=PROGRAM, add_help=False)
    add_env_flag(parser)
    paths: list[str] = parser.parse_known_args(arguments)[0].env_files
    return paths


def parse_command_line(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the flags before the command, the command, and its own flags.

    Raises:
        UsageError: The command or one of its flags is unknown or invalid.
        SystemExit: `--help` or `--version` was given, and its text is printed.
    """
    if not arguments:
        hint = f"the commands are {', '.join(COMMANDS)}; '{PROGRAM} --help' describes them"
        raise UsageError("the following arguments are required: COMMAND", hint)
    parser_before_command = build_global_parser()
    parser_before_command.add_argument("command", metavar="COMMAND", nargs=argparse.PARSER, help=argparse.SUPPRESS)
    leading = list(takewhile(lambda word: word not in (*COMMANDS, "snapshot"), arguments))
    given = GivenFlags()
    normalized = [*normalize_bools(leading, parser_before_command, given), *arguments[len(leading) :]]
    flags, unknown = parser_before_command.parse_known_args(normalized, argparse.Namespace(given=given))
    _reject_unknown(unknown, parser_before_command)
    if flags.command[0] in ("help", "version"):  # commands of etcdctl
        return parse_command_line([*flags.command[1:], f"--{flags.command[0]}"])
    flags.is_etcdctl_command = flags.command[0] == "snapshot"
    command, *rest = translate_command(flags.command)
    if command not in COMMANDS | HIDDEN_COMMANDS:
        raise UsageError(f"unknown command: {command}", command_hint([command, *rest], COMMANDS))
    parser = build_command_parser(command)
    warn_about_typos()
    spec: Spec = parser.get_default("spec")
    typed = {word.partition("=")[0] for word in rest}
    for action in parser._actions:
        action.required &= typed.isdisjoint(spec.substitutes.get(action.dest, ()))
    positionals = allow_omitted_path(parser) if spec.has_repository else []
    try:
        _parse_command(parser, rest, flags)
    except UsageError as error:
        error.hint = slip_hint(command, arguments, str(error)) or error.hint
        raise
    is_filled = fill_path(flags, positionals)
    review_paths(flags, parser, skipped=positionals[0].dest if is_filled else None)
    with as_usage_error():
        fill_keys(flags)
    clean_paths(flags, parser)
    _check_texts(flags, parser)
    flags.warnings = [*given.warnings, *describe_ignored(command, parser.ignored_flags, flags)]
    if flags.is_etcdctl_command:
        flags.run = partial(run_like_etcdctl, flags.run)
    flags.quiet = getattr(flags, "quiet", False)
    flags.verbose = getattr(flags, "verbose", False)
    flags.debug = is_debug(given, os.environ)
    if hasattr(flags, "output_formats"):
        flags.write_out = choose_format(flags, os.environ)
        # JSON output has no progress line. The line contains control characters, which would reach a script that reads
        # the JSON from a terminal.
        flags.progress = flags.write_out != "json" and not flags.quiet
    return flags


def _parse_command(parser: CommandLineParser, arguments: Sequence[str], flags: argparse.Namespace) -> None:
    """Add the arguments after the command to `flags`."""
    _, unknown = parser.parse_known_args(normalize_bools(arguments, parser, flags.given), flags)
    flags.given.apply(flags)
    if (rest := flags.spec.rest) is not None:
        # argparse ends a list of arguments at the first flag, but `objects PATH -n shop pods` continues after it.
        if words := [word for word in unknown if not word.startswith("-")]:
            setattr(flags, rest, [*(getattr(flags, rest) or ()), *words])
        unknown = [word for word in unknown if word.startswith("-")]
    _reject_unknown(unknown, parser)


def _check_texts(flags: argparse.Namespace, parser: CommandLineParser) -> None:
    """Refuse bytes that are not UTF-8, except in paths, commands and keys."""
    for action in parser._actions:
        if action.option_strings and action.metavar not in (None, *LOCAL_METAVARS, "COMMAND"):
            check_text(action.option_strings[-1], getattr(flags, action.dest, None))


def _reject_unknown(unknown: list[str], parser: CommandLineParser) -> None:
    if not unknown:
        return
    if not unknown[0].startswith("-"):
        hint = argument_hint(unknown[0], parser.list_effective_flags()) or parser.usage_hint
        raise UsageError(f"unexpected argument: {unknown[0]}", hint)
    flag = unknown[0].partition("=")[0]
    hint = flag_hint(flag, parser.prog, parser.list_effective_flags())
    raise UsageError(f"unknown flag: {flag}", hint)

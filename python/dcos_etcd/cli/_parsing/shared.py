"""The flags that several commands share, and the conversion of their values."""

import argparse
import os
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any, Literal

from dcos_etcd._base.output.commands import PROGRAM
from dcos_etcd._calls import quantities
from dcos_etcd._calls.arguments import PING_SCHEMES
from dcos_etcd._calls.quantities import parse_bool
from dcos_etcd.cli._output import UsageError, print_warning
from dcos_etcd.cli._parsing.etcdctl import add_switch
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Tls
lazy from dcos_etcd._calls import moments, times


def _parse_value[T](parse: Callable[[str], T], text: str) -> T:
    """Parse the value of a flag. argparse would replace the message of a `ValueError`."""
    try:
        return parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


parse_rate = partial(_parse_value, quantities.parse_rate)
parse_window = partial(_parse_value, quantities.parse_window)
parse_size = partial(_parse_value, quantities.parse_size)
parse_integer = partial(_parse_value, quantities.parse_integer)


def parse_time(text: str) -> datetime | str:
    """Convert a time. Other text is kept, because only the repository shows whether it is the name of a backup."""
    try:
        return times.parse_time(text)
    except quantities.UnknownFormError:
        return text
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def parse_duration(text: str, *, allow_zero: bool = False) -> float:
    seconds = _parse_value(quantities.parse_duration, text)
    if not (seconds or allow_zero):
        raise argparse.ArgumentTypeError(f"{text!r} is too short; it must be more than 0")
    return seconds


def parse_uint(text: str) -> int:
    number = parse_integer(text)
    if not 0 <= number < 1 << 64:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number between 0 and 2^64 - 1")
    return number


def parse_ping_url(url: str) -> str:
    # The URL is a secret, so no message contains it.
    if not url.startswith(PING_SCHEMES):
        raise argparse.ArgumentTypeError("the URL must begin with https:// or http://")
    return url


def parse_revision(text: str) -> int | Literal["latest"]:
    if times.is_newest(text):
        return "latest"
    try:
        return quantities.parse_integer(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a revision; write a number, or latest") from None


def parse_revisions(text: str) -> tuple[int, int | None]:
    try:
        return moments.check_revisions("revisions", text)
    except InvalidArgumentError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


class GivenFlags:
    """The values that one command line has given to its flags. The last value of a flag counts, as in etcdctl.

    Attributes:
        values: The last value of each flag, by its `dest`.
        overridden: The name of each flag that had different values, by its `dest`.
    """

    def __init__(self) -> None:
        self.values: dict[str, object] = {}
        self.overridden: dict[str, str] = {}

    def add(self, action: argparse.Action, value: object) -> None:
        if self.values.get(action.dest, value) != value:
            self.overridden.setdefault(action.dest, max(action.option_strings, key=len))
        self.values[action.dest] = value

    def apply(self, flags: argparse.Namespace) -> None:
        """Turn off each switch whose last value is `false`. `normalize_bools` has hidden this value from argparse."""
        vars(flags).update({name: False for name in self.overridden if self.values[name] is False})

    @property
    def warnings(self) -> list[str]:
        # The values are not printed, because they can be secrets.
        return [f"{flag} is given with different values; the last one counts" for flag in self.overridden.values()]


def normalize_bools(
    arguments: Sequence[str], parser: argparse.ArgumentParser, given: GivenFlags | None = None
) -> list[str]:
    """Replace `--dry-run=true` by `--dry-run` and remove `--dry-run=false`, because etcdutl accepts both spellings.

    `given` gets the value of each switch.
    """
    switches = {
        flag: action
        for action in parser._actions
        if action.nargs == 0 and isinstance(action.const, bool)
        for flag in action.option_strings
    }
    normalized: list[str] = []
    rest = iter(arguments)
    for argument in rest:
        if argument == "--":
            normalized.append(argument)
            break
        flag, equals, text = argument.partition("=")
        if flag not in switches or (equals and not switches[flag].const):
            normalized.append(argument)
            continue
        try:
            value = parse_bool(text) if equals else switches[flag].const
        except ValueError as error:
            raise UsageError(f"argument {flag}: {error}") from None
        if given:
            given.add(switches[flag], value)
        if value or not equals:
            normalized.append(flag)
        elif (opposite := f"--no-{flag[2:]}") in switches:
            normalized.append(opposite)
    return [*normalized, *rest]


def add_cluster_flags(parser: argparse.ArgumentParser, *, before_command: bool = False) -> None:
    """Add etcdctl's flags for the connection to a cluster, such as `--endpoints`.

    Set `before_command` if `parser` parses the arguments before the command name. `--help` then hides the flags.
    """
    about = "Each flag but --server-name has a variable, such as ETCDCTL_DIAL_TIMEOUT."
    group: argparse._ActionsContainer = parser if before_command else parser.add_argument_group("cluster flags", about)

    def add(
        flag: str, metavar: str, help_text: str, action: str = "store", value_type: Callable[[str], object] = str
    ) -> None:
        help_text = argparse.SUPPRESS if before_command else help_text
        # An omitted flag gets no default value here, so that an environment variable can set it later.
        group.add_argument(
            flag, metavar=metavar, help=help_text, action=action, type=value_type, default=argparse.SUPPRESS
        )

    add(
        "--endpoints",
        "URL,...",
        "client URLs of the members; can be repeated (default http://127.0.0.1:2379, or else the etcd of this machine)",
        action="append",
    )
    if before_command:
        # The flags `--write-out` and `--quiet` belong to every command. etcdctl also accepts them before the command.
        _add_format_flags(parser, argparse.SUPPRESS)
        group.add_argument("-q", "--quiet", action="store_true", help=argparse.SUPPRESS, default=argparse.SUPPRESS)
    add("--cacert", "FILE", "CA certificate to verify the servers with (PEM)")
    add("--cert", "FILE", "client certificate (PEM)")
    add("--key", "FILE", "private key of the client certificate (PEM)")
    add("--server-name", "NAME", "host name to expect in the servers' certificates")
    skip_help = argparse.SUPPRESS if before_command else "do not check the servers' certificates"
    add_switch(group, "--insecure-skip-tls-verify", skip_help)
    add_switch(group, "--insecure-transport")
    add("--user", "NAME[:PASSWORD]", "user name; prompts for a missing password")
    add("--password", "PASSWORD", "password of --user; other users can see it, so better set ETCDCTL_PASSWORD")
    timeout = parse_duration
    add("--dial-timeout", "DURATION", "timeout for connecting, such as 500ms or 1m30s (default 2s)", value_type=timeout)
    add("--command-timeout", "DURATION", "timeout for one request (default 5s)", value_type=timeout)


def add_log_flags(parser: argparse.ArgumentParser) -> None:
    """Add `--verbose` and `--debug`. Only the help of the program lists them, because all commands have them."""
    add = partial(parser.add_argument, action="store_true", help=argparse.SUPPRESS, default=argparse.SUPPRESS)
    add("-v", "--verbose")
    add("--debug")


def is_debug(given: GivenFlags, environment: Mapping[str, str]) -> bool:
    """Return the value of `--debug`, or else of `ETCDCTL_DEBUG`. An invalid value gives a warning."""
    if "debug" in given.values:
        return bool(given.values["debug"])
    try:
        return parse_bool(environment.get("ETCDCTL_DEBUG") or "false")
    except ValueError as error:
        print_warning("setting-ignored", f"ETCDCTL_DEBUG is ignored: {error}")
        return False


def _join_choices(names: Sequence[str]) -> str:
    """Join names, for example to `table, simple or json`."""
    return f"{', '.join(names[:-1])} or {names[-1]}"


class _ChooseJson(argparse.Action):
    def __call__(self, _parser: argparse.ArgumentParser, flags: argparse.Namespace, *_rest: object) -> None:
        flags.write_out = "json"


def _add_format_flags(parser: argparse.ArgumentParser, help_text: str) -> None:
    """Add `-w` of etcdctl, `-o` of kubectl, and `--json` of restic."""
    add = partial(parser.add_argument, dest="write_out", default=argparse.SUPPRESS)
    add("-w", "-o", "--write-out", metavar="FORMAT", type=str.lower, help=help_text)
    add("--output", metavar="FORMAT", type=str.lower, help=argparse.SUPPRESS)
    add("--json", dest="json", action=_ChooseJson, nargs=0, const=True, help=argparse.SUPPRESS)


def add_output_flags(parser: argparse.ArgumentParser, *output_formats: str) -> None:
    parser.set_defaults(output_formats=output_formats)
    _add_format_flags(parser, f"output format: {_join_choices(output_formats)} (default table); --json is -w json")
    parser.add_argument(
        "-q", "--quiet", action="store_true", default=argparse.SUPPRESS, help="print no report or progress"
    )


def choose_format(flags: argparse.Namespace, environment: Mapping[str, str]) -> str:
    """Return the format from `--write-out` or `ETCDCTL_WRITE_OUT`. The default is a table.

    Formats of etcdctl that contain the same data as a table, such as `fields`, are printed as a table.

    Raises:
        UsageError: The format is unknown.
    """
    source = "--write-out"
    output_format = getattr(flags, "write_out", None)
    if output_format is None:
        source = "ETCDCTL_WRITE_OUT"
        output_format = environment.get(source, "").lower() or "table"
    if output_format in flags.output_formats:
        return output_format
    if output_format in ("simple", "fields"):
        return "table"
    hint = f"use {_join_choices(flags.output_formats)}"
    if "yaml" in flags.output_formats:
        hint += f"; for other formats, pipe -o json into jq, or use kubectl with '{PROGRAM} serve'"
    raise UsageError(f"{source}: {output_format} is not a supported format", hint)


def add_duration_flag(
    parser: argparse._ActionsContainer,
    flag: str,
    help_text: str,
    default: float | None = None,
    *,
    aliases: Sequence[str] = (),
) -> None:
    parse = partial(parse_duration, allow_zero=default == 0)
    parser.add_argument(flag, *aliases, metavar="DURATION", type=parse, default=default, help=help_text)


def add_hash_flag(parser: argparse.ArgumentParser) -> None:
    help_text = "do not check the SHA-256 of a db file; needed for a copy from a data directory"
    parser.add_argument("--skip-hash-check", action="store_true", help=help_text)


def add_salvage_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--salvage", action="store_true", help="save what is left of a corrupt member, and say whether it is exact")
    add("--salvage-base", metavar="BACKUP", help="like --salvage; also check and complete the data with this backup")


def read_salvage(flags: argparse.Namespace) -> bool | str:
    """Return the argument `salvage`. A command without these flags gets `False`."""
    return getattr(flags, "salvage_base", None) or bool(getattr(flags, "salvage", False))


def add_html_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--html", metavar="FILE", help="also write the report to an HTML file; replaces an existing file"
    )


def add_identity_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--identity",
        metavar="FILE",
        action="append",
        help="file with the private key for an encrypted snapshot; can be repeated",
    )


def add_prefix_flag(parser: argparse.ArgumentParser, help_text: str, *, required: bool = False) -> None:
    """Add `--prefix`. Its value is a list of the original bytes of the arguments, or `None`."""
    parser.add_argument(
        "--prefix",
        metavar="P",
        type=os.fsencode,
        action="append",
        required=required,
        help=f"{help_text}; can be repeated",
    )


def add_at_flag(parser: argparse.ArgumentParser, help_start: str, flag: str = "--at") -> None:
    """Add the flag `--at`. Its help text is `help_start` and "at TIME". The end of the help explains TIME."""
    parser.add_argument(flag, metavar="TIME", type=parse_time, help=f"{help_start} at TIME, such as 2h or now")
    parser.epilog = (
        "TIME is a time such as 2026-12-17T06:00:00Z, 2h for two hours ago, the name of a backup or a timeline, "
        "or now for the newest recorded data. Without recorded changes, the newest backup before TIME is used."
    )


def add_revision_flag(parser: argparse.ArgumentParser, help_start: str, *flags: str) -> None:
    """Add the flag `--revision`, or `flags` in its place. Its help text is `help_start` and "at revision R, ..."."""
    help_text = f"{help_start} at revision R; latest includes all recorded changes of a repository"
    parser.add_argument(*flags or ["--revision"], metavar="R", type=parse_revision, help=help_text)


def add_moment_flags(parser: argparse.ArgumentParser) -> None:
    add_revision_flag(parser, "read the keys", "--revision", "--rev")
    add_at_flag(parser, "read the keys of a repository as they were")


def add_repository(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="REPO", help="directory or URL that contains the backups")


def add_reading_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--read-all",
        action="store_true",
        help="check all change files, and not only the newest 1,000 or 64 MiB; verify all backups of other tools",
    )
    add_identity_flag(parser)


def add_hosts_flag(add: Callable[..., object]) -> None:
    add(
        "--hosts",
        action="append",
        default=[],
        metavar="HOST,...",
        help="machines of the members, as ssh accepts them (default: the DC/OS masters, or the hosts in the "
        "member list of the backup or of the local etcd)",
    )


def read_container_flags(flags: argparse.Namespace) -> Any:  # noqa: ANN401 - some of `Containers`
    """Return the arguments for the flags of `add_container_flags` that are given."""
    containers = ",".join(flags.containers) if flags.containers else None
    values = {
        "containers": containers,
        "statefulset": flags.statefulset,
        "image": flags.image,
        "context": getattr(flags, "context", None),
    }
    return {name: value for name, value in values.items() if value is not None}


def read_client_files(flags: argparse.Namespace) -> Tls | None:
    """Return the certificates for containers. `ETCDCTL_CERT` is usually meant for the etcd of this machine."""
    files = {name: getattr(flags, name) for name in ("cacert", "cert", "key") if hasattr(flags, name)}
    return Tls(**files, server_name=getattr(flags, "server_name", None)) if files else None


def route_connection(flags: argparse.Namespace, connection: dict[str, Any]) -> dict[str, Any] | None:
    """Return the arguments that reach etcd in containers, or `None` if the flags name none.

    The endpoints and the certificates of `ETCDCTL_*` variables are dropped, because they are meant for another etcd.
    """
    if not (chosen := read_container_flags(flags)):
        return None
    if hasattr(flags, "endpoints"):
        raise UsageError(f"--endpoints cannot be used with --{next(iter(chosen))}")
    kept = {name: connection[name] for name in ("user", "dial_timeout", "command_timeout")}
    return {**kept, **chosen, "tls": read_client_files(flags)}

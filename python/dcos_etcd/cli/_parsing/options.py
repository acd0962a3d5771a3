"""Derives flags from the shared options of `_calls/options.py`, and reads them back."""

import argparse
import os
from collections.abc import Callable, Collection
from datetime import timedelta
from typing import Any

from dcos_etcd._calls.keywords import fill_defaults, list_options
from dcos_etcd._calls.options import Containers
from dcos_etcd.cli._parsing import shared


def _parse_prefix(text: str) -> bytes:
    # An unset variable must not stand for all keys.
    if not text:
        raise argparse.ArgumentTypeError("it must not be empty; omit it for all keys")
    return os.fsencode(text)


_PARSERS: dict[str, Callable[[str], object]] = {
    "N": shared.parse_uint,
    "DURATION": shared.parse_duration,
    "RATE": shared.parse_rate,
    "P": _parse_prefix,
    "URL": shared.parse_ping_url,
    "keep_within": lambda text: timedelta(seconds=shared.parse_window(text)),
}
"""The parser for the name of an option, or else for its metavar. Other values stay text."""


def add_options(parser: argparse._ActionsContainer, group: type, without: Collection[str] = (), **helps: str) -> None:
    """Add the flag of each option of a group that has one. `helps` replace a help that does not fit this command."""
    for name, option in list_options(group).items():
        flag, text = option.flag or f"--{name.replace('_', '-')}", helps.get(name, option.help)
        if name in without:
            continue
        if option.default is False:
            parser.add_argument(flag, dest=name, action="store_true", help=text)
        elif option.metavar is not None:
            parser.add_argument(
                flag,
                dest=name,
                metavar=option.metavar,
                type=_PARSERS.get(name) or _PARSERS.get(option.metavar, str),
                action="append" if option.is_repeated else "store",
                default=None if option.is_repeated else option.default,
                help=f"{text}; can be repeated" if option.is_repeated and "," not in option.metavar else text,
            )


def read_options(flags: argparse.Namespace, group: type) -> Any:  # noqa: ANN401 - an instance of `group`
    """Return the value of each option of a group: that of its flag, or else its default."""
    given = {name: value for name in list_options(group) if (value := getattr(flags, name, None)) is not None}
    return fill_defaults(group, **given)


def add_container_flags(parser: argparse.ArgumentParser, *, has_context: bool = False) -> None:
    """With `has_context`, the command has added `--context` itself, with another `dest`."""
    add_options(parser.add_argument_group("flags for containers"), Containers, ["context"] * has_context)

"""The flags with which `log` and `revert` choose changes."""

import argparse
from datetime import datetime
from typing import Any

from dcos_etcd._base.output.formats import is_base64, unescape_bytes
from dcos_etcd._calls import times
from dcos_etcd.cli._parsing import shared


def add_span_flags(parser: argparse.ArgumentParser, verb: str) -> None:
    parser.add_argument(
        "--since",
        metavar="TIME",
        type=_parse_time,
        help="begin at TIME in UTC, such as 2026-12-17T06:00:00, or 30m for half an hour ago",
    )
    parser.add_argument("--until", metavar="TIME", type=_parse_time, help="end at TIME")
    parser.add_argument(
        "--revisions",
        metavar="FIRST-LAST",
        type=shared.parse_revisions,
        help=f"{verb} only these revisions; 38- has no end",
    )
    shared.add_prefix_flag(parser, f"{verb} only keys that start with P")
    parser.add_argument("--deleted", action="store_true", help=f"{verb} only deletions")


def read_span(flags: argparse.Namespace) -> dict[str, Any]:
    """Return the flags as arguments of `log` and `plan_revert`."""
    prefix = flags.prefix and [meaning for typed in flags.prefix for meaning in _read_prefix(typed)]
    return {"prefix": prefix, **{name: getattr(flags, name) for name in ("since", "until", "revisions", "deleted")}}


def _parse_time(text: str) -> datetime | str:
    try:
        return times.parse_time(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _read_prefix(typed: bytes) -> list[bytes]:
    """Return what a prefix can mean. It can be given as `keys` prints it."""
    printed = unescape_bytes(typed)
    return [typed] if printed is None else [printed] if is_base64(typed) else [typed, printed]

"""The flags with which `log` and `revert` choose changes."""

import argparse
import os
from datetime import datetime
from pathlib import Path
from typing import Any

from dcos_etcd._base.output.formats import is_base64, unescape_bytes
from dcos_etcd._calls import times
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing import shared


def add_span_flags(parser: argparse.ArgumentParser, verb: str) -> None:
    parser.add_argument(
        "--since",
        metavar="TIME",
        type=_parse_time,
        help="begin at TIME, such as 2026-12-17T06:00:00Z, or 30m for half an hour ago",
    )
    parser.add_argument("--until", metavar="TIME", type=_parse_time, help="end at TIME")
    parser.add_argument(
        "--revisions",
        metavar="FIRST-LAST",
        type=shared.parse_revisions,
        help=f"{verb} only these revisions; 38- has no end",
    )
    shared.add_prefix_flag(parser, f"{verb} only keys that start with P")
    parser.add_argument(
        "--exact-key", metavar="KEY", type=os.fsencode, action="append", help=f"{verb} only this key; can be repeated"
    )
    parser.add_argument("--deleted", action="store_true", help=f"{verb} only deletions")


def read_span(flags: argparse.Namespace) -> dict[str, Any]:
    """Return the flags as arguments of `log` and `plan_revert`."""
    _refuse_tls_key(flags)
    span = {name: getattr(flags, name) for name in ("since", "until", "revisions", "deleted")}
    for name in ("prefix", "exact_key"):
        given = getattr(flags, name)
        span[name] = given and [meaning for typed in given for meaning in _read_prefix(typed)]
    return span


def _refuse_tls_key(flags: argparse.Namespace) -> None:
    """Refuse a key of etcd after `--key`, which is etcdctl's flag for a file. All keys would be chosen."""
    typed = getattr(flags, "key", None)
    has_certificate = hasattr(flags, "cert") or "ETCDCTL_CERT" in os.environ
    if typed and not has_certificate and not os.path.lexists(Path(typed).expanduser()):
        raise UsageError(
            f"--key is the private key of a client certificate, but there is no file {typed}",
            "to choose one key of etcd, use --exact-key",
        )


def _parse_time(text: str) -> datetime | str:
    try:
        return times.parse_time(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _read_prefix(typed: bytes) -> list[bytes]:
    """Return what a prefix or a key can mean. It can be given as `keys` prints it."""
    printed = unescape_bytes(typed)
    return [typed] if printed is None else [printed] if is_base64(typed) else [typed, printed]

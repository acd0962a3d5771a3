r"""Accepts keys and prefixes as `keys` prints them: as `base64:...`, or with escapes such as `\x1b`.

Such a text can also be a key itself. So the snapshot decides, and the text keeps its literal meaning if a key has it.
"""

import argparse
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Any

from dcos_etcd._base.output.formats import encode_base64, escape_bytes, is_base64, unescape_bytes
from dcos_etcd._calls.arguments import read_identities
from dcos_etcd._commands import read
from dcos_etcd.cli._output import print_stderr
from dcos_etcd.cli._parsing.shared import read_salvage
from dcos_etcd.cli._report import hide_warnings


def choose_key(typed: bytes, exists: Callable[[bytes], object]) -> bytes:
    """Return the key or prefix that an argument means."""
    printed = unescape_bytes(typed)
    if printed is None:
        return typed
    has_typed, has_printed = exists(typed), exists(printed)
    if not has_typed and (has_printed or is_base64(typed)):
        return printed
    if has_printed or not has_typed:
        advice = f"for the key that is printed as {escape_bytes(printed)}, write {encode_base64(printed)}"
        print_stderr("warning", f"{typed.decode()} was taken literally; {advice}")
    return typed


def choose_prefixes(typed: Sequence[bytes], *snapshots: read.Snapshot) -> list[bytes]:
    def exists(prefix: bytes) -> bool:
        return any(next(one.range(prefix=prefix, limit=1, keys_only=True), None) for one in snapshots)

    return [choose_key(prefix, exists) for prefix in typed]


def resolve_prefixes(flags: argparse.Namespace, *names: str, sources: Sequence[tuple[str, str]] | None = None) -> Any:  # noqa: ANN401 - paths, or keys that were read
    """Replace the prefixes in the flags `names`. The snapshots are opened only if a prefix can have two meanings.

    `sources` has the path of each snapshot, with the suffix of its flags `at` and `revision`. The default is PATH.
    Return the argument `identity` for the command, because a pipe can be read only once.
    """
    if all(unescape_bytes(prefix) is None for name in names for prefix in getattr(flags, name) or ()):
        return flags.identity
    identity: Any = read_identities(flags.identity)
    with hide_warnings(), ExitStack() as stack:
        snapshots = [
            stack.enter_context(
                read.open(path, identity=identity, salvage=read_salvage(flags), **_moment(flags, suffix))
            )
            for path, suffix in ([(flags.path, "")] if sources is None else sources)
        ]
        for name in names:
            if typed := getattr(flags, name):
                setattr(flags, name, choose_prefixes(typed, *snapshots))
    return identity


def _moment(flags: argparse.Namespace, suffix: str) -> dict[str, Any]:
    if deleted := getattr(flags, "deleted", None):
        return {"at": flags.at, "revision": max(1, deleted[0] - 1)}
    return {name: getattr(flags, f"{name}{suffix}") for name in ("at", "revision")}

"""Says what the options of a recovery do to its data."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._base.output.options import option, switch
from dcos_etcd.models import RecoveryRisk

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dcos_etcd._calls.rewrite import Rewrite
    from dcos_etcd._cluster.recover.export import ChosenData

_EFFECTS = {
    "compact": "drops all old versions of the keys",
    "disable_auth": "turns authentication off",
    "drop_leases": "drops all leases, so their keys never expire",
}


class Selection(NamedTuple):
    """The number of keys that the prefixes drop, and that of all keys."""

    dropped: int = 0
    total: int = 0


def count_keys(changes: Rewrite, data: ChosenData) -> Selection:
    if not (changes.prefixes or changes.exclude_prefixes):
        return Selection()
    with data.open() as keys:
        kept = sum(
            key.startswith(changes.prefixes or b"") and not key.startswith(changes.exclude_prefixes) for key in keys
        )
        return Selection(len(keys) - kept, len(keys))


def describe(changes: Rewrite) -> Iterator[str]:
    """Yield a line for each option that changes the data."""
    if changes.prefixes:
        yield f"{option('prefix')} keeps only the keys that begin with {_join(changes.prefixes)}"
    if changes.exclude_prefixes:
        yield f"{option('exclude_prefix')} drops the keys that begin with {_join(changes.exclude_prefixes)}"
    yield from (f"{switch(name)} {effect}" for name, effect in _EFFECTS.items() if getattr(changes, name))


def check_prefixes(changes: Rewrite, selection: Selection) -> Iterator[RecoveryRisk]:
    """Somebody who wants one folder back may not expect that all others go, even those created since the backup."""
    if changes.prefixes:
        yield RecoveryRisk(
            code="keys-dropped",
            message=f"the cluster will have only keys that begin with {_join(changes.prefixes)}: this recovery drops "
            f"{selection.dropped} of the {selection.total} keys of its data. To restore only this prefix and keep all "
            "others, use 'dcos-etcdctl put-back'",
        )


def _join(prefixes: tuple[bytes, ...]) -> str:
    return " or ".join(map(escape_bytes, prefixes))

"""Says what the options of a recovery do to its data."""

from collections.abc import Iterator

from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._base.output.options import option, switch
lazy from dcos_etcd._calls.rewrite import Rewrite
lazy from dcos_etcd._cluster.recover.export import ChosenData

_EFFECTS = {
    "compact": "drops all old versions of the keys",
    "disable_auth": "turns authentication off",
    "drop_leases": "drops all leases, so their keys never expire",
}


def count_dropped(changes: Rewrite, data: ChosenData) -> int:
    """Return the number of keys that the prefixes leave out."""
    if not (changes.prefixes or changes.exclude_prefixes):
        return 0
    with data.open() as keys:
        return sum(
            not key.startswith(changes.prefixes or b"") or key.startswith(changes.exclude_prefixes) for key in keys
        )


def describe(changes: Rewrite) -> Iterator[str]:
    """Yield a line for each option that changes the data."""
    if changes.prefixes:
        yield f"{option('prefix')} keeps only the keys that begin with {_join(changes.prefixes)}"
    if changes.exclude_prefixes:
        yield f"{option('exclude_prefix')} drops the keys that begin with {_join(changes.exclude_prefixes)}"
    yield from (f"{switch(name)} {effect}" for name, effect in _EFFECTS.items() if getattr(changes, name))


def _join(prefixes: tuple[bytes, ...]) -> str:
    return " or ".join(map(escape_bytes, prefixes))

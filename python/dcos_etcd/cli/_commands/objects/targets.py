"""Reads the words after PATH, such as `deploy,svc`, `pods a b` or `deploy/web svc/web`, as kubectl does."""

from collections.abc import Sequence
from typing import NamedTuple

from dcos_etcd.cli._output import UsageError
from dcos_etcd.kubernetes import Resource
from dcos_etcd.kubernetes._store import Store


class Target(NamedTuple):
    """One object, or all objects of a resource if `name` is `None`."""

    resource: Resource
    name: str | None


def split_words(words: Sequence[str]) -> list[tuple[str | None, str | None]]:
    """Return pairs of kinds and a name. `None` stands for all."""
    if not all(words):
        raise UsageError("KIND or NAME is empty")
    if not any("/" in word for word in words):
        kinds = words[0] if words else None
        return [(kinds, name) for name in words[1:]] or [(kinds, None)]
    pairs = [word.split("/") for word in words]
    for word, pair in zip(words, pairs, strict=True):
        if len(pair) != 2 or not all(pair):  # noqa: PLR2004
            hint = "write 'deploy web api' or 'deploy/web svc/web', and give the namespace with -n"
            raise UsageError(f"{word} is not KIND/NAME; if one argument has this form, all must have it", hint)
    return [(kind, name) for kind, name in pairs]


def find_targets(store: Store, words: Sequence[str], namespace: str | None) -> list[Target]:
    """Return what the words name, without duplicates. No words name every kind that `namespace` can contain."""
    targets = [Target(one, name) for kinds, name in split_words(words) for one in store.select(kinds, namespace)]
    order = list(dict.fromkeys(target.resource for target in targets))
    return sorted(dict.fromkeys(targets), key=lambda target: order.index(target.resource))

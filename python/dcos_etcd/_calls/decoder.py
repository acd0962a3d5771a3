"""Finds the keys with which Kubernetes has encrypted the values of a backup."""

from collections.abc import Iterable

from dcos_etcd import _core
from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._calls.moments import Source, Window

type Place = tuple[Source, int | None, int | None]
"""A backup or a repository, with a Unix time and a revision."""


def find_decoder(
    given: StrPath | None, places: Iterable[Place] = (), identities: _core.Identities | None = None
) -> _core.KubernetesDecoder:
    """Return a decoder with the given configuration, or else with those that the backups at `places` include.

    A key can be newer than the backup before a change, so the newest backup counts too. They are read into memory at
    the first encrypted value.
    """
    if given is not None or identities is None:
        return _core.KubernetesDecoder(None if given is None else expand_path(given))
    with_newest = (one for place in places for one in (place, (place[0], None, None)))
    return _core.KubernetesDecoder.of_backups(list(dict.fromkeys(with_newest)), identities)


def place_window(path: str, window: Window) -> list[Place]:
    """Return the places before a span of changes, and at its end."""
    since, until, first, _ = window
    return [(path, since or until, first and max(1, first - 1)), (path, until, None)]

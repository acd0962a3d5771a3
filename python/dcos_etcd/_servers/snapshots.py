"""Creates snapshot files from dicts of keys, without a server."""

import os
import tempfile
from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeAlias

from dcos_etcd import _core
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.signatures import check_arguments
from dcos_etcd.exceptions import InvalidArgumentError

Text: TypeAlias = str | bytes
Versions: TypeAlias = Text | Sequence[Text | None]

Keys: TypeAlias = Mapping[Any, Versions]
"""A mapping from each key (`str` or `bytes`) to its value, or to a list of its versions.

The oldest version comes first, and `None` is a deletion. The key type is `Any`, because a mapping with `str` keys
is not a subtype of a mapping with `str | bytes` keys.
"""


@check_arguments
def make_snapshot(path: str | os.PathLike[str], keys: Keys) -> int:
    """Create a snapshot file with the data that a server would have after writing these keys in this order.

        >>> make_snapshot("etcd.db", {"/a": "1", "/b": ["old", "new"], "/c": [b"1", None]})
        6

    Each version gets its own revision, starting with 2. The file has the format of `etcdctl snapshot save` in etcd 3.5,
    which all supported releases can read. It has no leases, users or members.

    Args:
        path: The file to create. It must not exist.
        keys: Keys and values; `str` is encoded as UTF-8. A list contains the versions of a key; `None` is a deletion.

    Returns:
        The revision of the last write, or 1 without any writes.

    Raises:
        ArchiveExistsError: The file exists.
        InvalidArgumentError: A key is empty, has no versions, is given twice, or is deleted while it does not exist.
        TypeError: A key or a value is neither `str` nor `bytes`.
        OSError: The file could not be written.
    """
    return _core.make_snapshot(clean_local_path("path", path), list(_changes(keys)))


@contextmanager
def snapshot_path(snapshot: str | os.PathLike[str] | Keys) -> Generator[str | os.PathLike[str]]:
    """Return the path of a snapshot. If it is a mapping of keys, a temporary file is created for the `with` block."""
    if not isinstance(snapshot, Mapping):
        yield snapshot
        return
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-") as directory:
        path = Path(directory, "snapshot.db")
        make_snapshot(path, snapshot)
        yield path


def _changes(keys: Keys) -> Iterable[tuple[bytes, bytes | None]]:
    known_keys: set[bytes] = set()
    for name, value_or_versions in keys.items():
        key = _encode_text(name, "a key")
        versions = [value_or_versions] if isinstance(value_or_versions, str | bytes) else value_or_versions
        if not isinstance(versions, list | tuple):
            raise TypeError(f"the value of {name!r} is {type(versions).__name__}, not str, bytes or a list of them")
        if not key:
            raise InvalidArgumentError("a key is empty, which etcd does not allow")
        if key in known_keys:
            raise InvalidArgumentError(f"key {name!r} is given twice, as str and as bytes")
        if not versions:
            raise InvalidArgumentError(f"key {name!r} has no versions: leave it out")
        known_keys.add(key)
        last = None
        for version in versions:
            value = None if version is None else _encode_text(version, f"a value of {name!r}")
            if value is None and last is None:
                raise InvalidArgumentError(f"key {name!r} is deleted while it does not exist")
            last = value
            yield key, value


def _encode_text(text: object, name_in_error: str) -> bytes:
    if isinstance(text, str):
        return text.encode()
    if isinstance(text, bytes):
        return text
    raise TypeError(f"{name_in_error} is {type(text).__name__}, not str or bytes")

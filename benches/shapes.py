"""Makes the data of `wide.py` from a seed, in the shapes that real clusters have."""

from __future__ import annotations

import re
import uuid
from functools import partial
from itertools import cycle, islice
from typing import TYPE_CHECKING, NamedTuple

import dcos_etcd
from fill import WORDS
from runner import HERE

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Iterator

    Keys = dict[bytes, list[bytes]]
    """Keys with their versions."""

STORED = HERE.parent / "tests" / "kubernetes" / "stored" / "repository"

PODS, OTHERS = 140, 60
"""The objects in each namespace."""

VERSIONS = 1000
"""The versions of each key with a long history."""


class Shape(NamedTuple):
    """A kind of data. `make` gets the size, which is the number of keys for small ones."""

    make: Callable[[random.Random, int], Keys]
    prefix: str = "/app/"
    keys_per_lease: int = 0


def make_value(dice: random.Random) -> bytes:
    """Return a small JSON document."""
    return f'{{"id":"{dice.getrandbits(64):016x}","state":"{"-".join(dice.choices(WORDS, k=4))}"}}'.encode()


def make_small(pattern: bytes, dice: random.Random, size: int) -> Keys:
    """Return keys with a random number in their names, so that they are not stored in their order."""
    return {pattern % dice.getrandbits(48): [make_value(dice)] for _ in range(size)}


def make_large(dice: random.Random, size: int) -> Keys:
    """Return values of about 1 MB, which compress to a half."""
    return {b"/app/%06d" % number: [dice.randbytes(500_000).hex().encode()] for number in range(size // 1000)}


def make_histories(dice: random.Random, size: int) -> Keys:
    """Return few keys with many versions."""
    return {b"/app/%06d" % number: [make_value(dice) for _ in range(VERSIONS)] for number in range(size // VERSIONS)}


def make_objects(dice: random.Random, size: int) -> Keys:
    """Return copies of stored objects. Those of a namespace are spread over the whole file, as in an old cluster."""
    objects = list(islice(copy_objects(dice), size // 10))
    dice.shuffle(objects)
    return {key: [value] for key, value in objects}


def copy_objects(dice: random.Random) -> Iterator[tuple[bytes, bytes]]:
    """Yield keys and values. A new name has the length of the old one, so that the protobuf stays valid."""
    with dcos_etcd.open(STORED, at="now") as snapshot:
        namespace = snapshot["/registry/namespaces/shop"]
        shop = [one for one in snapshot.values() if b"/shop/" in one.key and one.value.startswith(b"k8s\0")]
    pods = [one for one in shop if one.key.startswith(b"/registry/pods/shop/web-")]
    others = cycle(one for one in shop if not one.key.startswith(b"/registry/pods/"))
    for number in range(16**3):
        name = b"n%03x" % number
        yield namespace.key.replace(b"shop", name), namespace.value.replace(b"shop", name)
        copies = {}
        for position, entry in enumerate([*islice(cycle(pods), PODS), *islice(others, OTHERS - 1)]):
            folder, _, old = entry.key.rpartition(b"/")
            new = old[:-2] + b"%02x" % position
            value = entry.value.replace(b"\n%c%s" % (len(old), old), b"\n%c%s" % (len(new), new), 1)
            uid = str(uuid.UUID(int=dice.getrandbits(128))).encode()
            value = re.sub(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", uid, value, count=1)
            copies[b"%s/%s" % (folder.replace(b"/shop", b"/" + name), new)] = value.replace(b"shop", name)
        yield from copies.items()


SHAPES = {
    "flat": Shape(partial(make_small, b"/app/host-%012x-config")),
    "deep": Shape(partial(make_small, b"/app/host-%012x/config")),
    "large": Shape(make_large),
    "histories": Shape(make_histories),
    "leases": Shape(lambda dice, size: make_small(b"/app/lock-%012x", dice, size // 10), keys_per_lease=5),
    "objects": Shape(make_objects, prefix="/registry/"),
}

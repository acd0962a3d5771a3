"""The options that change restored data. They travel together to the core, and over SSH to the members."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from dcos_etcd._calls.arguments import encode_keys

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dcos_etcd._calls.arguments import Key


class Rewrite(NamedTuple):
    """The fields have the names of the arguments of `restore`, which describes them."""

    prefixes: tuple[bytes, ...] = ()
    exclude_prefixes: tuple[bytes, ...] = ()
    compact: bool = False
    disable_auth: bool = False
    drop_leases: bool = False

    @classmethod
    def check(cls, prefixes: Key | Iterable[Key], exclude_prefixes: Key | Iterable[Key], *switches: bool) -> Rewrite:
        """Convert the arguments of a public function, in the order of the fields."""
        keys = (encode_keys("prefixes", prefixes), encode_keys("exclude_prefixes", exclude_prefixes))
        return cls._make([*map(tuple, keys), *map(bool, switches)])

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Rewrite:
        values: dict[str, Any] = {
            name: tuple(map(bytes.fromhex, one)) if isinstance(one, list) else one for name, one in document.items()
        }
        return cls(**values)

    def to_json(self) -> dict[str, Any]:
        """Return the form of the agent's protocol. Prefixes can be any bytes, so they are hexadecimal."""
        items = self._asdict().items()
        return {name: [key.hex() for key in one] if isinstance(one, tuple) else one for name, one in items}

"""The options that change restored data. They travel together to the core, and over SSH to the members."""

from typing import TYPE_CHECKING, Any, NamedTuple

from dcos_etcd._calls.arguments import encode_keys, encode_prefixes
lazy from dcos_etcd._calls.options import Changes

if TYPE_CHECKING:
    from dcos_etcd._core_types import RewriteOptions


class Rewrite(NamedTuple):
    """How the data is changed. The arguments of `restore` describe the fields."""

    prefixes: tuple[bytes, ...] = ()
    exclude_prefixes: tuple[bytes, ...] = ()
    compact: bool = False
    disable_auth: bool = False
    drop_leases: bool = False

    @classmethod
    def read(cls, options: Changes) -> Rewrite:
        """Convert the options of a public function."""
        prefix, exclude = options["prefix"], options["exclude_prefix"]
        kept = [] if prefix is None else encode_keys("prefix", prefix)
        if prefix is not None and encode_prefixes(kept) == [b""]:
            kept = []
        return cls(
            prefixes=tuple(kept),
            exclude_prefixes=tuple(encode_keys("exclude_prefix", () if exclude is None else exclude)),
            compact=bool(options["compact"]),
            disable_auth=bool(options["disable_auth"]),
            drop_leases=bool(options["drop_leases"]),
        )

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Rewrite:
        values: dict[str, Any] = {
            name: tuple(map(bytes.fromhex, one)) if isinstance(one, list) else one for name, one in document.items()
        }
        return cls(**values)

    def to_arguments(self) -> dict[str, Any]:
        """Return the keyword arguments of `restore`."""
        return {
            "prefix": self.prefixes or None,
            "exclude_prefix": self.exclude_prefixes or None,
            "compact": self.compact,
            "disable_auth": self.disable_auth,
            "drop_leases": self.drop_leases,
        }

    def to_core(self, revision: int | None) -> RewriteOptions:
        return {
            "revision": revision,
            "prefixes": self.prefixes,
            "exclude_prefixes": self.exclude_prefixes,
            "compact": self.compact,
            "disable_auth": self.disable_auth,
            "drop_leases": self.drop_leases,
        }

    def to_json(self) -> dict[str, Any]:
        """Return the form of the agent's protocol. Prefixes can be any bytes, so they are hexadecimal."""
        items = self._asdict().items()
        return {name: [key.hex() for key in one] if isinstance(one, tuple) else one for name, one in items}

"""The content of a snapshot: entries, leases, alarms, users, roles and statistics."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, NamedTuple

from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.models.cluster import Member

if TYPE_CHECKING:
    from matplotlib.axes import Axes


# The maximum length of a value in `repr(entry)`. A longer value would fill the screen in a notebook.
_MAX_BYTES_IN_REPR = 200


class Entry(NamedTuple):
    """One version of a key, with the same fields as in etcd's Range response.

    Attributes:
        key: The key.
        value: The value. Empty for a deletion, or if only keys were requested.
        create_revision: The revision at which the key was created. 0 for a deletion.
        mod_revision: The revision at which this version was written.
        version: The number of this version. It is 1 for a new key and 0 for a deletion.
        lease: The id of the key's lease, or 0 if it has none.
    """

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    def __repr__(self) -> str:
        """Return all fields. Only the first bytes of a long value are included."""
        value = repr(self.value)
        if len(self.value) > _MAX_BYTES_IN_REPR:
            value = f"{self.value[:_MAX_BYTES_IN_REPR]!r}... ({len(self.value)} bytes)"
        return (
            f"Entry(key={self.key!r}, value={value}, create_revision={self.create_revision}, "
            f"mod_revision={self.mod_revision}, version={self.version}, lease={self.lease})"
        )

    @property
    def deleted(self) -> bool:
        """True if this entry is a deletion. Only a history contains deletions."""
        return self.version == 0


@dataclass(frozen=True, kw_only=True, slots=True)
class Lease:
    """A lease in a snapshot. After a restore, its time to live starts again.

    Attributes:
        id: The lease id. etcdctl prints it in hexadecimal.
        ttl: The granted time to live in seconds.
        remaining_ttl: The remaining seconds at the last checkpoint, or 0 if there was no checkpoint.
        keys: The keys that are attached to the lease, in order.
    """

    id: int
    ttl: int
    remaining_ttl: int
    keys: tuple[bytes, ...]


@dataclass(frozen=True, kw_only=True, slots=True)
class Alarm:
    """An active alarm.

    Attributes:
        member_id: The id of the member with the alarm, in hexadecimal.
        name: `NOSPACE` or `CORRUPT`.
    """

    member_id: str
    name: str


@dataclass(frozen=True, kw_only=True, slots=True)
class User:
    """A user of etcd's authentication, without the password.

    Attributes:
        name: The user's name.
        roles: The names of the user's roles.
        no_password: True if the user can only log in with a certificate.
    """

    name: str
    roles: tuple[str, ...]
    no_password: bool


@dataclass(frozen=True, kw_only=True, slots=True)
class Permission:
    """A permission of a role: a range of keys, and what the role can do with them.

    Attributes:
        kind: `READ`, `WRITE` or `READWRITE`.
        key: The key, or the first key of the range.
        range_end: The end of the range (exclusive). Empty for a single key. One NUL byte means that there is no end.
    """

    kind: str
    key: bytes
    range_end: bytes


@dataclass(frozen=True, kw_only=True, slots=True)
class Role:
    """A role of etcd's authentication.

    Attributes:
        name: The role's name.
        permissions: The permissions of the role.
    """

    name: str
    permissions: tuple[Permission, ...]


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterMetadata:
    """The members, leases, users, roles, alarms and versions of a snapshot or a live cluster.

    A live cluster does not report `auth_enabled`, `cluster_version` and the field `no_password` of users.
    """

    members: tuple[Member, ...]
    leases: tuple[Lease, ...]
    users: tuple[User, ...]
    roles: tuple[Role, ...]
    alarms: tuple[Alarm, ...]
    auth_enabled: bool | None
    storage_version: str | None
    cluster_version: str | None


@dataclass(frozen=True, kw_only=True, slots=True)
class PrefixStats:
    """Statistics of all keys with the same prefix.

    Attributes:
        prefix: The prefix. Empty for the total, and for keys without a `/`.
        keys: The number of live keys.
        key_bytes: The size of the live keys in bytes, without their values.
        value_bytes: The size of the values of live keys in bytes.
        versions: The number of versions in the file, including old versions and those of deleted keys.
        tombstones: The number of deletions in the file.
        version_bytes: The size of the values of all versions in bytes.
    """

    prefix: bytes
    keys: int
    key_bytes: int
    value_bytes: int
    versions: int
    tombstones: int
    version_bytes: int


class KeyWithValueSize(NamedTuple):
    """A key with the size of its value.

    Attributes:
        key: The key.
        value_bytes: The size of the value in bytes.
    """

    key: bytes
    value_bytes: int


class KeyWithVersionCount(NamedTuple):
    """A key with the number of its versions.

    Attributes:
        key: The key.
        versions: The number of versions in the file.
    """

    key: bytes
    versions: int


@dataclass(frozen=True, kw_only=True, slots=True)
class RevisionRangeStats:
    """Statistics of a range of revisions. Versions that etcd has compacted are not counted.

    Attributes:
        first: The first revision of the range.
        last: The last revision of the range (inclusive).
        versions: The number of versions that were written, without deletions.
        tombstones: The number of deletions.
        version_bytes: The size of the values of these versions in bytes.
    """

    first: int
    last: int
    versions: int
    tombstones: int
    version_bytes: int


@dataclass(frozen=True, kw_only=True, slots=True)
class SnapshotStats(ReportDisplay):
    """Statistics that show which keys use the space of a database.

    Attributes:
        revision: The revision of the statistics. Later changes are not counted.
        total: The statistics of all keys.
        prefixes: The statistics of each prefix, sorted by prefix.
        largest: The keys with the largest values, largest first.
        most_rewritten: The keys with the most versions in the file, most versions first.
        spans: The statistics of equal ranges of revisions, from the oldest one in the file to this revision. The last
            range can be shorter.
    """

    revision: int
    total: PrefixStats
    prefixes: tuple[PrefixStats, ...]
    largest: tuple[KeyWithValueSize, ...]
    most_rewritten: tuple[KeyWithVersionCount, ...]
    spans: tuple[RevisionRangeStats, ...]

    def plot(
        self, ax: Axes | None = None, *, by: Literal["prefix", "revision"] = "prefix", max_prefix_bars: int = 12
    ) -> Axes:
        """Draw a chart of the used space.

        Args:
            ax: The axes to draw on. `None` creates a new figure.
            by: `prefix` draws the size of the live keys and of their old versions for each prefix. `revision` draws
                the size of the values that were written in each range of revisions.
            max_prefix_bars: The maximum number of prefixes with their own bar. One more bar shows all others.

        Raises:
            MissingDependencyError: matplotlib is not installed.
            InvalidArgumentError: An argument is invalid.
        """
        from dcos_etcd import plots  # noqa: PLC0415 - matplotlib is slow to import

        return plots.plot_used_space(self, ax, by=by, max_prefix_bars=max_prefix_bars)

"""The content of a snapshot: entries, leases, alarms, users, roles and statistics."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

from dcos_etcd._base.model import model
from dcos_etcd._base.output import charts
from dcos_etcd._base.output.charts import Axes
from dcos_etcd._base.output.formats import (
    escape_bytes,
    format_bytes,
    format_size,
)
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models.cluster import Member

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


@model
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


@model
class Alarm:
    """An active alarm.

    Attributes:
        member_id: The id of the member with the alarm, in hexadecimal.
        name: `NOSPACE` or `CORRUPT`.
    """

    member_id: str
    name: str


@model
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


@model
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


@model
class Role:
    """A role of etcd's authentication.

    Attributes:
        name: The role's name.
        permissions: The permissions of the role.
    """

    name: str
    permissions: tuple[Permission, ...]


@model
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


@model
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


@model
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


@model
class SnapshotStats(TabularReport):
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
        return plot_used_space(self, ax, by=by, max_prefix_bars=max_prefix_bars)

    def _printable(
        self, *, database_size: int | None = None, database_size_in_use: int | None = None
    ) -> PrintableReport:
        """Show the statistics of a snapshot, with the largest prefixes first.

        `database_size` and `database_size_in_use` are in bytes.
        """
        total = self.total
        sizes = (("database size", database_size), ("in use", database_size_in_use))
        summary = [
            ("revision", self.revision),
            *((name, format_bytes(size)) for name, size in sizes if size is not None),
            ("keys", f"{total.keys} ({format_size(total.key_bytes)})"),
            ("values", format_size(total.value_bytes)),
            ("versions", f"{total.versions} ({format_size(total.version_bytes)})"),
            ("deletions", total.tombstones),
        ]
        tables = (
            _prefix_table(largest_prefixes(self)),
            _key_ranking(("BYTES", "LARGEST VALUES"), self.largest),
            _key_ranking(("VERSIONS", "MOST REWRITTEN KEYS"), self.most_rewritten),
            _revision_table(self.spans),
        )
        return PrintableReport("Snapshot statistics", (FieldList(summary), *(table for table in tables if table.rows)))


def _prefix_table(prefixes: list[PrefixStats]) -> ReportTable:
    columns = ("KEYS", "LIVE SIZE", "VERSIONS", "TOTAL SIZE", "DELETIONS", "PREFIX")
    rows = (
        (
            group.keys,
            format_size(group.key_bytes + group.value_bytes),
            group.versions,
            format_size(_stored_size(group)),
            group.tombstones,
            escape_bytes(group.prefix) or "(none)",
        )
        for group in prefixes
    )
    sizes = map(_stored_size, prefixes)
    return ReportTable("by prefix", columns, rows, right_aligned=columns[:-1], bar_lengths=sizes)


def _key_ranking(columns: tuple[str, str], keys_with_numbers: Iterable[tuple[bytes, int]]) -> ReportTable:
    rows = [(number, escape_bytes(key)) for key, number in keys_with_numbers]
    return ReportTable("", columns, rows, right_aligned=columns[:-1], bar_lengths=[number for number, _ in rows])


def _revision_table(spans: tuple[RevisionRangeStats, ...]) -> ReportTable:
    columns = ("VERSIONS", "VERSIONS SIZE", "DELETIONS", "WRITTEN IN REVISIONS")
    rows = (
        (one.versions, format_size(one.version_bytes), one.tombstones, f"{one.first} to {one.last}") for one in spans
    )
    sizes = (one.version_bytes for one in spans)
    return ReportTable("by revision", columns, rows, right_aligned=columns[:-1], bar_lengths=sizes)


def largest_prefixes(stats: SnapshotStats) -> list[PrefixStats]:
    """Return the statistics of each prefix, with the largest prefix first."""
    return sorted(stats.prefixes, key=lambda group: (-_stored_size(group), group.prefix))


def _stored_size(stats: PrefixStats) -> int:
    """Return the size of a prefix in the database: its keys, and the values of all versions."""
    return stats.key_bytes + stats.version_bytes


def plot_used_space(
    stats: SnapshotStats, ax: Axes | None, *, by: Literal["prefix", "revision"], max_prefix_bars: int
) -> Axes:
    """Draw the used space by prefix or by revision.

    `max_prefix_bars` is the maximum number of prefixes with their own bar. It has no effect on a chart by revision.
    """
    if by not in ("prefix", "revision"):
        raise InvalidArgumentError(f"by: {by!r} is neither 'prefix' nor 'revision'")
    if max_prefix_bars < 1:
        raise InvalidArgumentError(f"max_prefix_bars: {max_prefix_bars} is too small; at least one bar is needed")
    if by == "revision":
        return _plot_revisions(stats, ax)
    return _plot_prefixes(stats, ax, max_prefix_bars)


def _plot_prefixes(stats: SnapshotStats, ax: Axes | None, max_prefix_bars: int) -> Axes:
    prefixes = largest_prefixes(stats)
    if len(prefixes) == max_prefix_bars + 1:
        # A single prefix beyond the limit gets its own bar, instead of a summary bar for the remaining prefixes.
        max_prefix_bars += 1
    labels = [charts.format_label(escape_bytes(group.prefix) or "(none)") for group in prefixes[:max_prefix_bars]]
    bars = [[group] for group in prefixes[:max_prefix_bars]]
    if others := prefixes[max_prefix_bars:]:
        labels.append(f"{len(others)} others")
        bars.append(others)
    live = [sum(group.key_bytes + group.value_bytes for group in bar) for bar in bars]
    old = [sum(group.version_bytes - group.value_bytes for group in bar) for bar in bars]
    axes = charts.ensure_axes(ax, len(bars), "stats.plot()")
    axes.barh(range(len(bars)), live, color=charts.LIVE_COLOR, label="live keys and values")
    axes.barh(range(len(bars)), old, left=live, color=charts.HISTORY_COLOR, label="old versions")
    ends = [sum(both) for both in zip(live, old, strict=True)]
    charts.label_bars(axes, labels, [f" {format_size(end)}" for end in ends], ends)
    axes.set_title(f"Used space at revision {stats.revision}")
    charts.add_legend(axes)
    return axes


def _plot_revisions(stats: SnapshotStats, ax: Axes | None) -> Axes:
    axes = charts.ensure_axes(ax, 10, "stats.plot()")
    widths = [span.last - span.first + 1 for span in stats.spans]
    axes.bar(
        [span.first for span in stats.spans],
        [span.version_bytes for span in stats.spans],
        widths,
        align="edge",
        color=charts.LIVE_COLOR,
        edgecolor=axes.get_facecolor(),
    )
    axes.yaxis.set_major_formatter(charts.size_tick)
    axes.xaxis.set_major_formatter(charts.revision_tick)
    axes.locator_params(axis="y", nbins=5, steps=charts.TICK_STEPS)
    axes.set_xlabel("revision")
    axes.set_ylabel("size of the values in the file")
    axes.set_title(f"Written data by revision, up to revision {stats.revision}")
    return axes

"""The result of `compare`: the differences between two snapshots or clusters, A and B."""

from collections.abc import Sequence
from dataclasses import field
from typing import Literal, TypeAlias

from dcos_etcd._base.model import model
from dcos_etcd._base.output import charts
from dcos_etcd._base.output.charts import Axes
from dcos_etcd._base.output.formats import (
    dump_json,
    escape_bytes,
    format_size,
)
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.cluster import Member
from dcos_etcd.models.contents import Alarm, Entry, Lease, Role, User
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd.kubernetes._values import format_cells

KEY_DIFFERENCE_COLUMNS = ("CHANGE", "REVISION A", "REVISION B", "SIZE A", "SIZE B", "KEY")
"""The column names for the result of `difference_cells`."""
_MAX_VALUE_LENGTH = 200
_MAX_SUMS = 10
"""The number of printed sums. So many differences need none."""

State: TypeAlias = Member | Lease | User | Role | Alarm | str | bool
_MAX_BARS = 12


@model
class KeyDifference:
    """A key that differs between A and B.

    Attributes:
        key: The key.
        change: The kind of difference. `added`: only B has the key. `removed`: only A has the key. `value`: the values
            differ. `lease`: the values are equal, the leases differ. `rewritten`: value and lease are equal, but the
            key was written again, so its revision or version differs.
        a: The entry in A, or `None` if A does not have the key. Its value is empty unless values were requested.
        b: The entry in B, or `None` if B does not have the key. Its value is empty unless values were requested.
        size_a: The size of the value in A in bytes, or `None` if A does not have the key.
        size_b: The size of the value in B in bytes, or `None` if B does not have the key.
    """

    key: bytes
    change: Literal["added", "removed", "value", "lease", "rewritten"]
    a: Entry | None
    b: Entry | None
    size_a: int | None
    size_b: int | None


@model
class ClusterStateDifference:
    """A difference between A and B outside of the keys, for example in a member, a lease or a user.

    Attributes:
        part: The kind of the object: `members`, `leases`, `users`, `roles`, `alarms`, `auth_enabled`, `storage_version`
            or `cluster_version`.
        name: The name of the object, or its id in hexadecimal. Empty for the last three kinds.
        a: The object in A, or `None` if A does not have it.
        b: The object in B, or `None` if B does not have it.
    """

    part: str
    name: str
    a: State | None
    b: State | None


@model
class ComparedKeyCounts:
    """The number of compared keys, by the kind of difference.

    Attributes:
        keys_a: The number of keys in A.
        keys_b: The number of keys in B.
        added: Keys that only B has.
        removed: Keys that only A has.
        value: Keys with different values.
        lease: Keys with equal values and different leases.
        rewritten: Keys with equal values and leases that were written again.
        same: Keys without any difference.
    """

    keys_a: int
    keys_b: int
    added: int
    removed: int
    value: int
    lease: int
    rewritten: int
    same: int

    @property
    def total_different(self) -> int:
        """The number of keys with any difference."""
        return self.added + self.removed + self.value + self.lease + self.rewritten


@model
class Growth:
    """The sums of the differences below one prefix. On Kubernetes, each kind of object has its own.

    Attributes:
        prefix: The prefix. Empty for keys without a `/`.
        kind: The kind of the objects, such as `pods`, or `None` for other keys.
        added: The number of keys that only B has.
        removed: The number of keys that only A has.
        changed: The number of other different keys.
        size_change: The bytes of the keys and values in B, minus those in A.
    """

    prefix: bytes
    kind: str | None
    added: int
    removed: int
    changed: int
    size_change: int

    def _name(self) -> str:
        return self.kind or escape_bytes(self.prefix) or "(none)"

    def _list_cells(self) -> tuple[object, ...]:
        size = f"{'-' if self.size_change < 0 else '+'}{format_size(abs(self.size_change))}"
        return self._name(), self.added, self.removed, self.changed, size


@model
class Comparison(WithProblems, TabularReport):
    """The result of `compare`: differences in keys, and in members, leases, users, roles, alarms and versions.

    A comparison is true if there is no difference.

    Attributes:
        revision_a: The compared revision of A.
        revision_b: The compared revision of B.
        counts: The number of different keys. It counts all of them, even if `keys` is limited.
        keys: The different keys in order, up to the requested limit.
        state: The differences outside of the keys.
        compared: The parts that were compared: `keys`, and the parts that `ClusterStateDifference` lists.
        equal: True if there is no difference.
        problems: The warnings about both sides, for example that a repository has newer recorded changes.
        prefixes: The prefixes of the compared keys. Empty if all keys were compared.
        ignore_rewritten: True if rewritten keys were counted as `same`.
        growth: The sums of all different keys by prefix, the largest change first. The prefixes are as short as
            possible, but one with nearly all of the change is divided, into at most four parts. Old versions are not
            counted: `Snapshot.stats` shows those.
    """

    revision_a: int
    revision_b: int
    counts: ComparedKeyCounts
    keys: tuple[KeyDifference, ...]
    state: tuple[ClusterStateDifference, ...]
    compared: tuple[str, ...]
    equal: bool
    problems: tuple[Problem, ...] = field(default=(), compare=False)
    prefixes: tuple[bytes, ...] = field(default=(), compare=False)
    ignore_rewritten: bool = field(default=False, compare=False)
    growth: tuple[Growth, ...] = field(default=(), compare=False)

    @property
    def ok(self) -> bool:
        """The same as `equal`."""
        return self.equal

    @property
    def has_all_different_keys(self) -> bool:
        """True if `keys` contains all different keys, and not only the first ones up to the limit."""
        return len(self.keys) >= self.counts.total_different

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw `growth`: what has grown and shrunk from A to B.

        Args:
            ax: The axes to draw on. `None` creates a new figure.

        Raises:
            MissingDependencyError: matplotlib is not installed.
        """
        return plot_growth(self.growth, ax)

    def _printable(self, *, with_keys: bool = True) -> PrintableReport:
        """Show the differences and the summary. Different keys are listed only if `with_keys` is true."""
        counts = self.counts
        summary = [
            ("revisions", f"{self.revision_a} and {self.revision_b}"),
            ("keys", f"{counts.keys_a} and {counts.keys_b}"),
            ("added", counts.added),
            ("removed", counts.removed),
            ("other value", counts.value),
            ("other lease", counts.lease),
            ("rewritten", "counted as unchanged" if self.ignore_rewritten else counts.rewritten),
            ("unchanged", counts.same),
            ("compared", ", ".join(self.compared).replace("_", " ")),
            *(("only with prefix", escape_bytes(prefix)) for prefix in self.prefixes),
            ("verdict", "equal" if self.equal else "different"),
        ]
        keys = self.keys if with_keys else ()
        has_values = any(entry and entry.value for one in keys for entry in (one.a, one.b))
        columns = (*KEY_DIFFERENCE_COLUMNS, *(("VALUE A", "VALUE B") if has_values else ()))
        key_rows = ((*difference_cells(one), *(_format_values(one) if has_values else ())) for one in keys)
        state_rows = ((one.part, one.name, *map(_format_state, (one.a, one.b))) for one in self.state)
        sums = (one._list_cells() for one in self.growth[:_MAX_SUMS] if counts.total_different > _MAX_SUMS)
        numbers = ("ADDED", "REMOVED", "CHANGED", "SIZE")
        tables = (
            ReportTable("largest changes", ("PREFIX OR KIND", *numbers), sums, right_aligned=numbers),
            ReportTable("different keys", columns, key_rows, right_aligned=KEY_DIFFERENCE_COLUMNS[1:5]),
            ReportTable("other differences", ("PART", "NAME", "A", "B"), state_rows),
        )
        fields = FieldList(summary, highlight="good" if self.equal else "warning")
        return PrintableReport("Comparison", (*(table for table in tables if table.rows), fields))


def difference_cells(difference: KeyDifference) -> tuple[str, ...]:
    """Return the kind of difference, the revisions and sizes in A and B, and the key."""
    a, b = difference.a, difference.b
    numbers = (a and a.mod_revision, b and b.mod_revision, difference.size_a, difference.size_b)
    cells = ("-" if number is None else str(number) for number in numbers)
    return (difference.change, *cells, escape_bytes(difference.key))


def _format_values(difference: KeyDifference) -> list[str | None]:
    """Format the start of both values. Of Kubernetes objects, these are the fields that differ, without Secrets."""
    entries = (difference.a, difference.b)
    cells = zip(entries, format_cells(*entries), strict=True)
    texts = (None if entry is None else cell or escape_bytes(entry.value) for entry, cell in cells)
    return [f"{text[:_MAX_VALUE_LENGTH]}..." if text and len(text) > _MAX_VALUE_LENGTH else text for text in texts]


def _format_state(state: State | None) -> str | None:
    """Format a member, lease, user, role, alarm or version as JSON. The id of a lease is left out."""
    if state is None:
        return None
    return dump_json({"ttl": state.ttl} if isinstance(state, Lease) else state)


def plot_growth(groups: Sequence[Growth], ax: Axes | None) -> Axes:
    """Draw a bar for each of the largest changes, and one for all others. Its colour shows the direction."""
    bars = [(charts.format_label(one._name()), [one]) for one in groups[:_MAX_BARS]]
    if others := list(groups[_MAX_BARS:]):
        bars.append((f"{len(others)} others", others))
    sizes = [sum(one.size_change for one in part) for _, part in bars]
    keys = [sum(one.added - one.removed for one in part) for _, part in bars]
    axes = charts.ensure_axes(ax, max(len(bars), 1), "comparison.plot()")
    for label, color, sign in (("larger in B", charts.HISTORY_COLOR, 1), ("smaller in B", charts.LIVE_COLOR, -1)):
        axes.barh(range(len(bars)), [max(0, sign * size) for size in sizes], color=color, label=label)
    notes = (
        f" {'-' if size < 0 else '+'}{format_size(abs(size))}, {count:+,} keys"
        for size, count in zip(sizes, keys, strict=True)
    )
    charts.label_bars(axes, [name for name, _ in bars], list(notes), list(map(abs, sizes)))
    axes.set_title("Change of keys and values from A to B")
    charts.add_legend(axes)
    return axes

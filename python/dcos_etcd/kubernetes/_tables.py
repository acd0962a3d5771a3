"""Shows objects as the tables of `kubectl get`. No table contains a value of a Secret."""

from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any

from dcos_etcd._base.output.formats import format_count
from dcos_etcd._base.output.frames import import_pandas
from dcos_etcd._base.output.printable import PrintableReport, ReportTable
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.kubernetes._columns import Cell, columns
from dcos_etcd.kubernetes._columns.column import NAME, UNKNOWN, Row
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._yaml import format_documents


class _RowWithTimes(Row):
    """A row for data whose moment is not known. It shows times in place of ages."""

    __slots__ = ()

    def age(self, *fields: Field) -> str:
        return next((field.text for field in fields if field.text), UNKNOWN)

    def ago(self, field: Field) -> str:
        return field.text

    def since(self, field: Field) -> str:
        return f"since {field.text}"


class Table:
    """The columns of one resource. Its cells are stored text, and must be escaped.

    Args:
        resource: The type of the objects.
        time: The moment from which ages count. With `None`, times are shown in their place.
        wide: Add the columns of `-o wide`.
        with_namespace: Begin with the namespace, if the resource has one.
        with_kind: Write names as `deployment.apps/web`.
    """

    def __init__(
        self,
        resource: Resource,
        time: datetime | None,
        *,
        wide: bool = False,
        with_namespace: bool = False,
        with_kind: bool = False,
    ) -> None:
        shown = [one for one in columns(resource) if wide or not one.priority]
        self._readers = [one.read for one in shown]
        self._row_type = Row if time else _RowWithTimes
        self._time = time or datetime.now(UTC)
        self._name_index = shown.index(NAME) if NAME in shown else None
        self._name_prefix = name_prefix(resource) if with_kind else ""
        self._has_namespace = with_namespace and resource.namespaced
        names = (one.name.upper() for one in shown)
        self.headings = (
            *["NAMESPACE"] * self._has_namespace,
            *("CREATED" if name == "AGE" and not time else name for name in names),
        )

    def cells(self, found: Object) -> list[Cell]:
        """Return the cells of `columns`, without the namespace."""
        row = self._row_type(found, self._time)
        return [read(row) for read in self._readers]

    def row(self, found: Object, namespace: str | None) -> list[str]:
        return self._complete(["" if cell is None else _format_cell(cell) for cell in self.cells(found)], namespace)

    def unread_row(self, namespace: str | None, name: str, state: str) -> list[str]:
        """Return the row of an object of which only the key can be read. `state` stands in the other cells."""
        cells = [state] * len(self._readers)
        cells[-1 if self._name_index is None else self._name_index] = name
        return self._complete(cells, namespace)

    def _complete(self, cells: list[str], namespace: str | None) -> list[str]:
        if self._name_prefix and self._name_index is not None:
            cells[self._name_index] = self._name_prefix + cells[self._name_index]
        return [namespace or "", *cells] if self._has_namespace else cells


def _format_cell(cell: Cell) -> str:
    return cell if isinstance(cell, str) else str(cell).lower()


def name_prefix(resource: Resource) -> str:
    """Return what `-o name` prints before a name, such as `deployment.apps/`."""
    kind = resource.kind.lower() or resource.plural
    return f"{kind}.{resource.group}/" if resource.group else f"{kind}/"


class ObjectList(ReportDisplay, list[Object]):
    """A list of objects. Notebooks and `print` show it as the tables of `kubectl get`, without values of Secrets."""

    def __init__(
        self, objects: Iterable[Object] = (), resources: Iterable[Resource] = (), time: datetime | None = None
    ) -> None:
        """Use `Cluster.list` instead."""
        super().__init__(objects)
        self._resources = {(one.group, one.kind): one for one in resources}
        self._time = time

    def _content(self) -> object:
        return {"items": list(self)}

    def to_pandas(self) -> Any:  # noqa: ANN401 - pandas has no types
        """Return a `pandas.DataFrame` with one row for each object, in the same order.

        The columns are `kind`, `namespace`, `name`, `created` and `labels`. If all objects have the same kind, those of
        `kubectl get -o wide` follow, in lower case.

        Raises:
            MissingDependencyError: pandas is not installed.
        """
        pd = import_pandas()
        metadata = [Field(found)["metadata"] for found in self]
        data: dict[str, Any] = {
            "kind": [found.get("kind") for found in self],
            "namespace": [one["namespace"].value for one in metadata],
            "name": [one["name"].value for one in metadata],
            "created": pd.to_datetime([one["creationTimestamp"].time for one in metadata], utc=True),
            "labels": [one["labels"].mapping for one in metadata],
        }
        if len(groups := self._group()) == 1:
            table = Table(next(iter(groups)), None, wide=True)
            for heading, *cells in zip(table.headings, *map(table.cells, self), strict=True):
                data.setdefault(heading.lower(), cells)
        return pd.DataFrame(data)

    def to_yaml(self) -> str:
        """Return the objects as YAML documents."""
        return format_documents(self)

    def _group(self) -> dict[Resource, list[Object]]:
        """Return the objects by resource. The list can have been changed, so each object is asked for its kind."""
        groups: dict[tuple[str, str], list[Object]] = {}
        for found in self:
            group = str(found.get("apiVersion")).rpartition("/")[0]
            groups.setdefault((group, str(found.get("kind"))), []).append(found)
        return {
            self._resources.get((group, kind))
            or Resource(group=group, version="", kind=kind, plural=kind.lower(), namespaced=True, prefix=b""): objects
            for (group, kind), objects in groups.items()
        }

    def _printable(self) -> PrintableReport:
        groups, tables = self._group(), []
        for resource, objects in groups.items():
            table = Table(resource, self._time, with_namespace=True, with_kind=len(groups) > 1)
            rows = (table.row(found, Field(found)["metadata.namespace"].text) for found in objects)
            tables.append(ReportTable(resource.name, table.headings, rows))
        return PrintableReport(format_count(len(self), "Kubernetes object"), tuple(tables))

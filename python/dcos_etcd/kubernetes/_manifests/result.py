"""The manifests, with what the user must know about them."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import list_some
from dcos_etcd._base.output.frames import table_frame
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportBlock, ReportTable, ShellLine
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.kubernetes._tables import ObjectList
from dcos_etcd.kubernetes._yaml import format_documents


@model
class Omission:
    """An object that has no manifest.

    Attributes:
        resource: Its type, such as `replicasets.apps`.
        namespace: Its namespace, or `None`.
        name: Its name.
        reason: Why it is left out.
    """

    resource: str
    namespace: str | None
    name: str
    reason: str


@model(kw_only=False)
class Advice:
    """Something that the manifests alone do not bring back as it was.

    Attributes:
        text: What happens, and what to do.
        command: A shell command to run after the objects are created, or `None`.
    """

    text: str
    command: str | None = None


class Manifests(ReportDisplay, list[Object]):
    """Objects for `kubectl create`, in the order of their creation. A notebook shows them without their content.

    Attributes:
        left_out: The objects that have no manifest, each with the reason.
        advice: What is left to do or to check, such as the patch for a released volume.
    """

    left_out: tuple[Omission, ...]
    advice: tuple[Advice, ...]

    def __init__(
        self, objects: Iterable[Object] = (), left_out: Iterable[Omission] = (), advice: Iterable[Advice] = ()
    ) -> None:
        """Use `Cluster.manifests` instead."""
        super().__init__(objects)
        self.left_out = tuple(left_out)
        self.advice = tuple(advice)

    def _content(self) -> object:
        return {"items": list(self), "left_out": self.left_out, "advice": self.advice}

    def to_yaml(self) -> str:
        """Return the objects as YAML documents, for `kubectl create -f -`."""
        return format_documents(self)

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `left_out` or `advice` as a `pandas.DataFrame`. The default is the objects, as in `ObjectList`."""
        return ObjectList(self).to_pandas() if table is None else table_frame(self, table)

    def _blocks(self) -> list[ReportBlock]:
        """Return what is left out, and the advice."""
        groups: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        for one in self.left_out:
            groups[one.resource, one.reason].append(one.name)
        rows = [
            (resource, len(names), reason, "" if resource == "events" else list_some(names))
            for (resource, reason), names in groups.items()
        ]
        table = ReportTable("Left out", ("LEFT OUT", "COUNT", "REASON", "NAMES"), rows, right_aligned=["COUNT"])
        notes = [
            FieldList([("run", ShellLine(note.command))] if note.command else [], note.text) for note in self.advice
        ]
        return [table, *notes] if rows else [*notes]

    def _printable(self) -> PrintableReport:
        paths = ("kind", "metadata.namespace", "metadata.name")
        rows = [[Field(one)[path].text for path in paths] for one in self]
        table = ReportTable("", ("KIND", "NAMESPACE", "NAME"), rows)
        return PrintableReport("Manifests", (table, *self._blocks()))

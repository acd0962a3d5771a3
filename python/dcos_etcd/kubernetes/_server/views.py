"""The forms in which a client can ask for objects: whole, only their metadata, or as a table."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime

from dcos_etcd.kubernetes import _columns
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._server.messages import Request, StatusError, encode

_FORMS = ("Table", "PartialObjectMetadata", "PartialObjectMetadataList")


class View:
    """The first form in the header `Accept` that is supported."""

    def __init__(self, resource: Resource, request: Request) -> None:
        self._resource = resource
        self._form, self._meta_version = _negotiate(request.accept)
        self._included = request.query.get("includeObject") or "Metadata"
        if self._included not in ("None", "Metadata", "Object"):
            raise StatusError(400, "includeObject must be None, Metadata or Object")

    @property
    def shows_unread(self) -> bool:
        """True if an object can be shown that is only known from its key. A row can say that its cells are unknown."""
        return self._form == "Table" and self._included != "Object"

    def one(self, found: Object) -> bytes:
        if self._form == "Table":
            return b"".join(self.many([found], {"resourceVersion": Field(found)["metadata.resourceVersion"].text}))
        return encode(self._item(found))

    def many(self, objects: Iterable[Object], metadata: Object) -> Iterator[bytes]:
        """Yield the parts of a list or a table."""
        if self._form == "Table":
            head: Object = {"kind": "Table", "apiVersion": self._meta_version, "columnDefinitions": self._headings()}
        elif self._form:
            head = {"kind": "PartialObjectMetadataList", "apiVersion": self._meta_version}
        else:
            kind = Field(self._resource.definition)["spec.names.listKind"].text or f"{self._resource.kind}List"
            head = {"kind": kind, "apiVersion": self._resource.api_version}
        yield encode(head | {"metadata": metadata, "rows" if self._form == "Table" else "items": []}).removesuffix(
            b"]}"
        )
        for position, found in enumerate(objects):
            yield (b"," if position else b"") + encode(self._item(found))
        yield b"]}"

    def _headings(self) -> list[Object]:
        return [
            {"name": one.name, "type": one.type, "format": one.format, "description": "", "priority": one.priority}
            for one in _columns.columns(self._resource)
        ]

    def _item(self, found: Object) -> Object:
        if not self._form:
            return found
        partial = {"kind": "PartialObjectMetadata", "apiVersion": self._meta_version, "metadata": found.get("metadata")}
        if self._form != "Table":
            return partial
        # Ages count up to now, because `kubectl describe` and k9s compute theirs in this way.
        cells = _columns.cells(self._resource, found, datetime.now(UTC))
        return {"cells": cells, "object": {"Object": found, "Metadata": partial}.get(self._included)}


def _negotiate(accept: str) -> tuple[str, str]:
    """Return the form, which is empty for whole objects, and its API version."""
    for choice in (accept or "*/*").split(","):
        media_type, *parameters = (part.strip() for part in choice.split(";"))
        options = dict(parameter.partition("=")[::2] for parameter in parameters)
        if media_type not in ("application/json", "application/*", "*/*"):
            continue
        if "as" not in options:
            return "", ""
        if options["as"] in _FORMS and options.get("g") == "meta.k8s.io" and options.get("v") in ("v1", "v1beta1"):
            return options["as"], f"meta.k8s.io/{options['v']}"
    raise StatusError(406, "only application/json is served")

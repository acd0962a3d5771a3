"""Decodes the values of single keys, in a snapshot that can have any other data too."""

from collections.abc import Sequence
from typing import NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes, escape_line, escape_text
from dcos_etcd.exceptions import ObjectDecodeError
from dcos_etcd.kubernetes import _diff, _secrets
from dcos_etcd.kubernetes._changes import FieldChange
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.models.contents import Entry


class Value(NamedTuple):
    """A value of Kubernetes.

    Attributes:
        entry: The entry with the value.
        content: The object, or `None` if the value can't be decoded.
        error: The reason for this.
        unknown: The fields that can't be decoded.
        version_warning: The warning for a version that API servers would refuse.
        native: The same as `content`, in the core.
    """

    entry: Entry
    content: Object | None = None
    error: ObjectDecodeError | None = None
    unknown: tuple[str, ...] = ()
    version_warning: str | None = None
    native: _core.KubernetesObject | None = None

    @property
    def title(self) -> str:
        """The type and the name of the object, such as `apps/v1 Deployment shop/web`."""
        places = (("apiVersion",), ("kind",), ("metadata", "namespace"), ("metadata", "name"))
        found = (_diff.look_up(self.content, steps) for steps in places)
        version, kind, *names = (one if isinstance(one, str) else "" for one in found)
        return escape_line(f"{version} {kind} {'/'.join(filter(None, names))}".strip())


class Values:
    """Decodes and formats values. Those of Secrets are hidden unless `show_secrets` is true."""

    def __init__(self, decoder: _core.KubernetesDecoder | None = None, *, show_secrets: bool = False) -> None:
        self._decoder = decoder or _core.KubernetesDecoder(None)
        self._show_secrets = show_secrets

    def decode(self, entry: Entry) -> Value | None:
        """Return `None` for a deletion, and for the value of another program."""
        if not _core.is_kubernetes_value(entry.key, entry.value):
            return None
        is_common = _core.kubernetes_form(entry.value) in ("json", "cbor")
        key = _core.parse_kubernetes_key(entry.key) if is_common else None
        try:
            found = self._decoder.decode(entry.key, entry.value, entry.mod_revision)
        except ObjectDecodeError as error:
            is_foreign = key is not None and (error.reason == "not-kubernetes" or not key["has_usual_root"])
            return None if is_foreign else Value(entry, error=error)
        content = found.to_dict()
        # Calico and other programs store JSON with a kind and a name too, but without an API server.
        has_managers = _diff.look_up(content, ("metadata", "managedFields")) is not _diff.ABSENT
        if key is not None and not (key["has_usual_root"] or has_managers or _secrets.is_secret(content)):
            return None
        return Value(entry, content, unknown=tuple(found.unknown), version_warning=found.version_warning, native=found)

    def show(self, content: Object) -> Object:
        return content if self._show_secrets else _secrets.hide(content)

    def format_yaml(self, content: Object) -> str:
        """Format an object as `kubectl get -o yaml` does, which leaves out `managedFields`."""
        shown = self.show(content)
        if isinstance(metadata := shown.get("metadata"), dict):
            shown = shown | {"metadata": {name: one for name, one in metadata.items() if name != "managedFields"}}
        return escape_text(_core.format_kubernetes(shown, "yaml", in_list=False)).removesuffix("\n")

    def format_value(self, value: Value) -> str | None:
        """Do the same as `format_yaml`, and faster. Return `None` if the value can't be decoded."""
        if value.content is None or value.native is None:
            return None
        if self.show(value.content) is not value.content:
            return self.format_yaml(value.content)
        return escape_text(value.native.format("yaml", managed_fields=False, in_list=False)).removesuffix("\n")

    def format_many(self, entries: Sequence[Entry]) -> list[str | None]:
        """Do the same as `format_value` on several cores. A value that needs a closer look gets `None`."""
        stored = [(one.key, one.value if _is_plain(one) else b"", one.mod_revision) for one in entries]
        texts = self._decoder.format_items(
            stored, "yaml", managed_fields=False, in_list=False, secrets=self._show_secrets
        )
        return [text and escape_text(text).removesuffix("\n") for text in texts]

    def is_hidden(self, value: Value) -> bool:
        """Return whether the bytes of a value could show the content of a Secret, which was not asked for."""
        return not self._show_secrets and _secrets.reveals(value.entry.key, value.entry.value)

    def format_line(self, value: Value) -> str:
        """Name an object. A value that can't be decoded is formatted as bytes."""
        if value.content is not None:
            return value.title
        return _secrets.HIDDEN if self.is_hidden(value) else escape_bytes(value.entry.value)

    def compare(self, old: Object, new: Object) -> list[FieldChange]:
        """Return the changed fields. Those that only repeat other changes are returned only if there are no others."""
        differences = _diff.compare(old, new, ignore=_diff.BOOKKEEPING)
        differences = differences or _diff.compare(old, new, ignore=[_diff.REVISION])
        return _diff.to_changes(old, new, differences, show_secrets=self._show_secrets)


def _is_plain(entry: Entry) -> bool:
    """Return whether a value is an object of an API server, and is not encrypted."""
    form = _core.kubernetes_form(entry.value)
    key = _core.parse_kubernetes_key(entry.key) if form in ("json", "cbor") else None
    return form == "protobuf" or (key is not None and key["has_usual_root"] and _core.is_kubernetes_value(*entry[:2]))


def format_cells(a: Entry | None, b: Entry | None) -> list[str | None]:
    """Format two versions of a key for a table: the fields that differ, or else the name of the object.

    A cell is `None` if its entry is missing, or is no value of Kubernetes.
    """
    values = Values()
    old, new = (entry and values.decode(entry) for entry in (a, b))
    if old and new and old.content and new.content and (changes := values.compare(old.content, new.content)):
        sides = zip(*(change._format_values() for change in changes), strict=True)
        return ["; ".join(f"{one.path}: {text}" for one, text in zip(changes, side, strict=True)) for side in sides]
    return [values.format_line(one) if one else None for one in (old, new)]

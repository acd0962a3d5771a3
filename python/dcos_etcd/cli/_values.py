"""Prints the Kubernetes objects among the values of `get` and `diff --values`."""

import argparse
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import repeat
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.formats import dump_json, escape_bytes, escape_line
from dcos_etcd._calls.decoder import find_decoder
from dcos_etcd.cli._objects import add_encryption_flag, add_secrets_flag
from dcos_etcd.cli._output import UsageError, print_stderr
from dcos_etcd.models import Entry
lazy from dcos_etcd.kubernetes._values import Value, Values

_HIDDEN_WARNING = "the values of Secrets are hidden; --show-secrets shows them"


def add_value_flags(parser: argparse.ArgumentParser) -> None:
    add_encryption_flag(parser)
    add_secrets_flag(parser)


class ValuePrinter:
    """Formats the values of Kubernetes. For other values, the methods return `None` or nothing.

    Each cause for which values can't be decoded gets one warning.
    """

    def __init__(self, flags: argparse.Namespace) -> None:
        self._flags = flags
        self._warned: set[str] = set()
        # A broken file is reported before any output.
        self._decoder = None if flags.encryption_config is None else find_decoder(flags.encryption_config)

    def use_included(self, find: Callable[[None], _core.KubernetesDecoder]) -> None:
        """Without `--encryption-config`, take the one that the backups include. Call this before the first value."""
        self._decoder = self._decoder or find(None)

    @cached_property
    def _values(self) -> Values:
        return Values(self._decoder, show_secrets=self._flags.show_secrets)

    def json_fields(self, entry: Entry) -> dict[str, Any]:
        """Return the keys for the JSON of any entry: `value` with the bytes, and `object` if they can be decoded.

        The bytes of a hidden Secret are left out. A script then fails, and can't take a placeholder for the value.
        """
        value = self._decode(entry)
        stored = {} if self._hides_bytes(value) else {"value": entry.value}
        return stored | ({"object": self._values.show(value.content)} if value and value.content else {})

    def dump_fields(self, fields: Iterable[object]) -> str:
        """Return `json_fields` as JSON, for the fields of an entry."""
        return dump_json(self.json_fields(Entry._make(fields)))

    def read_bytes(self, entry: Entry) -> bytes:
        """Return the stored bytes for `--print-value-only`, which has no way to mark a value as hidden."""
        if not self._flags.show_secrets and self._hides_bytes(self._read(entry)):
            raise UsageError(f"{escape_bytes(entry.key)} is a Kubernetes Secret", "--show-secrets prints its value")
        return entry.value

    def describe(self, entry: Entry) -> tuple[str | None, str | None]:
        """Return the name and the YAML of an object. The second is `None` if the bytes should be printed."""
        value = self._decode(entry)
        if value is None:
            return None, None
        if value.content is None:
            return None, self._values.format_line(value) if self._values.is_hidden(value) else None
        return value.title, self._values.format_value(value)

    def format_each(self, entries: Sequence[Entry]) -> Iterator[str | None]:
        """Yield the second result of `describe` for each entry, and faster."""
        if not any(_core.is_kubernetes_value(entry.key, entry.value) for entry in entries):
            yield from repeat(None, len(entries))
            return
        for entry, text in zip(entries, self._values.format_many(entries), strict=True):
            yield text or self.describe(entry)[1]

    def format_history(self, entries: Iterable[Entry]) -> Iterator[list[str] | None]:
        """Yield the lines for each version of a key: the name of a new object, or the fields that have changed."""
        old = None
        for entry in entries:
            new = self._decode(entry)
            if new is None or (new.content is None and not self._values.is_hidden(new)):
                yield None
            else:
                is_same_object = old is not None and old.entry.create_revision == entry.create_revision
                yield (is_same_object and self._format_changes(old, new)) or [self._values.format_line(new)]
            old = new

    def format_difference(self, a: Entry | None, b: Entry | None) -> list[str] | None:
        """Return the lines for a key that differs: the changed fields, or else the whole objects."""
        old, new = (entry and self._decode(entry) for entry in (a, b))
        if old is None and new is None:
            return None
        if new and (changes := self._format_changes(old, new)):
            return [new.title, *(f"  {line}" for line in changes)]
        lines = []
        for sign, entry, value in (("-", a, old), ("+", b, new)):
            if value and value.content:
                lines += [f"{sign} {line}" for line in self._values.format_yaml(value.content).split("\n")]
            elif entry:
                lines.append(f"{sign} {self._values.format_line(value) if value else escape_bytes(entry.value)}")
        return lines

    def _format_changes(self, old: Value | None, new: Value) -> list[str] | None:
        if old is None or old.content is None or new.content is None:
            return None
        lines = [escape_line(str(change)) for change in self._values.compare(old.content, new.content)]
        return lines or ["(no change in the decoded fields)" if old.unknown or new.unknown else "(the same object)"]

    def _is_masked(self, value: Value) -> bool:
        return self._values.show(value.content) != value.content if value.content else self._values.is_hidden(value)

    def _hides_bytes(self, value: Value | None) -> bool:
        return value is not None and _core.kubernetes_form(value.entry.value) != "encrypted" and self._is_masked(value)

    def _read(self, entry: Entry) -> Value | None:
        return self._values.decode(entry) if _core.is_kubernetes_value(entry.key, entry.value) else None

    def _decode(self, entry: Entry) -> Value | None:
        value = self._read(entry)
        if value is None:
            return None
        if error := value.error:
            hint = f"; {error._shell_hint}" if error._shell_hint else ""
            self._warn(f"{error.message}{hint}; values with this problem are not decoded", cause=error.reason)
        for what in value.unknown:
            self._warn(f"this version of dcos-etcd can't decode {what}, so it is left out")
        if value.version_warning:
            self._warn(value.version_warning)
        if self._is_masked(value):
            self._warn(_HIDDEN_WARNING)
        return value

    def _warn(self, message: str, cause: str | None = None) -> None:
        if (cause or message) not in self._warned:
            self._warned.add(cause or message)
            print_stderr("warning", message)

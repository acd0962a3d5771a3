"""Prints the objects that a command line names, and says what is missing or can't be read."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from typing import TYPE_CHECKING
lazy import argparse

from dcos_etcd._base.output.formats import escape_line, format_count, list_some
from dcos_etcd.cli._commands.objects.printing import write, write_list, write_table
from dcos_etcd.cli._output import DONE, FAILED, print_error, print_stderr
from dcos_etcd.exceptions import ObjectDecodeError, ObjectNotFoundError
from dcos_etcd.kubernetes._errors import deletion_hint
from dcos_etcd.kubernetes._selectors import parse_selectors
from dcos_etcd.kubernetes._tables import Table, name_prefix
from dcos_etcd.kubernetes._warnings import warn_unknown
lazy from dcos_etcd.cli._commands.objects.targets import Target
lazy from dcos_etcd.kubernetes import Resource
lazy from dcos_etcd.kubernetes._store import Store
lazy from dcos_etcd.models import Entry

if TYPE_CHECKING:
    from dcos_etcd._core import KubernetesObject

    Group = tuple[Resource, Iterable[Entry]]

_BATCH = 128
_ENCRYPTED = ("no-key", "wrong-key", "kms")


class Listing:
    """One run of `objects`."""

    def __init__(self, store: Store, flags: argparse.Namespace, targets: list[Target]) -> None:
        self._store = store
        self._flags = flags
        self._targets = targets
        self._has_names = any(target.name for target in targets)
        self._is_list = len(targets) > 1 or not self._has_names or flags.all_namespaces
        self._is_filtered = bool(flags.selector or flags.field_selector)
        # A name in a table is true even if the object can't be read. But whether a selector matches is then unknown.
        self._lists_unread = flags.write_out not in ("json", "yaml") and not self._is_filtered
        self._unknown: Counter[str] = Counter()
        # The objects that could not be read, by reason: the first error, and the number for each resource.
        self._unread: dict[str, tuple[ObjectDecodeError, Counter[str]]] = {}
        self._has_failed = False

    def run(self) -> int:
        """Print the objects, and return the exit status."""
        flags, targets = self._flags, self._targets
        groups = self._find_named() if self._has_names else self._find_all()
        if self._has_names and not groups:
            return FAILED
        try:
            if flags.write_out in ("json", "yaml"):
                count = self._print_documents(groups)
            elif flags.write_out == "name":
                count = self._print_names(groups)
            else:
                count = self._print_tables(groups, with_kind=targets[0].resource != targets[-1].resource)
        finally:
            warn_unknown(self._unknown)
        self._report_unread()
        if not count and not self._unread:
            self._warn_empty([target.resource for target in targets])
        return FAILED if self._has_failed else DONE

    def _find_all(self) -> list[Group]:
        return self._store.groups((one for one, _ in self._targets), self._flags.namespace)

    def _find_named(self) -> list[Group]:
        """Look up the named objects. As in kubectl, a missing one is an error, and the others are printed."""
        store, flags = self._store, self._flags
        found: list[tuple[Resource, Entry]] = []
        for resource, name in self._targets:
            namespaces = store.namespaces(resource, name) if flags.all_namespaces else []
            try:
                found += [(resource, store.find(resource, one, name or "")) for one in namespaces or [flags.namespace]]
            except ObjectNotFoundError as error:
                self._has_failed = True
                is_anywhere = resource.namespaced and flags.namespace is None
                key = resource.prefix if is_anywhere else store.key(resource, flags.namespace, name or "")
                print_error(error, error.message, deletion_hint(key))
        return [(one, [entry for _, entry in pairs]) for one, pairs in groupby(found, key=lambda pair: pair[0])]

    def _read(self, resource: Resource, entries: Iterable[Entry]) -> Iterator[tuple[Entry, KubernetesObject | str]]:
        """Yield the selected objects. In place of one that can't be read, a table gets a word that says why."""
        decode, tests = self._store.decode, parse_selectors(self._flags.selector, self._flags.field_selector, resource)
        for entry in entries:
            try:
                found = decode(entry, managed_fields=self._flags.show_managed_fields)
            except ObjectDecodeError as error:
                self._add_unread(resource, error)
                if self._lists_unread:
                    yield entry, "<encrypted>" if error.reason in _ENCRYPTED else "<damaged>"
                continue
            if tests:
                content = found.to_dict(managed_fields=False)
                if not all(test(content) for test in tests):
                    continue
            if unknown := found.unknown:
                self._unknown.update(set(unknown))
            yield entry, found

    def _add_unread(self, resource: Resource, error: ObjectDecodeError) -> None:
        if not (self._lists_unread or self._flags.keep_going):
            hint = "--keep-going prints the other objects, and a table without selectors lists all names"
            vars(error)["_shell_hint"] = hint if self._is_list else None
            raise error
        self._unread.setdefault(error.reason, (error, Counter()))[1][resource.name] += 1

    def _report_unread(self) -> None:
        for reason, (error, counts) in self._unread.items():
            is_warning = self._lists_unread and reason in _ENCRYPTED
            self._has_failed |= not is_warning
            total, kinds = counts.total(), list_some(list(counts))
            outcome = "listed only by name" if self._lists_unread else "left out"
            summary = f"{format_count(total, 'object')} ({kinds}) {'is' if total == 1 else 'are'} {outcome}"
            message = f"{summary}{': ' if total == 1 else '; the first: '}{error.message}"
            if is_warning:
                print_stderr("warning", message)
            else:
                print_error(error, message)

    def _print_documents(self, groups: list[Group]) -> int:
        format_all = self._format_batches if self._is_list and not self._is_filtered else self._format
        texts = (text for resource, entries in groups for text in format_all(resource, entries))
        if self._is_list:
            return write_list(texts, self._flags.write_out)
        write(text := "".join(texts))
        return bool(text)

    def _format(self, resource: Resource, entries: Iterable[Entry]) -> Iterator[str]:
        style, managed_fields = self._flags.write_out, self._flags.show_managed_fields
        for _, found in self._read(resource, entries):
            if not isinstance(found, str):
                yield found.format(style, managed_fields=managed_fields, in_list=self._is_list)

    def _format_batches(self, resource: Resource, entries: Iterable[Entry]) -> Iterator[str]:
        """Format items on two cores. Those that need a warning or an error go through `_format`."""
        flags, rest = self._flags, iter(entries)
        while batch := list(islice(rest, _BATCH)):
            stored = [(one.key, one.value, one.mod_revision) for one in batch]
            texts = self._store.decoder.format_items(
                stored, flags.write_out, managed_fields=flags.show_managed_fields, in_list=True, secrets=True
            )
            for entry, text in zip(batch, texts, strict=True):
                yield from self._format(resource, [entry]) if text is None else [text]

    def _print_names(self, groups: list[Group]) -> int:
        count = 0
        for resource, entries in groups:
            prefix = name_prefix(resource)
            for entry, found in self._read(resource, entries):
                name = self._store.split_key(resource, entry.key)[1] if isinstance(found, str) else found.name
                write(escape_line(prefix + name) + "\n")
                count += 1
        return count

    def _print_tables(self, groups: list[Group], *, with_kind: bool) -> int:
        store, flags, count = self._store, self._flags, 0
        for resource, entries in groups:
            table = Table(
                resource,
                store.time,
                wide=flags.write_out == "wide",
                with_namespace=flags.namespace is None,
                with_kind=with_kind,
            )
            rows = (
                table.unread_row(*store.split_key(resource, entry.key), found)
                if isinstance(found, str)
                else table.row(found.to_dict(managed_fields=False), found.namespace)
                for entry, found in self._read(resource, entries)
            )
            count += write_table(table.headings, rows, before="\n" if count else "")
        return count

    def _warn_empty(self, resources: list[Resource]) -> None:
        """Say why nothing is printed, and where else to look."""
        store, flags = self._store, self._flags
        namespace = flags.namespace if any(one.namespaced for one in resources) else None
        what = resources[0].name if len(resources) == 1 else "such objects" if flags.words else "objects"
        place = "" if namespace is None else f" in namespace {namespace}"
        message = f"no {what}{' match the selector' * self._is_filtered}{place} at revision {store.revision}"
        key = store.prefix(resources[0], namespace) if len(resources) == 1 else None
        if namespace is not None:
            others = sorted({one for resource in resources for one in store.namespaces(resource)})
            if others and namespace not in others:
                message += f"; these namespaces have some: {list_some(others)}"
            namespace_key = store.key(store.resource("namespaces"), None, namespace)
            if namespace not in others and namespace_key not in store.snapshot:
                message, key = message.replace(place, f"{place}, which does not exist", 1), namespace_key
        print_stderr("warning", message)
        if key is not None and not (self._is_filtered or flags.quiet):
            print_stderr("hint", deletion_hint(key))

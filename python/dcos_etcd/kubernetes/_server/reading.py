"""Answers get, list and watch.

Errors and warnings must be known before the first byte of a reply. So a list is read twice: first to choose the keys,
and then to send one object after the other. Only the keys are in memory, and what selectors have read.
"""

import base64
import sys
from collections import Counter
from collections.abc import Iterable, Iterator

from dcos_etcd._base.output.formats import format_count
from dcos_etcd.exceptions import InvalidArgumentError, ObjectDecodeError
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._selectors import keep_selectable, parse_fields, parse_selectors
from dcos_etcd.kubernetes._server.catalog import Catalog, can_convert, convert
from dcos_etcd.kubernetes._server.messages import Reply, Request, StatusError
from dcos_etcd.kubernetes._server.views import View
from dcos_etcd.kubernetes._store import Store
from dcos_etcd.kubernetes._warnings import describe_unknown
from dcos_etcd.models import Entry

_MIN_BATCH = 64
_MAX_WATCH_SECONDS = 24 * 3600


class Query:
    """One request for the objects of a resource, in one namespace or in all."""

    def __init__(
        self, store: Store, catalog: Catalog, request: Request, resource: Resource, namespace: str | None
    ) -> None:
        self._selectable = catalog.selectable.setdefault((resource.name, resource.api_version), {})
        self._store = store
        self._catalog = catalog
        self._request = request
        self._resource = resource
        self._namespace = namespace
        self._view = View(resource, request)
        labels, fields = request.query.get("labelSelector", ""), request.query.get("fieldSelector", "")
        # The terms that a key can answer. With them, a client can avoid an object that can't be read.
        terms = [] if "\\" in fields else [term for term in fields.split(",") if term.startswith("metadata.")]
        try:
            self._prefix = store.prefix(resource, namespace)
            self._tests = parse_selectors(labels, fields, resource)
            self._key_test = parse_fields(",".join(terms)) if terms else None
        except InvalidArgumentError as error:
            raise StatusError(400, error.message) from None
        self._needs_content = bool(labels.strip()) or fields != ",".join(terms)
        self._unknown: Counter[str] = Counter()
        self._left_out: Counter[str] = Counter()
        self._unread: Counter[str] = Counter()
        self._examples: dict[str, str] = {}

    def get(self, name: str) -> Reply:
        resource = self._resource
        entry = self._store.snapshot.get(self._store.key(resource, self._namespace, name))
        if entry is None:
            details = {"name": name, "group": resource.group, "kind": resource.plural}
            raise StatusError(404, f'{resource.name} "{name}" not found', details)
        self._admit(entry)
        for version in self._left_out:
            # Not 404, which would mean that the object does not exist.
            raise StatusError(406, f'{resource.name} "{name}" {self._describe_version(version)}')
        return Reply(self._view.one(self._read(entry)), warnings=self._warnings())

    def page(self) -> Reply:
        request, revision = self._request, self._store.revision
        wanted = request.number("resourceVersion")
        if wanted > revision or (request.query.get("resourceVersionMatch") == "Exact" and wanted != revision):
            raise self._other_revision(wanted)
        keys, has_more = self._choose(self._resume(), request.number("limit"))
        metadata = {"resourceVersion": str(revision)}
        if has_more:
            metadata["continue"] = base64.urlsafe_b64encode(b"%d %s" % (revision, keys[-1])).decode()
        return Reply(self._view.many(self._objects(keys), metadata), warnings=self._warnings())

    def watch(self) -> Reply:
        """Send the existing objects, unless the client has listed them, and then stay silent."""
        request = self._request
        if request.flag("sendInitialEvents"):
            raise StatusError(400, "sendInitialEvents is not supported; list the objects, and then watch them")
        start = request.number("resourceVersion")
        if start not in (0, self._store.revision):
            raise self._other_revision(start)
        seconds = min(request.number("timeoutSeconds") or _MAX_WATCH_SECONDS, _MAX_WATCH_SECONDS)
        keys = [] if start else self._choose(None, 0)[0]
        events = (b'{"type":"ADDED","object":%s}\n' % self._view.one(found) for found in self._objects(keys))
        return Reply(events, warnings=self._warnings(), hold=seconds)

    def _other_revision(self, wanted: int) -> StatusError:
        return StatusError(410, f"only resourceVersion {self._store.revision} is served, and not {wanted}")

    def _resume(self) -> bytes | None:
        """Return the last key of the previous page."""
        if not (token := self._request.query.get("continue")):
            return None
        try:
            revision, _, key = base64.urlsafe_b64decode(token).partition(b" ")
        except ValueError:
            revision = key = b""
        if revision != b"%d" % self._store.revision or not key.startswith(self._prefix):
            raise StatusError(400, "the value of continue does not belong to this list")
        return key

    def _choose(self, after: bytes | None, limit: int) -> tuple[list[bytes], bool]:
        """Return the keys of one page, and whether other keys follow."""
        keys: list[bytes] = []
        # A larger batch would read the values of the following pages, again for each page.
        batch = max(limit + 1, _MIN_BATCH) if limit else sys.maxsize
        for entry in self._store.entries(self._resource, self._namespace, after, batch):
            self._request.check_client()
            if limit and len(keys) == limit:
                return keys, True
            if (self._key_test is None or self._key_test(self._outline(entry))) and self._admit(entry):
                keys.append(entry.key)
        return keys, False

    def _admit(self, entry: Entry) -> bool:
        """Return whether an object is part of the reply, and count the reasons for warnings."""
        known = self._selectable.get(entry.key) if self._needs_content else None
        if known is not None and not self._matches(known):
            return False
        try:
            found = self._store.decode(entry)
        except ObjectDecodeError as error:
            text = f"{error}; {error._shell_hint}" if error._shell_hint else str(error)
            if self._needs_content or not self._view.shows_unread:
                raise StatusError(500, text) from None
            self._unread[error.reason] += 1
            self._examples.setdefault(error.reason, text)
            return True
        if self._needs_content and known is None:
            content = convert(self._resource, found.to_dict(managed_fields=False))
            known = self._selectable[entry.key] = keep_selectable(content, self._resource)
            if not self._matches(known):
                return False
        if not can_convert(self._resource, found.api_version):
            self._left_out[found.api_version] += 1
            return False
        self._unknown.update(set(found.unknown))
        return True

    def _matches(self, selectable: Object) -> bool:
        return all(test(selectable) for test in self._tests)

    def _objects(self, keys: Iterable[bytes]) -> Iterator[Object]:
        return (self._read(self._store.snapshot[key]) for key in keys)

    def _read(self, entry: Entry) -> Object:
        try:
            return convert(self._resource, self._store.decode(entry).to_dict())
        except ObjectDecodeError:
            if not self._view.shows_unread:
                raise
            return self._outline(entry)

    def _outline(self, entry: Entry) -> Object:
        """Return what the key says about an object."""
        namespace, name = self._store.split_key(self._resource, entry.key)
        place = {"namespace": namespace} if namespace else {}
        return {"metadata": {"name": name, **place, "resourceVersion": str(entry.mod_revision)}}

    def _describe_version(self, api_version: str) -> str:
        advice = self._catalog.advice(self._resource, api_version)
        return f"is stored as {api_version}, which can't be converted to {self._resource.api_version}; {advice}"

    def _warnings(self) -> list[str]:
        return [
            *(
                f"{self._resource.name}: the list lacks {format_count(count, 'object')}, because each "
                f"{self._describe_version(version)}"
                for version, count in self._left_out.items()
            ),
            *(
                f"{self._resource.name}: only the name is known of {format_count(count, 'object')}: "
                f"{self._examples[reason]}"
                for reason, count in self._unread.items()
            ),
            *describe_unknown(self._unknown),
        ]

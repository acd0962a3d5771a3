"""Finds what has happened to the objects of a backup, by comparing them with the API server.

The core reads a backup as if all of its objects had been deleted. Here, each object that exists becomes a changed one,
and each that the backup lacks a created one. The plan and the proof are then those of any span.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus

from dcos_etcd._commands.revert.cases import Case, Version
from dcos_etcd._commands.revert.choice import Choice
from dcos_etcd._commands.revert.kubectl import Api, Ref, RefusedError
from dcos_etcd._commands.revert.request import Request
from dcos_etcd._commands.revert.served import choose_versions
from dcos_etcd.exceptions import ObjectDecodeError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._store import Store
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem

_UNLISTED = ("events", "endpoints", "leases.coordination.k8s.io")


def compare(api: Api, store: Store, request: Request, stored: list[Case], problems: list[Problem]) -> list[Case]:
    """Return the chosen objects as they are now. Those that were created since are not yet filtered by name."""
    chosen = _compare_live(api, list(Choice(request, store, stored).choose()))
    return [*chosen, *_list_created(api, store, request, problems)]


def _compare_live(api: Api, cases: list[Case]) -> list[Case]:
    stored = []
    for case in (case for case in cases if case.old and not case.was_terminating):
        with suppress(ObjectDecodeError):  # the plan says so
            stored.append(replace(case, ref=case.ref._replace(api_version=case.read(case.old)["apiVersion"])))
    keys = {case.ref: case.key for case, _ in choose_versions(api, stored)}
    versions = {
        keys[ref]: to_version(live)
        for ref, live in api.read(keys)
        if isinstance(live, dict) and not Field(live)["metadata.deletionTimestamp"]
    }
    return [
        replace(case, new=versions[case.key], is_deleted=False, kept=()) if case.key in versions else case
        for case in cases
    ]


def _list_created(api: Api, store: Store, request: Request, problems: list[Problem]) -> Iterator[Case]:
    """Yield the live objects that the backup lacks, and that no controller has made. Only its kinds are searched."""
    kinds = [request.kind] if request.kind else [kind for kind, _, _ in request.objects]
    homes = request.namespaces or {namespace for _, namespace, _ in request.objects} or [None]
    for resource in {one.name: one for kind in kinds for one in store.select(kind)}.values() or store.resources():
        is_chosen = any(resource.prefix.startswith(prefix[: len(resource.prefix)]) for prefix in request.starts)
        if not is_chosen or resource.name in _UNLISTED or (request.namespaces and not resource.namespaced):
            continue
        for namespace in [None] if None in homes else homes:
            try:
                for live in api.list(Ref(resource.api_version, resource.plural, namespace, None)):
                    yield from _describe_created(store, request, resource, live)
            except RefusedError as error:
                if error.status != HTTPStatus.NOT_FOUND:
                    message = f"it is unknown whether {resource.name} were created since: {error}"
                    problems.append(make_problem("not-reverted", message))


def _describe_created(store: Store, request: Request, resource: Resource, live: Object) -> Iterator[Case]:
    ref = Ref(resource.api_version, resource.plural, live["metadata"].get("namespace"), live["metadata"]["name"])
    key = store.key(resource, ref.namespace, ref.name or "")
    if (key.startswith(request.prefixes) or key in request.exact_keys) and not store.snapshot.get(key):
        version = to_version(live)
        if not store.decoder.decode(key, *version).find_omission(
            resource.name, is_custom=resource.definition is not None
        ):
            yield Case(
                key=key,
                resource=resource,
                ref=ref,
                revision=store.revision,
                old=None,
                new=version,
                request=request,
                is_deleted=False,
            )


def to_version(live: Object) -> Version:
    return json.dumps(live).encode(), int(live["metadata"]["resourceVersion"])

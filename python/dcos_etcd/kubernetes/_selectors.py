"""Label selectors and field selectors, with the syntax and the rules of the API server."""

import re
from collections.abc import Callable
from functools import reduce
from typing import Any, cast

from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.kubernetes._field import Field
lazy from dcos_etcd.kubernetes._resources import Resource

Predicate = Callable[[dict[str, Any]], bool]

_NAME = r"[A-Za-z0-9](?:[-A-Za-z0-9_.]*[A-Za-z0-9])?"
_KEY = rf"(?:[a-z0-9](?:[-a-z0-9.]*[a-z0-9])?/)?{_NAME}"
_EXISTS = re.compile(rf"(!?)\s*({_KEY})")
_EQUALS = re.compile(rf"({_KEY})\s*(==|=|!=)\s*({_NAME}|)")
_IN = re.compile(rf"({_KEY})\s+(in|notin)\s*\(([^()]*)\)")
_ORDER = re.compile(rf"({_KEY})\s*([<>])\s*([0-9]{{1,19}})")
_FIELD_TERM = re.compile(r"([^=!]*)(!=|==|=)((?:[^\\=,]|\\[\\=,])*)")

# The fields that the API server can select by, besides the name and the namespace.
_FIELDS = {
    ("", "Pod"): "spec.nodeName spec.restartPolicy spec.schedulerName spec.serviceAccountName spec.hostNetwork "
    "status.phase status.podIP status.nominatedNodeName",
    ("", "Event"): "involvedObject.kind involvedObject.namespace involvedObject.name involvedObject.uid "
    "involvedObject.apiVersion involvedObject.resourceVersion involvedObject.fieldPath reason reportingComponent "
    "source type",
    ("events.k8s.io", "Event"): "regarding.kind regarding.namespace regarding.name regarding.uid regarding.apiVersion "
    "regarding.resourceVersion regarding.fieldPath reason reportingController type",
    ("", "Namespace"): "status.phase",
    ("", "Node"): "spec.unschedulable",
    ("", "ReplicationController"): "status.replicas",
    ("", "Secret"): "type",
    ("", "Service"): "spec.clusterIP spec.type",
    ("apps", "ReplicaSet"): "status.replicas",
    ("batch", "Job"): "status.successful",
    ("certificates.k8s.io", "CertificateSigningRequest"): "spec.signerName",
    ("certificates.k8s.io", "ClusterTrustBundle"): "spec.signerName",
    ("resource.k8s.io", "ResourceSlice"): "spec.nodeName spec.driver",
}

# Fields of built-in kinds that have another name in the object, or whose zero value is not stored.
_READERS: dict[str, Callable[[Field], str]] = {
    "source": lambda event: event["source.component"].text or event["reportingComponent"].text,
    "spec.hostNetwork": lambda pod: pod["spec.hostNetwork"].text or "false",
    "spec.unschedulable": lambda node: node["spec.unschedulable"].text or "false",
    "status.replicas": lambda owner: str(owner["status.replicas"].number),
    "status.successful": lambda job: str(job["status.succeeded"].number),
}


def parse_selectors(labels: str | None, fields: str | None, resource: Resource) -> list[Predicate]:
    """Return the tests that an object of a resource must pass."""
    return [*([parse_labels(labels)] if labels else []), *([parse_fields(fields, resource)] if fields else [])]


def parse_labels(text: str) -> Predicate:
    """Parse a label selector, such as `app=web,tier in (a, b),!canary`. An empty one selects all objects.

    Raises:
        InvalidArgumentError: The text is not a label selector.
    """
    if not isinstance(cast("object", text), str):
        raise InvalidArgumentError(f'selector: {type(text).__name__} is not a text; write selector="app=web,tier=db"')
    # A comma in parentheses separates values.
    terms = re.findall(r"(?:^|,)((?:[^,(]|\([^)]*\)?)*)", text) if text.strip() else []
    tests = [_parse_label(term.strip()) for term in terms]

    def matches(found: dict[str, Any]) -> bool:
        labels = Field(found)["metadata.labels"].mapping if tests else {}
        return all(test(labels) for test in tests)

    return matches


def _parse_label(term: str) -> Callable[[dict[str, str]], bool]:
    if match := _EXISTS.fullmatch(term):
        negation, key = match.groups()
        return lambda labels: (key in labels) != bool(negation)
    if match := _EQUALS.fullmatch(term) or _IN.fullmatch(term):
        key, operator, listed = match.groups()
        values = {value.strip() for value in listed.split(",")}
        if all(re.fullmatch(_NAME, value) for value in values if value):
            return lambda labels: (labels.get(key) in values) != (operator in ("!=", "notin"))
    if match := _ORDER.fullmatch(term):
        key, operator, limit = match.groups()

        def compare(labels: dict[str, str]) -> bool:
            if not re.fullmatch(r"[0-9]{1,19}", labels.get(key, "")):
                return False
            return int(labels[key]) < int(limit) if operator == "<" else int(labels[key]) > int(limit)

        return compare
    raise InvalidArgumentError(
        f'"{term}" is not a label selector; write KEY=VALUE, KEY!=VALUE, KEY in (A,B), KEY notin (A,B), KEY or !KEY'
    )


def parse_fields(text: str, resource: Resource | None = None) -> Predicate:
    """Parse a field selector, such as `spec.nodeName=a,status.phase!=Running`.

    With `resource`, only the fields that the API server supports are allowed. So a misspelled field is an error,
    and does not give an empty list.

    Raises:
        InvalidArgumentError: The text is not a field selector, or the resource has no such field.
    """
    if not isinstance(cast("object", text), str):
        raise InvalidArgumentError(
            f'field_selector: {type(text).__name__} is not a text; write field_selector="spec.nodeName=node1"'
        )
    readers = {} if resource is not None and resource.definition else _READERS
    tests: list[tuple[str, bool, str]] = []
    for term in re.findall(r"(?:[^,\\]|\\.?)+", text):
        match = _FIELD_TERM.fullmatch(term)
        if not match or not match[1].strip():
            raise InvalidArgumentError(f'"{term}" is not a field selector; write FIELD=VALUE or FIELD!=VALUE')
        path = match[1].strip()
        if resource is not None and path not in (allowed := _selectable(resource)):
            raise InvalidArgumentError(f"field label not supported: {path}; use one of {', '.join(allowed)}")
        tests.append((path, match[2] != "!=", re.sub(r"\\(.)", r"\1", match[3])))

    def read(field: Field, path: str) -> str:
        return readers[path](field) if path in readers else field[path].text

    return lambda found: all((read(Field(found), path) == value) == is_equal for path, is_equal, value in tests)


def keep_selectable(found: dict[str, Any], resource: Resource) -> dict[str, Any]:
    """Return the small part of an object that its selectors can read."""
    part: dict[str, Any] = {}
    whole = Field(found)
    for path in ("metadata.labels", "status.succeeded", *_selectable(resource)):
        if (value := whole[path].value) is not None:
            *parents, name = path.split(".")
            reduce(lambda outer, parent: outer.setdefault(parent, {}), parents, part)[name] = value
    return part


def _selectable(resource: Resource) -> list[str]:
    version = Field(resource.definition)["spec.versions"].find("name", resource.version)
    custom = [path.removeprefix(".") for path in version["selectableFields"].texts("jsonPath")]
    return ["metadata.name", "metadata.namespace", *_FIELDS.get((resource.group, resource.kind), "").split(), *custom]

"""Tests columns and selectors with odd input. `test_serve_live.py` compares them with those of a real API server."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.kubernetes import Resource
from dcos_etcd.kubernetes._columns import cells, columns
from dcos_etcd.kubernetes._columns.column import format_duration
from dcos_etcd.kubernetes._selectors import parse_fields, parse_labels

NOW = datetime(2026, 1, 2, tzinfo=UTC)
METADATA = {"name": "a", "creationTimestamp": "2026-01-01T00:00:00Z"}


def make_resource(kind, group="", definition=None):
    return Resource(group=group, version="v1", kind=kind, plural="", namespaced=True, prefix=b"", definition=definition)


def replace_at(value, depth, odd):
    if depth == 0:
        return odd
    if isinstance(value, dict):
        return {name: replace_at(one, depth - 1, odd) for name, one in value.items()}
    return [replace_at(one, depth - 1, odd) for one in value] if isinstance(value, list) else value


def test_fields_of_any_type_give_cells(stored):
    for found in {one["kind"]: one for one in stored.objects}.values():
        resource = make_resource(found["kind"], found["apiVersion"].rpartition("/")[0])
        for depth in range(1, 6):
            for odd in (None, True, -1, 1.5, "9999-99-99T00:00:00Z", [None, [], 1], {"a": {}}):
                row = cells(resource, replace_at(found, depth, odd), NOW)
                assert len(row) == len(columns(resource))
                assert all(isinstance(cell, str | int) for cell in row)


def test_a_secret_shows_no_value_and_no_guess(stored):
    secret = make_resource("Secret")

    assert cells(secret, stored.find("Secret", "db", "shop") | {"metadata": METADATA}, NOW) == ["a", "Opaque", 3, "24h"]
    assert cells(secret, {"metadata": {"name": "a"}}, NOW) == ["a", "<unknown>", "<unknown>", "<unknown>"]


@pytest.mark.parametrize(
    ("metadata", "status", "expected"),
    [
        ({}, {"phase": "Failed", "reason": "Evicted"}, ["0/1", "Evicted", "0"]),
        ({"deletionTimestamp": "2026-01-01T00:00:00Z"}, {"phase": "Running"}, ["0/1", "Terminating", "0"]),
        ({"deletionTimestamp": "2026-01-01T00:00:00Z"}, {"phase": "Succeeded"}, ["0/1", "Succeeded", "0"]),
        ({}, {"initContainerStatuses": [{"restartCount": 2, "state": {"running": {}}}]}, ["0/1", "Init:0/1", "2"]),
        (
            {},
            {
                "containerStatuses": [
                    {
                        "restartCount": 7,
                        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                        "lastState": {"terminated": {"finishedAt": "2026-01-01T23:56:30Z"}},
                    }
                ]
            },
            ["0/1", "CrashLoopBackOff", "7 (3m30s ago)"],
        ),
    ],
)
def test_sums_up_a_pod(metadata, status, expected):
    pod = {"metadata": METADATA | metadata, "spec": {"initContainers": [{}], "containers": [{}]}, "status": status}

    assert cells(make_resource("Pod"), pod, NOW)[1:4] == expected


def test_formats_durations_like_kubectl():
    seconds = [-2, -1, 119, 120, 599, 600, 10799, 10800, 12000, 28800, 172800, 180000, 691200, 63158400, 252288000]

    assert (
        " ".join(map(format_duration, seconds)) == "<invalid> 0s 119s 2m 9m59s 10m 179m 3h 3h20m 8h 2d 2d2h 8d 2y1d 8y"
    )


@pytest.mark.parametrize(
    ("path", "kind", "expected"),
    [
        ('.status.list[?(@.type=="Ready")].status', "string", "True"),
        (".status.list[?(@.type != 'Old')].status", "string", "True"),
        (".status.list[?(@.size>1)].size", "integer", 2),
        (".status.list[*].type", "string", "Old"),
        (".status.list[-1:].size", "number", 2.5),
        (".status.list[5].type", "string", None),
        (r".status.a\.b", "boolean", False),
        (".status['a.b']", "string", "false"),
        (".status.list[0]", "string", '{"type":"Old"}'),
        (".status.list[0].type", "integer", None),
        (".status.list[0].type", "date", "<invalid>"),
        (".metadata.creationTimestamp", "date", "24h"),
        ("..type", "string", "<unknown>"),
    ],
)
def test_reads_the_columns_of_a_definition(path, kind, expected):
    version = {"name": "v1", "additionalPrinterColumns": [{"name": "X", "type": kind, "jsonPath": path}]}
    resource = make_resource("Cart", "shop.example", {"spec": {"versions": [version]}})
    status = {"a.b": False, "list": [{"type": "Old"}, {"type": "Ready", "status": "True", "size": 2.5}]}

    assert json.dumps(cells(resource, {"metadata": METADATA, "status": status}, NOW)) == json.dumps(["a", expected])


def test_selects_by_labels():
    found = {"metadata": {"labels": {"app": "web", "shop.example/size": "10", "empty": ""}}}
    matching = ["", " app ", "!x", "app==web", "x!=y", "empty=", "app in (db, web),x notin (y)", "shop.example/size>9"]
    others = ["!app", "app=", "x=", "app=web,x", "app notin (web)", "x in (y)", "app>1", "shop.example/size<10"]

    assert [text for text in matching + others if parse_labels(text)(found)] == matching


def test_a_label_selector_is_a_text():
    with pytest.raises(InvalidArgumentError, match='write selector="app=web'):
        parse_labels({"app": "web"})


@pytest.mark.parametrize("text", ["a,", ",a", "a b", "a in (b", "a in b", "a=b=c", "=b", "!a=b", "a>b", "a in (b c)"])
def test_refuses_a_bad_label_selector(text):
    with pytest.raises(InvalidArgumentError, match="is not a label selector"):
        parse_labels(text)


def test_selects_by_fields():
    pod, found = make_resource("Pod"), {"metadata": {"name": "a,b"}, "spec": {}, "status": {"phase": "Running"}}
    matching = ["", r"metadata.name=a\,b", "spec.nodeName=,status.phase==Running", "spec.hostNetwork=false"]
    others = ["status.phase!=Running", "spec.nodeName!=", "metadata.name=a"]

    assert [text for text in matching + others if parse_fields(text, pod)(found)] == matching
    for text in ("status.phase", "=a", "status.phase=a=b", "metadata.name=\\", "status.phaze=Running"):
        with pytest.raises(InvalidArgumentError):
            parse_fields(text, pod)

"""Builds keys and values of Kubernetes that no API server of the tests would write."""

from __future__ import annotations

import json
from typing import Any


def json_value(api_version: str, kind: str, name: str, namespace: str | None = None, **fields: Any) -> str:
    metadata = {"name": name, "creationTimestamp": "2026-01-01T00:00:00Z"} | fields.pop("metadata", {})
    if namespace:
        metadata["namespace"] = namespace
    return json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields})


def protobuf_field(number: int, content: str | bytes) -> bytes:
    """Encodes a string or a message of less than 128 bytes."""
    data = content.encode() if isinstance(content, str) else content
    tag = number << 3 | 2
    assert len(data) < 128
    return bytes([tag] if tag < 128 else [tag & 127 | 128, tag >> 7]) + bytes([len(data)]) + data


def protobuf_value(api_version: str, kind: str, name: str, namespace: str = "", more: bytes = b"") -> bytes:
    metadata = protobuf_field(1, protobuf_field(1, name) + protobuf_field(3, namespace))
    header = protobuf_field(1, protobuf_field(1, api_version) + protobuf_field(2, kind))
    return b"k8s\0" + header + protobuf_field(2, metadata + more)


def definition(group: str, kind: str, **names: Any) -> dict[str, str]:
    """Returns the key and the value of a CRD whose objects have namespaces."""
    plural = f"{kind.lower()}s"
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural, **names},
        "versions": [{"name": "v2", "served": True, "storage": False}, {"name": "v1", "served": True, "storage": True}],
    }
    value = json_value("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{group}", spec=spec)
    return {f"/registry/apiextensions.k8s.io/customresourcedefinitions/{plural}.{group}": value}


def config_map(name: str, namespace: str = "shop", root: str = "/registry", **fields: Any) -> dict[str, str]:
    return {f"{root}/configmaps/{namespace}/{name}": json_value("v1", "ConfigMap", name, namespace, **fields)}

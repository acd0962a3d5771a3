"""Builds versions of Kubernetes objects as JSON, which an API server can store too."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from typing import Any

START = datetime(2026, 1, 5, 10, tzinfo=UTC)


def at(second: int) -> datetime:
    return START + timedelta(seconds=second)


def entry(manager: str, second: int | None, *names: str, field: str = "data", **more: str) -> dict[str, Any]:
    """Returns an entry of `managedFields` that owns some names below one field."""
    time = {} if second is None else {"time": f"{at(second):%Y-%m-%dT%H:%M:%SZ}"}
    fields = {f"f:{field}": {f"f:{name}": {} for name in names}}
    return {"manager": manager, "operation": "Update", "apiVersion": "v1", "fieldsV1": fields, **time, **more}


def version(*entries: dict[str, Any], kind: str = "ConfigMap", metadata: dict | None = None, **content: Any) -> str:
    """Returns the object `shop/a`, which was created at `START`."""
    usual = {"name": "a", "namespace": "shop", "uid": "first", "creationTimestamp": f"{START:%Y-%m-%dT%H:%M:%SZ}"}
    managed = {"managedFields": list(entries)} if entries else {}
    return json.dumps({"apiVersion": "v1", "kind": kind, "metadata": usual | managed | (metadata or {}), **content})


def protobuf_secret(password: bytes) -> bytes:
    """Returns the unencrypted Secret `shop/a` as an API server stores it by default."""

    def field(number: int, *parts: bytes) -> bytes:
        return bytes([number << 3 | 2, sum(map(len, parts))]) + b"".join(parts)

    metadata, data = field(1, field(1, b"a"), field(3, b"shop")), field(2, field(1, b"password"), field(2, password))
    return b"k8s\0" + field(1, field(1, b"v1"), field(2, b"Secret")) + field(2, metadata, data)

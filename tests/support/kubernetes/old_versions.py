"""The objects of `old_versions.yaml`, as they are stored and as they are served."""

from __future__ import annotations

from pathlib import Path
from typing import Any, NamedTuple

import yaml

from dcos_etcd import _core
from support.kubernetes.values import json_value


class OldObject(NamedTuple):
    key: str
    path: str
    """Its path in the API."""
    stored: str
    served: str


def _build(case: dict[str, Any]) -> OldObject:
    kind, name = case["kind"], case.get("name", "old")
    [resource] = (one for one in _core.kubernetes_resources() if one["kind"] == kind)
    namespace, version = "default" if resource["namespaced"] else None, f"{resource['group']}/v1"
    return OldObject(
        "/".join(filter(None, ["/registry", resource["folder"], namespace, name])),
        f"/apis/{version}/{'namespaces/default/' if namespace else ''}{resource['plural']}/{name}",
        json_value(case["version"], kind, name, namespace, **case["stored"]),
        json_value(version, kind, name, namespace, **case["stored"] | case.get("served", {})),
    )


OLD_OBJECTS = [_build(case) for case in yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text())]

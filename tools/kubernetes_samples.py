"""Decodes the samples that come with k8s.io/api, and compares them with their JSON. Each has all fields of its kind.

The arguments are directories of the module. The exit status is 1 if an object differs.
"""

import json
import sys
from pathlib import Path
from typing import Any

from dcos_etcd import _core

RESHAPED = {
    "EndpointSlice", "Ingress", "PriorityLevelConfiguration", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice",
}  # fmt: skip
"""Kinds whose fields change in the conversion to `v1`. The tests compare these with a real API server."""


def normalize(value: Any) -> Any:  # noqa: ANN401 - JSON
    """Remove what the decoder changes on purpose: the served versions, and the fields that are null."""
    if isinstance(value, list):
        return [normalize(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: normalize(field) for name, field in value.items() if field is not None}
    for claim in fields.get("volumeClaimTemplates", []):
        claim |= {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    return fields


def compare(module: Path) -> bool:
    """Print the samples that differ, and return whether all are equal."""
    decoder, compared, different = _core.KubernetesDecoder(None), 0, []
    for path in sorted(module.glob("testdata/HEAD/*.pb")):
        expected = json.loads(path.with_suffix(".json").read_text(encoding="utf-8"))
        if "managedFields" not in expected.get("metadata", {}):
            continue  # a request, such as ListOptions
        decoded = decoder.decode(b"", path.read_bytes(), 1)
        if decoded.kind in RESHAPED and decoded.api_version != expected["apiVersion"] and not decoded.unknown:
            continue
        expected["metadata"]["resourceVersion"], expected["apiVersion"] = "1", decoded.api_version
        compared += 1
        if decoded.unknown or normalize(decoded.to_dict()) != normalize(expected):
            different.append(" ".join([path.stem, *decoded.unknown]))
    print(f"{module.name}: {compared - len(different)} of {compared} samples are equal", *different, sep="\n  ")
    return compared > 0 and not different


if __name__ == "__main__":
    results = [compare(Path(module)) for module in sys.argv[1:]]
    sys.exit(not results or not all(results))

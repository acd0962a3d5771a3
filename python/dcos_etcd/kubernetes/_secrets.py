"""Hides the values of Secrets, for tables, logs and histories."""

from dcos_etcd import _core
from dcos_etcd.kubernetes._resources import LAST_APPLIED, Object

HIDDEN = "(hidden)"

# The type of a Secret, as it stands at the beginning of a value in protobuf.
_TYPE = b"\n\x02v1\x12\x06Secret"

# Annotations in which tools keep a copy of the values.
_COPIES = (
    LAST_APPLIED,
    "banzaicloud.com/last-applied",
    "kapp.k14s.io/original",
    "kapp.k14s.io/original-diff",
    "objectset.rio.cattle.io/applied",
    "openshift.io/token-secret.value",
)


def is_secret(found: Object) -> bool:
    return found.get("kind") == "Secret" and found.get("apiVersion") == "v1"


def reveals(key: bytes, value: bytes) -> bool:
    """Return whether the stored bytes of a value could show the content of a Secret."""
    if _core.kubernetes_form(value) in (None, "encrypted"):
        return False
    parts = _core.parse_kubernetes_key(key)
    return (parts is not None and parts["resource"] == "secrets") or _TYPE in value[:32]


def hide(found: Object) -> Object:
    """Return a copy of a Secret with `HIDDEN` in place of each value. Other objects are returned as they are."""
    if not is_secret(found):
        return found
    hidden = dict(found)
    for field in ("data", "stringData"):
        if values := found.get(field):
            hidden[field] = dict.fromkeys(values, HIDDEN) if isinstance(values, dict) else HIDDEN
    metadata = found.get("metadata")
    if isinstance(metadata, dict) and isinstance(annotations := metadata.get("annotations"), dict):
        copies = {name: HIDDEN for name in _COPIES if name in annotations}
        hidden["metadata"] = metadata | {"annotations": annotations | copies}
    return hidden

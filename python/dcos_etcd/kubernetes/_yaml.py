"""Writes objects as YAML, as kubectl does."""

from collections.abc import Iterable

from dcos_etcd import _core
from dcos_etcd.kubernetes._resources import Object


def format_documents(objects: Iterable[Object]) -> str:
    """Return a document for each object. With these, kubectl looks up each kind only after it has created the CRDs."""
    return "---\n".join(_core.format_kubernetes(one, "yaml", in_list=False) for one in objects)

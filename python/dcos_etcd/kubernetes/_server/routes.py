"""Chooses the answer to a request by its path and its method."""

import json
from collections.abc import Sequence

from dcos_etcd import _core
from dcos_etcd.exceptions import ObjectDecodeError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.kubernetes._server.catalog import REVIEWS, VERBS, Catalog
from dcos_etcd.kubernetes._server.kubeconfig import USER
from dcos_etcd.kubernetes._server.messages import Reply, Request, StatusError, encode
from dcos_etcd.kubernetes._server.reading import Query
from dcos_etcd.kubernetes._store import Store

# The release whose columns and behavior are served. etcd does not store the version of the cluster.
_VERSION = {"major": "1", "minor": "34", "gitVersion": "v1.34.0+dcos-etcd"}

_READ_ONLY = "this is a read-only view of a backup (dcos-etcdctl serve)"
# Subresources that only running containers can answer.
_LIVE = {
    "log": "a backup of etcd has no logs of containers",
    "exec": "no container is running in which a command could be executed",
    "attach": "no container is running to attach to",
    "portforward": "no container is running to forward a port to",
    "proxy": "requests are not passed on to pods, services or nodes",
}


class Api:
    """The Kubernetes API of a cluster. Several threads can use it at the same time."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._catalog = Catalog(store)

    def answer(self, request: Request) -> Reply:
        """Return the reply to a request, or raise `StatusError`."""
        match request.path:
            case ["apis", group, "v1", plural] if request.method == "POST" and (group, plural) in REVIEWS:
                return self._review(f"{group}/v1", REVIEWS[group, plural], request)
            case ["api", version, *rest] if rest:
                return self._read(request, "", version, rest)
            case ["apis", group, version, *rest] if rest:
                return self._read(request, group, version, rest)
            case ["healthz" | "livez" | "readyz"]:
                _require_get(request)
                return Reply(b"ok")
            # The schemas are empty. After an error here, `kubectl apply` would only advise to turn off validation.
            case ["openapi", "v2"] if "protobuf" in request.accept:
                _require_get(request)
                return Reply(b"")
            case path:
                _require_get(request)
                return Reply(encode(self._describe(path)))

    def _describe(self, path: Sequence[str]) -> Object:  # noqa: PLR0911 - one for each path
        match path:
            case ["version"]:
                return _VERSION
            case ["api"]:
                return {"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []}
            case ["apis"]:
                return self._catalog.groups()
            case ["apis", group]:
                return self._catalog.group(group)
            case ["api", version]:
                return self._catalog.resources("", version)
            case ["apis", group, version]:
                return self._catalog.resources(group, version)
            case ["openapi", "v3"]:
                return {"paths": {}}
            case _:
                raise StatusError(404, f"{_READ_ONLY}: it has no such path")

    def _read(self, request: Request, group: str, version: str, path: Sequence[str]) -> Reply:
        namespace = None
        if path[0] == "namespaces" and path[2:] and (group or path[2] not in ("status", "finalize")):
            namespace, path = path[1], path[2:]
        plural, name, subresource = [*path, "", ""][:3]
        if not group and subresource in _LIVE:
            raise StatusError(405, f"{_READ_ONLY}: {_LIVE[subresource]}")
        _require_get(request)
        resource = self._catalog.find(group, version, plural)
        if (namespace is not None and not resource.namespaced) or (namespace is None and resource.namespaced and name):
            raise StatusError(404, f"{resource.name} have {'a' if resource.namespaced else 'no'} namespace")
        if subresource not in ("", "status") or path[3:]:
            raise StatusError(405, f'{_READ_ONLY}: the subresource "{subresource}" is not served')
        query = Query(self._store, self._catalog, request, resource, namespace)
        if name:
            return query.get(name)
        return query.watch() if request.flag("watch") else query.page()

    def _review(self, api_version: str, kind: str, request: Request) -> Reply:
        """Say what this server allows. The roles in the backup play no part."""
        spec: Object = {}
        status: Object
        if kind == "SelfSubjectReview":
            status = {"userInfo": {"username": USER}}
        elif kind == "SelfSubjectRulesReview":
            rule = {"verbs": VERBS, "apiGroups": ["*"], "resources": ["*"]}
            status = {"resourceRules": [rule], "nonResourceRules": [], "incomplete": False}
        else:
            asked = self._parse_spec(request.read_body())
            action = asked["resourceAttributes"] or asked["nonResourceAttributes"]
            is_allowed = action["verb"].text in VERBS and action["subresource"].text in ("", "status")
            spec, status = asked.value, {"allowed": True} if is_allowed else {"allowed": False, "reason": _READ_ONLY}
        return Reply(
            encode({"kind": kind, "apiVersion": api_version, "metadata": {}, "spec": spec, "status": status}), 201
        )

    def _parse_spec(self, body: bytes) -> Field:
        try:
            is_protobuf = _core.kubernetes_form(body) == "protobuf"
            spec = Field(self._store.decoder.decode(b"", body, 1).to_dict() if is_protobuf else json.loads(body))[
                "spec"
            ]
        except ObjectDecodeError, RecursionError, ValueError:
            spec = Field(None)
        if not (spec["resourceAttributes"] or spec["nonResourceAttributes"]):
            raise StatusError(400, "the body is not a SelfSubjectAccessReview in JSON or protobuf")
        return spec


def _require_get(request: Request) -> None:
    if request.method != "GET":
        raise StatusError(405, f"{_READ_ONLY}: nothing can be changed")

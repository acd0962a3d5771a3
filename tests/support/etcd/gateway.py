"""A client of etcd's JSON gateway. A call takes less than a millisecond, and starting `etcdctl` takes fifty."""

from __future__ import annotations

import base64
import http.client
import json
import ssl
from contextlib import closing
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from dcos_etcd.models import Entry
from dcos_etcd.testing import Cluster

ELECTION_ERRORS = ("etcdserver: leader changed", "etcdserver: request timed out", "raft proposal dropped")
"""Errors of a request that was sent to an old leader. Such a request is repeated."""


class GatewayError(Exception):
    """etcd answered with an error."""


@dataclass(frozen=True)
class StoredLease:
    granted_ttl: int
    keys: frozenset[bytes]


@dataclass(frozen=True)
class ClusterState:
    """The content of a cluster."""

    revision: int
    keys: dict[bytes, Entry]
    leases: dict[int, StoredLease]
    users: dict[str, tuple[str, ...]]
    roles: dict[str, str]


class Gateway:
    """Calls the JSON gateway of one member. The connection is closed with the object.

    Args:
        connection: A connection to the member.
        user: Name and password, if authentication is enabled.
    """

    def __init__(self, connection: http.client.HTTPConnection, user: tuple[str, str] | None = None) -> None:
        self.connection = connection
        self.user = user
        self.headers = {"Content-Type": "application/json"}

    def __del__(self) -> None:
        self.connection.close()

    def log_in(self) -> None:
        """Gets a token for the user. Does nothing if there is no user, or if the user has a token."""
        if self.user:
            (name, password), self.user = self.user, None
            answer = self.call("auth/authenticate", {"name": name, "password": password})
            self.headers["Authorization"] = answer["token"]

    def call(self, path: str, body: dict[str, Any] | None = None, *, retries: int = 5) -> dict[str, Any]:
        """Sends a request to `/v3/<path>` and returns the response."""
        self.log_in()
        self.connection.request("POST", f"/v3/{path}", json.dumps(body or {}), self.headers)
        with self.connection.getresponse() as response:
            answer = json.load(response)
        if response.status != http.HTTPStatus.OK:
            message = str(answer.get("error") or answer.get("message"))
            if retries and message.startswith(ELECTION_ERRORS):
                return self.call(path, body, retries=retries - 1)
            raise GatewayError(message)
        return dict(answer)

    # Writes

    def put(self, key: bytes, value: bytes, lease: int = 0) -> int:
        """Writes a key and returns the new revision."""
        return self.transact([put_op(key, value, lease)])

    def transact(self, operations: list[dict[str, Any]]) -> int:
        """Runs operations in one transaction and returns the new revision."""
        return int(self.call("kv/txn", {"success": operations})["header"]["revision"])

    def grant_lease(self, ttl: int) -> int:
        return int(self.call("lease/grant", {"TTL": str(ttl)})["ID"])

    def compact(self, revision: int) -> None:
        """Deletes old revisions and waits until they are deleted from the database."""
        self.call("kv/compaction", {"revision": str(revision), "physical": True})

    def raise_alarm(self, kind: str | int) -> None:
        """Raises an alarm, as a member does if it is out of quota (NOSPACE) or differs from the others (CORRUPT)."""
        member = self.call("maintenance/status")["header"]["member_id"]
        self.call("maintenance/alarm", {"action": "ACTIVATE", "memberID": member, "alarm": kind})

    # Reads

    def range(self, key: bytes, range_end: bytes = b"", **options: Any) -> list[Entry]:
        answer = self.call("kv/range", {"key": encode_base64(key), "range_end": encode_base64(range_end), **options})
        return [parse_entry(kv) for kv in answer.get("kvs", [])]

    def read_keys(self, revision: int = 0) -> dict[bytes, Entry]:
        """Reads all keys at a revision. 0 is the newest one."""
        return {entry.key: entry for entry in self.range(b"\0", b"\0", revision=str(revision))}

    def read_revision(self) -> int:
        return int(self.call("kv/range", {"key": encode_base64(b"absent")})["header"]["revision"])

    def read_leases(self) -> dict[int, StoredLease]:
        found = {}
        for lease in self.call("lease/leases").get("leases", []):
            alive = self.call("lease/timetolive", {"ID": lease["ID"], "keys": True})
            keys = frozenset(base64.b64decode(key) for key in alive.get("keys") or [])
            found[int(lease["ID"])] = StoredLease(int(alive["grantedTTL"]), keys)
        return found

    def read_state(self) -> ClusterState:
        """Reads keys, leases, users and roles."""
        users = self.call("auth/user/list").get("users") or []
        roles = self.call("auth/role/list").get("roles") or []
        return ClusterState(
            self.read_revision(),
            self.read_keys(),
            self.read_leases(),
            {user: tuple(self.call("auth/user/get", {"name": user}).get("roles") or []) for user in users},
            {
                role: json.dumps(self.call("auth/role/get", {"role": role}).get("perm") or [], sort_keys=True)
                for role in roles
                if role != "root"  # etcd 3.6 and later print a permission for root that is not stored
            },
        )

    def list_alarms(self) -> set[tuple[int, str]]:
        """Returns the member id and the kind of each raised alarm."""
        alarms = self.call("maintenance/alarm").get("alarms") or []
        return {(int(alarm.get("memberID", 0)), alarm["alarm"]) for alarm in alarms}


def open_connection(url: str, context: ssl.SSLContext | None = None, timeout: float = 30) -> http.client.HTTPConnection:
    parts = urlsplit(url)
    assert parts.hostname
    if parts.scheme == "https":
        return http.client.HTTPSConnection(parts.hostname, parts.port, timeout=timeout, context=context)
    return http.client.HTTPConnection(parts.hostname, parts.port, timeout=timeout)


def connect(cluster: Cluster, endpoint: str | None = None) -> Gateway:
    """Connects to a member of a cluster, or to its first running member."""
    return Gateway(open_connection(endpoint or cluster.endpoints[0], get_tls_context(cluster)), cluster.user)


def get_tls_context(cluster: Cluster) -> ssl.SSLContext | None:
    """Returns a context with the certificate of the server.

    With authentication, the gateway rejects a client certificate that contains a user name.
    """
    if cluster.certificates is None:
        return None
    context = ssl.create_default_context(cafile=str(cluster.certificates.ca))
    context.load_cert_chain(cluster.certificates.server_cert, cluster.certificates.server_key)
    return context


def wait_until_writes_are_applied(cluster: Cluster) -> None:
    """Waits until each running member has all keys. A member applies all earlier writes before it answers a read."""
    for endpoint in cluster.endpoints:
        connect(cluster, endpoint).read_revision()


def hash_members(cluster: Cluster, revision: int = 0) -> set[tuple[int, int]]:
    """Returns the different results of `hash_kv` for all members of a cluster."""
    context = get_tls_context(cluster)
    return {hash_kv(open_connection(member.peer_url, context), revision) for member in cluster.members}


def hash_kv(peer: http.client.HTTPConnection, revision: int) -> tuple[int, int]:
    """Returns the hash of the key space of a member at a revision, and the compact revision.

    The JSON gateway does not offer this request, but the peer port does.
    """
    with closing(peer):
        peer.request("GET", "/members/hashkv", json.dumps({"revision": revision}))
        answer = json.load(peer.getresponse())
    return answer["hash"], answer["compact_revision"]


def encode_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def put_op(key: bytes, value: bytes, lease: int = 0) -> dict[str, Any]:
    """Returns a put for `Gateway.transact`."""
    return {"request_put": {"key": encode_base64(key), "value": encode_base64(value), "lease": str(lease)}}


def delete_op(key: bytes, range_end: bytes = b"") -> dict[str, Any]:
    """Returns a deletion for `Gateway.transact`."""
    return {"request_delete_range": {"key": encode_base64(key), "range_end": encode_base64(range_end)}}


def parse_entry(kv: dict[str, Any]) -> Entry:
    """Parses a key-value pair of the gateway, which leaves out zeros and writes 64-bit numbers as strings."""
    return Entry(
        base64.b64decode(kv["key"]),
        base64.b64decode(kv.get("value", "")),
        int(kv.get("create_revision", 0)),
        int(kv.get("mod_revision", 0)),
        int(kv.get("version", 0)),
        int(kv.get("lease", 0)),
    )

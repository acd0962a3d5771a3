"""Members of a cluster, and the status that each endpoint reports."""

from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._base.output.printable import PrintableReport, ReportTable
from dcos_etcd._base.output.report import TabularReport


@model
class Member:
    """A member of a cluster.

    Attributes:
        id: The member id in hexadecimal.
        name: The member's name. Empty if the member has not started yet.
        peer_urls: The URLs for the other members.
        client_urls: The URLs for clients. Empty if the member has not started yet.
        is_learner: True if the member is a learner, which can't vote.
    """

    id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False

    def _to_etcd_json(self) -> dict[str, Any]:
        optional = {
            "name": self.name,
            "peerURLs": list(self.peer_urls),
            "clientURLs": list(self.client_urls),
            "isLearner": self.is_learner,
        }
        return {"ID": int(self.id, 16)} | {name: value for name, value in optional.items() if value}


@model
class MemberListHeader:
    """The header of etcd's response with the member list. It names the member that answered.

    Attributes:
        cluster_id: The cluster id in hexadecimal.
        member_id: The id of the member that answered, in hexadecimal.
        raft_term: The raft term of the member.
    """

    cluster_id: str
    member_id: str
    raft_term: int

    def _to_etcd_json(self) -> dict[str, Any]:
        numbers = {
            "cluster_id": int(self.cluster_id, 16),
            "member_id": int(self.member_id, 16),
            "raft_term": self.raft_term,
        }
        return {name: number for name, number in numbers.items() if number}


@model
class MemberList(TabularReport):
    """The members of a cluster, with the same data as `etcdctl member list`.

    `etcd grpc-proxy` lists itself, with the id `0`, instead of the members.

    Attributes:
        header: The response header, which names the member that answered.
        members: The members, in the order in which etcd lists them.
    """

    header: MemberListHeader
    members: tuple[Member, ...]

    def _printable(self) -> PrintableReport:
        """Show members with the columns of `etcdctl member list`."""
        columns = ("ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER")
        rows = (
            (
                member.id,
                "started" if member.name else "unstarted",
                member.name,
                ",".join(member.peer_urls),
                ",".join(member.client_urls),
                member.is_learner,
            )
            for member in self.members
        )
        table = ReportTable("members", columns, rows, right_aligned=["IS LEARNER"], has_borders=True)
        return PrintableReport("Members", (table,))


@model
class EndpointHealth:
    """The result of one read request to an endpoint.

    Attributes:
        healthy: True if the endpoint answered the request.
        took_seconds: The time until the answer or the error.
        error: The error message, or `None` if the request succeeded.
    """

    healthy: bool
    took_seconds: float
    error: str | None


@model
class HashKv:
    """The hash of a member's key space at one revision.

    Attributes:
        hash: The hash. Members have the same hash if their keys, `revision` and `compact_revision` are equal.
        revision: The revision up to which keys were hashed.
        compact_revision: The revision of the last compaction, or -1 if there was none.
    """

    hash: int
    revision: int
    compact_revision: int


@model
class EndpointFacts:
    """The status that one endpoint reported. A field is `None` if the endpoint did not report it.

    Attributes:
        endpoint: The endpoint that the caller passed, or the client URL from the member list.
        given: True if the caller passed this endpoint. Otherwise it was found in a member list.
        reachable: True if the endpoint answered at least one request.
        denied: True if etcd or TLS rejected the credentials.
        error: The reason why the endpoint is unreachable or its status is incomplete.
        member_id: The id of the member at this endpoint, in hexadecimal.
        cluster_id: The id of the member's cluster, in hexadecimal.
        name: The member's name.
        version: The member's etcd version.
        storage_version: The member's storage version. Only etcd 3.6 and later report it.
        db_size: The size of the database file in bytes.
        db_size_in_use: The size of the database without free pages, in bytes.
        db_size_quota: The maximum size of the database in bytes. Only etcd 3.6 and later report it. For an older one on
            this machine, it is from the settings.
        leader: The id of the member's leader in hexadecimal, or `0` if it has no leader.
        is_learner: True if the member is a learner.
        raft_term: The member's raft term.
        raft_index: The member's raft index.
        raft_index_later: The raft index of a second request. It is only made if the first index was far behind.
        raft_applied_index: The raft index up to which the member has applied entries.
        revision: The member's revision.
        alarms: The active alarms of this member: `NOSPACE`, `CORRUPT`.
        errors: The errors that the member reports: that it has no leader, and all active alarms of the cluster.
        linearizable: The result of a read that needs a quorum.
        serializable: The result of a read that the member answers without the others.
        hash_kv: The hash of the member's key space.
        hash_kv_error: The reason why `hash_kv` is missing.
        members: The ids of the members that this member lists, in hexadecimal.
        is_proxy: True if the endpoint is `etcd grpc-proxy`. The status then comes from any member behind it.
    """

    endpoint: str
    given: bool
    reachable: bool
    denied: bool
    error: str | None
    member_id: str | None
    cluster_id: str | None
    name: str | None
    version: str | None
    storage_version: str | None
    db_size: int | None
    db_size_in_use: int | None
    db_size_quota: int | None
    leader: str | None
    is_learner: bool | None
    raft_term: int | None
    raft_index: int | None
    raft_index_later: int | None
    raft_applied_index: int | None
    revision: int | None
    alarms: tuple[str, ...]
    errors: tuple[str, ...]
    linearizable: EndpointHealth | None
    serializable: EndpointHealth | None
    hash_kv: HashKv | None
    hash_kv_error: str | None
    members: tuple[str, ...] | None
    is_proxy: bool = False

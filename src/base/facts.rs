//! Data that etcd members return for status requests: member lists, raft indexes, sizes, hashes and alarms.
//!
//! Most fields have the same names as in etcd.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::base::hex::{deserialize_hex_id, hex_id, serialize_hex_id};

/// Header of an etcd response, without the revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MemberListHeader {
    /// Id of the cluster to which the answering member belongs.
    #[serde(serialize_with = "serialize_hex_id")]
    pub cluster_id: u64,
    /// Id of the member that answered.
    #[serde(serialize_with = "serialize_hex_id")]
    pub member_id: u64,
    /// Raft term of the member that answered.
    pub raft_term: u64,
}

/// A member of a cluster, with the data of etcd's member list. The manifest of an archive contains its JSON form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Member id.
    #[serde(serialize_with = "serialize_hex_id", deserialize_with = "deserialize_hex_id")]
    pub id: u64,
    /// Name of the member. Empty if the member was added to a running cluster and has never started.
    pub name: String,
    /// URLs at which the other members reach this member.
    pub peer_urls: Vec<String>,
    /// URLs at which clients reach the member. Empty if the member has never started.
    pub client_urls: Vec<String>,
    /// True if the member is a learner, which gets all data but has no vote.
    pub is_learner: bool,
}

fn url_host(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

pub(crate) fn is_loopback(url: &str) -> bool {
    url_host(url) == "localhost" || url_host(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns whether a URL leads each machine to itself, as a loopback or a wildcard address does.
pub(crate) fn is_local(url: &str) -> bool {
    is_loopback(url) || url_host(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

impl Member {
    /// Returns whether the member has a machine of its own, but no client URL that leads other machines to it. k0s
    /// advertises only loopback, and some clusters give all `members` the URL of one load balancer.
    #[cfg(feature = "client")]
    pub(crate) fn is_private(&self, members: &[&Self]) -> bool {
        let is_shared =
            |url: &String| members.iter().any(|other| other.id != self.id && other.client_urls.contains(url));
        let has_own_url = self.client_urls.iter().any(|url| !is_local(url) && !is_shared(url));
        !self.is_unstarted() && !has_own_url && !self.peer_urls.iter().all(|url| is_local(url))
    }

    /// Returns true if the member has never started in this cluster.
    ///
    /// A member publishes its client URLs at its first start, so a member without client URLs has never started. The
    /// member name can't show this, because a restore writes the names of all members.
    pub fn is_unstarted(&self) -> bool {
        self.client_urls.is_empty()
    }

    /// Returns the member name and the hexadecimal id, for example `m1 (2bf4ebf7445e1eb9)`. Returns only the id if the
    /// member has no name.
    pub fn label(&self) -> String {
        if self.name.is_empty() { hex_id(self.id) } else { format!("{} ({})", self.name, hex_id(self.id)) }
    }
}

/// Answer of an etcd member to a `MemberList` request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MemberList {
    /// Ids of the cluster and of the member that answered the request.
    pub header: MemberListHeader,
    /// All members of the cluster.
    pub members: Vec<Member>,
}

impl Alarm {
    /// Parses an error in the status of a member, such as `memberID:5 alarm:NOSPACE`. Returns `None` for other errors.
    pub fn from_status_error(error: &str) -> Option<Self> {
        let field = |name| error.split_whitespace().find_map(|word| word.strip_prefix(name));
        let member_id = field("memberID:").map_or(Some(0), |id| id.parse().ok())?;
        Some(Self { member_id, name: field("alarm:")?.to_owned() })
    }
}

impl MemberList {
    /// Returns true if `etcd grpc-proxy` made this list. It lists itself, with the id 0, instead of the members.
    pub fn is_from_proxy(&self) -> bool {
        self.members.iter().any(|member| member.id == 0)
    }

    /// Returns the members of the cluster. The result is empty if a proxy hides them.
    pub fn into_members(self) -> Vec<Member> {
        if self.is_from_proxy() { Vec::new() } else { self.members }
    }
}

/// Answer of an etcd member to a `Status` request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member that answered.
    pub member_id: u64,
    /// Current revision of the key space on this member.
    pub revision: i64,
    /// Raft term.
    pub raft_term: u64,
    /// Committed raft index.
    pub raft_index: u64,
    /// Applied raft index.
    pub raft_applied_index: u64,
    /// Version of etcd on this member, for example `3.5.30`.
    pub version: String,
    /// Storage version of the database, for example `3.6.0`. Empty in etcd 3.5 and older.
    pub storage_version: String,
    /// Size of the database in bytes, including free pages.
    pub db_size: i64,
    /// Size of the database in bytes, without free pages.
    pub db_size_in_use: i64,
    /// Maximum size of the database in bytes (`--quota-backend-bytes`). 0 if the member runs etcd 3.5 or older, which
    /// doesn't report this value.
    pub db_size_quota: i64,
    /// Id of the leader that this member follows, or 0 if there is no leader.
    pub leader: u64,
    /// True if the member is a learner, which has no vote.
    pub is_learner: bool,
    /// Errors that the member reports: that it has no leader, and all active alarms of the cluster.
    pub errors: Vec<String>,
}

/// An active alarm of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Alarm {
    /// Id of the member that has the problem. The alarm can remain active after this member was removed.
    #[serde(serialize_with = "serialize_hex_id")]
    pub member_id: u64,
    /// Type of the alarm: `NOSPACE`, `CORRUPT`, or the number of an unknown alarm type.
    pub name: String,
}

/// Answer of an etcd member to a `HashKV` request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HashKv {
    /// CRC-32C checksum of all keys and values up to `revision`.
    pub hash: u32,
    /// Revision that was hashed.
    pub revision: i64,
    /// Revision of the last compaction on this member, or -1 if there was none. The hash does not include the versions
    /// that this compaction removes.
    pub compact_revision: i64,
}

/// Returns a cluster id in hex, unless the server did not name its cluster.
pub(crate) fn known_cluster(id: &str) -> Option<&str> {
    Some(id).filter(|id| !matches!(*id, "" | "0"))
}

/// Returns whether two cluster ids in hex are both known, and differ.
pub fn clusters_differ(a: &str, b: &str) -> bool {
    a != b && known_cluster(a).and(known_cluster(b)).is_some()
}

/// The state of authentication in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthStatus {
    /// True if authentication is enabled.
    pub enabled: bool,
    /// Number that grows with each change of a user or role, and when authentication is disabled. `None` if the server
    /// does not report it.
    pub revision: Option<u64>,
}

impl AuthStatus {
    /// The state of a cluster of which it is only known that it asks for a user.
    pub const ENABLED: Self = Self { enabled: true, revision: None };
}

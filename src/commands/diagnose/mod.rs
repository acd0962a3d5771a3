//! Checks the health of an etcd cluster. The result is a list of findings, each with a severity and advice.
//!
//! [`diagnose`](fn@diagnose) first sends requests to all members in parallel, and then derives the findings from the
//! answers. The rules need no connection, so each rule can be tested without a server.

mod gather;
mod heartbeats;
mod key_probe;
mod link_probe;
mod rules;

use std::collections::BTreeSet;

use serde::{Serialize, Serializer};

use crate::base::advice::Steps;
use crate::base::error::Result;
use crate::base::facts::{Alarm, HashKv, Member, MemberList, MemberListHeader};
use crate::base::hex::{hex_id, serialize_hex_id};
use crate::base::timing::log_time;
use crate::client::{ClusterAccess, EndpointConnector};

/// Names of the requests that etcd puts into the raft log and applies like a write. They change no key.
const RAFT_REQUESTS: [&str; 2] = ["Alarm", "Authenticate"];

/// Options for the diagnosis of a cluster.
#[derive(Debug, Clone)]
pub struct DiagnoseOptions {
    /// Options for connecting to the cluster. A few endpoints are enough, because the member lists contain the
    /// remaining members.
    pub access: ClusterAccess,
    /// Members that the cluster should have. Each entry is a member name, a URL, or a host with or without a port. If
    /// the list is empty, all members are accepted.
    pub expect: Vec<String>,
    /// The flag from which `expect` came, for messages: `--expect`, or `--masters` on DC/OS.
    pub expect_flag: String,
    /// The quota in the settings of the first endpoint. It counts if the server reports none.
    pub quota: Option<i64>,
    /// False spares the members the hash of their keys, which can delay the writes to a large database for seconds.
    pub compares_keys: bool,
}

/// Result of reading one key to test if a member answers.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TestReadResult {
    /// True if the server answered. The answer "permission denied" counts, too.
    pub healthy: bool,
    /// Seconds from the read request to the answer or the failure.
    pub took_seconds: f64,
    /// Reason why the test read failed.
    pub error: Option<String>,
}

/// Answers of one etcd endpoint to all requests of the diagnosis, or the reason why answers are missing.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "the fields are the keys of the JSON report")]
pub struct EndpointFacts {
    /// Address of the endpoint. It was given by the caller, or it is a client URL from the member list.
    pub endpoint: String,
    /// True if the caller gave this endpoint, false if the endpoint is from the member list.
    pub given: bool,
    /// True if the endpoint answered at least one request.
    pub reachable: bool,
    /// True if the server rejected the certificate, user or password.
    pub denied: bool,
    /// Reason why the endpoint did not answer all requests.
    pub error: Option<String>,
    /// Id of the member at this endpoint. The id is from the member list if the member does not answer.
    #[serde(serialize_with = "serialize_hex_id")]
    pub member_id: Option<u64>,
    /// Id of the cluster to which the member belongs.
    #[serde(serialize_with = "serialize_hex_id")]
    pub cluster_id: Option<u64>,
    /// Name of the member.
    pub name: Option<String>,
    /// Version of the server.
    pub version: Option<String>,
    /// Storage version of the database, for example `3.6.0`. Only etcd 3.6 and later have one.
    pub storage_version: Option<String>,
    /// Size of the database in bytes, including free pages.
    pub db_size: Option<i64>,
    /// Size of the database in bytes, without free pages.
    pub db_size_in_use: Option<i64>,
    /// Maximum size of the database in bytes (`--quota-backend-bytes`). Only etcd 3.6 and later report it.
    pub db_size_quota: Option<i64>,
    /// Id of the leader that the member follows, or 0 if there is no leader.
    #[serde(serialize_with = "serialize_hex_id")]
    pub leader: Option<u64>,
    /// True if the member is a learner, which has no vote.
    pub is_learner: Option<bool>,
    /// Raft term.
    pub raft_term: Option<u64>,
    /// Committed raft index.
    pub raft_index: Option<u64>,
    /// Committed raft index in a second status request. The second request is sent only if `raft_index` was much lower
    /// than that of another member.
    pub raft_index_later: Option<u64>,
    /// Applied raft index.
    pub raft_applied_index: Option<u64>,
    /// Revision of the key space.
    pub revision: Option<i64>,
    /// Types of the active alarms of this member, for example `NOSPACE`.
    pub alarms: Vec<String>,
    /// Errors that the member reports: that it has no leader, and all active alarms of the cluster.
    pub errors: Vec<String>,
    /// Result of a linearizable test read, which needs a quorum of the members.
    pub linearizable: Option<TestReadResult>,
    /// Result of a serializable test read, which needs only this member.
    pub serializable: Option<TestReadResult>,
    /// Hash of the member's keys at a revision that all members have reached.
    pub hash_kv: Option<HashKv>,
    /// Reason why the hash of the member's keys is missing.
    pub hash_kv_error: Option<String>,
    /// True if the user may not read the status or the hash of the member.
    #[serde(skip)]
    pub lacks_rights: bool,
    /// Member list that this endpoint returned. The JSON form contains only the hexadecimal ids of the members.
    #[serde(rename = "members", serialize_with = "serialize_ids")]
    pub member_list: Option<MemberList>,
    /// True if the endpoint is `etcd grpc-proxy`. The status then comes from any member behind it.
    pub is_proxy: bool,
    /// Digest of the member's keys, or the reason why they could not be read. The keys are read only if the hashes of
    /// the members prove nothing.
    #[serde(skip)]
    pub key_digest: Option<std::result::Result<KeyDigest, String>>,
    /// Position of the member in the raft log and in the key space, shortly before the keys were compared.
    #[serde(skip)]
    pub position: Option<MemberPosition>,
    /// Alarms of all members, as this endpoint returned them.
    #[serde(skip)]
    pub cluster_alarms: Vec<Alarm>,
    /// What to do about a certificate that the server or the client has refused.
    #[serde(skip)]
    pub tls_remedy: Option<String>,
    /// Names of the requests that timed out twice, although the endpoint answered a linearizable read each time.
    #[serde(skip)]
    pub overdue_requests: Vec<&'static str>,
    /// Status samples that prove that this endpoint and another endpoint are two different servers with the same member
    /// id. Empty if no other server has this member id.
    #[serde(skip)]
    pub duplicate_id_proof: Vec<StatusSample>,
    /// True if its host has no address here. In the report, it is true only if that of a running member has none either.
    #[serde(skip)]
    pub is_unresolved: bool,
    /// True if a peer URL of the member accepts a connection, and false if all refuse one.
    #[serde(skip)]
    pub is_peer_listening: Option<bool>,
    /// Ids of the members that serve clients only on their own machines, and whose peer URL accepts a connection.
    #[serde(skip)]
    pub private_peers: BTreeSet<u64>,
    /// State of the member's connections to the other members.
    #[serde(skip)]
    pub links: LinkFacts,
}

/// What shows that a member can't connect to other members that serve.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkFacts {
    /// Ids of the members that serve, and that its metrics don't list as active peers.
    pub inactive_peers: BTreeSet<u64>,
    /// Whether the heartbeats of all its peers arrive. They are counted only at the ends of a link that is not active.
    pub hears_all: Option<bool>,
    /// Id of the leader, if a lease request times out at this member, but not at the leader.
    pub unreached_leader: Option<u64>,
    /// Reason why one of the two checks has no result.
    pub gap: Option<String>,
}

impl LinkFacts {
    fn is_broken(&self) -> bool {
        !self.inactive_peers.is_empty() || self.unreached_leader.is_some()
    }
}

impl EndpointFacts {
    /// Returns the peer URLs that the member lists for itself.
    fn peer_urls(&self) -> &[String] {
        let mut members = self.member_list.iter().flat_map(|list| &list.members);
        members.find(|member| Some(member.id) == self.member_id).map_or(&[], |member| &member.peer_urls)
    }

    fn is_write_stuck(&self) -> bool {
        self.overdue_requests.iter().any(|name| RAFT_REQUESTS.contains(name))
    }

    /// Returns the member name and the endpoint, for example `m1 (http://10.0.0.1:2379)`. Returns only the endpoint if
    /// the name is unknown.
    pub fn label(&self) -> String {
        match &self.name {
            Some(name) if !name.is_empty() => format!("{name} ({})", self.endpoint),
            _ => self.endpoint.clone(),
        }
    }
}

/// What the choice of a repair needs about an endpoint, beyond the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Details {
    /// The members that it lists.
    pub members: Vec<Member>,
    /// True if it answers reads, but applies no write in time.
    pub is_stuck: bool,
    /// `Some` if the members of its cluster have different keys.
    pub keys: Option<KeyGroup>,
}

/// The members that have the same keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct KeyGroup {
    /// Equal for the members of one group.
    pub group: usize,
    /// True if the member has more revisions than another one that has applied the same raft entries.
    pub is_ahead: bool,
}

/// Digest of all keys of a member at one revision, with their values, revisions, versions and leases.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyDigest {
    /// Revision at which the keys were read.
    pub revision: i64,
    /// Number of keys.
    pub key_count: usize,
    /// The digest in hexadecimal.
    pub digest: String,
}

/// Revision of a member, and the range of raft indexes to which this revision belongs.
///
/// The values of one status answer are not from one moment. So the three values come from three answers in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberPosition {
    /// The revision includes all raft entries up to this index.
    pub applied_before: u64,
    /// Revision of the key space.
    pub revision: i64,
    /// The revision includes no raft entry after this index.
    pub committed_after: u64,
}

impl MemberPosition {
    /// Returns true if this member has a lower revision than `other`, although it has applied all entries that `other`
    /// has. A slow member can't cause this, only different data can.
    fn contradicts(self, other: Self) -> bool {
        self.revision < other.revision && self.applied_before >= other.committed_after
    }
}

/// Raft term, raft index and revision of an endpoint at one moment. On one server, these numbers normally never
/// decrease. Decreases between samples show that two servers use the same member id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StatusSample {
    /// Endpoint that returned the status.
    pub endpoint: String,
    /// Raft term.
    pub raft_term: u64,
    /// Committed raft index.
    pub raft_index: u64,
    /// Revision of the key space.
    pub revision: i64,
}

#[expect(clippy::ref_option, reason = "serde passes a reference")]
fn serialize_ids<S: Serializer>(list: &Option<MemberList>, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    let member_ids = |list: &MemberList| list.members.iter().map(|member| hex_id(member.id)).collect::<Vec<_>>();
    list.as_ref().map(member_ids).serialize(serializer)
}

/// Severity of a finding. The worst severity comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster or a member does not work, or members have contradictory data.
    Critical,
    /// A problem will occur later, or a check was not possible.
    Warning,
    /// A fact that is useful to know, but no problem.
    Info,
}

/// A problem of a cluster, or a fact that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Name of the finding, for example `quorum-lost`. The name never changes, so scripts can use it.
    pub id: &'static str,
    /// Severity of the finding.
    pub severity: Severity,
    /// Endpoint that has the problem. `None` means that the finding is about the whole cluster.
    pub endpoint: Option<String>,
    /// Text that describes the problem for the operator.
    pub message: String,
    /// Measured values that prove the finding, for example raft indexes.
    pub evidence: String,
    /// Steps with which the operator can solve the problem, unless they start, remove or restore a member.
    pub advice: Steps,
    /// Id of the member that the finding is about.
    #[serde(serialize_with = "serialize_hex_id")]
    pub member_id: Option<u64>,
}

impl Finding {
    fn about(self, member_id: u64) -> Self {
        Self { member_id: Some(member_id), ..self }
    }
}

impl Severity {
    /// Creates a finding with this severity about the whole cluster.
    fn for_cluster(
        self,
        id: &'static str,
        message: impl Into<String>,
        evidence: impl Into<String>,
        advice: impl Into<Steps>,
    ) -> Finding {
        let (message, evidence, advice) = (message.into(), evidence.into(), advice.into());
        Finding { id, severity: self, endpoint: None, message, evidence, advice, member_id: None }
    }

    /// Creates a finding with this severity about the endpoint of `facts`.
    fn for_endpoint(
        self,
        id: &'static str,
        facts: &EndpointFacts,
        message: impl Into<String>,
        evidence: impl Into<String>,
        advice: impl Into<Steps>,
    ) -> Finding {
        let endpoint = Some(facts.endpoint.clone());
        Finding { endpoint, member_id: facts.member_id, ..self.for_cluster(id, message, evidence, advice) }
    }
}

/// Report of a cluster diagnosis. It contains the members, the facts about each endpoint, and the findings.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Diagnosis {
    /// Header of the member list, or `None` if no member returned a list.
    pub header: Option<MemberListHeader>,
    /// Members of the cluster, from the first member list that an endpoint returned.
    pub members: Vec<Member>,
    /// Facts about each endpoint.
    pub endpoints: Vec<EndpointFacts>,
    /// One item for each of the `endpoints`.
    pub details: Vec<Details>,
    /// Findings, sorted by severity.
    pub findings: Vec<Finding>,
    /// True if the cluster is healthy, which means that it has no critical finding.
    pub healthy: bool,
    /// True if the keys of all members were compared, or if the cluster has only one member.
    pub keys_compared: bool,
    /// True if a voter has refused a request that needs the role root.
    pub lacks_root: bool,
}

/// Sends requests to all members of a cluster, and checks the answers.
///
/// If no member answers, the function returns a diagnosis with a critical finding, and no error.
///
/// # Errors
/// `InvalidArgument` and `Io` for options and files that can't be used. `InvalidArgument` also if no member
/// matches [`DiagnoseOptions::expect`].
pub async fn diagnose(options: &DiagnoseOptions) -> Result<Diagnosis> {
    let connector = EndpointConnector::new(&options.access)?;
    let started = std::time::Instant::now();
    let mut endpoints = gather::gather_facts(&connector, options).await;
    if let Some(first) = endpoints.first_mut().filter(|first| first.db_size_quota == Some(0)) {
        first.db_size_quota = options.quota.or(first.db_size_quota);
    }
    log_time!("asking {} endpoints took {:.3} s", endpoints.len(), started.elapsed().as_secs_f64());
    let expected = rules::Expected { members: &options.expect, flag: &options.expect_flag };
    rules::require_expected(&endpoints, expected)?;
    let findings = rules::apply_rules(&endpoints, expected);
    let list = endpoints.iter().find_map(|entry| entry.member_list.clone());
    let (header, members) = list.map_or((None, Vec::new()), |list| (Some(list.header), list.members));
    let healthy = findings.iter().all(|finding| finding.severity != Severity::Critical);
    let keys_compared = rules::all_compared(&endpoints);
    let describe = |entry: &EndpointFacts| Details {
        members: entry.member_list.iter().flat_map(|list| list.members.clone()).collect(),
        is_stuck: entry.is_write_stuck(),
        keys: rules::group_keys(&endpoints, entry),
    };
    let details = endpoints.iter().map(describe).collect();
    // A learner refuses even the password of root.
    let lacks_root = endpoints.iter().any(|entry| entry.lacks_rights && entry.is_learner != Some(true));
    Ok(Diagnosis { header, members, endpoints, details, findings, healthy, keys_compared, lacks_root })
}

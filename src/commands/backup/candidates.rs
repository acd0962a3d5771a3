//! Asks a member whether it can send a snapshot, and finds the members that have left the cluster.

use std::collections::BTreeSet;

use futures::future::join_all;

use super::SkippedEndpoint;
use crate::base::error::{Error, Result};
use crate::base::facts::{Alarm, MemberStatus, clusters_differ};
use crate::base::hex::hex_id;
use crate::base::option::ENDPOINTS;
use crate::client::{Connection, EndpointConnector, EndpointUrl, FailureKind, RequestFailure, RequestResult};
use crate::repository::Repository;

/// A member that may be able to send a snapshot.
#[derive(Clone)]
pub(super) struct SenderCandidate {
    pub(super) connection: Connection,
    /// Status of the member. All fields are empty if the user can't read the status.
    pub(super) status: MemberStatus,
    /// Reason why the member is not healthy, or `None` if the member is healthy.
    pub(super) unhealthy_reason: Option<RequestFailure>,
    pub(super) without_quorum: bool,
}

impl SenderCandidate {
    pub(super) fn priority(&self) -> SenderPriority {
        if self.unhealthy_reason.is_none() {
            return SenderPriority { is_healthy: true, ..SenderPriority::default() };
        }
        SenderPriority {
            is_healthy: false,
            is_not_marked_corrupt: !is_corrupt(&self.status),
            raft_applied_index: self.status.raft_applied_index,
            is_voter: !self.status.is_learner,
        }
    }
}

/// Priority of a member that may send the snapshot. The member with the greatest priority is tried first. A field only
/// counts if all fields before it are equal.
///
/// All healthy members have the same priority, so they are tried in the given order. The raft term is ignored, because
/// an isolated member keeps incrementing it.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SenderPriority {
    is_healthy: bool,
    /// True if the member does not have the alarm CORRUPT.
    is_not_marked_corrupt: bool,
    raft_applied_index: u64,
    is_voter: bool,
}

/// Returns true if the alarm CORRUPT is set for the member with this `status`.
///
/// A corrupt member still answers reads. Its status lists the alarm as an error (`maintenance.go: Status` and
/// `AlarmMember.String` in etcd). If no majority has the same data, etcd sets the alarm for the id 0, which means all.
pub(super) fn is_corrupt(status: &MemberStatus) -> bool {
    let mut alarms = status.errors.iter().filter_map(|error| Alarm::from_status_error(error));
    alarms.any(|alarm| [0, status.member_id].contains(&alarm.member_id) && alarm.name == "CORRUPT")
}

pub(super) async fn probe(connector: &EndpointConnector, endpoint: &EndpointUrl) -> RequestResult<SenderCandidate> {
    let connection = Box::pin(connector.connect(endpoint)).await?;
    let (status, read) = tokio::join!(connection.status(), connection.check_health(true));
    let without_quorum = read.is_err();
    let mut unhealthy_reason = read.err();
    // Without a leader, etcd issues no auth token, and rejects requests that need a token. An endpoint that issued no
    // token is still used, because a client certificate may be enough for the snapshot.
    if let Some(failure) = &unhealthy_reason
        && connection.login_failure().is_none()
    {
        if failure.is_denied() {
            return Err(failure.clone());
        }
        status.as_ref().map_err(Clone::clone)?;
    }
    let status = status.unwrap_or_default();
    if unhealthy_reason.is_none() && is_corrupt(&status) {
        let message = "it has the alarm CORRUPT: its data differs from the other members".to_owned();
        unhealthy_reason = Some(RequestFailure { kind: FailureKind::ServerError, message });
    }
    Ok(SenderCandidate { connection, status, unhealthy_reason, without_quorum })
}

/// Returns each id once. The id 0 is left out, because it means an unknown member or cluster.
pub(super) fn known_ids(ids: impl IntoIterator<Item = u64>) -> BTreeSet<u64> {
    ids.into_iter().filter(|id| *id != 0).collect()
}

/// Returns the endpoints that are not part of the wanted cluster, for example because they have started without data.
/// Without `wanted_id`, the repository decides between several clusters.
///
/// # Errors
/// `InvalidArgument` if nothing shows which of several clusters is meant.
pub(super) async fn find_strays(
    sources: &[SenderCandidate],
    mut wanted_id: Option<String>,
    repository: Option<&Repository>,
) -> Result<Vec<SkippedEndpoint>> {
    let ids = known_ids(sources.iter().map(|source| source.status.cluster_id));
    if wanted_id.is_none() && ids.len() > 1 {
        let known = repository.and_then(|repository| choose_cluster(sources, repository));
        wanted_id = Some(known.ok_or_else(|| refuse_clusters(sources))?);
    }
    let (mut strays, mut healthy) = (Vec::new(), Vec::new());
    for source in sources {
        let id = hex_id(source.status.cluster_id);
        match &wanted_id {
            Some(wanted) if clusters_differ(&id, wanted) => {
                strays.push(skip(source, format!("it is in the cluster {id}, and not in {wanted}")));
            }
            _ if !source.without_quorum => healthy.push(source),
            _ => {}
        }
    }
    strays.extend(find_split(&healthy).await);
    Ok(strays)
}

/// Returns the id of the cluster with the most endpoints, among those that the repository knows.
///
/// The newest backup decides only a tie: a job on a member that has lost its data may have saved that member last.
fn choose_cluster(sources: &[SenderCandidate], repository: &Repository) -> Option<String> {
    let count = |id: &String| sources.iter().filter(|source| hex_id(source.status.cluster_id) == *id).count();
    repository.cluster_ids().into_iter().rev().filter(|id| count(id) > 0).max_by_key(count)
}

/// Returns the members that have become a smaller cluster with the same id.
///
/// This happens after `--force-new-cluster`, and to the first member of a cluster that has grown from it, as with
/// kubeadm, if it starts without its data. Such a member is healthy, and may be empty.
async fn find_split(healthy: &[&SenderCandidate]) -> Vec<SkippedEndpoint> {
    if known_ids(healthy.iter().map(|source| source.status.leader)).len() < 2 {
        return Vec::new();
    }
    let lists = join_all(healthy.iter().map(|source| source.connection.local_member_list())).await;
    let lists: Vec<_> = lists.into_iter().map(|list| list.unwrap_or_default().into_members()).collect();
    let Some((largest, all)) = healthy.iter().zip(&lists).max_by_key(|(_, members)| members.len()) else {
        return Vec::new();
    };
    let mut strays = Vec::new();
    for (source, members) in healthy.iter().zip(&lists) {
        let is_smaller = (1..all.len()).contains(&members.len());
        if is_smaller && members.iter().all(|member| member.id != largest.status.member_id) {
            let reason = format!("it has become a cluster of its own, with {} of {} members", members.len(), all.len());
            strays.push(skip(source, reason));
        }
    }
    strays
}

fn skip(source: &SenderCandidate, reason: String) -> SkippedEndpoint {
    SkippedEndpoint { endpoint: source.connection.endpoint().to_string(), reason }
}

pub(super) fn warn_about_stray(SkippedEndpoint { endpoint, reason }: &SkippedEndpoint) -> String {
    format!(
        "{endpoint} was left out, because {reason}. Its clients see other data, which is not in this backup: run \
         'dcos-etcdctl diagnostic' with the same endpoints"
    )
}

fn refuse_clusters(sources: &[SenderCandidate]) -> Error {
    let each: Vec<String> = sources
        .iter()
        .map(|source| format!("{} is in cluster {:x}", source.connection.endpoint(), source.status.cluster_id))
        .collect();
    Error::invalid_argument(format!(
        "the endpoints belong to different clusters: {}; pass only the endpoints of one cluster ({ENDPOINTS}). \
         'dcos-etcdctl diagnostic' shows which one is wrong",
        each.join(", ")
    ))
}

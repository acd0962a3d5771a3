//! What several rules read from the answers of the endpoints.

use std::collections::BTreeMap;

use crate::base::facts::Member;
use crate::commands::diagnose::EndpointFacts;

/// Returns all members in the member lists of the endpoints, by member id.
pub(crate) fn known_members<'a>(endpoints: impl IntoIterator<Item = &'a EndpointFacts>) -> BTreeMap<u64, &'a Member> {
    let lists = endpoints.into_iter().filter_map(|entry| entry.member_list.as_ref());
    let mut members = BTreeMap::new();
    for member in lists.flat_map(|list| &list.members) {
        members.entry(member.id).or_insert(member);
    }
    members
}

/// Returns the reachable endpoints of each cluster, by cluster id. There can be several clusters, because
/// the user may give endpoints of different clusters.
///
/// Servers that use the member id of a different server are not included. Otherwise their different data and raft
/// indexes would be reported as problems of the real member.
pub(super) fn by_cluster(endpoints: &[EndpointFacts]) -> BTreeMap<Option<u64>, Vec<&EndpointFacts>> {
    let mut clusters: BTreeMap<Option<u64>, Vec<&EndpointFacts>> = BTreeMap::new();
    for entry in endpoints.iter().filter(|entry| entry.reachable && entry.duplicate_id_proof.is_empty()) {
        clusters.entry(entry.cluster_id).or_default().push(entry);
    }
    clusters
}

pub(crate) fn is_reachable(endpoints: &[EndpointFacts], member_id: u64) -> bool {
    endpoints.iter().any(|entry| entry.reachable && entry.member_id == Some(member_id))
}

pub(super) fn has_no_leader(entry: &EndpointFacts) -> bool {
    entry.leader == Some(0)
}

pub(super) fn join_endpoints(endpoints: &[&EndpointFacts]) -> String {
    endpoints.iter().map(|entry| entry.label()).collect::<Vec<_>>().join(", ")
}

pub(super) fn join_members<'a>(members: impl Iterator<Item = &'a &'a Member>) -> String {
    let describe = |member: &&Member| format!("{} at {}", member.label(), member.peer_urls.join(" "));
    let mut descriptions: Vec<String> = members.map(describe).collect();
    descriptions.sort();
    descriptions.join(", ")
}

/// Returns whether a member has answered a linearizable read, which needs a leader and a majority.
pub(super) fn has_quorum(entry: &EndpointFacts) -> bool {
    entry.linearizable.as_ref().is_some_and(|read| read.healthy)
}

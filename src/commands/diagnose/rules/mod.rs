//! Rules of the cluster diagnosis. A rule checks the answers of all endpoints, and adds its findings to a list.

mod access;
mod data;
mod keys;
mod membership;
mod recover;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::{EndpointFacts, Finding};
use crate::base::facts::Member;

pub(super) use data::MIN_INDEX_LAG;
pub(super) use keys::{all_compared, can_compare_hashes};
pub(super) use membership::{Expected, are_two_servers, count_drops, require_expected};

/// Findings that only repeat that the cluster has no quorum. They are left out if `quorum-lost` is reported.
const QUORUM_SYMPTOMS: [&str; 3] = ["member-unreachable", "no-leader", "linearizable-read-failed"];

/// Checks the answers of all endpoints, and returns the findings. Critical findings come first.
pub(super) fn apply_rules(endpoints: &[EndpointFacts], expected: Expected<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    // Rules that find causes come before rules that find consequences. For example, a lost quorum explains most other
    // findings.
    access::check_quorum(endpoints, &mut findings);
    membership::check_unstarted(endpoints, &mut findings);
    access::check_access(endpoints, &mut findings);
    membership::check_duplicates(endpoints, &mut findings);
    access::check_leader(endpoints, &mut findings);
    access::check_failed_reads(endpoints, &mut findings);
    access::check_timeouts(endpoints, &mut findings);
    access::check_slow_reads(endpoints, &mut findings);
    membership::check_cluster_ids(endpoints, &mut findings);
    membership::check_member_lists(endpoints, &mut findings);
    membership::check_learners(endpoints, &mut findings);
    membership::check_voter_count(endpoints, &mut findings);
    membership::check_expected(endpoints, expected, &mut findings);
    access::check_quorum_proof(endpoints, &mut findings);
    keys::compare_keys(endpoints, &mut findings);
    data::check_alarms(endpoints, &mut findings);
    data::check_lag(endpoints, &mut findings);
    data::check_quota(endpoints, &mut findings);
    data::check_fragmentation(endpoints, &mut findings);
    data::check_versions(endpoints, &mut findings);
    // The sort is stable, so findings with equal severity stay in the order of the rules.
    findings.sort_by_key(|finding| finding.severity);
    let has_one_cluster = by_cluster(endpoints).len() == 1;
    if has_one_cluster && findings.iter().any(|finding| finding.id == "quorum-lost") {
        findings.retain(|finding| !QUORUM_SYMPTOMS.contains(&finding.id));
    }
    findings
}

/// Returns all members in the member lists of the endpoints, by member id.
fn known_members<'a>(endpoints: impl IntoIterator<Item = &'a EndpointFacts>) -> BTreeMap<u64, &'a Member> {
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
fn by_cluster(endpoints: &[EndpointFacts]) -> BTreeMap<Option<u64>, Vec<&EndpointFacts>> {
    let mut clusters: BTreeMap<Option<u64>, Vec<&EndpointFacts>> = BTreeMap::new();
    for entry in endpoints.iter().filter(|entry| entry.reachable && entry.duplicate_id_proof.is_empty()) {
        clusters.entry(entry.cluster_id).or_default().push(entry);
    }
    clusters
}

fn is_reachable(endpoints: &[EndpointFacts], member_id: u64) -> bool {
    endpoints.iter().any(|entry| entry.reachable && entry.member_id == Some(member_id))
}

fn has_no_leader(entry: &EndpointFacts) -> bool {
    entry.leader == Some(0)
}

fn join_endpoints(endpoints: &[&EndpointFacts]) -> String {
    endpoints.iter().map(|entry| entry.label()).collect::<Vec<_>>().join(", ")
}

fn join_members<'a>(members: impl Iterator<Item = &'a &'a Member>) -> String {
    let describe = |member: &&Member| format!("{} at {}", member.label(), member.peer_urls.join(" "));
    let mut descriptions: Vec<String> = members.map(describe).collect();
    descriptions.sort();
    descriptions.join(", ")
}

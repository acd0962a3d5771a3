//! Checks that the members can connect to each other.

use std::collections::BTreeSet;

use super::answers::{by_cluster, has_quorum, known_members};
use crate::base::option::ENDPOINTS;
use crate::commands::diagnose::{EndpointFacts, Finding, Severity};

/// Reports each pair of members with a broken link, unless nothing listens at the peer URL of one of them.
pub(super) fn check_links(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let unused = findings.iter().filter(|finding| finding.id == "peer-url-unused");
    let explained: Vec<Option<u64>> = unused.map(|finding| finding.member_id).collect();
    let mut members: Vec<&EndpointFacts> = by_cluster(endpoints).into_values().flatten().collect();
    members.retain(|entry| entry.member_id.is_some() && !explained.contains(&entry.member_id));
    members.sort_by_key(|entry| name(entry));
    let mut stale = Vec::new();
    for (position, &first) in members.iter().enumerate() {
        // With authentication, a learner does not show its cluster.
        let is_peer = |other: &&&EndpointFacts| first.cluster_id.zip(other.cluster_id).is_none_or(|(a, b)| a == b);
        for &second in members.iter().skip(position + 1).filter(is_peer) {
            match check_pair(endpoints, first, second) {
                Some(finding) => findings.push(finding),
                None => stale.extend([(first, second), (second, first)]),
            }
        }
    }
    stale.retain(|(from, to)| is_among(to, &from.links.inactive_peers));
    if !stale.is_empty() {
        findings.push(describe_stale(&stale));
    }
}

/// Each pair is a member, and a peer that it counts as inactive although their link works.
fn describe_stale(pairs: &[(&EndpointFacts, &EndpointFacts)]) -> Finding {
    let counts: Vec<String> = pairs.iter().map(|(from, to)| format!("{} on {}", name(to), name(from))).collect();
    let peers: BTreeSet<&str> = pairs.iter().map(|(_, to)| name(to)).collect();
    Severity::Warning.for_cluster(
        "peer-gauge-stale",
        "etcd counts a working peer as inactive, so it may refuse to add or remove a member",
        format!("all heartbeats arrive, but etcd_network_active_peers lacks {}", counts.join(", ")),
        format!(
            "Clients are not affected. This is a bug of etcd after a member has got a new address. To end it, restart \
             etcd on {}, at the same address if possible. Restart one member at a time, only while all others are \
             healthy, and run this diagnosis again after each.",
            Vec::from_iter(peers).join(", ")
        ),
    )
}

fn check_pair(endpoints: &[EndpointFacts], first: &EndpointFacts, second: &EndpointFacts) -> Option<Finding> {
    let signs = [list_signs(endpoints, first, second), list_signs(endpoints, second, first)].concat();
    if signs.is_empty() {
        return None;
    }
    let direction = [(first, second), (second, first)].into_iter().find(|(from, to)| is_direction_known(from, to));
    let message = match direction {
        Some((from, to)) => format!("member {} can't connect to {}", name(from), name(to)),
        None => format!("the link between {} and {} is broken in at least one direction", name(first), name(second)),
    };
    Some(Severity::Critical.for_cluster(
        "peer-link-broken",
        message,
        signs.join("; "),
        "Check the network between these members: the firewalls, the routes and DNS for their peer URLs, and their \
         peer certificates. The data needs no repair. Keep all members running until the link works, because the \
         others may not form a quorum.",
    ))
}

/// Returns what `from` shows about a fault of its link with `to`.
fn list_signs(endpoints: &[EndpointFacts], from: &EndpointFacts, to: &EndpointFacts) -> Vec<String> {
    let listed = to.member_id.and_then(|id| known_members(endpoints).remove(&id));
    let urls = listed.map_or_default(|member| member.peer_urls.join(" "));
    let (own, peer) = (name(from), format!("{} ({urls})", name(to)));
    let mut signs = Vec::new();
    if from.links.unreached_leader == to.member_id {
        signs.push(format!("clients can't renew leases through {own}, whose request to the leader {peer} times out"));
    }
    let deaf = [from, to].into_iter().find(|entry| entry.links.hears_all == Some(false));
    if is_among(to, &from.links.inactive_peers) && (deaf.is_some() || from.links.hears_all.is_none()) {
        let missed = deaf.map_or_default(|entry| format!(", and {} misses heartbeats", name(entry)));
        signs.push(format!("{peer} is no active peer in the metrics of {own}{missed}"));
    }
    signs
}

/// Returns whether it is `from` that can't connect. Heartbeats arrive on the connections that their receiver has opened.
fn is_direction_known(from: &EndpointFacts, to: &EndpointFacts) -> bool {
    from.links.unreached_leader == to.member_id
        || (from.links.hears_all == Some(false) && to.links.hears_all == Some(true))
}

fn is_among(entry: &EndpointFacts, ids: &BTreeSet<u64>) -> bool {
    entry.member_id.is_some_and(|id| ids.contains(&id))
}

fn name(entry: &EndpointFacts) -> &str {
    entry.name.as_ref().unwrap_or(&entry.endpoint)
}

/// Names the checks that could not run. This is no warning, because a sound cluster may serve no metrics.
pub(super) fn check_link_gaps(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let mut gaps = Vec::new();
    for reachable in by_cluster(endpoints).values() {
        let has_only_proxies = reachable.iter().all(|entry| entry.is_proxy);
        for entry in reachable.iter().filter(|entry| has_quorum(entry)) {
            let gap = if has_only_proxies { Some("a proxy hides the members") } else { entry.links.gap.as_deref() };
            gaps.extend(gap.map(|gap| format!("{}: {gap}", entry.label())));
        }
    }
    if !gaps.is_empty() {
        findings.push(Severity::Info.for_cluster(
            "peer-links-not-checked",
            "the links between the members were not fully checked",
            gaps.join("; "),
            format!(
                "The check needs the address of each member ({ENDPOINTS}), a login if authentication is enabled, and \
                 /metrics at the client URLs. Without them, watch etcd_network_active_peers in your monitoring."
            ),
        ));
    }
}

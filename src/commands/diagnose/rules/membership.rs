//! Checks that all members return equal member lists, and that the cluster has the right members.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::answers::{
    by_cluster, has_no_leader, has_quorum, is_reachable, join_endpoints, join_members, known_members,
};
use crate::base::advice::{Command, Need, steps};
use crate::base::error::{Error, Result};
use crate::base::facts::{Member, MemberList};
use crate::base::hex::hex_id;
use crate::base::option::ENDPOINTS;
use crate::base::size::format_size;
use crate::commands::diagnose::{EndpointFacts, Finding, Severity, StatusSample};

/// Two endpoints count as two servers if the raft term, raft index or revision decreases this many times while their
/// status is read alternately. A single server can cause one decrease if it restarts between two requests.
const MIN_DECREASES: usize = 2;

/// Returns whether the status samples of two endpoints with the same member id come from two servers.
///
/// The samples were requested from both endpoints alternately. The raft term, the raft index and the revision of a
/// single server can only decrease if it restarts. So several decreases show that the samples come from two servers.
pub(in crate::commands::diagnose) fn are_two_servers(alternate_samples: &[StatusSample]) -> bool {
    count_drops(alternate_samples) >= MIN_DECREASES
}

/// Counts the status samples that have a lower raft term, raft index or revision than the sample before them.
pub(in crate::commands::diagnose) fn count_drops(samples: &[StatusSample]) -> usize {
    samples.windows(2).filter(|pair| is_drop(pair)).count()
}

/// Returns whether the raft term, the raft index or the revision is lower in the second sample.
fn is_drop(sample_pair: &[StatusSample]) -> bool {
    matches!(sample_pair, [before, after] if after.raft_term < before.raft_term
        || after.raft_index < before.raft_index
        || after.revision < before.revision)
}

/// Reports servers that use the member id of another server.
///
/// etcd calculates a member id from the peer URLs and the cluster token, and stores it in the data directory. Two
/// servers have equal member ids if they were started with equal values, or if one server uses a copy of the other
/// server's data directory. Both servers then act as one member.
pub(super) fn check_duplicates(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let mut duplicates_by_id: BTreeMap<u64, Vec<&EndpointFacts>> = BTreeMap::new();
    for entry in endpoints.iter().filter(|entry| !entry.duplicate_id_proof.is_empty()) {
        duplicates_by_id.entry(entry.member_id.unwrap_or_default()).or_default().push(entry);
    }
    for (id, duplicates) in duplicates_by_id {
        let samples = || duplicates.iter().flat_map(|entry| &entry.duplicate_id_proof);
        let is_involved = |entry: &&EndpointFacts| samples().any(|sample| sample.endpoint == entry.endpoint);
        let servers: Vec<&EndpointFacts> = endpoints.iter().filter(is_involved).collect();
        let described: Vec<String> = servers.iter().map(|entry| describe_data(entry)).collect();
        let proofs: Vec<String> = duplicates
            .iter()
            .filter_map(|entry| entry.duplicate_id_proof.windows(2).find(|pair| is_drop(pair)))
            .map(|pair| pair.iter().map(describe_sample).collect::<Vec<_>>().join(", and then "))
            .collect();
        let finding = Severity::Critical.for_cluster(
            "duplicate-member-id",
            format!("{} servers run as the same member {id:x}", servers.len()),
            format!("{}. These values never decrease within one server: {}", described.join("; "), proofs.join("; ")),
            "If the data directory of a member was copied, stop the copy. Nothing else is needed. Otherwise these \
             servers were started with the same peer URL and token.",
        );
        findings.push(finding.about(id));
    }
}

fn describe_sample(sample: &StatusSample) -> String {
    let StatusSample { endpoint, raft_term, raft_index, revision } = sample;
    format!("{endpoint} returned term {raft_term}, raft index {raft_index}, revision {revision}")
}

fn describe_data(entry: &EndpointFacts) -> String {
    let revision = entry.revision.map_or_else(|| "unknown".to_owned(), |revision| revision.to_string());
    let in_use = entry.db_size_in_use.map_or_else(|| "unknown size".to_owned(), format_size);
    let hash = entry.hash_kv.as_ref();
    let hash = hash.map_or_else(String::new, |hash| format!(", hash {} at revision {}", hash.hash, hash.revision));
    format!("{}: revision {revision}, {in_use} in use{hash}", entry.label())
}

pub(super) fn check_cluster_ids(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let mut clusters = by_cluster(endpoints);
    clusters.remove(&None);
    if clusters.len() < 2 {
        return;
    }
    let evidence = clusters
        .iter()
        .map(|(id, members)| format!("cluster {}: {}", id.map_or_default(hex_id), join_endpoints(members)));
    let mut advice = steps![
        "If these are different clusters, give only the endpoints of one. If they should be one cluster, a member was \
         restored or started with another backup, other flags or another list of members: stop that member before \
         clients write to both."
    ];
    // The member list of the given endpoints has led to another cluster, and would do so again.
    let has_stray = clusters.values().any(|members| members.iter().all(|entry| !entry.given));
    for (id, members) in clusters.iter().filter(|(_, members)| !has_stray || members.iter().all(|entry| !entry.given)) {
        let urls: Vec<&str> = members.iter().map(|entry| entry.endpoint.as_str()).collect();
        advice.push(format!("Check the cluster {} separately:", id.map_or_default(hex_id)));
        advice.push(Command::own(&["diagnostic", "--endpoints", &urls.join(",")], &[Need::Login]));
    }
    findings.push(Severity::Critical.for_cluster(
        "cluster-id-mismatch",
        format!("the endpoints belong to {} clusters", clusters.len()),
        evidence.collect::<Vec<_>>().join("; "),
        advice,
    ));
}

pub(super) fn check_member_lists(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let members = known_members(endpoints);
    for reachable in by_cluster(endpoints).into_values() {
        let mut endpoints_by_list: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        // Members without a leader are skipped, because they receive no updates of the member list.
        for entry in reachable.into_iter().filter(|entry| !has_no_leader(entry)) {
            if let Some(list) = &entry.member_list {
                endpoints_by_list.entry(describe_list(list, &members)).or_default().push(&entry.endpoint);
            }
        }
        if endpoints_by_list.len() > 1 {
            let evidence = endpoints_by_list.iter().map(|(list, urls)| format!("{} list {list}", urls.join(", ")));
            findings.push(Severity::Critical.for_cluster(
                "member-list-mismatch",
                format!("the members return {} different member lists", endpoints_by_list.len()),
                evidence.collect::<Vec<_>>().join("; "),
                "While a member is added or removed, this ends within seconds. If it does not, a member does not get \
                 the changes: check the network between the members, and the log of the member with the old list.",
            ));
        }
    }
}

/// Returns a text with the name, the id, the peer URLs and the learner flag of each member in `list`. Equal member
/// lists have equal texts. The names come from `name_lookup`, because a new member publishes its name only after its
/// start.
fn describe_list(list: &MemberList, name_lookup: &BTreeMap<u64, &Member>) -> String {
    let describe_member = |member: &Member| {
        let name = name_lookup.get(&member.id).map_or_else(String::new, |known| known.label());
        let mut peer_urls = member.peer_urls.clone();
        peer_urls.sort();
        format!("{name} at {}{}", peer_urls.join(" "), if member.is_learner { ", learner" } else { "" })
    };
    let mut members: Vec<String> = list.members.iter().map(describe_member).collect();
    members.sort();
    members.join(", ")
}

pub(super) fn check_unstarted(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for member in known_members(endpoints).values() {
        let (name, peer_urls) = (member.label(), member.peer_urls.join(", "));
        // A new member can answer before the member list contains its client URLs.
        if member.is_unstarted() && !is_reachable(endpoints, member.id) {
            let finding = Severity::Critical.for_cluster(
                "member-unstarted",
                format!("member {name} is in the member list but has never started"),
                format!("it has no client URL, which a member publishes when it starts; peer URLs {peer_urls}"),
                "",
            );
            findings.push(finding.about(member.id));
        }
    }
}

/// Reports members that answer clients, while nothing listens at their peer URLs. They still reach the others, so the
/// cluster works until the members with right URLs fail.
///
/// A firewall can refuse connections too. So this counts only if another peer URL accepts one.
pub(super) fn check_peer_urls(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    if !endpoints.iter().any(|entry| entry.is_peer_listening == Some(true)) {
        return;
    }
    for entry in endpoints.iter().filter(|entry| entry.is_peer_listening == Some(false)) {
        findings.push(Severity::Critical.for_endpoint(
            "peer-url-unused",
            entry,
            format!("nothing listens at the peer URL of {}", entry.label()),
            format!("the member list has {}, which refuses connections", entry.peer_urls().join(", ")),
            "The other members can't connect to it. Run this diagnosis on its machine, as root and without flags. It \
             prints the command that corrects the list. If the list is right, check its --listen-peer-urls, and the \
             firewall.",
        ));
    }
}

/// Reports learners. Next to an even number of voters, a learner is half of a replacement, and its vote is missing.
///
/// A learner that runs is never critical, because scripts wait for a healthy cluster before they promote it.
pub(super) fn check_learners(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let members = known_members(endpoints);
    let (learners, voters): (Vec<&Member>, Vec<&Member>) = members.values().partition(|member| member.is_learner);
    let is_vote_missing = voters.len().is_multiple_of(2);
    for member in learners {
        let is_running = endpoints.iter().any(|entry| entry.reachable && entry.member_id == Some(member.id));
        let severity = match (is_vote_missing, is_running) {
            (false, _) => Severity::Info,
            (true, true) => Severity::Warning,
            (true, false) => Severity::Critical,
        };
        let finding = severity.for_cluster(
            "member-is-learner",
            format!("member {} is a learner and has no vote", member.label()),
            format!("isLearner is true; peer URLs {}", member.peer_urls.join(", ")),
            "",
        );
        findings.push(finding.about(member.id));
    }
}

pub(super) fn check_voter_count(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let members = known_members(endpoints);
    let voters = members.values().filter(|member| !member.is_learner).count();
    let is_working = by_cluster(endpoints).len() == 1 && endpoints.iter().any(has_quorum);
    // A learner has a finding of its own.
    if voters == 0 || voters < members.len() || !voters.is_multiple_of(2) || !is_working {
        return;
    }
    let (needed, spare) = (voters / 2 + 1, voters / 2 - 1);
    findings.push(Severity::Info.for_cluster(
        "even-voter-count",
        format!("the cluster has {voters} voting members"),
        format!("{needed} are needed for a majority, so {spare} can fail, as in a cluster of {}", voters - 1),
        "With one more member, one more can fail.",
    ));
}

/// The members that a cluster should have, and the flag with which the user has named them.
#[derive(Clone, Copy)]
pub(in crate::commands::diagnose) struct Expected<'a> {
    pub members: &'a [String],
    pub flag: &'a str,
}

/// Returns an error if the cluster has none of the expected members. In this case the list is probably wrong, and not
/// the cluster.
///
/// # Errors
/// [`Error::InvalidArgument`] if the cluster has none of the expected members.
pub(in crate::commands::diagnose) fn require_expected(
    endpoints: &[EndpointFacts],
    Expected { members: expected_members, flag }: Expected<'_>,
) -> Result<()> {
    let (expected, members) = (clean_items(expected_members), known_members(endpoints));
    let is_member = |item: &&str| members.values().any(|member| is_match(member, item));
    if expected.is_empty() || members.is_empty() || expected.iter().any(is_member) {
        return Ok(());
    }
    let (expected, members) = (expected.join(","), join_members(members.values()));
    Err(Error::invalid_argument(format!("{flag} {expected} matches no member; the members are {members}")))
}

/// Reports expected members that are missing, and members that are not expected.
pub(super) fn check_expected(
    endpoints: &[EndpointFacts],
    Expected { members: expected_members, flag }: Expected<'_>,
    findings: &mut Vec<Finding>,
) {
    let (expected, members) = (clean_items(expected_members), known_members(endpoints));
    if expected.is_empty() {
        return;
    }
    if members.is_empty() {
        if !findings.iter().any(|finding| finding.severity == Severity::Critical) {
            findings.push(Severity::Critical.for_cluster(
                "members-unknown",
                format!("the members can't be compared with {flag}"),
                "no endpoint returned the member list; a proxy and a learner never do",
                format!("Give the endpoints of all members ({ENDPOINTS}), and run this diagnosis again."),
            ));
        }
        return;
    }
    let is_missing = |item: &&str| !members.values().any(|member| is_match(member, item));
    for item in expected.iter().copied().filter(is_missing) {
        findings.push(Severity::Critical.for_cluster(
            "expected-member-missing",
            format!("{item} is expected, but it is not a member"),
            format!("members: {}", join_members(members.values())),
            format!("First check {flag}: it takes names, IPs and peer URLs."),
        ));
    }
    for member in members.values().filter(|member| !expected.iter().any(|item| is_match(member, item))) {
        let finding = Severity::Critical.for_cluster(
            "unexpected-member",
            format!("member {} is not expected", member.label()),
            format!("peer URLs {}; expected: {}", member.peer_urls.join(", "), expected.join(", ")),
            format!("First check {flag}: if this member belongs to the cluster, add it there."),
        );
        findings.push(finding.about(member.id));
    }
}

fn clean_items(expected_members: &[String]) -> Vec<&str> {
    expected_members.iter().map(|item| item.trim()).filter(|item| !item.is_empty()).collect()
}

/// Returns whether an item of the `--expect` option matches the member. The item must be its name or id, or
/// have the same host as one of its URLs. If the item contains a port, the port must match too.
fn is_match(member: &Member, name_url_or_host: &str) -> bool {
    let (host, port) = split_port(name_url_or_host);
    let is_same_host = |other: &str| match (host.parse::<IpAddr>(), other.parse::<IpAddr>()) {
        (Ok(address), Ok(other_address)) => address == other_address,
        _ => host.eq_ignore_ascii_case(other),
    };
    member.name == name_url_or_host
        || hex_id(member.id).eq_ignore_ascii_case(name_url_or_host)
        || member.peer_urls.iter().chain(&member.client_urls).any(|url| {
            let (url_host, url_port) = split_port(url);
            is_same_host(url_host) && (port.is_none() || port == url_port)
        })
}

fn split_port(url_or_host: &str) -> (&str, Option<&str>) {
    let address = url_or_host.split_once("://").map_or(url_or_host, |(_, address)| address);
    let address = address.split('/').next().unwrap_or(address);
    if let Some((host, port)) = address.strip_prefix('[').and_then(|inside| inside.split_once(']')) {
        return (host, port.strip_prefix(':'));
    }
    match address.rsplit_once(':') {
        // If the part before the last colon contains a colon, the text is an IPv6 address without brackets.
        Some((host, port)) if !host.contains(':') => (host, Some(port)),
        _ => (address, None),
    }
}

//! Checks that all members have equal keys, and reports if this could not be checked.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::{by_cluster, join_endpoints, known_members};
use crate::base::facts::{HashKv, Member};
use crate::base::hex::hex_id;
use crate::base::option::{COMMAND_TIMEOUT, ENDPOINTS, USER};
use crate::base::version::EtcdVersion;
use crate::commands::diagnose::{EndpointFacts, Finding, KeyGroup, MemberPosition, Severity};
use crate::snapshot::read::HashKvVariant;

/// Members that have equal results, by the description of the result.
type Groups<'a> = BTreeMap<String, Vec<&'a EndpointFacts>>;

/// Reports members with different keys, or else the reasons why keys could not be compared.
pub(super) fn compare_keys(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let clusters = members_by_cluster(endpoints);
    let mismatches: Vec<_> = clusters.iter().filter_map(|members| find_mismatch(members)).collect();
    for (subject, groups) in &mismatches {
        findings.push(Severity::Critical.for_cluster(
            "key-space-mismatch",
            "the members have different keys",
            format!("{subject}: {}", describe_groups(groups)),
            "",
        ));
    }
    if !mismatches.is_empty() || all_compared(endpoints) {
        return;
    }
    // Members that are down or deny access have their own findings, and the keys can be compared after their repair.
    let has_cause = findings.iter().any(|finding| finding.severity == Severity::Critical);
    if has_cause {
        return;
    }
    // Only the command `diagnostic` fails for these findings. They must not keep another command from a repair.
    let (evidence, advice) = explain_uncompared(endpoints);
    let is_denied = clusters.iter().any(|members| members.len() > 1 && members.iter().any(|entry| is_denied(entry)));
    findings.push(if is_denied {
        Severity::Warning.for_cluster(
            "key-space-denied",
            "the keys of the members were not compared, because this user lacks the role root",
            evidence,
            format!("The members may have different keys. Run this diagnosis as a user with the role root ({USER})."),
        )
    } else if are_compared(endpoints, |member| !member.is_learner) {
        let message = "the keys of a learner could not be compared with the other members";
        Severity::Warning.for_cluster("learner-not-compared", message, evidence, advice)
    } else {
        let message = "the keys of some members could not be compared with the other members";
        Severity::Warning.for_cluster("key-space-not-compared", message, evidence, advice)
    });
}

/// Returns whether members of one cluster were found to have different keys.
pub(super) fn differ(endpoints: &[EndpointFacts]) -> bool {
    members_by_cluster(endpoints).iter().any(|members| find_mismatch(members).is_some())
}

/// Returns whether the user may neither hash nor read the keys of a voter. A learner refuses even the password of root.
fn is_denied(entry: &EndpointFacts) -> bool {
    entry.lacks_rights && entry.is_learner != Some(true) && !matches!(entry.key_digest, Some(Ok(_)))
}

/// Returns true if the keys of all members were compared, whatever the result is. A single member needs no comparison.
pub(in crate::commands::diagnose) fn all_compared(endpoints: &[EndpointFacts]) -> bool {
    are_compared(endpoints, |member| !(member.is_learner && member.is_unstarted()))
}

/// Returns true if the keys of all members that `counts` accepts were compared.
fn are_compared(endpoints: &[EndpointFacts], counts: impl Fn(&Member) -> bool) -> bool {
    let (known, left_out): (BTreeMap<_, _>, BTreeMap<_, _>) =
        known_members(endpoints).into_iter().partition(|(_, member)| counts(member));
    let mut clusters = members_by_cluster(endpoints);
    for members in &mut clusters {
        members.retain(|entry| entry.member_id.is_none_or(|id| !left_out.contains_key(&id)));
    }
    let is_complete = |members: &Vec<&EndpointFacts>| {
        let is_compared = members.len() == 1
            || can_compare_hashes(members)
            || members.iter().all(|entry| matches!(entry.key_digest, Some(Ok(_))))
            || find_mismatch(members).is_some();
        is_compared && known.keys().all(|id| members.iter().any(|entry| entry.member_id == Some(*id)))
    };
    !known.is_empty() && clusters.iter().any(is_complete)
}

/// Returns true if the hashes of these members show whether their keys are equal.
pub(in crate::commands::diagnose) fn can_compare_hashes(members: &[&EndpointFacts]) -> bool {
    let usable = members.iter().map(|entry| {
        let hash = usable_hash(entry)?;
        Some((describe_hash(entry, hash), hash.hash))
    });
    let Some((methods, hashes)) = usable.collect::<Option<(BTreeSet<_>, BTreeSet<_>)>>() else { return false };
    methods.len() == 1 || hashes.len() == 1
}

/// Returns the hash of a member, unless it is for the revision of a compaction. The releases of etcd differ in what they
/// hash for this revision.
fn usable_hash(entry: &EndpointFacts) -> Option<&HashKv> {
    entry.hash_kv.as_ref().filter(|hash| hash.revision > hash.compact_revision)
}

/// Returns the members of each cluster that answer, without proxies.
fn members_by_cluster(endpoints: &[EndpointFacts]) -> Vec<Vec<&EndpointFacts>> {
    let mut clusters: Vec<_> = by_cluster(endpoints).into_values().collect();
    for members in &mut clusters {
        members.retain(|entry| !entry.is_proxy);
    }
    clusters
}

/// Returns what differs between the members of one cluster, and the groups of members that agree.
fn find_mismatch<'a>(members: &[&'a EndpointFacts]) -> Option<(String, Groups<'a>)> {
    let by_digest = group_by(members, |entry| {
        let keys = entry.key_digest.as_ref()?.as_ref().ok()?;
        Some(format!("{} keys with the digest {} at revision {}", keys.key_count, keys.digest, keys.revision))
    });
    if by_digest.len() > 1 {
        return Some(("keys that were read".to_owned(), by_digest));
    }
    // Different hashes mean different keys only if they were computed in the same way.
    let by_method = group_by(members, |entry| Some(describe_hash(entry, usable_hash(entry)?)));
    for (method, members) in by_method {
        let by_hash = group_by(&members, |entry| Some(entry.hash_kv.as_ref()?.hash.to_string()));
        if by_hash.len() > 1 {
            return Some((format!("hashes at {method}"), by_hash));
        }
    }
    let positions: Vec<MemberPosition> = members.iter().filter_map(|entry| entry.position).collect();
    let behind = positions.iter().find(|one| positions.iter().any(|other| one.contradicts(*other)))?;
    let by_revision = group_by(members, |entry| Some(format!("revision {}", entry.position?.revision)));
    Some((format!("the revisions differ after the same raft entries, up to {}", behind.applied_before), by_revision))
}

/// Groups members by a description. Members without one are left out.
fn group_by<'a>(members: &[&'a EndpointFacts], describe: impl Fn(&EndpointFacts) -> Option<String>) -> Groups<'a> {
    let mut groups = Groups::new();
    for entry in members {
        if let Some(description) = describe(entry) {
            groups.entry(description).or_default().push(entry);
        }
    }
    groups
}

fn describe_groups(groups: &Groups<'_>) -> String {
    let parts = groups.iter().map(|(result, members)| format!("{result}: {}", join_endpoints(members)));
    parts.collect::<Vec<_>>().join("; ")
}

/// Describes the revision, the compaction, the cluster and the method of a key hash. Two hashes can only be compared if
/// their descriptions are equal.
fn describe_hash(entry: &EndpointFacts, hash: &HashKv) -> String {
    let rule = entry.version.as_deref().and_then(EtcdVersion::parse).map(HashKvVariant::for_version);
    let method = match rule {
        Some(HashKvVariant::SkipsTombstone) => "hashed with the method of 3.4.34, 3.5.16 and later",
        Some(_) => "hashed with the method before 3.4.34 and 3.5.16",
        None => "of unknown version",
    };
    let cluster = entry.cluster_id.map_or_else(|| "unknown".to_owned(), hex_id);
    format!("revision {}, compacted at {}, cluster {cluster}, {method}", hash.revision, hash.compact_revision)
}

/// Returns the reasons why keys were not compared, and the advice.
fn explain_uncompared(endpoints: &[EndpointFacts]) -> (String, String) {
    let proxies: Vec<&EndpointFacts> = endpoints.iter().filter(|entry| entry.is_proxy).collect();
    let members = members_by_cluster(endpoints).concat();
    if !proxies.is_empty() && members.len() < known_members(endpoints).len().max(1) {
        return (
            format!("{}: etcd grpc-proxy hides the members behind it", join_endpoints(&proxies)),
            format!(
                "The cluster answers reads through the proxy, but single members may be down or have other keys. Give \
                 the address of a member ({ENDPOINTS})."
            ),
        );
    }
    let reasons = group_by(&members, |entry| match (&entry.key_digest, &entry.hash_kv) {
        (Some(Ok(_)), _) => None,
        (Some(Err(error)), _) => Some(error.clone()),
        (None, Some(hash)) => Some(describe_hash(entry, hash)),
        (None, None) => entry.error.clone().or_else(|| entry.hash_kv_error.clone()),
    });
    (
        if known_members(endpoints).is_empty() {
            "the members are unknown".to_owned()
        } else {
            describe_groups(&reasons)
        },
        format!(
            "Give the endpoints of all members, and run this again when no member lags behind. If authentication is \
             enabled, use a user with the role root ({USER}); a learner accepts only a client certificate with this \
             name. For a large database, increase {COMMAND_TIMEOUT}."
        ),
    )
}

/// Returns the group of members with the same keys as `entry`, if the members of its cluster differ.
pub(in crate::commands::diagnose) fn group_keys(
    endpoints: &[EndpointFacts],
    entry: &EndpointFacts,
) -> Option<KeyGroup> {
    let members = members_by_cluster(endpoints).into_iter().find(|members| members.contains(&entry))?;
    let (_, groups) = find_mismatch(&members)?;
    let group = groups.values().position(|group| group.contains(&entry))?;
    let mut others = members.iter().filter_map(|other| other.position);
    Some(KeyGroup { group, is_ahead: entry.position.is_some_and(|own| others.any(|other| other.contradicts(own))) })
}

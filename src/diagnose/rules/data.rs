//! Checks the data of each member: keys, raft log, alarms, database size and etcd version.

use std::collections::{BTreeMap, BTreeSet};

use super::{has_no_leader, join_names_and_endpoints, known_members, reachable_endpoints_by_cluster, steps};
use crate::diagnose::{EndpointFacts, Finding, Severity};
use crate::facts::{Alarm, HashKv};
use crate::hex::hex_id;
use crate::history::HashKvVariant;
use crate::schema::DEFAULT_QUOTA;
use crate::size::format_size;
use crate::version::EtcdVersion;

/// Minimum number of missing raft entries for which the diagnosis requests the status of a member again. Fewer missing
/// entries are normal, because the diagnosis itself adds some entries to the raft log.
pub(in crate::diagnose) const MIN_INDEX_LAG: u64 = 16;

/// Maximum number of raft entries that a member may lack without a warning, if its status was requested only once. The
/// members answer at slightly different times, and a busy cluster commits thousands of entries per second.
const MAX_INDEX_LAG: u64 = 1000;

/// The diagnosis warns if a member has more than this many raft entries that are committed but not yet applied. From
/// 5000 entries on, etcd rejects writes with the error "too many requests".
const MAX_APPLIED_LAG: u64 = 1000;

/// Percentage of the quota at which the diagnosis warns. If a database reaches its quota, the whole cluster rejects
/// writes.
const NEAR_QUOTA_PERCENT: i64 = 80;

/// Percentage of free space at which the diagnosis advises to defragment a database.
const MAX_FREE_PERCENT: i64 = 50;

/// Minimum free space in bytes for the advice to defragment a database. Less free space is soon used again, because
/// etcd grows its database file in steps of 16 MiB.
const MIN_WARNED_FREE_BYTES: i64 = 100 * 1024 * 1024;

/// Compares the key hashes of all members, to check that the members have equal keys.
///
/// Equal hashes always mean equal keys. Different hashes only mean different keys if the members calculated them for
/// the same revision, after the same compaction and with the same method. If hashes can't be compared, the rule reports
/// a warning.
pub(super) fn compare_key_hashes(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let reachable: Vec<&EndpointFacts> = reachable_endpoints_by_cluster(endpoints).into_values().flatten().collect();
    let started = known_members(endpoints).values().filter(|member| !member.has_never_started()).count();
    if reachable.is_empty() || reachable.len().max(started) < 2 {
        return;
    }
    let mut members_by_method: BTreeMap<String, BTreeMap<u32, Vec<&EndpointFacts>>> = BTreeMap::new();
    for entry in &reachable {
        if let Some(hash) = &entry.hash_kv {
            let members_by_hash = members_by_method.entry(describe_how_keys_were_hashed(entry, hash)).or_default();
            members_by_hash.entry(hash.hash).or_default().push(entry);
        }
    }
    for (method, members_by_hash) in members_by_method.iter().filter(|(_, members_by_hash)| members_by_hash.len() > 1) {
        let evidence =
            members_by_hash.iter().map(|(hash, members)| format!("{hash}: {}", join_names_and_endpoints(members)));
        findings.push(Severity::Critical.create_cluster_finding(
            "key-space-mismatch",
            "the members have different keys at the same revision",
            format!("hashes at {method}: {}", evidence.collect::<Vec<_>>().join("; ")),
            advice_for_different_keys(endpoints, members_by_hash),
        ));
    }
    let mut reasons: Vec<String> = Vec::new();
    // A missing hash is not reported for a member at which other requests failed too, because that member already has a
    // finding.
    for entry in endpoints.iter().filter(|entry| entry.hash_kv.is_none() && entry.reachable && entry.error.is_none()) {
        let reason = entry.hash_kv_error.as_deref().unwrap_or("no hash was requested");
        reasons.push(format!("{}: {reason}", entry.name_and_endpoint()));
    }
    let different_hashes: BTreeSet<u32> = members_by_method.values().flat_map(BTreeMap::keys).copied().collect();
    if members_by_method.len() > 1 && different_hashes.len() > 1 {
        reasons.extend(members_by_method.iter().map(|(method, members_by_hash)| {
            let members: Vec<&EndpointFacts> = members_by_hash.values().flatten().copied().collect();
            format!("{}: {method}", join_names_and_endpoints(&members))
        }));
    }
    if !reasons.is_empty() {
        findings.push(Severity::Warning.create_cluster_finding(
            "key-space-not-compared",
            "the keys of some members could not be compared with the other members",
            reasons.join("; "),
            "Run this again when all members have the same version, and when no compaction is running. If \
             authentication is enabled, use a user with the role root (--user). For a large database, increase \
             --command-timeout.",
        ));
    }
}

/// Describes the revision, the compaction, the cluster and the method of a key hash. Two hashes can only be compared if
/// their descriptions are equal.
fn describe_how_keys_were_hashed(entry: &EndpointFacts, hash: &HashKv) -> String {
    let rule = entry.version.as_deref().and_then(EtcdVersion::parse_version).map(HashKvVariant::select_hash_kv_variant);
    let method = match rule {
        Some(HashKvVariant::SkipsTombstone) => "hashed with the method of 3.4.34, 3.5.16 and later",
        Some(_) => "hashed with the method before 3.4.34 and 3.5.16",
        None => "of unknown version",
    };
    let cluster = entry.cluster_id.map_or_else(|| "unknown".to_owned(), hex_id);
    format!("revision {}, compacted at {}, cluster {cluster}, {method}", hash.revision, hash.compact_revision)
}

/// Returns steps to repair a cluster whose members have different keys. If a majority of all members has equal keys,
/// the steps replace a member with different keys. Without a majority, the operator must choose the correct data.
fn advice_for_different_keys(
    endpoints: &[EndpointFacts],
    members_by_hash: &BTreeMap<u32, Vec<&EndpointFacts>>,
) -> String {
    let members = known_members(endpoints);
    let member_count = members.len().max(members_by_hash.values().map(Vec::len).sum());
    let (right, wrong): (Vec<_>, Vec<_>) =
        members_by_hash.values().partition(|members| members.len() * 2 > member_count);
    let wrong: Vec<&EndpointFacts> = wrong.into_iter().flatten().copied().collect();
    if let (false, Some(id)) = (right.is_empty(), wrong.first().and_then(|entry| entry.member_id)) {
        return format!(
            "Most members agree, so {} is wrong. {}",
            join_names_and_endpoints(&wrong),
            steps::advice_for_replacing_member(endpoints, id, "To repair it,")
        );
    }
    let servers: Vec<&EndpointFacts> = endpoints.iter().filter(|entry| entry.reachable).collect();
    let steps = steps::steps_to_choose_and_restore_data(&servers, &steps::initial_cluster_value_of_voters(&members));
    format!("No majority agrees, so the correct data is unknown. {steps}")
}

/// Reports active alarms of a cluster. While an alarm is active, etcd rejects writes or all requests.
pub(super) fn check_alarms(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let members = known_members(endpoints);
    let alarms: BTreeSet<&Alarm> = endpoints.iter().flat_map(|entry| &entry.cluster_alarms).collect();
    for Alarm { member_id, name: alarm } in alarms {
        let member = members.get(member_id);
        let name = member
            .map_or_else(|| format!("{member_id:x}, which is not a member any more"), |member| member.name_and_id());
        let (finding_id, message, mut advice) = match alarm.as_str() {
            "NOSPACE" => (
                "alarm-nospace",
                format!("the database of member {name} reached its quota: the cluster rejects writes"),
                format!(
                    "{}\n  etcdctl alarm disarm\nIf the alarm comes back, the current values need the space: delete \
                     keys, or start every member with a larger --quota-backend-bytes.",
                    steps::steps_to_compact_and_defragment(endpoints)
                ),
            ),
            "CORRUPT" => (
                "alarm-corrupt",
                format!(
                    "the data of member {name} differs from the other members: the cluster rejects reads and writes"
                ),
                "If there is a finding key-space-mismatch, follow its advice first. When all members have the same \
                 keys, clear the alarm:\n  etcdctl alarm disarm"
                    .to_owned(),
            ),
            other => (
                "alarm-unknown",
                format!("member {name} has an alarm of the unknown type {other}"),
                "Read about this alarm in the documentation of your etcd version. When its cause is repaired, clear \
                 it:\n  etcdctl alarm disarm"
                    .to_owned(),
            ),
        };
        if member.is_none() && !members.is_empty() {
            advice = String::from(
                "The alarm is left over from a removed member, or from before a restore. Clear it:\n  etcdctl alarm \
                 disarm",
            );
        }
        let entry = endpoints.iter().find(|entry| entry.member_id == Some(*member_id));
        let size = entry.and_then(|entry| entry.db_size);
        let size = size.map_or_else(String::new, |size| format!("; its database has {}", format_size(size)));
        let evidence = format!("alarm {alarm} of member {member_id:x}{size}");
        let finding = Severity::Critical.create_cluster_finding(finding_id, message, evidence, advice);
        findings.push(Finding { endpoint: entry.map(|entry| entry.endpoint.clone()), ..finding });
    }
}

/// Reports members that lack entries of the raft log or apply them too slowly.
pub(super) fn check_for_lagging_members(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for members in reachable_endpoints_by_cluster(endpoints).values() {
        let newest = members.iter().filter_map(|entry| entry.raft_index).max().unwrap_or_default();
        for entry in members.iter().filter(|entry| !has_no_leader(entry)) {
            let Some(index) = entry.raft_index else { continue };
            let lag = newest.saturating_sub(index);
            let (is_lagging, later) = match entry.raft_index_later {
                Some(later) => (later < newest, format!(", and {later} when asked again")),
                None => (lag > MAX_INDEX_LAG, format!("; limit {MAX_INDEX_LAG} entries")),
            };
            if lag >= MIN_INDEX_LAG && is_lagging {
                findings.push(Severity::Warning.create_endpoint_finding(
                    "raft-index-lagging",
                    entry,
                    format!("{} lags behind the others", entry.name_and_endpoint()),
                    format!("raft index {index}, while another member had {newest}: {lag} entries{later}"),
                    "If this does not end, check the network between the members, and the disk and the log of this \
                     member.",
                ));
            }
            let applied = entry.raft_applied_index.unwrap_or(index);
            let unapplied = index.saturating_sub(applied);
            if unapplied > MAX_APPLIED_LAG {
                findings.push(Severity::Warning.create_endpoint_finding(
                    "applied-index-lagging",
                    entry,
                    format!("{} applies committed entries slowly", entry.name_and_endpoint()),
                    format!("raft index {index}, applied {applied}: {unapplied} entries; limit {MAX_APPLIED_LAG}"),
                    "Check its disk (etcd_disk_backend_commit_duration_seconds) and CPU, and look for expensive \
                     requests.",
                ));
            }
        }
    }
}

/// Reports databases that are near their quota, or contain much free space.
pub(super) fn check_quota_and_fragmentation(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for entry in endpoints.iter().filter(|entry| entry.reachable) {
        let Some(size) = entry.db_size else { continue };
        findings.extend(check_database_quota(endpoints, entry, size));
        let free = size.saturating_sub(entry.db_size_in_use.unwrap_or(size));
        let percent = percent_of(free, size);
        if free >= MIN_WARNED_FREE_BYTES && percent >= MAX_FREE_PERCENT {
            findings.push(Severity::Warning.create_endpoint_finding(
                "database-fragmented",
                entry,
                format!("much of the database of {} is free space", entry.name_and_endpoint()),
                format!(
                    "{} of {} are free, {percent} %; limits {MAX_FREE_PERCENT} % and {}",
                    format_size(free),
                    format_size(size),
                    format_size(MIN_WARNED_FREE_BYTES)
                ),
                format!(
                    "Defragment the database. The member does not answer during this time, so do one member after the \
                     other, and the leader last:\n  {}",
                    steps::command_to_defragment(&entry.endpoint)
                ),
            ));
        }
    }
}

fn check_database_quota(endpoints: &[EndpointFacts], entry: &EndpointFacts, database_bytes: i64) -> Option<Finding> {
    // Servers before etcd 3.6 don't report their quota, so the default quota is assumed. A negative quota means that
    // the size is not limited.
    let reported_quota = entry.db_size_quota.filter(|quota| *quota != 0);
    let quota = reported_quota.unwrap_or(DEFAULT_QUOTA);
    let percent = percent_of(database_bytes, quota);
    // If the server reports no quota and its database exceeds the default quota, a larger quota must be configured. Its
    // value is unknown, so there is no warning.
    if percent < NEAR_QUOTA_PERCENT || (reported_quota.is_none() && database_bytes > DEFAULT_QUOTA) {
        return None;
    }
    let (quota_name, note) = match reported_quota {
        Some(_) => ("its quota", ""),
        None => ("the default quota", "; this server does not report its quota, another one may be set"),
    };
    Some(Severity::Warning.create_endpoint_finding(
        "database-near-quota",
        entry,
        format!("the database of {} is near {quota_name}", entry.name_and_endpoint()),
        format!(
            "{} of {}, {percent} %; limit {NEAR_QUOTA_PERCENT} %{note}",
            format_size(database_bytes),
            format_size(quota)
        ),
        format!(
            "{}\nIf this is not enough, delete keys, or start every member with a larger --quota-backend-bytes.",
            steps::steps_to_compact_and_defragment(endpoints)
        ),
    ))
}

/// Returns `part` as a percentage of `whole`. Returns 0 if `whole` is 0 or negative.
fn percent_of(part: i64, whole: i64) -> i64 {
    if whole <= 0 { 0 } else { i64::try_from(i128::from(part) * 100 / i128::from(whole)).unwrap_or(i64::MAX) }
}

/// Warns about different etcd versions in one cluster, and about versions that can lose data.
pub(super) fn check_for_mixed_or_buggy_versions(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let mut members_by_version: BTreeMap<&str, Vec<&EndpointFacts>> = BTreeMap::new();
    for entry in endpoints.iter().filter(|entry| entry.reachable) {
        if let Some(version) = entry.version.as_deref().filter(|version| !version.is_empty()) {
            members_by_version.entry(version).or_default().push(entry);
        }
    }
    let describe = |is_included: fn(&str) -> bool| {
        let included = members_by_version.iter().filter(|(version, _)| is_included(version));
        included.map(|(version, members)| format!("{version}: {}", join_names_and_endpoints(members))).collect()
    };
    if members_by_version.len() > 1 {
        let minor_version =
            |version: &&str| EtcdVersion::parse_version(version).map(|version| (version.major, version.minor));
        let minor_versions: BTreeSet<_> = members_by_version.keys().map(minor_version).collect();
        let all: Vec<String> = describe(|_| true);
        let severity = if minor_versions.len() > 1 { Severity::Warning } else { Severity::Info };
        findings.push(severity.create_cluster_finding(
            "mixed-versions",
            format!("the members run {} different versions", members_by_version.len()),
            all.join("; "),
            "Different versions are meant only for the time of an upgrade: upgrade all members, one after the other, \
             to the newest release of the highest minor version here. Before members of 3.5 are upgraded to 3.6, all \
             of them must run 3.5.26 or later. Otherwise, removed members can come back and stop the cluster.",
        ));
    }
    let affected = describe(|version| EtcdVersion::parse_version(version).is_some_and(EtcdVersion::has_data_loss_bug));
    if !affected.is_empty() {
        findings.push(Severity::Warning.create_cluster_finding(
            "version-loses-data",
            "etcd 3.5.0 to 3.5.2 can lose data, or members can get different data, if a server is killed",
            affected.join("; "),
            "Upgrade to the newest 3.5 release. Run this diagnosis before and after the upgrade to compare the keys of \
             the members.",
        ));
    }
}

//! Checks the data of each member: raft log, alarms, database size and etcd version.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::{by_cluster, has_no_leader, join_endpoints, known_members};
use super::keys;
use crate::base::advice::{Command, Need, Steps, steps};
use crate::base::facts::Alarm;
use crate::base::option::ENDPOINTS;
use crate::base::size::format_size;
use crate::base::version::EtcdVersion;
use crate::commands::diagnose::{EndpointFacts, Finding, Severity};
use crate::snapshot::schema::DEFAULT_QUOTA;

const CORRUPT: &str = "CORRUPT";

/// Minimum number of missing raft entries for which the diagnosis requests the status of a member again. Fewer missing
/// entries are normal, because the diagnosis itself adds some entries to the raft log.
pub(in crate::commands::diagnose) const MIN_INDEX_LAG: u64 = 16;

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

/// Reports active alarms of a cluster. While an alarm is active, etcd rejects writes or all requests.
pub(super) fn check_alarms(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let members = known_members(endpoints);
    let alarms: BTreeSet<&Alarm> = endpoints.iter().flat_map(|entry| &entry.cluster_alarms).collect();
    let is_corrupt = alarms.iter().any(|alarm| alarm.name == CORRUPT);
    let disarm = |first: &str| advise_disarming(endpoints, first, is_corrupt);
    for Alarm { member_id, name: alarm } in alarms {
        let member = members.get(member_id);
        let is_left_over = member.is_none() && !members.is_empty();
        let name = match member {
            Some(member) => member.label(),
            None if is_left_over => format!("{member_id:x} (not a member any more)"),
            None => format!("{member_id:x}"),
        };
        let left_over = || disarm("The alarm is left over from a removed member, or from before a restore.");
        let (finding_id, message, advice) = match alarm.as_str() {
            // etcd 3.4 and 3.5 give the alarm of the periodic check the id 0, so an unknown id proves no removal.
            CORRUPT => (
                "alarm-corrupt",
                format!(
                    "etcd has found that {} differs from the other members: the cluster rejects reads and writes",
                    member.map_or_else(|| "the data of a member".into(), |_| format!("the data of member {name}"))
                ),
                disarm(""),
            ),
            "NOSPACE" => (
                "alarm-nospace",
                format!("the database of member {name} reached its quota: the cluster rejects writes"),
                if is_left_over {
                    left_over()
                } else {
                    steps![
                        shrink_steps(endpoints, needs_compaction(endpoints)),
                        "If that frees too little, defrag names the largest prefixes: delete keys, or raise \
                         --quota-backend-bytes. --auto-compaction-retention keeps old versions from piling up again."
                    ]
                },
            ),
            other => (
                "alarm-unknown",
                format!("member {name} has an alarm of the unknown type {other}"),
                if is_left_over {
                    left_over()
                } else {
                    disarm("Read about this alarm in the documentation of your etcd version, and repair its cause.")
                },
            ),
        };
        let entry = endpoints.iter().find(|entry| entry.member_id == Some(*member_id));
        let size = entry.and_then(|entry| entry.db_size);
        let size = size.map_or_else(String::new, |size| format!("; its database has {}", format_size(size)));
        let evidence = format!("alarm {alarm} of member {member_id:x}{size}");
        let finding = Severity::Critical.for_cluster(finding_id, message, evidence, advice);
        findings.push(Finding { endpoint: entry.map(|entry| entry.endpoint.clone()), ..finding });
    }
}

/// Returns the advice to clear an alarm, after the sentence `first`.
///
/// `etcdctl alarm disarm` clears all alarms at once. Without `CORRUPT`, members with different keys would serve them.
fn advise_disarming(endpoints: &[EndpointFacts], first: &str, is_corrupt: bool) -> Steps {
    let after_first = |text: &str| format!("{first} {text}").trim_start().to_owned();
    let text = if !is_corrupt {
        "Clear the alarm:"
    } else if keys::differ(endpoints) {
        return steps![after_first(
            "Clear no alarm yet, because the members have different keys. Follow the advice for key-space-mismatch \
             first, and then run this diagnosis again."
        )];
    } else if keys::all_compared(endpoints) {
        "All members have the same keys now. Clear the alarm:"
    } else {
        return steps![after_first(
            "Clear no alarm yet, because the keys of some members could not be compared. Run this diagnosis again when \
             all members answer, as a user with the role root. If a member accepts only local clients, compare its \
             data directory with another member by 'dcos-etcdctl diff'. Only if all have the same keys, clear the \
             alarm with 'etcdctl alarm disarm'."
        )];
    };
    steps![after_first(text), Command::etcdctl(&["alarm", "disarm"])]
}

/// Reports members that lack entries of the raft log or apply them too slowly.
pub(super) fn check_lag(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for members in by_cluster(endpoints).values() {
        let newest = members.iter().filter_map(|entry| entry.raft_index).max().unwrap_or_default();
        for entry in members.iter().filter(|entry| !has_no_leader(entry) && !entry.is_proxy) {
            let Some(index) = entry.raft_index else { continue };
            let lag = newest.saturating_sub(index);
            let (is_lagging, later) = match entry.raft_index_later {
                Some(later) => (later < newest, format!(", and {later} when asked again")),
                None => (lag > MAX_INDEX_LAG, format!("; limit {MAX_INDEX_LAG} entries")),
            };
            if lag >= MIN_INDEX_LAG && is_lagging {
                findings.push(Severity::Warning.for_endpoint(
                    "raft-index-lagging",
                    entry,
                    format!("{} lags behind the others", entry.label()),
                    format!("raft index {index}, while another member had {newest}: {lag} entries{later}"),
                    "If this does not end, check the network between the members, and the disk and the log of this \
                     member.",
                ));
            }
            let applied = entry.raft_applied_index.unwrap_or(index);
            let unapplied = index.saturating_sub(applied);
            if unapplied > MAX_APPLIED_LAG {
                findings.push(Severity::Warning.for_endpoint(
                    "applied-index-lagging",
                    entry,
                    format!("{} applies committed entries slowly", entry.label()),
                    format!("raft index {index}, applied {applied}: {unapplied} entries; limit {MAX_APPLIED_LAG}"),
                    "Check its disk (etcd_disk_backend_commit_duration_seconds) and CPU, and look for expensive \
                     requests.",
                ));
            }
        }
    }
}

/// Reports databases that are near their quota.
pub(super) fn check_quota(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let reachable = endpoints.iter().filter(|entry| entry.reachable);
    findings.extend(reachable.filter_map(|entry| quota_finding(endpoints, entry, entry.db_size?)));
}

/// Reports databases that contain much free space.
pub(super) fn check_fragmentation(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for entry in endpoints.iter().filter(|entry| entry.reachable) {
        let Some(size) = entry.db_size else { continue };
        let free = size.saturating_sub(entry.db_size_in_use.unwrap_or(size));
        let percent = percent_of(free, size);
        // The size at a proxy is that of any member.
        if !entry.is_proxy && free >= MIN_WARNED_FREE_BYTES && percent >= MAX_FREE_PERCENT {
            findings.push(Severity::Warning.for_endpoint(
                "database-fragmented",
                entry,
                format!("much of the database of {} is free space", entry.label()),
                format!(
                    "{} of {} are free, {percent} %; limits {MAX_FREE_PERCENT} % and {}",
                    format_size(free),
                    format_size(size),
                    format_size(MIN_WARNED_FREE_BYTES)
                ),
                shrink_steps(endpoints, false),
            ));
        }
    }
}

fn quota_finding(endpoints: &[EndpointFacts], entry: &EndpointFacts, database_bytes: i64) -> Option<Finding> {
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
    // etcd raises its alarm only with the next write, which fails.
    let (severity, state) = if reported_quota.is_some() && percent >= 100 {
        (Severity::Critical, "at")
    } else {
        (Severity::Warning, "near")
    };
    Some(severity.for_endpoint(
        "database-near-quota",
        entry,
        format!("the database of {} is {state} {quota_name}", entry.label()),
        format!(
            "{} of {}, {percent} %; limit {NEAR_QUOTA_PERCENT} %{note}",
            format_size(database_bytes),
            format_size(quota)
        ),
        steps![
            shrink_steps(endpoints, needs_compaction(endpoints)),
            "If this is not enough, delete keys, or start every member with a larger --quota-backend-bytes."
        ],
    ))
}

fn is_full(endpoints: &[EndpointFacts]) -> bool {
    endpoints.iter().flat_map(|entry| &entry.cluster_alarms).any(|alarm| alarm.name == "NOSPACE")
}

/// Returns whether a database would still be near its quota without its free pages.
fn needs_compaction(endpoints: &[EndpointFacts]) -> bool {
    let known_quota = |entry: &EndpointFacts| entry.db_size_quota.filter(|quota| *quota != 0);
    // The members usually have the same quota, and the largest database of a full cluster has about that size.
    let largest = endpoints.iter().filter_map(|entry| entry.db_size).max().filter(|_| is_full(endpoints));
    let assumed = endpoints.iter().find_map(known_quota).or(largest).unwrap_or(DEFAULT_QUOTA);
    endpoints.iter().any(|entry| {
        let used = entry.db_size_in_use.or(entry.db_size).unwrap_or(0);
        percent_of(used, known_quota(entry).unwrap_or(assumed)) >= NEAR_QUOTA_PERCENT
    })
}

/// Returns steps that free space in the databases of a cluster. Current values are not deleted.
fn shrink_steps(endpoints: &[EndpointFacts], compacts: bool) -> Steps {
    if known_members(endpoints).is_empty() && endpoints.iter().any(|entry| entry.is_proxy) {
        return format!(
            "A proxy can't defragment all members. Run this diagnosis with the address of a member ({ENDPOINTS}), and \
             free space as it advises."
        )
        .into();
    }
    let mut versions = endpoints.iter().filter_map(|entry| EtcdVersion::parse(entry.version.as_deref()?));
    let upgrade = "First upgrade to etcd 3.5.6 or newer, because a defragmentation can corrupt older 3.5 releases. ";
    let repair = "First repair each member that does not answer, or remove it if that takes long. ";
    let (what, arguments) = if compacts {
        (
            "Take a backup. Then discard the history of all keys for good, and free its space",
            &["defrag", "--compact"][..],
        )
    } else {
        ("Free the space", &["defrag"][..])
    };
    steps![
        if is_full(endpoints) || endpoints.iter().all(|entry| entry.reachable) { "" } else { repair },
        if versions.any(EtcdVersion::has_defrag_bug) { upgrade } else { "" },
        format!("{what}. Each member pauses in turn. This changes nothing until you confirm its plan:"),
        Command::own(arguments, &[Need::Cluster])
    ]
}

/// Returns `part` as a percentage of `whole`. Returns 0 if `whole` is 0 or negative.
fn percent_of(part: i64, whole: i64) -> i64 {
    if whole <= 0 { 0 } else { i64::try_from(i128::from(part) * 100 / i128::from(whole)).unwrap_or(i64::MAX) }
}

/// Warns about different etcd versions in one cluster, and about versions that can lose data.
pub(super) fn check_versions(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    let mut members_by_version: BTreeMap<&str, Vec<&EndpointFacts>> = BTreeMap::new();
    for entry in endpoints.iter().filter(|entry| entry.reachable) {
        if let Some(version) = entry.version.as_deref().filter(|version| !version.is_empty()) {
            members_by_version.entry(version).or_default().push(entry);
        }
    }
    let describe = |is_included: fn(&str) -> bool| {
        let included = members_by_version.iter().filter(|(version, _)| is_included(version));
        included.map(|(version, members)| format!("{version}: {}", join_endpoints(members))).collect()
    };
    if members_by_version.len() > 1 {
        let minor_version = |version: &&str| EtcdVersion::parse(version).map(|version| (version.major, version.minor));
        let minor_versions: BTreeSet<_> = members_by_version.keys().map(minor_version).collect();
        let all: Vec<String> = describe(|_| true);
        let severity = if minor_versions.len() > 1 { Severity::Warning } else { Severity::Info };
        findings.push(severity.for_cluster(
            "mixed-versions",
            format!("the members run {} different versions", members_by_version.len()),
            all.join("; "),
            "Different versions are meant only for the time of an upgrade: upgrade all members, one after the other, \
             to the newest release of the highest minor version here. Before members of 3.5 are upgraded to 3.6, all \
             of them must run 3.5.26 or later. Otherwise, removed members can come back and stop the cluster.",
        ));
    }
    let affected = describe(|version| EtcdVersion::parse(version).is_some_and(EtcdVersion::has_data_loss_bug));
    if !affected.is_empty() {
        findings.push(Severity::Warning.for_cluster(
            "version-loses-data",
            "etcd 3.5.0 to 3.5.2 can lose data, or members can get different data, if a server is killed",
            affected.join("; "),
            "Upgrade to the newest 3.5 release. Run this diagnosis before and after the upgrade to compare the keys of \
             the members.",
        ));
    }
}

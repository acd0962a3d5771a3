//! Checks that each cluster has a quorum, and that every member is reachable, grants access, has a leader, answers
//! reads and applies writes.

use super::answers::{by_cluster, has_no_leader, has_quorum, is_reachable, join_endpoints, known_members};
use crate::base::facts::Member;
use crate::base::option::{CACERT, CERT, COMMAND_TIMEOUT, ENDPOINTS, KEY, USER};
use crate::commands::diagnose::{EndpointFacts, Finding, Severity, TestReadResult};

pub(super) fn check_quorum(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for reachable in by_cluster(endpoints).values() {
        let mut voters = known_members(reachable.iter().copied());
        voters.retain(|_, member| !member.is_learner);
        let is_voter = |entry: &&&EndpointFacts| entry.member_id.is_some_and(|id| voters.contains_key(&id));
        let answering: Vec<String> = reachable.iter().filter(is_voter).map(|entry| entry.label()).collect();
        let (answering_count, voter_count, needed) = (answering.len(), voters.len(), voters.len() / 2 + 1);
        if reachable.iter().any(|entry| has_quorum(entry)) || voters.is_empty() || answering_count >= needed {
            continue;
        }
        let answering = if answering.is_empty() { "none".to_owned() } else { answering.join(", ") };
        let mut errors: Vec<String> = endpoints
            .iter()
            .filter(|entry| !entry.reachable)
            .map(|entry| format!("; down: {}: {}", entry.label(), entry.error.as_deref().unwrap_or("no answer")))
            .collect();
        errors.sort();
        findings.push(Severity::Critical.for_cluster(
            "quorum-lost",
            format!("quorum lost: {answering_count} of {voter_count} voting members answer, and {needed} are needed"),
            format!("up: {answering}{}", errors.concat()),
            "",
        ));
    }
}

/// Reports that no answer shows a working cluster, unless a critical finding explains this already.
///
/// Only a linearizable read shows a quorum. A learner answers none, and keeps naming a leader that is gone.
pub(super) fn check_quorum_proof(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    if endpoints.iter().any(has_quorum) || findings.iter().any(|finding| finding.severity == Severity::Critical) {
        return;
    }
    let describe = |entry: &EndpointFacts| {
        let reason = entry.error.as_deref().unwrap_or("a learner can't show whether the voting members run");
        format!("{}: {reason}", entry.label())
    };
    findings.push(Severity::Critical.for_cluster(
        "quorum-unknown",
        "no voting member answered a read, so the cluster may be down",
        endpoints.iter().map(describe).collect::<Vec<_>>().join("; "),
        format!("Give the endpoints of all members ({ENDPOINTS}), and run this diagnosis again."),
    ));
}

pub(super) fn check_leader(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for reachable in by_cluster(endpoints).values() {
        let without_leader: Vec<String> = reachable
            .iter()
            .filter(|entry| has_no_leader(entry))
            .map(|entry| format!("{} in term {}", entry.label(), entry.raft_term.unwrap_or_default()))
            .collect();
        if !without_leader.is_empty() {
            findings.push(Severity::Critical.for_cluster(
                "no-leader",
                format!("{} of {} members that answer have no leader", without_leader.len(), reachable.len()),
                without_leader.join("; "),
                "An election may be in progress: run this diagnosis again in a few seconds. If there is still no \
                 leader, check that all members can reach each other's peer URLs.",
            ));
        }
    }
}

/// Maximum time that a read of one key should take, in seconds. etcd logs requests that take more than 0.1 s as slow.
/// The maximum is five times higher, because the measured time includes the network delay.
const SLOW_READ_SECONDS: f64 = 0.5;

pub(super) fn check_access(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    if !endpoints.iter().any(|entry| entry.reachable || entry.denied) {
        let error =
            |entry: &EndpointFacts| format!("{}: {}", entry.endpoint, entry.error.as_deref().unwrap_or("no answer"));
        findings.push(Severity::Critical.for_cluster(
            "cluster-unreachable",
            "no endpoint answered",
            endpoints.iter().map(error).collect::<Vec<_>>().join("; "),
            format!("Check the addresses ({ENDPOINTS}) and the certificates ({CACERT}, {CERT}, {KEY})."),
        ));
        return;
    }
    let has_member_list = endpoints.iter().any(|entry| entry.member_list.is_some());
    for entry in endpoints {
        let error = entry.error.clone().unwrap_or_default();
        if entry.denied {
            let remedy = entry.tls_remedy.clone().unwrap_or_else(|| format!("give a user with the role root ({USER})"));
            findings.push(Severity::Critical.for_endpoint(
                "access-denied",
                entry,
                format!("{} denies access", entry.label()),
                error,
                format!("This endpoint could not be checked: {remedy}."),
            ));
        } else if !entry.reachable {
            findings.push(unreachable_finding(endpoints, entry, &error));
        } else if (!error.is_empty() || !(has_member_list || entry.is_proxy))
            && read_failure(voter_read(entry)).is_none()
            && entry.overdue_requests.is_empty()
        {
            // Failed requests are reported here only if the linearizable read did not fail, because a missing leader
            // explains both failures.
            let (evidence, advice) = if error.is_empty() {
                (
                    "a learner does not return the member list".to_owned(),
                    "Give the endpoints of all members.".to_owned(),
                )
            } else {
                (
                    error,
                    format!(
                        "If authentication is enabled, use a user with the role root ({USER}). Otherwise, run this \
                         diagnosis again."
                    ),
                )
            };
            findings.push(Severity::Warning.for_endpoint(
                "facts-incomplete",
                entry,
                format!("{} did not answer all requests, so some checks are missing", entry.label()),
                evidence,
                advice,
            ));
        }
    }
    // A member can be unreachable although all endpoints answer. This happens if a different member answers at its
    // client URLs.
    for member in known_members(endpoints).values() {
        if !member.is_unstarted() && !endpoints.iter().any(|entry| entry.member_id == Some(member.id)) {
            findings.push(unasked_finding(endpoints, member).about(member.id));
        }
    }
}

fn unasked_finding(endpoints: &[EndpointFacts], member: &Member) -> Finding {
    let urls = member.client_urls.join(", ");
    if endpoints.iter().any(|entry| has_quorum(entry) && entry.private_peers.contains(&member.id)) {
        return Severity::Warning.for_cluster(
            "member-private",
            format!("member {} runs, but was not checked", member.label()),
            format!("its peer port is open, and it advertises only {urls} to clients"),
            format!("Give the address of each member ({ENDPOINTS}), or run this diagnosis on its machine too."),
        );
    }
    Severity::Critical.for_cluster(
        "member-unreachable",
        format!("member {} can't be reached", member.label()),
        format!("no client URL reaches it: {urls}"),
        "Check that it runs, and set its --advertise-client-urls to addresses that other machines can reach. localhost \
         is not such an address.",
    )
}

fn unreachable_finding(endpoints: &[EndpointFacts], entry: &EndpointFacts, error: &str) -> Finding {
    let (severity, advice) = match entry.member_id {
        Some(id) if !is_reachable(endpoints, id) => {
            let members = known_members(endpoints);
            let name = members.get(&id).map_or_else(|| entry.label(), |member| member.label());
            let (message, evidence) =
                (format!("member {name} can't be reached"), format!("{}: {error}", entry.endpoint));
            if entry.is_unresolved {
                let message = format!("the name of member {name} does not resolve here, so its health is unknown");
                let advice = format!(
                    "This machine is outside of the network of the members. Give the published port of every member \
                     ({ENDPOINTS}), or run this diagnosis in their network."
                );
                return Severity::Critical.for_endpoint("name-unresolved", entry, message, evidence, advice);
            }
            return Severity::Critical.for_endpoint("member-unreachable", entry, message, evidence, "");
        }
        Some(_) => (Severity::Warning, "The member answers at another URL. Remove this endpoint or repair it."),
        None => (Severity::Critical, "Check the address. No known member has this client URL."),
    };
    let message = format!("endpoint {} can't be reached", entry.endpoint);
    severity.for_endpoint("endpoint-unreachable", entry, message, error, advice)
}

pub(super) fn check_failed_reads(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for entry in endpoints.iter().filter(|entry| entry.reachable && !entry.denied) {
        let label = entry.label();
        let linearizable = voter_read(entry);
        // A failed linearizable read is not reported if its cause is known: the member can't read its own data, or it
        // has no leader.
        if let Some(evidence) = read_failure(entry.serializable.as_ref()) {
            findings.push(Severity::Critical.for_endpoint(
                "serializable-read-failed",
                entry,
                format!("{label} does not answer a read of its own data"),
                evidence,
                "A member does not answer reads while its database is defragmented: wait until this ends. Otherwise, \
                 check its log and its disk. If it stops, this diagnosis shows how to replace it.",
            ));
        } else if let Some(evidence) = read_failure(linearizable).filter(|_| !has_no_leader(entry)) {
            findings.push(Severity::Critical.for_endpoint(
                "linearizable-read-failed",
                entry,
                format!("{label} does not answer a linearizable read"),
                evidence,
                if entry.is_proxy {
                    format!(
                        "This endpoint is etcd grpc-proxy. The cluster behind it is down, or the proxy can't reach \
                         it. Run this diagnosis with the addresses of the members ({ENDPOINTS})."
                    )
                } else if entry.member_list.as_ref().is_some_and(|list| list.members.len() == 1) {
                    "This is the only member, so its disk may have stalled: check the disk, its latency \
                     (etcd_disk_wal_fsync_duration_seconds), and the log of etcd."
                        .to_owned()
                } else {
                    "This read needs a leader and a majority of the members. If they all run, check the network between \
                     the members, their disks (etcd_disk_wal_fsync_duration_seconds), and the log of this member."
                        .to_owned()
                },
            ));
        }
    }
}

/// Reports members that answer reads, but let other requests time out.
///
/// etcd skips each raft entry whose index its database already has. So after the loss of a WAL it applies no write.
pub(super) fn check_timeouts(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for reachable in by_cluster(endpoints).values() {
        let stuck: Vec<_> = reachable.iter().copied().filter(|entry| !entry.overdue_requests.is_empty()).collect();
        if stuck.is_empty() {
            continue;
        }
        let describe = |entry: &&EndpointFacts| {
            let (names, error) = (entry.overdue_requests.join(" and "), entry.error.as_deref().unwrap_or_default());
            format!("{}: {names} timed out twice ({error})", entry.label())
        };
        let is_write_stuck = stuck.iter().any(|entry| entry.is_write_stuck());
        let problem = if is_write_stuck { "no write is applied in time" } else { "other requests time out" };
        findings.push(Severity::Critical.for_cluster(
            "requests-time-out",
            format!("reads work, but {problem} on {}", join_endpoints(&stuck)),
            stuck.iter().map(describe).collect::<Vec<_>>().join("; "),
            format!(
                "Check the log, the load and the disk latency (etcd_disk_wal_fsync_duration_seconds) of each of these \
                 members. To see if a member is only slow, use a longer {COMMAND_TIMEOUT}."
            ),
        ));
    }
}

pub(super) fn check_slow_reads(endpoints: &[EndpointFacts], findings: &mut Vec<Finding>) {
    for entry in endpoints.iter().filter(|entry| entry.reachable && !entry.denied) {
        let label = entry.label();
        let linearizable = voter_read(entry);
        let reads = [("linearizable", linearizable), ("serializable", entry.serializable.as_ref())];
        let slow_reads: Vec<String> = reads
            .into_iter()
            .filter_map(|(kind, read)| Some((kind, read.filter(|read| read.healthy)?.took_seconds)))
            .filter(|(_, seconds)| *seconds >= SLOW_READ_SECONDS)
            .map(|(kind, seconds)| format!("{kind} read of one key: {seconds:.3} s"))
            .collect();
        if !slow_reads.is_empty() {
            findings.push(Severity::Warning.for_endpoint(
                "slow-read",
                entry,
                format!("{label} answers slowly"),
                format!("{}, limit {SLOW_READ_SECONDS} s", slow_reads.join("; ")),
                "Check the disk latency (etcd_disk_wal_fsync_duration_seconds), the network delay between the members, \
                 and the CPU load of this machine.",
            ));
        }
    }
}

/// Returns the result of the linearizable read. A learner never answers such a read, so its result is left out.
fn voter_read(entry: &EndpointFacts) -> Option<&TestReadResult> {
    entry.linearizable.as_ref().filter(|_| entry.is_learner != Some(true))
}

fn read_failure(read: Option<&TestReadResult>) -> Option<String> {
    let failed = read.filter(|read| !read.healthy)?;
    Some(failed.error.clone().unwrap_or_else(|| "no reason given".to_owned()))
}

//! Creates the commands of `recover` for advice that restores the whole cluster, and chooses the member whose data is
//! used.
//!
//! Members that start without data form an empty cluster with the old id. Its raft index and its revision can be higher
//! than those of the only member with the real data. So these numbers alone never choose a member.
//!
//! The commands lack `--yes`, so they change nothing when they are pasted.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::known_members;
use super::membership::split_port;
use super::steps::shell_safe;
use crate::base::advice::{Command, Need, Steps, steps};
use crate::base::facts::Member;
use crate::commands::diagnose::EndpointFacts;

const PLAN_NOTE: &str = "'recover' needs SSH to all members, and only prints its plan until you add --yes:";

/// Returns a sentence and the commands, one for each list of arguments.
pub(super) fn commands(alternatives: &[&[&str]]) -> Steps {
    let command = |arguments: &&[&str]| Command::own(&[&["recover"], *arguments].concat(), &[Need::Members]);
    steps![PLAN_NOTE, "\n  ", Steps::join(alternatives.iter().map(command), "\n  ")]
}

/// Returns steps for a cluster in which the operator must find the data.
pub(super) fn open_steps() -> Steps {
    steps![
        "recover the cluster from the disk of a HOST that still has the data, or else from a BACKUP. ",
        commands(&[&["--from-member", "HOST"], &["BACKUP"]])
    ]
}

/// Returns the command that uses the data of a member, or `None` if `recover` can't restore this cluster.
pub(super) fn from_member(endpoints: &[EndpointFacts], member_id: u64) -> Option<Steps> {
    member_hosts(endpoints)?;
    let (host, _) = split_port(known_members(endpoints).get(&member_id)?.peer_urls.first()?);
    Some(commands(&[&["--from-member", host]]))
}

/// Returns the machines of all members, as [`hosts`] does.
pub(super) fn member_hosts(endpoints: &[EndpointFacts]) -> Option<String> {
    hosts(known_members(endpoints).values().filter_map(|member| member.peer_urls.first()))
}

/// Returns the machines of servers as a value for `--hosts`. Returns `None` unless each server has a machine of its own
/// with an address that others can use, because `recover` needs this.
pub(super) fn hosts<'a>(urls: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let addresses: BTreeSet<_> = urls.into_iter().map(|url| split_port(url)).collect();
    let hosts: BTreeSet<&str> = addresses.iter().map(|(host, _)| *host).collect();
    let is_usable = |host: &&str| {
        let is_local = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
        !is_local && *host != "localhost" && !shell_safe(host, "").is_empty()
    };
    (!hosts.is_empty() && hosts.len() == addresses.len() && hosts.iter().all(is_usable))
        .then(|| Vec::from_iter(hosts).join(","))
}

/// Returns the member with the newest data among those that are known to have the data of the cluster.
pub(super) fn survivor<'a>(members: impl IntoIterator<Item = &'a EndpointFacts>) -> Option<&'a EndpointFacts> {
    let has_data = |entry: &&EndpointFacts| entry.member_list.is_some() && !entry.is_proxy && !may_be_empty(entry);
    members.into_iter().filter(has_data).max_by_key(|entry| (entry.revision, entry.raft_index))
}

/// Returns whether a member may belong to a cluster that was formed without data, while the real data is on a member
/// that has not joined it.
pub(super) fn may_be_empty(entry: &EndpointFacts) -> bool {
    // Each revision needs a raft entry. Only a restored cluster has more revisions than entries.
    let is_restored = entry
        .revision
        .zip(entry.raft_index)
        .is_some_and(|(revision, index)| u64::try_from(revision).is_ok_and(|revision| revision > index));
    !is_restored && entry.member_list.iter().flat_map(|list| &list.members).any(is_absent_founder)
}

/// Returns whether a member was in `--initial-cluster` and has never joined. An added member has no name before its start.
pub(super) fn is_absent_founder(member: &Member) -> bool {
    member.is_unstarted() && !member.is_learner && !member.name.is_empty()
}

//! Creates the repair steps for the advice of a finding, and decides whether they may change the members. A line of the
//! steps that starts with two spaces is a command.
//!
//! A command that needs the success of another command is joined to it with `&&`. Backup files have new names for each
//! diagnosis. Otherwise the steps could restore the file of an earlier repair.
//!
//! Without a quorum, `etcdctl member remove` ends with a timeout. But etcd still executes the command when enough
//! members run again, and then permanently removes a healthy member. So a rule must call [`can_change_members`] or
//! [`can_remove_member`] before it advises to add, promote or remove a member.

use std::collections::BTreeMap;

use super::access::applies_writes;
use super::{by_cluster, join_members, known_members, recover};
use crate::base::clock::{format_stamp, now_seconds};
use crate::base::facts::Member;
use crate::base::hex::hex_id;
use crate::commands::diagnose::{EndpointFacts, Repair};
use crate::snapshot::schema::USUAL_BUMP;

/// Warning for each advice that starts members of a cluster without a quorum.
pub(super) const NEVER_START_WITHOUT_DATA: &str = "Never start a member whose data directory is empty or missing: such \
    members can form a new, empty cluster with the old id, which then replaces the remaining data. If such members \
    run, stop them first.";

/// Returns steps that repair a cluster without a quorum.
pub(super) fn quorum_steps(endpoints: &[EndpointFacts], votes: &VoterReachability<'_>) -> (String, Option<Repair>) {
    let is_silent = |member: &&&Member| !votes.answering.iter().any(|entry| entry.member_id == Some(member.id));
    let start = format!(
        "Start etcd again on the members that do not answer, if they have their data: {}. The cluster works again, with \
         all its data, as soon as {} voting members run. {NEVER_START_WITHOUT_DATA}\nDo not run 'member remove' or \
         'member add' now: the command times out, but etcd executes it later and removes a healthy member permanently.",
        join_members(votes.voters.values().filter(is_silent)),
        votes.needed_votes()
    );
    let initial_cluster = initial_cluster_of(&votes.voters);
    let survivor = recover::survivor(votes.answering.iter().copied());
    let Some((survivor, id)) = survivor.and_then(|entry| Some((entry, entry.member_id?))) else {
        let rescue = match recover::member_hosts(endpoints) {
            Some(_) => format!("{}\nWithout SSH:", recover::open_steps()),
            None => "restore a BACKUP of the real data.".to_owned(),
        };
        let advice = format!(
            "{start}\nNo member that answers is known to have the data of the cluster. Only if most members have lost \
             their data permanently, {rescue} {}",
            restore_steps("BACKUP", &initial_cluster)
        );
        return (advice, None);
    };
    let file = format!("{}.tar.gz", dated_name("rescue"));
    let advice = format!(
        "{start}\nOnly if their data is permanently lost, create a new cluster from the data of {}. It lacks the last \
         writes if this member lagged behind. {}Take a backup. Do not stop or restart this member before, because it \
         would not answer again:\n  dcos-etcdctl backup {file} --endpoints {}\n{}",
        survivor.label(),
        before_manual(recover::from_member(endpoints, id)),
        survivor.endpoint,
        restore_steps(&file, &initial_cluster)
    );
    (advice, Some(Repair::Rescue(id)))
}

/// Returns steps that save the keys of a running member, and restore them on all machines.
pub(super) fn rebuild_steps(endpoints: &[EndpointFacts], source: &EndpointFacts) -> String {
    let file = format!("{}.tar.gz", dated_name("rescue"));
    format!(
        "Take a backup while it runs:\n  dcos-etcdctl backup {file} --endpoints {}\n{}{}",
        source.endpoint,
        before_manual(recover::member_hosts(endpoints).map(|_| recover::commands(&[&file]))),
        restore_steps(&file, &initial_cluster_of(&known_members(endpoints)))
    )
}

/// Returns the steps with `recover`, if there are any, as the text before the steps by hand.
pub(super) fn before_manual(recover_steps: Option<String>) -> String {
    recover_steps.map_or_else(String::new, |steps| format!("{steps}\nWithout SSH: "))
}

/// Returns `prefix` and the current time, for example `rescue-20261122T230000Z`. It is a name for backup files.
fn dated_name(prefix: &str) -> String {
    format!("{prefix}-{}", format_stamp(now_seconds()))
}

/// Returns the names and peer URLs of the voting members as a value for etcd's option `--initial-cluster`.
pub(super) fn initial_cluster_of(members: &BTreeMap<u64, &Member>) -> String {
    let voters = members.values().filter(|member| !member.is_learner && !member.name.is_empty());
    let peers = voters.flat_map(|member| {
        let name = shell_safe(&member.name, "NAME");
        member.peer_urls.iter().map(move |url| format!("{name}={}", shell_safe(url, "URL")))
    });
    let mut names_and_urls: Vec<String> = peers.collect();
    names_and_urls.sort();
    names_and_urls.join(",")
}

/// Returns steps that restore a backup on all machines, as a new cluster.
///
/// The steps give no cluster token. The restore then derives it from the data, so a member that got another file can't
/// join.
fn restore_steps(file: &str, initial_cluster: &str) -> String {
    format!(
        "Stop etcd on all machines, and copy {file} to each. Restore it there with the NAME and data \
         directory DIR of the member:\n  dcos-etcdctl restore {file} --data-dir DIR --replace \
         --name NAME --initial-cluster {initial_cluster} --bump-revision {USUAL_BUMP} --mark-compacted\nIf etcd does not \
         run as the user who restores, add --owner with etcd's user. If a restore names a higher --bump-revision, \
         repeat it with that value on all members. When all members are restored, start etcd on all of them."
    )
}

/// Returns steps for servers with different data, if it is unknown which data is correct. The user saves the data of
/// each server, chooses one of the files, and restores it on all machines. `preparation` is empty, or sentences that
/// end with a space. `hosts` is `None` if `recover` can't restore these servers.
pub(super) fn choice_steps(
    servers: &[&EndpointFacts],
    preparation: &str,
    hosts: Option<String>,
    initial_cluster: &str,
) -> String {
    let name = dated_name("repair");
    let file = format!("{name}.tar.gz");
    let backup_command = |(number, entry): (usize, &&EndpointFacts)| {
        format!("dcos-etcdctl backup {name}-{number}.tar.gz --endpoints {}", entry.endpoint)
    };
    format!(
        "Stop all programs that write to etcd, and save the keys of each server:\n  {}\nCompare the files two by two \
         to find the one with the correct keys:\n  dcos-etcdctl diff {name}-1.tar.gz {name}-2.tar.gz\nRename this file \
         to {file}. {preparation}Then restore it on all machines. {}{}",
        (1..).zip(servers).map(backup_command).collect::<Vec<_>>().join(" && "),
        before_manual(hosts.map(|hosts| recover::commands(&[&format!("{file} --hosts {hosts}")]))),
        restore_steps(&file, initial_cluster)
    )
}

/// Returns steps that replace a member with lost or wrong data. `sentence_start` is the start of the first sentence,
/// for example "To repair it,". If the cluster would lose its quorum, the text advises not to remove the member.
pub(super) fn replace_advice(
    endpoints: &[EndpointFacts],
    member_id: u64,
    sentence_start: &str,
) -> (String, Option<Repair>) {
    if !can_remove_member(endpoints, member_id) {
        return ("Do not remove it now: without it, the other members that answer have no quorum.".to_owned(), None);
    }
    let members = known_members(endpoints);
    let member = members.get(&member_id);
    let peer_url = member.and_then(|member| member.peer_urls.first()).map_or("", String::as_str);
    let add_steps = rejoin_steps(
        &removal_prefix(endpoints, member_id),
        shell_safe(member.map_or("", |member| &member.name), "NAME"),
        shell_safe(peer_url, "URL"),
    );
    let remove = remove_command(endpoints, member_id);
    (format!("{sentence_start} replace the member:\n  {remove} && {add_steps}"), Some(Repair::Replace(member_id)))
}

/// Returns the command that removes a member.
pub(super) fn remove_command(endpoints: &[EndpointFacts], member_id: u64) -> String {
    format!("{}etcdctl member remove {}", removal_prefix(endpoints, member_id), hex_id(member_id))
}

/// Returns the prefix `ETCDCTL_ENDPOINTS=URL `, which sends `etcdctl member remove` to a member that stays in the
/// cluster. Returns an empty text if the member to remove is not running.
///
/// A member that is asked to remove itself may stop before it answers etcdctl.
fn removal_prefix(endpoints: &[EndpointFacts], removed_member_id: u64) -> String {
    let (removed, others): (Vec<_>, Vec<_>) =
        endpoints.iter().filter(|entry| entry.reachable).partition(|entry| entry.member_id == Some(removed_member_id));
    match others.iter().find(|entry| entry.is_learner == Some(false)) {
        Some(other) if !removed.is_empty() => format!("ETCDCTL_ENDPOINTS={} ", other.endpoint),
        _ => String::new(),
    }
}

/// Returns steps that add a member as a learner. A learner has no vote. So the cluster keeps its quorum, even if the
/// new member does not start or has a wrong URL. The text starts with a command, which the caller must indent.
///
/// `command_prefix` is the result of [`removal_prefix`], or an empty text.
pub(super) fn rejoin_steps(command_prefix: &str, member_name: &str, peer_url: &str) -> String {
    format!(
        "{command_prefix}etcdctl member add {member_name} --learner --peer-urls={peer_url}\nThen start \
         etcd there with a new data directory and the settings that 'member add' printed, and run this diagnosis \
         again. It prints the command that makes the new member a voting member."
    )
}

/// Returns steps that make a learner a voting member. If the cluster has no quorum, the text says that this must wait.
pub(super) fn learner_advice(endpoints: &[EndpointFacts], learner_id: u64) -> String {
    if !can_change_members(endpoints) {
        return "It can become a voting member when the cluster has a quorum again.".to_owned();
    }
    format!(
        "Make it a voting member when it has caught up. etcd rejects the command before that:\n  etcdctl member \
         promote {}",
        hex_id(learner_id)
    )
}

/// Returns steps that delete old versions of keys, and free their space in the databases of a cluster. Current values
/// are not deleted.
pub(super) fn shrink_steps(endpoints: &[EndpointFacts]) -> String {
    let revision = endpoints.iter().filter_map(|entry| entry.revision).max();
    let revision = revision.map_or_else(|| "REVISION".to_owned(), |revision| revision.to_string());
    if known_members(endpoints).is_empty() && endpoints.iter().any(|entry| entry.is_proxy) {
        return "A proxy can't defragment all members. Run this diagnosis with the address of a member (--endpoints), \
                and free space as it advises."
            .to_owned();
    }
    // With the default timeout, etcdctl gives up on a long compaction, and the defragmentation keeps the old versions.
    format!(
        "Delete old versions of the keys, and free their space. Each member stops answering while it is defragmented, \
         one after the other:\n  etcdctl compact --physical {revision} --command-timeout=10m\n  etcdctl defrag \
         --cluster --command-timeout=10m"
    )
}

/// Returns the command that defragments the database of one member. The endpoint is passed in `ETCDCTL_ENDPOINTS`,
/// because etcdctl rejects `--endpoints` if the user's shell already sets that variable.
pub(super) fn defrag_command(endpoint: &str) -> String {
    format!("ETCDCTL_ENDPOINTS={endpoint} etcdctl defrag --command-timeout=10m")
}

/// Returns `name_or_url` if it is safe in a shell command, else `placeholder`. Names and URLs of members are not
/// trusted, because they come from the cluster.
pub(super) fn shell_safe<'a>(name_or_url: &'a str, placeholder: &'a str) -> &'a str {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:/[]%@".contains(c);
    let is_safe = !name_or_url.is_empty() && !name_or_url.starts_with('-') && name_or_url.chars().all(is_plain);
    if is_safe { name_or_url } else { placeholder }
}

/// Returns whether members can be added, promoted or removed now.
///
/// A change is not possible without a quorum. A change is also not safe if the endpoints belong to several clusters, or
/// if two servers have equal member ids, because the command could reach the wrong server.
pub(super) fn can_change_members(endpoints: &[EndpointFacts]) -> bool {
    has_quorum(endpoints, None)
}

/// Returns whether the cluster has a quorum now, and would still have a quorum without the given member.
pub(super) fn can_remove_member(endpoints: &[EndpointFacts], member_id: u64) -> bool {
    can_change_members(endpoints) && has_quorum(endpoints, Some(member_id))
}

/// Returns whether the endpoints belong to one cluster with a quorum, and no two servers have equal member ids. The
/// votes are counted as if the member `ignored_member_id` did not exist.
fn has_quorum(endpoints: &[EndpointFacts], ignored_member_id: Option<u64>) -> bool {
    let clusters = by_cluster(endpoints);
    clusters.keys().flatten().count() == 1
        && endpoints.iter().all(|entry| entry.duplicate_id_proof.is_empty())
        && clusters.iter().filter(|(cluster_id, _)| cluster_id.is_some()).all(|(_, reachable)| {
            let votes = VoterReachability::new(reachable, ignored_member_id);
            reachable.iter().any(|entry| applies_writes(entry)) && votes.has_majority()
        })
}

/// Voting members of a cluster, and the voting members that answer.
pub(super) struct VoterReachability<'a> {
    pub(super) voters: BTreeMap<u64, &'a Member>,
    pub(super) answering: Vec<&'a EndpointFacts>,
    /// True if at least one member answered a linearizable read. Such a read needs a leader and a majority.
    pub(super) is_read_possible: bool,
}

impl<'a> VoterReachability<'a> {
    /// Counts the votes of one cluster. The votes are counted as if the member `ignored_member_id` did not exist.
    pub(super) fn new(reachable_endpoints: &[&'a EndpointFacts], ignored_member_id: Option<u64>) -> Self {
        let mut voters = known_members(reachable_endpoints.iter().copied());
        voters.retain(|id, member| !member.is_learner && Some(*id) != ignored_member_id);
        let is_voter = |entry: &&EndpointFacts| entry.member_id.is_some_and(|id| voters.contains_key(&id));
        let answering = reachable_endpoints.iter().copied().filter(is_voter).collect();
        let has_read = |entry: &&EndpointFacts| entry.linearizable.as_ref().is_some_and(|read| read.healthy);
        Self { answering, is_read_possible: reachable_endpoints.iter().any(has_read), voters }
    }

    pub(super) fn needed_votes(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    pub(super) fn has_majority(&self) -> bool {
        self.answering.len() >= self.needed_votes()
    }
}

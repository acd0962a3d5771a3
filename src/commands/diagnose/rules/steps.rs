//! Creates the repair steps for the advice of a finding, and decides whether they may change the members.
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
use crate::base::advice::{Command, Need, Steps, steps};
use crate::base::clock::{format_stamp, now_seconds};
use crate::base::facts::Member;
use crate::base::hex::hex_id;
use crate::base::option::ENDPOINTS;
use crate::commands::diagnose::{EndpointFacts, Repair};
use crate::snapshot::schema::USUAL_BUMP;

/// Warning for each advice that starts members of a cluster without a quorum.
pub(super) const NEVER_START_WITHOUT_DATA: &str = "Never start a member whose data directory is empty or missing: such \
    members can form a new, empty cluster with the old id, which then replaces the remaining data. If such members \
    run, stop them first.";

/// Returns steps that repair a cluster without a quorum.
pub(super) fn quorum_steps(endpoints: &[EndpointFacts], votes: &VoterReachability<'_>) -> (Steps, Option<Repair>) {
    let is_silent = |member: &&&Member| !votes.answering.iter().any(|entry| entry.member_id == Some(member.id));
    let start = format!(
        "Start etcd again on the members that do not answer, if they have their data: {}. The cluster works again, \
         with all its data, as soon as {} voting members run. {NEVER_START_WITHOUT_DATA}\nDo not run 'member remove' \
         or 'member add' now: the command times out, but etcd executes it later and removes a healthy member \
         permanently.",
        join_members(votes.voters.values().filter(is_silent)),
        votes.needed_votes()
    );
    let initial_cluster = initial_cluster_of(&votes.voters);
    let survivor = recover::survivor(votes.answering.iter().copied());
    let Some((survivor, id)) = survivor.and_then(|entry| Some((entry, entry.member_id?))) else {
        let rescue = if recover::member_hosts(endpoints).is_some() {
            steps![recover::open_steps(), "\nWithout SSH: "]
        } else {
            steps!["restore a BACKUP of the real data. "]
        };
        let unknown = "\nNo member that answers is known to have the data of the cluster. Only if most members have \
                       lost their data permanently, ";
        return (steps![start, unknown, rescue, restore_steps("BACKUP", &initial_cluster)], None);
    };
    let file = format!("{}.tar.gz", dated_name("rescue"));
    let advice = steps![
        format!(
            "{start}\nOnly if their data is permanently lost, create a new cluster from the data of {}. It lacks the \
             last writes if this member lagged behind. ",
            survivor.label()
        ),
        before_manual(recover::from_member(endpoints, id)),
        "Take a backup. Do not stop or restart this member before, because it would not answer again:\n  ",
        backup_command(&file, survivor),
        "\n",
        restore_steps(&file, &initial_cluster)
    ];
    (advice, Some(Repair::Rescue(id)))
}

/// Returns steps that save the keys of a running member, and restore them on all machines.
pub(super) fn rebuild_steps(endpoints: &[EndpointFacts], source: &EndpointFacts) -> Steps {
    let file = format!("{}.tar.gz", dated_name("rescue"));
    steps![
        "Take a backup while it runs:\n  ",
        backup_command(&file, source),
        "\n",
        before_manual(recover::member_hosts(endpoints).map(|_| recover::commands(&[&[&file]]))),
        restore_steps(&file, &initial_cluster_of(&known_members(endpoints)))
    ]
}

fn backup_command(file: &str, source: &EndpointFacts) -> Command {
    Command::own(&["backup", file, "--endpoints", &source.endpoint], &[Need::Login])
}

/// Returns the steps with `recover`, if there are any, as the text before the steps by hand.
pub(super) fn before_manual(recover_steps: Option<Steps>) -> Steps {
    recover_steps.map(|steps| steps![steps, "\nWithout SSH: "]).unwrap_or_default()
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
fn restore_steps(file: &str, initial_cluster: &str) -> Steps {
    let member = ["restore", file, "--data-dir", "DIR", "--replace", "--name", "NAME"];
    let cluster =
        ["--initial-cluster", initial_cluster, "--bump-revision", &USUAL_BUMP.to_string(), "--mark-compacted"];
    steps![
        format!(
            "Stop etcd on all machines, and copy {file} to each. Restore it there with the NAME and data directory DIR \
             of the member:\n  "
        ),
        Command::own(&[&member[..], &cluster].concat(), &[]),
        "\nIf etcd does not run as the user who restores, add --owner with etcd's user. If a restore names a higher \
         --bump-revision, repeat it with that value on all members. When all members are restored, start etcd on all \
         of them."
    ]
}

/// Returns steps for servers with different data, if it is unknown which data is correct. The user saves the data of
/// each server, chooses one of the files, and restores it on all machines. `preparation` is empty, or sentences that
/// end with a space. `hosts` is `None` if `recover` can't restore these servers.
pub(super) fn choice_steps(
    servers: &[&EndpointFacts],
    preparation: &str,
    hosts: Option<String>,
    initial_cluster: &str,
) -> Steps {
    let name = dated_name("repair");
    let (file, copy) = (format!("{name}.tar.gz"), |number: usize| format!("{name}-{number}.tar.gz"));
    steps![
        "Stop all programs that write to etcd, and save the keys of each server:\n  ",
        Steps::join((1..).zip(servers).map(|(number, entry)| backup_command(&copy(number), entry)), " && "),
        "\nCompare the files two by two to find the one with the correct keys:\n  ",
        Command::own(&["diff", &copy(1), &copy(2)], &[]),
        format!("\nRename this file to {file}. {preparation}Then restore it on all machines. "),
        before_manual(hosts.map(|hosts| recover::commands(&[&[&file, "--hosts", &hosts]]))),
        restore_steps(&file, initial_cluster)
    ]
}

/// Returns steps that replace a member with lost or wrong data. `sentence_start` is the start of the first sentence,
/// for example "To repair it,". If the cluster would lose its quorum, the text advises not to remove the member.
pub(super) fn replace_advice(
    endpoints: &[EndpointFacts],
    member_id: u64,
    sentence_start: &str,
) -> (Steps, Option<Repair>) {
    if !can_remove_member(endpoints, member_id) {
        return ("Do not remove it now: without it, the other members that answer have no quorum.".into(), None);
    }
    let members = known_members(endpoints);
    let member = members.get(&member_id);
    let peer_url = member.and_then(|member| member.peer_urls.first()).map_or("", String::as_str);
    let add_steps = rejoin_steps(
        staying_member(endpoints, member_id),
        shell_safe(member.map_or("", |member| &member.name), "NAME"),
        shell_safe(peer_url, "URL"),
    );
    let remove = remove_command(endpoints, member_id);
    (steps![sentence_start, " replace the member:\n  ", remove, " && ", add_steps], Some(Repair::Replace(member_id)))
}

/// Returns the command that removes a member.
pub(super) fn remove_command(endpoints: &[EndpointFacts], member_id: u64) -> Command {
    Command::etcdctl(&["member", "remove", &hex_id(member_id)]).at(staying_member(endpoints, member_id))
}

/// Returns the endpoint of a member that stays in the cluster, or `None` if the member to remove is not running.
///
/// A member that is asked to remove itself may stop before it answers etcdctl.
fn staying_member(endpoints: &[EndpointFacts], removed_member_id: u64) -> Option<&str> {
    let (removed, others): (Vec<_>, Vec<_>) =
        endpoints.iter().filter(|entry| entry.reachable).partition(|entry| entry.member_id == Some(removed_member_id));
    let other = others.into_iter().find(|entry| entry.is_learner == Some(false))?;
    (!removed.is_empty()).then_some(&other.endpoint)
}

/// Returns steps that add a member as a learner. A learner has no vote. So the cluster keeps its quorum, even if the
/// new member does not start or has a wrong URL. The steps start with a command, which the caller must indent.
///
/// `endpoint` is the result of [`staying_member`].
pub(super) fn rejoin_steps(endpoint: Option<&str>, member_name: &str, peer_url: &str) -> Steps {
    steps![
        Command::etcdctl(&["member", "add", member_name, "--learner", &format!("--peer-urls={peer_url}")]).at(endpoint),
        "\nThen start etcd there with a new data directory and the settings that 'member add' printed, and run this \
         diagnosis again. It prints the command that makes the new member a voting member."
    ]
}

/// Returns steps that make a learner a voting member. If the cluster has no quorum, the text says that this must wait.
pub(super) fn learner_advice(endpoints: &[EndpointFacts], learner_id: u64) -> Steps {
    if !can_change_members(endpoints) {
        return "It can become a voting member when the cluster has a quorum again.".into();
    }
    steps![
        "Make it a voting member when it has caught up. etcd rejects the command before that:\n  ",
        Command::etcdctl(&["member", "promote", &hex_id(learner_id)])
    ]
}

/// Returns steps that delete old versions of keys, and free their space in the databases of a cluster. Current values
/// are not deleted.
pub(super) fn shrink_steps(endpoints: &[EndpointFacts]) -> Steps {
    let revision = endpoints.iter().filter_map(|entry| entry.revision).max();
    let revision = revision.map_or_else(|| "REVISION".to_owned(), |revision| revision.to_string());
    if known_members(endpoints).is_empty() && endpoints.iter().any(|entry| entry.is_proxy) {
        return format!(
            "A proxy can't defragment all members. Run this diagnosis with the address of a member ({ENDPOINTS}), and \
             free space as it advises."
        )
        .into();
    }
    // With the default timeout, etcdctl gives up on a long compaction, and the defragmentation keeps the old versions.
    steps![
        "Delete old versions of the keys, and free their space. Each member stops answering while it is defragmented, \
         one after the other:\n  ",
        Command::etcdctl(&["compact", "--physical", &revision, "--command-timeout=10m"]),
        "\n  ",
        Command::etcdctl(&["defrag", "--cluster", "--command-timeout=10m"])
    ]
}

/// Returns the command that defragments the database of one member.
pub(super) fn defrag_command(endpoint: &str) -> Command {
    Command::etcdctl(&["defrag", "--command-timeout=10m"]).at(Some(endpoint))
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

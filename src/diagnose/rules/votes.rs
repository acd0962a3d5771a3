//! Counts the votes of a cluster, and decides whether its members can be changed.
//!
//! Without a quorum, `etcdctl member remove` ends with a timeout. But etcd still executes the command when enough
//! members run again, and then permanently removes a healthy member. So a rule must call [`can_change_members`] or
//! [`can_remove_member`] before it advises to add, promote or remove a member.

use std::collections::BTreeMap;

use super::{known_members, reachable_endpoints_by_cluster};
use crate::facts::{EndpointFacts, Member};

/// Returns whether members can be added, promoted or removed now.
///
/// A change is not possible without a quorum. A change is also not safe if the endpoints belong to several clusters, or
/// if two servers have equal member ids, because the command could reach the wrong server.
pub(super) fn can_change_members(endpoints: &[EndpointFacts]) -> bool {
    is_single_cluster_with_quorum(endpoints, None)
}

/// Returns whether the cluster has a quorum now, and would still have a quorum without the given member.
pub(super) fn can_remove_member(endpoints: &[EndpointFacts], member_id: u64) -> bool {
    can_change_members(endpoints) && is_single_cluster_with_quorum(endpoints, Some(member_id))
}

/// Returns whether the endpoints belong to one cluster with a quorum, and no two servers have equal member ids. The
/// votes are counted as if the member `ignored_member_id` did not exist.
fn is_single_cluster_with_quorum(endpoints: &[EndpointFacts], ignored_member_id: Option<u64>) -> bool {
    let clusters = reachable_endpoints_by_cluster(endpoints);
    clusters.keys().flatten().count() == 1
        && endpoints.iter().all(|entry| entry.duplicate_id_proof.is_empty())
        && clusters.iter().filter(|(cluster_id, _)| cluster_id.is_some()).all(|(_, reachable)| {
            let votes = VoterReachability::new(reachable, ignored_member_id);
            votes.is_read_possible && votes.has_majority()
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

//! Refuses a restore whose cluster would start at a revision that clients have already seen.
//!
//! Such clients would not notice that the data is older, and their watches would skip the next writes. The evidence is
//! the replaced data directory, the old data around it, and the repository. An old WAL outside of its data directory is
//! not seen.

use std::path::PathBuf;

use super::inputs::RestoreInputs;
use super::plan::RestorePlan;
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::option::{BUMP_REVISION, INITIAL_CLUSTER_TOKEN};
use crate::member::MemberInspection;
use crate::snapshot::raft::RESTORED_TERM;
use crate::snapshot::schema::USUAL_BUMP;

/// Returns an error unless the new revision is above all that clients are known to have seen. `inputs` is `None` for an
/// export, which replaces no member.
pub(super) fn check_bump(plan: &RestorePlan<'_>, inputs: Option<&RestoreInputs<'_>>) -> Result<()> {
    let Some(to) = plan.bumped_revision else { return inputs.map_or(Ok(()), |inputs| check_cluster_id(plan, inputs)) };
    let (from, (seen, path)) = (plan.revision, find_highest(plan, inputs, to));
    let enough = round_up_bump(seen.saturating_sub(from));
    // The cluster has gone on after the evidence. So the default must leave room, and not only reach a higher revision.
    if to > seen && (to - from != USUAL_BUMP || enough == USUAL_BUMP) {
        return Ok(());
    }
    let option = BUMP_REVISION.number(enough);
    let advice = match inputs {
        None => format!("Export with {option}"),
        Some(_) if plan.membership.members.len() == 1 => format!("Restore with {option}"),
        Some(_) => format!(
            "Restore every member with {option}. To bring only this member back into a running cluster, use \
             'dcos-etcdctl replace-member'"
        ),
    };
    Err(Error::invalid_argument(format!(
        "{} has revisions up to {seen}, so raising the revision from {from} to {to} is not enough: clients would not \
         notice the restore, and miss writes. Nothing was changed. {advice}",
        shell_word(path)
    )))
}

/// Returns the highest revision that clients have seen, and the place that shows it. `to` is the new revision.
fn find_highest(plan: &RestorePlan<'_>, inputs: Option<&RestoreInputs<'_>>, to: i64) -> (i64, PathBuf) {
    let new_id = Some(hex_id(plan.membership.cluster_id));
    // The id of a cluster depends on its data. So with this id and revision, clients have seen just the restored data.
    let is_same = |member: &MemberInspection| member.cluster_id == new_id && member.revision_with_wal == Some(to);
    let members = inputs
        .into_iter()
        .flat_map(|inputs| inputs.replaced_member.iter().chain(&inputs.kept_members).chain(&inputs.members_beside));
    let local = members
        .filter(|member| has_served(member) && !is_same(member))
        .filter_map(|member| Some((member.revision_with_wal?, member.data_dir.clone())));
    // A member that is restored late joins the cluster which has made the newest revisions.
    let repository = plan.options.repository_revision.iter().filter(|seen| seen.waiting_cluster != new_id);
    let own = (plan.snapshot.contents().current_revision(), plan.source.path());
    let others = local.chain(repository.map(|seen| (seen.revision, seen.path.clone())));
    others.fold(own, |highest, other| if other.0 > highest.0 { other } else { highest })
}

/// Returns false for restored data whose cluster has never had a leader, so that no client has seen it.
fn has_served(member: &MemberInspection) -> bool {
    // A restore writes one entry for each member, in the first term. A leader begins a later term.
    member.applied_index != Some(member.members.len() as u64) || member.end_term > Some(RESTORED_TERM)
}

/// Refuses an exact copy with the id of the replaced cluster, if that cluster has taken writes. A member that the
/// operator misses would join the restored ones with its other data.
fn check_cluster_id(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Result<()> {
    let is_repeated = |old: &MemberInspection| {
        old.cluster_id == Some(hex_id(plan.membership.cluster_id)) && old.revision_with_wal > Some(plan.revision)
    };
    if plan.membership.members.len() == 1 || !inputs.old_member().is_some_and(is_repeated) {
        return Ok(());
    }
    Err(Error::invalid_argument(format!(
        "this data was restored in {} before, and the cluster has taken writes since. The same restore gives the same \
         cluster id, so a member that you miss would join with its other data. Nothing was changed. On every member, \
         omit {}, or pass a new {INITIAL_CLUSTER_TOKEN}",
        shell_word(&plan.options.data_dir),
        BUMP_REVISION.number(0)
    )))
}

/// Returns a warning if the replaced data can't show whether the new revision is high enough.
pub(super) fn warn_about_unread(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<String> {
    let (to, data_dir) = (plan.bumped_revision?, &inputs.options.data_dir);
    let is_unread = inputs.replaced_member.as_ref().is_none_or(|member| member.revision_with_wal.is_none());
    (is_unread && inputs.destination.data_dir.has_content() && data_dir.join("member/snap/db").exists()).then(|| {
        format!(
            "the revision of the old data in {} can't be read, so it was not compared with the new revision {to}. If \
             another member demands a higher {BUMP_REVISION}, use it here too",
            data_dir.display()
        )
    })
}

/// Returns a round value that is at least half of [`USUAL_BUMP`] above `least`.
///
/// The members of a cluster stop at slightly different revisions, close to a multiple of the usual value. With this
/// rounding, they all name the same value, and it also covers the writes that only another member has.
fn round_up_bump(least: i64) -> i64 {
    (least.saturating_add(USUAL_BUMP / 2) / USUAL_BUMP + 1).saturating_mul(USUAL_BUMP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_with_similar_revisions_name_the_same_bump() {
        assert_eq!([0, 2, 499_999_999].map(round_up_bump), [1_000_000_000; 3]);
        assert_eq!([2_999_999_990, 3_000_000_000, 3_000_000_010].map(round_up_bump), [4_000_000_000; 3]);
    }
}

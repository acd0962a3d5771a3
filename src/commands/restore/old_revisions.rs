//! Chooses the new revision of a restore, so that its cluster repeats none that clients have already seen.
//!
//! Such clients would not notice that the data is older, and their watches would skip the next writes. The evidence is
//! the replaced data directory, the old data around it, and the repository. An old WAL outside of its data directory is
//! not seen.
//!
//! Members that are restored apart see different evidence, but must get the same revision. So they add the usual number,
//! and refuse if that is not enough.

use std::path::PathBuf;

use super::inputs::RestoreInputs;
use super::old_members::OldMembers;
use super::options::{Bump, RestoreOptions};
use super::plan::RestorePlan;
use crate::base::advice::shell_word;
use crate::base::clock::now_millis;
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::option::BUMP_REVISION;
use crate::member::MemberInspection;
use crate::repository::SeenRevision;
use crate::snapshot::raft::derive_membership;
use crate::snapshot::schema::USUAL_BUMP;

/// Revisions for each millisecond since 1970. A cluster that writes less on average never catches up with the clock.
const REVISIONS_PER_MILLISECOND: i64 = 10;
/// Some JSON libraries round from 10^14 on. Only a wrong clock gives a floor above this one.
const MAX_FLOOR: i64 = 90_000_000_000_000;

/// Returns the revision of a recovered cluster, whose clients have `seen` a revision.
pub fn raise_revision(seen: i64) -> i64 {
    seen.saturating_add(USUAL_BUMP).max(clock_floor())
}

/// Returns a revision above those of all earlier restores, even if their disks are lost.
fn clock_floor() -> i64 {
    let floor = now_millis().cast_signed().saturating_mul(REVISIONS_PER_MILLISECOND);
    if floor > MAX_FLOOR { 0 } else { floor }
}

/// Returns what is added to `revision`. `seen` is the highest revision in the source and its repository. `old` is `None`
/// for an export, which must give the same file each time.
pub(super) fn choose_bump(options: &RestoreOptions, revision: i64, seen: i64, old: Option<&OldMembers>) -> Option<u64> {
    let above = |seen: i64| round_up_bump(seen.saturating_sub(revision));
    let chosen = match (options.bump, old) {
        (Bump::Off, _) => return None,
        (Bump::By(number), _) => return Some(number),
        (Bump::Chosen, _) if has_several_members(options) => USUAL_BUMP,
        (Bump::Chosen, None) => above(seen),
        (Bump::Chosen, Some(old)) => {
            let seen = old.served().filter_map(|member| member.revision_with_wal).fold(seen, i64::max);
            above(seen).max(clock_floor().saturating_sub(revision))
        }
    };
    Some(chosen.unsigned_abs())
}

pub(super) fn has_several_members(options: &RestoreOptions) -> bool {
    derive_membership(&options.bootstrap).is_ok_and(|membership| membership.members.len() > 1)
}

/// Returns an error unless the new revision is above all that clients are known to have seen.
pub(super) fn check_bump(plan: &RestorePlan<'_>, repository: Option<&SeenRevision>) -> Result<()> {
    let Some(to) = plan.bumped_revision.filter(|_| !plan.options.is_inner) else { return Ok(()) };
    let (from, (seen, path)) = (plan.revision, find_highest(plan, repository, to));
    let enough = round_up_bump(seen.saturating_sub(from));
    // The cluster has gone on after the evidence. So the default must leave room, and not only reach a higher revision.
    if to > seen && (to - from != USUAL_BUMP || enough == USUAL_BUMP) {
        return Ok(());
    }
    let advice = if plan.membership.members.len() == 1 {
        format!("Omit {BUMP_REVISION}, and a high enough revision is chosen")
    } else {
        format!(
            "Restore every member with {}. That number holds only for this restore, so let a script use \
             'dcos-etcdctl recover', which chooses it each time. To bring only this member back into a running cluster, \
             use 'dcos-etcdctl replace-member'",
            BUMP_REVISION.number(enough)
        )
    };
    let danger = if to > seen && plan.membership.members.len() == 1 {
        "leaves too small a margin: the cluster may have gone on since, and its clients would then"
    } else if to > seen {
        "leaves too small a margin: other members may have higher revisions, and their clients would then"
    } else {
        "is not enough: clients would"
    };
    Err(Error::invalid_argument(format!(
        "{} has revisions up to {seen}, so raising the revision from {from} to {to} {danger} not notice the restore, \
         and miss writes. Nothing was changed. {advice}",
        shell_word(path)
    )))
}

/// Returns the highest revision that clients have seen, and the place that shows it. `to` is the new revision.
fn find_highest(plan: &RestorePlan<'_>, repository: Option<&SeenRevision>, to: i64) -> (i64, PathBuf) {
    let new_id = Some(hex_id(plan.membership.cluster_id));
    // The id of a cluster depends on its data. So with this id and revision, clients have seen just the restored data.
    let is_same = |member: &MemberInspection| member.cluster_id == new_id && member.revision_with_wal == Some(to);
    let members = plan.old_members.served().filter(|member| !is_same(member));
    let local = members.filter_map(|member| Some((member.revision_with_wal?, member.data_dir.clone())));
    // A member that is restored late joins the cluster which has made the newest revisions.
    let repository = repository.filter(|seen| seen.waiting_cluster != new_id);
    let own = (plan.snapshot.contents().current_revision(), plan.source.path());
    let others = local.chain(repository.map(|seen| (seen.revision, seen.path.clone())));
    others.fold(own, |highest, other| if other.0 > highest.0 { other } else { highest })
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

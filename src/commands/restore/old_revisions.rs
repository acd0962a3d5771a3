//! Warns if the restored cluster starts at a revision that clients have already seen.
//!
//! The evidence is the old data directory, the data that `restore` and `recover` have kept, and the repository. An old
//! WAL outside of the data directory is not seen.

use std::fs;
use std::path::Path;

use super::inputs::RestoreInputs;
use super::plan::RestorePlan;
use crate::base::option::{BUMP_REVISION, bump};
use crate::base::progress::NoProgress;
use crate::member::{MemberInspection, inspect_member_dir};
use crate::repository::SeenRevision;
use crate::snapshot::schema::USUAL_BUMP;
use crate::snapshot::verify::DatabaseSummary;
use crate::storage::disk::is_old_dir_name;
use crate::storage::disk::side_dir::list_sides;

fn in_member(member: &MemberInspection) -> Option<SeenRevision> {
    Some(SeenRevision { revision: member.revision_with_wal?, path: member.data_dir.clone(), waiting_cluster: None })
}

/// Returns the highest revision in the replaced member, and in the data that earlier restores and recoveries have kept:
/// the directories `NAME.old-DATE`, and the side directories in them and in the data directory.
///
/// These directories count, because a repeated restore replaces only the result of the first attempt.
pub(super) fn highest_local(data_dir: &Path, replaced: Option<&MemberInspection>) -> Option<SeenRevision> {
    let name = data_dir.file_name()?;
    let siblings = fs::read_dir(data_dir.parent()?).into_iter().flatten().flatten();
    siblings
        .filter(|entry| is_old_dir_name(&entry.file_name(), name))
        .flat_map(|entry| list_sides(&entry.path()).into_iter().chain([entry.path()]))
        .chain(list_sides(data_dir))
        .filter_map(|dir| inspect_member_dir(&dir, None, false, &NoProgress).ok())
        .filter_map(|member| in_member(&member))
        .chain(replaced.and_then(in_member))
        .max_by_key(|seen| seen.revision)
}

/// Returns warnings if the revision after `--bump-revision` is not above all known revisions of the old cluster.
/// `inputs` is `None` for an export, which replaces no member.
pub(super) fn warn_about_bump(plan: &RestorePlan<'_>, inputs: Option<&RestoreInputs<'_>>) -> Vec<String> {
    let Some(to) = plan.bumped_revision else { return Vec::new() };
    let from = plan.revision;
    let in_snapshot = plan.snapshot.contents().current_revision();
    let elsewhere = list_seen(plan, inputs).max_by_key(|seen| seen.revision).filter(|seen| seen.revision > in_snapshot);
    let seen = elsewhere.map_or(in_snapshot, |seen| seen.revision);
    let mut warnings = Vec::new();
    if to <= seen {
        let least = seen.saturating_sub(from);
        let enough = round_up_bump(least);
        let problem = match elsewhere {
            None => format!(
                "clients have seen revision {seen}: they won't notice that the data is older. Use a value above \
                 {least}, such as {enough}"
            ),
            Some(SeenRevision { path, .. }) if inputs.is_none() => format!(
                "{} has revisions up to {seen}: clients won't notice that the data is older. Export again with {}",
                path.display(),
                BUMP_REVISION.number(enough)
            ),
            Some(SeenRevision { path, .. }) => format!(
                "{} has revisions up to {seen}: clients won't notice that the data is older. Restore every member with \
                 {}, or with the highest value that another member names. Keep your value only \
                 if the other members already run with it",
                path.display(),
                BUMP_REVISION.number(enough)
            ),
        };
        warnings.push(format!("{BUMP_REVISION} raises the revision from {from} to {to}, but {problem}"));
    }
    let Some(inputs) = inputs else { return warnings };
    let data_dir = &inputs.options.data_dir;
    let is_unread = inputs.replaced_member.as_ref().is_none_or(|member| member.revision_with_wal.is_none());
    if is_unread && inputs.destination.data_dir.has_content() && data_dir.join("member/snap/db").exists() {
        warnings.push(format!(
            "the revision of the old data in {} can't be read, so it was not compared with the new revision {to}: \
             look for a warning about {BUMP_REVISION} on the other members",
            data_dir.display()
        ));
    }
    warnings
}

/// Returns a warning if `--bump-revision` is missing, and the revision goes back, or the data is of Kubernetes.
pub(super) fn warn_about_missing_bump(
    plan: &RestorePlan<'_>,
    inputs: Option<&RestoreInputs<'_>>,
    restored: &DatabaseSummary,
) -> Option<String> {
    let seen =
        list_seen(plan, inputs).map(|seen| seen.revision).fold(plan.snapshot.contents().current_revision(), i64::max);
    let cause = match plan.revision {
        _ if plan.bumped_revision.is_some() => return None,
        _ if restored.has_kubernetes_keys => {
            "this is data of Kubernetes, whose controllers miss changes if the revision goes back".to_owned()
        }
        revision if revision < seen => {
            format!("the revision goes back from {seen} to {revision}, so clients that watch keys miss changes")
        }
        _ => return None,
    };
    let verb = if inputs.is_some() { "restore every member" } else { "export again" };
    Some(format!("{cause}: {verb} with {}", bump(round_up_bump(seen.saturating_sub(plan.revision)))))
}

fn list_seen<'a>(
    plan: &RestorePlan<'a>,
    inputs: Option<&'a RestoreInputs<'_>>,
) -> impl Iterator<Item = &'a SeenRevision> + use<'a> {
    inputs.and_then(|inputs| inputs.local_revision.as_ref()).into_iter().chain(&plan.options.repository_revision)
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

//! Keeps or deletes the old data after a restore, and reports where it is.
//!
//! `--discard-old` deletes only the data that this restore has replaced. Data in side directories, which a recovery has
//! kept for its undo, is never deleted.

use std::path::{Path, PathBuf};

use super::inputs::RestoreInputs;
use super::options::OldDirPolicy;
use super::report::RestoreReport;
use crate::base::problem::ProblemId;
use crate::member::{find_member_lock, retire_removal_note};
use crate::storage::disk::side_dir::list_sides;
use crate::storage::disk::{DeletionError, StagedDir};

const DELETE_STEP: &str = "delete the old data directory";

/// Adds to the report of a dry run what a restore would do with the old data.
pub(super) fn predict(inputs: &RestoreInputs<'_>, report: &mut RestoreReport) {
    let (options, destination) = (inputs.options, &inputs.destination.data_dir);
    report.warnings.push_each(ProblemId::FileAccess, warn_about_foreign(inputs));
    if !destination.has_content() {
        return;
    }
    let mut sides = Vec::new();
    if !destination.is_volume() {
        let old_dir = destination.absolute_path();
        let copied = options.copy_entries.iter().filter(|name| old_dir.join(name).symlink_metadata().is_ok());
        report.steps.extend(copied.map(|name| describe_copy(name)));
        sides = list_sides(old_dir);
    }
    let kept = format!("{}.old-DATE", destination.old_dir_stem().display());
    match (options.existing, explain_sides(&sides)) {
        (OldDirPolicy::Discard, None) => return report.steps.push(DELETE_STEP.to_owned()),
        (_, Some(reason)) => report
            .warnings
            .push(ProblemId::OldData, format!("the old data directory would be kept as {kept}: {reason}")),
        _ => {}
    }
    report.steps.push(describe_keep(kept.as_ref()));
}

/// Keeps or deletes the directory that `new_dir` has replaced, and adds the result to `report`. If the deletion fails,
/// `report` gets a warning, and the restore is still successful.
pub(super) fn settle(
    inputs: &RestoreInputs<'_>,
    new_dir: &StagedDir,
    should_continue: &dyn Fn() -> bool,
    report: &mut RestoreReport,
) {
    report.warnings.push_each(ProblemId::FileAccess, warn_about_foreign(inputs));
    match retire_removal_note(inputs.destination.data_dir.absolute_path()) {
        Ok(note) => {
            report.steps.extend(note.map(|note| format!("rename Bitnami's removal note to {}", note.display())));
        }
        Err(error) => report
            .warnings
            .push(ProblemId::OldData, format!("{error}; delete it, or Bitnami's start script deletes the data")),
    }
    let Some(old_dir) = new_dir.old_dir_path() else { return };
    let mut reason = explain_sides(&list_sides(&old_dir));
    if inputs.options.existing == OldDirPolicy::Discard && reason.is_none() {
        match discard(new_dir, &old_dir, should_continue) {
            Ok(()) => return report.steps.push(DELETE_STEP.to_owned()),
            Err(DeletionError { path, is_partly_deleted: true, reason }) => {
                return report.warnings.push(ProblemId::OldData, format!(
                    "the old data directory was only partly deleted: {reason}. The rest is in {}, and the next restore \
                     to this data directory deletes it",
                    path.display()
                ));
            }
            Err(error) => reason = Some(error.reason),
        }
    }
    let kept = old_dir.display();
    report.warnings.push_each(
        ProblemId::OldData,
        reason.map(|reason| format!("the old data directory was kept as {kept}: {reason}")),
    );
    report.steps.push(describe_keep(&old_dir));
    if let Some(inside) = &inputs.snapshot_in_old_dir {
        let new_path = old_dir.join(inside);
        report.warnings.push(
            ProblemId::OldData,
            format!("the snapshot moved with the old data directory to {}", new_path.display()),
        );
    }
    report.replaced = Some(old_dir);
}

fn discard(new_dir: &StagedDir, old_dir: &Path, should_continue: &dyn Fn() -> bool) -> Result<(), DeletionError> {
    // The locks are checked again, because an etcd may have been started in the old data directory just before the new
    // directory replaced it.
    if find_member_lock(old_dir, None).is_ok_and(|lock| lock.is_none()) {
        return new_dir.delete_old(should_continue);
    }
    let reason = "an etcd uses it; stop that etcd before you delete it".to_owned();
    Err(DeletionError { path: old_dir.to_owned(), is_partly_deleted: false, reason })
}

/// Says that the old data directory contains these side directories. Returns `None` if there are none.
fn explain_sides(sides: &[PathBuf]) -> Option<String> {
    let names: Vec<_> = sides.iter().filter_map(|side| Some(side.file_name()?.to_string_lossy())).collect();
    (!names.is_empty()).then(|| {
        format!(
            "it also contains {}, with data that 'dcos-etcdctl recover' or an earlier restore has kept; delete it when \
             you need none of this data",
            names.join(", ")
        )
    })
}

/// Returns a warning if the data directory is a mount point with other content than that of etcd.
fn warn_about_foreign(inputs: &RestoreInputs<'_>) -> Option<String> {
    let name = inputs.destination.data_dir.foreign_entry()?;
    Some(format!(
        "{} is a mount point that contains {} but no old member, so its files, its owner and its mode stay as they \
         are. Check that it is the --data-dir of etcd, and that the user of etcd can write to it",
        inputs.options.data_dir.display(),
        name.display()
    ))
}

fn describe_keep(old_dir: &Path) -> String {
    format!("keep the old data directory as {}", old_dir.display())
}

pub(super) fn describe_copy(name: &str) -> String {
    format!("copy {name} from the old data directory")
}

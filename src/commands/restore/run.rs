//! Runs the steps of a restore. Most steps need the result of the step before, so that no check can be left out.

use super::database::{stage_database, verify_database};
use super::free_space::check_free_space;
use super::inputs::{RestoreDestination, RestoreInputs};
use super::old_dir::{self, describe_copy};
use super::options::RestoreOptions;
use super::plan::RestorePlan;
use super::report::{RestoreReport, build_report};
use super::review::review;
use super::rewrite::RewriteOutcome;
use super::staged_member::{MoveHooks, StagedMember};
use crate::base::error::Result;
use crate::base::problem::ProblemId;
use crate::base::progress::{Progress, ProgressStage};
use crate::base::timing::timed;
use crate::member::verify_member_files;
use crate::repository::{Findings, Source};
use crate::snapshot::raft::{snap, wal};

/// Restores `source` to `destination`, which must be the result of checking the directories in `options`. Calls
/// `move_hooks` before and after the new directory is moved into place.
pub(super) fn restore_source(
    source: &Source,
    found: Findings<'_>,
    destination: &RestoreDestination,
    options: &RestoreOptions,
    progress: &dyn Progress,
    move_hooks: &dyn MoveHooks,
) -> Result<RestoreReport> {
    let inputs = RestoreInputs::new(source, destination, options);
    let inputs =
        timed!("checking the destination", inputs.and_then(|inputs| check_free_space(&inputs).map(|()| inputs)))?;
    let create = || timed!("creating the new directory", StagedMember::create(&inputs));
    let staged = (!options.dry_run).then(create).transpose()?;
    let database = match &staged {
        Some(staged) => timed!("copying and verifying the snapshot", stage_database(staged, progress))?,
        None => timed!("verifying the snapshot", verify_database(&inputs, progress))?,
    };
    if let Some(options) = options.with_repair(database.snapshot.contents()) {
        drop((staged, database));
        return restore_source(source, found, destination, &options, progress, move_hooks);
    }
    let plan = RestorePlan::new(source, options, &database, Some(&inputs), found.highest)?;
    let Some(staged) = staged else { return timed!("the dry run", simulate(&inputs, &plan, found, progress)) };
    let written = timed!("writing the member", write_member(staged, plan, progress))?;
    let checked = timed!("verifying the new files", verify_member(written, found, progress))?;
    timed!("moving the directory into place", commit(checked, move_hooks, progress))
}

/// Simulates a restore (`--dry-run`), and returns its report. The destination is not changed.
fn simulate(
    inputs: &RestoreInputs<'_>,
    plan: &RestorePlan<'_>,
    found: Findings<'_>,
    progress: &dyn Progress,
) -> Result<RestoreReport> {
    let rewritten = plan.snapshot.confirm(plan.simulate(progress))?;
    let problems = review(plan, Some(inputs), rewritten.as_ref(), found, progress)?;
    let mut report = build_report(plan, rewritten.as_ref(), problems);
    old_dir::predict(inputs, &mut report);
    // This is no error, because operators often make the dry run without `sudo`.
    if let Err(error) = inputs.destination.check_access() {
        let advice = "run it as a user who may write there, or choose another directory";
        report.warnings.push(ProblemId::FileAccess, format!("the real restore would fail: {error}; {advice}"));
    }
    Ok(report)
}

/// A new member whose files are written but not yet checked.
struct WrittenMember<'p> {
    staged: StagedMember<'p>,
    plan: RestorePlan<'p>,
    /// Describes the new database, if options such as `--prefix` needed one.
    rewritten: Option<RewriteOutcome>,
}

/// Replaces the members of the old cluster in the database, and writes the `.snap` file and the WAL.
fn write_member<'p>(
    staged: StagedMember<'p>,
    plan: RestorePlan<'p>,
    progress: &dyn Progress,
) -> Result<WrittenMember<'p>> {
    let snap_dir = staged.pinned_path().join("member/snap");
    let written = plan.write_database(&staged.database_file, &snap_dir.join("db"), progress);
    let rewritten = plan.snapshot.confirm(written)?;
    plan.new_data.identity.write_note(&staged.pinned_path())?;
    snap::write_snap(&snap_dir, &plan.membership)?;
    wal::write_wal(&staged.wal_path, &plan.membership)?;
    Ok(WrittenMember { staged, plan, rewritten })
}

/// A new member whose files are complete and were read back, with the report of the restore.
struct VerifiedMember<'d> {
    staged: StagedMember<'d>,
    report: RestoreReport,
}

/// Reads the files of the new member again. Returns an error if they differ from those that a restore writes.
fn verify_member<'p>(
    written: WrittenMember<'p>,
    found: Findings<'_>,
    progress: &dyn Progress,
) -> Result<VerifiedMember<'p>> {
    let WrittenMember { staged, plan, rewritten } = written;
    let defects = verify_member_files(&staged.pinned_path(), &staged.wal_path, &plan.membership)?;
    plan.options.reject_defects(defects)?;
    let problems = review(&plan, Some(staged.inputs), rewritten.as_ref(), found, progress)?;
    Ok(VerifiedMember { report: build_report(&plan, rewritten.as_ref(), problems), staged })
}

/// Moves the new member to the data directory, and keeps or deletes the old data directory.
fn commit(checked: VerifiedMember<'_>, move_hooks: &dyn MoveHooks, progress: &dyn Progress) -> Result<RestoreReport> {
    let VerifiedMember { staged, mut report } = checked;
    let inputs = staged.inputs;
    let size = report.rewritten.as_ref().map_or(report.database_size, |rewritten| rewritten.database_size);
    progress.report_progress(ProgressStage::Sync, 0, Some(size))?;
    let copied = staged.prepare()?;
    report.steps.extend(copied.iter().map(|name| describe_copy(name)));
    let should_continue = || progress.proceed(ProgressStage::Sync, size, Some(size));
    let new_dir = staged.commit(move_hooks, &should_continue)?;

    // The new directory is already at its destination, so the restore can't be cancelled any more. A cancellation only
    // stops the deletion of the old directory.
    old_dir::settle(inputs, &new_dir, &should_continue, &mut report);
    Ok(report)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::atomic::{AtomicU32, Ordering};

    use std::path::Path;

    use super::super::{NoMoveHooks, OldDirPolicy, restore};
    use super::*;
    use crate::snapshot::compose::{KeyChange, make_snapshot};
    use crate::snapshot::raft::fixture::create_single_member_config;
    use crate::storage::Location;

    /// Progress callback that cancels after `accepted_calls` calls, counted from the moment when the member is in
    /// place.
    struct CancelAfterSwap<'a> {
        data_dir: &'a Path,
        accepted_calls: u32,
        calls: AtomicU32,
    }

    impl Progress for CancelAfterSwap<'_> {
        fn proceed(&self, _: ProgressStage, _: u64, _: Option<u64>) -> bool {
            !self.data_dir.join("member/snap/db").exists()
                || self.calls.fetch_add(1, Ordering::Relaxed) < self.accepted_calls
        }
    }

    /// Restores over old data and cancels after the swap. Returns the report, the number of progress calls after the
    /// swap, and the names of the old and new directories.
    fn cancel_after_swap(existing: OldDirPolicy, accepted_calls: u32) -> (RestoreReport, u32, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let (snapshot, data_dir) = (dir.path().join("made.db"), dir.path().join("data"));
        make_snapshot(&snapshot, &[KeyChange { key: b"key".to_vec(), value: Some(b"value".to_vec()) }]).unwrap();
        if existing != OldDirPolicy::Refuse {
            fs::create_dir_all(data_dir.join("member/wal")).unwrap();
            fs::write(data_dir.join("member/wal/precious"), b"").unwrap();
        }
        let options =
            RestoreOptions { existing, ..RestoreOptions::new(data_dir.clone(), create_single_member_config()) };
        let progress = CancelAfterSwap { data_dir: &data_dir, accepted_calls, calls: AtomicU32::new(0) };

        let report = restore(&Location::local(&snapshot), &options, &progress, &NoMoveHooks).unwrap();

        let names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.filter(|name| name.contains("data")).collect();
        names.sort();
        (report, progress.calls.into_inner(), names)
    }

    #[test]
    fn cancellation_is_ignored_after_the_swap() {
        let (report, calls, names) = cancel_after_swap(OldDirPolicy::Refuse, 0);
        assert_eq!((report.warnings.messages(), calls, names), (Vec::new(), 0, vec!["data".to_owned()]));

        let (report, calls, names) = cancel_after_swap(OldDirPolicy::Keep, 0);
        let kept = report.replaced.unwrap().file_name().unwrap().to_str().unwrap().to_owned();
        assert_eq!((report.warnings.messages(), calls, names), (Vec::new(), 0, vec!["data".to_owned(), kept]));
    }

    #[test]
    fn cancelling_before_the_deletion_keeps_the_old_directory() {
        let (report, calls, names) = cancel_after_swap(OldDirPolicy::Discard, 0);

        let kept = report.replaced.unwrap();
        let warning = format!("the old data directory was kept as {}: the deletion was cancelled", kept.display());
        assert_eq!((report.warnings.messages(), calls), (vec![warning], 1));
        assert_eq!(names, ["data", kept.file_name().unwrap().to_str().unwrap()]);
    }

    #[test]
    fn cancelling_the_deletion_reports_the_path_of_the_rest() {
        let (report, calls, names) = cancel_after_swap(OldDirPolicy::Discard, 2);

        assert_eq!((report.replaced, calls), (None, 3));
        let [warning] = &report.warnings.messages()[..] else { panic!("{:?}", report.warnings) };
        assert!(
            warning.starts_with(
                "the old data directory was only partly deleted: the deletion was cancelled. The rest is in "
            ),
            "{warning}"
        );
        assert!(warning.contains(&names[0]) && names[0].starts_with(".data.restore-"), "{warning}: {names:?}");
        assert_eq!(names.len(), 2);
    }
}

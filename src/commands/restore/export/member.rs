//! Exports the data of a member from its files, which are not changed. The member may be running.

use std::io::ErrorKind;
use std::path::Path;

use super::pack::Target;
use super::{ChosenData, Export, describe, simulate, wrong_database};
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result};
use crate::base::problem::ProblemId;
use crate::base::progress::Progress;
use crate::commands::restore::RewriteOptions;
use crate::member::replay::{Refusal, Replay};
use crate::member::{SalvageOptions, copy_quiet, salvage};
use crate::snapshot::file::{MemberFiles, SnapshotFile};
use crate::snapshot::verify::{VerifiedSnapshot, find_corrupt_member, with_temp_file};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Makes etcd apply its committed entries. Members without data could form a quorum, and overwrite this one.
const RESTART: &str = "first stop etcd on every member that has lost its data, because such members form an empty \
                       cluster. Then start etcd on this member, wait some seconds, and stop it";

const OTHER_SOURCE: &str = "Use another member that has its data, or a backup. To save what is left, add --salvage";

/// Copies the data of the member in `data_dir`, with the writes that are only in its WAL. The empty file `target` is for
/// its archive. With `is_stopped`, nothing is about to start etcd, so the database is read in place until it is packed.
///
/// # Errors
/// [`Error::MemberData`] if the data is missing or damaged, if the database keeps changing, or if a write
/// can't be applied exactly.
pub fn export_member(
    data_dir: &Path,
    target: &Path,
    options: &RewriteOptions,
    user: Option<&(String, String)>,
    damaged: Option<&SalvageOptions>,
    is_stopped: bool,
    progress: &dyn Progress,
) -> Result<ChosenData> {
    options.validate()?;
    let target = Target::open(target)?;
    let describe = |snapshot: &VerifiedSnapshot| {
        describe(snapshot, data_dir.into(), options, user, &|content| simulate(content, progress))
    };
    if let Some(damaged) = damaged {
        let file = salvage(&Location::local(data_dir), damaged, &Identities::default(), progress)?;
        let snapshot = VerifiedSnapshot::from_file(&file, true, progress)?;
        let mut export = describe(&snapshot)?;
        export.salvage = snapshot.salvage().cloned();
        export.warnings.extend(file.origin().wal_warning.clone());
        return Ok(ChosenData { export, target, database: Some(snapshot), is_copied: false });
    }
    let member_dir = data_dir.join("member");
    let files = MemberFiles::Dir(member_dir.clone());
    // The database comes first, because the WAL of a running member must not be older.
    let in_place = if is_stopped { verify_in_place(&member_dir, options.compact, progress)? } else { None };
    let copy = in_place
        .map_or_else(|| copy_quiet(&member_dir, data_dir, options.compact, progress), Ok)
        .map_err(|error| explain_database(error, data_dir))?;
    let (extended, position, wal_writes, last_write_index, warnings) = with_temp_file(&member_dir, |spool, dir| {
        let replay = Replay::run(&copy, &files, spool, dir, progress).map_err(|why| explain(why, data_dir))?;
        let extended = replay.has_changes().then(|| extend(&copy, &replay, &member_dir, progress)).transpose()?;
        let alarms = &extended.as_ref().unwrap_or(&copy).contents().alarms;
        let mut warnings = replay.warnings.and(find_corrupt_member(data_dir, alarms, Some(replay.member_id)));
        let cut =
            format!("the WAL in {} is corrupt, so its last writes may be missing. {OTHER_SOURCE}", data_dir.display());
        warnings.push_each(ProblemId::DataDoubtful, (!replay.is_whole).then_some(cut));
        Ok((extended, replay.position, replay.writes, replay.last_write_index, warnings))
    })?;
    copy.confirm(Ok(()))?;
    let stored = (copy.contents().meta.consistent_index.unwrap_or_default(), 0);
    let (raft_index, raft_term) = position.filter(|_| extended.is_some()).unwrap_or(stored);
    let snapshot = extended.unwrap_or(copy);
    let mut export = Export { last_write_index, raft_index, raft_term, wal_writes, ..describe(&snapshot)? };
    export.warnings.push_each(ProblemId::FreeListBroken, snapshot.free_list_warning());
    export.warnings.extend(warnings);
    Ok(ChosenData { export, target, database: Some(snapshot), is_copied: false })
}

/// Returns `None` for a database with any fault. Only a copy can be mended, and its errors have the right advice.
fn verify_in_place(member_dir: &Path, compact: bool, progress: &dyn Progress) -> Result<Option<VerifiedSnapshot>> {
    let file = SnapshotFile::open(&Location::local(member_dir.join("snap/db")), &Identities::default());
    match file.and_then(|file| VerifiedSnapshot::of_member(&file, compact, progress)) {
        Err(Error::Interrupted) => Err(Error::Interrupted),
        verified => Ok(verified.ok().filter(|snapshot| snapshot.database().unused_meta_defect().is_none())),
    }
}

/// Writes and verifies the database with the changes of the WAL.
fn extend(
    copy: &VerifiedSnapshot,
    replay: &Replay<'_>,
    member_dir: &Path,
    progress: &dyn Progress,
) -> Result<VerifiedSnapshot> {
    with_temp_file(member_dir, |file, dir| {
        replay.write(file, progress).and_then(|()| copy.verify_composite(file, progress)).map_err(|error| match error {
            Error::Corrupt { defects, .. } => wrong_database(dir, defects),
            error => error,
        })
    })
}

fn explain_database(error: Error, data_dir: &Path) -> Error {
    let cause = match &error {
        Error::Io { source, path, .. } if source.kind() == ErrorKind::NotFound && path.starts_with(data_dir) => {
            format!("{} has no database of etcd", data_dir.display())
        }
        _ if error.is_damage() => error.to_string(),
        _ => return error,
    };
    Error::MemberData { path: data_dir.to_owned(), message: format!("{cause}. {OTHER_SOURCE}") }
}

fn explain(refusal: Refusal, data_dir: &Path) -> Error {
    let (wal_dir, database) = (data_dir.join("member/wal"), data_dir.join("member/snap/db"));
    let mut cause = refusal.to_string();
    let (advice, file) = match refusal {
        Refusal::Failed(Error::Io { source, path, .. }) if source.kind() == ErrorKind::NotFound && path == wal_dir => {
            "it is missing".clone_into(&mut cause);
            (OTHER_SOURCE.to_owned(), database)
        }
        Refusal::Failed(error) => return error,
        Refusal::Loss(_) => {
            let message = format!(
                "{}: {cause}. Keys may be missing or out of date. {OTHER_SOURCE}. To go on with the keys that are \
                 left, run 'dcos-etcdctl recover {} --skip-hash-check --accept data-doubtful' on this member",
                data_dir.display(),
                shell_word(database)
            );
            return Error::MemberData { path: data_dir.to_owned(), message };
        }
        Refusal::Damage(_) => (OTHER_SOURCE.to_owned(), database),
        Refusal::NewerDatabase(file) => (format!("Let etcd install it: {RESTART}, and run the command again"), file),
        Refusal::TooLarge => (format!("Let etcd apply them: {RESTART}, and run the command again"), database),
        Refusal::Entry { is_committed: true, .. } => {
            (format!("Let etcd apply it: {RESTART}, and run the command again"), database)
        }
        Refusal::Entry { is_committed: false, .. } => (
            format!(
                "It is not marked as committed, so etcd applies it only with a quorum of members that have their data. \
                 Without a quorum, you can save the committed writes in the database: {RESTART}"
            ),
            database,
        ),
    };
    let message = format!(
        "the WAL in {} can't be added to the database: {cause}. {advice}. To go on without the writes that are only in \
         the WAL, run 'dcos-etcdctl recover {} --skip-hash-check' on this member",
        wal_dir.display(),
        shell_word(file)
    );
    Error::MemberData { path: data_dir.to_owned(), message }
}

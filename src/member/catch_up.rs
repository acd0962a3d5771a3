//! Adds the writes of a WAL to the database of a data directory, or of an archive of one.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use super::copy::copy_quiet;
use super::replay::{Refusal, Replay};
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result};
use crate::base::option::SALVAGE;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::risk::accept_option;
use crate::snapshot::file::{MemberFiles, SnapshotFile};
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::verify::{VerifiedSnapshot, VerifyOptions, with_temp_file};
use crate::storage::Location;
use crate::storage::disk::{flock_holder, open_trusted};
use crate::storage::encryption::Identities;

const LIMIT: &str = "A write that the disk has dropped is noticed only if the WAL or a later revision shows it";

/// Opens a snapshot for a command: [`SnapshotFile::open`], [`SnapshotFile::unpack`] and [`catch_up`].
pub fn open_snapshot(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<SnapshotFile> {
    catch_up(SnapshotFile::open(location, identities)?.unpack(progress)?, progress)
}

/// Returns a temporary copy of a member's database with the writes that are only in its WAL. If they can't be added,
/// returns the database as it is. A warning says which it is. All other files are returned unchanged.
///
/// # Errors
/// [`Error::MemberData`] if the database has lost writes, or if etcd keeps writing to it; [`Error::Io`];
/// [`Error::Interrupted`].
pub fn catch_up(file: SnapshotFile, progress: &dyn Progress) -> Result<SnapshotFile> {
    catch_up_from(file, None, progress)
}

/// Does the same as [`catch_up`]. If the database is `verified` already, it is not copied.
pub(super) fn catch_up_from(
    file: SnapshotFile,
    verified: Option<VerifiedSnapshot>,
    progress: &dyn Progress,
) -> Result<SnapshotFile> {
    let Some(member) = file.member_files() else { return Ok(file) };
    let subject = match member {
        MemberFiles::Dir(dir) if open_trusted(&dir.join("snap/db")).is_ok_and(|db| flock_holder(&db).is_some()) => {
            "the data directory of a running etcd, so later writes are missing"
        }
        MemberFiles::Dir(_) => "a data directory",
        MemberFiles::Packed(_) => "an archive of a data directory",
    };
    let subject = format!("{} is not a snapshot but {subject}", file.path().display());
    match add_wal(&file, member, verified, progress) {
        Ok(Added { copy, outcome, is_whole }) => {
            let id = if is_whole { ProblemId::MemberFiles } else { ProblemId::DataDoubtful };
            Ok(copy.with_wal_warning(Problem::new(id, format!("{subject}. {outcome}. {LIMIT}"))))
        }
        Err(refusal) => {
            let warning = format!("{subject}. {}", explain(refusal, &file)?);
            Ok(file.with_wal_warning(Problem::new(ProblemId::WalUnread, warning)))
        }
    }
}

/// Returns true if `database` is the file `member/snap/db`, and the WAL beside it would change nothing.
///
/// etcd 3.4 saves the applied index only when a key changes. So the last requests in its WAL can look like lost writes
/// even after a clean stop.
pub(crate) fn is_up_to_date(database: &VerifiedSnapshot, progress: &dyn Progress) -> Result<bool> {
    let path = database.path().canonicalize().unwrap_or_default();
    let Some(dir) = path.ancestors().nth(2).filter(|_| path.ends_with("member/snap/db")) else { return Ok(false) };
    let member = MemberFiles::Dir(dir.to_owned());
    with_temp_file(&path, |spool, dir| match Replay::run_unchecked(database, &member, spool, dir, progress) {
        Ok(replay) => Ok(replay.is_whole && !replay.has_changes()),
        Err(Refusal::Failed(Error::Interrupted)) => Err(Error::Interrupted),
        Err(_) => Ok(false),
    })
}

/// Returns the problems of open data whose keys will be written, with the doubts that a restore would have about it.
pub fn list_problems(reader: &SnapshotReader, progress: &dyn Progress) -> Result<Problems> {
    let problems = reader.warnings().clone().and(reader.find_corrupt_member());
    if problems.find(ProblemId::WalUnread).is_none() || !reader.path().ends_with("snap/db") {
        return Ok(problems);
    }
    let options = VerifyOptions { skip_hash_check: true, ..VerifyOptions::default() };
    match VerifiedSnapshot::open(&Location::local(reader.path()), &options, progress) {
        Err(Error::Interrupted) => Err(Error::Interrupted),
        Ok(database) if is_up_to_date(&database, progress)? => {
            Ok(problems.rename(ProblemId::WalUnread, ProblemId::MemberFiles))
        }
        _ => Ok(problems),
    }
}

/// A database with the writes of its WAL.
struct Added {
    copy: SnapshotFile,
    /// Says what the WAL has added.
    outcome: String,
    /// False if a corruption has cut off later writes, which may have been acknowledged.
    is_whole: bool,
}

fn add_wal(
    file: &SnapshotFile,
    member: &MemberFiles,
    verified: Option<VerifiedSnapshot>,
    progress: &dyn Progress,
) -> std::result::Result<Added, Refusal> {
    let path = file.path();
    // The database comes first, because the WAL of a running member must not be older.
    let database = match (verified, member) {
        (Some(database), _) => database,
        (None, MemberFiles::Dir(dir)) => copy_quiet(dir, path, false, progress)?,
        (None, MemberFiles::Packed(_)) => VerifiedSnapshot::from_file(file, true, progress)?,
    };
    let replay = |spool: &File, dir: &Path| {
        let replay = match Replay::run(&database, member, spool, dir, progress) {
            Ok(replay) => replay,
            Err(Refusal::Failed(error)) => return Err(error),
            Err(refusal) => return Ok(Err(refusal)),
        };
        let mut origin = file.origin().clone();
        origin.warnings.extend(replay.warnings.iter().cloned());
        origin.member_id = Some(replay.member_id);
        let copy = if replay.has_changes() {
            with_temp_file(path, |copy, _| {
                replay.write(copy, progress)?;
                file.with_database(copy, origin.clone())
            })
        } else {
            file.with_database(database.database().source().file(), origin)
        };
        Ok(Ok(Added { copy: copy?, outcome: describe(&replay), is_whole: replay.is_whole }))
    };
    with_temp_file(path, replay)?
}

fn describe(replay: &Replay<'_>) -> String {
    match (replay.writes, replay.is_whole) {
        (0, true) => "Its database already has all writes that are in its WAL".to_owned(),
        (writes, true) => format!("The writes that are only in its WAL ({writes}) are included"),
        (writes, false) => format!("The writes that are only in its WAL are included up to the corruption ({writes})"),
    }
}

/// Says which writes are missing, and how to get them. Returns an error if the WAL is not the cause.
fn explain(refusal: Refusal, file: &SnapshotFile) -> Result<String> {
    const BY_ETCD: &str = "To keep the committed ones, start etcd with --force-new-cluster on a copy of the data \
                           directory, and take a backup of it";
    const MAYBE: &str = "Writes that are only in its WAL may be missing, because";
    // A WAL in the original would hide the separate directory from a later restore.
    const ELSEWHERE: &str =
        "If etcd ran with --wal-dir, copy the files of that directory into member/wal of a copy of the data directory";
    Ok(match refusal {
        Refusal::Failed(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
            format!("{MAYBE} it has no member/wal. {ELSEWHERE}")
        }
        Refusal::Failed(Error::Corrupt { .. } | Error::StorageVersion { .. }) => {
            format!("{MAYBE} they are only added to a database that passes 'dcos-etcdctl verify', or with {SALVAGE}")
        }
        Refusal::Failed(error) => return Err(error),
        loss @ Refusal::Loss(_) => {
            let path = file.path().to_owned();
            let rest = match file.member_files() {
                Some(MemberFiles::Dir(dir)) => format!("pass {}", shell_word(dir.join("snap/db"))),
                _ => "unpack the archive, and pass its file member/snap/db".to_owned(),
            };
            let message = format!(
                "{}: {loss}. Keys may be missing or out of date, even if etcd starts with it. Use another member that \
                 has its data, or a backup. To save what is left, use {SALVAGE}. To go on with this database as it \
                 is, {rest}. To write its data, add {}",
                path.display(),
                accept_option([ProblemId::DataDoubtful])
            );
            return Err(Error::MemberData { path, message });
        }
        Refusal::Damage(cause) => format!("{MAYBE} the WAL can't be added: {cause}. {ELSEWHERE}"),
        Refusal::NewerDatabase(file) => format!(
            "Its database is out of date: the leader has sent a newer one, which etcd has not installed. To read that \
             one, pass {}",
            shell_word(file)
        ),
        other @ (Refusal::TooLarge | Refusal::Entry { .. }) => {
            format!("Its WAL has newer writes, which are missing, because they can't be added: {other}. {BY_ETCD}")
        }
    })
}

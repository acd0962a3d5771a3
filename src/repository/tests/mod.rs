//! Builds repositories for the tests of the data that they give for a revision or a time.

mod histories;
mod restores;
mod revisions;
mod times;

use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};

pub(crate) use super::catalog::new_backup_name;
use super::search::Search;
use super::*;
use crate::base::clock::now_seconds;
use crate::base::progress::NoProgress;
use crate::base::risk::Accepted;
use crate::commands::list::{ListOptions, Listing};
use crate::commands::restore::{NoMoveHooks, OldDirPolicy, RestoreOptions, RestoreReport, RewriteOptions};
use crate::repository::changes::ChangeFileName;
use crate::repository::changes::{
    ChangeFile, ChangeFileId, GapReason, LateRevisions, MemberHash, MergedChangeFile, RecordedChange,
    RecordedCompaction, RecordingStatus, encode_revision,
};
use crate::snapshot::compose::{KeyChange, make_snapshot};
use crate::snapshot::raft::fixture::create_single_member_config;
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::schema::{KeyValue, Revision, RevisionKey, buckets};
use crate::snapshot::verify::{VerifiedSnapshot, VerifyOptions};
use crate::storage::encryption::{Identities, Recipients};

/// 2020-12-14T00:00:00Z.
const START: u64 = 1_607_904_000;

/// Returns a new key for each revision from 2 to `last_revision`. The name of the key is the revision.
fn make_changes(value: &str, last_revision: i64) -> Vec<KeyChange> {
    let make = |revision: i64| KeyChange { key: revision.to_string().into_bytes(), value: Some(value.into()) };
    (2..=last_revision).map(make).collect()
}

/// Adds a backup with the given changes. `revision` is the revision in its name.
fn add_backup(repository: &Path, created_at: u64, revision: i64, changes: &[KeyChange]) {
    let snapshots = repository.join("snapshots");
    fs::create_dir_all(&snapshots).unwrap();
    let name = new_backup_name(created_at, revision);
    make_snapshot(&snapshots.join(format!("{name}.tar.zst")), changes).unwrap();
    fs::write(snapshots.join(format!("{name}.json")), r#"{"archive_size": 0}"#).unwrap();
}

/// Adds a backup with the given changes, which was compacted at its last revision.
fn add_compacted_backup(repository: &Path, created_at: u64, changes: &[KeyChange]) {
    let dir = tempfile::tempdir().unwrap();
    add_backup(dir.path(), START, 2, &changes[..1]);
    let mut file = make_change_file(3, changes);
    let revision = file.header.last_revision;
    file.header.compactions.push(RecordedCompaction { revision, found_at: revision - 1 });
    add_change_file(dir.path(), START, ChangeFileId::NONE, file);
    let (location, identities) = (Location::local(dir.path()), Identities::default());
    let selection = Selection { revision: Some(revision), ..Selection::default() };
    let mut search = Search::new(&location, selection, &identities, &NoProgress).unwrap();
    search.plan().unwrap();
    let Source::BackupWithChanges(composite) = search.open().unwrap() else { panic!() };
    let compacted = tempfile::NamedTempFile::new().unwrap();
    composite.write(compacted.as_file(), false, &NoProgress).unwrap();
    let snapshots = repository.join("snapshots");
    fs::create_dir_all(&snapshots).unwrap();
    let backup = snapshots.join(new_backup_name(created_at, revision));
    let database = fs::read(compacted.path()).unwrap();
    fs::write(backup.with_extension("tar.zst"), [&database, &Sha256::digest(&database)[..]].concat()).unwrap();
    fs::write(backup.with_extension("json"), r#"{"archive_size": 0}"#).unwrap();
}

/// Returns a change file with the changes from `first_revision` on. `all_changes` begins with revision 2.
fn make_change_file(first_revision: i64, all_changes: &[KeyChange]) -> ChangeFile {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster.db");
    let last_revision = make_snapshot(&path, all_changes).unwrap();
    let cluster = VerifiedSnapshot::open(&Location::local(&path), &VerifyOptions::default(), &NoProgress).unwrap();
    let bucket = cluster.database().bucket(buckets::KEY).unwrap().unwrap();
    let mut file = ChangeFile::new("a1".to_owned(), first_revision);
    for main in first_revision..=last_revision {
        let find_value = |tombstone| {
            let at = RevisionKey { revision: Revision { main, sub: 0 }, tombstone };
            cluster.database().get(&bucket, &at.to_bytes()).unwrap()
        };
        let is_deletion = find_value(false).is_none();
        let change = RecordedChange { is_deletion, stored_value: &find_value(is_deletion).unwrap() };
        file.append(&encode_revision([change]));
    }
    file
}

/// Adds a change file to the repository. Returns its id.
fn add_change_file(
    repository: &Path,
    received_at: u64,
    previous_id: ChangeFileId,
    mut file: ChangeFile,
) -> ChangeFileId {
    if file.header.arrivals.is_empty() {
        file.header.arrivals.push((file.header.first_revision, received_at * 1000));
    }
    let name = ChangeFileName {
        last_arrival: received_at,
        first_arrival: received_at,
        first_revision: file.header.first_revision,
        last_revision: file.header.last_revision,
        previous_id,
        id: ChangeFileId::generate(),
        is_encrypted: false,
        incr_from: None,
    };
    ChangeLog::open(&Location::local(repository))
        .write_file(&name, &file.compress().unwrap(), &Recipients::default())
        .unwrap();
    name.id
}

/// Records the changes from `first_revision` on. `all_changes` begins with revision 2.
fn record_changes(repository: &Path, received_at: u64, first_revision: i64, all_changes: &[KeyChange]) {
    add_change_file(repository, received_at, ChangeFileId::NONE, make_change_file(first_revision, all_changes));
}

/// The data that was found, and the backup that it comes from.
#[derive(Debug)]
struct Found {
    reader: SnapshotReader,
    revision: Option<i64>,
    backup: Option<StoredBackup>,
}

fn find(repository: &Path, at: Option<u64>, revision: Option<i64>) -> Result<Found> {
    let selection = Selection { at, revision, ..Selection::default() };
    let (reader, revision) =
        open_reader(&Location::local(repository), selection, false, &Identities::default(), &NoProgress)?;
    let backup = list(repository).snapshots.into_iter().find(|backup| backup.location.to_path() == reader.path());
    Ok(Found { reader, revision, backup })
}

fn list(repository: &Path) -> Listing {
    let repository = Repository::open(&Location::local(repository));
    crate::commands::list::list(&repository, &ListOptions::default(), now_seconds(), &NoProgress).unwrap()
}

/// Returns the last revision of a snapshot, and the value that was written with this revision.
fn read_last_value(Found { reader, revision, .. }: &Found) -> (i64, String) {
    let revision = reader.resolve_revision(*revision).unwrap();
    let found = reader.get_key(revision.to_string().as_bytes(), Some(revision), &NoProgress).unwrap().unwrap();
    (revision, String::from_utf8(found.value).unwrap())
}

/// Restores a time (seconds after `START`) or a revision in a dry run.
fn restore(repository: &Path, seconds: Option<u64>, revision: Option<i64>) -> Result<RestoreReport> {
    let dir = tempfile::tempdir().unwrap();
    let options = RestoreOptions {
        rewrite: RewriteOptions { revision, ..RewriteOptions::default() },
        dry_run: true,
        accepted: Accepted::parse(["other-data".to_owned()]).unwrap(),
        ..RestoreOptions::new(dir.path().join("data"), create_single_member_config())
    };
    let options = RestoreOptions { at: seconds.map(|seconds| START + seconds), ..options };
    crate::commands::restore::restore(&Location::local(repository), &options, &NoProgress, &NoMoveHooks)
}

/// Restores a time (seconds after `START`). Returns the revision, and the time of day in the warning that the data is
/// older.
fn restore_time(repository: &Path, seconds: u64) -> (i64, Option<String>) {
    let report = restore(repository, Some(seconds), None).unwrap();
    let warning = report
        .warnings
        .iter()
        .find_map(|warning| Some(warning.message.split_once("the data is that of 2020-12-14T")?.1));
    (report.revision, warning.map(|warning| warning.split_once('Z').unwrap().0.to_owned()))
}

/// Creates a repository with a backup of revision 20, and a file with the revisions 21 to 30 from ten seconds later.
/// Returns the repository, the id of the file, and all changes of the cluster up to revision 60.
fn make_recording_up_to_revision_30() -> (tempfile::TempDir, ChangeFileId, Vec<KeyChange>) {
    let (dir, changes) = (tempfile::tempdir().unwrap(), make_changes("value", 60));
    add_backup(dir.path(), START, 20, &changes[..19]);
    let id = add_change_file(dir.path(), START + 10, ChangeFileId::NONE, make_change_file(21, &changes[..29]));
    (dir, id, changes)
}

//! Tests of the data that a repository gives for a revision or a time.

use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};

pub(crate) use super::catalog::new_backup_name;
use super::*;
use crate::base::progress::NoProgress;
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
    let selection = Selection { at, revision, flag_suffix: "" };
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

#[test]
fn uses_no_backup_from_before_a_restore_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let old = make_changes("old", 61);
    add_backup(dir.path(), START, 61, &old);
    // The cluster was restored at revision 41.
    let new = [&old[..40], &make_changes("new", 80)[40..]].concat();
    add_backup(dir.path(), START + 60, 41, &new[..40]);
    record_changes(dir.path(), START + 60, 10, &new);

    for revision in [50, 61, 70] {
        let found = find(dir.path(), None, Some(revision)).unwrap();
        assert_eq!(read_last_value(&found), (revision, "new".to_owned()));
    }
}

#[test]
fn uses_later_backup_if_changes_were_recorded_before_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let old = make_changes("old", 90);
    add_backup(dir.path(), START, 20, &old[..19]);
    record_changes(dir.path(), START + 10, 10, &old);
    // The cluster was restored at revision 50. Recording has continued only at revision 81.
    let new = [&old[..49], &make_changes("new", 100)[49..]].concat();
    add_backup(dir.path(), START + 60, 85, &new[..84]);
    record_changes(dir.path(), START + 70, 81, &new);

    for (revision, value) in [(30, "old"), (50, "old"), (51, "new"), (70, "new"), (90, "new")] {
        let snapshot = find(dir.path(), None, Some(revision)).unwrap();
        assert_eq!(read_last_value(&snapshot), (revision, value.to_owned()));
    }
    let before_restore = find(dir.path(), Some(START + 30), Some(70)).unwrap();
    assert_eq!(read_last_value(&before_restore), (70, "old".to_owned()));
}

#[test]
fn ignores_compacted_backups_before_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let old = make_changes("old", 61);
    add_backup(dir.path(), START, 20, &old[..19]);
    record_changes(dir.path(), START, 21, &old);
    add_compacted_backup(dir.path(), START, &old);
    // The cluster was restored at revision 41.
    let new = [&old[..40], &make_changes("new", 80)[40..]].concat();
    add_backup(dir.path(), START + 60, 41, &new[..40]);
    record_changes(dir.path(), START + 60, 10, &new);

    for revision in [61, 70] {
        let found = find(dir.path(), None, Some(revision)).unwrap();
        assert_eq!(read_last_value(&found), (revision, "new".to_owned()));
    }
}

#[test]
fn uses_later_backup_after_compacted_one() {
    let dir = tempfile::tempdir().unwrap();
    add_compacted_backup(dir.path(), START, &make_changes("old", 61));
    let new = make_changes("new", 80);
    add_backup(dir.path(), START + 60, 80, &new);
    record_changes(dir.path(), START + 60, 10, &new);

    let found = find(dir.path(), None, Some(50)).unwrap();

    assert_eq!(read_last_value(&found), (50, "new".to_owned()));
}

#[test]
fn uses_backup_compacted_at_last_revision() {
    let dir = tempfile::tempdir().unwrap();
    let change = |key: &[u8], value: Option<&str>| KeyChange { key: key.to_vec(), value: value.map(Into::into) };
    let before_backup = [&make_changes("value", 50)[..], &[change(b"49", None), change(b"50", Some("new"))]].concat();
    add_compacted_backup(dir.path(), START, &before_backup);
    let mut file = make_change_file(30, &[&before_backup[..], &[change(b"53", Some("value"))]].concat());
    file.header.compactions.push(RecordedCompaction { revision: 52, found_at: 52 });
    add_change_file(dir.path(), START, ChangeFileId::NONE, file);

    for revision in [52, 53] {
        assert_eq!(find(dir.path(), None, Some(revision)).unwrap().backup.unwrap().revision, 52);
    }
}

#[test]
fn uses_an_older_backup_if_the_newest_is_damaged_or_incomplete() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 20, &changes[..19]);
    record_changes(dir.path(), START + 60, 21, &changes);
    // This server had lost the last revisions, so its backup ends at revision 15.
    add_backup(dir.path(), START + 60, 25, &changes[..14]);
    add_backup(dir.path(), START + 60, 30, &changes);
    fs::write(list(dir.path()).snapshots.pop().unwrap().location.to_path(), "damaged").unwrap();

    let found = find(dir.path(), None, Some(85)).unwrap();

    assert_eq!(read_last_value(&found), (85, "value".to_owned()));
    assert_eq!(found.backup.unwrap().revision, 20);
    assert_eq!(list(dir.path()).restorable.last().unwrap().last_revision, 90);
}

#[test]
fn lists_the_backups_of_each_range() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 60);
    let add_file = |seconds, previous_id, first_revision, last_revision: usize| {
        let file = make_change_file(first_revision, &changes[..last_revision - 1]);
        add_change_file(dir.path(), START + seconds, previous_id, file)
    };
    add_backup(dir.path(), START, 20, &changes[..19]);
    // Two recorders have continued the same file.
    let first_id = add_file(10, ChangeFileId::NONE, 21, 30);
    add_file(20, first_id, 31, 40);
    add_file(30, first_id, 31, 60);
    // The cluster was restored twice. It was backed up only after the first restore.
    add_backup(dir.path(), START + 3600, 35, &make_changes("second", 35));
    record_changes(dir.path(), START + 3600, 15, &make_changes("second", 50));
    record_changes(dir.path(), START + 7200, 15, &make_changes("third", 45));
    let backups = list(dir.path()).snapshots;

    let ranges = list(dir.path()).spans;

    let found: Vec<_> = ranges.into_iter().map(|range| (range.last_revision, range.backup_names)).collect();
    let (old, new) = (vec![backups[0].name.clone()], vec![backups[1].name.clone()]);
    assert_eq!(found, [(40, old.clone()), (60, old), (50, new), (45, Vec::new())]);
}

#[test]
fn prefers_changes_that_continue_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 20, &changes[..19]);
    record_changes(dir.path(), START + 60, 21, &changes);
    record_changes(dir.path(), START + 61, 50, &changes);

    let found = find(dir.path(), None, Some(85)).unwrap();
    assert_eq!(read_last_value(&found), (85, "value".to_owned()));

    // The cluster was restored, and there is no backup yet.
    add_backup(dir.path(), START + 62, 90, &changes);
    record_changes(dir.path(), START + 5000, 50, &make_changes("new", 90));
    let error = find(dir.path(), None, Some(85)).unwrap_err().to_string();
    assert!(error.contains("there is no backup of the same cluster and history before it"), "{error}");
}

#[test]
fn uses_same_backup_for_all_members() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 50);
    add_backup(dir.path(), START, 20, &changes[..19]);
    record_changes(dir.path(), START + 60, 21, &changes);
    let find_backup = || find(dir.path(), None, Some(50)).unwrap().backup.unwrap().revision;
    assert_eq!(find_backup(), 20);

    record_changes(dir.path(), START + 3600, 30, &changes);
    add_backup(dir.path(), START + 3600, 50, &changes);

    assert_eq!(find_backup(), 20);
}

#[test]
fn finds_missing_changes_after_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 50, &changes[..40]);
    record_changes(dir.path(), START + 60, 50, &changes);

    let error = find(dir.path(), None, Some(85)).unwrap_err().to_string();

    assert!(error.contains("it ends at revision 41, and the changes 42 to 49 are missing"), "{error}");
}

#[test]
fn restores_no_older_data_than_that_of_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 20, &changes[..19]);
    record_changes(dir.path(), START + 60, 50, &changes);

    let error = find(dir.path(), Some(START + 120), None).unwrap_err().to_string();
    assert!(error.contains("at revision 90, but not all changes since the last backup were recorded"), "{error}");

    add_backup(dir.path(), START + 60, 60, &changes[..59]);
    add_backup(dir.path(), START + 180, 90, &changes);
    let found = find(dir.path(), Some(START + 120), None).unwrap();
    assert_eq!(found.backup.unwrap().revision, 60);
}

/// Covers gardener's etcd-backup-restore#1043 (overlapping files) and #1044 (a backup that is ahead of the first file).
#[test]
fn restores_each_revision_of_overlapping_recordings() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 20, &changes[..19]);
    // Two recorders have recorded the same cluster. The second one has begun before its backup.
    record_changes(dir.path(), START + 60, 21, &changes[..59]);
    record_changes(dir.path(), START + 120, 40, &changes);
    add_backup(dir.path(), START + 120, 50, &changes[..49]);

    for revision in [2, 19, 20, 21, 39, 40, 49, 50, 51, 60, 61, 89, 90] {
        let found = find(dir.path(), None, Some(revision)).unwrap();
        assert_eq!(read_last_value(&found), (revision, "value".to_owned()));
    }
    let error = find(dir.path(), None, Some(91)).unwrap_err().to_string();
    assert!(
        error.ends_with("not all changes up to it were recorded; use --revision 90 (2020-12-14T00:02:00Z)"),
        "{error}"
    );
}

#[test]
fn names_nearest_revisions_if_file_missing() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 20, &changes[..19]);
    record_changes(dir.path(), START + 60, 21, &changes[..49]);
    let missing_id = ChangeFileId::generate();
    add_change_file(dir.path(), START + 120, missing_id, make_change_file(61, &changes));

    let error = find(dir.path(), None, Some(85)).unwrap_err().to_string();
    assert!(error.starts_with("revision 85 can't be restored: not all changes up to it were recorded"), "{error}");
    assert!(error.contains("(the change file *-r60.*-") && error.contains(".zst* is missing)"), "{error}");
    assert!(error.ends_with("; use --revision 50 (2020-12-14T00:01:00Z)"), "{error}");
    let error = find(dir.path(), Some(START + 130), None).unwrap_err().to_string();
    assert!(error.ends_with("is missing); use --revision 50 (2020-12-14T00:01:00Z)"), "{error}");
    // The first time is before all changes.
    for (at, time) in [(START + 30, "00:00:30"), (START + 90, "00:01:30")] {
        let error = find(dir.path(), Some(at), Some(85)).unwrap_err().to_string();
        assert!(error.starts_with(&format!("revision 85 is later than --at 2020-12-14T{time}Z")), "{error}");
    }
}

/// Covers gardener's etcd-backup-restore#1045 and #1046: a lease that has expired must not shift the revisions.
#[test]
fn restores_changes_with_expired_leases() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 20);
    add_backup(dir.path(), START, 20, &changes);
    // Key 20 was deleted with its lease. Key 22 still exists, although its lease had expired when it was recorded.
    let deletion = KeyChange { key: b"20".to_vec(), value: None };
    let mut file = make_change_file(21, &[&changes[..], &[deletion]].concat());
    let kv = KeyValue { key: b"22", create_revision: 22, mod_revision: 22, version: 1, value: b"value", lease: 7 };
    let mut stored_value = Vec::new();
    kv.encode(&mut stored_value);
    let put = RecordedChange { is_deletion: false, stored_value: &stored_value };
    file.append(&encode_revision([put]));
    file.header.leases.insert(7, 0);
    add_change_file(dir.path(), START + 60, ChangeFileId::NONE, file);

    let found = find(dir.path(), None, Some(22)).unwrap();

    assert_eq!(read_last_value(&found), (22, "value".to_owned()));
    let reader = found.reader;
    let [lease] = &reader.leases(&NoProgress).unwrap()[..] else { panic!() };
    assert_eq!((lease.lease.id, lease.lease.ttl, &lease.keys[..]), (7, 1, &[b"22".to_vec()][..]));
    assert!(reader.get_key(b"20", None, &NoProgress).unwrap().is_none());
}

#[test]
fn rejects_changes_of_another_history() {
    let put_key_often = |count| vec![KeyChange { key: b"key".to_vec(), value: Some(b"value".to_vec()) }; count];
    let (old, new) = (make_changes("old", 50), make_changes("new", 50));
    let mut with_wrong_hash = make_change_file(21, &old);
    let etcd_version = "3.5.30".to_owned();
    with_wrong_hash.header.hashes.push(MemberHash { revision: 50, compact_revision: -1, hash: 1, etcd_version });
    for (backup, file, message) in [
        (&old[..19], make_change_file(15, &new), "revision 15: the backup has another change with this revision"),
        (
            &put_key_often(19)[..],
            make_change_file(21, &[&old[..19], &put_key_often(5)].concat()),
            "revision 21: an earlier version of its key is missing",
        ),
        (&old[..19], with_wrong_hash, "at revision 50, the cluster had the hash 1 (compacted at -1)"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        add_backup(dir.path(), START, 20, backup);
        let last_revision = file.header.last_revision;
        add_change_file(dir.path(), START, ChangeFileId::NONE, file);

        let error = find(dir.path(), None, Some(last_revision)).unwrap_err().to_string();

        assert!(error.contains(message), "{error}");
        assert!(error.contains("; use ") && error.contains("--revision 20"), "{error}");
    }
}

#[test]
fn restores_changes_despite_wrong_clock() {
    let dir = tempfile::tempdir().unwrap();
    let changes = make_changes("value", 90);
    add_backup(dir.path(), START, 20, &changes[..19]);
    // The clock was an hour ahead when the second file and the second backup were written.
    let mut previous_id = ChangeFileId::NONE;
    for (received_at, first_revision, last_revision) in [(60, 21, 40), (3700, 41, 60), (180, 61, 90)] {
        let file = make_change_file(first_revision, &changes[..last_revision - 1]);
        previous_id = add_change_file(dir.path(), START + received_at, previous_id, file);
    }
    add_backup(dir.path(), START + 3760, 60, &changes[..59]);

    let found = find(dir.path(), None, Some(85)).unwrap();
    assert_eq!((read_last_value(&found).0, found.backup.unwrap().revision), (85, 20));
    assert_eq!(read_last_value(&find(dir.path(), Some(START + 4000), None).unwrap()).0, 90);
    for (at, message) in [(100, "the clock was set back"), (1000, "pass --revision 40 for the last known")] {
        let error = find(dir.path(), Some(START + at), None).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

/// Restores a time (seconds after `START`) or a revision in a dry run.
fn restore(repository: &Path, seconds: Option<u64>, revision: Option<i64>) -> Result<RestoreReport> {
    let dir = tempfile::tempdir().unwrap();
    let options = RestoreOptions {
        derive_token: true,
        rewrite: RewriteOptions { revision, ..RewriteOptions::default() },
        dry_run: true,
        ..RestoreOptions::new(dir.path().join("data"), create_single_member_config())
    };
    let options = RestoreOptions { at: seconds.map(|seconds| START + seconds), ..options };
    crate::commands::restore::restore(&Location::local(repository), &options, &NoProgress, &NoMoveHooks)
}

/// Restores a time (seconds after `START`). Returns the revision, and the time of day in the warning that the data is
/// older.
fn restore_time(repository: &Path, seconds: u64) -> (i64, Option<String>) {
    let report = restore(repository, Some(seconds), None).unwrap();
    let warning = report.warnings.iter().find_map(|warning| warning.strip_prefix("the data is that of 2020-12-14T"));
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

#[test]
fn refuses_a_time_after_a_backup_in_a_gap() {
    let (dir, mut previous_id, changes) = make_recording_up_to_revision_30();
    add_backup(dir.path(), START + 60, 40, &changes[..39]);
    assert_eq!(restore_time(dir.path(), 90), (40, Some("00:01:00".to_owned())));

    // The recorder has started again, and has received the missed revisions in two files.
    for mut file in [make_change_file(31, &changes[..34]), make_change_file(36, &changes)] {
        let written_after = (START + 10) * 1000;
        file.header.late.push(LateRevisions { first: 31, last: 60, written_after });
        previous_id = add_change_file(dir.path(), START + 120, previous_id, file);
    }

    for (seconds, advice) in [(30, "pass --revision 30 for"), (90, "pass --revision 40 for")] {
        let error = restore(dir.path(), Some(seconds), None).unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
    assert_eq!(restore_time(dir.path(), 60), (40, None));
}

#[test]
fn uses_the_recorder_that_caught_up_first() {
    let (dir, id, changes) = make_recording_up_to_revision_30();
    for seconds in [20, 30] {
        let mut file = make_change_file(31, &changes);
        file.header.late.push(LateRevisions { first: 31, last: 60, written_after: (START + 10) * 1000 });
        add_change_file(dir.path(), START + seconds, id, file);
    }

    assert_eq!(restore_time(dir.path(), 25).0, 60);
    let error = restore(dir.path(), Some(15), None).unwrap_err().to_string();
    assert!(error.contains("pass --revision 30 for"), "{error}");
}

#[test]
fn warns_about_a_time_before_a_restore_of_the_cluster() {
    // The restored cluster has lower revisions, the next revision, or higher ones.
    for (first_revision, last_revision) in [(10, 25), (31, 40), (50, 60)] {
        let (dir, _, _) = make_recording_up_to_revision_30();
        let file = make_change_file(first_revision, &make_changes("new", last_revision));
        add_change_file(dir.path(), START + 120, GapReason::ClusterRestored.into(), file);

        assert_eq!(restore_time(dir.path(), 90), (30, Some("00:00:10".to_owned())));
    }
}

#[test]
fn warns_about_a_time_after_the_end_of_the_recording() {
    let (dir, _, changes) = make_recording_up_to_revision_30();
    let change_log = ChangeLog::open(&Location::local(dir.path()));
    assert_eq!(restore_time(dir.path(), 90), (30, Some("00:00:10".to_owned())));

    change_log.write_status(RecordingStatus { saved_until: START + 60, last_revision: 30, cluster_id: 0 }).unwrap();
    assert_eq!(restore_time(dir.path(), 60), (30, None));
    assert_eq!(restore_time(dir.path(), 90), (30, Some("00:01:00".to_owned())));

    // A new recording has begun with a backup, and has no change file yet.
    add_backup(dir.path(), START + 120, 60, &changes);
    change_log.write_status(RecordingStatus { saved_until: START + 180, last_revision: 60, cluster_id: 0 }).unwrap();
    assert_eq!(restore_time(dir.path(), 90), (30, Some("00:00:10".to_owned())));
    assert_eq!(restore_time(dir.path(), 150), (60, None));
}

#[test]
fn ignores_later_changes_in_a_backup_of_the_same_second() {
    let (dir, id, changes) = make_recording_up_to_revision_30();
    let mut file = make_change_file(31, &changes[..30]);
    file.header.arrivals.push((31, (START + 60) * 1000 + 300));
    add_change_file(dir.path(), START + 60, id, file);
    add_backup(dir.path(), START + 60, 31, &changes[..30]);

    assert_eq!(restore_time(dir.path(), 59), (30, None));
    assert_eq!(restore_time(dir.path(), 60), (30, None));
    assert_eq!(restore_time(dir.path(), 61).0, 31);

    // Without an earlier backup, the time of the backup can still be restored.
    fs::remove_dir_all(dir.path().join("snapshots")).unwrap();
    add_backup(dir.path(), START + 60, 31, &changes[..30]);
    assert_eq!(restore_time(dir.path(), 60), (31, None));
}

#[test]
fn reports_the_backup_that_users_and_roles_come_from() {
    let (dir, _, _) = make_recording_up_to_revision_30();

    for (revision, start) in [(25, "add the recorded changes after"), (15, "read revision 15 from")] {
        let report = restore(dir.path(), None, Some(revision)).unwrap();
        let note = &report.changes[0];
        assert!(note.starts_with(&format!("{start} 20201214T000000Z-r20-")), "{note}");
        assert!(note.contains("; users and roles are those of this backup; alarms are removed"), "{note}");
    }
}

#[test]
fn does_not_discard_the_backup_to_which_changes_are_added() {
    let ((repository, _, _), dir) = (make_recording_up_to_revision_30(), tempfile::tempdir().unwrap());
    let data_dir = dir.path().join("data");
    fs::create_dir_all(data_dir.join("member/wal")).unwrap();
    fs::rename(repository.path().join("snapshots"), data_dir.join("snapshots")).unwrap();
    std::os::unix::fs::symlink(data_dir.join("snapshots"), repository.path().join("snapshots")).unwrap();
    let options = RestoreOptions {
        existing: OldDirPolicy::Discard,
        rewrite: RewriteOptions { revision: Some(25), ..RewriteOptions::default() },
        ..RestoreOptions::new(data_dir, create_single_member_config())
    };

    let error =
        crate::commands::restore::restore(&Location::local(repository.path()), &options, &NoProgress, &NoMoveHooks);

    assert!(error.unwrap_err().to_string().contains("which --discard-old would delete"));
}

#[test]
fn restores_from_a_merged_file() {
    let (dir, previous_id, changes) = make_recording_up_to_revision_30();
    let small_files = [make_change_file(31, &changes[..39]), make_change_file(41, &changes)];
    let mut merged = MergedChangeFile::new(&small_files[0]).unwrap();
    merged.append_file(&small_files[1]).unwrap();
    small_files.into_iter().fold(previous_id, |id, file| add_change_file(dir.path(), START + 60, id, file));
    let change_log = ChangeLog::open(&Location::local(dir.path()));
    let last_small_file = change_log.list_files().unwrap().newest().unwrap();
    let name = ChangeFileName { first_revision: 31, previous_id, ..last_small_file };
    change_log.write_file(&name, &merged.to_bytes().unwrap(), &Recipients::default()).unwrap();
    let files = change_log.list_files().unwrap();
    assert_eq!(files.superseded_files().count(), 2);
    for file in files.superseded_files() {
        fs::write(change_log.path_of(file), "damaged").unwrap();
    }

    for revision in [30, 31, 40, 41, 60] {
        let found = find(dir.path(), None, Some(revision)).unwrap();
        assert_eq!(read_last_value(&found), (revision, "value".to_owned()));
    }
}

#[test]
fn reads_only_the_needed_change_files() {
    let (dir, mut previous_id, _) = make_recording_up_to_revision_30();
    let changes = make_changes("value", 100);
    for (seconds, first_revision, last_revision) in [(20, 31, 80), (40, 81, 90), (50, 91, 100)] {
        let file = make_change_file(first_revision, &changes[..last_revision - 1]);
        previous_id = add_change_file(dir.path(), START + seconds, previous_id, file);
    }
    add_backup(dir.path(), START + 30, 80, &changes[..79]);
    let change_log = ChangeLog::open(&Location::local(dir.path()));
    for file in change_log.list_files().unwrap().iter().filter(|file| [21, 91].contains(&file.first_revision)) {
        fs::write(change_log.path_of(file), "damaged").unwrap();
    }

    assert_eq!(read_last_value(&find(dir.path(), None, Some(90)).unwrap()).0, 90);
    assert!(find(dir.path(), None, Some(91)).is_err());
}

#[test]
fn takes_the_newest_complete_backup_up_to_a_time() {
    let (dir, changes) = (tempfile::tempdir().unwrap(), make_changes("value", 30));
    add_backup(dir.path(), START, 10, &changes[..9]);
    add_backup(dir.path(), START + 60, 20, &changes[..19]);
    add_backup(dir.path(), START + 120, 30, &changes);
    fs::remove_file(list(dir.path()).snapshots[2].location.to_path().with_extension("").with_extension("json"))
        .unwrap();
    let find_backup = |seconds: Option<u64>, revision| {
        find(dir.path(), seconds.map(|seconds| START + seconds), revision).unwrap().backup.unwrap().revision
    };

    assert_eq!([None, Some(0), Some(59), Some(60)].map(|seconds| find_backup(seconds, None)), [20, 10, 10, 20]);
    assert_eq!([9, 10, 11].map(|revision| find_backup(None, Some(revision))), [10, 10, 20]);
    let error = find(dir.path(), Some(START - 1), None).unwrap_err().to_string();
    assert!(error.contains("no backup from 2020-12-13T23:59:59Z or earlier; the oldest one is 2020"), "{error}");
}

#[test]
fn offers_a_revision_that_only_the_backups_before_a_restore_have() {
    let (dir, old, new) = (tempfile::tempdir().unwrap(), make_changes("old", 20), make_changes("new", 15));
    add_backup(dir.path(), START, 20, &old);
    add_backup(dir.path(), START + 60, 15, &[&old[..4], &new[4..]].concat());

    let found = find(dir.path(), None, Some(8)).unwrap();
    assert_eq!(read_last_value(&found), (8, "new".to_owned()));
    assert!(found.reader.warnings()[0].ends_with("pass --revision 8 --at 2020-12-14T00:00:00Z"), "{found:?}");
    let error = find(dir.path(), None, Some(18)).unwrap_err().to_string();
    assert!(error.ends_with("pass --revision 18 --at 2020-12-14T00:00:00Z"), "{error}");
    for revision in [8, 18] {
        assert_eq!(read_last_value(&find(dir.path(), Some(START), Some(revision)).unwrap()).1, "old");
    }
}

#[test]
fn adds_changes_to_a_backup_that_is_named_by_its_path() {
    let (dir, _, _) = make_recording_up_to_revision_30();
    let archive = list(dir.path()).snapshots[0].location.clone();
    let open = |at, revision| {
        let selection = Selection { at, revision, flag_suffix: "" };
        open_reader(&archive, selection, false, &Identities::default(), &NoProgress)
    };

    assert_eq!(open(None, Some(25)).unwrap().0.current_revision(), 25);
    assert!(open(None, Some(31)).unwrap_err().to_string().contains("revision 31 can't be restored"));
    assert!(open(Some(START), None).unwrap_err().to_string().contains("is a single file"));
}

#[test]
fn refuses_a_newest_backup_from_the_future() {
    let (dir, changes) = (tempfile::tempdir().unwrap(), make_changes("value", 10));
    add_backup(dir.path(), START, 10, &changes);
    add_backup(dir.path(), 100 * START, 10, &changes);
    let cluster = ClusterIdentity { cluster_id: "a1".to_owned(), members: Vec::new() };

    let error = find(dir.path(), None, None).unwrap_err().to_string();
    let warnings = Repository::open(&Location::local(dir.path())).check_new_backup(&cluster, false).unwrap();

    assert!(error.contains("is from the future"), "{error}");
    assert!(warnings.iter().any(|warning| warning.contains("correct the clock of this machine")), "{warnings:?}");
}

#[test]
fn explains_missing_and_empty_repositories() {
    let dir = tempfile::tempdir().unwrap();

    let error = find(dir.path(), None, None).unwrap_err().to_string();
    assert!(error.contains("without a complete backup"), "{error}");
    let error = find(&dir.path().join("absent/"), None, None).unwrap_err().to_string();
    assert!(error.starts_with("opening") && error.contains("absent"), "{error}");
}

#[test]
fn a_random_drill_takes_a_restorable_revision_with_its_history() {
    let (dir, _, old) = make_recording_up_to_revision_30();
    // The cluster was restored at revision 25. The last recording has no backup.
    let new = [&old[..24], &make_changes("new", 28)[24..]].concat();
    add_backup(dir.path(), START + 3600, 25, &new[..24]);
    record_changes(dir.path(), START + 3610, 26, &new);
    record_changes(dir.path(), START + 7200, 50, &old);
    let repository = Repository::open(&Location::local(dir.path()));

    for _ in 0..30 {
        let plan =
            crate::commands::drill::plan(&repository, Selection::default(), true, &Identities::default(), &NoProgress)
                .unwrap();

        let (revision, value) = read_last_value(&find(dir.path(), plan.at, plan.revision).unwrap());
        let is_new = plan.at.unwrap() > START + 3600;
        assert!((20..=if is_new { 28 } else { 30 }).contains(&revision), "{plan:?}");
        assert_eq!(value, if is_new && revision > 25 { "new" } else { "value" });
    }
}

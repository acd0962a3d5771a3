//! Tests of restores and drills from a repository: the files that they read, and their reports.

use super::*;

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
    let last_small_file = change_log.list_files().unwrap().recordings()[0][0];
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
fn adds_changes_to_a_backup_that_is_named_by_its_path() {
    let (dir, _, _) = make_recording_up_to_revision_30();
    let archive = list(dir.path()).snapshots[0].location.clone();
    let open = |at, revision| {
        let selection = Selection { at, revision, ..Selection::default() };
        open_reader(&archive, selection, false, &Identities::default(), &NoProgress)
    };

    assert_eq!(open(None, Some(25)).unwrap().0.current_revision(), 25);
    assert!(open(None, Some(31)).unwrap_err().to_string().contains("revision 31 can't be restored"));
    assert!(open(Some(START), None).unwrap_err().to_string().contains("is a single file"));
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

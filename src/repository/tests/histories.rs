//! Tests of the choice of a backup if the cluster was restored, so that revisions repeat.

use super::*;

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

#[test]
fn offers_a_revision_that_only_the_backups_before_a_restore_have() {
    let (dir, old, new) = (tempfile::tempdir().unwrap(), make_changes("old", 20), make_changes("new", 15));
    add_backup(dir.path(), START, 20, &old);
    add_backup(dir.path(), START + 60, 15, &[&old[..4], &new[4..]].concat());

    let found = find(dir.path(), None, Some(8)).unwrap();
    assert_eq!(read_last_value(&found), (8, "new".to_owned()));
    assert!(found.reader.warnings()[0].message.ends_with("pass --revision 8 --at 2020-12-14T00:00:00Z"), "{found:?}");
    let error = find(dir.path(), None, Some(18)).unwrap_err().to_string();
    assert!(error.ends_with("pass --revision 18 --at 2020-12-14T00:00:00Z"), "{error}");
    for revision in [8, 18] {
        assert_eq!(read_last_value(&find(dir.path(), Some(START), Some(revision)).unwrap()).1, "old");
    }
}

/// Adds a backup of a cluster at the first of these seconds after `START`, and a change file in each of them.
fn add_recorded_cluster(repository: &Path, cluster: &str, revision: i64, seconds: &[u64]) {
    let changes = make_changes(cluster, 40);
    let up_to = |revision: i64| &changes[..usize::try_from(revision).unwrap() - 1];
    let backup = repository.join("snapshots").join(new_backup_name(START + seconds[0], revision));
    fs::create_dir_all(backup.parent().unwrap()).unwrap();
    make_snapshot(&backup.with_extension("tar.zst"), up_to(revision)).unwrap();
    fs::write(backup.with_extension("json"), format!(r#"{{"archive_size": 0, "cluster_id": "{cluster}"}}"#)).unwrap();
    let mut previous = ChangeFileId::NONE;
    for (revision, second) in (revision + 1..).zip(seconds) {
        let mut file = make_change_file(revision, up_to(revision));
        cluster.clone_into(&mut file.header.cluster_id);
        previous = add_change_file(repository, START + second, previous, file);
    }
}

#[test]
fn a_cluster_is_a_second_one_only_if_it_writes_after_the_second_in_which_the_other_begins() {
    for (old_seconds, is_shared) in [(&[0][..], false), (&[1], true), (&[0, 5], true)] {
        let dir = tempfile::tempdir().unwrap();
        add_recorded_cluster(dir.path(), "a1", 10, old_seconds);
        add_recorded_cluster(dir.path(), "b2", 20, &[0, 5]);

        let warnings = list(dir.path()).warnings.messages().concat();

        assert_eq!(warnings.contains("two clusters have written"), is_shared, "{old_seconds:?}: {warnings}");
    }
}

//! Tests of the files that `prune` keeps.

use std::collections::BTreeSet;
use std::fs::{self, File};

use proptest::prelude::*;

use super::*;
use crate::base::clock::format_stamp;
use crate::base::clock::now_seconds;
use crate::base::progress::NoProgress;
use crate::commands::list::{ListOptions, list};
use crate::repository::changes::{ChangeFile, ListedChangeFile, RecordedChange, encode_revision};
use crate::repository::tests::new_backup_name;
use crate::repository::timeline::{Fact, FileState, ManifestFacts, Want};
use crate::storage::Location;
use std::time::{Duration, SystemTime};

fn prune_at(repository: &Repository, rules: KeepRules, dry_run: bool, now: u64) -> PruneReport {
    prune(repository, &PruneOptions { rules, dry_run, ..PruneOptions::default() }, now, &NoProgress).unwrap()
}

fn list_backups(repository: &Repository) -> Vec<StoredBackup> {
    list(repository, &ListOptions::default(), now_seconds(), &NoProgress).unwrap().snapshots
}

/// Returns the files that the kept backups don't need, if only names are known, as for encrypted files. Each backup is
/// its time, its revision, and whether it is kept.
fn find_unneeded(
    files: impl IntoIterator<Item = ChangeFileName>,
    backups: &[(u64, i64, bool)],
    failed: &[u64],
) -> Vec<ChangeFileName> {
    let store = |&(created_at, revision, _): &(u64, i64, bool)| {
        let (name, location) = (created_at.to_string(), Location::local(""));
        StoredBackup::new(name, location, created_at, revision, 1, true)
    };
    let mut timeline = Timeline::new(Location::local(""), backups.iter().map(store).collect(), 2 * START);
    timeline
        .add_changes(files.into_iter().map(|name| ListedChangeFile { name, size: 1000, modified: 0 }).collect(), None);
    let kept = (0..backups.len()).filter(|backup| backups[*backup].2).collect();
    let answer = |want| match want {
        Want::Drills(_) => {
            Fact::Drills(0, failed.iter().map(|time| make_failed_drill(&time.to_string(), *time)).collect())
        }
        Want::Manifest(backup) => Fact::Manifest(backup, ManifestFacts::Read(Box::default())),
        Want::Archive(backup) => Fact::Archive(backup, Ok(())),
        Want::File(name) => Fact::File(name, FileState::Locked),
        Want::Contents(_) => unreachable!("all backups are ours"),
        Want::Tail(holder, revision) => {
            Fact::Tail(holder, revision, Err(Error::NoKey { path: "".into(), message: String::new() }))
        }
    };
    loop {
        let (unneeded, wants) = (timeline.unneeded_files(&kept), timeline.take_wants());
        if wants.is_empty() {
            return unneeded;
        }
        timeline.learn(wants.into_iter().map(answer));
    }
}

fn make_failed_drill(backup: &str, finished_at: u64) -> DrillResult {
    DrillResult { seconds: 1.0, members: 3, ..DrillResult::mark(backup.to_owned(), finished_at, "damaged".to_owned()) }
}

#[test]
fn deletes_only_old_backups_and_old_incomplete_files() {
    let dir = tempfile::tempdir().unwrap();
    let repository = Repository::open(&Location::local(dir.path()));
    let snapshots = dir.path().join("snapshots");
    fs::create_dir(&snapshots).unwrap();
    let deleted =
        ["20201201T000000Z-r1-4f2a9c.json", "20201201T000000Z-r1-4f2a9c.tar.zst", "20201203T000000Z-r3-4f2a9c.json"];
    let kept = [
        "20201202T000000Z-r2-4f2a9c.tar.zst",
        "20201204T000000Z-r4-4f2a9c.json",
        "20201204T000000Z-r4-4f2a9c.tar.gz.age",
        "20201205T000000Z-r5-4f2a9c.json",
        "20201205T000000Z-r5-4f2a9c.tar.zst",
        "20201206T000000Z-r7-4f2a9c.json",
        "20201206T000000Z-r7-4f2a9c.tar.zst",
        // The clock of the machine that backed up was wrong.
        "99990101T000000Z-r3-4f2a9c.json",
        "99990101T000000Z-r3-4f2a9c.tar.zst",
        "holiday.json",
        "holiday.tar.zst",
    ];
    for name in deleted.iter().chain(&kept) {
        let path = snapshots.join(name);
        fs::write(&path, r#"{"archive_size": 0}"#).unwrap();
        let file = File::options().write(true).open(path).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(2 * MIN_ORPHAN_AGE)).unwrap();
    }
    // The archive was copied only in part.
    fs::write(snapshots.join("20201206T000000Z-r7-4f2a9c.json"), r#"{"archive_size": 1000}"#).unwrap();
    let running = "20201206T000000Z-r6-4f2a9c.tar.zst";
    File::create(snapshots.join(running)).unwrap();
    // The newest backup can't be restored, so the one before it must be kept.
    repository.add_drill_result(&make_failed_drill("20201205T000000Z-r5-4f2a9c", 1_607_904_000)).unwrap();
    fs::write(dir.path().join("drills/20210101T000000Z-4f2a9c.json"), "damaged").unwrap();
    let list_files = || -> BTreeSet<String> {
        fs::read_dir(&snapshots).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
    };
    let changes = dir.path().join("changes");
    fs::create_dir(&changes).unwrap();
    for (day, hour) in [(1, "05"), (4, "23"), (7, "01")] {
        let time = format!("2020120{day}T{hour}0000Z");
        let name = format!("{time}-{time}.r{day}-r{day}.0000000000000000-000000000000000{day}.zst");
        File::create(changes.join(name)).unwrap();
    }
    let rules = KeepRules { last: 1, ..KeepRules::default() };

    // The manifests have an old time, but were copied just now.
    assert!(prune_at(&repository, rules, true, now_seconds()).incomplete.is_empty());
    let later = now_seconds() + 2 * MIN_ORPHAN_AGE;
    let plan = prune_at(&repository, rules, true, later);

    assert_eq!(list_files().len(), deleted.len() + kept.len() + 1);
    let keep: Vec<_> = plan.decisions.iter().map(|decision| (decision.backup.revision, &*decision.keep)).collect();
    assert_eq!(keep, [(1, &[][..]), (4, &["newest", "last"]), (5, &["newest"]), (7, &["newest"]), (3, &["newest"])]);
    assert_eq!(plan.incomplete, deleted[2..]);
    assert_eq!(plan.change_files, 1);

    assert_eq!(prune_at(&repository, rules, false, later).decisions, plan.decisions);
    // The stand-ins for archives are corrupt, which the next job must report.
    let (events, left): (Vec<_>, Vec<_>) = list_files().into_iter().partition(|name| name.ends_with(".backup-corrupt"));
    assert_eq!(events.len(), 1);
    let left: BTreeSet<_> = left.into_iter().filter(|name| !name.ends_with(".policy.last-1.within-0")).collect();
    assert_eq!(left, kept.iter().chain(&[running]).map(|name| (*name).to_owned()).collect());
}

#[test]
fn keeps_a_manifest_without_its_archive_for_a_day() {
    let dir = tempfile::tempdir().unwrap();
    let repository = Repository::open(&Location::local(dir.path()));
    let manifest = dir.path().join("snapshots/20201201T000000Z-r1-4f2a9c.json");
    fs::create_dir(dir.path().join("snapshots")).unwrap();
    fs::write(&manifest, r#"{"archive_size": 0}"#).unwrap();

    for (hours, is_kept) in [(23, true), (25, false)] {
        prune_at(&repository, KeepRules { last: 1, ..KeepRules::default() }, false, now_seconds() + hours * HOUR);
        assert_eq!(manifest.exists(), is_kept, "after {hours} hours");
    }
}

#[test]
fn deletes_small_files_only_after_it_has_read_their_old_merged_file() {
    check_merged_deletion("", false);
}

#[test]
fn an_encrypted_merged_file_is_checked_by_its_stored_hash() {
    check_merged_deletion(".age", true);
}

#[test]
fn keeps_small_files_if_their_encrypted_merged_file_has_no_hash() {
    check_merged_deletion(".age", false);
}

fn check_merged_deletion(suffix: &str, has_hash: bool) {
    let dir = tempfile::tempdir().unwrap();
    let (repository, changes) = (Repository::open(&Location::local(dir.path())), dir.path().join("changes"));
    fs::create_dir(&changes).unwrap();
    let [.., merged] = [(1, 1), (2, 2), (1, 2)].map(|(first, last)| {
        let mut file = ChangeFile::new("a1".to_owned(), first);
        let change = encode_revision([RecordedChange { is_deletion: false, stored_value: b"value" }]);
        (first..=last).for_each(|_| file.append(&change));
        let name =
            format!("20201217T060000Z-20201217T060000Z.r{first}-r{last}.{:016x}-{last:016x}.zst", first - 1) + suffix;
        let (parsed, content) = (ChangeFileName::parse_name(&name).unwrap(), file.compress().unwrap());
        fs::write(changes.join(&name), &content).unwrap();
        if has_hash {
            repository.changes().write_hash(&parsed, &blake3::hash(&content)).unwrap();
        }
        changes.join(name)
    });
    let count_deleted = |seconds: u64| {
        prune_at(&repository, KeepRules { last: 1, ..KeepRules::default() }, false, now_seconds() + seconds)
            .change_files
    };
    let whole = fs::read(&merged).unwrap();

    assert_eq!(count_deleted(0), 0);
    for len in [0, whole.len() - 1] {
        fs::write(&merged, &whole[..len]).unwrap();
        assert_eq!(count_deleted(HOUR), 0);
    }
    fs::write(&merged, &whole).unwrap();
    let can_be_checked = suffix.is_empty() || has_hash;
    assert_eq!(count_deleted(HOUR), if can_be_checked { 2 } else { 0 });
    assert_eq!(fs::read_dir(&changes).unwrap().count(), if can_be_checked { 1 } else { 3 });
    assert!(merged.exists());
    assert_eq!(fs::read_dir(dir.path().join("hashes")).map_or(0, Iterator::count), usize::from(has_hash));
}

#[test]
fn keeps_the_changes_until_the_next_good_backup() {
    let backups = [(1, true), (3, false), (5, false), (7, true)].map(|(day, is_kept)| (day * 86_400, 1, is_kept));
    let names = [2, 4, 6, 8].map(|day| {
        let name = format!("197001{0:02}T000000Z-197001{0:02}T000000Z.r{day}0-r{day}0", day + 1);
        ChangeFileName::parse_name(&format!("{name}.0000000000000000-000000000000000{day}.zst")).unwrap()
    });

    assert_eq!(find_unneeded(names, &backups, &[3 * 86_400]), names[2..3]);
}

const HOUR: u64 = 3600;

/// 2020-12-14T00:00:00Z.
const START: u64 = 1_607_904_000;

/// Returns the file that a recorder has written in an hour, with 100 revisions. Its id is `id_offset` plus the
/// hour.
///
/// `clock_error` is the number of hours by which the clock of the recorder was ahead.
fn make_hourly_file(id_offset: u64, hour: u64, clock_error: i64) -> ChangeFileName {
    let [first_arrival, last_arrival] =
        [5, 55].map(|minute| (START + hour * HOUR + minute * 60).strict_add_signed(clock_error * 3600));
    let [first, last] = [first_arrival, last_arrival].map(format_stamp);
    let (id, previous_id) = (id_offset + hour, if hour == 1 { 0 } else { id_offset + hour - 1 });
    let name = format!("{first}-{last}.r{hour}00-r{hour}99.{previous_id:016x}-{id:016x}.zst");
    ChangeFileName::parse_name(&name).unwrap()
}

/// Returns the ids of the files that are not needed if the backups of the hours 2 and 9 are kept.
///
/// There is a backup at the start of each hour. `hour_2_backup_clock_error` is the number of hours by which the
/// clock was ahead when the backup of hour 2 was taken.
fn find_unneeded_ids(files: impl IntoIterator<Item = ChangeFileName>, hour_2_backup_clock_error: i64) -> BTreeSet<u64> {
    let mut backups: Vec<_> = (1..=9)
        .map(|hour: u64| {
            let clock_error = if hour == 2 { hour_2_backup_clock_error } else { 0 };
            let created_at = (START + hour * HOUR).strict_add_signed(clock_error * 3600);
            (created_at, hour.cast_signed() * 100 - 1, [2, 9].contains(&hour))
        })
        .collect();
    backups.sort_unstable();
    let unneeded = find_unneeded(files, &backups, &[]);
    let parse_id = |file: &ChangeFileName| {
        let name = file.to_string();
        let ids = name.split('.').nth(2).unwrap();
        u64::from_str_radix(ids.split_once('-').unwrap().1, 16).unwrap()
    };
    unneeded.iter().map(parse_id).collect()
}

#[test]
fn keeps_needed_changes_despite_wrong_clock() {
    // The files of the hours 2 and 9 are needed. Their neighbors 1, 3 and 8 are kept, too.
    for (hours_with_wrong_clock, recorder_clock_error, backup_clock_error, unneeded) in [
        (0..=0, 0, 0, &[4, 5, 6, 7][..]),
        (2..=2, 24, 0, &[4, 5, 6, 7]),
        (2..=2, -24, 0, &[4, 5, 6, 7]),
        (1..=9, 24, 0, &[]),
        (1..=9, -24, 0, &[4, 5, 6, 7]),
        (0..=0, 0, 3, &[6, 7]),
        (0..=0, 0, -24, &[4, 5, 6, 7]),
    ] {
        let files = (1..=9).map(|hour| {
            let is_clock_wrong = hours_with_wrong_clock.contains(&hour);
            make_hourly_file(0, hour, if is_clock_wrong { recorder_clock_error } else { 0 })
        });

        let found = find_unneeded_ids(files, backup_clock_error);

        let errors = (hours_with_wrong_clock, recorder_clock_error, backup_clock_error);
        assert_eq!(found, unneeded.iter().copied().collect(), "{errors:?}");
    }
}

/// They are the only copy if the merged file is corrupt.
#[test]
fn keeps_the_small_files_of_a_needed_merged_file() {
    let [first, last] = [3, 6].map(|hour| make_hourly_file(0, hour, 0));
    let merged =
        ChangeFileName { last_arrival: last.last_arrival, last_revision: last.last_revision, id: last.id, ..first };
    let files = (1..=9).map(|hour| make_hourly_file(0, hour, 0));

    assert_eq!(find_unneeded_ids(files.chain([merged]), 0), [7].into());
}

#[test]
fn keeps_changes_continued_with_wrong_clock() {
    let first = (1..=4).map(|hour| make_hourly_file(0, hour, 0));
    let second = (4..=9).map(|hour| {
        let file = make_hourly_file(100, hour, -48);
        let previous_id = if hour == 4 { make_hourly_file(0, 3, 0).id } else { file.previous_id };
        ChangeFileName { previous_id, ..file }
    });

    let unneeded = find_unneeded(first.chain(second), &[(START + 2 * HOUR, 199, true)], &[]);

    assert_eq!(unneeded, []);
}

#[test]
fn deletes_histories_that_fit_no_backup() {
    // The clock of the second recorder is wrong, and the first one has the same changes.
    let two_recorders = (1..=9).flat_map(|hour| [make_hourly_file(0, hour, 0), make_hourly_file(100, hour, -24)]);
    assert_eq!(find_unneeded_ids(two_recorders, 0), (4..=7).chain(101..=109).collect());
    // The cluster was restored a day ago, and had higher revisions before.
    let old_history = (1..=20).map(|hour| make_hourly_file(100, hour, -48));
    let files = (1..=9).map(|hour| make_hourly_file(0, hour, 0)).chain(old_history);
    assert_eq!(find_unneeded_ids(files, 0), (4..=7).chain(101..=120).collect());
}

#[test]
fn keeps_a_truncated_archive_that_may_still_be_copied() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = dir.path().join("snapshots");
    fs::create_dir(&snapshots).unwrap();
    let names = ["20201201T000000Z-r1-4f2a9c", "20201202T000000Z-r2-4f2a9c", "20201203T000000Z-r3-4f2a9c"];
    for (name, archive_size) in names.into_iter().zip([0, 1000, 0]) {
        File::create(snapshots.join(format!("{name}.tar.zst"))).unwrap();
        fs::write(snapshots.join(format!("{name}.json")), format!("{{\"archive_size\": {archive_size}}}")).unwrap();
    }
    let repository = Repository::open(&Location::local(dir.path()));

    let report = prune_at(&repository, KeepRules { last: 2, ..KeepRules::default() }, false, now_seconds());

    let keep: Vec<String> = report.decisions.iter().map(|decision| decision.keep.join(", ")).collect();
    assert_eq!(keep, ["last", "incomplete", "newest, last"]);
    let list_problems = || -> Vec<_> { list_backups(&repository).into_iter().map(|backup| backup.problem).collect() };
    assert_eq!(list_problems(), [None, Some(BackupProblem::Incomplete), None]);
    repository.add_drill_result(&make_failed_drill(names[2], 1_607_904_000)).unwrap();
    assert_eq!(list_problems(), [None, Some(BackupProblem::Incomplete), Some(BackupProblem::NotRestorable)]);
}

#[test]
fn does_not_count_a_backup_with_a_damaged_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = dir.path().join("snapshots");
    fs::create_dir(&snapshots).unwrap();
    for (day, manifest) in (1..).zip([r#"{"archive_size": 0}"#, "{}", r#"{"archive_si"#, ""]) {
        let path = snapshots.join(format!("2020120{day}T000000Z-r{day}-4f2a9c"));
        File::create(path.with_extension("tar.zst")).unwrap();
        fs::write(path.with_extension("json"), manifest).unwrap();
    }
    let repository = Repository::open(&Location::local(dir.path()));

    let report = prune_at(&repository, KeepRules { last: 1, ..KeepRules::default() }, false, now_seconds());

    let keep: Vec<String> = report.decisions.iter().map(|decision| decision.keep.join(", ")).collect();
    assert_eq!(keep, ["newest, last", "newest", "newest", "newest"]);
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum BackupKind {
    Good,
    Truncated,
    WithFailedDrill,
    WithoutManifest,
    WithoutArchive,
}

prop_compose! {
    /// Returns the kinds and the start times of backups, sorted by time.
    fn random_backups()(
        backups in prop::collection::vec((0..2 * 86_400_u64, 0..8_usize), 0..12),
    ) -> Vec<(BackupKind, u64)> {
        use BackupKind::{Good, Truncated, WithFailedDrill, WithoutArchive, WithoutManifest};
        let kinds = [Good, Good, Good, Good, Truncated, WithFailedDrill, WithoutManifest, WithoutArchive];
        let mut time = 1_700_000_000;
        backups.into_iter().map(|(gap, kind)| { time += gap + 1; (kinds[kind], time) }).collect()
    }
}

proptest! {
    /// `retention.rs` tests the other rules.
    #[test]
    fn keeps_the_newest_good_backups_and_unknown_files(
        backups in random_backups(),
        last in 1..4_usize,
        daily in 0..4_usize,
    ) {
        // Each deletion is synced to disk, which is fast in memory.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let snapshots = dir.path().join("snapshots");
        fs::create_dir(&snapshots).unwrap();
        let repository = Repository::open(&Location::local(dir.path()));
        let (mut good, mut other_files) = (Vec::new(), vec![snapshots.join("README")]);
        fs::write(&other_files[0], "").unwrap();
        for (kind, time) in backups {
            let name = new_backup_name(time, 1);
            let [archive, manifest] = ["tar.zst", "json"].map(|end| snapshots.join(format!("{name}.{end}")));
            if kind != BackupKind::WithoutArchive {
                fs::write(&archive, "archive").unwrap();
            }
            if kind != BackupKind::WithoutManifest {
                let size = if kind == BackupKind::Truncated { 8 } else { 7 };
                fs::write(&manifest, format!("{{\"archive_size\": {size}}}")).unwrap();
            }
            match kind {
                BackupKind::Good => good.push(name),
                BackupKind::WithFailedDrill => {
                    repository.add_drill_result(&make_failed_drill(&name, time)).unwrap();
                }
                BackupKind::WithoutManifest => other_files.push(archive),
                // Another program may still copy the archive.
                BackupKind::WithoutArchive => other_files.push(manifest),
                BackupKind::Truncated => {}
            }
        }
        let rules = KeepRules { last, daily, ..KeepRules::default() };

        prune_at(&repository, rules, false, now_seconds());

        let kept: BTreeSet<String> =
            list_backups(&repository).into_iter().map(|backup| backup.name).collect();
        for name in good.iter().rev().take(last) {
            prop_assert!(kept.contains(name), "{name} was deleted, and {kept:?} were kept");
        }
        prop_assert!(other_files.iter().all(|path| path.exists()));
        let decisions = prune_at(&repository, rules, false, now_seconds()).decisions;
        prop_assert!(decisions.iter().all(|backup| !backup.keep.is_empty()));
    }
}

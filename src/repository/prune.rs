//! Deletes the backups of a repository that no rule keeps.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use super::catalog::{BackupsAndOrphanedManifests, manifest_file_name};
use super::problem::{MAX_CLOCK_DIFFERENCE, mark_future_and_unrestorable_backups};
use super::recorded_ranges::is_backup_of_recorded_cluster;
use super::{BackupProblem, DrillResult, KeepRules, Repository, StoredBackup};
use crate::base::error::Result;
use crate::repository::changes::{COMPARED_REVISIONS, ChangeFileList, ChangeFileName, ChangeLog};

/// Minimum age of a manifest without an archive before it is deleted. Another program may still copy the archive.
const MIN_INCOMPLETE_AGE: Duration = Duration::from_hours(24);

/// Minimum age of a merged change file before the small files that it replaces are deleted. A restore, or a recorder
/// that has just started, may have listed the files before the merged one existed.
const MIN_MERGED_FILE_AGE: Duration = Duration::from_mins(10);

/// A backup, and the rules that keep it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneDecision {
    /// The backup.
    pub backup: StoredBackup,
    /// Rules that keep the backup, for example `daily`. The backup is deleted if there is none. `incomplete` means that
    /// its archive is truncated, and that another program may still copy it.
    pub keep: Vec<&'static str>,
}

/// Backups that `prune` has kept and deleted, or would keep and delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneReport {
    /// All backups. The oldest backup is the first.
    pub decisions: Vec<PruneDecision>,
    /// Names of old manifests without an archive, which are deleted too.
    pub incomplete: Vec<String>,
    /// Number of files with recorded changes that are deleted, because the backup before them is deleted, or because
    /// their changes are also in a larger file.
    pub change_files: usize,
    /// True if nothing was deleted.
    pub dry_run: bool,
}

impl Repository {
    /// Deletes the backups that no rule keeps, and the recorded changes that are no longer needed. Also deletes old
    /// manifests without an archive, and old results of test restores that are no longer needed. Deletes nothing with
    /// `dry_run`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if no rule is set. Nothing is deleted if the list of
    /// the files or a result of a test restore can't be read.
    pub fn prune(&self, rules: &KeepRules, dry_run: bool) -> Result<PruneReport> {
        self.prune_at(rules, dry_run, SystemTime::now())
    }

    /// Does the work of [`Repository::prune`]. The age of manifests without an archive is their age at the time `now`.
    fn prune_at(&self, rules: &KeepRules, dry_run: bool, now: SystemTime) -> Result<PruneReport> {
        let BackupsAndOrphanedManifests { mut backups, incomplete } = self.list_backups_and_orphaned_manifests()?;
        let drills = self.read_drill_files_since(0)?;
        mark_future_and_unrestorable_backups(&mut backups, drills.iter().map(|(_, result)| result));
        let mut checked_names = BTreeSet::new();
        let mut keep = loop {
            let keep = rules.find_rules_for_backups(&backups)?;
            // Checking an archive needs a read of its manifest, so only kept backups are checked. If one of them is
            // incomplete, the rules keep other backups, which are checked next.
            let checked_before = checked_names.len();
            for (backup, _) in backups.iter_mut().zip(&keep).filter(|(_, rules)| !rules.is_empty()) {
                if checked_names.insert(backup.name.clone()) {
                    self.set_problem_if_incomplete(backup)?;
                }
            }
            if checked_names.len() == checked_before {
                break keep;
            }
        };
        // Another program may still copy an incomplete archive, so it is not deleted.
        for (backup, rules) in backups.iter().zip(&mut keep) {
            if rules.is_empty() && backup.problem == Some(BackupProblem::Incomplete) {
                rules.push("incomplete");
            }
        }
        let is_old = |modified| now.duration_since(modified).is_ok_and(|age| age > MIN_INCOMPLETE_AGE);
        let decisions: Vec<_> =
            backups.into_iter().zip(keep).map(|(backup, keep)| PruneDecision { backup, keep }).collect();
        let change_log = self.changes();
        let change_files = change_log.list_files()?;
        let mut unneeded_change_files = find_deletable_superseded_files(&change_log, &change_files, now)?;
        unneeded_change_files.extend(find_unneeded_change_files(&change_files, &decisions));
        let report = PruneReport {
            decisions,
            change_files: unneeded_change_files.len(),
            incomplete: incomplete.into_iter().filter(|file| is_old(file.modified)).map(|file| file.name).collect(),
            dry_run,
        };
        if !dry_run {
            for PruneDecision { backup, .. } in report.decisions.iter().filter(|decision| decision.keep.is_empty()) {
                // The manifest is deleted last. If only the manifest is left, it is not listed, and is deleted later.
                self.snapshots.delete_if_exists(backup.location.file_name().unwrap_or_default())?;
                self.snapshots.delete_if_exists(&manifest_file_name(&backup.name))?;
            }
            report.incomplete.iter().try_for_each(|name| self.snapshots.delete_if_exists(name))?;
            unneeded_change_files.iter().try_for_each(|name| change_log.delete_file(name))?;
            // The results for data that was deleted just now are deleted next time.
            let is_data_stored = |drill: &DrillResult| match (&drill.backup, drill.revision) {
                (Some(name), _) => report.decisions.iter().any(|decision| decision.backup.name == *name),
                (None, Some(revision)) => change_files.iter().any(|file| file.contains_revision(revision)),
                (None, None) => false,
            };
            let unix_seconds = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
            self.delete_old_unneeded_drill_results(&drills, unix_seconds, is_data_stored)?;
        }
        Ok(report)
    }
}

/// Returns the files whose changes are also in a merged file that was not written recently, in the order in which they
/// must be deleted.
fn find_deletable_superseded_files(
    change_log: &ChangeLog,
    files: &ChangeFileList,
    now: SystemTime,
) -> Result<Vec<ChangeFileName>> {
    let time = now.checked_sub(MIN_MERGED_FILE_AGE).unwrap_or(SystemTime::UNIX_EPOCH);
    let old_files = change_log.list_files_modified_before(time)?;
    let superseded_by_old_files: BTreeSet<_> = old_files.superseded_files().collect();
    Ok(files.superseded_files().filter(|file| superseded_by_old_files.contains(file)).copied().collect())
}

/// Returns the change files that no kept backup needs. A kept backup needs the changes in the range from itself to the
/// next backup without a problem.
///
/// A file is kept if its times or its revisions are in this range. So no needed file is deleted if a clock was wrong.
fn find_unneeded_change_files(files: &ChangeFileList, decisions: &[PruneDecision]) -> Vec<ChangeFileName> {
    let kept_time_ranges = find_time_ranges_of_changes_to_keep(decisions);
    if kept_time_ranges.is_empty() {
        return Vec::new();
    }
    let needed_files = find_files_in_kept_revision_ranges(files, decisions);
    let is_needed = |file: &ChangeFileName| {
        needed_files.contains(file)
            || kept_time_ranges.iter().any(|(start, end)| file.last_arrival >= *start && file.first_arrival <= *end)
    };
    files.iter().filter(|file| !is_needed(file)).copied().collect()
}

/// Returns the time from each kept backup to the next one without a problem, as Unix times in seconds. Both ends are
/// extended by [`MAX_CLOCK_DIFFERENCE`].
fn find_time_ranges_of_changes_to_keep(decisions: &[PruneDecision]) -> Vec<(u64, u64)> {
    let mut kept_time_ranges = Vec::new();
    let mut next_good_backup = u64::MAX;
    for PruneDecision { backup, keep } in decisions.iter().rev() {
        if !keep.is_empty() {
            // The clocks of the machines that back up and record changes may differ.
            let start = backup.created_at.saturating_sub(MAX_CLOCK_DIFFERENCE);
            kept_time_ranges.push((start, next_good_backup.saturating_add(MAX_CLOCK_DIFFERENCE)));
        }
        if backup.problem.is_none() {
            next_good_backup = backup.created_at;
        }
    }
    kept_time_ranges
}

/// Returns the files with the revisions from each kept backup to the next good backup.
///
/// After a restore, a cluster uses old revisions again. So a backup keeps only files of the history that was being
/// recorded when the backup was taken. If no history matches its time, a clock was wrong. Then the backup keeps files
/// of all histories that contain its revision.
fn find_files_in_kept_revision_ranges(files: &ChangeFileList, decisions: &[PruneDecision]) -> BTreeSet<ChangeFileName> {
    // Two recorders can continue the same file. Then the files before it belong to both histories.
    let sequences = files.split_at_gaps_newest_first();
    let last_files = sequences.iter().filter_map(|sequence| sequence.first());
    let histories: Vec<Vec<_>> = last_files.map(|last| files.list_files_back_to_gap(*last).collect()).collect();
    let is_clock_wrong = |backup| !histories.iter().any(|history| is_backup_of_recorded_cluster(backup, history));
    let with_wrong_clock: Vec<bool> = decisions.iter().map(|decision| is_clock_wrong(&decision.backup)).collect();
    let mut needed_files = BTreeSet::new();
    for history in &histories {
        let (first, last) = (
            history.last().map_or(0, |file| file.first_revision),
            history.first().map_or(0, |file| file.last_revision),
        );
        let mut backups: Vec<_> = decisions
            .iter()
            .zip(&with_wrong_clock)
            .filter(|(PruneDecision { backup, .. }, is_clock_wrong)| {
                (first - 1..=last).contains(&backup.revision)
                    && (**is_clock_wrong || is_backup_of_recorded_cluster(backup, history))
            })
            .collect();
        backups.sort_by_key(|(decision, _)| decision.backup.revision);
        // Changes are kept from each kept backup to the next good one. A backup with a wrong time may belong to another
        // history, so it counts as the next one only for backups whose time is also wrong.
        let (mut next_good_revision, mut next_good_revision_of_any_time) = (i64::MAX, i64::MAX);
        for (PruneDecision { backup, keep }, is_clock_wrong) in backups.into_iter().rev() {
            if !keep.is_empty() {
                // The kept range begins before the backup, because a restore compares the backup with its last recorded
                // changes. It ends one revision after the next good backup, because that change shows when the revision
                // before it ended.
                let start = backup.revision + 1 - COMPARED_REVISIONS;
                let next = if *is_clock_wrong { next_good_revision_of_any_time } else { next_good_revision };
                let newest = history.partition_point(|file| file.first_revision > next.saturating_add(1));
                let end = history.partition_point(|file| file.last_revision >= start);
                needed_files.extend(history.get(newest..end).into_iter().flatten());
            }
            if backup.problem.is_none() {
                next_good_revision_of_any_time = backup.revision;
                if !is_clock_wrong {
                    next_good_revision = backup.revision;
                }
            }
        }
    }
    needed_files
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs::{self, File};

    use proptest::prelude::*;

    use super::super::catalog::generate_backup_name;
    use super::*;
    use crate::base::clock::format_file_name_timestamp;
    use crate::storage::Location;

    fn make_failed_drill(backup: &str, finished_at: u64) -> DrillResult {
        let (backup, failure) = (Some(backup.to_owned()), Some("damaged".to_owned()));
        DrillResult { backup, revision: None, finished_at, seconds: 1.0, members: 3, failure, warnings: Vec::new() }
    }

    #[test]
    fn deletes_only_old_backups_and_old_incomplete_files() {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::open(&Location::local(dir.path()));
        let snapshots = dir.path().join("snapshots");
        fs::create_dir(&snapshots).unwrap();
        let deleted = [
            "20201201T000000Z-r1-4f2a9c.json",
            "20201201T000000Z-r1-4f2a9c.tar.zst",
            "20201203T000000Z-r3-4f2a9c.json",
        ];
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
            file.set_modified(SystemTime::now() - 2 * MIN_INCOMPLETE_AGE).unwrap();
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
        assert!(repository.prune(&rules, true).unwrap().incomplete.is_empty());
        let later = SystemTime::now() + 2 * MIN_INCOMPLETE_AGE;
        let plan = repository.prune_at(&rules, true, later).unwrap();

        assert_eq!(list_files().len(), deleted.len() + kept.len() + 1);
        let keep: Vec<_> = plan.decisions.iter().map(|decision| (decision.backup.revision, &*decision.keep)).collect();
        assert_eq!(
            keep,
            [(1, &[][..]), (4, &["newest", "last"]), (5, &["newest"]), (7, &["newest"]), (3, &["newest"])]
        );
        assert_eq!(plan.incomplete, deleted[2..]);
        assert_eq!(plan.change_files, 1);

        assert_eq!(repository.prune_at(&rules, false, later).unwrap().decisions, plan.decisions);
        assert_eq!(list_files(), kept.iter().chain(&[running]).map(|name| (*name).to_owned()).collect());
    }

    #[test]
    fn deletes_files_superseded_long_ago() {
        let dir = tempfile::tempdir().unwrap();
        let changes = dir.path().join("changes");
        fs::create_dir(&changes).unwrap();
        let time = "20201217T060000Z-20201217T060000Z";
        for name in ["r1-r1.0000000000000000-0000000000000001", "r2-r2.0000000000000001-0000000000000002"] {
            File::create(changes.join(format!("{time}.{name}.zst"))).unwrap();
        }
        let merged = changes.join(format!("{time}.r1-r2.0000000000000000-0000000000000002.zst"));
        File::create(&merged).unwrap();
        let repository = Repository::open(&Location::local(dir.path()));
        let prune_at = |now| {
            let rules = KeepRules { last: 1, ..KeepRules::default() };
            repository.prune_at(&rules, false, now).unwrap().change_files
        };

        assert_eq!([SystemTime::now(), SystemTime::now() + 2 * MIN_MERGED_FILE_AGE].map(prune_at), [0, 2]);
        assert!(merged.exists());
    }

    #[test]
    fn keeps_the_changes_until_the_next_good_backup() {
        let make_decision = |(day, problem, keep): (u64, _, &[&'static str])| {
            let created_at = day * 86_400;
            let (name, location) = (String::new(), Location::local(""));
            let backup = StoredBackup {
                name,
                location,
                created_at,
                revision: 1,
                size: 1,
                encrypted: false,
                problem,
                read_error: None,
            };
            PruneDecision { backup, keep: keep.to_vec() }
        };
        let failed = Some(BackupProblem::NotRestorable);
        let decisions =
            [(1, None, &["daily"][..]), (3, failed, &[]), (5, None, &[]), (7, None, &["newest"])].map(make_decision);
        let names = [2, 4, 6, 8].map(|day| {
            let name = format!("197001{0:02}T000000Z-197001{0:02}T000000Z.r{day}-r{day}", day + 1);
            ChangeFileName::parse_name(&format!("{name}.0000000000000000-000000000000000{day}.zst")).unwrap()
        });

        let unneeded = find_unneeded_change_files(&names.into_iter().collect(), &decisions);

        assert_eq!(unneeded, names[2..3]);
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
        let [first, last] = [first_arrival, last_arrival].map(format_file_name_timestamp);
        let (id, previous_id) = (id_offset + hour, if hour == 1 { 0 } else { id_offset + hour - 1 });
        let name = format!("{first}-{last}.r{hour}00-r{hour}99.{previous_id:016x}-{id:016x}.zst");
        ChangeFileName::parse_name(&name).unwrap()
    }

    /// Returns the ids of the files that are not needed if the backups of the hours 2 and 9 are kept.
    ///
    /// There is a backup at the start of each hour. `hour_2_backup_clock_error` is the number of hours by which the
    /// clock was ahead when the backup of hour 2 was taken.
    fn find_unneeded_ids(
        files: impl IntoIterator<Item = ChangeFileName>,
        hour_2_backup_clock_error: i64,
    ) -> BTreeSet<u64> {
        let mut decisions: Vec<_> = (1..=9)
            .map(|hour: u64| {
                let clock_error = if hour == 2 { hour_2_backup_clock_error } else { 0 };
                let created_at = (START + hour * HOUR).strict_add_signed(clock_error * 3600);
                let (name, location, revision) = (String::new(), Location::local(""), hour.cast_signed() * 100 - 1);
                let backup = StoredBackup {
                    name,
                    location,
                    created_at,
                    revision,
                    size: 1,
                    encrypted: false,
                    problem: None,
                    read_error: None,
                };
                PruneDecision { backup, keep: if [2, 9].contains(&hour) { vec!["daily"] } else { Vec::new() } }
            })
            .collect();
        decisions.sort_by_key(|decision| decision.backup.created_at);
        let unneeded = find_unneeded_change_files(&files.into_iter().collect(), &decisions);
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

    #[test]
    fn keeps_changes_continued_with_wrong_clock() {
        let first = (1..=4).map(|hour| make_hourly_file(0, hour, 0));
        let second = (4..=9).map(|hour| {
            let file = make_hourly_file(100, hour, -48);
            let previous_id = if hour == 4 { make_hourly_file(0, 3, 0).id } else { file.previous_id };
            ChangeFileName { previous_id, ..file }
        });
        let (name, location, created_at) = (String::new(), Location::local(""), START + 2 * HOUR);
        let backup = StoredBackup {
            name,
            location,
            created_at,
            revision: 199,
            size: 1,
            encrypted: false,
            problem: None,
            read_error: None,
        };

        let unneeded = find_unneeded_change_files(
            &first.chain(second).collect(),
            &[PruneDecision { backup, keep: vec!["newest"] }],
        );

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

        let report = repository.prune(&KeepRules { last: 2, ..KeepRules::default() }, false).unwrap();

        let keep: Vec<String> = report.decisions.iter().map(|decision| decision.keep.join(", ")).collect();
        assert_eq!(keep, ["last", "incomplete", "newest, last"]);
        let list_problems = || -> Vec<_> {
            let (backups, _) = repository.list_backups_and_drill_results().unwrap();
            backups.into_iter().map(|backup| backup.problem).collect()
        };
        assert_eq!(list_problems(), [None; 3]);
        repository.add_drill_result(&make_failed_drill(names[2], 1_607_904_000)).unwrap();
        assert_eq!(list_problems(), [None, Some(BackupProblem::Incomplete), Some(BackupProblem::NotRestorable)]);

        // Another process deletes a backup after the list was read.
        let mut newest = repository.list_unchecked_backups().unwrap().remove(2);
        fs::remove_file(snapshots.join(format!("{}.json", names[2]))).unwrap();
        repository.set_problem_if_incomplete(&mut newest).unwrap();
        assert_eq!(newest.problem, Some(BackupProblem::Incomplete));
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

        let report = repository.prune(&KeepRules { last: 1, ..KeepRules::default() }, false).unwrap();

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
                let name = generate_backup_name(time, 1);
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

            repository.prune(&rules, false).unwrap();

            let kept: BTreeSet<String> =
                repository.list_unchecked_backups().unwrap().into_iter().map(|backup| backup.name).collect();
            for name in good.iter().rev().take(last) {
                prop_assert!(kept.contains(name), "{name} was deleted, and {kept:?} were kept");
            }
            prop_assert!(other_files.iter().all(|path| path.exists()));
            let decisions = repository.prune(&rules, false).unwrap().decisions;
            prop_assert!(decisions.iter().all(|backup| !backup.keep.is_empty()));
        }
    }
}

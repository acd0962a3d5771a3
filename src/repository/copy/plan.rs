//! Chooses the files that a copy lacks or has only in part, among those that its own retention would keep.

use std::collections::{BTreeMap, BTreeSet};

use super::stock::{Folder, Stock};
use super::tampering;
use super::timelines::{Renumbering, renumber};
use crate::base::error::Result;
use crate::base::problem::ProblemId;
use crate::base::progress::Progress;
use crate::repository::catalog::{Catalog, manifest_name, parse_stamped_name};
use crate::repository::changes::{ChangeFileList, ChangeFileName, hash_name};
use crate::repository::drill::DrillFiles;
use crate::repository::history::HistoryFile;
use crate::repository::marks::{HoldReason, Mark, MarkKind};
use crate::repository::policy::pass_on;
use crate::repository::timeline::{Among, BackupProblem, COMPARED_BACKUPS, Fact, MAX_CLOCK_DIFFERENCE, Timeline};
use crate::repository::{Budget, Repository, Sighting, StoredBackup, Survey, is_refusal};
use crate::storage::ListedFile;
use crate::storage::encryption::Identities;

/// Returns the positions of the backups that a retention keeps.
pub type Policy<'a> = &'a dyn Fn(&Timeline) -> BTreeSet<usize>;

/// What is copied or repaired as a whole.
#[derive(Debug, Clone)]
pub enum Item {
    /// An archive with its manifest.
    Backup(Box<BackupItem>),
    /// A change file with its hash.
    Change {
        /// Its name.
        name: ChangeFileName,
        /// Its size in the original.
        size: u64,
    },
    /// A small JSON file without a hash, such as a mark.
    Note(Folder, ListedFile),
}

/// A backup, with what belongs to it alone.
#[derive(Debug, Clone)]
pub struct BackupItem {
    /// The backup in the original.
    pub(super) backup: StoredBackup,
    /// The file names of its pin and its mark `no-quorum`. Without their backup, they would raise an alert.
    pub(super) marks: Vec<String>,
    /// The files in the copy's `drills/` which say that it is corrupt.
    pub(super) verdicts: Vec<String>,
    /// The file in the original's `drills/` which says that a new backup can't be restored. Without it, the backup could
    /// take the place of a good one.
    pub(super) failure: Option<String>,
}

impl BackupItem {
    /// Returns the file name of the archive.
    pub(super) fn archive(&self) -> &str {
        self.backup.location.file_name().unwrap_or_default()
    }
}

impl Item {
    /// Returns the name of the backup or of the file.
    pub fn name(&self) -> String {
        match self {
            Self::Backup(item) => item.backup.name.clone(),
            Self::Change { name, .. } => name.to_string(),
            Self::Note(_, file) => file.name.clone(),
        }
    }

    /// Returns what an operator accepts to do without a backup that the original can't read.
    pub fn unreadable_sighting(&self) -> Option<Sighting> {
        let Self::Backup(item) = self else { return None };
        Some(Sighting::new(ProblemId::BackupUnreadable.name(), &item.backup.name, item.backup.created_at))
    }

    /// Returns its size in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Self::Backup(item) => item.backup.size,
            Self::Change { size, .. } => *size,
            Self::Note(_, file) => file.size,
        }
    }
}

/// The work of one round, in the order in which it must be done.
#[derive(Debug, Default)]
pub struct Plan {
    /// The file names of the marks that `copy` writes itself: those of the original's policy, and a hold if the original
    /// looks tampered with.
    pub(super) own_marks: Vec<String>,
    pub(super) renumbering: Option<Renumbering>,
    /// The marks and histories. They protect older backups, so they must exist before a new one is listed.
    pub marks: Vec<Item>,
    /// The backups, newest first.
    pub backups: Vec<Item>,
    /// The change files, oldest first, and the notes of `revert`.
    pub changes: Vec<Item>,
    /// True if the newest backup of the original is encrypted.
    pub is_encrypted: bool,
}

impl Plan {
    /// Compares two listings. Without a `policy`, everything is wanted. `refused` has the names of the items that the
    /// original can't deliver, so that others take their place.
    pub fn make(
        original: &Stock,
        copy: &Stock,
        policy: Option<Policy<'_>>,
        refused: &BTreeMap<String, String>,
        now: u64,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let (sides, identities) = (Sides { original, copy, refused, now }, Identities::default());
        let mut own = Survey::of_listing(&copy.repository, copy.catalog(), &identities, now, progress);
        own.timeline_mut().add_changes(copy.change_files(), None);
        own.use_hashes();
        let mut theirs = original.catalog();
        let mut source = Survey::of_listing(&original.repository, original.catalog(), &identities, now, progress);
        source.timeline_mut().add_changes(original.change_files(), None);
        let is_encrypted = source.ask(|it| it.newest(Among::All).is_some_and(|newest| it.stored(newest).encrypted))?;
        let renumbering = renumber(&mut source, &mut own)?;
        let mut both = sides.join(&mut theirs);
        both.histories.extend(renumbering.iter().map(|it| HistoryFile::new(&it.decision.entry, it.time)));
        let (mut broken, new) = sides.find_backups(&theirs.backups, &mut own)?;
        let changes = sides.find_changes(&mut own)?;
        let mut wanted = Wanted { backups: new, changes, histories: BTreeSet::new() };
        if let Some(policy) = policy {
            // The changes are read in the original, and the results of drills in the copy.
            let repository = Repository { changes: original.repository.changes.clone(), ..copy.repository.clone() };
            let mut survey = Survey::of_listing(&repository, both, &identities, now, progress);
            survey.timeline_mut().add_changes(original.change_files(), None);
            sides.drop_old_verdicts(&wanted.backups, &own, &mut survey)?;
            wanted.narrow(&mut survey, policy, copy)?;
        }
        let is_unknown = |backup: &&StoredBackup| copy.find(Folder::Snapshots, &manifest_name(&backup.name)).is_none();
        let unknown: Vec<_> = wanted.backups.iter().copied().filter(is_unknown).collect();
        let hold = if unknown.is_empty() { None } else { tampering::find_hold(original, copy, &mut own, &unknown)? };
        let failures = sides.find_failures(&wanted.backups)?;
        // Bytes that the original itself calls corrupt repair nothing.
        let condemned = sides.find_failures(&broken)?;
        broken.retain(|backup| !condemned.contains_key(&backup.name));
        let describe = |backup: &&StoredBackup| {
            let (marks, verdicts) = (sides.find_own_marks(backup), own.drill_files().failures_of(&backup.name));
            let failure = failures.get(&backup.name).cloned();
            Item::Backup(Box::new(BackupItem { backup: (*backup).clone(), marks, verdicts, failure }))
        };
        let changes = wanted.changes.iter().map(|(name, size)| Item::Change { name: *name, size: *size });
        Ok(Self {
            own_marks: hold.into_iter().chain(pass_on(&theirs.marks, own.timeline().marks())).collect(),
            renumbering,
            marks: sides.find_marks(&wanted),
            backups: broken.iter().chain(&wanted.backups).rev().map(describe).collect(),
            changes: changes.chain(sides.find_reverts(&wanted)).collect(),
            is_encrypted,
        })
    }
}

/// The backups and the change files that the copy is to get.
struct Wanted<'a> {
    backups: Vec<&'a StoredBackup>,
    /// Each with its size.
    changes: BTreeMap<ChangeFileName, u64>,
    /// The file names of the histories that the copy does not need.
    histories: BTreeSet<String>,
}

impl Wanted<'_> {
    /// Leaves out what `prune` would delete at once. `survey` has the backups of both sides.
    fn narrow(&mut self, survey: &mut Survey<'_>, policy: Policy<'_>, copy: &Stock) -> Result<()> {
        let is_missing = |name: &str| copy.find(Folder::Snapshots, name).is_none();
        let lacks_history = survey.timeline().history_files().iter().any(|file| is_missing(&file.file_name));
        if self.backups.is_empty() && self.changes.is_empty() && !lacks_history {
            return Ok(());
        }
        let kept = survey.ask(policy)?;
        // The rules have passed over a backup that can't be read. The attempt to copy it will name the cause.
        let described = survey.timeline().positions().map(|backup| (backup, survey.timeline().described(backup)));
        let names: BTreeSet<_> = described
            .filter(|(position, backup)| kept.contains(position) || backup.problem == Some(BackupProblem::Unreadable))
            .map(|(_, backup)| backup.name)
            .collect();
        self.backups.retain(|backup| names.contains(&backup.name));
        if !self.changes.is_empty() {
            for file in survey.ask(|timeline| timeline.unneeded_files(&kept))? {
                self.changes.remove(&file);
            }
        }
        let histories = survey.ask(|timeline| timeline.unneeded_histories(&kept))?;
        self.histories = histories.into_iter().map(|file| file.file_name).collect();
        Ok(())
    }
}

struct Sides<'a> {
    original: &'a Stock,
    copy: &'a Stock,
    refused: &'a BTreeMap<String, String>,
    now: u64,
}

impl Sides<'_> {
    /// Returns the catalog that the copy would have with all files. Removes the backups from `theirs` that are of no use.
    fn join(&self, theirs: &mut Catalog) -> Catalog {
        let mut both = self.copy.catalog();
        both.marks.extend(select_marks(&theirs.marks));
        both.marks.sort_by(|a, b| (a.place, &a.file_name).cmp(&(b.place, &b.file_name)));
        both.marks.dedup();
        // An operator can do without these, so their defects must not fail each run. A defect that was accepted only in the
        // copy is still repaired.
        let alerts = [
            (ProblemId::BackupNotRestorable, &theirs.marks),
            (ProblemId::BackupIncomplete, &theirs.marks),
            (ProblemId::BackupUnreadable, &both.marks),
        ];
        let has_acceptances = both.marks.iter().any(|mark| mark.kind == MarkKind::Acceptance);
        let is_given_up = |backup: &StoredBackup| {
            has_acceptances
                && alerts
                    .iter()
                    .any(|(id, marks)| Sighting::new(id.name(), &backup.name, backup.created_at).is_accepted(marks))
        };
        theirs.backups.retain(|backup| !self.refused.contains_key(&backup.name) && !is_given_up(backup));
        let pinned: BTreeSet<_> = theirs.backups.iter().filter(|it| it.pinned).map(|it| &it.name).collect();
        both.backups.iter_mut().for_each(|backup| backup.pinned |= pinned.contains(&backup.name));
        let known: BTreeSet<_> = both.backups.iter().map(|backup| backup.name.clone()).collect();
        both.backups.extend(theirs.backups.iter().filter(|backup| !known.contains(&backup.name)).cloned());
        both.backups.sort_by(|a, b| (a.place(), &a.name).cmp(&(b.place(), &b.name)));
        let histories = theirs.histories.iter().filter(|file| !both.histories.contains(file));
        both.histories.extend(histories.cloned().collect::<Vec<_>>());
        both
    }

    /// Returns the backups that may be broken in the copy, and those that it lacks.
    fn find_backups<'a>(
        &self,
        theirs: &'a [StoredBackup],
        own: &mut Survey<'_>,
    ) -> Result<(Vec<&'a StoredBackup>, Vec<&'a StoredBackup>)> {
        own.ask(|timeline| timeline.drills().len())?;
        let timeline = own.timeline();
        let positions: BTreeMap<_, _> = timeline.positions().map(|it| (timeline.stored(it).name.clone(), it)).collect();
        let (shared, new): (Vec<_>, Vec<_>) = theirs.iter().partition(|backup| positions.contains_key(&backup.name));
        // A drill can fail for a lasting reason. To read all such backups in each run would cost ever more.
        let drills = own.drill_files();
        let with_verdict: BTreeSet<_> =
            shared.iter().map(|it| &it.name).filter(|name| drills.has_mark_of(name)).collect();
        let broken = own.ask(|timeline| {
            let newest = timeline.newest(Among::All);
            let is_broken = |backup: &&StoredBackup| {
                let Some(&position) = positions.get(&backup.name) else { return false };
                let is_suspect = newest == Some(position) || with_verdict.contains(&backup.name);
                // If only the sizes differ, it may be the original that has changed.
                let differs = timeline.stored(position).size != backup.size
                    || self.differs(Folder::Snapshots, &manifest_name(&backup.name));
                let is_read = position + COMPARED_BACKUPS >= positions.len()
                    || timeline.marks_of(&backup.name).any(|mark| mark.kind == MarkKind::InvalidManifest);
                (is_suspect && timeline.is_marked(position))
                    || (differs && timeline.problem(position).is_some())
                    || (is_read && timeline.has_doubtful_manifest(position))
            };
            shared.iter().copied().filter(is_broken).collect()
        })?;
        Ok((broken, new))
    }

    /// Lets the retention count the `new` backups that the copy has once deleted as corrupt. That verdict was about its own
    /// bytes, unless the original has it too.
    fn drop_old_verdicts(&self, new: &[&StoredBackup], own: &Survey<'_>, both: &mut Survey<'_>) -> Result<()> {
        let mut deleted: Vec<_> = new.iter().copied().filter(|it| own.drill_files().has_mark_of(&it.name)).collect();
        let condemned = self.find_failures(&deleted)?;
        deleted.retain(|backup| !condemned.contains_key(&backup.name));
        let mut drills = own.timeline().drills().to_vec();
        drills.retain(|drill| deleted.iter().all(|backup| drill.backup.as_ref() != Some(&backup.name)));
        both.learn([Fact::Drills(0, drills)]);
        Ok(())
    }

    /// Returns the result for each `new` backup whose last drill has failed. The original can't condemn an older one.
    fn find_failures(&self, new: &[&StoredBackup]) -> Result<BTreeMap<String, String>> {
        let Some(oldest) = new.iter().map(|backup| backup.created_at).min() else { return Ok(BTreeMap::new()) };
        let mut files = DrillFiles::default();
        match files.read_since(&self.original.dir(Folder::Drills), oldest.saturating_sub(MAX_CLOCK_DIFFERENCE)) {
            Err(error) if !is_refusal(&error) => return Err(error),
            _ => {}
        }
        let find = |backup: &&StoredBackup| Some((backup.name.clone(), files.last_failure_of(&backup.name)?));
        Ok(new.iter().filter_map(find).collect())
    }

    /// Returns the change files that the copy lacks, or has without their hash, or that may be broken there.
    fn find_changes(&self, own: &mut Survey<'_>) -> Result<BTreeMap<ChangeFileName, u64>> {
        let mut theirs = self.original.change_files();
        theirs.retain(|file| !self.refused.contains_key(&file.name.to_string()));
        if !theirs.is_empty() {
            own.check_changes(Budget::USUAL)?;
        }
        let damaged: BTreeSet<_> = own.timeline().damaged_files().into_iter().map(|file| file.name).collect();
        let both: ChangeFileList = theirs.iter().chain(&self.copy.change_files()).map(|file| file.name).collect();
        let superseded: BTreeSet<_> = both.superseded_files().collect();
        let is_wanted = |file: &ChangeFileName| {
            let (name, hash) = (file.to_string(), hash_name(file));
            if self.copy.find(Folder::Changes, &name).is_none() {
                return !superseded.contains(file);
            }
            damaged.contains(&name) || self.differs(Folder::Changes, &name) || self.differs(Folder::Hashes, &hash)
        };
        Ok(theirs.iter().filter(|file| is_wanted(&file.name)).map(|file| (file.name, file.size)).collect())
    }

    /// Returns whether the original has a file that the copy lacks, or has with another size.
    fn differs(&self, folder: Folder, name: &str) -> bool {
        let [theirs, own] = [self.original, self.copy].map(|stock| stock.find(folder, name).map(|file| file.size));
        theirs.is_some() && theirs != own
    }

    fn find_own_marks(&self, backup: &StoredBackup) -> Vec<String> {
        let kinds = [(MarkKind::Pin, backup.pinned), (MarkKind::NoQuorum, backup.without_quorum)];
        let names = kinds.into_iter().filter(|(_, is_set)| *is_set).map(|(kind, _)| kind.file_name(&backup.name));
        names.filter(|name| self.copy.find(Folder::Snapshots, name).is_none()).collect()
    }

    /// Returns the marks and histories that the copy needs once it has the wanted backups.
    fn find_marks(&self, wanted: &Wanted<'_>) -> Vec<Item> {
        let (theirs, Catalog { mut backups, mut marks, .. }) = (self.original.catalog(), self.copy.catalog());
        let present: BTreeSet<_> = backups.iter().map(|backup| backup.name.clone()).collect();
        let known = theirs.backups.iter().filter(|backup| present.contains(&backup.name));
        let mut names: BTreeSet<_> = known.flat_map(|backup| self.find_own_marks(backup)).collect();
        let offered = select_marks(&theirs.marks);
        names.extend(offered.iter().map(|mark| mark.file_name.clone()));
        names.extend(theirs.histories.into_iter().map(|file| file.file_name));
        backups.extend(wanted.backups.iter().map(|backup| (*backup).clone()));
        backups.sort_by_key(StoredBackup::place);
        marks.extend(offered);
        let mut timeline = Timeline::new(self.copy.repository.location.clone(), backups, self.now);
        timeline.add_marks(marks);
        for name in timeline.health().unneeded_marks().map(|mark| &mark.file_name).chain(&wanted.histories) {
            names.remove(name);
        }
        self.find_notes(Folder::Snapshots, |name| names.contains(name))
    }

    /// Returns the notes of `revert` from the time of the changes in the copy.
    fn find_reverts(&self, wanted: &Wanted<'_>) -> Vec<Item> {
        let present = self.copy.change_files().into_iter().map(|file| file.name);
        let start = present.chain(wanted.changes.keys().copied()).map(|file| file.first_arrival).min();
        let time_of = |name: &str| parse_stamped_name(name.strip_suffix(".json")?);
        self.find_notes(Folder::Reverts, |name| time_of(name).zip(start).is_some_and(|(time, start)| time >= start))
    }

    fn find_notes(&self, folder: Folder, is_wanted: impl Fn(&str) -> bool) -> Vec<Item> {
        let is_due = |file: &&ListedFile| {
            is_wanted(&file.name) && self.differs(folder, &file.name) && !self.refused.contains_key(&file.name)
        };
        self.original.files(folder).iter().filter(is_due).map(|file| Item::Note(folder, file.clone())).collect()
    }
}

/// Returns the marks of the original that count in the copy too. A pin is among the marks of a catalog only if its
/// backup is lost.
///
/// Whoever has tampered with the original must not be able to accept that, so such an acceptance stays behind. If the
/// original is itself a copy, its open warning travels, or a restore from the new copy would take the wiped data.
fn select_marks(marks: &[Mark]) -> Vec<Mark> {
    let tampered: &str = HoldReason::OriginalTampered.into();
    let is_copied = |mark: &&Mark| match mark.kind {
        // These describe only their own repository, or travel with their backup. The policy travels under another name.
        MarkKind::Event
        | MarkKind::Reported
        | MarkKind::Shown
        | MarkKind::Pin
        | MarkKind::NoQuorum
        | MarkKind::InvalidManifest
        | MarkKind::Role
        | MarkKind::Policy
        | MarkKind::OriginalPolicy
        | MarkKind::Ended => false,
        MarkKind::Held(HoldReason::OriginalTampered) => {
            !Sighting::new(tampered, mark.backup_name(), mark.place.0).is_accepted(marks)
        }
        MarkKind::Acceptance => !mark.linked().is_some_and(|sighting| sighting.starts_with(tampered)),
        MarkKind::Held(_)
        | MarkKind::Reset
        | MarkKind::Accepted
        | MarkKind::Lost
        | MarkKind::Repaired
        | MarkKind::WritesLost => true,
    };
    marks.iter().filter(is_copied).cloned().collect()
}

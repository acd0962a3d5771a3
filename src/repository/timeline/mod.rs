//! Decides what a repository can restore. Every command and all advice ask the [`Timeline`], so they can't disagree.
//!
//! A timeline does no I/O and reads no clock. It begins with the names and sizes of the files. If an answer depends on
//! the content of a file that was not read, the timeline assumes that the file is good, and notes a [`Want`].
//! [`Survey::ask`](super::Survey::ask) reads the wanted files, adds the [`Fact`]s, and asks again. So a command reads
//! only the files that its answer depends on.
//!
//! | module | question |
//! |---|---|
//! | `select` | Which backup is the newest, and which data does a command get? |
//! | `backups` | Which backups are good? |
//! | `quorum` | Does a backup without a quorum have new data? |
//! | `recording` | Which changes were recorded without a gap, and when are their times in doubt? |
//! | `histories` | Are two files of the same history? |
//! | `guess` | The same question, for files without a stored history |
//! | `bases` | To which backups can these changes be added? |
//! | `revision`, `time`, `latest` | Which files give the data of a revision, of a time, or the newest data? |
//! | `ranges` | Which revisions and times can be restored? |
//! | `protection` | Up to which time can the cluster be restored, and when was that last proven? |
//! | `ancestry` | Which older data has led to that of a backup? |
//! | `foreign` | Which revisions and times do the backups of other tools have? |
//! | `gardener` | Which `Full` file has the newest data, and why has a later one a lower revision? |
//! | `incrs` | Does the data reach the last `Incr` file of Gardener? |
//! | `recorder` | Where does a recorder continue, and does it need a backup? |
//! | `window` | Which change files have a span of time, and what do they lack? |
//! | `needed` | Which change files can be deleted? |
//!
//! The view [`Health`] judges the repository:
//!
//! | module | question |
//! |---|---|
//! | `states` | Which dangers are still there, and which were accepted? |
//! | `holds` | Which backups stay, because later ones may not replace them? |
//! | `resets` | Has the cluster lost its data, and which backup is the last one before that? |
//! | `reset_guesses` | The same question, for backups whose keys were not compared |
//! | `clocks` | Do the times of the files contradict each other? |
//! | `clusters` | Do two clusters share the repository? |
//! | `sharing` | May a chosen backup be of the wrong cluster? |
//! | `files` | Which backup is the last with an included file or a needed key? |
//! | `series` | Are they of one cluster? |
//!
//! The view [`Adviser`] words advice and refusals:
//!
//! | module | question |
//! |---|---|
//! | `advice` | Which flags choose this data? What can be restored instead? |
//! | `doubts` | Which backup may have wrong data, and what else would stop a write? |
//! | `refusals` | Is the newest data cut short, or does it follow a reset? What can be chosen instead? |

#![expect(clippy::indexing_slicing, reason = "the position of a backup always comes from the same timeline")]

mod advice;
mod ancestry;
mod backups;
mod bases;
mod clocks;
mod clusters;
mod doubts;
mod files;
mod foreign;
mod gardener;
mod guess;
mod histories;
mod holds;
mod incrs;
mod latest;
mod needed;
mod protection;
mod quorum;
mod ranges;
mod recorder;
mod recording;
mod refusals;
mod reset_guesses;
mod resets;
mod revision;
mod select;
mod series;
mod sharing;
mod states;
mod time;
mod views;
mod window;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

pub use self::backups::{BackupProblem, ManifestFacts};
pub(super) use self::clusters::COMPARED_BACKUPS;
pub use self::clusters::{Origin, Rivals};
pub use self::histories::{HistorySpan, NewestHistory};
pub(crate) use self::latest::RESTORE_VERB;
pub use self::protection::Coverage;
pub use self::ranges::{DamagedFile, Gap, Range, Span};
pub use self::recorder::{Base, OpenRecording, Presence};
pub use self::recording::FileFacts;
use self::recording::Recording;
pub use self::refusals::KeyGuard;
pub use self::resets::Reset;
pub use self::select::Among;
pub use self::states::State;
pub use self::views::{Adviser, Health, Wording};
pub use self::window::{Excerpt, Window};
use super::changes::gardener::Order;
use super::changes::{ChangeFileId, ChangeFileList, ChangeFileName, ListedChangeFile, RecordingStatus};
use super::foreign::Contents;
use super::history::{HistoryFile, HistoryId};
use super::marks::{Loss, Mark};
use super::tail::Tail;
use super::{DrillResult, KeepRules, StoredBackup, policy, role};
use crate::base::error::{Error, Result};
use crate::base::problem::Problems;
use crate::storage::Location;

/// The time that chooses the newest data that can be restored: the default, `--at now` and `--revision latest`.
pub const LATEST: u64 = u64::MAX;

/// Seconds by which the clocks of two machines can differ without an alarm.
pub(super) const MAX_CLOCK_DIFFERENCE: u64 = 10 * 60;

/// What is known about a repository at one moment. All times are Unix times in seconds.
#[derive(Debug)]
pub struct Timeline {
    repository: Location,
    now: u64,
    /// Oldest first. A position in this list identifies a backup.
    backups: Vec<Backup>,
    /// The backups without a quorum that have no position, see `quorum`.
    stale: Vec<StoredBackup>,
    /// The ids of their clusters.
    stale_clusters: BTreeSet<String>,
    /// File name of a manifest without an archive that is newer than all backups.
    lost_backup: Option<String>,
    /// The archives without a manifest, oldest first.
    unlisted: Vec<StoredBackup>,
    marks: Vec<Mark>,
    losses: Vec<Loss>,
    /// Oldest first.
    history_files: Vec<HistoryFile>,
    /// The number of each history in these files, and in the manifests that were read.
    numbers: BTreeMap<HistoryId, u64>,
    /// Warnings about files that are not listed.
    remarks: Problems,
    /// Other paths that the user may have meant, if there is no backup.
    hint: Option<String>,
    /// True if the backups are those of other tools, although the directory is a repository of ours.
    is_stand_in: bool,
    /// The names of Gardener's files.
    gardener: Order,
    files: BTreeMap<ChangeFileName, ChangeEntry>,
    /// The files without a flaw.
    chains: ChangeFileList,
    /// Sorted by their end.
    recordings: Vec<Recording>,
    /// Number of change files that were read, and have a flaw.
    read_flaws: usize,
    status: Option<RecordingStatus>,
    /// The drills since `drills_since`, oldest first.
    drills: Vec<DrillResult>,
    drills_since: u64,
    tails: BTreeMap<(Holder, i64), Result<Tail>>,
    /// Why the changes of a recording could not be added to a backup.
    mismatches: BTreeMap<(usize, ChangeFileId), Error>,
    /// How its refusals and warnings are worded.
    pub(super) wording: Wording,
    /// True if the newest data is searched only among the backups without an objection.
    skips_bad: bool,
    wants: RefCell<BTreeSet<Want>>,
}

#[derive(Debug)]
struct Backup {
    stored: StoredBackup,
    manifest: Option<ManifestFacts>,
    /// `Some` if the start of the archive was read.
    readable: Option<Result<()>>,
    has_failed_drill: bool,
    /// Why the archive could not be used.
    flaw: Option<Error>,
    /// `Some` if the database of another tool's backup was opened.
    contents: Option<Result<Contents>>,
    is_verified: bool,
}

impl Backup {
    fn new(stored: StoredBackup) -> Self {
        let manifest = stored.tool.map(|_| ManifestFacts::Absent);
        let (readable, has_failed_drill, flaw, contents, is_verified) = Default::default();
        Self { stored, manifest, readable, has_failed_drill, flaw, contents, is_verified }
    }
}

#[derive(Debug)]
struct ChangeEntry {
    listed: ListedChangeFile,
    /// `None` if the file was not read.
    state: Option<FileState>,
}

/// The result of reading a change file.
#[derive(Debug)]
pub enum FileState {
    /// The file is whole.
    Good(FileFacts),
    /// No private key fits. The file counts as good.
    Locked,
    /// No private key fits, but the file matches its stored hash.
    Unchanged,
    /// The file can't be used.
    Flawed(Error),
    /// The file was deleted after it was listed.
    Gone,
}

/// The files that contain a `Tail`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The archive of a backup.
    Backup(usize),
    /// Change files without a gap, oldest first.
    Files(Vec<ChangeFileName>),
}

/// Something that must be read before an answer is certain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// The results of the drills since a time.
    Drills(u64),
    /// The manifest of a backup.
    Manifest(usize),
    /// The first byte of an archive.
    Archive(usize),
    /// A change file.
    File(ChangeFileName),
    /// The last changes up to a revision.
    Tail(Holder, i64),
    /// The revision and the members in the database of another tool's backup.
    Contents(usize),
}

/// The answer to a [`Want`], or a failure while the data was used.
#[derive(Debug)]
pub enum Fact {
    /// All drills since a time, oldest first.
    Drills(u64, Vec<DrillResult>),
    /// See [`Want::Manifest`].
    Manifest(usize, ManifestFacts),
    /// See [`Want::Archive`].
    Archive(usize, Result<()>),
    /// See [`Want::File`].
    File(ChangeFileName, FileState),
    /// See [`Want::Tail`].
    Tail(Holder, i64, Result<Tail>),
    /// See [`Want::Contents`].
    Contents(usize, Result<Contents>),
    /// The database of a backup has this revision, which is higher than that in its name.
    Reached(usize, i64),
    /// The whole archive of a backup was read, and is good.
    Verified(usize),
    /// The archive of a backup is damaged, or no private key fits.
    Flaw(usize, Error),
    /// The changes of the recording that ends with this file don't belong to the backup.
    Mismatch(usize, ChangeFileId, Error),
}

/// The files that give the wanted data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Position of the backup.
    pub backup: usize,
    /// `None` means all data of the backup.
    pub revision: Option<i64>,
    /// The changes that are added to the backup.
    pub changes: Option<PlannedChanges>,
    /// Reasons why this may not be the data that the user means.
    pub warnings: Problems,
}

impl Plan {
    /// Plans all data of a backup, without changes.
    pub fn whole(backup: usize) -> Self {
        Self { backup, revision: None, changes: None, warnings: Problems::default() }
    }
}

/// The part of a recording that a [`Plan`] needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedChanges {
    /// Id of the last file of the recording.
    pub recording: ChangeFileId,
    /// All files up to the one with the revision, oldest first.
    pub files: Vec<ChangeFileName>,
    /// Why the backup may not belong to the changes. A recorded hash can still prove that it does.
    pub doubt: Option<String>,
}

impl Timeline {
    /// Creates the timeline of a repository with these backups, which are sorted oldest first.
    pub fn new(repository: Location, backups: Vec<StoredBackup>, now: u64) -> Self {
        Self {
            repository,
            now,
            backups: backups.into_iter().map(Backup::new).collect(),
            stale: Vec::new(),
            stale_clusters: BTreeSet::new(),
            lost_backup: None,
            unlisted: Vec::new(),
            marks: Vec::new(),
            losses: Vec::new(),
            history_files: Vec::new(),
            numbers: BTreeMap::new(),
            remarks: Problems::default(),
            hint: None,
            is_stand_in: false,
            gardener: Order::default(),
            files: BTreeMap::new(),
            chains: ChangeFileList::default(),
            recordings: Vec::new(),
            read_flaws: 0,
            status: None,
            drills: Vec::new(),
            drills_since: u64::MAX,
            tails: BTreeMap::new(),
            mismatches: BTreeMap::new(),
            wording: Wording::default(),
            skips_bad: false,
            wants: RefCell::default(),
        }
    }

    /// Adds the list of the change files, and the status of the recorder.
    pub fn add_changes(&mut self, files: Vec<ListedChangeFile>, status: Option<RecordingStatus>) {
        for listed in files {
            let state = listed.check_size(&self.repository).err().map(FileState::Flawed);
            self.files.insert(listed.name, ChangeEntry { listed, state });
        }
        self.status = status;
        self.link_files();
        self.update_recordings();
    }

    /// Adds those files of a second listing that come before the last known one. Returns whether there are any.
    pub(super) fn fill_gaps(&mut self, mut files: Vec<ListedChangeFile>) -> bool {
        let last = self.files.keys().next_back();
        files.retain(|file| Some(&file.name) < last && !self.files.contains_key(&file.name));
        let has_missed = !files.is_empty();
        if has_missed {
            self.add_changes(files, self.status);
        }
        has_missed
    }

    /// Returns the location of the repository.
    pub fn location(&self) -> &Location {
        &self.repository
    }

    /// Returns the view that judges the repository.
    pub fn health(&self) -> Health<'_> {
        Health(self)
    }

    /// Returns the view that words advice and refusals.
    pub fn adviser(&self) -> Adviser<'_> {
        Adviser(self)
    }

    /// Returns the marks, except those for which a listed backup has a field.
    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// Returns whether the repository is marked as a copy.
    pub fn is_copy(&self) -> bool {
        role::is_copy(&self.marks)
    }

    /// Returns what the policies keep that have pruned the repository, or `None` if it has stored none.
    pub fn stored_policy(&self) -> Option<KeepRules> {
        policy::stored_policy(&self.marks)
    }

    /// Returns the time at which the repository was listed.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Returns what must be read before the answers since the last call are certain.
    pub fn take_wants(&self) -> BTreeSet<Want> {
        self.wants.take()
    }

    /// Adds what was read.
    pub fn learn(&mut self, facts: impl IntoIterator<Item = Fact>) {
        let mut has_lost_file = false;
        for fact in facts {
            match fact {
                Fact::Drills(since, drills) => self.set_drills(since, drills),
                Fact::Manifest(backup, facts) => self.set_manifest(backup, facts),
                Fact::Archive(backup, readable) => self.backups[backup].readable = Some(readable),
                Fact::Flaw(backup, error) => self.backups[backup].flaw = Some(error),
                Fact::Reached(backup, revision) => self.backups[backup].stored.revision = revision,
                Fact::Verified(backup) => self.backups[backup].is_verified = true,
                Fact::Contents(backup, contents) => {
                    let entry = &mut self.backups[backup];
                    match &contents {
                        Ok(contents) if entry.stored.revision == 0 || self.files.is_empty() => {
                            entry.stored.revision = contents.revision;
                        }
                        Err(error) if error.is_damage() => entry.flaw = Some(error.duplicate()),
                        _ => {}
                    }
                    entry.contents = Some(contents);
                }
                Fact::Mismatch(backup, recording, error) => drop(self.mismatches.insert((backup, recording), error)),
                Fact::Tail(holder, revision, tail) => drop(self.tails.insert((holder, revision), tail)),
                Fact::File(name, state) => {
                    has_lost_file |= matches!(state, FileState::Flawed(_) | FileState::Gone);
                    self.read_flaws += usize::from(matches!(state, FileState::Flawed(_)));
                    if let FileState::Flawed(error @ Error::NoKey { .. }) = &state {
                        self.lock_recording(&name, error);
                    }
                    self.files.entry(name).and_modify(|entry| entry.state = Some(state));
                }
            }
        }
        if has_lost_file {
            self.link_files();
        }
        self.update_recordings();
    }

    /// Marks the other files of a recording for which no key fits, because they are all encrypted for the same keys.
    fn lock_recording(&mut self, file: &ChangeFileName, error: &Error) {
        let recording = self.recordings.iter().find(|one| one.file_with(file.last_revision) == Some(file));
        for other in recording.iter().flat_map(|one| &one.files).filter(|other| other.is_encrypted) {
            if let Some(entry) = self.files.get_mut(other) {
                entry.state.get_or_insert_with(|| FileState::Flawed(error.duplicate()));
            }
        }
    }

    /// Stores in each recording what many questions need.
    fn update_recordings(&mut self) {
        let mut recordings = std::mem::take(&mut self.recordings);
        for recording in &mut recordings {
            let find = || recording.files.iter().rfind(|file| self.peek(file).is_some()).copied();
            recording.read_file = recording.read_file.or_else(find);
            recording.first_backup = self.oldest_timely(recording);
        }
        self.recordings = recordings;
    }

    /// Finds the recordings. A flawed file is left out, so that other files with the same changes take its place.
    fn link_files(&mut self) {
        self.chains = self.usable_files().map(|file| file.name).collect();
        self.recordings = Recording::find_all(&self.chains);
    }

    fn usable_files(&self) -> impl Iterator<Item = &ListedChangeFile> {
        let is_usable = |entry: &&ChangeEntry| !matches!(entry.state, Some(FileState::Flawed(_) | FileState::Gone));
        self.files.values().filter(is_usable).map(|entry| &entry.listed)
    }

    /// Returns the change files that can't be used, with the reason. The oldest file is the first.
    fn flawed_files(&self) -> impl DoubleEndedIterator<Item = (&ChangeFileName, &Error)> {
        self.files.iter().filter_map(|(name, entry)| match &entry.state {
            Some(FileState::Flawed(error)) => Some((name, error)),
            _ => None,
        })
    }

    /// Returns the files of all recordings that were not read, newest first.
    pub fn unread_files(&self) -> Vec<ListedChangeFile> {
        let mut unread: Vec<_> = self.chains.iter().filter_map(|name| self.files.get(name)).collect();
        unread.retain(|entry| entry.state.is_none());
        unread.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.listed.name));
        unread.into_iter().map(|entry| entry.listed).collect()
    }

    /// Returns how many files of all recordings are not known to be whole.
    pub fn unchecked_files(&self) -> usize {
        self.chains.iter().filter(|name| !self.is_whole(name)).count()
    }

    /// Returns how many files of all recordings are whole, but could not be decrypted. Only their headers show which
    /// changes were received late.
    pub fn locked_files(&self) -> usize {
        let entries = self.chains.iter().filter_map(|name| self.files.get(name));
        entries.filter(|entry| matches!(entry.state, Some(FileState::Unchanged))).count()
    }

    /// Returns whether a change file has passed a check, with or without its key.
    fn is_whole(&self, name: &ChangeFileName) -> bool {
        self.files.get(name).is_some_and(|entry| matches!(entry.state, Some(FileState::Good(_) | FileState::Unchanged)))
    }

    /// Returns the highest revision in the name of a file, or in the newest backup of another tool.
    pub fn highest_revision(&self) -> Option<i64> {
        let _wanted = self.locate(i64::MAX, None);
        let known = self.positions().filter(|backup| self.has_revision(*backup));
        let backups = known.map(|backup| self.stored(backup).revision);
        let stale = self.stale.iter().map(|stale| stale.revision);
        backups.chain(stale).chain(self.files.keys().map(|file| file.last_revision)).max()
    }

    /// Returns whether the name of any change file has a revision.
    pub fn has_file_with(&self, revision: i64) -> bool {
        self.files.keys().any(|file| file.contains(revision))
    }

    /// Returns the error of a manifest or a change file that was refused, although it may be good.
    pub fn check_all_readable(&self) -> Result<()> {
        let files = self.flawed_files().map(|(_, flaw)| flaw).filter(|flaw| !flaw.is_damage());
        let mut errors = self.positions().filter_map(|backup| self.read_error(backup)).chain(files);
        errors.next().map_or(Ok(()), |error| Err(error.duplicate()))
    }

    fn want(&self, want: Want) {
        self.wants.borrow_mut().insert(want);
    }

    /// Answers from what is known, without wanting more.
    fn guess<T>(&self, answer: impl FnOnce() -> T) -> T {
        let wants = self.wants.take();
        let guess = answer();
        self.wants.replace(wants);
        guess
    }

    /// Returns the header of a change file if it was read.
    fn peek(&self, name: &ChangeFileName) -> Option<&FileFacts> {
        match &self.files.get(name)?.state {
            Some(FileState::Good(facts)) => Some(facts),
            _ => None,
        }
    }

    /// Returns the header of a change file, and wants it if it was not read.
    fn header(&self, name: &ChangeFileName) -> Option<&FileFacts> {
        if self.is_unread(name) {
            self.want(Want::File(*name));
        }
        self.peek(name)
    }

    fn is_unread(&self, name: &ChangeFileName) -> bool {
        self.files.get(name).is_some_and(|entry| entry.state.is_none())
    }

    /// Returns the last changes up to `revision`, and wants them if they were not read.
    fn tail(&self, holder: Holder, revision: i64) -> Option<&Result<Tail>> {
        let key = (holder, revision);
        let tail = self.tails.get(&key);
        if tail.is_none() {
            self.want(Want::Tail(key.0, revision));
        }
        tail
    }

    /// Adds the marks of the repository.
    pub fn add_marks(&mut self, marks: Vec<Mark>) {
        (self.losses, self.marks) = (Loss::find_all(&marks), marks);
    }
}

/// Returns whether a time is later than `now`, by more than two right clocks can differ.
pub fn is_future(time: u64, now: u64) -> bool {
    time > now.saturating_add(MAX_CLOCK_DIFFERENCE)
}

/// Returns whether two cluster ids are known and not equal.
fn differ(a: Option<&str>, b: Option<&str>) -> bool {
    a.zip(b).is_some_and(|(a, b)| a != b)
}

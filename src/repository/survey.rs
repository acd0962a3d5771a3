//! Lists a repository once, and reads the files that the answers of its [`Timeline`] depend on.
//!
//! A read that fails ends the command, and never counts as damage. Only a restore goes on, with a warning, without the
//! results of drills. Without a key, only an empty change file shows as damaged, and the cluster of a recording is
//! guessed from its backups.

use std::collections::BTreeMap;
use std::io;

use super::catalog::{Catalog, parse_file_name};
use super::changes::{ChangeFileName, ChangeLog, ListedChangeFile, RecordingStatus, gardener};
use super::drill::DrillFiles;
use super::foreign::{self, Contents, Found, TimeSource};
use super::tail::Tail;
use super::timeline::{Fact, FileState, Holder, ManifestFacts, Timeline, Want};
use super::{Leftovers, Repository, StoredBackup, StoredManifest};
use crate::base::error::{Error, Result};
use crate::base::option::READ_ALL;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::threads::{is_cancelled, together};
use crate::storage::encryption::Identities;
use crate::storage::{Dir, ListedFile, Location, SMALL_FILE_LEN};

/// Seconds for which a backup of ours shows that no other tool has taken over.
const MAX_RECENT_AGE: u64 = 24 * 3600;

/// Number of another tool's backups among which `list` and `check` look for a good one.
const MAX_CHECKED: usize = 8;

/// A limit for reading change files only to check them. The newest files are read first.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// Number of files.
    pub files: usize,
    /// Their size in bytes.
    pub bytes: u64,
}

impl Budget {
    /// For commands that a timer runs every few minutes.
    pub const USUAL: Self = Self { files: 1000, bytes: 64 << 20 };
    /// For a warning of a command that reads a few keys from an object store.
    pub const SMALL: Self = Self { files: 16, bytes: 1 << 20 };
    /// All files.
    pub const ALL: Self = Self { files: usize::MAX, bytes: u64::MAX };

    /// Takes a file from the budget. Returns false if it does not fit.
    pub(super) fn spend(&mut self, size: u64) -> bool {
        let rest = self.files.checked_sub(1).zip(self.bytes.checked_sub(size));
        rest.map(|(files, bytes)| *self = Self { files, bytes }).is_some()
    }
}

/// A repository that was listed.
pub struct Survey<'a> {
    repository: Repository,
    pub(super) identities: &'a Identities,
    pub(super) progress: &'a dyn Progress,
    timeline: Timeline,
    /// Manifests without an archive.
    orphans: Vec<ListedFile>,
    leftovers: Leftovers,
    /// See [`Catalog::archives`].
    pub(super) archives: BTreeMap<String, ListedFile>,
    /// The files in `snapshots/` that are not ours.
    strays: Vec<ListedFile>,
    /// The backups of other tools next to ours. `None` if they were not looked for.
    others: Option<Found>,
    drills: DrillFiles,
    has_changes: bool,
    /// The recorder's status, if it was read and the change files are not listed yet.
    unused_status: Option<Result<Option<RecordingStatus>>>,
    /// True if the data will be read, so that a file without a fitting private key is of no use.
    needs_keys: bool,
    /// True if change files without a fitting private key are compared with their stored hashes.
    checks_hashes: bool,
    /// Limit for the backups of other tools that are unpacked to see their members.
    contents_budget: Budget,
}

impl<'a> Survey<'a> {
    /// Lists the backups and the change files. `now` is a Unix time in seconds.
    pub fn new(
        repository: &Repository,
        identities: &'a Identities,
        now: u64,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        let mut survey = Self::with_status(repository, || Self::of_backups(repository, identities, now, progress))?;
        survey.list_changes()?.map_or(Ok(survey), Err)
    }

    /// Reads the recorder's status while `list_backups` runs, so that [`Self::add_changes`] waits for one request less.
    pub fn with_status(repository: &Repository, list_backups: impl FnOnce() -> Result<Self>) -> Result<Self> {
        let (status, survey) = together(|| repository.changes.peek_status(), list_backups);
        Ok(Self { unused_status: Some(status), ..survey? })
    }

    /// Lists only the backups. They can be used even if the change files can't be listed.
    ///
    /// The backups of other tools count only if the directory has none of ours. So a file that is copied into a repository
    /// never changes what it restores, or hides that its backups have stopped.
    pub fn of_backups(
        repository: &Repository,
        identities: &'a Identities,
        now: u64,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        let mut survey = Self::of_own(repository, identities, now, progress)?;
        if survey.timeline.positions().is_empty() && survey.orphans.is_empty() {
            let found = survey.find_foreign(false)?;
            if found.has_changes {
                survey.others = Some(found);
            } else {
                survey.use_foreign(found);
            }
        }
        Ok(survey)
    }

    /// Lists only our own backups, for a command that writes or deletes. The [stale](Timeline::stale) ones are set aside.
    pub fn of_own(
        repository: &Repository,
        identities: &'a Identities,
        now: u64,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        let mut survey = Self::of_catalog(repository, identities, now, progress)?;
        // A failed read must not prevent a restore. The names of the files show most stale backups.
        if let Err(Error::Interrupted) = survey.ask(Timeline::want_lost_mark) {
            return Err(Error::Interrupted);
        }
        if !survey.timeline.without_quorum().is_empty() {
            let listed = survey.add_changes();
            if let Err(Error::Interrupted) = survey.ask(Timeline::find_stale).and(listed) {
                return Err(Error::Interrupted);
            }
            survey.timeline.set_aside(&survey.timeline.find_stale());
        }
        Ok(survey)
    }

    /// Lists our own backups, and reads no file. Each has a position, so the timeline must not choose among them.
    pub fn of_catalog(
        repository: &Repository,
        identities: &'a Identities,
        now: u64,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        Ok(Self::of_listing(repository, repository.catalog()?, identities, now, progress))
    }

    /// Does the same as [`Self::of_catalog`] for a listing that the caller has.
    pub(super) fn of_listing(
        repository: &Repository,
        catalog: Catalog,
        identities: &'a Identities,
        now: u64,
        progress: &'a dyn Progress,
    ) -> Self {
        let mut timeline = Timeline::new(repository.location.clone(), catalog.backups, now);
        timeline.add_marks(catalog.marks);
        timeline.add_unlisted(catalog.unlisted);
        timeline.add_history_files(catalog.histories);
        if let Some((orphan, (created_at, _))) =
            catalog.orphans.last().and_then(|file| Some((file, parse_file_name(&file.name)?)))
        {
            timeline.add_orphan(&orphan.name, created_at);
        }
        Self {
            repository: repository.clone(),
            identities,
            progress,
            timeline,
            orphans: catalog.orphans,
            leftovers: catalog.leftovers,
            archives: catalog.archives,
            strays: catalog.strays,
            others: None,
            drills: DrillFiles::default(),
            has_changes: false,
            unused_status: None,
            needs_keys: false,
            checks_hashes: false,
            contents_budget: Budget::ALL,
        }
    }

    /// Lets the survey read the change files that it can't decrypt, to compare them with their stored hashes.
    pub fn use_hashes(&mut self) {
        self.checks_hashes = true;
    }

    /// Sets all backups without a quorum aside, for a writer that compares its cluster with the repository.
    pub fn require_quorum(&mut self) {
        self.timeline.set_aside(&self.timeline.without_quorum());
    }

    fn find_foreign(&self, has_own: bool) -> Result<Found> {
        let own = has_own.then_some(&self.strays[..]);
        match foreign::find(&self.repository.location, own, self.identities, self.timeline.now()) {
            // A user can have rights only for the directories of our own files, and these need no other file.
            Err(error @ Error::Io { .. }) if has_own || is_refusal(&error) => {
                let warning = format!("the backups of other tools were not looked for: {error}");
                log::warn!("{warning}");
                Ok(Found { warnings: Problems::of(ProblemId::FilesUnlisted, [warning]), ..Found::default() })
            }
            found => found,
        }
    }

    fn use_foreign(&mut self, mut found: Found) {
        let (changes, incrs) = ChangeLog::of_gardener(&self.repository.location, &found.deltas, &found.backups);
        found.warnings.push_each(ProblemId::FilesUnlisted, gardener::warn_about_ignored(&found.deltas));
        if found.backups.is_empty() && !incrs.is_empty() {
            found.hint =
                Some("It has Incr files of Gardener, but not the Full file to which they are added".to_owned());
        }
        self.timeline = Timeline::of_foreign(self.repository.location.clone(), found, self.timeline.now());
        if self.timeline.is_foreign() && !incrs.is_empty() {
            self.repository.changes = changes;
            self.use_changes(incrs, None);
        }
        // Our change files never belong to the backups of another tool.
        self.has_changes = self.timeline.is_foreign();
        self.others = Some(Found::default());
    }

    /// Returns the backups of other tools that the timeline lacks, oldest first. The first call lists the directory.
    pub fn others(&mut self) -> Result<&[StoredBackup]> {
        if self.others.is_none() {
            self.others = Some(self.find_foreign(true)?);
        }
        Ok(&self.others.get_or_insert_default().backups)
    }

    /// Replaces our backups by those of other tools, if only these reach back to a time.
    pub fn reach_back(&mut self, at: u64) -> Result<()> {
        let oldest = self.timeline.positions().next().map(|oldest| self.timeline.stored(oldest).created_at);
        if oldest.is_some_and(|oldest| oldest <= at) || self.others()?.first().is_none_or(|one| at < one.created_at) {
            return Ok(());
        }
        // The history in our oldest backup can have the revisions that were recorded before it.
        self.add_changes()?;
        if !self.timeline.has_changes_before(at) {
            let found = self.others.take().unwrap_or_default();
            self.use_foreign(found);
            self.timeline.mark_as_stand_in();
        }
        Ok(())
    }

    /// Returns a warning if another tool's backup up to `at` is newer than our own data, which has the time `own` and `revision`.
    ///
    /// In an object store, the search needs a request. So it is left out while our backups are recent.
    pub fn warn_about_others(&mut self, (own, revision): (u64, i64), at: Option<u64>) -> Option<Problem> {
        let at = at.unwrap_or(u64::MAX);
        let is_recent = at.min(self.timeline.now()) < own + MAX_RECENT_AGE;
        if is_recent && self.others.is_none() && self.repository.location.as_local().is_none() {
            return None;
        }
        let newer = self.others().ok()?.iter().rfind(|other| own < other.created_at && other.created_at <= at)?;
        let newer = newer.clone();
        let is_known = self.timeline.wording.choice.is_written && self.has_no_newer_data(&newer, revision);
        let message = format!(
            "the file {} is newer, but is not used, because the directory is a repository of dcos-etcdctl. To use it, \
             pass {}",
            newer.name,
            newer.location.quoted()
        );
        Some(Problem::new(if is_known { ProblemId::OtherBackups } else { ProblemId::OtherData }, message))
    }

    /// Reads another tool's backup. A lower revision under a later name can be that of a restored cluster.
    fn has_no_newer_data(&self, other: &StoredBackup, revision: i64) -> bool {
        let Ok(contents) = Contents::read(&other.location, self.identities, self.progress) else { return false };
        contents.revision == revision || (contents.revision < revision && other.time_source == TimeSource::Modified)
    }

    /// Returns the warning about a second cluster for a backup, or for the newest one. A failed read must not prevent a
    /// restore, so it gives only a note.
    pub fn warn_about_sharing(&mut self, backup: Option<usize>) -> Option<Problem> {
        let backup = backup.or(self.timeline.positions().next_back())?;
        match self.ask(|timeline| timeline.health().warn_about_sharing(backup)) {
            Ok(warning) => warning.map(|warning| Problem::new(ProblemId::SecondCluster, warning)),
            Err(error) => Some(Problem::new(
                ProblemId::ChoiceUnchecked,
                format!("can't check whether a second cluster uses this repository: {error}"),
            )),
        }
    }

    /// Reads the newest backups of another tool, which have no manifest that would show damage. Stops after the first
    /// good one, unless `is_all` is set. Then reads enough to tell clusters apart.
    pub fn check_foreign(&mut self, mut budget: Budget, is_all: bool) -> Result<()> {
        if !self.timeline.is_foreign() {
            return Ok(());
        }
        for backup in self.timeline.newest_first(None).into_iter().take(if is_all { usize::MAX } else { MAX_CHECKED }) {
            let stored = self.timeline.stored(backup);
            let is_whole = budget.spend(stored.size);
            let (fact, is_bad) = match foreign::check(&stored.location, is_whole, self.identities, self.progress) {
                Ok(is_proven) => (is_proven.then_some(Fact::Verified(backup)), false),
                Err(error) if error.is_damage() => (Some(Fact::Flaw(backup, error)), true),
                Err(error) if is_refusal(&error) => (Some(Fact::Archive(backup, Err(error))), true),
                Err(error @ Error::NoKey { .. }) if !self.identities.is_empty() => {
                    (Some(Fact::Archive(backup, Err(error))), true)
                }
                Err(error @ (Error::Io { .. } | Error::Interrupted)) => return Err(error),
                Err(_) => (None, false),
            };
            self.timeline.learn(fact);
            if !is_bad && !is_all {
                break;
            }
        }
        self.contents_budget = if is_all { Budget::ALL } else { Budget::USUAL };
        Ok(())
    }

    /// Lists the change files, unless they are listed.
    pub fn add_changes(&mut self) -> Result<()> {
        // Without the status, more plans have a warning, but they choose the same data.
        self.list_changes().map(drop)
    }

    /// Adds the change files once. Returns the error that has prevented reading the recorder's status, if any.
    fn list_changes(&mut self) -> Result<Option<Error>> {
        if self.has_changes {
            return Ok(None);
        }
        let Repository { changes, drills, .. } = &self.repository;
        let (files, status) = self.drills.list_during(drills, || {
            // The status is read first, because it is written after the files to which it refers.
            let mut status = self.unused_status.take().unwrap_or_else(|| changes.peek_status());
            (changes.list_after(&mut status), status)
        });
        let (status, error) = status.map_or_else(|error| (None, Some(error)), |status| (status, None));
        self.use_changes(files?, status);
        Ok(error)
    }

    fn use_changes(&mut self, files: Vec<ListedChangeFile>, status: Option<RecordingStatus>) {
        self.repository.changes.note_sizes(&files);
        self.timeline.add_changes(files, status);
        self.has_changes = true;
    }

    /// Sets whether a change file is of no use if no private key fits it.
    pub(super) fn set_needs_keys(&mut self, needs_keys: bool) {
        self.needs_keys = needs_keys;
    }

    /// Returns the repository.
    pub fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Returns the timeline. Use [`Self::ask`] for an answer that can depend on unread files.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Adds what a command has found while it used the files.
    pub fn learn(&mut self, facts: impl IntoIterator<Item = Fact>) {
        self.timeline.learn(facts);
    }

    /// Returns the timeline, to add facts.
    pub(super) fn timeline_mut(&mut self) -> &mut Timeline {
        &mut self.timeline
    }

    /// Returns the manifests without an archive.
    pub fn orphans(&self) -> &[ListedFile] {
        &self.orphans
    }

    /// Returns what interrupted commands have left.
    pub fn leftovers(&self) -> &Leftovers {
        &self.leftovers
    }

    /// Returns the files with the results of drills.
    pub fn drill_files(&self) -> &DrillFiles {
        &self.drills
    }

    /// Asks the timeline until its answer depends on no unread file.
    ///
    /// # Errors
    /// [`Error::Io`] if the store fails. A file that the store or the disk refuses is only a flaw of this file.
    pub fn ask<T>(&mut self, question: impl Fn(&Timeline) -> T) -> Result<T> {
        loop {
            self.timeline.take_wants();
            let answer = question(&self.timeline);
            let wants = self.timeline.take_wants();
            if wants.is_empty() {
                return Ok(answer);
            }
            self.read(wants.into_iter().collect())?;
        }
    }

    /// Reads the newest change files, to find damage and late changes.
    pub fn check_changes(&mut self, mut budget: Budget) -> Result<()> {
        loop {
            let readable = self
                .timeline
                .unread_files()
                .into_iter()
                .filter(|file| self.checks_hashes || self.can_decrypt(&file.name));
            let wants: Vec<_> =
                readable.take_while(|file| budget.spend(file.size)).map(|file| Want::File(file.name)).collect();
            if wants.is_empty() {
                return Ok(());
            }
            // If a merged file is damaged, the next round reads the small files in its place.
            self.read(wants)?;
        }
    }

    fn can_decrypt(&self, file: &ChangeFileName) -> bool {
        !file.is_encrypted || !self.identities.is_empty()
    }

    fn read(&mut self, wants: Vec<Want>) -> Result<()> {
        let mut files = Vec::new();
        let mut drills = None;
        let mut failure = Ok(());
        for want in wants {
            match want {
                Want::Drills(since) => drills = drills.or(Some(since)),
                // These report progress, so they stay on this thread.
                Want::Tail(holder, revision) => self.read_tail(holder, revision)?,
                Want::Contents(backup) => self.read_contents(backup)?,
                _ => files.push(want),
            }
        }
        if let Some(since) = drills {
            failure = self.drills.read_since(&self.repository.drills, since).map(|results| {
                self.timeline.learn([Fact::Drills(since, results)]);
            });
        }
        let (repository, identities, needs_keys) = (&self.repository, self.identities, self.needs_keys);
        let backups: Vec<_> = self.timeline.positions().map(|backup| self.timeline.stored(backup)).collect();
        let reader =
            Reader { repository, identities, needs_keys, checks_hashes: self.checks_hashes, backups: &backups };
        let mut facts = Vec::new();
        let failed = reader.read_each(&files, &mut facts);
        // What was read is kept, so that a caller who goes on after the error knows as much as possible.
        self.timeline.learn(facts);
        failed.and(failure)
    }

    fn read_contents(&mut self, backup: usize) -> Result<()> {
        let stored = self.timeline.stored(backup);
        let contents = if self.contents_budget.spend(stored.size) {
            Contents::read(&stored.location, self.identities, self.progress)
        } else {
            Err(Error::invalid_argument(format!("{} is too large to be read without {READ_ALL}", stored.name)))
        };
        match contents {
            Err(error @ (Error::Io { .. } | Error::Interrupted)) if !is_refusal(&error) => return Err(error),
            contents => self.timeline.learn([Fact::Contents(backup, contents)]),
        }
        Ok(())
    }

    fn read_tail(&mut self, holder: Holder, revision: i64) -> Result<()> {
        let tail = match &holder {
            Holder::Backup(backup) => {
                Tail::of_backup(&self.timeline.stored(*backup).location, revision, self.identities, self.progress)
            }
            Holder::Files(files) if !self.needs_keys && !files.iter().all(|file| self.can_decrypt(file)) => {
                Err(Error::NoKey { path: self.repository.location.to_path(), message: String::new() })
            }
            Holder::Files(files) => Tail::of_files(&self.repository.changes, files, revision, self.identities),
        };
        let flaw = match (&holder, &tail) {
            (Holder::Backup(backup), Err(error)) if error.is_damage() => Some(Fact::Flaw(*backup, error.duplicate())),
            (_, Err(error @ Error::Io { .. })) if !is_refusal(error) => return tail.map(drop),
            (_, Err(Error::Interrupted | Error::NoSpace { .. })) => return tail.map(drop),
            (Holder::Files(_), Err(Error::NoKey { .. })) if !self.needs_keys => None,
            (
                Holder::Files(files),
                Err(error @ (Error::Corrupt { path, .. } | Error::NoKey { path, .. } | Error::Io { path, .. })),
            ) => {
                let file = files.iter().find(|file| self.repository.changes.path_of(file) == *path);
                file.map(|file| Fact::File(*file, FileState::Flawed(error.duplicate())))
            }
            _ => None,
        };
        self.timeline.learn(flaw.into_iter().chain([Fact::Tail(holder, revision, tail)]));
        Ok(())
    }
}

/// Reads manifests and change files.
struct Reader<'a> {
    repository: &'a Repository,
    identities: &'a Identities,
    needs_keys: bool,
    checks_hashes: bool,
    backups: &'a [&'a StoredBackup],
}

impl Reader<'_> {
    /// Adds the facts about files to `facts`, until the first failure.
    fn read_each(&self, wants: &[Want], facts: &mut Vec<Fact>) -> Result<()> {
        let _ahead = Location::fetch_ahead(wants.iter().flat_map(|want| self.locate(want)));
        for want in wants {
            if is_cancelled() {
                return Err(Error::Interrupted);
            }
            facts.extend(self.read(want)?);
        }
        Ok(())
    }

    /// Returns the files that [`Self::read`] reads.
    fn locate(&self, want: &Want) -> Vec<(Location, u64)> {
        let (changes, backup) = (&self.repository.changes, |position: &usize| self.backups.get(*position));
        match want {
            Want::Manifest(position) => {
                Vec::from_iter(backup(position).and_then(|it| Some((it.manifest_location()?, SMALL_FILE_LEN))))
            }
            Want::Archive(position) => Vec::from_iter(backup(position).map(|it| (it.location.clone(), 1))),
            Want::File(name) if !self.is_locked(name) => vec![changes.locate(name)],
            Want::File(name) if self.checks_hashes => changes.locate_with_hash(name).into(),
            _ => Vec::new(),
        }
    }

    fn is_locked(&self, name: &ChangeFileName) -> bool {
        name.is_encrypted && self.identities.is_empty() && !self.needs_keys
    }

    fn read(&self, want: &Want) -> Result<Option<Fact>> {
        // The plan of a copy has the backups of two repositories.
        let dir_of =
            |backup: &StoredBackup| backup.location.parent().map_or(self.repository.snapshots.clone(), Dir::new);
        Ok(Some(match *want {
            Want::Manifest(position) => {
                let Some(backup) = self.backups.get(position) else { return Ok(None) };
                let facts = match StoredManifest::read(&dir_of(backup), &backup.name) {
                    Ok(Some(Ok(manifest))) => manifest
                        .demand(&["archive_size"])
                        .map_or(ManifestFacts::Invalid, |manifest| ManifestFacts::Read(Box::new(manifest))),
                    Ok(_) => ManifestFacts::Invalid,
                    Err(error) if is_refusal(&error) => ManifestFacts::Refused(error),
                    Err(error) => return Err(error),
                };
                Fact::Manifest(position, facts)
            }
            Want::Archive(position) => {
                let Some(backup) = self.backups.get(position) else { return Ok(None) };
                let (dir, name) = match backup.tool {
                    Some(_) => (Dir::new(self.repository.location.clone()), backup.name.as_str()),
                    None => (dir_of(backup), backup.location.file_name().unwrap_or_default()),
                };
                match if backup.size == 0 { Ok(()) } else { dir.check_readable(name) } {
                    Err(error) if !is_refusal(&error) => return Err(error),
                    readable => Fact::Archive(position, readable),
                }
            }
            Want::File(name) => Fact::File(name, self.read_file(&name)?),
            Want::Drills(_) | Want::Tail(..) | Want::Contents(_) => return Ok(None),
        }))
    }

    fn read_file(&self, name: &ChangeFileName) -> Result<FileState> {
        if self.is_locked(name) {
            return self.check_locked(name);
        }
        match self.repository.changes.try_read_file(name, self.identities) {
            Ok(Some(file)) => Ok(FileState::Good(file.header.into())),
            Ok(None) => Ok(FileState::Gone),
            Err(Error::NoKey { .. }) if !self.needs_keys => self.check_locked(name),
            Err(error @ (Error::NoKey { .. } | Error::Corrupt { .. })) => Ok(FileState::Flawed(error)),
            Err(error) if is_refusal(&error) => Ok(FileState::Flawed(error)),
            Err(error) => Err(error),
        }
    }

    fn check_locked(&self, name: &ChangeFileName) -> Result<FileState> {
        if !self.checks_hashes {
            return Ok(FileState::Locked);
        }
        match self.repository.changes.check_hash(name) {
            Ok(true) => Ok(FileState::Unchanged),
            Err(error @ Error::Corrupt { .. }) => Ok(FileState::Flawed(error)),
            Err(error) if !is_refusal(&error) => Err(error),
            Ok(false) | Err(_) => Ok(FileState::Locked),
        }
    }
}

/// Returns whether an error concerns one file, so that other files may still be readable. After other errors, such as
/// an outage of the store, each further read would fail too, and only after all its attempts.
pub fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if source.raw_os_error().is_some()
        || matches!(source.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound))
}

//! Reads changes in the order of their revisions, from the change files of a repository or from one snapshot.

use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use zstd::zstd_safe::DCtx;

use super::notes::Notes;
use super::periods::Periods;
use super::versions::{History, Versions};
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::repository::changes::{
    ARRIVAL_STEP, ChangeFileHeader, ChangeFileId, ChangeFileName, CompressedFile, GapReason,
};
use crate::repository::timeline::{Excerpt, Fact, FileState, Timeline, Window};
use crate::repository::{Repository, Selection, Survey, newest_archive, open_reader};
use crate::snapshot::read::{KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::KeyValue;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Number of revisions between two reports of progress.
const PROGRESS_REVISIONS: i64 = 1024;

/// When a change was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Number of the history. It grows at each restore of the cluster, after which revisions can repeat.
    pub history: u32,
    /// Without recorded changes, the number of backups of the repository that were taken before it.
    pub period: u32,
    /// The revision.
    pub revision: i64,
    /// Unix time in milliseconds at which the recorder received the change. `None` in a snapshot.
    pub time: Option<u64>,
    /// True if the change may have been made long before `time`.
    pub is_late: bool,
}

impl Stamp {
    /// Returns whether `time` shows when the change was made.
    pub(super) fn is_timed(self) -> bool {
        self.time.is_some() && !self.is_late
    }
}

/// A put or a deletion.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    /// When it was made.
    pub stamp: Stamp,
    /// The new version. A deletion has only the key.
    pub kv: KeyValue<'a>,
    /// True if the key was deleted.
    pub is_deletion: bool,
    /// False for a change before the window, which was read anyway and only explains later ones.
    pub is_wanted: bool,
    /// True if a note shows that `revert` has made it.
    pub is_own: bool,
}

type Visit<'a> = &'a mut dyn FnMut(&Change<'_>) -> Result<()>;

/// The files that have the changes.
pub(super) enum Source<'a> {
    Recorded { survey: Box<Survey<'a>>, identities: &'a Identities, notes: Notes },
    Snapshot(Arc<SnapshotReader>, Periods),
}

impl<'a> Source<'a> {
    /// Lists a repository. If it has no recorded changes, opens its newest backup.
    pub(super) fn open(
        location: &Location,
        window: Window,
        identities: &'a Identities,
        progress: &'a dyn Progress,
    ) -> Result<Self> {
        let repository = Repository::detect(location);
        if let Some(repository) = &repository {
            let survey = Survey::new(repository, identities, now_seconds(), progress)?;
            if survey.timeline().has_changes_before(u64::MAX) {
                let notes = Notes::read(repository, window.since)?;
                return Ok(Self::Recorded { survey: Box::new(survey), identities, notes });
            }
        }
        let open = |location: &Location| open_reader(location, Selection::default(), false, identities, progress);
        let reader = if repository.is_some() {
            // The log explains a reset, so it reads the backup that other commands refuse.
            let archive = newest_archive(location, identities, progress)?;
            open(&archive.location).map_err(|error| archive.explain(error))?.0.with_warnings(archive.warnings.clone())
        } else {
            open(location)?.0
        };
        let periods = Periods::read(location, &reader);
        Ok(Self::Snapshot(Arc::new(reader), periods))
    }

    /// Visits the changes of `window`, and before them those of `lead`, which is the same window with an earlier start.
    pub(super) fn scan(
        &mut self,
        window: Window,
        lead: Window,
        progress: &dyn Progress,
        visit: Visit<'_>,
    ) -> Result<()> {
        match self {
            Self::Recorded { survey, identities, notes } => {
                let visit = &mut |change: &Change<'_>| {
                    visit(&Change { is_own: notes.has(change.stamp, change.kv.key), ..*change })
                };
                let files = survey.timeline().excerpts(lead).into_iter().flat_map(|excerpt| excerpt.files);
                let total = files.map(|file| survey.timeline().file_size(&file)).sum();
                let (zstd, cursors, recording, history, done) = Default::default();
                Scan { window, lead, progress, visit, zstd, cursors, recording, history, done, total }
                    .run(survey, identities)
            }
            Self::Snapshot(reader, periods) => scan_snapshot(reader, periods, window, progress, visit),
        }
    }

    /// Returns the snapshot, unless the changes are recorded ones.
    pub(super) fn snapshot(&self) -> Option<&SnapshotReader> {
        match self {
            Self::Recorded { .. } => None,
            Self::Snapshot(reader, _) => Some(reader),
        }
    }

    pub(super) fn notes(&self) -> Option<&Notes> {
        if let Self::Recorded { notes, .. } = self { Some(notes) } else { None }
    }

    pub(super) fn highest_revision(&self) -> Option<i64> {
        match self {
            Self::Recorded { survey, .. } => survey.timeline().highest_revision(),
            Self::Snapshot(reader, _) => Some(reader.current_revision()),
        }
    }

    /// Returns the value of `--at` that `before` and the revision of `last` need, or why they can't be read.
    pub(super) fn address(&mut self, before: i64, last: Stamp) -> Result<std::result::Result<Option<u64>, String>> {
        let survey = match self {
            Self::Recorded { survey, .. } => survey,
            Self::Snapshot(reader, _) => {
                let reason = || format!("etcd has compacted revision {before}; an older backup can have the keys");
                return Ok(reader.resolve_revision(Some(before)).map(|_| None).map_err(|_| reason()));
            }
        };
        let at = find_time(survey.timeline(), before, last);
        for revision in [before, last.revision] {
            if !survey.timeline().has_base_for(revision, at)
                && let Err(error) = survey.ask(|timeline| timeline.plan_revision(revision, at, None))?
            {
                return Ok(Err(error.to_string()));
            }
        }
        Ok(Ok(at))
    }

    /// Returns the versions of the history that has the revision `before` and then `last`.
    pub(super) fn versions(&self, location: &Location, before: i64, last: Stamp) -> Versions {
        match self {
            Self::Recorded { survey, identities, .. } => {
                let at = find_time(survey.timeline(), before, last);
                Versions::of_history(History { location: location.clone(), at, identities: (*identities).clone() })
            }
            Self::Snapshot(reader, _) => Versions::of_snapshot(Arc::clone(reader)),
        }
    }

    /// Returns the parts of a window that were not recorded, and its damaged files whose changes are in no other one.
    pub(super) fn list_flaws(&self, window: Window) -> (Vec<String>, Vec<String>) {
        let Self::Recorded { survey, .. } = self else { return Default::default() };
        let flaws = survey.timeline().flaws_in(window).into_iter();
        let mut damaged: Vec<_> = flaws.filter(|(_, has_copy)| !has_copy).map(|(message, _)| message).collect();
        // All files of a recording have the same message if no key fits.
        damaged.dedup();
        (survey.timeline().holes_in(window), damaged)
    }

    /// Returns the path or URL at which other commands find the same data later.
    pub(super) fn path(&self, given: &Location) -> PathBuf {
        // A newer backup of the repository can have compacted the revisions.
        let is_backup =
            |reader: &&SnapshotReader| Repository::detect(given).is_some() && reader.origin().number.is_none();
        self.snapshot().filter(is_backup).map_or_else(|| given.to_path(), |reader| reader.path().to_owned())
    }
}

/// Returns whether a repository has the changes up to a revision by now, or `None` if the path is no repository.
pub fn is_recorded(
    location: &Location,
    revision: i64,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<Option<bool>> {
    let Some(repository) = Repository::detect(location) else { return Ok(None) };
    let survey = Survey::new(&repository, identities, now_seconds(), progress)?;
    let timeline = survey.timeline();
    // A cluster that nobody writes to stays at the revision of its last backup.
    Ok(Some(timeline.has_file_with(revision) || timeline.highest_revision() == Some(revision)))
}

/// Returns the time that selects the history of `last`, or `None` if both revisions exist in only one.
fn find_time(timeline: &Timeline, before: i64, last: Stamp) -> Option<u64> {
    let is_plain = timeline.is_unambiguous(before) && timeline.is_unambiguous(last.revision);
    // The backup that a recorder takes at its start can be a little later than its first changes.
    let slack = if last.is_late { 2 } else { 0 };
    last.time.filter(|_| !is_plain).map(|time| (time / 1000 + slack).min(timeline.now()))
}

/// The versions before the last compaction are not wanted: they are only what is left of the older changes.
fn scan_snapshot(
    reader: &Arc<SnapshotReader>,
    periods: &Periods,
    window: Window,
    progress: &dyn Progress,
    visit: Visit<'_>,
) -> Result<()> {
    let (first, mut result) = (window.first.max(reader.compact_revision().unwrap_or_default()), Ok(()));
    progress.report_progress(ProgressStage::Read, 0, Some(reader.database_size()))?;
    let mut scan = RevisionScan::all(Arc::clone(reader), KeyRange::with_prefix(b"")).ending_at(window.last);
    scan.visit(progress, &mut |entry| {
        let revision = entry.at.revision.main;
        let stamp = Stamp { revision, period: periods.find(revision), ..Stamp::default() };
        let is_wanted = stamp.revision >= first;
        result = visit(&Change { stamp, kv: entry.kv, is_deletion: entry.at.tombstone, is_wanted, is_own: false });
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result
}

/// The earliest and the latest time of a revision, in milliseconds.
pub(super) struct Arrival {
    /// The time in the header.
    pub(super) time: u64,
    earliest: u64,
    latest: u64,
    pub(super) is_late: bool,
}

impl Arrival {
    pub(super) fn of(name: &ChangeFileName, header: &ChangeFileHeader, revision: i64) -> Self {
        let position = header.arrivals.partition_point(|(listed, _)| *listed <= revision).checked_sub(1);
        let listed = position.and_then(|position| header.arrivals.get(position));
        let (listed, time) = listed.copied().unwrap_or((revision, name.first_arrival * 1000));
        let late = header.late.iter().find(|late| (late.first..=late.last).contains(&revision));
        Self {
            time,
            earliest: late.map_or(time, |late| late.written_after.min(time)),
            latest: if listed == revision { time } else { time + ARRIVAL_STEP - 1 },
            is_late: late.is_some(),
        }
    }
}

/// One pass over change files.
struct Scan<'a, 'v> {
    window: Window,
    lead: Window,
    progress: &'a dyn Progress,
    visit: Visit<'v>,
    zstd: DCtx<'static>,
    /// The last revision that was read of each cluster. A second recorder has the same revisions again.
    cursors: HashMap<String, Stamp>,
    recording: Option<ChangeFileId>,
    history: u32,
    /// Bytes of the files that were read, and of all files.
    done: u64,
    total: u64,
}

impl Scan<'_, '_> {
    /// Reads the files. After a bad one, the timeline chooses again, because other files can have the same changes.
    fn run(&mut self, survey: &mut Survey<'_>, identities: &Identities) -> Result<()> {
        let (mut read, mut locked) = (HashSet::new(), None);
        while let Some((file, error)) = self.read_all(survey, identities, &mut read)? {
            match &error {
                Error::NoKey { .. } if !identities.is_empty() => locked = Some(error.duplicate()),
                Error::Corrupt { .. } => {}
                Error::Io { source, .. }
                    if matches!(source.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {}
                _ => return Err(error),
            }
            survey.learn([Fact::File(file, FileState::Flawed(error))]);
        }
        // The keys can have been changed, so that only the older files are locked.
        locked.filter(|_| read.is_empty()).map_or(Ok(()), Err)
    }

    /// Reads the files that are not in `read`, and returns the first one that fails.
    fn read_all(
        &mut self,
        survey: &Survey<'_>,
        identities: &Identities,
        read: &mut HashSet<(ChangeFileId, i64)>,
    ) -> Result<Option<(ChangeFileName, Error)>> {
        let (timeline, changes) = (survey.timeline(), survey.repository().changes());
        let key = |file: &ChangeFileName| (file.id, file.first_revision);
        for mut excerpt in timeline.excerpts(self.lead) {
            excerpt.files.retain(|file| !read.contains(&key(file)));
            let mut is_open = true;
            let _ahead = changes.fetch_ahead(&excerpt.files);
            let result = changes.for_each_file(&excerpt.files, identities, &mut |name, file| {
                is_open = self.read_file(&excerpt, name, file)?;
                self.done += timeline.file_size(name);
                read.insert(key(name));
                Ok(())
            });
            if let Err(error) = result {
                return match excerpt.files.iter().find(|file| !read.contains(&key(file))) {
                    Some(file) => Ok(Some((*file, error))),
                    None => Err(error),
                };
            }
            for name in &excerpt.later {
                if !is_open {
                    break;
                }
                is_open =
                    match changes.read_file(name, identities).and_then(|file| self.read_file(&excerpt, name, &file)) {
                        // By its name, the file has no change of the window.
                        Err(error) if error.is_damage() => false,
                        result => result?,
                    };
            }
        }
        Ok(None)
    }

    /// Returns the last revision that was read of the history that a file continues.
    fn find_cursor(&mut self, excerpt: &Excerpt, name: &ChangeFileName, header: &ChangeFileHeader) -> Stamp {
        let is_same_recording = self.recording.replace(excerpt.recording) == Some(excerpt.recording);
        let first = Arrival::of(name, header, name.first_revision);
        let continues = |cursor: &Stamp| {
            let is_simultaneous = !name.is_incr() && Some(first.time) <= cursor.time;
            let is_plausible = name.is_incr() || first.is_late || name.first_revision > cursor.revision;
            is_same_recording || is_simultaneous || (excerpt.reason != GapReason::ClusterRestored && is_plausible)
        };
        self.cursors.get(&header.cluster_id).copied().filter(continues).unwrap_or_else(|| {
            self.history += 1;
            Stamp { history: self.history, ..Stamp::default() }
        })
    }

    /// Visits the changes of a file. Returns whether the next file can have more changes of the window.
    fn read_file(&mut self, excerpt: &Excerpt, name: &ChangeFileName, file: &CompressedFile) -> Result<bool> {
        let header = &file.header;
        let mut cursor = self.find_cursor(excerpt, name, header);
        let Self { window, lead, progress, visit, zstd, done, total, .. } = self;
        let report = || progress.report_progress(ProgressStage::Read, (*done).min(*total), Some(*total));
        report()?;
        let result = file.visit_revisions_with(zstd, window.last, |recorded| {
            let revision = recorded.revision;
            if revision % PROGRESS_REVISIONS == 0 {
                report()?;
            }
            if revision <= cursor.revision {
                return Ok(());
            }
            let Arrival { time, earliest, latest, is_late } = Arrival::of(name, header, revision);
            cursor = Stamp { revision, time: Some(time), is_late, ..cursor };
            let is_in = |window: &Window| window.first <= revision && window.since <= latest / 1000;
            if earliest / 1000 > window.until || !is_in(lead) {
                return Ok(());
            }
            recorded.changes.iter().try_for_each(|change| {
                let kv = KeyValue::parse_message(change.stored_value)
                    .map_err(|reason| file.corrupt(format!("revision {revision} is corrupt: {reason}")))?;
                visit(&Change {
                    stamp: cursor,
                    kv,
                    is_deletion: change.is_deletion,
                    is_wanted: is_in(window),
                    is_own: false,
                })
            })
        });
        self.cursors.insert(header.cluster_id.clone(), cursor);
        result.map(|()| Arrival::of(name, header, name.last_revision).earliest / 1000 <= self.window.until)
    }
}

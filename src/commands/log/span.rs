//! Finds the keys that a span of revisions has touched, for `revert`. Only a span whose changes are all known is used.
//!
//! The writes of an earlier `revert` are left out, unless the window begins with one and has a last revision.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::source::{Change, Source, Stamp};
use super::{KeyFilter, LEADS, Pulse, Versions, Window};
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::option::{Choice, REVISIONS, SINCE, UNTIL};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::member::list_problems;
use crate::repository::continuity::Past;
use crate::repository::{KeyHash, Repository, RevertNote, Selection, open_reader};
use crate::snapshot::read::KeyCursor;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The revision of the first write of a cluster.
const FIRST_WRITE: i64 = 2;

/// The name under which `revert` writes objects.
pub const MANAGER: &str = "dcos-etcd";

const MAX_SIGNED: usize = 100;

/// What a span has done to one key.
#[derive(Debug, Clone, Copy, Default)]
pub struct Touch {
    /// The last write of an earlier `revert` before the first change.
    pub restored: Option<i64>,
    /// The revision of the last change.
    pub last: i64,
    /// The revision of the last deletion.
    pub deletion: Option<i64>,
    /// True if the key did not exist before the span.
    pub is_new: bool,
    /// True if the last deletion's revision has deleted other keys too.
    pub is_bulk: bool,
    /// True if the key was created again after the span, and no `revert` has undone that.
    pub is_recreated: bool,
    /// The last write of a `revert` after the span.
    pub rewritten: Option<i64>,
}

impl Touch {
    /// Returns whether the key does not exist at the end of the span.
    pub fn is_deleted(&self) -> bool {
        self.deletion == Some(self.last)
    }
}

/// Revisions of one history, without a gap.
pub struct Span {
    /// The repository, or the snapshot that was read.
    pub path: PathBuf,
    /// The first revision.
    pub first: i64,
    /// The last revision.
    pub last: i64,
    /// The keys that count.
    pub filter: KeyFilter,
    /// The keys that were created, changed or deleted.
    pub keys: BTreeMap<Vec<u8>, Touch>,
    /// Their values.
    pub versions: Arc<Versions>,
    /// Why the span may be another one than the window.
    pub warnings: Problems,
    /// Number of writes of an earlier `revert` that are left out.
    pub reverted: u64,
    /// True if the window has no last revision, so that it can have the writes of a `revert` by accident.
    pub is_moving: bool,
    /// True if the window ends now, and so can end after the recorded changes.
    pub is_open: bool,
    /// True for [`Self::of_state`].
    pub is_state: bool,
    /// The first keys whose first value has the name of this program, as objects do that it has written.
    pub signed: Vec<Vec<u8>>,
    /// The first and the last change.
    pub bounds: (Stamp, Stamp),
    pub(super) location: Location,
    pub(super) identities: Identities,
}

/// The changes of the last history that a scan has met.
#[derive(Default)]
struct Collector {
    bounds: Option<(Stamp, Stamp)>,
    /// The last change of the history before.
    earlier: Option<Stamp>,
    /// The first and the last revision that are missing.
    hole: Option<(i64, i64)>,
    keys: BTreeMap<Vec<u8>, Touch>,
    /// The last deletion, with its key.
    deletion: (i64, Vec<u8>),
    has_late: bool,
    /// The first change that is not left out.
    start: Option<Stamp>,
    /// True if the writes of `revert` were asked for.
    has_own: bool,
    /// The last revision of each key that only `revert` has written so far.
    restored: BTreeMap<Vec<u8>, i64>,
    reverted: u64,
    signed: Vec<Vec<u8>>,
}

impl Collector {
    fn add(&mut self, change: &Change<'_>, filter: &KeyFilter, window: Window) {
        let (stamp, key) = (change.stamp, change.kv.key);
        if let Some((_, last)) = self.bounds.filter(|(_, last)| last.history != stamp.history) {
            *self = Self { earlier: Some(last), ..Self::default() };
        }
        let (first, last) = self.bounds.unwrap_or((stamp, stamp));
        // A snapshot has no hole: a restore with a filter or a bump has only skipped revisions.
        if stamp.time.is_some() && stamp.revision > last.revision + 1 {
            self.hole.get_or_insert((last.revision + 1, stamp.revision - 1));
        }
        self.bounds = Some((first, stamp));
        self.has_late |= stamp.is_late;
        self.has_own |= change.is_own && stamp.revision == window.first && window.last < Window::ALL.last;
        let is_left_out = change.is_own && !self.has_own;
        self.start = self.start.or((!is_left_out).then_some(stamp));
        let mut is_bulk = false;
        if change.is_deletion {
            let (revision, before) = std::mem::replace(&mut self.deletion, (stamp.revision, key.to_vec()));
            is_bulk = revision == stamp.revision;
            self.keys.get_mut(&before).into_iter().for_each(|touch| touch.is_bulk |= is_bulk);
        }
        if !filter.contains(key) {
            return;
        }
        if is_left_out && (change.is_deletion || !self.keys.contains_key(key)) {
            return self.leave_out(key, stamp.revision);
        }
        let touch = if let Some(touch) = self.keys.get_mut(key) {
            touch
        } else {
            let is_signed = || change.kv.value.windows(MANAGER.len()).any(|part| part == MANAGER.as_bytes());
            let is_searched = window.last == Window::ALL.last && self.signed.len() < MAX_SIGNED;
            self.signed.extend((is_searched && is_signed()).then(|| key.to_vec()));
            let (restored, is_new) = (self.restored.remove(key), change.kv.version == 1);
            self.keys.entry(key.to_vec()).or_insert(Touch { restored, is_new, ..Touch::default() })
        };
        touch.last = stamp.revision;
        if change.is_deletion {
            (touch.deletion, touch.is_bulk) = (Some(stamp.revision), is_bulk);
        }
    }

    /// Takes a write of an earlier `revert` that is a deletion, or the first change of its key.
    fn leave_out(&mut self, key: &[u8], revision: i64) {
        self.reverted += 1;
        if let Some(Touch { deletion: Some(deletion), last, .. }) = self.keys.get_mut(key) {
            // Only the replacement of a deleted key is undone. The deletion itself is still open.
            *last = *deletion;
        } else {
            self.keys.remove(key);
            self.restored.insert(key.to_vec(), revision);
        }
    }

    /// Returns the first and the last change, if they are those that the window asks for.
    fn check(&self, window: Window, source: &Source<'_>, causes: &[String]) -> Result<(Stamp, Stamp)> {
        let refuse = |text: String| Error::invalid_argument([&[text], causes].concat().join("; "));
        let (has_first, has_last) = (window.first > Window::ALL.first, window.last < Window::ALL.last);
        if let Some(reader) = source.snapshot() {
            reader.resolve_revision(Some(window.first.max(FIRST_WRITE) - 1))?;
            reader.resolve_revision(has_last.then_some(window.last))?;
        }
        let (first, last) = self.bounds.ok_or_else(|| {
            let end = source.highest_revision().map(|last| format!(", and the highest known revision is {last}"));
            let is_early =
                source.snapshot().is_none() && source.highest_revision().is_some_and(|last| last < window.first);
            let way = if is_early { ". If the change is only seconds old, try again" } else { "" };
            refuse(format!("no change was found in this span{}{way}", end.unwrap_or_default()))
        })?;
        // Revisions with an end in time name the last history before it, as in a restore.
        if let Some(earlier) = self.earlier.filter(|_| !has_first || window.until == Window::ALL.until) {
            let [end, start] = [earlier, first].map(|one| format_rfc3339(one.time.unwrap_or_default() / 1000));
            return Err(refuse(format!(
                "this span has changes from before and after a restore or a gap: choose one side with {} or {}",
                UNTIL.text(&end),
                SINCE.text(&start)
            )));
        }
        let (asked, is_recorded) = (window.first.max(FIRST_WRITE), source.snapshot().is_none());
        let before = (has_first && window.since == 0 && asked < first.revision).then(|| (asked, first.revision - 1));
        let after = (has_last && window.until == Window::ALL.until && last.revision < window.last)
            .then(|| (last.revision + 1, window.last));
        match before.or(self.hole).or(after).filter(|_| is_recorded) {
            Some((from, to)) => Err(refuse(format!(
                "the changes of the revisions {from}-{to} are not recorded, so they can't be undone: choose other \
                 {REVISIONS}, or a backup that has them"
            ))),
            None => Ok((first, last)),
        }
    }
}

impl Span {
    /// Reads the changes of a window, and those after it.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the window is empty, has a gap, or has several histories. [`Error::Compacted`].
    pub fn find(
        location: &Location,
        window: Window,
        filter: KeyFilter,
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let mut source = Source::open(location, window, identities, progress)?;
        if source.snapshot().is_some() && (window.since, window.until) != (Window::ALL.since, Window::ALL.until) {
            return Err(Error::invalid_argument(format!(
                "{location} has no recorded changes, so their times are unknown: instead of {SINCE} and {UNTIL}, pass \
                 the {REVISIONS} that 'log' prints, or choose the keys or objects that return to the state of a backup"
            )));
        }
        let mut found = Collector::default();
        source.scan(window, window, progress, &mut |change| {
            if change.is_wanted {
                found.add(change, &filter, window);
            }
            Ok(())
        })?;
        let (gaps, damaged) = source.list_flaws(window);
        let (first, last) = found.check(window, &source, &[&gaps[..], &damaged[..]].concat())?;
        // At the edge of a window of time, only the name of a damaged file shows that changes are missing.
        if !damaged.is_empty() {
            return Err(Error::invalid_argument(format!("{}; choose other {REVISIONS}", damaged.join("; "))));
        }
        let mut warnings = Problems::of(ProblemId::ChangesMissing, gaps);
        if found.has_late && window.first == 0 {
            let message = "the recorder has received some of these changes late, so they can be older";
            warnings.push(ProblemId::TimeUncertain, message);
        }
        warnings.push_each(ProblemId::EarlierRevert, source.notes().and_then(|notes| notes.warning.clone()));
        warnings.push_each(
            ProblemId::EarlierRevert,
            found.has_own.then(|| "these revisions are those of a revert, so its mistake comes back".to_owned()),
        );
        let Collector { mut keys, start, reverted, signed, .. } = found;
        let (first, is_moving) = (start.unwrap_or(first), window.last == Window::ALL.last);
        let (bounds, is_open) =
            ((first, last), is_moving && window.until >= now_seconds() && source.snapshot().is_none());
        if keys.values().any(|touch| touch.deletion.is_some())
            || source.notes().is_some_and(|notes| notes.has_after(last))
        {
            follow_keys(&mut source, last, &mut keys, progress)?;
        }
        let versions = Arc::new(source.versions(location, first.revision - 1, last));
        let (first, last) = (first.revision, last.revision);
        // The span can be the very deletion that has emptied the cluster.
        let of_data = list_problems(&*versions.open(last, progress)?, progress)?;
        warnings.extend(of_data.rename(ProblemId::EmptiedCluster, ProblemId::ClusterReset));
        let (path, location, identities) = (source.path(location), location.clone(), identities.clone());
        Ok(Self {
            path,
            first,
            last,
            filter,
            keys,
            versions,
            warnings,
            reverted,
            is_moving,
            is_open,
            is_state: false,
            signed,
            bounds,
            location,
            identities,
        })
    }

    /// Reads the chosen keys of a backup, or of a repository at a time, as if the next revision had deleted them all.
    /// Undoing this span returns them to that state. `last` is the revision of the state.
    pub fn of_state(
        location: &Location,
        at: Option<u64>,
        filter: KeyFilter,
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let (reader, revision) = open_reader(
            location,
            Selection { at, revision: None, choice: Choice::STATE },
            false,
            identities,
            progress,
        )?;
        reader.check_trailer(progress)?;
        let (last, reader) = (reader.resolve_revision(revision)?, Arc::new(reader));
        let (touch, mut keys) =
            (Touch { last: last + 1, deletion: Some(last + 1), ..Touch::default() }, BTreeMap::new());
        for range in filter.to_ranges() {
            let mut cursor = KeyCursor::new(Arc::clone(&reader), &range, Some(last), None, true, progress)?;
            let pages = std::iter::repeat_with(|| cursor.next_keys()).take_while(|page| !page.is_empty());
            keys.extend(pages.flatten().map(|key| (key, touch)));
        }
        Ok(Self {
            path: reader.path().to_owned(),
            first: last + 1,
            last,
            filter,
            keys,
            warnings: list_problems(&reader, progress)?,
            versions: Arc::new(Versions::of_snapshot(reader)),
            reverted: 0,
            is_moving: false,
            is_open: false,
            is_state: true,
            signed: Vec::new(),
            bounds: Default::default(),
            location: location.clone(),
            identities: identities.clone(),
        })
    }

    /// Returns the revision at which a key had its value from before the span.
    pub fn before(&self, touch: Touch) -> i64 {
        touch.restored.unwrap_or_default().max(self.first - 1)
    }

    /// Returns those of `keys` that a program writes all the time, from shortly before the span on. `counts` gets
    /// their puts in order.
    pub fn find_heartbeats(
        &self,
        keys: Vec<Vec<u8>>,
        counts: &mut dyn FnMut(&Change<'_>) -> bool,
        progress: &dyn Progress,
    ) -> Result<Vec<Vec<u8>>> {
        if self.is_state {
            return Ok(Vec::new());
        }
        let since = self.bounds.0.time.map_or(0, |time| (time / 1000).saturating_sub(LEADS[0]));
        let window = Window { since, ..Window::ALL };
        let mut pulses: BTreeMap<_, _> = keys.into_iter().map(|key| (key, Pulse::default())).collect();
        let mut end = Stamp::default();
        Source::open(&self.location, window, &self.identities, progress)?.scan(
            window,
            window,
            progress,
            &mut |change| {
                end = change.stamp;
                if let Some(pulse) = pulses.get_mut(change.kv.key).filter(|_| !change.is_deletion && !change.is_own)
                    && counts(change)
                {
                    pulse.add(change.stamp);
                }
                Ok(())
            },
        )?;
        pulses.retain(|_, pulse| pulse.is_heartbeat() && pulse.goes_on(end));
        Ok(pulses.into_keys().collect())
    }

    /// Notes in the repository that `keys` were written during `revisions`. Does nothing unless it has recorded changes, or
    /// an open loss that the next backup may end.
    pub fn add_note(&self, revisions: (i64, i64), keys: &[Vec<u8>], complete: bool) -> Result<()> {
        let (span, keys) = ((self.first, self.last), keys.iter().map(|key| KeyHash::of(key)).collect());
        let has_loss = |one: &Repository| Past::read(one, now_seconds()).is_ok_and(|past| past.has_open_loss());
        let recorded = Repository::detect(&self.location).filter(|_| self.bounds.1.time.is_some());
        // Without a recorder, `log` advises a `revert` with the path of a backup.
        let around = || Repository::detect(&self.location).or_else(|| Some(Repository::containing(&self.location)?.0));
        let repository = recorded.or_else(|| around().filter(has_loss));
        repository
            .map_or(Ok(()), |one| one.add_revert(&RevertNote { time: now_seconds(), span, revisions, keys, complete }))
    }
}

/// Follows the history after `last`. A key that is missing now may have been deleted a second time, on purpose.
fn follow_keys(
    source: &mut Source<'_>,
    last: Stamp,
    keys: &mut BTreeMap<Vec<u8>, Touch>,
    progress: &dyn Progress,
) -> Result<()> {
    let rest = Window { since: last.time.unwrap_or_default() / 1000, first: last.revision, ..Window::ALL };
    let (mut history, mut deleted_again) = (None, BTreeSet::new());
    source.scan(rest, rest, progress, &mut |change| {
        let is_later = *history.get_or_insert(change.stamp.history) == change.stamp.history
            && change.stamp.revision > last.revision;
        if let Some(touch) = keys.get_mut(change.kv.key).filter(|_| is_later) {
            if !change.is_deletion {
                touch.is_recreated |= change.kv.version == 1;
            } else if change.is_own {
                touch.is_recreated &= deleted_again.contains(change.kv.key);
            } else {
                deleted_again.insert(change.kv.key.to_vec());
            }
            touch.rewritten = (change.is_own && !change.is_deletion).then_some(change.stamp.revision);
        }
        Ok(())
    })
}

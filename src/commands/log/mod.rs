//! Lists the changes of a span of time in a few lines, so that a mistake can be found and undone.
//!
//! `source` reads the changes once, `runs` collects them in groups, and `group` sums these up if there are too many.
//! A [`Namer`] can group the keys of a program in its own way. `span` and `versions` find the same changes and
//! their values for `revert`.

mod group;
mod runs;
mod source;
mod span;
#[cfg(test)]
mod tests;
mod times;
mod versions;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use self::group::{Group, Kind};
use self::runs::Runs;
pub use self::runs::{DELETION_PAUSE, Pause, WRITE_PAUSE};
use self::source::Source;
pub use self::source::{Change, Stamp};
pub use self::span::{Span, Touch};
pub use self::times::recorded_times;
pub use self::versions::Versions;
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::repository::timeline::Timeline;
pub use crate::repository::timeline::Window;
use crate::snapshot::schema::KeyVersion;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Seconds before the window that are read too, one after the other, as long as a [`Namer`] misses a start.
const LEADS: [u64; 2] = [15 * 60, 24 * 3600];

/// Maximum number of steps of an [`Activity`].
const MAX_STEPS: u64 = 240;

/// Options of [`log()`].
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// The times and revisions that are listed.
    pub window: Window,
    /// Only keys with one of these prefixes are listed.
    pub prefixes: Vec<Vec<u8>>,
    /// True if only deletions are listed.
    pub only_deleted: bool,
    /// Number of groups above which similar ones are summed up, or 0 for no limit.
    pub limit: usize,
    /// Private keys for encrypted files.
    pub identities: Identities,
}

/// The group to which a [`Namer`] assigns a change.
#[derive(Debug, Clone)]
pub struct Label {
    /// The kind of the group.
    pub kind: Kind,
    /// Changes with the same kind, slot and tag can join.
    pub slot: Vec<u8>,
    /// Length of the start of `slot` by which groups are summed up.
    pub family: usize,
    /// A number that only the namer interprets.
    pub tag: usize,
    /// The revision at which the deletion of this key was announced.
    pub began: Option<i64>,
    /// True if no pause ends the group.
    pub is_lasting: bool,
}

/// Recognizes the keys of a program.
pub trait Namer {
    /// Returns the group of a change, or `None` for other keys. Gets all changes in order, also those that the window
    /// and the prefixes have not chosen.
    fn label(&mut self, change: &Change<'_>, is_chosen: bool) -> Option<&Label>;

    /// Returns the keys whose value from before the changes that were read would have mattered, by history.
    fn take_unknown(&mut self) -> BTreeMap<u32, Vec<Vec<u8>>>;

    /// Takes such a value. It stays known after [`Self::reset`].
    fn learn(&mut self, history: u32, version: &KeyVersion);

    /// Ends the reading, and returns the first and the last change of each mistake that the namer has found.
    fn finish(&mut self, limit: usize) -> Vec<(Stamp, Stamp)>;

    /// Returns whether the deletion in a group may have begun before the changes that were read.
    fn misses_start(&self, group: &Group) -> bool;

    /// Forgets all changes. The next ones are those of `window`.
    fn reset(&mut self, window: Window);
}

/// The numbers of created, changed and deleted keys over time. Without times, they are counted by revision.
#[derive(Debug, Clone, Default)]
pub struct Activity {
    /// The length of a step is 2 to this power, in seconds or revisions.
    pub scale: u32,
    /// The counts by the number of their step. Steps without changes are left out.
    pub steps: BTreeMap<u64, [u64; 3]>,
}

impl Activity {
    fn add(&mut self, change: &Change<'_>) {
        let position = change.stamp.time.map_or(change.stamp.revision.unsigned_abs(), |time| time / 1000);
        let [created, changed, deleted] = self.steps.entry(position >> self.scale).or_default();
        *match (change.is_deletion, change.kv.version) {
            (true, _) => deleted,
            (_, 1) => created,
            _ => changed,
        } += 1;
        while self.steps.keys().next().zip(self.steps.keys().next_back()).is_some_and(|(a, b)| b - a >= MAX_STEPS) {
            self.scale += 1;
            for (step, counts) in std::mem::take(&mut self.steps) {
                let sums = self.steps.entry(step >> 1).or_default();
                sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
            }
        }
    }
}

/// The result of [`log()`].
#[derive(Debug, Clone, Default)]
pub struct Log {
    /// The repository, or the snapshot that was read.
    pub path: PathBuf,
    /// True if recorded changes were read, which have times.
    pub is_recorded: bool,
    /// The last compaction of a snapshot, or 0.
    pub compact_revision: i64,
    /// Oldest first.
    pub groups: Vec<Group>,
    /// For each mistake of the [`Namer`], what [`Group::address`] is for a deletion.
    pub addresses: Vec<std::result::Result<Option<u64>, String>>,
    /// The first change that was read of each history.
    starts: Vec<Stamp>,
    /// The listed changes, without those of the kind [`Kind::Routine`].
    pub activity: Activity,
    /// The parts of the window whose changes were not recorded or were compacted.
    pub gaps: Vec<String>,
    /// The files of the window that can't be used, and whose changes are in no other file.
    pub damaged: Vec<String>,
    /// Other warnings.
    pub warnings: Vec<String>,
}

/// Lists the changes in a repository or a snapshot. `on_change` gets each listed change.
///
/// # Errors
/// [`Error::InvalidArgument`] for a window with times if no changes were recorded.
/// [`Error::NoKey`]. A damaged snapshot is an error, but a damaged change file is not.
pub fn log(
    location: &Location,
    options: &LogOptions,
    namer: &mut dyn Namer,
    on_change: &mut dyn FnMut(&Change<'_>) -> Result<()>,
    progress: &dyn Progress,
) -> Result<Log> {
    let window = options.window;
    let mut source = Source::open(location, window, &options.identities, progress)?;
    // All of a snapshot is read anyway.
    let mut lead = if source.snapshot().is_some() { Window { first: 0, ..window } } else { window };
    let mut log = collect(&mut source, options, lead, namer, on_change, progress)?;
    for seconds in LEADS {
        let mut groups = log.groups.iter().filter(|group| group.is_finding() && namer.misses_start(group));
        let Some(time) = groups.find_map(|group| group.first.time).filter(|_| lead.since > 0 || lead.first > 0) else {
            break;
        };
        let start = if window.since > 0 { window.since } else { time / 1000 };
        let first = log.groups.iter().find_map(|group| group.first.time).map_or(start, |time| start.min(time / 1000));
        lead = Window { since: first.saturating_sub(seconds), first: 0, ..window };
        log = collect(&mut source, options, lead, namer, &mut |_| Ok(()), progress)?;
    }
    if source.snapshot().is_none() && teach(namer, &source, location, &log.starts, progress)? {
        log = collect(&mut source, options, lead, namer, &mut |_| Ok(()), progress)?;
    }
    for (first, last) in namer.finish(options.limit) {
        log.addresses.push(source.address(first.revision - 1, last)?);
    }
    for group in log.groups.iter_mut().filter(|group| group.is_finding()) {
        group.address = Some(source.address(group.began - 1, group.last)?);
    }
    log.path = source.path(location);
    (log.gaps, log.damaged) = source.list_flaws(window);
    match &mut source {
        Source::Recorded { survey, .. } => {
            let reset = survey.ask(Timeline::reset_alarm)?;
            let timeline = survey.timeline();
            (log.is_recorded, log.warnings) = (true, timeline.remarks().to_vec());
            log.warnings.extend(reset);
            let flaws = timeline.flaws_in(window).into_iter();
            log.warnings.extend(flaws.filter_map(|(message, has_copy)| has_copy.then_some(message)));
        }
        Source::Snapshot(reader) => {
            let compacted = reader.compact_revision().unwrap_or_default();
            (log.compact_revision, log.warnings) = (compacted, reader.warnings().to_vec());
            log.gaps.extend((compacted > 1 && window.first <= compacted).then(|| {
                format!(
                    "etcd has compacted the history up to revision {compacted}, so earlier changes and deleted keys \
                     are missing. An older backup can have them"
                )
            }));
        }
    }
    Ok(log)
}

/// Gives the namer the values from before the changes that were read. Returns whether there were any.
fn teach(
    namer: &mut dyn Namer,
    source: &Source<'_>,
    location: &Location,
    starts: &[Stamp],
    progress: &dyn Progress,
) -> Result<bool> {
    let mut has_learned = false;
    for (history, keys) in namer.take_unknown() {
        let Some(start) = starts.iter().find(|start| start.history == history) else { continue };
        let (before, keys) = (start.revision - 1, keys.iter().map(Vec::as_slice));
        let reader = source.versions(location, before, *start).open(before, progress);
        match reader.and_then(|reader| reader.get_keys(keys, Some(before), progress)) {
            Ok(versions) => {
                has_learned |= !versions.is_empty();
                for version in &versions {
                    namer.learn(history, version);
                }
            }
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            // The changes can be listed without the backup.
            Err(error) => log::info!("the values at revision {before} can't be read: {error}"),
        }
    }
    Ok(has_learned)
}

fn collect(
    source: &mut Source<'_>,
    options: &LogOptions,
    lead: Window,
    namer: &mut dyn Namer,
    on_change: &mut dyn FnMut(&Change<'_>) -> Result<()>,
    progress: &dyn Progress,
) -> Result<Log> {
    let (mut runs, mut activity) = (Runs::new(&options.prefixes, options.limit), Activity::default());
    let mut starts = Vec::<Stamp>::new();
    namer.reset(lead);
    source.scan(options.window, lead, progress, &mut |change| {
        starts.extend(starts.last().is_none_or(|start| start.history != change.stamp.history).then_some(change.stamp));
        let has_prefix = options.prefixes.iter().any(|prefix| change.kv.key.starts_with(prefix));
        let label = namer.label(change, has_prefix && change.is_wanted);
        if !has_prefix {
            return Ok(());
        }
        let is_listed = change.is_wanted && (change.is_deletion || !options.only_deleted);
        runs.add(change, label, is_listed);
        if is_listed && label.is_none_or(|label| label.kind != Kind::Routine) {
            activity.add(change);
        }
        if is_listed { on_change(change) } else { Ok(()) }
    })?;
    Ok(Log { groups: runs.finish(), activity, starts, ..Log::default() })
}

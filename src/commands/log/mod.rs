//! Lists the changes of a span of time in a few lines, so that a mistake can be found and undone.
//!
//! A [`Namer`] can group the keys of a program in its own way. All other keys are plain.
//!
//! | module | job |
//! |---|---|
//! | `source`, `periods` | read the changes, and date those of a backup |
//! | `entry`, `writes` | copy each change, with what is known about its key |
//! | `grouping` | runs the next four rows on a second thread |
//! | `routine`, `pulse` | learn the normal work of programs on plain keys |
//! | `lookahead` | holds each change back until `routine` can judge it |
//! | `runs`, `group` | collect the changes in the lines of the log, and sum these up if there are too many |
//! | `operations`, `operation` | join the rare changes into what one `revert` undoes |
//! | `span`, `versions` | find the same changes and their values for `revert` |

mod entry;
mod filter;
mod group;
mod grouping;
mod logins;
mod lookahead;
mod notes;
mod operation;
mod operations;
mod periods;
mod pulse;
mod routine;
mod runs;
mod source;
mod span;
#[cfg(test)]
mod tests;
mod times;
mod versions;
mod writes;

use std::collections::BTreeMap;
use std::path::PathBuf;

use self::entry::{EntryMaker, Leases};
pub use self::filter::KeyFilter;
pub use self::group::{Group, Kind, Role};
use self::grouping::group_changes;
use self::notes::Notes;
pub use self::operation::{Member, Operation};
pub use self::operations::Found;
pub use self::periods::Periods;
pub use self::pulse::Pulse;
pub use self::runs::{DELETION_PAUSE, JOB_AGE, Pause, WRITE_PAUSE};
use self::source::Source;
pub use self::source::{Change, Stamp, is_recorded};
pub use self::span::{MANAGER, Span, Touch};
pub use self::times::recorded_times;
pub use self::versions::Versions;
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::repository::KeyHash;
pub use crate::repository::timeline::Window;
use crate::snapshot::schema::KeyVersion;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Seconds before the window that are read too, one after the other, as long as a [`Namer`] misses a start.
const LEADS: [u64; 2] = [15 * 60, 24 * 3600];

/// Revisions before the window that are always read, like the first of [`LEADS`], to learn what is routine.
const LEAD_REVISIONS: i64 = 5000;

/// Maximum number of steps of an [`Activity`].
const MAX_STEPS: u64 = 240;

/// Options of [`log()`].
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// The times and revisions that are listed.
    pub window: Window,
    /// The keys that are listed.
    pub filter: KeyFilter,
    /// True if only deletions are listed.
    pub only_deleted: bool,
    /// Number of groups above which similar ones are summed up, or 0 for no limit.
    pub limit: usize,
    /// True if [`Found::strays`] is filled. Its memory is not limited.
    pub with_strays: bool,
    /// Private keys for encrypted files.
    pub identities: Identities,
}

/// The group to which a [`Namer`] assigns a change.
#[derive(Debug, Clone)]
pub struct Label {
    /// The kind of the group.
    pub kind: Kind,
    /// The role of the group.
    pub role: Role,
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
    /// and the filter have not chosen. A chosen change that is not wanted is what a compaction has left of a key.
    fn label(&mut self, change: &Change<'_>, is_chosen: bool) -> Option<&Label>;

    /// Returns the keys whose value from before the changes that were read would have mattered, by history.
    fn take_unknown(&mut self) -> BTreeMap<u32, Vec<Vec<u8>>>;

    /// Takes such a value. It stays known after [`Self::reset`].
    fn learn(&mut self, history: u32, version: &KeyVersion);

    /// Returns whether a change has turned out to be routine after it was labeled. That stays known too.
    fn has_misjudged(&self) -> bool;

    /// Ends the reading, and returns the first and the last change of each mistake, with its first keys.
    fn finish(&mut self, limit: usize) -> Vec<(Stamp, Stamp, Vec<KeyHash>)>;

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
    /// The backups that date the changes of a snapshot.
    pub periods: Periods,
    /// Oldest first.
    pub groups: Vec<Group>,
    /// For each mistake of the [`Namer`], what [`Group::address`] is for a deletion.
    pub addresses: Vec<std::result::Result<Option<u64>, String>>,
    /// For each of them, when `revert` has undone it, as Unix time in seconds.
    pub taken_back: Vec<Option<u64>>,
    /// The operations on plain keys.
    pub plain: Found,
    /// The deleted keys whose leases are unknown, by history.
    unknown: BTreeMap<u32, Vec<Vec<u8>>>,
    /// The first change that was read of each history.
    starts: Vec<Stamp>,
    /// The listed changes, without those of the kind [`Kind::Routine`].
    pub activity: Activity,
    /// The parts of the window whose changes were not recorded or were compacted.
    pub gaps: Vec<String>,
    /// The files of the window that can't be used, and whose changes are in no other file.
    pub damaged: Vec<String>,
    /// Other warnings.
    pub warnings: Problems,
}

/// Lists the changes in a repository or a snapshot. `on_change` gets each listed change.
///
/// # Errors
/// [`Error::InvalidArgument`] for a window with times in a single snapshot.
/// [`Error::NoKey`]. A damaged snapshot is an error, but a damaged change file is not.
pub fn log(
    location: &Location,
    options: &LogOptions,
    namer: &mut dyn Namer,
    on_change: &mut dyn FnMut(&Change<'_>) -> Result<()>,
    progress: &dyn Progress,
) -> Result<Log> {
    let mut source = Source::open(location, options.window, &options.identities, progress)?;
    let window = match &source {
        Source::Recorded { .. } => options.window,
        Source::Snapshot(_, periods) => periods.to_revisions(options.window, location)?,
    };
    let options = &LogOptions { window, ..options.clone() };
    // All of a snapshot is read anyway.
    let first = if source.snapshot().is_some() { 0 } else { (window.first - LEAD_REVISIONS).max(0) };
    let mut lead = Window { since: window.since.saturating_sub(LEADS[0]), first, ..window };
    let mut log = collect(&mut source, options, lead, Leases::new(), namer, on_change, progress)?;
    for seconds in LEADS {
        let mut groups = log.groups.iter().filter(|group| group.is_finding() && namer.misses_start(group));
        let Some(time) = groups.find_map(|group| group.first.time).filter(|_| lead.since > 0 || lead.first > 0) else {
            break;
        };
        let start = if window.since > 0 { window.since } else { time / 1000 };
        let first = log.groups.iter().find_map(|group| group.first.time).map_or(start, |time| start.min(time / 1000));
        lead = Window { since: first.saturating_sub(seconds), first: 0, ..window };
        log = collect(&mut source, options, lead, Leases::new(), namer, &mut |_| Ok(()), progress)?;
    }
    let is_taught = source.snapshot().is_none() && teach(namer, &source, location, &log.starts, progress)?;
    let leases =
        if source.snapshot().is_none() { read_leases(&log, &source, location, progress)? } else { Leases::new() };
    if is_taught || namer.has_misjudged() || !leases.is_empty() {
        log = collect(&mut source, options, lead, leases.clone(), namer, &mut |_| Ok(()), progress)?;
    }
    // The values from before can show more routine work.
    if is_taught && namer.has_misjudged() {
        log = collect(&mut source, options, lead, leases, namer, &mut |_| Ok(()), progress)?;
    }
    for (first, last, keys) in namer.finish(options.limit) {
        log.addresses.push(source.address(first.revision - 1, last)?);
        log.taken_back.push(source.notes().and_then(|notes| notes.find_undo(first, last, &keys)));
    }
    for operation in &mut log.plain.operations {
        let (first, last) = (operation.first, operation.last);
        operation.address = Some(source.address(first.revision - 1, last)?);
        let keys: Vec<_> = operation.members.keys().map(|key| KeyHash::of(key)).collect();
        operation.taken_back = source.notes().and_then(|notes| notes.find_undo(first, last, &keys));
    }
    for group in log.groups.iter_mut().filter(|group| group.is_finding()) {
        group.address = Some(source.address(group.began - 1, group.last)?);
    }
    log.path = source.path(location);
    (log.gaps, log.damaged) = source.list_flaws(window);
    match &mut source {
        Source::Recorded { survey, notes, .. } => {
            let reset = survey.ask(|timeline| timeline.health().reset_alarm())?;
            let sharing = survey.warn_about_sharing(None);
            let timeline = survey.timeline();
            (log.is_recorded, log.warnings) = (true, timeline.remarks(0));
            log.warnings.push_each(ProblemId::ClusterReset, reset);
            log.warnings.extend(sharing.into_iter().chain(location.warnings()));
            log.warnings.push_each(ProblemId::EarlierRevert, notes.warning.clone());
            let flaws = timeline.flaws_in(window).into_iter();
            log.warnings
                .push_each(ProblemId::FileDamaged, flaws.filter_map(|(message, has_copy)| has_copy.then_some(message)));
        }
        Source::Snapshot(reader, periods) => {
            log.periods = periods.clone();
            let compacted = reader.compact_revision().unwrap_or_default();
            (log.compact_revision, log.warnings) = (compacted, reader.warnings().clone());
            log.gaps.extend((compacted > 1 && window.first <= compacted).then(|| {
                format!(
                    "etcd has compacted the history up to revision {compacted}, so earlier changes and deleted keys \
                     are missing. An older backup can have them: 'diff' compares it with the cluster, and 'revert' \
                     returns keys to its state"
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
        for version in read_before(&keys, *start, source, location, progress)? {
            has_learned = true;
            namer.learn(history, &version);
        }
    }
    Ok(has_learned)
}

/// Reads the leases of the deleted keys that were written before the changes that were read.
fn read_leases(log: &Log, source: &Source<'_>, location: &Location, progress: &dyn Progress) -> Result<Leases> {
    let mut leases = Leases::new();
    for start in &log.starts {
        let Some(keys) = log.unknown.get(&start.history) else { continue };
        for version in read_before(keys, *start, source, location, progress)? {
            if version.lease != 0 {
                leases.entry(start.history).or_default().insert(version.key, version.lease);
            }
        }
    }
    Ok(leases)
}

/// Reads keys from before a change. Returns none if that fails, because the changes can be listed without them.
fn read_before(
    keys: &[Vec<u8>],
    start: Stamp,
    source: &Source<'_>,
    location: &Location,
    progress: &dyn Progress,
) -> Result<Vec<KeyVersion>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let before = start.revision - 1;
    let reader = source.versions(location, before, start).open(before, progress);
    match reader.and_then(|reader| reader.get_keys(keys.iter().map(Vec::as_slice), Some(before), progress)) {
        Err(error) if !matches!(error, Error::Interrupted) => {
            log::info!("the values at revision {before} can't be read: {error}");
            Ok(Vec::new())
        }
        read => read,
    }
}

fn collect(
    source: &mut Source<'_>,
    options: &LogOptions,
    lead: Window,
    leases: Leases,
    namer: &mut dyn Namer,
    on_change: &mut dyn FnMut(&Change<'_>) -> Result<()>,
    progress: &dyn Progress,
) -> Result<Log> {
    let undone = source.notes().map_or_default(Notes::list_undone);
    let (mut entries, mut activity, mut starts) = (EntryMaker::new(leases), Activity::default(), Vec::<Stamp>::new());
    let is_snapshot = source.snapshot().is_some();
    namer.reset(lead);
    let log = group_changes(options, undone, |add_entry| {
        source.scan(options.window, lead, progress, &mut |change| {
            if starts.last().is_none_or(|start| start.history != change.stamp.history) {
                starts.push(change.stamp);
            }
            let is_chosen = options.filter.contains(change.kv.key);
            let is_inside = change.is_wanted || (is_snapshot && change.stamp.revision >= options.window.first);
            let label = namer.label(change, is_chosen && is_inside);
            if !is_chosen {
                return Ok(());
            }
            add_entry(entries.make(change, label));
            let is_listed = change.is_wanted && (change.is_deletion || !options.only_deleted);
            if is_listed && label.is_none_or(|label| label.kind != Kind::Routine) {
                activity.add(change);
            }
            if is_listed { on_change(change) } else { Ok(()) }
        })
    })?;
    Ok(Log { starts, activity, ..log })
}

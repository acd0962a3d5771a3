//! Learns for each folder of plain keys what is the normal work of programs, and judges single changes by that.
//!
//! | routine | shown by |
//! |---|---|
//! | a heartbeat | one key is overwritten again and again, and that goes on |
//! | a busy folder | different keys of it are overwritten again, on many occasions |
//! | a queue | keys of a folder are created and deleted in turns, as jobs, locks and containers are |
//!
//! Keys are remembered by their hashes, and each table has a limit.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashMap, HashSet};

use super::pulse::{Occasions, Pulse};
use super::runs::{DELETION_PAUSE, JOB_AGE, Pause};
use super::source::{Change, Stamp};
use super::writes::Write;
use crate::snapshot::schema::folder;

/// Number of overwritten keys that are followed, and that of folders.
const MAX_ENTRIES: usize = 50_000;

/// Number of turns from which a folder is a queue.
const TURNS: u8 = 5;

/// Number of keys that are overwritten often, from which a burst is normal in their folder.
const BUSY_KEYS: u8 = 20;

/// A job can have a folder of its own. So a queue is searched among this many folders above a key.
const LEVELS: usize = 3;

/// The age up to which a key is short-lived.
const YOUTH: Pause = Pause::new(60_000, 100);

/// The longest pause between two steps that a program makes without waiting for anything.
pub(super) const STEP_PAUSE: Pause = Pause::new(1000, 0);

/// What a change of a plain key is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing shows that it is normal work.
    Rare,
    /// It is one of many overwrites of a key that have ended.
    Burst,
    /// Such changes are normal in its folder, but an operation would look the same. It is named, and never undone.
    Doubtful,
    /// It is normal work in the folder of this length.
    Routine(usize),
}

/// The overwrites of one key.
#[derive(Default)]
struct Overwrites {
    pulse: Pulse,
    occasions: Occasions,
    /// The first and the last of the newest overwrites that have followed each other at once.
    steps: (Stamp, Stamp),
}

/// Deletions that have made a folder smaller.
#[derive(Debug, Clone, Copy, Default)]
struct Decline {
    first: i64,
    /// The deletion after which the folder was smallest.
    last: Stamp,
    /// Number of keys that it had lost by then.
    size: u32,
}

/// The changes of the keys that are a certain number of levels below a folder.
#[derive(Default)]
struct Folder {
    /// The revision of the first deletion that no long pause has followed.
    first_deletion: i64,
    last_deletion: Stamp,
    /// True if a key was created since the last turn.
    has_new: bool,
    /// Number of times that a key was created, and one was deleted that is newer than `first_deletion`.
    turns: u8,
    /// Number of keys that were deleted during `decline`, less those that were created.
    lost: u32,
    decline: Decline,
    /// The largest declines, the largest first.
    largest: [Decline; 3],
    /// The occasions on which a key was overwritten again, and the hash of the last of these keys.
    repeats: (Occasions, u64),
    /// Number of keys that were overwritten often.
    busy_keys: u8,
}

impl Folder {
    fn is_queue(&self) -> bool {
        self.turns >= TURNS
    }

    fn create(&mut self) {
        (self.has_new, self.lost) = (true, self.lost.saturating_sub(1));
    }

    /// Counts the deletion of a key that was created at the revision `created`, or at 0 if that is unknown.
    fn delete(&mut self, stamp: Stamp, created: i64) {
        let is_first = self.first_deletion == 0 || JOB_AGE.is_between(self.last_deletion, stamp);
        if is_first && !self.is_queue() {
            (self.first_deletion, self.turns) = (stamp.revision, 0);
        }
        // A rename also creates and deletes keys in turns, but it deletes none of the keys that it has created.
        if self.has_new && created > self.first_deletion {
            (self.has_new, self.turns) = (false, self.turns.saturating_add(1));
        }
        self.last_deletion = stamp;
        if self.lost == 0 || DELETION_PAUSE.is_between(self.decline.last, stamp) {
            (self.lost, self.decline) = (0, Decline { first: stamp.revision, last: stamp, size: 0 });
        }
        self.lost = self.lost.saturating_add(1);
        if self.lost > self.decline.size {
            (self.decline.last, self.decline.size) = (stamp, self.lost);
            self.rank_decline();
        }
    }

    fn rank_decline(&mut self) {
        let known = self.largest.iter().position(|decline| decline.first == self.decline.first);
        if let Some(place) = self.largest.get_mut(known.unwrap_or(2)).filter(|place| place.size < self.decline.size) {
            *place = self.decline;
        }
        self.largest.sort_by_key(|decline| std::cmp::Reverse(decline.size));
    }

    /// Returns whether the folder was losing more than twice as many keys as it does again and again.
    fn is_emptied_at(&self, revision: i64) -> bool {
        let [.., usual] = self.largest;
        let mut unusual = self.largest.iter().filter(|decline| decline.size > usual.size.max(1).saturating_mul(2));
        unusual.any(|decline| (decline.first..=decline.last.revision).contains(&revision))
    }
}

/// What the changes of one history have shown so far.
#[derive(Default)]
pub(super) struct Routine {
    hasher: DefaultHashBuilder,
    keys: HashMap<u64, Overwrites>,
    /// By the hash of a folder and a level.
    folders: HashMap<u64, Folder>,
    /// The first two folders of the keys that were overwritten often.
    beating: HashSet<u64>,
    /// The last change that was read.
    pub(super) end: Stamp,
}

impl Routine {
    /// Learns from a change. `write` is the last write of its key, if that was read.
    pub(super) fn learn(&mut self, change: &Change<'_>, write: Option<Write>) {
        if change.kv.version > 1 && !change.is_deletion {
            return self.learn_overwrite(change);
        }
        if let Some(overwrites) = self.keys.get_mut(&self.hasher.hash_one(change.kv.key)).filter(|_| change.is_deletion)
        {
            overwrites.pulse.interrupt(change.stamp);
        }
        if self.folders.len() >= MAX_ENTRIES {
            self.folders.retain(|_, folder| folder.turns > 1 || folder.repeats.0.is_frequent());
            if self.folders.len() >= MAX_ENTRIES / 2 {
                self.folders.clear();
            }
        }
        for place in list_folders(change.kv.key) {
            let folder = self.folders.entry(self.hasher.hash_one(place)).or_default();
            // Each folder counts only once for the folder above it.
            let is_used = folder.first_deletion != 0;
            if change.is_deletion {
                folder.delete(change.stamp, write.map_or(0, |write| write.created));
            } else {
                folder.create();
            }
            if is_used {
                break;
            }
        }
    }

    fn learn_overwrite(&mut self, change: &Change<'_>) {
        let (key, stamp) = (change.kv.key, change.stamp);
        let id = self.hasher.hash_one(key);
        if self.keys.len() >= MAX_ENTRIES && !self.keys.contains_key(&id) {
            return;
        }
        let overwrites = self.keys.entry(id).or_default();
        let was_busy = overwrites.pulse.is_busy();
        overwrites.pulse.add(stamp);
        let (first, last) = overwrites.steps;
        let is_step = !STEP_PAUSE.is_between(last, stamp) && !DELETION_PAUSE.is_between(first, stamp);
        overwrites.steps = (if is_step { first } else { stamp }, stamp);
        let is_repeat = overwrites.occasions.add(stamp) > 1;
        if overwrites.pulse.is_busy() {
            if !was_busy {
                self.beating.insert(self.hasher.hash_one(folder(key, 0, 2)));
                let folder = self.folders.entry(self.hasher.hash_one((parent(key), 0_usize))).or_default();
                folder.busy_keys = folder.busy_keys.saturating_add(1);
            }
        } else if is_repeat && change.kv.lease == 0 && self.folders.len() < MAX_ENTRIES {
            let (occasions, last_key) =
                &mut self.folders.entry(self.hasher.hash_one((parent(key), 0_usize))).or_default().repeats;
            if std::mem::replace(last_key, id) != id {
                occasions.add(stamp);
            }
        }
    }

    /// Returns the first and the last of the newest overwrites of a key that have followed each other at once.
    pub(super) fn find_steps(&self, key: &[u8]) -> Option<(Stamp, Stamp)> {
        self.keys.get(&self.hasher.hash_one(key)).map(|overwrites| overwrites.steps)
    }

    /// Returns whether a key in the same first two folders was overwritten often.
    pub(super) fn is_among_heartbeats(&self, key: &[u8]) -> bool {
        self.beating.contains(&self.hasher.hash_one(folder(key, 0, 2)))
    }

    /// Judges a change. `is_bulk` is true if its revision deletes several keys.
    pub(super) fn judge(&self, change: &Change<'_>, write: Option<Write>, is_bulk: bool) -> Verdict {
        let (stamp, is_overwrite) = (change.stamp, !change.is_deletion && change.kv.version > 1);
        let created = write.map_or(0, |write| write.created);
        let is_young = write.is_some_and(|write| !YOUTH.is_between(write.birth(stamp), stamp));
        let is_job = |queue: &Folder| created > queue.first_deletion;
        // Far above a key, a queue says nothing about the keys that were there long before it began.
        let queue = list_folders(change.kv.key).find_map(|(name, level)| {
            let queue = self.folders.get(&self.hasher.hash_one((name, level))).filter(|folder| folder.is_queue())?;
            (level == 0 || is_young || is_job(queue)).then_some((queue, name.len()))
        });
        let Some((queue, len)) = queue else {
            return if is_overwrite { self.judge_overwrite(change) } else { Verdict::Rare };
        };
        if is_overwrite && !is_job(queue) {
            // The first jobs look like the other keys of their folder.
            let verdict = self.judge_overwrite(change);
            return if is_young && verdict == Verdict::Rare { Verdict::Doubtful } else { verdict };
        }
        if !change.is_deletion {
            return Verdict::Routine(len);
        }
        match (queue.is_emptied_at(stamp.revision), is_young && is_job(queue)) {
            (false, true) => Verdict::Routine(len),
            (true, is_short_lived) if is_bulk || !is_short_lived => Verdict::Rare,
            _ => Verdict::Doubtful,
        }
    }

    fn judge_overwrite(&self, change: &Change<'_>) -> Verdict {
        let parent = parent(change.kv.key);
        let overwrites = self.keys.get(&self.hasher.hash_one(change.kv.key));
        let pulse = overwrites.map(|overwrites| overwrites.pulse).filter(|pulse| pulse.is_busy() && !pulse.is_brief());
        let is_slow_beat = overwrites.is_some_and(|overwrites| overwrites.occasions.is_frequent());
        if is_slow_beat || pulse.is_some_and(|pulse| pulse.goes_on(self.end)) {
            return Verdict::Routine(parent.len());
        }
        let folder = self.folders.get(&self.hasher.hash_one((parent, 0_usize)));
        // A key with a lease belongs to a running program.
        if change.kv.lease != 0 || folder.is_some_and(|folder| folder.repeats.0.is_frequent()) {
            return Verdict::Doubtful;
        }
        match pulse {
            Some(_) if folder.is_some_and(|folder| folder.busy_keys >= BUSY_KEYS) => Verdict::Doubtful,
            Some(_) => Verdict::Burst,
            None => Verdict::Rare,
        }
    }
}

/// Returns the folder that a key is in. It is empty for `name` and for `/name`.
pub(super) fn parent(key: &[u8]) -> &[u8] {
    let slash = key.iter().rposition(|byte| *byte == b'/').filter(|position| *position > 0);
    key.get(..slash.map_or(0, |position| position + 1)).unwrap_or_default()
}

/// Returns the folders above a key, each with its level. The parent has the level 0.
fn list_folders(key: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    std::iter::successors(Some(parent(key)), |name| Some(parent(name.split_last()?.1))).zip(0..LEVELS)
}

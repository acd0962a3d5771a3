//! Finds the keys that a program writes all the time, and the rare changes among them.

use hashbrown::{HashMap, HashSet};

use super::runs::{DELETION_PAUSE, Pause, WRITE_PAUSE};
use super::source::{Change, Stamp};

/// Number of changed keys above which no rare change is searched.
const MAX_KEYS: usize = 50_000;

/// If a folder has more other keys than this beside its heartbeats, their changes are not rare.
const MAX_RARE: usize = 20;

/// Changes that go on for longer than this are a program's normal work, even if they end later.
const LONGEST_BURST: Pause = Pause::new(300_000, 5000);

/// Number of beats that can be missing before a heartbeat counts as ended.
const MISSED_BEATS: u64 = 3;

/// Counts changes that have no long pause between them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pulse {
    first: Stamp,
    last: Stamp,
    count: u32,
    highest: u32,
    /// True if some of its changes have gone on for longer than a burst.
    has_lasted: bool,
}

impl Pulse {
    /// Counts a change.
    pub fn add(&mut self, stamp: Stamp) {
        if self.count == 0 || WRITE_PAUSE.is_between(self.last, stamp) {
            (self.first, self.count) = (stamp, 0);
        }
        self.count = self.count.saturating_add(1);
        (self.last, self.highest) = (stamp, self.highest.max(self.count));
        self.has_lasted |= LONGEST_BURST.is_between(self.first, stamp);
    }

    /// Returns whether the changes are more than a burst: they have lasted long, or still go on at `end`, which is the
    /// last change that was read. A program that destroys a value in a loop also writes often, but then stops.
    pub fn goes_on(self, end: Stamp) -> bool {
        if self.has_lasted || !DELETION_PAUSE.is_between(self.last, end) {
            return true;
        }
        let Some(((first, last), end)) = self.first.time.zip(self.last.time).zip(end.time) else { return false };
        let interval = last.saturating_sub(first) / u64::from(self.count.max(2) - 1);
        end.saturating_sub(last) <= MISSED_BEATS * interval
    }

    /// Returns whether the changes are probably the work of a program.
    pub fn is_busy(self) -> bool {
        self.highest >= 5
    }

    /// Returns whether there are too many for a person who tries to repair something.
    ///
    /// `log` applies this higher threshold to kubectl, and `revert` needs it to leave out a conflict.
    pub fn is_heartbeat(self) -> bool {
        self.highest >= 10
    }
}

/// The changed keys of a scan, each with the length of its folder, and whether it has a lease.
#[derive(Default)]
pub(super) struct Pulses(HashMap<Vec<u8>, (Pulse, usize, bool)>);

impl Pulses {
    pub(super) fn add(&mut self, change: &Change<'_>, folder_len: usize) {
        if self.0.len() <= MAX_KEYS {
            let (pulse, _, has_lease) =
                self.0.entry_ref(change.kv.key).or_insert((Pulse::default(), folder_len, false));
            pulse.add(change.stamp);
            *has_lease = change.kv.lease != 0;
        }
    }

    /// Returns the keys without a lease that were changed only a few times, in a folder with heartbeats.
    pub(super) fn list_rare(&self) -> HashSet<Vec<u8>> {
        let mut folders = HashMap::<_, (bool, Vec<_>)>::new();
        for (key, (pulse, folder_len, has_lease)) in self.0.iter().filter(|_| self.0.len() <= MAX_KEYS) {
            let (is_busy, rare) = folders.entry(key.get(..*folder_len)).or_default();
            *is_busy |= pulse.is_busy();
            rare.extend((!pulse.is_busy() && !has_lease).then_some(key));
        }
        let mixed = folders.into_values().filter(|(is_busy, rare)| *is_busy && rare.len() <= MAX_RARE);
        mixed.flat_map(|(_, rare)| rare).cloned().collect()
    }
}

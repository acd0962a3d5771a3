//! Counts how often something changes, to tell the work of a program from that of a person.

use super::runs::{DELETION_PAUSE, JOB_AGE, Pause, WRITE_PAUSE};
use super::source::Stamp;

/// Number of repeated changes that a person who tries to repair something does not reach.
const TOO_MANY: u32 = 10;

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

    /// Takes the deletion of the key. A heartbeat that it ends has not stopped by itself, and so is no burst.
    pub(super) fn interrupt(&mut self, deletion: Stamp) {
        self.has_lasted |= self.is_busy() && deletion.is_timed() && !self.is_brief() && self.goes_on(deletion);
    }

    /// Returns whether the newest changes were made within a few seconds, as the steps of one operation are.
    pub(super) fn is_brief(self) -> bool {
        !self.has_lasted && self.last.time.is_some() && !DELETION_PAUSE.is_between(self.first, self.last)
    }

    /// Returns whether the changes are probably the work of a program.
    pub fn is_busy(self) -> bool {
        self.highest >= 5
    }

    /// Returns whether there are too many for a person who tries to repair something.
    ///
    /// `log` applies this higher threshold to kubectl, and `revert` needs it to leave out a conflict.
    pub fn is_heartbeat(self) -> bool {
        self.highest >= TOO_MANY
    }
}

/// Counts the separate occasions on which something happens, as long as it happens at least once an hour.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Occasions {
    last: Stamp,
    count: u8,
}

impl Occasions {
    /// Takes a change. Returns the number of its occasion, or 0 if it belongs to the last one.
    pub(super) fn add(&mut self, stamp: Stamp) -> u8 {
        if self.count > 0 && !DELETION_PAUSE.is_between(self.last, stamp) {
            return 0;
        }
        if JOB_AGE.is_between(self.last, stamp) && !self.is_frequent() {
            self.count = 0;
        }
        (self.last, self.count) = (stamp, self.count.saturating_add(1));
        self.count
    }

    /// Returns whether there are too many for a person.
    pub(super) fn is_frequent(self) -> bool {
        u32::from(self.count) >= TOO_MANY
    }
}

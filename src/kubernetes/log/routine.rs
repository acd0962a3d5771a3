//! Learns what is the normal work of a program: changing one object all the time, or making and removing objects for
//! one job after the other. Its first writes look like mistakes, so the result is kept for the next scan.
//!
//! Only the end of a scan shows whether frequent changes go on. If they have stopped, the next scan lists them.

use hashbrown::{HashMap, HashSet};

use super::MAX_ENTRIES;
use super::mistakes::Act;
use crate::commands::log::{Pulse, Stamp};
use crate::kubernetes::Author;
use crate::kubernetes::metadata::hash;

/// Number of turns from which the deletions in a folder are normal work, for a program and for a person.
const TURNS: (u8, u8) = (3, 10);

/// The deletions of young objects in one folder.
#[derive(Debug, Default)]
struct Turns {
    /// Number of deletions that have followed a new object.
    count: u8,
    has_new: bool,
}

#[derive(Debug, Default)]
pub(super) struct Routine {
    /// Hashes of an object or a folder, together with an author.
    known: HashSet<u64>,
    /// The same for the objects whose frequent changes have stopped.
    bursts: HashSet<u64>,
    /// The last change of any key.
    pub(super) end: Stamp,
    pub(super) has_grown: bool,
    pulses: HashMap<u64, Pulse>,
    turns: HashMap<u64, Turns>,
    /// An object that comes back is not new.
    deleted: HashSet<u64>,
}

impl Routine {
    /// Forgets all but the result.
    pub(super) fn restart(&mut self) -> Self {
        let (mut known, mut bursts) = (std::mem::take(&mut self.known), std::mem::take(&mut self.bursts));
        for (id, pulse) in &self.pulses {
            let is_frequent = known.remove(id) | bursts.remove(id);
            if is_frequent {
                if pulse.goes_on(self.end) { &mut known } else { &mut bursts }.insert(*id);
            }
        }
        Self { known, bursts, ..Self::default() }
    }

    /// Counts a change, and returns whether it is a heartbeat.
    pub(super) fn change(&mut self, act: &Act<'_>, author: &Author) -> bool {
        let id = hash((act.id, author));
        if self.pulses.len() < MAX_ENTRIES || self.pulses.contains_key(&id) {
            let pulse = self.pulses.entry(id).or_default();
            pulse.add(act.stamp);
            let is_frequent = if *author == Author::Person { pulse.is_heartbeat() } else { pulse.is_busy() };
            self.has_grown |= is_frequent && !self.bursts.contains(&id) && self.known.insert(id);
        }
        self.known.contains(&id)
    }

    /// Returns whether an author has changed an object often, and has then stopped.
    pub(super) fn is_burst(&self, act: &Act<'_>, author: &Author) -> bool {
        !self.bursts.is_empty() && self.bursts.contains(&hash((act.id, author)))
    }

    /// Counts a creation, and returns whether it is normal work.
    pub(super) fn create(&mut self, act: &Act<'_>, author: &Author) -> bool {
        if !self.deleted.contains(&act.id) && self.turns.len() < MAX_ENTRIES {
            self.turns.entry(folder(act, author)).or_default().has_new = true;
        }
        self.known.contains(&folder(act, author))
    }

    /// Counts the deletion of a young object that `author` has written, and returns whether it is normal work.
    pub(super) fn delete(&mut self, act: &Act<'_>, author: &Author) -> bool {
        let id = folder(act, author);
        self.deleted.extend((self.deleted.len() < MAX_ENTRIES).then_some(act.id));
        if let Some(turns) = self.turns.get_mut(&id).filter(|turns| turns.has_new) {
            *turns = Turns { count: turns.count.saturating_add(1), has_new: false };
            let is_routine = turns.count >= if *author == Author::Person { TURNS.1 } else { TURNS.0 };
            self.has_grown |= is_routine && self.known.insert(id);
        }
        self.known.contains(&id)
    }
}

fn folder(act: &Act<'_>, author: &Author) -> u64 {
    hash((act.whole.get(..act.whole.len() - act.key.name.len()), author))
}

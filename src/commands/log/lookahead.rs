//! Holds changes back until later ones have shown what is routine. The first beat of a heartbeat looks like a mistake.

use std::collections::{BTreeMap, VecDeque};

use super::entry::Entry;
use super::routine::{Routine, Verdict};

/// Number of later changes that are read before a change is judged.
const LOOKAHEAD: usize = 100_000;

/// Number of deleted keys whose leases are looked up, and that of one revision.
const MAX_UNKNOWN: usize = 1000;
const MAX_UNKNOWN_TOGETHER: usize = 20;

/// Gets the judged changes of one revision. A very large revision comes in parts.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&[Entry], &Routine);

#[derive(Default)]
pub(super) struct Lookahead {
    routine: Routine,
    waiting: VecDeque<Entry>,
    judged: Vec<Entry>,
    /// The deleted keys that were written before the changes that were read, by history. They may have had a lease.
    pub(super) unknown: BTreeMap<u32, Vec<Vec<u8>>>,
}

impl Lookahead {
    /// Takes the next change. If it is not wanted, it only explains later ones.
    pub(super) fn add(&mut self, mut entry: Entry, sink: Sink<'_>) {
        if (entry.stamp.history, entry.stamp.period) != (self.routine.end.history, self.routine.end.period) {
            self.finish(sink);
            self.routine = Routine::default();
        }
        self.routine.end = entry.stamp;
        let is_plain = entry.label.is_none() && !entry.is_own;
        if is_plain {
            self.routine.learn(&entry.to_change(), entry.write);
        }
        if !entry.is_wanted {
            return;
        }
        if is_plain && entry.is_deletion() {
            entry.steps = self.routine.find_steps(&entry.key).map(Box::new);
        }
        self.waiting.push_back(entry);
        if self.waiting.len() > LOOKAHEAD {
            self.judge_oldest(sink);
        }
    }

    /// Judges the changes that still wait.
    pub(super) fn finish(&mut self, sink: Sink<'_>) {
        while !self.waiting.is_empty() {
            self.judge_oldest(sink);
        }
    }

    fn judge_oldest(&mut self, sink: Sink<'_>) {
        let oldest = self.waiting.front().map(|entry| entry.stamp);
        let len = self.waiting.iter().take_while(|entry| Some(entry.stamp) == oldest).count();
        self.judged.clear();
        self.judged.extend(self.waiting.drain(..len));
        let deletions = self.judged.iter().filter(|entry| entry.can_be_bulk()).count();
        let mut has_rare_deletion = false;
        for entry in self.judged.iter_mut().filter(|entry| !entry.is_own) {
            // A program with a namer deletes one key at a time. What was deleted behind its back is a plain key.
            if entry.label.is_some() && !(deletions > 1 && entry.can_be_bulk()) {
                continue;
            }
            let verdict = self.routine.judge(&entry.to_change(), entry.write, deletions > 1);
            entry.verdict = Some(verdict);
            if entry.is_deletion() && verdict == Verdict::Rare {
                has_rare_deletion = true;
                if entry.write.is_none() && deletions <= MAX_UNKNOWN_TOGETHER {
                    let unknown = self.unknown.entry(entry.stamp.history).or_default();
                    unknown.extend((unknown.len() < MAX_UNKNOWN).then(|| entry.key.clone()));
                }
            }
        }
        // One request has deleted all of these keys, such as a range with a queue in it.
        if has_rare_deletion {
            let deleted = self.judged.iter_mut().filter(|entry| entry.is_deletion());
            deleted.filter_map(|entry| entry.verdict.as_mut()).for_each(|verdict| *verdict = Verdict::Rare);
        }
        sink(&self.judged, &self.routine);
    }
}

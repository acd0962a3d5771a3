//! Names one occurrence of an alert or a state, so that `check --accept` covers only what the operator has seen.

use std::fmt;

use super::marks::{Mark, MarkKind};
use crate::base::clock::{format_stamp, parse_stamp};
use crate::base::hex::hex;

/// Number of bytes of the hash that stands for a subject.
const SUBJECT_LEN: usize = 4;

/// A danger as it was seen at some time, such as `second-cluster-1f2e3d4c-20261217T060000Z`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sighting {
    /// The id, and the hash of the subject.
    topic: String,
    time: u64,
}

impl Sighting {
    /// Creates a sighting of the alert or state `id`.
    ///
    /// `subject` tells it from others with this id, such as the name of a backup or a key. The Unix time `time` is that
    /// of its newest cause. It must not grow while the danger only lasts, and must grow if the danger comes back.
    pub fn new(id: &str, subject: &str, time: u64) -> Self {
        let hash = blake3::hash(subject.as_bytes());
        Self { topic: format!("{id}-{}", hex(hash.as_bytes().split_at(SUBJECT_LEN).0)), time }
    }

    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (topic, stamp) = text.rsplit_once('-')?;
        Some(Self { topic: topic.to_owned(), time: parse_stamp(stamp)? })
    }

    /// Returns the time, if this is a sighting of the alert or state `id`.
    pub fn time_of(&self, id: &str) -> Option<u64> {
        self.topic.rsplit_once('-').filter(|(own, _)| *own == id).map(|_| self.time)
    }

    /// Returns whether accepting this sighting also accepts `other`.
    pub fn covers(&self, other: &Self) -> bool {
        self.topic == other.topic && self.time >= other.time
    }

    /// Returns whether one of the marks accepts this sighting.
    pub(super) fn is_accepted(&self, marks: &[Mark]) -> bool {
        let acceptances = marks.iter().filter(|mark| mark.kind == MarkKind::Acceptance);
        acceptances.filter_map(|mark| Self::parse(mark.linked()?)).any(|accepted| accepted.covers(self))
    }
}

impl fmt::Display for Sighting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, format_stamp(self.time))
    }
}

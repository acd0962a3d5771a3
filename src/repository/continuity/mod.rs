//! Decides whether the data of a new backup continues that of the previous one.
//!
//! Only `backup` sees the keys before they are encrypted. So it decides once, and all other commands read the decision.
//! The manifest stores it as a [`Continuity`], and [marks](super::marks) show its consequences in a listing.
//!
//! `sample` compares keys, `census` counts deleted ones, `names` finds rewritten ones, and `judge` weighs that evidence. `past` reads the earlier backups,
//! and `review` works out what a new backup means for them.
//!
//! These rules are frozen: add no case without a user's report. See "The key sample" in `docs/development/edge-cases.md`.

mod census;
mod creations;
mod files;
mod judge;
mod names;
mod past;
mod review;
mod sample;

use serde::{Deserialize, Serialize};

use self::census::Census;
pub use self::files::FileHold;
pub use self::judge::{EMPTIED_RATIO, NewBackup, Observation};
use self::names::Names;
pub use self::past::Past;
pub use self::review::Review;
pub use self::sample::FEW_KEYS;
use self::sample::KeySample;
use super::history::HistoryId;

/// What has happened to the data between two backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Course {
    /// The cluster has gone on with its data.
    Continued,
    /// Many keys were deleted, which can be intended.
    Thinned,
    /// The cluster seems to have been restored on purpose, and may lack some writes.
    Restored,
    /// All or nearly all keys were deleted.
    Emptied,
    /// The cluster has other keys, or has started without data.
    Replaced,
    /// The cluster has gone back to an earlier state, and nothing shows that this was intended.
    RolledBack,
    /// The earlier backup has no sample, or a later release has stored a course that this one lacks.
    #[serde(other)]
    Unknown,
}

impl Course {
    /// Returns whether the course raises an alert.
    pub fn is_loss(self) -> bool {
        matches!(self, Self::Emptied | Self::Replaced | Self::RolledBack)
    }
}

/// The key `continuity` in the manifest next to an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuity {
    /// What has happened since the previous backup.
    pub course: Course,
    /// The highest revision that was saved before that.
    pub earlier_revision: i64,
    /// The number of the sample's lasting keys that the previous backup had too. Only these are known to be long-lived.
    long_lived: u32,
    /// The Unix time of this backup, if the keys before it were short-lived, as in a cluster that holds only a queue.
    turned_over_at: Option<u64>,
    /// The last clusters that had this data, oldest first. The last one is that of this backup.
    turns: Vec<Turn>,
    /// The Unix time at which the last turn began.
    pub turn_began_at: u64,
    /// A copy of the cluster that uses the repository too.
    pub twin: Option<Twin>,
    sample: KeySample,
    /// `None` for release 0.5.0.
    census: Option<Census>,
    /// `None` for releases up to 0.7.0.
    names: Option<Names>,
}

impl Continuity {
    /// Returns the number of all live keys of the backup.
    pub fn key_count(&self) -> u64 {
        self.sample.key_count()
    }

    /// Returns the number of its keys that have no lease and are no bookkeeping. `None` for release 0.5.0.
    pub fn lasting_count(&self) -> Option<u64> {
        self.census.map(|census| census.lasting)
    }

    /// Returns whether the cluster with this id has had the data of this backup, or data from which it comes.
    pub fn has_turn(&self, cluster_id: &str) -> bool {
        self.turns.iter().any(|turn| turn.cluster_id == cluster_id)
    }

    /// Returns the ids of the clusters that have written since the previous turn of this one. In its first turn, that is
    /// only the cluster before it.
    pub fn displaced(&self) -> impl Iterator<Item = &str> {
        let mut ids = self.turns.iter().rev().map(|turn| turn.cluster_id.as_str());
        let own = ids.next();
        let count = ids.clone().position(|id| Some(id) == own).unwrap_or(1);
        ids.take(count)
    }

    /// Returns the id of a cluster that went on with its timeline after a turn of the cluster `id`.
    pub fn surrounding(&self, id: &str) -> Option<&str> {
        self.turns.windows(3).rev().find_map(|turns| match turns {
            [before, own, after] if own.cluster_id == id && before.is_timeline_of(after) => {
                Some(after.cluster_id.as_str())
            }
            _ => None,
        })
    }

    /// Returns the ids of the other clusters that have written in the middle of a timeline, as a clone does.
    pub fn interlopers(&self) -> impl Iterator<Item = &str> {
        let own = self.turns.last().map(|turn| turn.cluster_id.as_str());
        let ids = self.turns.iter().map(|turn| turn.cluster_id.as_str());
        ids.filter(move |id| Some(*id) != own && self.surrounding(id).is_some())
    }

    /// Returns whether `other` is of a cluster that took a turn during this one, and that this backup has not seen. That
    /// happens if a clone runs the job at the same moment as its original.
    pub fn has_overlooked(&self, other: &Self) -> bool {
        matches!((self.turns.last(), other.turns.as_slice()), (Some(own), [.., before, _]) if own.cluster_id == before.cluster_id)
            && self.turn_began_at < other.turn_began_at
    }
}

/// Consecutive backups of one cluster id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Turn {
    cluster_id: String,
    /// The raft term in the last of these backups.
    raft_term: u64,
    history: Option<HistoryId>,
}

impl Turn {
    fn is_timeline_of(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id && self.history.zip(other.history).is_none_or(|(own, theirs)| own == theirs)
    }
}

/// A cluster with the same keys that has taken turns with this one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Twin {
    /// Its id in hex.
    pub cluster_id: String,
    /// The Unix time of the last change of turns.
    pub at: u64,
    /// The number of backups since then.
    backups_since: usize,
}

//! Answers how well a cluster is protected. `list`, `check`, `drill` and the metrics all take these facts from here.

use super::{Among, Gap, Range, Timeline};
use crate::repository::DrillResult;

/// The times that can be restored, and the tests of them. All lists are sorted oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Coverage {
    /// The times of the good backups.
    pub backup_times: Vec<u64>,
    /// See [`Timeline::restorable`].
    pub restorable: Vec<Range>,
    /// See [`Timeline::gaps`].
    pub gaps: Vec<Gap>,
    /// See [`Timeline::drills`].
    pub drills: Vec<DrillResult>,
}

impl Timeline {
    /// Returns the newest time that can be restored: that of the newest good backup, or the end of the changes after it.
    ///
    /// A backup without a quorum does not count, because its data can be much older than its time.
    pub fn restorable_until(&self) -> Option<u64> {
        let backup = self.newest(Among::GoodWithQuorum)?;
        let stored = self.stored(backup);
        // A range leaves out the seconds that are in doubt. A cluster that was idle since its backup can lack one.
        let continues = |range: &Range| {
            range.ended_at >= stored.created_at
                && range.last_revision >= stored.revision
                && !self.is_future(range.ended_at)
        };
        let end = self.restorable().into_iter().filter(continues).map(|range| range.ended_at).max();
        Some(end.unwrap_or_else(|| self.covered_until(backup)))
    }

    /// Returns the last successful drill, whether of a backup or of recorded changes.
    pub fn last_passed_drill(&self) -> Option<&DrillResult> {
        self.drills().iter().rfind(|drill| drill.failure.is_none())
    }

    /// Returns what is known about the restorable times, without reading further files.
    pub fn coverage(&self) -> Coverage {
        self.guess(|| {
            let good = self.positions().filter(|backup| self.problem(*backup).is_none());
            Coverage {
                backup_times: good.map(|backup| self.stored(backup).created_at).collect(),
                restorable: self.restorable(),
                gaps: self.gaps(),
                drills: self.drills().to_vec(),
            }
        })
    }
}

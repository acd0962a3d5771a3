//! Lists the backups of a repository, and what can be restored from its recorded changes.

use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::repository::timeline::{DamagedFile, Gap, Range, Span, Timeline};
use crate::repository::{Budget, DrillResult, Repository, StoredBackup, Survey};
use crate::storage::encryption::Identities;

/// Options of [`list`] and [`check`](super::check::check).
#[derive(Debug, Clone, Default)]
pub struct ListOptions {
    /// Private keys. Without them, encrypted change files are not checked.
    pub identities: Identities,
    /// True if all change files are checked, and not only the newest ones.
    pub read_all: bool,
}

/// The contents of a repository. All lists are sorted oldest first.
#[derive(Debug, Clone, PartialEq)]
pub struct Listing {
    /// All backups that have an archive and a manifest.
    pub snapshots: Vec<StoredBackup>,
    /// The results of all drills.
    pub drills: Vec<DrillResult>,
    /// The drills of recorded revisions that have failed, and were not repeated with success.
    pub failed_drills: Vec<DrillResult>,
    /// The recorded revisions.
    pub spans: Vec<Span>,
    /// What can be restored from them.
    pub restorable: Vec<Range>,
    /// What can't.
    pub gaps: Vec<Gap>,
    /// Change files that can't be used.
    pub damaged: Vec<DamagedFile>,
    /// Number of change files that were not read.
    pub unchecked_files: usize,
    /// See [`Timeline::saved_until`].
    pub changes_saved_until: Option<u64>,
}

/// Lists a repository. `now` is a Unix time in seconds.
pub fn list(repository: &Repository, options: &ListOptions, now: u64, progress: &dyn Progress) -> Result<Listing> {
    survey(repository, options, now, progress)?.ask(describe)
}

/// Lists a repository, and checks its change files.
pub(super) fn survey<'a>(
    repository: &Repository,
    options: &'a ListOptions,
    now: u64,
    progress: &'a dyn Progress,
) -> Result<Survey<'a>> {
    let mut survey = Survey::new(repository, &options.identities, now, progress)?;
    survey.check_changes(if options.read_all { Budget::ALL } else { Budget::USUAL })?;
    Ok(survey)
}

fn describe(timeline: &Timeline) -> Listing {
    // The files of older backups are checked only if a range begins with them.
    let _checked = timeline.newest_good();
    Listing {
        snapshots: timeline.positions().map(|backup| timeline.described(backup)).collect(),
        drills: timeline.drills().to_vec(),
        failed_drills: timeline.failed_drills(),
        spans: timeline.spans(),
        restorable: timeline.restorable(),
        gaps: timeline.gaps(),
        damaged: timeline.damaged_files(),
        unchecked_files: timeline.unchecked_files(),
        changes_saved_until: timeline.saved_until(),
    }
}

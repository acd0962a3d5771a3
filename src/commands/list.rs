//! Lists the backups of a repository, and what can be restored from its recorded changes.

use std::path::PathBuf;

use crate::base::error::Result;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::repository::timeline::{Among, DamagedFile, Gap, HistorySpan, Range, Span, Timeline};
use crate::repository::{Budget, DrillResult, Repository, StoredBackup, Survey};
use crate::storage::encryption::Identities;

/// The number of backups whose verdicts are read without [`ListOptions::read_all`]. Each needs a request.
const MAX_MANIFESTS: usize = 100;

/// Options of [`list`] and [`check`](super::check::check).
#[derive(Debug, Clone, Default)]
pub struct ListOptions {
    /// Private keys. Without them, encrypted change files are only compared with their stored hashes.
    pub identities: Identities,
    /// True if all change files and all backups of other tools are checked, and not only the newest ones.
    pub read_all: bool,
}

/// The contents of a repository. All lists are sorted oldest first.
#[derive(Debug, Clone, PartialEq)]
pub struct Listing {
    /// The repository.
    pub repository: PathBuf,
    /// See [`Timeline::restorable_until`].
    pub restorable_until: Option<u64>,
    /// See [`Timeline::last_passed_drill`].
    pub last_drill: Option<DrillResult>,
    /// All backups that have an archive and a manifest.
    pub snapshots: Vec<StoredBackup>,
    /// The results of all drills.
    pub drills: Vec<DrillResult>,
    /// The drills of recorded revisions that have failed, and were not repeated with success.
    pub failed_drills: Vec<DrillResult>,
    /// The stored histories.
    pub histories: Vec<HistorySpan>,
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
    /// See [`Timeline::locked_files`].
    pub locked_files: usize,
    /// See [`Timeline::saved_until`].
    pub changes_saved_until: Option<u64>,
    /// The backups of other tools in a repository of ours.
    pub others: Vec<StoredBackup>,
    /// The states, files that are not listed, other clusters, and other paths with backups.
    pub warnings: Problems,
}

/// Lists a repository. `now` is a Unix time in seconds.
pub fn list(repository: &Repository, options: &ListOptions, now: u64, progress: &dyn Progress) -> Result<Listing> {
    let mut survey = survey(repository, options, now, progress)?;
    survey.ask(|timeline| timeline.want_manifests(if options.read_all { usize::MAX } else { MAX_MANIFESTS }))?;
    let mut listing = Listing { others: survey.others()?.to_vec(), ..survey.ask(describe)? };
    for backup in listing.snapshots.iter_mut().filter(|backup| backup.pinned) {
        backup.pin_reason = repository.read_reason(&backup.name)?;
    }
    listing.warnings.push_each(ProblemId::Store, repository.warn_about_mount());
    Ok(listing)
}

/// Lists a repository, and checks its change files and the newest backup of another tool.
pub(super) fn survey<'a>(
    repository: &Repository,
    options: &'a ListOptions,
    now: u64,
    progress: &'a dyn Progress,
) -> Result<Survey<'a>> {
    let mut survey = Survey::new(repository, &options.identities, now, progress)?;
    let budget = if options.read_all { Budget::ALL } else { Budget::USUAL };
    survey.use_hashes();
    survey.check_changes(budget)?;
    survey.check_foreign(budget, options.read_all)?;
    Ok(survey)
}

fn describe(timeline: &Timeline) -> Listing {
    // The files of older backups are checked only if a range begins with them.
    let rivals = timeline.newest(Among::Good).and_then(|newest| timeline.health().warn_about_rivals(newest));
    let rivals = rivals.or_else(|| timeline.health().sharing_warning());
    let hint = timeline.hint().map(|hint| format!("there is no backup at this path. {hint}"));
    let mut snapshots = timeline.all_backups();
    for (held, reasons) in timeline.health().holds() {
        if let Some(backup) = snapshots.iter_mut().find(|backup| backup.name == timeline.stored(held).name) {
            backup.set_holds(reasons);
        }
    }
    let mut warnings = timeline.remarks(0);
    warnings.push_each(ProblemId::SecondCluster, rivals);
    warnings.push_each(ProblemId::ClusterReset, timeline.health().reset_alarm());
    warnings.push_each(ProblemId::OtherBackups, hint);
    warnings.extend(timeline.health().open_states().map(|state| state.warning));
    Listing {
        repository: timeline.location().to_path(),
        restorable_until: timeline.restorable_until(),
        last_drill: timeline.last_passed_drill().cloned(),
        snapshots,
        drills: timeline.drills().to_vec(),
        failed_drills: timeline.failed_drills(),
        histories: timeline.history_spans(),
        spans: timeline.spans(),
        restorable: timeline.restorable(),
        gaps: timeline.gaps(),
        damaged: timeline.damaged_files(),
        unchecked_files: timeline.unchecked_files(),
        locked_files: timeline.locked_files(),
        changes_saved_until: timeline.saved_until(),
        others: Vec::new(),
        warnings,
    }
}

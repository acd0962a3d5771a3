//! Adds the states of a repository to the report of its new backup.

use crate::base::clock::now_seconds;
use crate::base::problem::Problems;
use crate::base::progress::NoProgress;
use crate::repository::{Repository, Survey};
use crate::storage::encryption::Identities;

/// Replaces what the backup has seen itself with the repository's states, which may be older or accepted.
///
/// The backup's own warning stays if the repository does not show its danger, or can't be read.
pub(super) fn add(repository: &Repository, warnings: &mut Problems) {
    let identities = Identities::default();
    let survey = Survey::of_catalog(repository, &identities, now_seconds(), &NoProgress);
    let states = survey.and_then(|mut survey| survey.ask(|timeline| timeline.health().states()));
    let states = states.inspect_err(|error| log::info!("the older backups were not read: {error}")).unwrap_or_default();
    for state in &states {
        warnings.remove(state.warning.id);
    }
    warnings.extend(states.into_iter().filter(|state| !state.is_accepted).map(|state| state.warning));
}

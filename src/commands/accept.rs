//! Accepts an alert or a state of a repository, so that it is no longer reported. This writes a mark, and deletes nothing.

use super::check::{MaxAges, check};
use super::list::ListOptions;
use crate::base::error::{Error, Result};
use crate::base::option::ACCEPT;
use crate::base::problem::ProblemId;
use crate::base::progress::Progress;
use crate::repository::marks::MarkKind;
use crate::repository::timeline::Timeline;
use crate::repository::{IS_COPY, Repository, Sighting, Survey};

/// What an operator accepts.
#[derive(Debug, Clone, Default)]
pub struct Acceptances {
    /// The names that alerts and states give: a [`Sighting`], or the first backup after a reset.
    pub names: Vec<String>,
    /// True if nothing is written.
    pub dry_run: bool,
}

/// Stores the acceptances, and returns the names that were not accepted before. `now` is a Unix time in seconds.
///
/// # Errors
/// [`Error::InvalidArgument`] if the repository has no danger with one of the names. Then nothing is stored.
pub fn accept(
    repository: &Repository,
    acceptances: &Acceptances,
    options: &ListOptions,
    now: u64,
    progress: &dyn Progress,
) -> Result<Vec<String>> {
    if acceptances.names.is_empty() {
        return Ok(Vec::new());
    }
    let mut survey = Survey::new(repository, &options.identities, now, progress)?;
    let resets = survey.ask(|timeline| timeline.health().resets())?;
    let timeline = survey.timeline();
    let health = timeline.health();
    let resets: Vec<_> = resets.iter().map(|reset| health.reset_name(*reset)).collect();
    let is_reset = |name: &&String| resets.contains(&name.as_str()) || timeline.health().is_accepted(name);
    let (mut reset_names, mut other_names): (Vec<_>, Vec<_>) = acceptances.names.iter().partition(is_reset);
    reset_names.retain(|name| !timeline.health().is_accepted(name));
    if let Some(name) = reset_names.first().filter(|_| timeline.is_foreign()) {
        return Err(Error::invalid_argument(format!(
            "{ACCEPT} {name}: nothing is written next to the backups of another tool. Move the backups before the reset \
             to another directory"
        )));
    }
    let marks_copy = other_names.extract_if(.., |name| *name == IS_COPY).count() > 0 && !timeline.is_copy();
    if marks_copy && (timeline.is_foreign() || timeline.positions().is_empty()) {
        let message =
            format!("{ACCEPT} {IS_COPY}: {} has no backup of dcos-etcdctl; check the path", repository.location());
        return Err(Error::invalid_argument(message));
    }
    other_names.retain(|name| !Sighting::parse(name).is_some_and(|sighting| timeline.health().has_accepted(&sighting)));
    if !other_names.is_empty() {
        let open = check(repository, options, MaxAges::default(), now, progress)?.acceptable;
        let mut seen = other_names.iter().filter(|name| !is_missed_backup(name, timeline));
        seen.try_for_each(|name| check_sighting(name, &open, &resets, repository))?;
    }
    if !acceptances.dry_run {
        reset_names.iter().try_for_each(|name| repository.add_mark(name, MarkKind::Accepted))?;
        other_names.iter().try_for_each(|name| repository.add_acceptance(name, now))?;
        marks_copy.then(|| repository.mark_as_copy(now)).transpose()?;
    }
    Ok(reset_names.into_iter().chain(other_names).cloned().chain(marks_copy.then(|| IS_COPY.to_owned())).collect())
}

/// Returns whether a name is that of an older backup which `copy` could not read. This repository lacks the backup, so it has
/// no alert for it.
fn is_missed_backup(name: &str, timeline: &Timeline) -> bool {
    let Some(time) = Sighting::parse(name).and_then(|sighting| sighting.time_of(ProblemId::BackupUnreadable.name()))
    else {
        return false;
    };
    timeline.positions().any(|backup| timeline.stored(backup).created_at > time)
}

/// A name with a later time than the danger would also accept its return. An earlier one is from an older message.
fn check_sighting(name: &str, open: &[Sighting], resets: &[&str], repository: &Repository) -> Result<()> {
    if Sighting::parse(name).is_some_and(|sighting| open.iter().any(|seen| seen.covers(&sighting))) {
        return Ok(());
    }
    let names: Vec<_> = open.iter().map(Sighting::to_string).chain(resets.iter().map(ToString::to_string)).collect();
    let reason = if names.is_empty() {
        format!("{} has nothing to accept, so omit it", repository.location())
    } else {
        format!("no alert or warning has this name. Pass the whole name from its message: {}", names.join(" or "))
    };
    Err(Error::invalid_argument(format!("{ACCEPT} {name}: {reason}")))
}

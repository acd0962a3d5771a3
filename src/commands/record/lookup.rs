//! All questions that a recorder asks about its repository. The [`Timeline`](crate::repository::timeline::Timeline)
//! answers them.

use std::collections::BTreeMap;

use super::position::{Gap, Position};
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::option::ALLOW_OTHER_CLUSTER;
use crate::base::progress::NoProgress;
use crate::repository::changes::{ChangeFileName, GapReason};
use crate::repository::history::HistoryId;
use crate::repository::timeline::{Base, OpenRecording, Presence};
use crate::repository::{Budget, ClusterIdentity, Repository, Survey};
use crate::storage::encryption::Identities;

/// Seconds after its last file for which a cluster counts as active. A recorder writes its status every minute.
const ACTIVE_TIME: u64 = 180;

pub(super) const NEW_HISTORY: &str = "the repository has a newer timeline than that of the recorded changes";
const NOTHING_RECORDED: &str = "no changes were recorded yet";

/// The recording that a new recorder continues.
pub(super) struct Resumed {
    pub(super) position: Position,
    pub(super) last_file: ChangeFileName,
    pub(super) bases: Vec<Base>,
}

/// What a running recorder finds in its repository.
pub(super) struct Findings {
    pub(super) bases: Vec<Base>,
    /// A second cluster that uses the repository now.
    pub(super) rival: Option<Rival>,
    /// True if another writer has begun a newer history for the recorded cluster.
    pub(super) is_superseded: bool,
    /// The reason to stop, if the repository now belongs to the rival, or is encrypted while the recording is not.
    pub(super) refusal: Option<Error>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) cluster_id: String,
    /// True if it was there before the recorded cluster.
    pub(super) is_first: bool,
    seen_at: u64,
}

impl Rival {
    /// Returns another cluster that was present at `since` or later. One that was there first is preferred.
    fn find(presences: &BTreeMap<String, Presence>, own_id: &str, since: u64) -> Option<Self> {
        // The ids decide between clusters that began in the same second, so that exactly one recorder goes on.
        let own = (presences.get(own_id).map_or(u64::MAX, |own| own.since), own_id);
        let others = presences.iter().filter(|(id, other)| *id != own_id && other.until >= since);
        let (id, other) = others.min_by_key(|(_, other)| other.since)?;
        Some(Self { cluster_id: id.clone(), is_first: (other.since, id.as_str()) < own, seen_at: other.until })
    }

    /// Returns the error that stops the recorder of the newcomer.
    pub(super) fn error(&self, repository: &Repository, own_id: &str) -> Error {
        let (location, other, seen_at) = (repository.location(), &self.cluster_id, format_rfc3339(self.seen_at));
        Error::invalid_argument(format!(
            "{location} is in use by another cluster: {other} was there before {own_id}, and has written to it at \
             {seen_at}. Give each cluster its own repository. If {own_id} replaces {other}, stop the recorders and \
             backup jobs of {other}, and start 'record' once with {ALLOW_OTHER_CLUSTER}"
        ))
    }
}

fn survey<'a>(repository: &Repository, identities: &'a Identities) -> Result<Survey<'a>> {
    let mut survey = Survey::of_own(repository, identities, now_seconds(), &NoProgress)?;
    survey.add_changes()?;
    Ok(survey)
}

/// Finds the end of the newest recording.
///
/// # Errors
/// The reason why a new recording must begin.
pub(super) fn resume(repository: &Repository, is_encrypted: bool) -> std::result::Result<Resumed, Gap> {
    let gap = |message: &str| Gap::new(GapReason::RecorderStarted, message);
    if is_encrypted {
        // A recorder has no private key, so it can't compare the last changes, or find out for which key they are.
        return Err(gap("with encryption, each start begins a new recording"));
    }
    let failed = |error: Error| gap(&format!("the recorded changes can't be continued: {error}"));
    let (identities, changes) = (Identities::default(), repository.changes());
    let is_new = repository.is_missing();
    let mut survey =
        survey(repository, &identities).map_err(|error| if is_new { gap(NOTHING_RECORDED) } else { failed(error) })?;
    let find_files = |survey: &mut Survey<'_>| {
        survey.ask(|timeline| timeline.files_to_continue().map(<[_]>::to_vec).map_err(Error::duplicate)).flatten()
    };
    let last_file = *find_files(&mut survey).map_err(failed)?.last().ok_or_else(|| gap(NOTHING_RECORDED))?;
    if last_file.is_encrypted {
        return Err(gap("the last recording is encrypted, and this one is not"));
    }
    let open = OpenRecording { last_file: Some(last_file), ..OpenRecording::default() };
    // A damaged file after the newest good backup makes all later changes useless.
    survey.check_changes(Budget::USUAL).map_err(failed)?;
    let bases = find_bases(&mut survey, &open).map_err(failed)?;
    for warning in survey.mark_flaws(survey.timeline().positions()) {
        log::warn!("{warning}");
    }
    let files = find_files(&mut survey).map_err(failed)?;
    let names = files.iter().copied().rev().take_while(|name| !name.is_encrypted);
    let read = names.map(|name| Ok((name, changes.read_file(&name, &identities)?)));
    let mut position = Position::after(read, changes.read_status().ok().flatten()).map_err(failed)?;
    position.history = survey.timeline().file_history(&last_file);
    if is_superseded(&mut survey, position.history, &position.cluster_id).map_err(failed)? {
        return Err(gap(NEW_HISTORY));
    }
    // The last file can have a newer state than the backup: a recorder without a user can't back up a cluster that has
    // enabled authentication.
    if let Some(base) = bases.iter().rfind(|base| base.is_good)
        && let Some(name) = files.iter().find(|name| name.contains(base.revision))
    {
        position.auth = changes.read_file(name, &identities).ok().and_then(|file| file.header.auth_at(base.revision));
    }
    Ok(Resumed { position, last_file, bases })
}

fn find_bases(survey: &mut Survey<'_>, open: &OpenRecording) -> Result<Vec<Base>> {
    survey.ask(|timeline| timeline.bases_of(open).map_err(Error::duplicate)).flatten()
}

/// Lists the backups of a recording, and looks for files of another cluster from the time `alone_since` on.
/// `recorded` is `None` if the recorder may write to the repository of another cluster.
pub(super) fn check(
    repository: &Repository,
    open: &OpenRecording,
    alone_since: u64,
    recorded: Option<&ClusterIdentity>,
    lacks_recipient: bool,
) -> Result<Findings> {
    let identities = Identities::default();
    let mut survey = survey(repository, &identities)?;
    let bases = find_bases(&mut survey, open)?;
    let rival = survey.ask(|timeline| {
        let presences = timeline.has_other_cluster(open, alone_since).then(|| timeline.presences(open))?;
        Rival::find(&presences, &open.cluster_id, alone_since)
    })?;
    let recorded = recorded.filter(|_| rival.is_some());
    let refusal = recorded.and_then(|cluster| repository.admission(false).check_cluster(cluster, || true).err());
    let is_exposed = lacks_recipient && survey.timeline().health().is_encrypted();
    let refusal = refusal.or_else(|| is_exposed.then(|| repository.plaintext_error()));
    Ok(Findings { bases, rival, refusal, is_superseded: is_superseded(&mut survey, open.history, &open.cluster_id)? })
}

fn is_superseded(survey: &mut Survey<'_>, history: Option<HistoryId>, cluster_id: &str) -> Result<bool> {
    survey.ask(|timeline| history.is_some_and(|own| timeline.is_superseded(own, cluster_id)))
}

/// Returns an error if the repository contains backups of a cluster with other members.
pub(super) fn check_members(repository: &Repository, cluster: &ClusterIdentity) -> Result<()> {
    repository.admission(false).check_cluster(cluster, || false).map(drop)
}

/// Returns the time from which on a file of another cluster shows that this cluster is still alive. A restored cluster
/// has a new id too, but the old one writes nothing more.
///
/// # Errors
/// [`Error::InvalidArgument`] if such a cluster is already known, was there first, and is still active. A repository that
/// can't be read is accepted, because the recorder keeps checking it.
pub(super) fn admit(repository: &Repository, cluster_id: &str) -> Result<u64> {
    let (identities, now) = (Identities::default(), now_seconds());
    let open = OpenRecording { cluster_id: cluster_id.to_owned(), ..OpenRecording::default() };
    let recently = now.saturating_sub(ACTIVE_TIME);
    let presences = survey(repository, &identities).and_then(|mut survey| {
        survey.ask(|timeline| timeline.has_other_cluster(&open, recently).then(|| timeline.presences(&open)))
    });
    let presences = presences.ok().flatten().unwrap_or_default();
    // Both times are rounded down, and the clocks of two machines differ.
    let overlap = presences.get(cluster_id).map(|own| recently.max(own.since + 2));
    if let Some(rival) = overlap.and_then(|since| Rival::find(&presences, cluster_id, since))
        && rival.is_first
        && rival.seen_at <= now
    {
        return Err(rival.error(repository, cluster_id));
    }
    let others = presences.iter().filter(|(id, _)| *id != cluster_id);
    Ok(others.map(|(_, other)| other.until).fold(now, u64::max) + 1)
}

/// Lists the files that a merged file replaces by its name, in the order in which they must be deleted. The caller
/// checks the merged file.
pub(super) fn superseded(repository: &Repository) -> Result<Vec<ChangeFileName>> {
    Ok(repository.changes().list_files()?.superseded_files().copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_of_two_active_clusters_was_there_first() {
        for (since_a, since_b, is_a_first) in [(10, 20, true), (20, 10, false), (10, 10, true)] {
            let present = |id: &str, since| (id.to_owned(), Presence { since, until: 50 });
            let presences = BTreeMap::from([present("a", since_a), present("b", since_b)]);

            let is_rival_first = ["a", "b"].map(|own| Rival::find(&presences, own, 50).unwrap().is_first);

            assert_eq!(is_rival_first, [!is_a_first, is_a_first]);
            assert_eq!(Rival::find(&presences, "a", 51), None);
        }
    }
}

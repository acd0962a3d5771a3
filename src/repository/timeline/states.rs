//! Finds the [states](crate::base::problem::Class::State) of a repository, and which of them an operator has accepted.
//!
//! `backup`, `check` and `list` all report these, so a restart or another machine sees the same dangers.

use super::{Among, Health, Plan};
use crate::base::error::{Error, Result};
use crate::base::option::command;
use crate::base::problem::{Problem, ProblemId};
use crate::repository::catalog::parse_backup_name;
use crate::repository::marks::{HoldReason, Mark, MarkKind};
use crate::repository::plaintext::Encryption;
use crate::repository::{Danger, Held, Sighting};

/// A danger that is still there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The danger, its fix, and the command that accepts it.
    pub warning: Problem,
    /// What that command stores.
    pub sighting: Sighting,
    /// True if the danger is no longer reported.
    pub is_accepted: bool,
}

impl Health<'_> {
    /// Returns all states, including the accepted ones.
    pub fn states(&self) -> Vec<State> {
        if self.is_foreign() {
            return Vec::new();
        }
        let dangers = self.not_encrypted().into_iter().chain(self.writes_lost()).chain(self.dropped_recipients());
        let dangers = dangers.chain(self.missing_keys()).chain(self.dropped_files()).chain(self.tamperings());
        let mut states: Vec<_> = dangers.map(|danger| self.state_of(&danger)).collect();
        let open: Vec<_> = states.iter().filter(|state| !state.is_accepted).cloned().collect();
        for State { warning, .. } in states.iter_mut().filter(|state| !state.is_accepted) {
            // The command for a harmless state must not accept a serious one.
            let alike =
                open.iter().filter(|other| other.warning.id == warning.id && (warning.fails || !other.warning.fails));
            let command = self.advise_acceptance(alike.map(|other| &other.sighting));
            warning.message += &command;
        }
        states
    }

    /// Returns the states that are reported.
    pub fn open_states(&self) -> impl Iterator<Item = State> + use<> {
        self.states().into_iter().filter(|state| !state.is_accepted)
    }

    /// Returns whether an operator has accepted a sighting.
    pub fn has_accepted(&self, sighting: &Sighting) -> bool {
        sighting.is_accepted(&self.marks)
    }

    /// Returns the end of a sentence that gives the command to accept sightings. One change can cause several of a kind.
    pub fn advise_acceptance<'a>(&self, sightings: impl Iterator<Item = &'a Sighting>) -> String {
        let flags: Vec<_> = sightings.map(|sighting| format!("--accept {sighting}")).collect();
        let what = if flags.len() > 1 { format!("all {} cases", flags.len()) } else { "that".to_owned() };
        format!(
            ", accept {what} with: {}",
            command(format_args!("check {} {}", self.repository.quoted(), flags.join(" ")))
        )
    }

    fn state_of(&self, danger: &Danger) -> State {
        let (mut warning, sighting) = (danger.warning(), danger.sighting());
        warning.message = format!("{}. {}", warning.message, danger.condition());
        State { warning, is_accepted: self.has_accepted(&sighting), sighting }
    }

    /// Returns whether plaintext must be refused.
    pub fn is_encrypted(&self) -> bool {
        self.encryption().is_on()
    }

    fn encryption(&self) -> Encryption<'_> {
        Encryption::new(self.positions().map(|backup| self.stored(backup)).chain(self.stale()), &self.marks)
    }

    fn not_encrypted(&self) -> Option<Danger> {
        let encryption = self.encryption();
        let (encrypted, plain) = encryption.lapse()?;
        let (first, last) = (plain.first()?.name.clone(), plain.last()?.name.clone());
        Some(Danger::NotEncrypted { since: encrypted.created_at, first, last })
    }

    fn dropped_recipients(&self) -> Vec<Danger> {
        // A backup without any recipient has its own state.
        let Some(newest) = self.newest(Among::All).filter(|newest| self.stored(*newest).encrypted) else {
            return Vec::new();
        };
        let recipients = |backup| self.described(backup).recipients.unwrap_or_default();
        let held = self.held_for(HoldReason::RecipientDropped).into_iter();
        let describe = |held| {
            let (stored, current, mut dropped) = (self.stored(held), recipients(newest), recipients(held));
            dropped.retain(|fingerprint| !current.contains(fingerprint));
            Danger::RecipientDropped { held: stored.into(), current, dropped }
        };
        held.filter(|held| !self.stored(*held).pinned).map(describe).collect()
    }

    /// Returns what `copy` has found wrong with the original of this repository, and nobody has accepted.
    pub(super) fn tamperings(&self) -> impl Iterator<Item = Danger> {
        let marks = self.marks.iter().filter(|mark| mark.kind == MarkKind::Held(HoldReason::OriginalTampered));
        let describe = |mark: &Mark| {
            let (held, name) = (self.stored(self.find_backup(mark.backup_name())?).into(), mark.linked()?);
            let suspect = Held { name: name.to_owned(), created_at: parse_backup_name(name)?.0 };
            Some(Danger::OriginalTampered { held, suspect })
        };
        marks.filter_map(describe).filter(|danger| !self.has_accepted(&danger.sighting()))
    }

    /// Returns the warning about a tampered original, which keeps `prune` from deleting anything.
    pub fn tampering_warning(&self) -> Option<Problem> {
        self.tamperings().next()?;
        self.open_states().map(|state| state.warning).find(|warning| warning.id == ProblemId::OriginalTampered)
    }

    /// Fails if the newest data of a copy has come from a wiped original. It may be that of an empty cluster.
    ///
    /// # Errors
    /// [`Error::NeedsChoice`] with the data before the wipe, and the newest data.
    pub(super) fn require_no_wipe(&self, plan: &Plan, verb: &str) -> Result<()> {
        let find_held = |danger| match danger {
            Danger::OriginalTampered { held, suspect } if suspect.created_at >= held.created_at => {
                let is_replaced = |held: &usize| self.is_newer(plan.backup, *held).unwrap_or(*held < plan.backup);
                self.find_backup(&held.name).filter(is_replaced)
            }
            _ => None,
        };
        let Some(held) = self.tamperings().find_map(find_held) else { return Ok(()) };
        let recorded = Some(self.plan_end(held)).filter(|end| end.changes.is_some()).map(|end| {
            format!(
                " For the changes that were recorded after it too, a mistake included, {}.",
                self.adviser().advise_fixed(&end, verb)
            )
        });
        let message = format!(
            "the original of this copy may have been wiped, so its newest data may be wrong. For the last backup before \
             that, {}.{} For the newest data, {}",
            self.adviser().advise_fixed(&Plan::whole(held), verb),
            recorded.unwrap_or_default(),
            self.adviser().advise_fixed(plan, verb)
        );
        Err(Error::NeedsChoice { path: self.repository.to_path(), message })
    }

    fn writes_lost(&self) -> Option<Danger> {
        let mut marks = self.marks.iter().filter(|mark| mark.kind == MarkKind::WritesLost).peekable();
        marks.peek()?;
        let name = &self.stored(self.newest(Among::GoodWithQuorum)?).name;
        let revision = marks.find(|mark| mark.backup_name() == name)?.linked()?;
        Some(Danger::WritesLost { backup: name.clone(), revision: revision.parse().ok()? })
    }
}

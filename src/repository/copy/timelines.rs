//! Keeps the newest timeline the newest one, when the files of two repositories come together.
//!
//! Each repository numbers its timelines from 1. If the original was lost and begun again, its first timeline would lose
//! against an old second one in the copy, and a restore would take the data from before the loss.

use crate::base::error::Result;
use crate::repository::Survey;
use crate::repository::history::{Decision, History, HistoryEntry};
use crate::repository::timeline::{NewestHistory, Timeline};

/// A history file that gives the newest timeline a higher number than all others.
#[derive(Debug, Clone)]
pub(super) struct Renumbering {
    pub(super) decision: Decision,
    /// The time in the name of the file.
    pub(super) time: u64,
}

/// Returns the file that the target needs, if a timeline would outrank the one with the newest data.
pub(super) fn renumber<'a>(source: &mut Survey<'a>, target: &mut Survey<'a>) -> Result<Option<Renumbering>> {
    let newest = source.ask(Timeline::newest_history)?.zip(target.ask(Timeline::newest_history)?);
    let Some((theirs, own)) = newest.filter(|(theirs, own)| theirs.id != own.id) else { return Ok(None) };
    // A repository that has both timelines has ordered them without a clock.
    let has_replaced = |side: &mut Survey<'_>, newest: &NewestHistory, other: &NewestHistory| {
        side.ask(|timeline| !newest.is_doubtful && timeline.last_revision_of(other.id) >= Some(other.last_revision))
    };
    let source_wins = match (has_replaced(source, &theirs, &own)?, has_replaced(target, &own, &theirs)?) {
        (true, false) => true,
        (false, true) => false,
        _ => theirs.saved_at >= own.saved_at,
    };
    let [source_number, target_number] = [&*source, &*target].map(|side| side.timeline().newest_number());
    let (winner, loser, holder, other) =
        if source_wins { (theirs, own, source, target) } else { (own, theirs, target, source) };
    let number = holder.timeline().number_of(winner.id).max(other.timeline().number_of(winner.id));
    if number > other.timeline().highest_number_except(winner.id) {
        return Ok(None);
    }
    let number = source_number.max(target_number) + 1;
    let first = holder.ask(|timeline| timeline.first_entry_since(winner.id, loser.saved_at))?;
    Ok(first.map(|(entry, time)| {
        let entry = HistoryEntry { history: History { number, ..entry.history.clone() }, ..entry };
        Renumbering { decision: Decision { entry, needs_file: true }, time }
    }))
}

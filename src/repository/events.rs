//! Passes [events](Class::Event) on to the next run of the job.
//!
//! Only one command sees an event. It may be killed before it reports it, or no monitor may watch it. So the command stores
//! the messages as `NAME.event.ID` before it does anything that would hide their cause. A run adds a receipt only after it
//! has reported them: `NAME.reported.ID` if it has a monitor, or else `NAME.shown.ID`. Neither needs the right to delete.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Repository;
use super::catalog::parse_backup_name;
use super::marks::{HoldReason, Mark, MarkKind};
use crate::base::clock::format_rfc3339;
use crate::base::error::Result;
use crate::base::problem::{Class, Problem, ProblemId, Problems};

/// Seconds after its report during which a job repeats an event that fails it. Else a retry would turn the job green.
const RETRY_TIME: u64 = 10 * 60;

/// Seconds of later backups after which an event that was shown has expired. A job that had been running would have it by then.
const LIFETIME: u64 = 7 * 24 * 60 * 60;

/// Number of the newest events of one id that a run reports.
const MAX_REPORTED: usize = 8;

/// Who learns the result of a run. A run uses an event up only for runs with nothing that it lacks, so that a backup by
/// hand takes no event from the scheduled job.
#[derive(Debug, Clone, Copy)]
pub struct Audience {
    /// True if the result goes to a ping or to metrics. Such a run counts for all others.
    pub is_monitored: bool,
    /// True if the run prunes, or is one of a service.
    pub is_job: bool,
    /// True if each event fails the run.
    pub is_strict: bool,
}

impl Audience {
    /// Returns the file names of the receipts that count for this audience, beginning with its own.
    fn receipts(self, event: &Mark) -> Vec<String> {
        let endings: &[&str] = match (self.is_monitored, self.is_job, self.is_strict) {
            (true, ..) => &[],
            (_, true, true) => &[".strict-job"],
            (_, true, false) => &["", ".strict-job"],
            (_, false, true) => &[".strict", ".strict-job"],
            (_, false, false) => &[".plain", "", ".strict", ".strict-job"],
        };
        let name = |kind: MarkKind| kind.linked_name(event.backup_name(), event.event_id());
        endings.iter().map(|ending| name(MarkKind::Shown) + ending).chain([name(MarkKind::Reported)]).collect()
    }

    /// A person who repeats a plain backup after a repair must get a clean result.
    fn may_retry(self) -> bool {
        self.is_monitored || self.is_job || self.is_strict
    }
}

/// The events that a run must report.
#[derive(Debug, Default)]
pub struct Events {
    /// Those of earlier commands.
    pub earlier: Problems,
    /// The file names for [`Repository::add_receipts`], also for the run's own events.
    pub receipts: Vec<String>,
}

/// An element of the list in the file of an event.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Message {
    Judged {
        message: String,
        fails: bool,
    },
    /// Release 0.7.0 stored these. They fail only a strict run, because their cause may be long gone.
    Plain(String),
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    /// The Unix time of the report.
    at: u64,
}

impl Repository {
    /// Stores the events among `warnings` under the name of a backup. A failure is added to them.
    pub fn add_events(&self, name: &str, warnings: &mut Problems) {
        let mut events = BTreeMap::<_, Vec<_>>::new();
        for Problem { id, message, fails, .. } in warnings.iter().filter(|one| one.id.class() == Class::Event).cloned()
        {
            events.entry(id).or_default().push(Message::Judged { message, fails });
        }
        let stored = events.into_iter().try_for_each(|(id, messages)| {
            let file_name = MarkKind::Event.linked_name(name, id.name());
            self.snapshots.write(&file_name, json!(messages).to_string().as_bytes())
        });
        if let Err(error) = stored {
            warnings.push(ProblemId::MarkNotStored, format!("no later job will report these warnings: {error}"));
        }
    }

    /// Returns what a run must report. The events of its backup `own` are left out, because it has them. `now` is a Unix time.
    pub fn read_events(&self, own: Option<&str>, audience: Audience, now: u64) -> Result<Events> {
        let mut events = Events::default();
        if self.is_missing() {
            return Ok(events);
        }
        let catalog = self.catalog()?;
        let marks = &catalog.marks;
        let files: BTreeSet<_> = marks.iter().map(|mark| &mark.file_name).collect();
        let others = catalog.backups.iter().filter(|backup| Some(backup.name.as_str()) != own);
        let last_backup = others.map(|backup| backup.created_at).filter(|time| *time <= now).max().unwrap_or_default();
        let started_at = own.and_then(parse_backup_name).map_or(now, |(time, _)| time);
        let mut candidates = BTreeMap::<_, Vec<_>>::new();
        for event in marks.iter().filter(|mark| mark.kind == MarkKind::Event) {
            // The event of a later release is left to that release.
            let Some(id) = ProblemId::parse(event.event_id()) else { continue };
            let receipts = audience.receipts(event);
            let receipt = receipts.iter().find(|name| files.contains(name)).cloned();
            let is_old = event.place.0.saturating_add(LIFETIME) < last_backup;
            if is_old && marks.iter().any(|mark| mark.is_receipt_of(event)) {
                continue;
            }
            events.receipts.extend(receipts.into_iter().next().filter(|_| receipt.is_none()));
            let may_be_due = receipt.is_none() || (id.fails() && audience.may_retry());
            if may_be_due && Some(event.backup_name()) != own && !is_released(id, event, marks) {
                candidates.entry(id).or_default().push((event, receipt, is_old));
            }
        }
        for (id, mut candidates) in candidates {
            candidates.sort_by_key(|(event, ..)| event.place);
            let mut known = BTreeSet::new();
            for (event, receipt, is_old) in candidates.into_iter().rev().take(MAX_REPORTED) {
                let until = receipt.map(|name| self.read_receipt(&name).saturating_add(RETRY_TIME));
                if until.is_some_and(|until| until.abs_diff(started_at) > 2 * RETRY_TIME || until <= started_at) {
                    continue;
                }
                let repeated = until.map(|until| format!(", and repeated for a retry until {}", format_rfc3339(until)));
                let time = format_rfc3339(event.place.0) + &repeated.unwrap_or_default();
                for stored in self.read_event(event) {
                    let (message, fails) = match stored {
                        Message::Judged { message, fails } => (message, fails),
                        Message::Plain(_) if is_old => continue,
                        Message::Plain(message) => (message, false),
                    };
                    let warning =
                        Problem::new(id, format!("seen at {time}, before this run: {message}")).about(&event.file_name);
                    let is_due = (fails || until.is_none()) && known.insert(message);
                    events.earlier.extend(is_due.then(|| warning.fails_if(fails)));
                }
            }
        }
        Ok(events)
    }

    /// Stores that a run has reported its [`Events`] at the Unix time `now`.
    pub fn add_receipts(&self, file_names: &[String], now: u64) -> Result<()> {
        let content = json!(Receipt { at: now }).to_string();
        file_names.iter().try_for_each(|name| self.snapshots.write(name, content.as_bytes()))
    }

    /// Returns the messages of an event. Its name is enough to report it, so a failed read is no error.
    fn read_event(&self, mark: &Mark) -> Vec<Message> {
        let messages = self.snapshots.read_json(&mark.file_name).ok().flatten().and_then(std::result::Result::ok);
        messages.unwrap_or_else(|| {
            let message = format!("{} has the text of this warning, but can't be read", mark.file_name);
            vec![Message::Judged { message, fails: true }]
        })
    }

    /// Returns the time of a receipt, or 0 if it is unknown.
    fn read_receipt(&self, file_name: &str) -> u64 {
        let receipt = self.snapshots.read_json(file_name).ok().flatten().and_then(std::result::Result::ok);
        receipt.map_or(0, |Receipt { at }| at)
    }
}

/// Returns whether an event tells of a hold that an operator has released since.
fn is_released(id: ProblemId, event: &Mark, marks: &[Mark]) -> bool {
    let reason = HoldReason::MARKED.into_iter().find(|reason| <&str>::from(*reason) == id.name());
    reason.is_some_and(|reason| {
        !marks.iter().any(|mark| mark.kind == MarkKind::Held(reason) && mark.backup_name() != event.backup_name())
    })
}

impl Mark {
    fn event_id(&self) -> &str {
        self.linked().and_then(|linked| linked.split('.').next()).unwrap_or_default()
    }

    /// Returns whether this mark says that a run has reported or shown `event`.
    pub(super) fn is_receipt_of(&self, event: &Self) -> bool {
        matches!((self.kind, event.kind), (MarkKind::Reported | MarkKind::Shown, MarkKind::Event))
            && self.backup_name() == event.backup_name()
            && self.event_id() == event.event_id()
    }

    /// Returns whether a job or its retry may report this event. So a repository keeps at most one such event of each id.
    pub(super) fn awaits_job(&self, marks: &[Self]) -> bool {
        let replaces = |other: &Self| other.place > self.place && other.event_id() == self.event_id();
        let is_reported = marks.iter().any(|other| other.kind == MarkKind::Reported && other.is_receipt_of(self));
        (!is_reported || ProblemId::parse(self.event_id()).is_some_and(ProblemId::fails))
            && !marks.iter().any(|other| other.kind == MarkKind::Event && replaces(other))
    }
}

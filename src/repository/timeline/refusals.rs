//! Refuses the newest data if it is cut short or follows a reset, and lists the choices.
//!
//! Older data, or that of an emptied cluster, restores as well as the right data. So only the user can choose it.

use std::cmp::Ordering;
use std::path::PathBuf;

use super::advice::Address;
use super::{Adviser, Among, FileState, Plan};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::option::command;
use crate::base::problem::ProblemId;
use crate::base::risk::accept_option;
use crate::repository::catalog::parse_file_name;
use crate::repository::changes::ChangeFileName;
use crate::repository::continuity::{EMPTIED_RATIO, FEW_KEYS};

/// Data that the repository is known to have had, and that a plan lacks.
#[derive(Debug)]
pub struct Shortfall {
    /// The last revision of that data, if a flaw keeps it from being restored.
    pub revision: Option<i64>,
    reason: String,
    /// The error of the file that can't be used.
    flaw: Option<Error>,
}

impl Shortfall {
    fn new(reason: String) -> Self {
        Self { revision: None, reason, flaw: None }
    }

    fn of_flaw(revision: Option<i64>, flaw: &Error) -> Self {
        Self { revision, reason: flaw.to_string(), flaw: Some(flaw.duplicate()) }
    }
}

/// Refuses recorded changes that delete nearly all keys. Only the next backup raises the alert for such a reset.
#[derive(Debug)]
pub struct KeyGuard {
    repository: PathBuf,
    /// Number of keys in the backup.
    count: u64,
    /// Number of those without a lease.
    lasting: u64,
    choices: String,
}

impl KeyGuard {
    /// Checks the number of keys that the changes add to the backup.
    ///
    /// # Errors
    /// [`Error::NeedsChoice`] with the data before and after the deletion.
    pub fn check(&self, added_keys: i64) -> Result<()> {
        let left = self.count.saturating_add_signed(added_keys);
        if left.saturating_mul(EMPTIED_RATIO) >= self.lasting {
            return Ok(());
        }
        let message = format!(
            "the cluster may have lost its data: the recorded changes leave {left} of {}. {}",
            count_keys(self.count),
            self.choices
        );
        Err(Error::NeedsChoice { path: self.repository.clone(), message })
    }
}

impl Adviser<'_> {
    /// Returns the guard for the plan of the newest data, if it adds changes to a backup with many keys.
    pub fn guard_keys(&self, plan: &Plan, verb: &str) -> Option<KeyGuard> {
        let continuity = plan.changes.as_ref().and_then(|_| self.continuity(plan.backup))?;
        let lasting = continuity.lasting_count().filter(|count| *count >= FEW_KEYS)?;
        // Only the last file is needed, for the time. The restore reads the others anyway.
        let time = format_rfc3339(self.fixed_time(plan));
        let after = self.guess(|| self.advise_fixed(plan, if self.wording.has_flags { verb } else { "restore with" }));
        let choices = format!(
            "{}. {}. For the data after the deletion ({time}, revision {}), {after}",
            self.offer_plan("the data before the deletion", &Plan::whole(plan.backup), verb),
            self.advise_log(),
            self.last_revision(plan)
        );
        Some(KeyGuard { repository: self.repository.to_path(), count: continuity.key_count(), lasting, choices })
    }

    fn advise_log(&self) -> String {
        let log = command(format_args!("log {}", self.repository.quoted()));
        format!("For later writes too, find the deletion with: {log}")
    }

    /// Checks that a command may take the plan of the newest data without a choice. `verb` begins each choice, as in `pass`.
    ///
    /// # Errors
    /// The error of a file that can't be used, or else [`Error::NeedsChoice`]. Both have the choices.
    pub fn require_newest(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.require_no_reset(plan, verb)?;
        self.require_no_doubt(plan, verb)?;
        self.require_whole(plan, verb)
    }

    /// Checks that no other data may be newer than that of the plan, or truer.
    pub fn require_no_doubt(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.health().require_no_wipe(plan, verb)?;
        let Some(rival) = self.later_rival(plan) else { return Ok(()) };
        let message = format!(
            "it is not certain which data is the newest: one timeline of the cluster counts as the last, but another one \
             has a later backup. Either the files of two repositories were merged, or a clock was wrong. The next backup \
             or 'copy' into this repository settles that. {}. {}",
            self.offer_plan("the later data", &self.plan_end(rival), verb),
            self.offer_plan("the last timeline", plan, verb)
        );
        Err(Error::NeedsChoice { path: self.repository.to_path(), message })
    }

    /// Checks that the plan of the newest data lacks nothing.
    pub fn require_whole(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.require_incrs(plan)?;
        self.shortfall(plan).map_or(Ok(()), |shortfall| Err(self.refuse_shortfall(shortfall, verb)))
    }

    /// Returns what the plan of the newest data lacks.
    pub fn shortfall(&self, plan: &Plan) -> Option<Shortfall> {
        // The use of such a backup fails with advice of its own.
        if self.backups[plan.backup].flaw.is_some() {
            return None;
        }
        let changes = || (!self.is_foreign()).then(|| self.lacking_changes(plan))?;
        self.skipped_backup(plan).or_else(changes).or_else(|| self.lacking_archive(plan))
    }

    fn skipped_backup(&self, plan: &Plan) -> Option<Shortfall> {
        let backup = self.positions().rfind(|backup| self.is_left_out(*backup, plan))?;
        let stored = self.stored(backup);
        let revision = self.has_revision(backup).then_some(stored.revision);
        if let Some(flaw) = &self.backups[backup].flaw {
            return Some(Shortfall::of_flaw(revision, flaw));
        }
        let reason = format!(
            "the backup {} is not used, because {}. To use it anyway, {}",
            stored.name,
            self.objection(backup)?,
            self.address_backup(backup).advice()
        );
        Some(Shortfall::new(reason))
    }

    fn lacking_changes(&self, plan: &Plan) -> Option<Shortfall> {
        let newest = self.backup_at(None)?;
        // The changes of an earlier timeline can have higher revisions.
        let other = self.newer_changes(newest).map(|(recording, _)| recording.last.last_revision);
        let reached = self.last_revision(plan).max(other.unwrap_or_default());
        let is_lacking = |file: &ChangeFileName| {
            let history = self.file_history(file);
            let is_own = history.is_some() && history == self.history_of(plan.backup.into());
            let number = history.and_then(|id| self.numbers.get(&id).copied());
            match number.zip(self.number(plan.backup)).map(|(number, own)| number.cmp(&own)) {
                Some(Ordering::Less) => false,
                Some(Ordering::Greater) => file.last_arrival >= self.fixed_time(plan),
                _ => file.last_revision > reached && (is_own || file.last_arrival >= self.current_at(newest)),
            }
        };
        let flawed: Vec<_> = self.flawed_files().filter(|(file, _)| is_lacking(file)).collect();
        let baseless = self.recordings.iter().rfind(|one| is_lacking(&one.last) && self.way_to_end(one).is_none());
        let ends = flawed.iter().map(|(file, _)| *file).chain(baseless.map(|recording| &recording.last));
        let revision = ends.map(|file| file.last_revision).max();
        if let Some((_, flaw)) = flawed.first() {
            return Some(Shortfall::of_flaw(revision, flaw));
        }
        if let Some(recording) = baseless {
            let (first, last) = (recording.first, recording.last);
            if let Some((_, error)) = self.mismatches.iter().find(|((_, id), _)| *id == last.id) {
                return Some(Shortfall::of_flaw(revision, error));
            }
            let reason = format!(
                "the revisions {} to {} ({}) were recorded, but their backup or earlier changes are missing{}",
                first.first_revision,
                last.last_revision,
                format_rfc3339(last.last_arrival),
                self.describe_missing_file(last.last_revision).unwrap_or_default()
            );
            return Some(Shortfall::new(reason));
        }
        let mut gone = self.files.iter().filter(|(_, entry)| matches!(entry.state, Some(FileState::Gone)));
        if let Some((file, _)) = gone.rfind(|(file, _)| is_lacking(file)) {
            let reason = format!("the change file {file} was deleted while this command ran, so run it again");
            return Some(Shortfall::new(reason));
        }
        self.lost_end().map(Shortfall::new)
    }

    /// Finds a newest backup that has only its manifest, unless other files have its data.
    fn lacking_archive(&self, plan: &Plan) -> Option<Shortfall> {
        let (created_at, revision) = parse_file_name(self.lost_backup.as_ref()?)?;
        let reached = self.last_revision(plan);
        // A later backup with a lower revision is of a restored cluster.
        let is_lacking = revision > reached || (revision < reached && created_at > self.fixed_time(plan));
        self.lost_backup().filter(|_| is_lacking).map(Shortfall::new)
    }

    /// Returns the error for a shortfall, with the newest data that is left.
    pub fn refuse_shortfall(&self, Shortfall { reason, flaw, .. }: Shortfall, verb: &str) -> Error {
        if let Some(flaw) = flaw.as_ref().filter(|flaw| !flaw.is_damage() && !matches!(flaw, Error::Compacted { .. })) {
            return flaw.duplicate();
        }
        let mut sentences = vec![format!("the newest data of {} is cut short: {reason}", self.repository)];
        if let Some(good) = self.newest(Among::Good) {
            let end = Some(self.plan_end(good)).filter(|end| end.changes.is_some() && self.wording.has_flags);
            sentences.extend(end.map(|end| self.offer_plan("the newest data that is left", &end, verb)));
            sentences.push(self.offer_plan("the newest good backup", &Plan::whole(good), verb));
        }
        let message = sentences.join(". ");
        match flaw {
            Some(flaw) => Error::RevisionNotRestorable { message, reason, cause: Box::new(flaw) },
            None => Error::NeedsChoice { path: self.repository.to_path(), message },
        }
    }

    /// Checks that the plan of the newest data follows no reset that still has its alert.
    ///
    /// # Errors
    /// [`Error::NeedsChoice`] with the data before and after the reset.
    pub fn require_no_reset(&self, plan: &Plan, verb: &str) -> Result<()> {
        // Gardener's newest data is that before a reset, until the cluster has passed its old revision.
        let gardener = self.explain_gardener_reset(None).filter(|_| !self.is_before_reset(self.fixed_time(plan)));
        let message = gardener.or_else(|| self.offer_resets(plan, verb));
        message.map_or(Ok(()), |message| Err(Error::NeedsChoice { path: self.repository.to_path(), message }))
    }

    fn offer_resets(&self, plan: &Plan, verb: &str) -> Option<String> {
        // Recorded changes can carry an older backup across the deletion of all keys, and so can a clock that was set back.
        let newest = self.positions().next_back().filter(|last| !self.are_apart(*last, plan.backup));
        let (worst, resets) = self.health().resets_before(newest.unwrap_or(plan.backup))?;
        let last = resets
            .last()
            .copied()
            .filter(|last| self.health().last_good(last.before) != self.health().last_good(worst.before));
        let mut sentences = Vec::new();
        for (name, reset) in [("the data before the reset", Some(worst)), ("the data before the last reset", last)] {
            let Some((reset, good)) = reset.and_then(|reset| Some((reset, self.health().last_good(reset.before)?)))
            else {
                continue;
            };
            let before = self.health().plan_before(reset, good);
            sentences.push(self.offer_plan(name, &before, verb));
            if before.revision.is_none() && self.plan_end(good).revision.is_some() {
                sentences.push(self.advise_log());
            }
        }
        if sentences.is_empty() {
            sentences.push("There is no good backup from before that".to_owned());
        }
        // The files that were read for the advice can have turned out to be corrupt.
        sentences.push(self.offer_plan("the data after the reset", self.plan_latest().as_ref().unwrap_or(plan), verb));
        Some(self.health().describe_reset(worst, &resets, &sentences.join(". ")))
    }

    /// Describes one choice, with the flags that give its data at any later time.
    pub(super) fn offer_plan(&self, name: &str, plan: &Plan, verb: &str) -> String {
        let is_whole = plan.changes.is_none() || !self.wording.has_flags;
        let mut address = if is_whole { self.address_backup(plan.backup) } else { self.address_plan(plan) };
        if self.wording.choice.is_written && self.health().resets_before(plan.backup).is_some() {
            address = address.and(&accept_option([ProblemId::EmptiedCluster]));
        }
        if is_whole {
            return format!("For {name} ({}), {}", self.describe_backup(plan.backup), address.advice_with(verb));
        }
        let base = self.continuity(plan.backup).map(|continuity| {
            format!(", {} at revision {}", count_keys(continuity.key_count()), self.stored(plan.backup).revision)
        });
        format!(
            "For {name} ({}, revision {}{}), {}",
            format_rfc3339(self.fixed_time(plan)),
            self.last_revision(plan),
            base.unwrap_or_default(),
            address.advice_with(verb)
        )
    }

    /// Returns the time of a backup, and its revision and number of keys if they are known.
    pub(super) fn describe_backup(&self, backup: usize) -> String {
        let stored = self.stored(backup);
        let mut facts = vec![format_rfc3339(stored.created_at)];
        facts.extend(self.has_revision(backup).then(|| format!("revision {}", stored.revision)));
        facts.extend(self.continuity(backup).map(|continuity| count_keys(continuity.key_count())));
        facts.join(", ")
    }

    /// The name of another tool's backup can look like a time, so its path is used.
    fn address_backup(&self, backup: usize) -> Address {
        let stored = self.stored(backup);
        if self.wording.has_flags && stored.tool.is_none() {
            Address::Flags(self.wording.choice.at.text(&stored.name))
        } else {
            Address::Backup(stored.location.quoted())
        }
    }
}

fn count_keys(count: u64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

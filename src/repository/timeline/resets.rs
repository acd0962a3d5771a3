//! Reports resets: a cluster has lost its data, because it was wiped, emptied, replaced or rolled back.
//!
//! The backups after a reset are newer, but may be worthless. So a reset is reported, and the last backup before it is kept,
//! until the data is back or an operator accepts the reset.

use super::{Health, Plan, differ};
use crate::base::clock::format_rfc3339;
use crate::base::option::command;
use crate::base::problem::{Problem, ProblemId};
use crate::repository::catalog::parse_backup_name;
use crate::repository::continuity::Course;
use crate::repository::marks::{Loss, MarkKind};

/// A loss of data between two backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reset {
    /// Position of the last backup before it.
    pub before: usize,
    /// Position of the first backup after it.
    pub after: usize,
    /// The highest revision that the cluster is known to have had.
    pub revision: i64,
    /// Its position among the stored losses. `None` if it is a guess.
    pub(super) loss: Option<usize>,
}

impl Health<'_> {
    /// Returns whether the reset before the backup with this name was accepted.
    pub fn is_accepted(&self, name: &str) -> bool {
        self.marks_of(name).any(|mark| mark.kind == MarkKind::Accepted)
    }

    /// Returns the resets that were not accepted, oldest first.
    pub fn resets(&self) -> Vec<Reset> {
        let mut resets: Vec<_> = (0..self.losses.len()).filter_map(|loss| self.stored_reset(loss)).collect();
        let is_stored = |guess: &Reset| self.losses.iter().any(|loss| loss.name == self.stored(guess.after).name);
        resets.extend(self.guess_resets().into_iter().filter(|guess| !is_stored(guess)));
        resets.sort_by_key(|reset| reset.after);
        resets
    }

    /// Returns the resets whose backups must stay. A guess of a repair is not enough to delete them.
    pub fn open_resets(&self) -> Vec<Reset> {
        self.resets().into_iter().filter(|reset| reset.loss.is_none_or(|loss| self.losses[loss].is_open())).collect()
    }

    /// Returns the name by which a reset is accepted.
    pub fn reset_name(&self, reset: Reset) -> &str {
        reset.loss.map_or(&self.stored(reset.after).name, |loss| &self.losses[loss].name)
    }

    /// Returns the names of the guessed resets that a backup seems to repair, and that have no such mark yet. Without the
    /// mark, their alerts would come back when `prune` deletes this backup.
    pub fn unmarked_repairs(&self, backup: usize) -> Vec<String> {
        let is_new = |reset: &Reset| !self.has_repair_mark(*reset, backup) && self.is_repaired(*reset, backup);
        let earlier = self.resets().into_iter().filter(|reset| reset.after <= backup);
        earlier.filter(is_new).map(|reset| self.reset_name(reset).to_owned()).collect()
    }

    /// Returns the last good backup of the same cluster, up to `last`.
    pub fn last_good(&self, last: usize) -> Option<usize> {
        let is_own = |backup: &usize| !differ(self.backup_cluster(*backup), self.backup_cluster(last));
        (0..=last).rev().filter(is_own).find(|backup| self.problem(*backup).is_none())
    }

    /// Returns a message if the newest data follows a reset.
    pub fn reset_alarm(&self) -> Option<String> {
        let newest = self.positions().rfind(|backup| !self.is_future(self.stored(*backup).created_at))?;
        self.explain_gardener_reset(None).or_else(|| self.explain_resets(newest, "pass"))
    }

    /// Returns a warning if the data of a plan follows a reset. `verb` begins the advice.
    pub fn warn_about_reset(&self, plan: &Plan, verb: &str) -> Option<String> {
        // The user has chosen the history with the path of a backup.
        (!self.wording.names_repository).then(|| self.explain_resets(plan.backup, verb))?
    }

    /// Returns a problem if the data of a backup at `revision` follows a reset. `None` means all of its data.
    pub fn doubt_reset(&self, backup: usize, revision: Option<i64>, verb: &str) -> Option<Problem> {
        let (reset, _) = self.resets_before(backup)?;
        // The first backup after a deletion still has the revisions before it, and they are the way back.
        let may_be_before = reset.after == backup
            && revision.is_some_and(|revision| revision < self.stored(backup).revision)
            && !self.are_apart(reset.before, backup);
        let id = if may_be_before { ProblemId::ClusterReset } else { ProblemId::EmptiedCluster };
        Some(Problem::new(id, self.explain_resets(backup, verb)?))
    }

    /// Returns what `backup` has decided about the data since the backup before.
    pub(super) fn course(&self, backup: usize) -> Option<Course> {
        Some(self.continuity(backup)?.course).filter(|course| *course != Course::Unknown)
    }

    /// If one of the two backups of a loss was deleted, its neighbour stands in.
    fn stored_reset(&self, loss: usize) -> Option<Reset> {
        let Loss { name, before, .. } = Some(&self.losses[loss]).filter(|loss| !loss.is_accepted)?;
        let place = |backup: &usize| Some(self.stored(*backup).place());
        let older = || self.positions().rfind(|backup| place(backup) < parse_backup_name(before));
        let newer = || self.positions().find(|backup| place(backup) > parse_backup_name(name));
        let (before, after) = (self.find_backup(before).or_else(older)?, self.find_backup(name).or_else(newer)?);
        let decided = self.continuity(after).filter(|continuity| continuity.course.is_loss());
        let revision = decided.map_or(self.stored(before).revision, |continuity| continuity.earlier_revision);
        Some(Reset { before, after, revision, loss: Some(loss) })
    }

    /// Returns whether a backup after a reset has the old data again.
    fn is_repaired(&self, reset: Reset, backup: usize) -> bool {
        self.has_repair_mark(reset, backup) || (reset.loss.is_none() && self.seems_repaired(reset, backup))
    }

    fn has_repair_mark(&self, reset: Reset, backup: usize) -> bool {
        self.marks.iter().any(|mark| mark.repairs(self.reset_name(reset)) && mark.place <= self.stored(backup).place())
    }

    /// Returns whether the cluster after a reset continues a history beyond the revision at which the backup before the
    /// reset had left it.
    fn is_bypassed(&self, reset: Reset) -> bool {
        let [before, after] = [reset.before, reset.after].map(|backup| self.entry(backup)?.history.parent);
        before.zip(after).is_some_and(|(before, after)| before.name == after.name && before.revision < after.revision)
    }

    /// Returns the worst of the unrepaired resets that a backup follows, and all of them, oldest first.
    pub(super) fn resets_before(&self, backup: usize) -> Option<(Reset, Vec<Reset>)> {
        let mut resets = self.resets();
        resets.retain(|reset| reset.after <= backup && !self.is_repaired(*reset, backup));
        // After the first stored loss, the cluster has had only what was left, however high its revision is.
        let first = resets.first().filter(|reset| reset.loss.is_some());
        Some((*first.or(resets.iter().max_by_key(|reset| reset.revision))?, resets))
    }

    /// Plans the last data before a reset. `last` is the last good backup before it.
    pub(super) fn plan_before(&self, reset: Reset, last: usize) -> Plan {
        // The changes after that backup include the deletion, unless the cluster has begun a new timeline.
        let has_deletion = reset.loss.is_some() && !self.are_apart(last, reset.after);
        if has_deletion { Plan::whole(last) } else { self.plan_end(last) }
    }

    /// Describes the worst reset that a backup follows, and the newest one.
    pub fn explain_resets(&self, backup: usize, verb: &str) -> Option<String> {
        let (reset, resets) = self.resets_before(backup)?;
        let last = self.last_good(reset.before);
        let newest = resets.last().and_then(|newest| self.advise_newest(*newest, last, verb)).unwrap_or_default();
        Some(self.describe_reset(reset, &resets, &(self.advise_reset(reset, last, verb) + &newest)))
    }

    /// Names the backup before the newest loss, unless it is the `named` one. The first loss may have been harmless.
    fn advise_newest(&self, reset: Reset, named: Option<usize>, verb: &str) -> Option<String> {
        let last = reset.loss.and_then(|_| self.last_good(reset.before)).filter(|last| Some(*last) != named)?;
        let count = |backup| Some(format!("{} in {}", self.continuity(backup)?.key_count(), self.stored(backup).name));
        let counts = named.and_then(count).zip(count(last));
        Some(format!(
            ". The newest loss came before the backup of {}. {}{}",
            format_rfc3339(self.stored(reset.after).created_at),
            self.advise_reset(reset, Some(last), verb),
            counts.map_or_default(|(first, newest)| format!(". The number of keys is {first}, and {newest}"))
        ))
    }

    /// Says how to get the data from before a reset. `last` is the last good backup before it.
    pub(super) fn advise_reset(&self, reset: Reset, last: Option<usize>, verb: &str) -> String {
        let Some(last) = last else { return "There is no good backup from before that".to_owned() };
        let plan = self.plan_before(reset, last);
        let (name, advice) = (&self.stored(last).name, self.adviser().advise_fixed(&plan, verb));
        if self.is_bypassed(reset) {
            return format!(
                "But it continues an earlier timeline, which the backup {name} had left. So that backup may be \
                 of a copy of the cluster, or of a restore that was undone. Only if you need its data, {advice}"
            );
        }
        if plan.revision.is_none() && self.plan_end(last).revision.is_some() {
            return format!(
                "The last backup before that is {name}, but later writes were recorded. To get them back too, find \
                 the deletion with: {}. For only the data of that backup, {advice}",
                command(format_args!("log {}", self.repository.quoted()))
            );
        }
        format!("The last backup before that is {name}. For the old data, {advice}")
    }

    /// Describes one of `all` resets, with the advice `way_back`. Its command accepts them all, and no later one.
    pub(super) fn describe_reset(&self, reset: Reset, all: &[Reset], way_back: &str) -> String {
        let (after, count) = (self.stored(reset.after), all.len());
        let course = reset.loss.and_then(|_| self.course(reset.after));
        let end = if self.is_foreign() {
            "move the older backups to another directory".to_owned()
        } else {
            let flags: Vec<_> = all.iter().map(|one| format!("--accept {}", self.reset_name(*one))).collect();
            format!("run: {}", command(format_args!("check {} {}", self.repository.quoted(), flags.join(" "))))
        };
        let more = if count > 1 { format!(" This has happened {count} times.") } else { String::new() };
        let subject = if count > 1 { "each of these resets" } else { "the reset" };
        let sign = if after.revision < reset.revision {
            format!("it has gone back from revision {} to {}", reset.revision, after.revision)
        } else if course == Some(Course::Emptied) {
            "all or nearly all of its keys were deleted".to_owned()
        } else if course == Some(Course::Replaced) {
            format!("it had reached revision {}, and has started a new timeline without its old keys", reset.revision)
        } else {
            format!(
                "it had reached revision {}, and has started a new timeline with no sign of a restore",
                reset.revision
            )
        };
        format!(
            "the cluster may have lost its data: {sign} before the backup of {}.{more} {way_back}. If {subject} was \
             intended, {end}",
            format_rfc3339(after.created_at)
        )
    }
}

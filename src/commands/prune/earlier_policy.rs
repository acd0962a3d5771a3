//! Keeps what an earlier retention policy has kept, until a person gives that policy up.
//!
//! Flags get lost: a job is set up again after a rebuild, or a second job has the flags of an example. One such run would
//! delete the backups of years.

use super::{KeepRules, PruneDecision, PruneOptions, choose_kept};
use crate::base::option::command;
use crate::base::problem::{Problem, ProblemId};
use crate::repository::timeline::{Among, Timeline};
use crate::storage::Location;

/// The reason to keep a backup that the rules of this run would delete.
const EARLIER_POLICY: &str = "earlier-policy";

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The seconds that each of [`KeepRules::counts`] stands for. `--keep-last` is taken for that of a daily job.
const PERIODS: [u64; 6] = [DAY, HOUR, DAY, 7 * DAY, 31 * DAY, 366 * DAY];

/// Returns the rules by which a run decides: its own, and the stored ones.
pub(super) fn rules_in_force(timeline: &Timeline, options: &PruneOptions) -> KeepRules {
    timeline.stored_policy().filter(|_| !options.adopts).unwrap_or_default().union(options.rules)
}

/// Returns the positions of the backups that show a longer policy, in a repository that has stored none.
pub(super) fn find_distant(timeline: &Timeline, options: &PruneOptions) -> Vec<usize> {
    let is_unknown = !options.adopts && timeline.stored_policy().is_none();
    let Some(newest) = is_unknown.then(|| timeline.newest(Among::Good)).flatten() else { return Vec::new() };
    let start = timeline.stored(newest).created_at.saturating_sub(reach(options.rules));
    let mut distant: Vec<_> =
        timeline.positions().filter(|backup| timeline.stored(*backup).created_at < start).collect();
    if !distant.is_empty() {
        let held = timeline.health().holds();
        let is_explained = |backup: &usize| timeline.stored(*backup).pinned || held.contains_key(backup);
        distant.retain(|backup| !is_explained(backup) && timeline.described(*backup).problem.is_none());
    }
    distant
}

/// Returns the age in seconds that no backup gets under these rules, with room for some missed runs.
fn reach(rules: KeepRules) -> u64 {
    let counts = rules.counts().into_iter().zip(PERIODS).filter(|((_, count), _)| *count > 0);
    let spans = counts.map(|((_, count), period)| (period.saturating_mul(count as u64), period));
    let with_room = |(span, period): (u64, u64)| span.saturating_add((span / 4).max(2 * period.max(DAY)));
    spans.chain([(rules.within_seconds, 0)]).map(with_room).max().unwrap_or_default()
}

/// Keeps the `distant` backups, and names the reason of all that only an earlier policy keeps. Returns their number.
pub(super) fn spare(
    timeline: &Timeline,
    options: &PruneOptions,
    distant: &[usize],
    decisions: &mut [PruneDecision],
) -> usize {
    if distant.is_empty() && rules_in_force(timeline, options) == options.rules {
        return 0;
    }
    let kept = choose_kept(timeline, &options.rules);
    let others = decisions.iter_mut().enumerate().filter(|(backup, _)| !kept.contains(backup));
    let spared = others.filter(|(backup, decision)| !decision.keep.is_empty() || distant.contains(backup));
    spared.map(|(_, decision)| decision.keep = vec![EARLIER_POLICY]).count()
}

/// Returns the warning about `count` spared backups, with the command that deletes them.
pub(super) fn warn(count: usize, rules: KeepRules, stored: Option<KeepRules>, repository: &Location) -> Problem {
    let backups = if count == 1 { "1 backup".to_owned() } else { format!("{count} backups") };
    let cause = stored.map_or_else(
        || "a longer policy that may have been in use, since these flags don't reach that far back".to_owned(),
        |stored| format!("an earlier policy ({})", write_flags(stored)),
    );
    let adopt = format!(
        "prune {} {} --accept {} --yes",
        repository.quoted(),
        write_flags(rules),
        ProblemId::ShorterPolicy.name()
    );
    let message = format!(
        "'prune' keeps {backups} only for {cause}. Give every job the same --keep flags. To shorten the policy, and delete \
         what it no longer keeps, run: {}",
        command(adopt)
    );
    Problem::new(ProblemId::ShorterPolicy, message)
}

fn write_flags(rules: KeepRules) -> String {
    let counts = rules.counts().into_iter().filter(|(_, count)| *count > 0);
    let counts: Vec<_> = counts.map(|(rule, count)| format!("--keep-{rule} {count} ")).collect();
    let units = [(DAY, "d"), (HOUR, "h")].into_iter();
    let (len, unit) = units.into_iter().find(|(len, _)| rules.within_seconds.is_multiple_of(*len)).unwrap_or((1, "s"));
    format!("{}--keep-within {}{unit}", counts.concat(), rules.within_seconds / len)
}

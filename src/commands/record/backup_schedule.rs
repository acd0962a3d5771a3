//! Decides when a recorder takes the next backup, and when it looks at the repository. Does no I/O.
//!
//! The time in the name of a backup is used only when the backup is first seen. From then on, its age is measured with
//! the monotonic clock. So a clock that is set back neither delays nor repeats backups.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::RecordingOptions;
use super::background_work::DoublingPause;
use super::builder::Moment;
use crate::repository::timeline::Base;

/// Ratio of the time between two looks at the repository to `--max-delay`. By default, the time is one minute.
const CHECK_FACTOR: u32 = 40;

/// Limits of this time.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CHECK_INTERVAL: Duration = Duration::from_mins(10);

/// A backup of another program counts if it is at most this much newer than the clock of this machine.
const MAX_CLOCK_LEAD: Duration = Duration::from_secs(10);

/// Pause before a failed backup is repeated. The first pauses are short, because a new recording can't be restored
/// without its backup.
const RETRY_PAUSE: DoublingPause = DoublingPause { first: Duration::from_secs(5), max: Duration::from_mins(1) };

/// Number of extra backups for one kind of reason that can follow each other without a pause.
const FREE_BACKUPS: usize = 3;

/// Pause between further backups that a recording needs.
const REQUIRED_PAUSE: DoublingPause = DoublingPause { first: Duration::from_secs(30), max: Duration::from_mins(10) };

/// Pause between further backups that only have newer users and roles. Some programs create users all the time.
const WANTED_PAUSE: DoublingPause = DoublingPause { first: Duration::from_mins(1), max: Duration::from_hours(1) };

/// A request for an extra backup. A cause that keeps coming back must not load the cluster, or push the older backups
/// out of `prune --keep-last`. So the pauses grow, until there was no request for twice the longest one.
struct Request {
    is_open: bool,
    pause: DoublingPause,
    /// Number of backups since the last long pause.
    count: usize,
    last_at: Instant,
}

impl Request {
    fn new(pause: DoublingPause, now: Instant) -> Self {
        Self { is_open: false, pause, count: 0, last_at: now }
    }

    fn allowed_at(&self) -> Instant {
        let pause = self.count.checked_sub(FREE_BACKUPS).map(|earlier| self.pause.after(earlier));
        self.last_at + pause.unwrap_or_default()
    }

    fn is_due(&self, now: Instant) -> bool {
        self.is_open && now >= self.allowed_at()
    }

    fn count_backup(&mut self, now: Instant) {
        let is_calm = now >= self.last_at + self.pause.max * 2;
        (self.count, self.last_at) = (if is_calm { 1 } else { self.count + 1 }, now);
    }
}

/// Work on the repository. Only one job runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    Backup,
    /// Lists the backups of the recording.
    Check,
}

pub(super) struct BackupSchedule {
    interval: Duration,
    has_job: bool,
    pub(super) check_interval: Duration,
    /// Open if the recording has no good backup.
    required: Request,
    /// Open if users or roles have changed, or if the newest backup is bad.
    wanted: Request,
    /// Whether the running backup answers `required` and `wanted`. `None` if no backup is running.
    running_for: Option<(bool, bool)>,
    /// Time at which the newest backup is as old as the interval.
    due_at: Instant,
    /// True if a check at `due_at` or later has found no newer backup.
    is_overdue: bool,
    /// The same time for each listed backup. `None` for a backup from the future.
    seen: BTreeMap<String, Option<Instant>>,
    pub(super) next_check: Instant,
    retry_at: Instant,
    /// Number of backups that have failed since the last successful one.
    failures: usize,
}

impl BackupSchedule {
    pub(super) fn new(options: &RecordingOptions, now: Instant) -> Self {
        let check_interval =
            options.max_delay.saturating_mul(CHECK_FACTOR).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        Self {
            // The limit prevents an overflow of `Instant`.
            interval: options.backup_interval.min(Duration::from_hours(1_000_000)),
            has_job: options.has_job,
            check_interval,
            required: Request::new(REQUIRED_PAUSE, now),
            wanted: Request::new(WANTED_PAUSE, now),
            running_for: None,
            due_at: now,
            is_overdue: false,
            seen: BTreeMap::new(),
            next_check: now,
            retry_at: now,
            failures: 0,
        }
    }

    /// Requests a backup without which the recording can't be restored. Returns the pause before it.
    ///
    /// A running backup is not cancelled. Otherwise, no backup would ever be complete if recordings begin often.
    pub(super) fn require(&mut self, now: Instant) -> Duration {
        (self.required.is_open, self.retry_at) = (true, now);
        self.required.allowed_at().saturating_duration_since(now)
    }

    /// Requests a backup although the recording has a good one. Returns false if one is already requested.
    pub(super) fn want(&mut self) -> bool {
        !std::mem::replace(&mut self.wanted.is_open, true) && !self.required.is_open
    }

    /// Returns whether the recording needs a backup that was not started yet.
    pub(super) fn is_required(&self) -> bool {
        self.required.is_open
    }

    pub(super) fn is_backing_up(&self) -> bool {
        self.running_for.is_some()
    }

    /// Returns the job that must start now. A recorder that is stopping takes a required backup without a pause.
    pub(super) fn next_job(&mut self, now: Instant, is_stopping: bool) -> Option<Job> {
        let is_required = self.required.is_due(now) || (self.required.is_open && is_stopping);
        if now >= self.retry_at && (is_required || self.wanted.is_due(now) || self.is_overdue) {
            self.running_for = Some((self.required.is_open, self.wanted.is_open));
            (self.required.is_open, self.wanted.is_open) = (false, false);
            return Some(Job::Backup);
        }
        let is_backup_next = self.is_overdue || self.required.is_open;
        (now >= self.next_check.min(self.due_at) && !is_backup_next && !is_stopping).then_some(Job::Check)
    }

    /// Notes that the running backup is complete.
    pub(super) fn backed_up(&mut self, name: String, now: Instant) {
        let (was_required, was_wanted) = self.running_for.take().unwrap_or_default();
        if was_required {
            self.required.count_backup(now);
        } else if was_wanted {
            self.wanted.count_backup(now);
        }
        (self.failures, self.is_overdue, self.due_at) = (0, false, now + self.interval);
        self.seen.insert(name, Some(self.due_at));
        self.next_check = now + self.check_interval;
    }

    /// Notes that the running backup has failed. Returns the pause before the next attempt.
    pub(super) fn failed(&mut self, now: Instant) -> Duration {
        self.retry(now, RETRY_PAUSE.after(self.failures))
    }

    /// Does the same as [`Self::failed`] for a corrupt member. Each attempt keeps its file, so the pause is longer.
    pub(super) fn saved_corrupt(&mut self, now: Instant) -> Duration {
        self.retry(now, WANTED_PAUSE.after(self.failures))
    }

    fn retry(&mut self, now: Instant, pause: Duration) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let (was_required, was_wanted) = self.running_for.take().unwrap_or_default();
        self.required.is_open |= was_required;
        self.wanted.is_open |= was_wanted;
        self.retry_at = now + pause;
        pause
    }

    /// Notes the result of a check: the backups of the recording, or `None` if the check has failed. Another program may
    /// also back up to the repository.
    pub(super) fn checked(&mut self, bases: Option<&[Base]>, now: Moment) {
        if let Some(bases) = bases {
            let first_seen = |base: &Base| {
                let (created_at, time) = (Duration::from_secs(base.created_at), Duration::from_millis(now.unix_millis));
                let remaining = self.interval.saturating_sub(time.saturating_sub(created_at));
                (created_at <= time + MAX_CLOCK_LEAD).then(|| now.instant + remaining)
            };
            let due_at = |base: &Base| self.seen.get(&base.name).copied().unwrap_or_else(|| first_seen(base));
            // A bad backup counts too. A request replaces it, with pauses if all new backups are bad.
            let latest = bases.iter().filter_map(due_at).max().unwrap_or(now.instant);
            // A job must prune and ping in each period, so only the first listing can postpone it.
            self.due_at = if self.has_job && !self.seen.is_empty() { self.due_at.min(latest) } else { latest };
            self.seen = bases.iter().map(|base| (base.name.clone(), due_at(base))).collect();
        }
        // Without a good backup, the request for a required one limits how often backups are taken.
        self.is_overdue = now.instant >= self.due_at && !self.required.is_open;
        self.next_check = now.instant + self.check_interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::record::recorder::tests::options;

    const START: u64 = 1_800_000_000;

    /// Simulates a recorder with an interval of 1000 seconds, and returns the seconds in which it has taken a backup.
    /// `step` is called in each second, and returns the Unix time.
    fn simulate(
        seconds: u64,
        mut bases: Vec<Base>,
        step: impl Fn(u64, Instant, &mut BackupSchedule) -> u64,
    ) -> Vec<u64> {
        let start = Instant::now();
        let options = RecordingOptions { backup_interval: Duration::from_secs(1000), ..options() };
        let (mut schedule, mut times) = (BackupSchedule::new(&options, start), Vec::new());
        for second in 0..seconds {
            let instant = start + Duration::from_secs(second);
            let time = step(second, instant, &mut schedule);
            while let Some(job) = schedule.next_job(instant, false) {
                if job == Job::Check {
                    schedule.checked(Some(&bases), Moment { instant, unix_millis: time * 1000 });
                } else {
                    bases.push(Base { name: second.to_string(), created_at: time, revision: 1, is_good: true });
                    schedule.backed_up(second.to_string(), instant);
                    times.push(second);
                }
            }
        }
        times
    }

    #[test]
    fn counts_backups_of_other_programs_unless_they_are_from_the_future() {
        for (created_at, first) in [(START - 400, 600), (START - 1400, 0), (START + 500, 0)] {
            let bases = vec![Base { name: "other".to_owned(), created_at, revision: 1, is_good: true }];
            assert_eq!(simulate(1700, bases, |second, _, _| START + second), [first, first + 1000]);
        }
    }

    #[test]
    fn keeps_the_interval_if_the_clock_jumps() {
        for jump in [-100_000, -2300, -300, 300, 100_000] {
            let clock = |second: u64, _, _: &mut BackupSchedule| {
                (START + second).saturating_add_signed(if second > 2500 { jump } else { 0 })
            };
            assert_eq!(simulate(6000, Vec::new(), clock), [0, 1000, 2000, 3000, 4000, 5000], "{jump}");
        }
    }

    #[test]
    fn pauses_if_recordings_keep_beginning() {
        let times = simulate(4100, Vec::new(), |second, now, schedule| {
            if second < 1000 || second == 4000 || second == 4001 {
                schedule.require(now);
            }
            START + second
        });
        assert_eq!(times, [0, 1, 2, 32, 92, 212, 452, 932, 1532, 2532, 3532, 4000, 4001]);
    }

    #[test]
    fn pauses_if_users_keep_changing() {
        let times = simulate(1000, Vec::new(), |second, _, schedule| {
            schedule.want();
            START + second
        });
        assert_eq!(times, [0, 1, 2, 62, 182, 422, 902]);
    }

    #[test]
    fn repeats_a_failed_backup_soon_at_first() {
        let mut now = Instant::now();
        let mut schedule = BackupSchedule::new(&options(), now);
        schedule.require(now);
        let pauses = [(); 6].map(|()| {
            assert_eq!(schedule.next_job(now, false), Some(Job::Backup));
            let pause = schedule.failed(now);
            assert_eq!(schedule.next_job(now, false), None);
            now += pause;
            pause.as_secs()
        });
        assert_eq!(pauses, [5, 10, 20, 40, 60, 60]);
    }
}

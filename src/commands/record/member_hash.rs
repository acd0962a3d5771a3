//! Requests the hash of all keys from a member, with which a restore can check the recorded changes.

use std::time::Duration;

use tokio::time::Instant;

use super::background_work::{BackgroundWork, DoublingPause, wait_for};
use super::position::Position;
use crate::base::facts::{HashKv, MemberList};
use crate::base::hex::hex_id;
use crate::client::{ClusterAccess, EndpointConnector};
use crate::repository::changes::MemberHash;

/// Time limit for the hash of all keys. Large databases need several seconds.
const HASH_TIMEOUT: Duration = Duration::from_mins(1);

/// Time between two hashes if there is no compaction.
const HASH_INTERVAL: Duration = Duration::from_mins(5);

/// Pause after a request for which no member has computed a hash. The first pauses are short, because a follower may
/// only be a moment behind.
const RETRY_PAUSE: DoublingPause = DoublingPause { first: Duration::from_secs(1), max: HASH_INTERVAL };

/// Ratio of the shortest pause after a request to its duration. It is high, because hashing delays a member's writes.
const PAUSE_FACTOR: u32 = 1000;

/// Maximum pause after a request. The duration of a request can include an outage of the cluster.
const MAX_PAUSE: Duration = Duration::from_hours(1);

/// The running request for a hash, the time of the next one, and the hashes that were not written to a file yet.
pub(super) struct HashSchedule {
    running: BackgroundWork<HashRequestResult>,
    /// Time at which the next hash is wanted.
    due_at: Instant,
    /// End of the pause that follows from [`PAUSE_FACTOR`].
    allowed_at: Instant,
    /// Number of requests that have failed since the last successful one.
    failures: usize,
    /// Revision of the last hash, or 0.
    hashed_revision: i64,
    new_hashes: Vec<MemberHash>,
}

impl HashSchedule {
    /// Creates a schedule whose first hash is due now.
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { running: None, due_at: now, allowed_at: now, failures: 0, hashed_revision: 0, new_hashes: Vec::new() }
    }

    /// Makes a hash due now. Call this after a compaction, because earlier hashes don't apply to the compacted data.
    pub(super) fn require_hash(&mut self) {
        self.due_at = Instant::now();
    }

    /// Cancels the running request, and forgets all hashes. Call this if the hashed revisions are no longer recorded.
    pub(super) fn discard(&mut self) {
        *self = Self { allowed_at: self.allowed_at, ..Self::new() };
    }

    /// Requests the hash at the last recorded revision, if a hash is due and this revision has none yet.
    pub(super) fn start_due(&mut self, position: &Position, access: &ClusterAccess, now: Instant) {
        let (revision, compact_revision) = (position.last_revision, position.compaction.revision);
        let is_due = self.running.is_none() && now >= self.due_at.max(self.allowed_at);
        // For the revision of a compaction, etcd returns a hash that it has computed before the compaction.
        if is_due && revision > compact_revision.max(self.hashed_revision) {
            self.due_at = now + HASH_INTERVAL;
            let (access, cluster_id) = (access.clone(), position.cluster_id.clone());
            self.running = Some(Box::pin(request_hash(access, cluster_id, revision, compact_revision)));
        }
    }

    /// Waits for the end of the running request, and stores its hash. Waits forever if no request is running.
    pub(super) async fn wait(&mut self) {
        let result = wait_for(&mut self.running).await;
        self.store_result(result, Instant::now());
    }

    fn store_result(&mut self, HashRequestResult { hash, duration }: HashRequestResult, now: Instant) {
        self.allowed_at = now + duration.saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
        if let Some(hash) = hash {
            (self.hashed_revision, self.failures) = (hash.revision, 0);
            self.new_hashes.push(hash);
        } else {
            self.due_at = now + RETRY_PAUSE.after(self.failures);
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// Removes and returns the hashes that were not written to a file yet.
    pub(super) fn take_new(&mut self) -> Vec<MemberHash> {
        std::mem::take(&mut self.new_hashes)
    }
}

/// Result of [`request_hash`].
#[derive(Default)]
struct HashRequestResult {
    /// `None` if no member has computed the hash.
    hash: Option<MemberHash>,
    /// Time that the member needed.
    duration: Duration,
}

/// Requests the hash of all keys at `revision` from a follower, because the request delays writes. The leader is used
/// only if it is the only voting member, because a learner computes no hash.
async fn request_hash(
    access: ClusterAccess,
    cluster_id: String,
    revision: i64,
    known_compaction: i64,
) -> HashRequestResult {
    let access = ClusterAccess { command_timeout: HASH_TIMEOUT, ..access };
    let Ok(connector) = EndpointConnector::new(&access) else { return HashRequestResult::default() };
    let connector = connector.require_leader();
    for endpoint in connector.endpoints() {
        let Ok(connection) = Box::pin(connector.connect(endpoint)).await else { continue };
        let Ok(status) = connection.status().await else { continue };
        let has_one_voter = |list: MemberList| {
            list.is_from_proxy() || list.members.iter().filter(|member| !member.is_learner).count() == 1
        };
        let may_hash =
            status.leader != status.member_id || connection.local_member_list().await.is_ok_and(has_one_voter);
        if !may_hash || status.is_learner || status.revision < revision || hex_id(status.cluster_id) != cluster_id {
            continue;
        }
        let started_at = Instant::now();
        let answer = connection.hash_kv(revision).await;
        let duration = started_at.elapsed();
        // A compaction of this revision during the request would make the hash useless.
        let compacted = connection.last_compaction(known_compaction).await;
        let hash = answer.ok().filter(|_| compacted.is_ok_and(|compacted| compacted < revision));
        let hash = hash.map(|HashKv { hash, compact_revision, .. }| MemberHash {
            revision,
            compact_revision,
            hash,
            etcd_version: status.version,
        });
        // Another member is not asked after a failure, because this one may still compute the hash.
        return HashRequestResult { hash, duration };
    }
    HashRequestResult::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::changes::GapReason;

    /// Simulates `seconds` of a recording, and returns the seconds in which a request has started. Each request is
    /// answered at once, with a hash or without one. A cluster with changes has a new revision in each second.
    fn list_request_times(seconds: u64, has_changes: bool, is_answered: bool) -> Vec<u64> {
        let mut position = Position::start("a1".to_owned(), 5, 5, 0, GapReason::RecorderStarted);
        let (mut schedule, mut request_times) = (HashSchedule::new(), Vec::new());
        let (start, access) = (Instant::now(), ClusterAccess::new(Vec::new()));
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            schedule.start_due(&position, &access, now);
            // The request is never polled, so it connects to no server.
            if schedule.running.take().is_some() {
                request_times.push(second);
                let revision = position.last_revision;
                let hash = MemberHash { revision, compact_revision: -1, hash: 1, etcd_version: String::new() };
                let result = HashRequestResult { hash: is_answered.then_some(hash), duration: Duration::ZERO };
                schedule.store_result(result, now);
            }
            if has_changes {
                position.advance(b"change");
            }
        }
        request_times
    }

    #[test]
    fn requests_a_hash_every_five_minutes_if_the_cluster_changes() {
        assert_eq!(list_request_times(1000, true, true), [0, 300, 600, 900]);
        assert_eq!(list_request_times(1000, false, true), [0]);
    }

    #[test]
    fn repeats_a_failed_request_soon_at_first() {
        assert_eq!(list_request_times(1200, false, false), [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1111]);
    }
}

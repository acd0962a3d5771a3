//! Collects the facts that show whether the members have equal keys.
//!
//! No single request shows this, so there are three steps:
//!
//! 1. The positions of the members show revisions that differ although the raft logs are equal. Such members may have no
//!    revision in common, for example after a restore.
//! 2. Each member hashes its keys at a common revision. This transfers no keys.
//! 3. If the hashes prove nothing, the keys are read from each member. For example, a learner computes no hash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::rules::can_compare_hashes;
use super::{EndpointFacts, KeyDigest, MemberPosition};
use crate::base::error::{Error, Result};
use crate::base::hex::hex;
use crate::client::{ClusterKeyReader, Connection, FailureKind, RequestFailure};

/// Time that a member with a lower revision gets to apply the entries that the other members have.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of times that a diagnosis waits for [`CATCH_UP_PAUSE`].
const MAX_CATCH_UP_PAUSES: usize = 10;

/// Maximum number of times that a member hashes its keys while the compactions of the members differ.
const MAX_HASH_REQUESTS: usize = 4;
/// Time limit for reading all keys of a member, as a multiple of the command timeout.
const READ_TIMEOUT_FACTOR: u32 = 10;

/// The connection to a member, and the facts about it.
type ProbedMember<'a> = (&'a Connection, &'a mut EndpointFacts);

/// Adds positions, hashes and digests to the facts of the members.
///
/// A server that uses the member id of another server may have other data, so it is probed alone. A proxy is not
/// probed, because each of its answers can come from another member.
pub(super) async fn probe_keys(members: Vec<ProbedMember<'_>>, command_timeout: Duration) {
    let mut clusters: BTreeMap<(Option<u64>, Option<String>), Vec<ProbedMember<'_>>> = BTreeMap::new();
    for (connection, facts) in members.into_iter().filter(|(_, facts)| !facts.is_proxy) {
        let duplicate = (!facts.duplicate_id_proof.is_empty()).then(|| facts.endpoint.clone());
        clusters.entry((facts.cluster_id, duplicate)).or_default().push((connection, facts));
    }
    join_all(clusters.into_values().map(|members| probe_cluster(members, command_timeout))).await;
}

async fn probe_cluster(mut members: Vec<ProbedMember<'_>>, command_timeout: Duration) {
    if members.len() > 1 {
        locate_members(&mut members).await;
    }
    // A single timeout can come from a pause of the disk.
    let is_overloaded = request_hashes(&mut members).await && request_hashes(&mut members).await;
    members.retain(|(connection, _)| connection.login_failure().is_none());
    let facts: Vec<&EndpointFacts> = members.iter().map(|(_, facts)| &**facts).collect();
    // Reading the keys is more work for a member than hashing them.
    if members.len() > 1 && !is_overloaded && !can_compare_hashes(&facts) {
        read_digests(&mut members, command_timeout.saturating_mul(READ_TIMEOUT_FACTOR)).await;
    }
}

/// Stores the position of each member. A member with a lower revision than another one is asked again, until it has
/// reached that revision or has applied the same entries.
async fn locate_members(members: &mut [ProbedMember<'_>]) {
    let locate = async |(connection, facts): &mut ProbedMember<'_>| {
        facts.position = request_position(connection, facts).await;
    };
    join_all(members.iter_mut().map(locate)).await;
    let positions = members.iter().filter_map(|(_, facts)| facts.position);
    let Some(newest) = positions.max_by_key(|position| position.revision) else { return };
    let is_undecided = |position: MemberPosition| position.revision < newest.revision && !position.contradicts(newest);
    for _ in 0..MAX_CATCH_UP_PAUSES {
        let behind: Vec<_> = members.iter_mut().filter(|(_, facts)| facts.position.is_some_and(is_undecided)).collect();
        if behind.is_empty() {
            return;
        }
        sleep(CATCH_UP_PAUSE).await;
        join_all(behind.into_iter().map(locate)).await;
    }
}

/// Returns `None` for a member without a leader, whose committed index can be outdated after a start.
async fn request_position(connection: &Connection, facts: &EndpointFacts) -> Option<MemberPosition> {
    facts.leader.filter(|leader| *leader != 0)?;
    let request_status = async || {
        let status = connection.status().await.ok()?;
        (Some(status.member_id) == facts.member_id && status.leader != 0).then_some(status)
    };
    Some(MemberPosition {
        applied_before: request_status().await?.raft_applied_index,
        revision: request_status().await?.revision,
        committed_after: request_status().await?.raft_index,
    })
}

/// Requests the newest revision that all members have reached.
async fn common_revision(members: &[ProbedMember<'_>]) -> Option<i64> {
    let with_status = members.iter().filter(|(_, facts)| facts.revision.is_some());
    let statuses = join_all(with_status.map(|(connection, _)| connection.status())).await;
    statuses.into_iter().flatten().map(|status| status.revision).filter(|revision| *revision > 0).min()
}

/// Stores the hash of each member, or the reason why it is missing. Returns true if a request timed out.
async fn request_hashes(members: &mut [ProbedMember<'_>]) -> bool {
    // A compaction that only some members have reached makes the hashes incomparable. So they are requested again.
    for _ in 0..MAX_HASH_REQUESTS {
        let Some(revision) = common_revision(members).await else {
            for (_, facts) in members {
                (facts.hash_kv, facts.hash_kv_error) = (None, Some("no revision is known".to_owned()));
            }
            return false;
        };
        let hashes = join_all(members.iter().map(|(connection, _)| connection.hash_kv(revision))).await;
        for ((_, facts), hash) in members.iter_mut().zip(&hashes) {
            (facts.hash_kv, facts.hash_kv_error) = (hash.clone().ok(), hash.as_ref().err().map(ToString::to_string));
            facts.lacks_rights |= hash.as_ref().is_err_and(|failure| failure.kind == FailureKind::PermissionDenied);
        }
        let failures = || hashes.iter().filter_map(|hash| hash.as_ref().err());
        if failures().any(|failure| failure.kind == FailureKind::TimedOut) {
            return true;
        }
        let compactions: BTreeSet<i64> = hashes.iter().flatten().map(|hash| hash.compact_revision).collect();
        if compactions.len() <= 1 && !failures().any(RequestFailure::is_compacted) {
            break;
        }
        sleep(CATCH_UP_PAUSE).await;
    }
    false
}

/// Stores the digest of each member, or the reason why it is missing. After a compaction, the keys are read once more.
async fn read_digests(members: &mut [ProbedMember<'_>], time_limit: Duration) {
    for _ in 0..2 {
        let Some(revision) = common_revision(members).await else { return };
        let reads = members.iter().map(|(connection, _)| timeout(time_limit, read_digest(connection, revision)));
        let digests = join_all(reads).await;
        let is_compacted = digests.iter().any(|digest| matches!(digest, Ok(Err(Error::Compacted { .. }))));
        for ((_, facts), digest) in members.iter_mut().zip(digests) {
            facts.key_digest = Some(match digest {
                Ok(digest) => digest.map_err(|error| error.to_string()),
                Err(_) => Err(format!("its keys were not read within {} s", time_limit.as_secs_f64())),
            });
        }
        if !is_compacted {
            return;
        }
    }
}

async fn read_digest(connection: &Connection, revision: i64) -> Result<KeyDigest> {
    let mut reader = ClusterKeyReader::of_member(connection.clone(), revision);
    let (mut hasher, mut key_count) = (blake3::Hasher::new(), 0);
    loop {
        let page = Box::pin(reader.next_page(None)).await?;
        if page.is_empty() {
            return Ok(KeyDigest { revision, key_count, digest: hex(&hasher.finalize().as_bytes()[..8]) });
        }
        key_count += page.len();
        for entry in page {
            for bytes in [&entry.key, &entry.value] {
                hasher.update(&(bytes.len() as u64).to_le_bytes()).update(bytes);
            }
            for number in [entry.create_revision, entry.mod_revision, entry.version, entry.lease] {
                hasher.update(&number.to_le_bytes());
            }
        }
    }
}

//! Plans the changes that turn the database of a snapshot into the database of a restored member.
//!
//! | bucket | new content |
//! |---|---|
//! | `members` | the members of the new cluster |
//! | `members_removed` | empty |
//! | `cluster` | empty: a downgrade in progress is dropped, and the leader sets the cluster version again |
//! | `meta` | see below |
//! | `alarm` | empty, because alarms belong to the members of the old cluster, and would block the new one |
//! | `key` | with `--bump-revision`: one more empty entry at the new revision |
//! | `auth` | with `--disable-auth`: `authEnabled` is 0. Users and roles are in other buckets and are kept |
//!
//! In the bucket `meta` of the restored database, `consistent_index` is the number of members, `term` is 1, and
//! `confState` contains the new voters. `storageVersion` is removed. If an unfinished compaction has removed the last
//! entry of the bucket `key`, the compaction is marked as finished. With `--bump-revision`, all revisions up to the new
//! one are marked as compacted.
//!
//! etcd's own restore tools change fewer entries. `etcdctl` 3.4 keeps the old members, so etcd 3.6 and 3.7 can't start
//! with a data directory that `etcdctl` 3.4 restored. `etcdutl` keeps the old `confState`, `storageVersion` and
//! `clusterVersion`, so etcd 3.6 can't start with a snapshot of etcd 3.7 that `etcdutl` restored.

use std::collections::BTreeMap;

use bbolt::{AppendedEntry, Database, DatabasePatch, EntryMap, ReadAt, ReadError};

use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::option::BUMP_REVISION;
use crate::snapshot::raft::{InitialMembership, RESTORED_TERM};
use crate::snapshot::schema::{Revision, buckets, conf_state_json};
use crate::snapshot::verify::DatabaseSummary;

use super::options::ResetOptions;

/// Highest revision that `--bump-revision` may produce. Snapshots with revisions above 2^62 are rejected as damaged, so
/// this maximum leaves room for later writes.
const MAX_BUMPED: i64 = 1 << 61;

/// Returns `current_revision` plus `increment`, the value of `--bump-revision`. Returns an error if the result is too
/// high.
pub fn bump_revision(current_revision: i64, increment: u64) -> Result<i64> {
    i64::try_from(increment)
        .ok()
        .and_then(|increment| current_revision.checked_add(increment))
        .filter(|&to| to <= MAX_BUMPED)
        .ok_or_else(|| {
            Error::invalid_argument(format!(
                "{BUMP_REVISION} {increment} is too large: it raises revision {current_revision} above the maximum of \
                 {MAX_BUMPED}"
            ))
        })
}

/// Plans the changes that turn `database`, the database of a snapshot, into the database of a restored member.
/// `bumped_revision` is the revision after `--bump-revision`.
pub fn plan_patch<R: ReadAt>(
    database: &Database<R>,
    contents: &DatabaseSummary,
    membership: &InitialMembership,
    bumped_revision: Option<i64>,
    removals: ResetOptions,
) -> std::result::Result<DatabasePatch, ReadError> {
    let bump = bumped_revision.map(|main| Revision { main, sub: 0 });
    let members = membership.members.iter().map(|member| {
        // In the bucket `members`, the key of a member is its id in lower-case hex, without leading zeros.
        (hex_id(member.id).into_bytes(), member.to_json().into_bytes())
    });
    let mut replace = BTreeMap::from([
        (buckets::MEMBERS.to_vec(), members.collect()),
        (buckets::MEMBERS_REMOVED.to_vec(), EntryMap::new()),
        (buckets::CLUSTER.to_vec(), EntryMap::new()),
        (buckets::ALARM.to_vec(), EntryMap::new()),
        (buckets::META.to_vec(), meta_entries(database, membership, contents.pending_compaction(), bump)?),
    ]);
    if removals.disable_auth {
        let mut auth: EntryMap = buckets::bucket_entries(database, buckets::AUTH)?.into_iter().collect();
        auth.insert(buckets::AUTH_ENABLED.to_vec(), vec![0]);
        replace.insert(buckets::AUTH.to_vec(), auth);
    }
    let append = bump.map(|revision| AppendedEntry {
        bucket: buckets::KEY.to_vec(),
        key: revision.to_bytes().to_vec(),
        value: Vec::new(),
    });
    Ok(DatabasePatch { replace, append })
}

fn meta_entries<R: ReadAt>(
    database: &Database<R>,
    membership: &InitialMembership,
    compaction_to_mark_finished: Option<Revision>,
    compaction_to_schedule: Option<Revision>,
) -> std::result::Result<EntryMap, ReadError> {
    let mut meta: EntryMap = buckets::bucket_entries(database, buckets::META)?.into_iter().collect();
    meta.remove(buckets::META_STORAGE_VERSION);
    // The consistent index must be the index of the last WAL entry. If the consistent index is higher, etcd silently
    // skips entries. If it is lower, etcd panics.
    meta.insert(buckets::META_CONSISTENT_INDEX.to_vec(), membership.last_index().to_be_bytes().to_vec());
    meta.insert(buckets::META_TERM.to_vec(), RESTORED_TERM.to_be_bytes().to_vec());
    meta.insert(buckets::META_CONF_STATE.to_vec(), conf_state_json(&membership.member_ids()).into_bytes());
    if let Some(revision) = compaction_to_mark_finished {
        meta.insert(buckets::META_FINISHED_COMPACT.to_vec(), revision.to_bytes().to_vec());
    }
    if let Some(revision) = compaction_to_schedule {
        meta.insert(buckets::META_SCHEDULED_COMPACT.to_vec(), revision.to_bytes().to_vec());
    }
    Ok(meta)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_bump_above_the_highest_revision() {
        assert_eq!(1_000_000_005, bump_revision(5, 1_000_000_000).unwrap());
        assert_eq!(MAX_BUMPED, bump_revision(5, MAX_BUMPED as u64 - 5).unwrap());
        for by in [u64::MAX, i64::MAX as u64, i64::MAX as u64 - 5, MAX_BUMPED as u64 - 4] {
            assert!(bump_revision(5, by).is_err(), "{by} was taken");
        }
    }
}

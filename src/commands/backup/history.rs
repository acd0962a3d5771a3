//! Reads from a live cluster what decides its history.

use std::time::Duration;

use tokio::time::timeout;

use crate::client::{Connection, ReceivedRevision, RequestResult, WatchMessage};
use crate::repository::changes::{RecordedChange, encode_revision};
use crate::repository::history::{Lineage, Live};

/// The smallest possible key. It is read to get the revision of the cluster.
pub(in crate::commands) const READ_KEY: &[u8] = b"\0";

/// Maximum wait for the last changes. A watch never sends a revision whose keys a restore has left out.
const MAX_WATCH_TIME: Duration = Duration::from_secs(2);

/// Maximum size of a message with these changes, in bytes.
const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// Maximum number of requests until a proxy reaches the same member again.
const MAX_STATUS_REQUESTS: usize = 32;

/// Reads the counters and the last changes of a cluster. Changes that don't come are left out.
pub(in crate::commands) async fn observe(connection: &Connection, lineage: &Lineage) -> RequestResult<Live> {
    let (connection, mut live) = read_counters(connection).await?;
    add_changes(&connection, lineage, &mut live).await;
    Ok(live)
}

/// Reads the revision and the raft index. The returned connection accepts only answers of the same cluster.
pub(super) async fn read_counters(connection: &Connection) -> RequestResult<(Connection, Live)> {
    let mut connection = connection.clone();
    let index_before = connection.status().await?.raft_applied_index;
    let (revision, member_id) = connection.pin_with_member(READ_KEY).await?;
    // A proxy asks the members in turn. The log of another one can be too short for this revision, as after a restore.
    let mut index_after = index_before;
    for _ in 0..MAX_STATUS_REQUESTS {
        let status = connection.status().await?;
        index_after = index_after.max(status.raft_index);
        if status.member_id == member_id {
            break;
        }
    }
    Ok((connection, Live { revision, index_before, index_after, ..Live::default() }))
}

/// Adds the last changes before the counters. etcd reads them from its database, and can panic if that is corrupt.
pub(super) async fn add_changes(connection: &Connection, lineage: &Lineage, live: &mut Live) {
    let first = lineage.first_wanted(live);
    let _ = timeout(MAX_WATCH_TIME, Box::pin(read_changes(connection, first, live))).await;
}

async fn read_changes(connection: &Connection, first: i64, live: &mut Live) -> RequestResult<()> {
    // The first write has revision 2, and a compaction can drop the deletions of its own revision.
    let first = first.max(connection.last_compaction(0).await?.max(1) + 1);
    if first > live.revision {
        return Ok(());
    }
    let mut watch = connection.watch_briefly(first, MAX_MESSAGE_BYTES).await?;
    while live.changes.range(live.revision..).next().is_none()
        && let WatchMessage::Revisions(revisions) = watch.next_message(false).await?
    {
        for received in &revisions {
            live.add(received.revision, &encode(received));
        }
    }
    Ok(())
}

/// Encodes a revision as a change file stores it.
pub(in crate::commands) fn encode(received: &ReceivedRevision) -> Vec<u8> {
    let changes = received.changes.iter();
    encode_revision(
        changes.map(|change| RecordedChange { is_deletion: change.is_deletion, stored_value: &change.stored_value }),
    )
}

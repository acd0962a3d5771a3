//! The requests with which the database of a member gets smaller. Each goes to one member only.

use std::collections::HashMap;
use std::time::Duration;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions, KvClient};
use serde::Serialize;

use super::access::ClusterAccess;
use super::connect::Connection;
use super::failure::{FailureKind, RequestFailure, RequestResult};
use super::keys::ClusterKeyReader;
use super::link::MemberLink;
use super::metrics::Metrics;
use crate::base::error::Result;
use crate::base::facts::Alarm;
use crate::base::hex::hex_id;
use crate::base::option::ENDPOINTS;
use crate::snapshot::schema::folder;

/// The bytes that a database stores with each key and its value: the revisions, the lease, and bbolt's header.
const KEY_OVERHEAD: usize = 64;

/// Number of prefixes that are counted. The keys of further ones count for the empty prefix.
const MAX_PREFIXES: usize = 100_000;

/// A request that etcd can still carry out after a timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upkeep {
    /// Changes nothing, and fails without the role root. etcd lets every user compact.
    CheckRoot,
    /// Drops the versions before a revision, and waits until this member has done so. It can be repeated.
    Compact(i64),
    /// Rewrites the database without its free pages.
    Defragment,
    /// Passes the role of the leader to the member with this id.
    MoveLeader(u64),
    /// Clears the alarm `NOSPACE` of the member with this id.
    Disarm(u64),
}

/// The sizes of a member's database in bytes, and what else decides whether it can be defragmented now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Space {
    /// Id of the member in hex.
    pub member_id: String,
    /// The size of the file.
    pub size: i64,
    /// The size without the free pages.
    pub used: i64,
    /// `None` if it is unknown, and negative if there is no limit.
    pub quota: Option<i64>,
    /// The ids in all alarms `NOSPACE` of the cluster, in hex.
    pub alarmed: Vec<String>,
    /// True while the member sends a snapshot. `None` if its metrics can't be read.
    pub sends_snapshot: Option<bool>,
    /// The ids of the members to which it is known to be connected, in hex.
    pub peers: Vec<String>,
}

/// Sends a request to the member with this id, and waits for its end. `timeout` replaces the command timeout.
pub async fn request_upkeep(
    link: &MemberLink,
    member_id: u64,
    request: Upkeep,
    timeout: Option<Duration>,
) -> Result<()> {
    let request = async {
        let (connection, status) = link.status(timeout).await?;
        // A load balancer chooses a member for each connection, so only an answer on this connection shows the member.
        if status.member_id != member_id {
            let message = format!("this address leads to several members; give that of each member ({ENDPOINTS})");
            return Err(RequestFailure::new(FailureKind::ServerError, message));
        }
        send(&connection, request).await
    };
    Box::pin(request).await.map_err(|failure| failure.into_error(link.endpoint()))
}

async fn send(connection: &Connection, request: Upkeep) -> RequestResult<()> {
    let mut client = connection.client.maintenance_client();
    match request {
        Upkeep::CheckRoot => {
            connection.send_request("UserList", connection.client.auth_client().user_list()).await.map(drop)
        }
        Upkeep::Compact(revision) => {
            let options = || Some(CompactionOptions::new().with_physical());
            let compact = |mut client: KvClient| async move { client.compact(revision, options()).await.map(drop) };
            // etcd sends this error only after the earlier compaction has ended.
            connection
                .send_kv("Compact", compact)
                .await
                .or_else(|failure| failure.is_compacted().then_some(()).ok_or(failure))
        }
        Upkeep::Defragment => {
            connection.send_request("Defragment", async { client.defragment().await.map(drop) }).await
        }
        Upkeep::MoveLeader(id) => {
            connection.send_request("MoveLeader", async { client.move_leader(id).await.map(drop) }).await
        }
        Upkeep::Disarm(id) => {
            let mut options = AlarmOptions::new();
            options.with_member(id);
            let disarm = client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(options));
            connection.send_request("Alarm", disarm).await.map(drop)
        }
    }
}

/// Returns the sizes. Before etcd 3.6, only the metrics have the quota.
pub async fn read_space(link: &MemberLink) -> Result<Space> {
    let answers = tokio::try_join!(Box::pin(link.status(None)), async { Ok(link.metrics().await) });
    let ((_, status), metrics) = answers.map_err(|failure| failure.into_error(link.endpoint()))?;
    let quota = match status.db_size_quota {
        0 => metrics.as_ref().and_then(Metrics::quota),
        quota => Some(quota),
    };
    let alarms = status.errors.iter().filter_map(|error| Alarm::from_status_error(error));
    let alarmed = alarms.filter(|alarm| alarm.name == "NOSPACE").map(|alarm| hex_id(alarm.member_id)).collect();
    Ok(Space {
        member_id: hex_id(status.member_id),
        size: status.db_size,
        used: status.db_size_in_use,
        quota,
        alarmed,
        sends_snapshot: metrics.as_ref().and_then(Metrics::sends_snapshot),
        peers: metrics.iter().flat_map(Metrics::peers).map(hex_id).collect(),
    })
}

/// Returns about how many bytes the live keys need in a database whose pages are full.
pub async fn live_size(access: &ClusterAccess) -> Result<usize> {
    let mut total = 0;
    visit_keys(access, |_, size| total += size + KEY_OVERHEAD).await?;
    Ok(total)
}

/// Calls `visit` with each live key, and the bytes of the key and its value.
async fn visit_keys(access: &ClusterAccess, mut visit: impl FnMut(&[u8], usize)) -> Result<()> {
    let mut reader = ClusterKeyReader::open(access, b"", None, None).await?;
    loop {
        let page = reader.next_page(None).await?;
        if page.is_empty() {
            return Ok(());
        }
        for entry in page {
            visit(&entry.key, entry.key.len() + entry.value.len());
        }
    }
}

/// Returns the first two folders of the live keys, as escaped text, with the bytes of their keys and values. Only the
/// `count` largest are returned, the largest first.
pub async fn largest_prefixes(access: &ClusterAccess, count: usize) -> Result<Vec<(String, usize)>> {
    let mut sizes = HashMap::<Vec<u8>, usize>::new();
    visit_keys(access, |key, size| {
        let prefix = Some(folder(key, 0, 2)).filter(|prefix| sizes.len() < MAX_PREFIXES || sizes.contains_key(*prefix));
        *sizes.entry(prefix.unwrap_or_default().to_vec()).or_default() += size;
    })
    .await?;
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(&b.0)));
    Ok(sizes.into_iter().take(count).map(|(prefix, size)| (prefix.escape_ascii().to_string(), size)).collect())
}

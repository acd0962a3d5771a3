//! Sends requests to one etcd member. The command timeout limits each request.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use etcd_client::proto::{PbKeyValue, PbTxnOpResponse};
use etcd_client::{AlarmAction, AlarmType, Client, GetOptions, GetResponse, KvClient, Txn, TxnOp, WatchStream};
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout};

use super::access::ClusterAccess;
use super::connect::{Connection, EndpointConnector, try_endpoints};
use super::failure::{FailureKind, RequestFailure, RequestResult};
use crate::base::error::Result;
use crate::base::facts::{Alarm, HashKv, Member, MemberList, MemberListHeader, MemberStatus};
use crate::base::hex::hex_id;
use crate::base::option::ENDPOINTS;
use crate::snapshot::schema::{StoredPermission, StoredRole, StoredUser};

/// Maximum number of times that the client gets a new auth token before a request fails. A request only needs several
/// tokens if users or roles change all the time.
const MAX_NEW_TOKENS: u32 = 5;

/// Maximum number of parallel requests for leases, users and roles. Each lease, user and role needs its own request.
const MAX_PARALLEL_REQUESTS: usize = 16;

/// Maximum number of parallel requests for the leases of a recorder, whose files wait for the answers.
const MAX_PARALLEL_TTL_REQUESTS: usize = 128;

/// Maximum size of an answer to a Range request in bytes. If a page of keys is larger, `ClusterKeyReader` requests it
/// again with fewer keys. A single key fits, because etcd accepts only requests up to 1.5 MiB by default
/// (`--max-request-bytes`).
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Smallest possible key. As the `range_end` of a request, it means that the range has no upper limit.
pub(super) const SMALLEST_KEY: &[u8] = b"\0";

/// Members, alarms, leases, users, roles and versions of a running cluster or of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterMetadata {
    /// Members of the cluster. Empty if a proxy hides them.
    pub members: Vec<Member>,
    /// Active alarms.
    pub alarms: Vec<Alarm>,
    /// Id and granted time to live of each lease. The time is in seconds.
    pub leases: Vec<(i64, i64)>,
    /// Users with their roles. A running cluster does not return their passwords and options.
    pub users: Vec<StoredUser>,
    /// Roles with their permissions.
    pub roles: Vec<StoredRole>,
    /// Version of the database format, for example `3.6.0`. Servers before etcd 3.6 do not report it.
    pub storage_version: Option<String>,
    /// Cluster version. `None` for a running cluster, which does not report it.
    pub cluster_version: Option<String>,
    /// True if authentication is enabled. `None` for a running cluster, which does not report it.
    pub auth_enabled: Option<bool>,
}

/// The answer to a request. It may contain a cluster id, which [`Connection::send_request`] uses to reject answers from
/// an unexpected cluster.
pub(super) trait Response {
    /// Returns the id of the cluster that sent the answer, or `None` if the answer does not contain this id.
    fn cluster_id(&self) -> Option<u64> {
        None
    }
}

macro_rules! implement_cluster_id_from_header {
    ($($answer:ident)*) => {
        $(impl Response for etcd_client::$answer {
            fn cluster_id(&self) -> Option<u64> {
                self.header().map(etcd_client::ResponseHeader::cluster_id)
            }
        })*
    };
}

implement_cluster_id_from_header! {
    AlarmResponse GetResponse HashKvResponse LeaseLeasesResponse LeaseTimeToLiveResponse MemberListResponse
    RoleGetResponse RoleListResponse StatusResponse TxnResponse UserGetResponse UserListResponse
}

impl Response for Client {}
impl Response for () {}
impl Response for Option<i64> {}
impl Response for WatchStream {}

/// Returns the member list of a cluster from the first endpoint that answers without an error.
///
/// # Errors
/// `Denied` if an endpoint denied access and no endpoint answered, else `Unavailable`. The error contains the reason of
/// every endpoint.
pub async fn member_list(access: &ClusterAccess) -> Result<MemberList> {
    let request = |connection: Connection| async move { connection.local_member_list().await };
    try_endpoints(access, request).await
}

/// Returns the hash of the key space at `revision` from the first endpoint. No other endpoint is tried, because the
/// hash describes one member.
pub async fn hash_kv(access: &ClusterAccess, revision: i64) -> Result<HashKv> {
    let connector = EndpointConnector::new(access)?;
    let endpoint = connector.first_endpoint()?;
    let request = async { connector.connect(endpoint).await?.hash_kv(revision).await };
    Box::pin(request).await.map_err(|failure| failure.into_error(endpoint))
}

/// Returns the number of keys that the first answering endpoint has, even without a quorum.
pub async fn count_keys(access: &ClusterAccess) -> Result<i64> {
    let request = |connection: Connection| async move {
        let options = GetOptions::new().with_all_keys().with_count_only().with_serializable();
        Ok(connection.range("counting the keys", b"", options).await?.count())
    };
    try_endpoints(access, request).await
}

/// Connects to the first endpoint that answers a read of `readable_key`, which can be any key that the user may read.
/// Returns the connection and the newest revision.
///
/// The connection accepts only answers of the cluster that answered this read.
pub(super) async fn connect_any(access: &ClusterAccess, readable_key: &[u8]) -> Result<(Connection, i64)> {
    let request = |mut connection: Connection| async move {
        let newest_revision = connection.pin_cluster(readable_key).await?;
        Ok((connection, newest_revision))
    };
    try_endpoints(access, request).await
}

impl Connection {
    /// Waits for the answer to a request, but not longer than the command timeout.
    ///
    /// If this connection has an `expected_cluster_id`, an answer of a different cluster is a failure.
    pub(super) async fn send_request<T: Response>(
        &self,
        request_name: &str,
        request: impl Future<Output = std::result::Result<T, etcd_client::Error>>,
    ) -> RequestResult<T> {
        let (endpoint, started) = (self.endpoint(), Instant::now());
        let answer = match timeout(self.command_timeout, request).await {
            Ok(outcome) => self.note_result(outcome),
            Err(_) => Err(RequestFailure::timed_out(request_name, self.command_timeout)),
        };
        let answer = answer.inspect_err(|failure| log::info!("{request_name} to {endpoint} failed: {failure}"))?;
        log::debug!("{request_name} to {endpoint} took {:.3} s", started.elapsed().as_secs_f64());
        match (self.expected_cluster_id, answer.cluster_id()) {
            (Some(expected), Some(found)) if expected != found => {
                let (expected, found) = (hex_id(expected), hex_id(found));
                let message = format!(
                    "cluster {found} executed the request {request_name} instead of cluster {expected}: a load \
                     balancer seems to forward requests to several clusters; give the address of a member ({ENDPOINTS})"
                );
                Err(RequestFailure::new(FailureKind::ServerError, message))
            }
            _ => Ok(answer),
        }
    }

    /// Sends a request to etcd's KV service. If the auth token is outdated, the client gets a new one and sends the
    /// request again.
    ///
    /// A signed token (`--auth-token=jwt`) is outdated after each change of users or roles. etcd's own client also gets
    /// a new token in this case (`shouldRefreshToken` in `client/v3/retry_interceptor.go`).
    pub(super) async fn send_kv<T: Response, R>(
        &self,
        request_name: &str,
        request: impl Fn(KvClient) -> R,
    ) -> RequestResult<T>
    where
        R: Future<Output = std::result::Result<T, etcd_client::Error>>,
    {
        let mut tokens = 0;
        loop {
            match self.send_request(request_name, request(self.client.kv_client())).await {
                Err(failure) if failure.is_token_stale() && tokens < MAX_NEW_TOKENS => {
                    tokens += 1;
                    // A client that uses a certificate instead of a password has no auth token. In this case
                    // `refresh_token` sends nothing, and only the request is sent again.
                    Box::pin(self.send_request("Authenticate", self.client.refresh_token())).await?;
                }
                answer => return answer,
            }
        }
    }

    /// Sends `KV.Range`, which reads `key` or a range that starts at `key`.
    pub(super) async fn range(
        &self,
        request_name: &str,
        key: &[u8],
        options: GetOptions,
    ) -> RequestResult<GetResponse> {
        let get = |client: KvClient| {
            let options = options.clone();
            async move { client.max_decoding_message_size(MAX_MESSAGE_BYTES).get(key, Some(options)).await }
        };
        Box::pin(self.send_kv(request_name, get)).await
    }

    /// Reads single keys with one `KV.Txn`. Returns those that exist.
    pub(super) async fn get_all(&self, keys: &[&[u8]], options: &GetOptions) -> RequestResult<Vec<PbKeyValue>> {
        let get = |client: KvClient| {
            let reads: Vec<_> = keys.iter().map(|key| TxnOp::get(*key, Some(options.clone()))).collect();
            async move { client.max_decoding_message_size(MAX_MESSAGE_BYTES).txn(Txn::new().and_then(reads)).await }
        };
        let answers = Box::pin(self.send_kv("Txn", get)).await?.0.responses.into_iter();
        let read = |answer| if let PbTxnOpResponse::ResponseRange(range) = answer { range.kvs } else { Vec::new() };
        Ok(answers.filter_map(|answer| answer.response).flat_map(read).collect())
    }

    /// Returns the newest revision of the cluster, with a linearizable read of `readable_key`. From now on, the
    /// connection accepts only answers of this cluster.
    pub async fn pin_cluster(&mut self, readable_key: &[u8]) -> RequestResult<i64> {
        Ok(self.pin_with_member(readable_key).await?.0)
    }

    /// Like [`Self::pin_cluster`], and also returns the id of the member that has answered.
    pub async fn pin_with_member(&mut self, readable_key: &[u8]) -> RequestResult<(i64, u64)> {
        let options = GetOptions::new().with_count_only();
        let answer = self.range("a linearizable read", readable_key, options).await?.0;
        let header = answer.header.unwrap_or_default();
        self.expected_cluster_id = Some(header.cluster_id);
        Ok((header.revision, header.member_id))
    }

    /// Sends `Maintenance.Status`, which returns the version, the database size and the raft indexes of the member.
    pub async fn status(&self) -> RequestResult<MemberStatus> {
        let status = self.send_request("Status", self.client.maintenance_client().status()).await?.0;
        let header = status.header.unwrap_or_default();
        Ok(MemberStatus {
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            revision: header.revision,
            raft_term: status.raft_term,
            raft_index: status.raft_index,
            raft_applied_index: status.raft_applied_index,
            version: status.version,
            storage_version: status.storage_version,
            db_size: status.db_size,
            db_size_in_use: status.db_size_in_use,
            db_size_quota: status.db_size_quota,
            leader: status.leader,
            is_learner: status.is_learner,
            errors: status.errors,
        })
    }

    /// Sends `Cluster.MemberList`. The member answers from its own data, so the request needs no leader.
    ///
    /// A proxy answers by itself, see [`MemberList::is_from_proxy`].
    pub async fn local_member_list(&self) -> RequestResult<MemberList> {
        let list = self.send_request("MemberList", self.client.cluster_client().member_list()).await?.0;
        let header = list.header.unwrap_or_default();
        let members = list.members.into_iter().map(|member| Member {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
            is_learner: member.is_learner,
        });
        Ok(MemberList {
            header: MemberListHeader {
                cluster_id: header.cluster_id,
                member_id: header.member_id,
                raft_term: header.raft_term,
            },
            members: members.collect(),
        })
    }

    /// Sends `Maintenance.Alarm` with the action `GET`, which returns the active alarms.
    pub async fn alarms(&self) -> RequestResult<Vec<Alarm>> {
        let answer = self
            .send_request("Alarm", self.client.maintenance_client().alarm(AlarmAction::Get, AlarmType::None, None))
            .await?
            .0;
        let alarms = answer.alarms.into_iter().map(|raised| Alarm {
            member_id: raised.member_id,
            name: match AlarmType::try_from(raised.alarm) {
                Ok(AlarmType::Nospace) => "NOSPACE".to_owned(),
                Ok(AlarmType::Corrupt) => "CORRUPT".to_owned(),
                _ => raised.alarm.to_string(),
            },
        });
        Ok(alarms.collect())
    }

    /// Reads one key to check the health of a member, like `etcdctl endpoint health`.
    ///
    /// The answer "permission denied" counts as healthy, because the member has processed the request.
    pub async fn check_health(&self, linearizable: bool) -> RequestResult<()> {
        let (request_name, options) = if linearizable {
            ("a linearizable read", GetOptions::new().with_keys_only())
        } else {
            ("a serializable read", GetOptions::new().with_keys_only().with_serializable())
        };
        match self.range(request_name, b"health", options).await {
            Err(failure) if failure.kind != FailureKind::PermissionDenied => Err(failure),
            _ => Ok(()),
        }
    }

    /// Sends `Maintenance.HashKV`, which returns a hash of all keys at `revision`. 0 means the newest revision.
    pub async fn hash_kv(&self, revision: i64) -> RequestResult<HashKv> {
        let answer = self.send_request("HashKV", self.client.maintenance_client().hash_kv(revision)).await?.0;
        let revision = if revision == 0 { answer.header.unwrap_or_default().revision } else { revision };
        Ok(HashKv { hash: answer.hash, revision, compact_revision: answer.compact_revision })
    }

    /// Reads the members, alarms, leases, users, roles and storage version of the cluster.
    pub(super) async fn metadata(&self) -> RequestResult<ClusterMetadata> {
        Ok(ClusterMetadata {
            members: self.local_member_list().await?.into_members(),
            alarms: self.alarms().await?,
            leases: self.leases().await?,
            users: self.users().await?,
            roles: self.roles().await?,
            // A newer server reports 3.5.0 for a database that stores no version, for example during an upgrade.
            storage_version: Some(self.status().await?.storage_version)
                .filter(|version| !["", "3.5.0"].contains(&version.as_str())),
            ..ClusterMetadata::default()
        })
    }

    async fn leases(&self) -> RequestResult<Vec<(i64, i64)>> {
        let listed = self.send_request("LeaseLeases", self.client.lease_client().leases()).await?.0.leases;
        let answers = listed.iter().map(|lease| self.granted_ttl(lease.id));
        let ttls: Vec<Option<i64>> = stream::iter(answers).buffered(MAX_PARALLEL_REQUESTS).try_collect().await?;
        // A lease is left out if it has expired after the list of leases was read.
        let mut leases: Vec<_> = listed.iter().zip(ttls).filter_map(|(lease, ttl)| Some((lease.id, ttl?))).collect();
        leases.sort_unstable();
        Ok(leases)
    }

    /// Returns the granted time to live in seconds for each lease id, or 0 for an expired lease. If a request fails,
    /// the function returns the results that it has so far.
    pub async fn granted_ttls(&self, lease_ids: &BTreeSet<i64>) -> BTreeMap<i64, i64> {
        let answers = lease_ids.iter().map(|&id| async move { (id, self.granted_ttl(id).await) });
        let mut answers = pin!(stream::iter(answers).buffered(MAX_PARALLEL_TTL_REQUESTS));
        let mut ttls = BTreeMap::new();
        while let Some((id, Ok(ttl))) = answers.next().await {
            ttls.insert(id, ttl.unwrap_or(0));
        }
        ttls
    }

    /// Asks for a lease that need not exist. A follower forwards this to the peer URL of the leader, like a renewal.
    pub(crate) async fn check_lease_path(&self) -> RequestResult<()> {
        self.granted_ttl(i64::MAX).await.map(drop)
    }

    /// Returns the granted time to live of a lease in seconds, or `None` if the lease has expired.
    async fn granted_ttl(&self, lease_id: i64) -> RequestResult<Option<i64>> {
        let mut client = self.client.lease_client();
        let answer = self.send_request("LeaseTimeToLive", client.time_to_live(lease_id, None)).await?.0;
        // etcd returns a time to live of -1 for a lease that does not exist.
        Ok((answer.ttl >= 0).then_some(answer.granted_ttl))
    }

    pub(super) async fn user_names(&self) -> RequestResult<Vec<String>> {
        Ok(self.send_request("UserList", self.client.auth_client().user_list()).await?.0.users)
    }

    pub(super) async fn role_names(&self) -> RequestResult<Vec<String>> {
        Ok(self.send_request("RoleList", self.client.auth_client().role_list()).await?.0.roles)
    }

    async fn users(&self) -> RequestResult<Vec<StoredUser>> {
        let users = self.user_names().await?.into_iter().map(|name| async move {
            let roles = self.send_request("UserGet", self.client.auth_client().user_get(name.clone())).await?.0.roles;
            Ok(StoredUser { name: name.into_bytes(), roles, ..StoredUser::default() })
        });
        stream::iter(users).buffered(MAX_PARALLEL_REQUESTS).try_collect().await
    }

    async fn roles(&self) -> RequestResult<Vec<StoredRole>> {
        let roles = self.role_names().await?.into_iter().map(|name| async move {
            let found = self.send_request("RoleGet", self.client.auth_client().role_get(name.clone())).await?.0.perm;
            let permissions = found.into_iter().map(|one| StoredPermission {
                permission_type: one.perm_type,
                key: one.key,
                range_end: one.range_end,
            });
            Ok(StoredRole { name: name.into_bytes(), permissions: permissions.collect() })
        });
        stream::iter(roles).buffered(MAX_PARALLEL_REQUESTS).try_collect().await
    }
}

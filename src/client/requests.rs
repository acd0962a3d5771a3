//! Sends requests to one etcd member. The command timeout limits each request.

use etcd_client::{AlarmAction, AlarmType, Client, GetOptions, KvClient, SnapshotStreaming, WatchStream};
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::time::timeout;

use super::access::ClusterAccess;
use super::connect::{Connection, try_endpoints_in_order};
use super::failure::{FailureKind, RequestFailure, RequestResult};
use crate::error::Result;
use crate::facts::{Alarm, HashKv, Member, MemberList, MemberStatus, ResponseHeaderWithoutRevision};
use crate::hex::hex_id;
use crate::schema::{StoredPermission, StoredRole, StoredUser};

/// Maximum number of times that the client gets a new auth token before a request fails. A request only needs several
/// tokens if users or roles change all the time.
const MAX_NEW_TOKENS: u32 = 5;

/// Maximum number of parallel requests for leases, users and roles. Each lease, user and role needs its own request.
pub(super) const MAX_PARALLEL_REQUESTS: usize = 16;

/// Members, alarms, leases, users, roles and versions of a running cluster or of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterMetadata {
    /// Members of the cluster.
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
pub(super) trait MayContainClusterId {
    /// Returns the id of the cluster that sent the answer, or `None` if the answer does not contain this id.
    fn cluster_id(&self) -> Option<u64> {
        None
    }
}

macro_rules! implement_cluster_id_from_header {
    ($($answer:ident)*) => {
        $(impl MayContainClusterId for etcd_client::$answer {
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

impl MayContainClusterId for Client {}
impl MayContainClusterId for () {}
impl MayContainClusterId for Option<i64> {}
impl MayContainClusterId for WatchStream {}

/// Returns the member list of a cluster from the first endpoint that answers without an error.
///
/// # Errors
/// `Denied` if an endpoint denied access and no endpoint answered, else `Unavailable`. The error contains the reason of
/// every endpoint.
pub async fn member_list(access: &ClusterAccess) -> Result<MemberList> {
    let request = |connection: Connection| async move { connection.local_member_list().await };
    Ok(try_endpoints_in_order(access, request).await?.1)
}

impl Connection {
    /// Waits for the answer to a request, but not longer than the command timeout.
    ///
    /// If this connection has an `expected_cluster_id`, an answer of a different cluster is a failure.
    pub(super) async fn send_request<T: MayContainClusterId>(
        &self,
        request_name: &str,
        request: impl Future<Output = std::result::Result<T, etcd_client::Error>>,
    ) -> RequestResult<T> {
        let Ok(outcome) = timeout(self.command_timeout, request).await else {
            return Err(RequestFailure::from_request_timeout(request_name, self.command_timeout));
        };
        let answer = self.convert_result_and_mark_answered(outcome)?;
        match (self.expected_cluster_id, answer.cluster_id()) {
            (Some(expected), Some(found)) if expected != found => {
                let (expected, found) = (hex_id(expected), hex_id(found));
                let message = format!(
                    "cluster {found} executed the request {request_name} instead of cluster {expected}: a load \
                     balancer seems to forward requests to several clusters; give the address of a member (--endpoints)"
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
    pub(super) async fn send_kv_request<T: MayContainClusterId, R>(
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
                Err(failure) if failure.is_auth_revision_outdated() && tokens < MAX_NEW_TOKENS => {
                    tokens += 1;
                    // A client that uses a certificate instead of a password has no auth token. In this case
                    // `refresh_token` sends nothing, and only the request is sent again.
                    Box::pin(self.send_request("Authenticate", self.client.refresh_token())).await?;
                }
                answer => return answer,
            }
        }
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
            header: ResponseHeaderWithoutRevision {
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
    pub async fn check_health_by_reading_key(&self, linearizable: bool) -> RequestResult<()> {
        let (request_name, options) = if linearizable {
            ("a linearizable read", GetOptions::new().with_keys_only())
        } else {
            ("a serializable read", GetOptions::new().with_keys_only().with_serializable())
        };
        let get = |mut client: KvClient| {
            let options = options.clone();
            async move { client.get("health", Some(options)).await }
        };
        match self.send_kv_request(request_name, get).await {
            Err(failure) if failure.kind != FailureKind::PermissionDenied => Err(failure),
            _ => Ok(()),
        }
    }

    /// Sends `Maintenance.HashKV`, which returns a hash of all keys at `positive_revision`.
    pub async fn hash_kv(&self, positive_revision: i64) -> RequestResult<HashKv> {
        let answer = self.send_request("HashKV", self.client.maintenance_client().hash_kv(positive_revision)).await?.0;
        Ok(HashKv { hash: answer.hash, revision: positive_revision, compact_revision: answer.compact_revision })
    }

    /// Opens the `Maintenance.Snapshot` stream. This function has no time limit, so the caller must set one.
    pub(super) async fn request_snapshot_without_timeout(&self) -> RequestResult<SnapshotStreaming> {
        self.convert_result_and_mark_answered(self.client.maintenance_client().snapshot().await)
    }

    /// Reads the members, alarms, leases, users, roles and storage version of the cluster.
    pub(super) async fn read_cluster_metadata(&self) -> RequestResult<ClusterMetadata> {
        Ok(ClusterMetadata {
            members: self.local_member_list().await?.members,
            alarms: self.alarms().await?,
            leases: self.fetch_lease_ids_and_granted_ttls().await?,
            users: self.fetch_users_with_roles().await?,
            roles: self.fetch_roles_with_permissions().await?,
            storage_version: Some(self.status().await?.storage_version).filter(|version| !version.is_empty()),
            ..ClusterMetadata::default()
        })
    }

    async fn fetch_lease_ids_and_granted_ttls(&self) -> RequestResult<Vec<(i64, i64)>> {
        let listed = self.send_request("LeaseLeases", self.client.lease_client().leases()).await?.0.leases;
        let granted = listed.into_iter().map(|lease| async move {
            let answer =
                self.send_request("LeaseTimeToLive", self.client.lease_client().time_to_live(lease.id, None)).await?.0;
            // etcd returns a time to live of -1 for a lease that has expired after the list of leases was read.
            Ok((answer.ttl >= 0).then_some((lease.id, answer.granted_ttl)))
        });
        let mut leases: Vec<_> = stream::iter(granted)
            .buffered(MAX_PARALLEL_REQUESTS)
            .try_filter_map(async |one| Ok(one))
            .try_collect()
            .await?;
        leases.sort_unstable();
        Ok(leases)
    }

    async fn fetch_users_with_roles(&self) -> RequestResult<Vec<StoredUser>> {
        let names = self.send_request("UserList", self.client.auth_client().user_list()).await?.0.users;
        let users = names.into_iter().map(|name| async move {
            let roles = self.send_request("UserGet", self.client.auth_client().user_get(name.clone())).await?.0.roles;
            Ok(StoredUser { name: name.into_bytes(), roles, ..StoredUser::default() })
        });
        stream::iter(users).buffered(MAX_PARALLEL_REQUESTS).try_collect().await
    }

    async fn fetch_roles_with_permissions(&self) -> RequestResult<Vec<StoredRole>> {
        let names = self.send_request("RoleList", self.client.auth_client().role_list()).await?.0.roles;
        let roles = names.into_iter().map(|name| async move {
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

//! Converts the members, alarms, leases, users and roles of a cluster to Python dictionaries.
//!
//! The fields of each structure have the names of the fields of a Python class in `dcos_etcd.models`.

use pyo3::IntoPyObject;

use super::report::AsDictOrList;
use crate::client::ClusterMetadata;
use crate::error::Result;
use crate::facts::{Alarm, Member};
use crate::history::{LeaseWithKeys, SnapshotReader};
use crate::schema::{StoredRole, StoredUser};

/// A lease, which becomes a Python dictionary with the fields of the class `Lease`.
#[derive(IntoPyObject)]
pub(super) struct LeaseDict {
    id: i64,
    ttl: i64,
    remaining_ttl: i64,
    keys: Vec<Vec<u8>>,
}

#[derive(IntoPyObject)]
struct UserDict {
    name: String,
    roles: Vec<String>,
    no_password: bool,
}

#[derive(IntoPyObject)]
struct PermissionDict {
    kind: &'static str,
    key: Vec<u8>,
    range_end: Vec<u8>,
}

#[derive(IntoPyObject)]
struct RoleDict {
    name: String,
    permissions: Vec<PermissionDict>,
}

/// Members, alarms, leases, users and roles of a cluster, which become a Python dictionary. They come from a snapshot
/// or from a running cluster.
#[derive(IntoPyObject)]
pub(super) struct ClusterMetadataDict {
    members: AsDictOrList<Vec<Member>>,
    alarms: AsDictOrList<Vec<Alarm>>,
    pub(super) leases: Vec<LeaseDict>,
    users: Vec<UserDict>,
    roles: Vec<RoleDict>,
    storage_version: Option<String>,
    /// Cluster version. `None` for a running cluster, which does not report it.
    cluster_version: Option<String>,
    /// True if authentication is enabled. `None` for a running cluster, because etcd does not return this setting.
    auth_enabled: Option<bool>,
}

impl From<LeaseWithKeys> for LeaseDict {
    fn from(LeaseWithKeys { lease, keys }: LeaseWithKeys) -> Self {
        Self { id: lease.id, ttl: lease.ttl, remaining_ttl: lease.remaining_ttl, keys }
    }
}

impl From<StoredUser> for UserDict {
    fn from(user: StoredUser) -> Self {
        let no_password = user.options.is_some_and(|options| options.no_password);
        Self { name: String::from_utf8_lossy(&user.name).into_owned(), roles: user.roles, no_password }
    }
}

impl From<StoredRole> for RoleDict {
    fn from(role: StoredRole) -> Self {
        let permissions = role.permissions.into_iter().map(|permission| PermissionDict {
            kind: permission.permission_type_name(),
            key: permission.key,
            range_end: permission.range_end,
        });
        Self { name: String::from_utf8_lossy(&role.name).into_owned(), permissions: permissions.collect() }
    }
}

impl LeaseDict {
    /// Creates a lease with only its id and granted time to live. The keys and the remaining time are left out, because
    /// they differ between a snapshot and a running cluster.
    pub(super) fn lease_without_keys(lease_id: i64, ttl: i64) -> Self {
        Self { id: lease_id, ttl, remaining_ttl: 0, keys: Vec::new() }
    }
}

impl ClusterMetadataDict {
    /// Reads the members, alarms, users and roles from a snapshot. The leases are missing, because finding their keys
    /// takes long.
    pub(super) fn from_snapshot_without_leases(store: &SnapshotReader) -> Result<Self> {
        let members = store.members()?.into_iter().map(|member| Member {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
        });
        let alarms = store
            .alarms()?
            .into_iter()
            .map(|alarm| Alarm { member_id: alarm.member_id, name: alarm.alarm_type_name().to_owned() });
        Ok(Self {
            members: AsDictOrList(members.collect()),
            alarms: AsDictOrList(alarms.collect()),
            leases: Vec::new(),
            users: store.users()?.into_iter().map(UserDict::from).collect(),
            roles: store.roles()?.into_iter().map(RoleDict::from).collect(),
            storage_version: store.meta().storage_version.clone(),
            cluster_version: store.cluster_version()?,
            auth_enabled: Some(store.is_auth_enabled()?),
        })
    }

    /// Converts the members, alarms, leases, users and roles of a running cluster. A running cluster does not report
    /// which users have no password.
    pub(super) fn from_cluster(metadata: ClusterMetadata) -> Self {
        Self {
            members: AsDictOrList(metadata.members),
            alarms: AsDictOrList(metadata.alarms),
            leases: metadata.leases.into_iter().map(|(id, ttl)| LeaseDict::lease_without_keys(id, ttl)).collect(),
            users: metadata.users.into_iter().map(UserDict::from).collect(),
            roles: metadata.roles.into_iter().map(RoleDict::from).collect(),
            storage_version: metadata.storage_version,
            cluster_version: None,
            auth_enabled: None,
        }
    }
}

//! Asks one member whether it serves clients, with two cheap requests.

use etcd_client::GetOptions;
use serde::Serialize;

use super::access::ClusterAccess;
use super::connect::{Connection, EndpointConnector};
use super::failure::{FailureKind, RequestFailure};
use crate::base::error::Result;
use crate::base::hex::hex_id;

/// The state of one member. Ids are in hexadecimal, and values that the member has not returned are `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct MemberProbe {
    /// True if the member has answered a request, possibly with an error.
    pub answers: bool,
    /// Id of the cluster.
    pub cluster_id: Option<String>,
    /// Id of the member.
    pub member_id: Option<String>,
    /// Id of the leader; also `None` if there is no leader.
    pub leader: Option<String>,
    /// Newest revision of the member.
    pub revision: Option<i64>,
    /// Raft index of the last entry that the member has applied.
    pub applied_index: Option<u64>,
    /// Version of etcd.
    pub version: Option<String>,
    /// True if the member is a learner. A learner refuses the read that shows a quorum.
    pub is_learner: bool,
    /// True if a majority of the members has confirmed a linearizable read.
    pub has_quorum: bool,
    /// True if a certificate, the user or a missing permission made a request fail.
    pub denied: bool,
    /// Reason of the first request that failed.
    pub error: Option<String>,
}

/// Returns the state of the member at the first endpoint.
///
/// # Errors
/// The errors of [`EndpointConnector::new`]. A member that is down or denies access is not an error.
pub async fn probe_member(access: &ClusterAccess) -> Result<MemberProbe> {
    let probe = Box::pin(probe_once(access)).await?;
    // With TLS, an etcd that ends during the handshake looks like one that rejects the certificate, but only once.
    if probe.denied && !probe.answers { Box::pin(probe_once(access)).await } else { Ok(probe) }
}

async fn probe_once(access: &ClusterAccess) -> Result<MemberProbe> {
    let mut probe = MemberProbe::default();
    let connector = EndpointConnector::new(access)?;
    let endpoint = connector.first_endpoint()?;
    let mut connected = connector.connect(endpoint).await;
    if let Err(failure) = &connected
        && failure.is_denied()
        && access.user.is_some()
    {
        // A quorum also shows without a user.
        probe.add_failure(failure);
        connected = EndpointConnector::new(&ClusterAccess { user: None, ..access.clone() })?.connect(endpoint).await;
    }
    match connected {
        Ok(connection) => Box::pin(probe.ask(&connection)).await,
        Err(failure) => probe.add_failure(&failure),
    }
    Ok(probe)
}

impl MemberProbe {
    pub(super) async fn ask(&mut self, connection: &Connection) {
        let status = connection.status().await;
        self.answers = status.as_ref().err().is_none_or(|failure| failure.is_after_login() || is_refusal(failure));
        if let Ok(status) = &status {
            self.set_header(status.cluster_id, status.member_id, status.revision);
            self.leader = (status.leader != 0).then(|| hex_id(status.leader));
            self.version = Some(status.version.clone());
            self.is_learner = status.is_learner;
            self.applied_index = Some(status.raft_applied_index);
        }
        if let Some(reason) = connection.login_failure() {
            self.error = Some(reason.to_string());
            return;
        }
        match &status {
            // Without a leader, the read would wait for the whole timeout.
            Ok(_) if self.leader.is_none() => {
                self.error.get_or_insert_with(|| "the member has no leader".to_owned());
            }
            Ok(_) => self.read(connection).await,
            Err(failure) => {
                self.add_failure(failure);
                if self.answers {
                    self.read(connection).await;
                }
            }
        }
    }

    async fn read(&mut self, connection: &Connection) {
        match connection.range("a linearizable read", b"health", GetOptions::new().with_count_only()).await {
            Ok(answer) => {
                let header = answer.0.header.unwrap_or_default();
                self.set_header(header.cluster_id, header.member_id, header.revision);
                self.has_quorum = true;
            }
            Err(failure) => {
                // etcd checks permissions only after the majority has confirmed the read.
                self.has_quorum = is_refusal(&failure);
                self.add_failure(&failure);
            }
        }
    }

    fn set_header(&mut self, cluster_id: u64, member_id: u64, revision: i64) {
        self.cluster_id = Some(hex_id(cluster_id));
        self.member_id = Some(hex_id(member_id));
        self.revision = Some(revision);
    }

    fn add_failure(&mut self, failure: &RequestFailure) {
        self.denied |= failure.is_denied();
        self.error.get_or_insert_with(|| failure.to_string());
    }
}

/// Returns true if etcd has received a request, and refused it for a missing user or permission.
fn is_refusal(failure: &RequestFailure) -> bool {
    failure.kind == FailureKind::PermissionDenied || failure.is_user_missing()
}

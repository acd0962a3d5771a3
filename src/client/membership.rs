//! Changes the members of a cluster.

use etcd_client::MemberAddOptions;

use super::access::ClusterAccess;
use super::connect::{Connection, EndpointConnector};
use super::failure::RequestResult;
use crate::base::error::Result;

/// A change of the members. etcd can still carry it out after a timeout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Removes the member with this id.
    Remove(u64),
    /// Adds a learner with these peer URLs.
    AddLearner(Vec<String>),
    /// Gives the learner with this id a vote.
    Promote(u64),
}

/// Sends a change to the first endpoint. It is not repeated at another one.
pub async fn change_members(access: &ClusterAccess, change: MemberChange) -> Result<()> {
    let connector = EndpointConnector::new(access)?;
    let endpoint = connector.first_endpoint()?;
    let request = async { send(&connector.connect(endpoint).await?, change).await };
    Box::pin(request).await.map_err(|failure| failure.into_error(endpoint))
}

async fn send(connection: &Connection, change: MemberChange) -> RequestResult<()> {
    let mut client = connection.client.cluster_client();
    let request = async {
        match change {
            MemberChange::Remove(id) => client.member_remove(id).await.map(drop),
            MemberChange::AddLearner(urls) => {
                client.member_add(urls, Some(MemberAddOptions::new().with_is_learner())).await.map(drop)
            }
            MemberChange::Promote(id) => client.member_promote(id).await.map(drop),
        }
    };
    connection.send_request("a change of the members", request).await
}

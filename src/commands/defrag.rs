//! Finds out which changes a compaction can drop without a gap in a recording.

use super::backup::history::observe;
use crate::base::error::Result;
use crate::base::hex::hex_id;
use crate::client::{ClusterAccess, EndpointConnector};
use crate::repository::Repository;
use crate::repository::history::Lineage;

/// Returns [`Lineage::last_saved`] for the cluster of the first endpoint.
pub async fn saved_revision(access: &ClusterAccess, repository: &Repository) -> Result<Option<i64>> {
    let connector = EndpointConnector::new(access)?;
    let endpoint = connector.first_endpoint()?;
    let status = async { connector.connect(endpoint).await?.status().await };
    let status = Box::pin(status).await.map_err(|failure| failure.into_error(endpoint))?;
    let lineage = Lineage::read(repository, &hex_id(status.cluster_id), Some(status.revision), None)?;
    // An auth token can expire while the repository is read, so this is a new connection.
    let live = async { observe(&connector.connect(endpoint).await?, &lineage).await };
    let live = Box::pin(live).await.map_err(|failure| failure.into_error(endpoint))?;
    Ok(lineage.last_saved(&live))
}

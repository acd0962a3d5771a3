//! Keeps `copy` out of the repository of another cluster. Its job would fail, and a restore there could take the wrong keys.

use super::stock::Stock;
use crate::base::error::{Error, Result};
use crate::base::option::ALLOW_OTHER_CLUSTER;
use crate::repository::timeline::COMPARED_BACKUPS;
use crate::repository::{ClusterIdentity, StoredManifest};

/// Applies the test that `backup` has, unless both repositories have a backup in common.
///
/// # Errors
/// [`Error::InvalidArgument`] if the target has the backups of another cluster.
pub fn refuse_other_cluster(source: &Stock, target: &Stock) -> Result<()> {
    if !target.has_backup() || source.shares_backup(target) {
        return Ok(());
    }
    let (theirs, own) = (read_last_manifest(source)?, read_last_manifest(target)?);
    let is_admitted = theirs.as_ref().is_some_and(|theirs| {
        // The job that wrote a manifest has compared the keys, or was allowed to take over.
        let is_related = own.as_ref().is_some_and(|own| follows(theirs, own) || follows(own, theirs));
        let cluster = ClusterIdentity { cluster_id: theirs.cluster_id.clone(), members: theirs.members.clone() };
        is_related || target.repository.admission(false).check_cluster(&cluster, || false).is_ok()
    });
    if is_admitted {
        return Ok(());
    }
    let [theirs, own] = [theirs, own].map(|last| last.map_or("unknown".to_owned(), |manifest| manifest.cluster_id));
    Err(Error::invalid_argument(format!(
        "{} belongs to another cluster ({own}) than {} ({theirs}), so nothing was copied. Give each cluster its own copy. If \
         one cluster has replaced the other, as after a rebuild on new hosts, run this command once with \
         {ALLOW_OTHER_CLUSTER}",
        target.repository.location(),
        source.repository.location()
    )))
}

fn follows(later: &StoredManifest, earlier: &StoredManifest) -> bool {
    later.continuity.as_ref().is_some_and(|continuity| continuity.has_turn(&earlier.cluster_id))
}

fn read_last_manifest(stock: &Stock) -> Result<Option<StoredManifest>> {
    for backup in stock.catalog().backups.iter().rev().take(COMPARED_BACKUPS) {
        if let Some(Ok(manifest)) = stock.repository.read_manifest(&backup.name)? {
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

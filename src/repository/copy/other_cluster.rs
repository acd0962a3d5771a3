//! Keeps `copy` out of the repository of another cluster. Its job would fail, and a restore there could take the wrong keys.

use super::stock::Stock;
use crate::base::error::{Error, Result};
use crate::base::option::ALLOW_OTHER_CLUSTER;
use crate::repository::timeline::COMPARED_BACKUPS;
use crate::repository::{ClusterIdentity, StoredManifest};

/// Applies the test that `backup` has, unless one repository has the last backup of the other.
///
/// # Errors
/// [`Error::InvalidArgument`] if the target has the backups of another cluster.
pub fn refuse_other_cluster(source: &Stock, target: &Stock) -> Result<()> {
    if !target.has_backup() || source.has_last_of(target) || target.has_last_of(source) {
        return Ok(());
    }
    let (theirs, own) = (LastCluster::read(source)?, LastCluster::read(target)?);
    let is_admitted = theirs.as_ref().is_some_and(|theirs| {
        let is_related = own.as_ref().is_some_and(|own| theirs.follows(own) || own.follows(theirs));
        let StoredManifest { cluster_id, members, .. } = &theirs.manifest;
        let cluster = ClusterIdentity { cluster_id: cluster_id.clone(), members: members.clone() };
        is_related || target.repository.admission(false).check_cluster(&cluster, || false).is_ok()
    });
    if is_admitted {
        return Ok(());
    }
    let [theirs, own] = [theirs, own].map(|last| last.map_or("unknown".to_owned(), |it| it.manifest.cluster_id));
    Err(Error::invalid_argument(format!(
        "{} belongs to another cluster ({own}) than {} ({theirs}), so nothing was copied. Give each cluster its own copy. If \
         one cluster has replaced the other, as after a rebuild on new hosts, run this command once with \
         {ALLOW_OTHER_CLUSTER}",
        target.repository.location(),
        source.repository.location()
    )))
}

/// The cluster that has written the last backups of a repository.
struct LastCluster {
    /// That of its last backup.
    manifest: StoredManifest,
    /// The times of its first and its last backup, as far as they were read.
    times: (u64, u64),
}

impl LastCluster {
    fn read(stock: &Stock) -> Result<Option<Self>> {
        let mut found: Option<Self> = None;
        for backup in stock.catalog().backups.iter().rev().take(COMPARED_BACKUPS) {
            let Some(Ok(manifest)) = stock.repository.read_manifest(&backup.name)? else { continue };
            match &mut found {
                None => found = Some(Self { manifest, times: (backup.created_at, backup.created_at) }),
                Some(last) if last.manifest.cluster_id == manifest.cluster_id => last.times.0 = backup.created_at,
                Some(_) => break,
            }
        }
        Ok(found)
    }

    /// Returns whether this cluster has taken the place of another. Its job has compared the keys, or was allowed to take
    /// over. So has that of a clone, but the original has then gone on.
    fn follows(&self, earlier: &Self) -> bool {
        let id = &earlier.manifest.cluster_id;
        earlier.times.1 <= self.times.0 && self.manifest.continuity.as_ref().is_some_and(|it| it.has_turn(id))
    }
}

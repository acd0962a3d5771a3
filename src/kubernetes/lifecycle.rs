//! Decides when the deletion of an object began, and whether a controller creates it again.

use super::Decoder;
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::read::SnapshotReader;

/// Maximum number of versions of one object that are searched for the beginning of its deletion.
const MAX_SEARCHED_VERSIONS: usize = 1000;

/// The resources that the controller of each owner creates again, by the group and the kind of the owner.
const DEPENDENTS: [(&str, &str, &[&str]); 9] = [
    ("apps", "Deployment", &["replicasets.apps"]),
    ("apps", "ReplicaSet", &["pods"]),
    ("apps", "DaemonSet", &["pods", "controllerrevisions.apps"]),
    ("apps", "StatefulSet", &["pods", "controllerrevisions.apps"]),
    ("batch", "CronJob", &["jobs.batch"]),
    ("batch", "Job", &["pods"]),
    ("", "ReplicationController", &["pods"]),
    ("", "Node", &["pods"]),
    ("", "Pod", &["persistentvolumeclaims", "resourceclaims.resource.k8s.io"]),
];

/// An item of `metadata.ownerReferences`.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    /// Such as `apps/v1`.
    pub api_version: &'a str,
    /// Such as `StatefulSet`.
    pub kind: &'a str,
    /// The field `controller`.
    pub is_controller: bool,
}

impl Owner<'_> {
    /// Returns whether this owner brings back an object of a resource such as `replicasets.apps`.
    ///
    /// An owner alone is not enough: a StatefulSet can own its claims, and would create empty ones.
    pub fn recreates(self, resource: &str, is_custom: bool) -> bool {
        let owner = (self.api_version.rsplit_once('/').map_or("", |(group, _)| group), self.kind);
        let is_listed =
            || DEPENDENTS.iter().any(|(group, kind, all)| (*group, *kind) == owner && all.contains(&resource));
        if is_custom { owner == ("", "Pod") } else { self.is_controller && is_listed() }
    }
}

/// Returns the last revision up to `revision` at which an object had no `deletionTimestamp`, or `None` if that version
/// is compacted or can't be decoded.
pub fn revision_before_deletion(
    snapshot: &SnapshotReader,
    key: &[u8],
    mut revision: i64,
    decoder: &Decoder,
    progress: &dyn Progress,
) -> Result<Option<i64>> {
    for _ in 0..MAX_SEARCHED_VERSIONS {
        if snapshot.resolve_revision(Some(revision)).is_err() {
            break;
        }
        let Some(entry) = snapshot.get_key(key, Some(revision), progress)? else { break };
        let Ok(object) = decoder.decode(key, &entry.value, entry.mod_revision) else { break };
        if object.metadata("deletionTimestamp").is_none() {
            return Ok(Some(revision));
        }
        revision = entry.mod_revision - 1;
    }
    Ok(None)
}

//! Finds out whether the plan of a `revert` frees addresses that containers have got meanwhile.

use super::{Live, PutBackPlan};
use crate::base::error::Result;
use crate::base::problem::{Problem, ProblemId};
use crate::base::progress::Progress;
use crate::snapshot::calico;
use crate::snapshot::schema::KeyVersion;

impl PutBackPlan {
    /// Returns a warning if a selected block loses an assignment. Reads nothing if the plan changes no block.
    pub(super) async fn warn_about_addresses(&self, progress: &dyn Progress) -> Result<Option<Problem>> {
        let Some(selection) = &self.selection else { return Ok(None) };
        let mut live = Live::new(self, progress);
        for wanted in &selection.keys {
            let key = wanted.key.as_slice();
            if !calico::is_block_key(key)
                || self.changes.binary_search_by(|change| change.key.as_slice().cmp(key)).is_err()
            {
                continue;
            }
            let read = |revision| selection.versions.get(key, revision, progress);
            let mut newer: Option<KeyVersion> = None;
            live.get(&[key], |found| newer = Some(found.clone())).await?;
            // The containers of a deleted block keep their addresses.
            if let (None, Some(deletion)) = (&newer, wanted.deletion) {
                newer = read(deletion - 1)?;
            }
            let Some(newer) = newer else { continue };
            let restored = read(wanted.revision)?.map(|version| version.value);
            // For a value of an unknown format, only a span without an end is likely to include new containers.
            let id = match calico::loses_assignments(&newer.value, restored.as_deref()) {
                Some(true) => ProblemId::AddressesFreed,
                None if selection.is_moving => ProblemId::CalicoRollback,
                _ => continue,
            };
            return Ok(Some(Problem::new(id, calico::ROLLBACK_WARNING)));
        }
        Ok(None)
    }
}

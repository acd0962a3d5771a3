//! Lists which key has which lease, from a database or from its outline.

use std::ops::ControlFlow;

use bbolt::ReadAt;

use super::VerifiedSnapshot;
use super::digest::ValueFacts;
use crate::base::error::{Result, read_error};
use crate::snapshot::file::hash_key;
use crate::snapshot::schema::{RevisionKey, open_key_space};

/// A put of a key with a lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeasedPut<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) lease: i64,
    /// The CRC-32C of the value, if the key can be a lock.
    pub(crate) lock_crc: Option<u32>,
}

impl<R: ReadAt> VerifiedSnapshot<R> {
    /// Calls `visit` for each put and deletion up to `revision`, with the hash of its key. An outline must come from
    /// [`StreamCheck::with_leased_keys`](super::StreamCheck::with_leased_keys).
    pub(crate) fn visit_leases(&self, revision: i64, visit: &mut dyn FnMut(u64, Option<LeasedPut<'_>>)) -> Result<()> {
        let visited = open_key_space(self.database()).and_then(|found| {
            self.database().for_each_entry(&found.key_bucket, &mut |entry| {
                let Some(at) = RevisionKey::parse(entry.key).ok().filter(|at| at.revision.main <= revision) else {
                    return ControlFlow::Break(());
                };
                let facts = ValueFacts::read(at, &entry, hash_key).unwrap_or_default();
                let put = LeasedPut { key: facts.leased_key, lease: facts.lease, lock_crc: facts.lock_crc };
                visit(facts.key_hash, (facts.lease != 0 && !at.tombstone).then_some(put));
                ControlFlow::Continue(())
            })
        });
        visited.map_err(|error| read_error(error, self.path()))
    }
}

//! Computes the hash of the key space at a revision, as etcd's `HashKV` request does.

use std::ops::ControlFlow;

use bbolt::Defect;

use super::index::{EntrySet, KeyRange};
use super::store::{EntryReadProgress, SnapshotReader};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::base::version::EtcdVersion;
use crate::snapshot::schema::{RevisionKey, buckets};
use crate::snapshot::verify::{StoredKeys, combine_crcs};

/// Variant of etcd's `HashKV` hash. The versions of etcd treat the last compacted revision differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HashKvVariant {
    /// A tombstone at the last compacted revision is not hashed. etcd does this since 3.4.34, 3.5.16 and 3.6.0, because
    /// its compaction keeps this tombstone in the file.
    #[default]
    SkipsTombstone,
    /// A tombstone at the last compacted revision is hashed if it is in the file. etcd did this before 3.4.34 and
    /// 3.5.16.
    HashesTombstone,
    /// The hash is the same as for [`HashKvVariant::HashesTombstone`], but a request for the last compacted revision
    /// fails. etcd did this before 3.4.27 and 3.5.10 (`HashByRev` in `kvstore.go`).
    RefusesCompactedRevision,
}

impl HashKvVariant {
    /// Returns the variant of the hash that this version of etcd computes.
    pub fn for_version(version: EtcdVersion) -> Self {
        let EtcdVersion { major, minor, patch } = version;
        let (first_allowed, first_skipping) = match (major, minor) {
            (3, 4) => (27, 34),
            (3, 5) => (10, 16),
            older if older < (3, 4) => return Self::RefusesCompactedRevision,
            _ => return Self::SkipsTombstone,
        };
        match patch {
            patch if patch < first_allowed => Self::RefusesCompactedRevision,
            patch if patch < first_skipping => Self::HashesTombstone,
            _ => Self::SkipsTombstone,
        }
    }
}

/// Hash of the key space of a snapshot at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct KeySpaceHash {
    /// CRC-32C of all keys and values. Two members with the same data have the same hash if the revision and the last
    /// compacted revision are the same.
    pub hash: u32,
    /// Revision up to which the keys were hashed.
    pub revision: i64,
    /// Revision of the last compaction, or -1 if there was none, as in etcd.
    pub compact_revision: i64,
}

impl SnapshotReader {
    /// Computes the hash of the key space at `revision`, as etcd does.
    ///
    /// The hash is a CRC-32C. Its input is the bucket name, and the key and value of every entry up to `revision`.
    /// Entries that were compacted are left out, unless they are live at `revision` (`unsafeHashByRev` in etcd's
    /// `mvcc/hash.go`).
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::resolve_revision`], and after a compaction those of
    /// [`SnapshotReader::ensure_index`]. [`Error::Compacted`] also for the compacted revision itself, with
    /// [`HashKvVariant::RefusesCompactedRevision`].
    pub fn hash_kv(
        &self,
        revision: Option<i64>,
        variant: HashKvVariant,
        progress: &dyn Progress,
    ) -> Result<KeySpaceHash> {
        let (asked, revision) = (revision, self.resolve_revision(revision)?);
        let compacted = self.compact_revision();
        if let (HashKvVariant::RefusesCompactedRevision, Some(compact_revision)) = (variant, compacted)
            && asked == compacted
        {
            return Err(Error::Compacted { revision, compact_revision });
        }
        let compact_revision = compacted.unwrap_or(-1);
        let hash = self.hash_selected(revision, revision, progress, |at, is_live| {
            let main = at.revision.main;
            // If no key is live, etcd hashes all entries, including the compacted ones.
            let is_compacted = main <= compact_revision && is_live == Some(false);
            let is_skipped_tombstone =
                variant == HashKvVariant::SkipsTombstone && at.tombstone && main == compact_revision;
            !is_compacted && !is_skipped_tombstone
        })?;
        Ok(KeySpaceHash { hash, revision, compact_revision })
    }

    /// Returns the hash and the number of the keys. They are read, unless a check of the pages has found them.
    ///
    /// # Errors
    /// Those of [`SnapshotReader::ensure_index`].
    pub fn stored_keys(&self, progress: &dyn Progress) -> Result<StoredKeys> {
        if let Some(known) = self.stored_keys.get() {
            return self.check_unchanged().map(|()| *known);
        }
        let compacted = self.compact_revision().unwrap_or_default();
        let is_kept = |at: RevisionKey, is_live| at.revision.main > compacted || is_live == Some(true);
        let hash = self.hash_selected(self.current_revision(), compacted, progress, is_kept)?;
        let count = self.count_keys(&KeyRange::with_prefix(b""), None, progress)?;
        Ok(*self.stored_keys.get_or_init(|| StoredKeys { hash, count }))
    }

    /// Hashes the entries up to `revision` that `select` chooses. It is told whether an entry is live at `live_at`, or
    /// `None` if no entry is, or if there was no compaction.
    fn hash_selected(
        &self,
        revision: i64,
        live_at: i64,
        progress: &dyn Progress,
        select: impl Fn(RevisionKey, Option<bool>) -> bool,
    ) -> Result<u32> {
        let compacted = self.compact_revision();
        // Which entries count is known only after the last one. Their CRCs save a second read of the database.
        let lacks_index = compacted.is_some() && self.built_index().is_none();
        let crcs = lacks_index.then(|| self.index_with_crcs(progress)).transpose()?;
        let index = compacted.map(|_| self.ensure_index(progress)).transpose()?;
        let live =
            index.as_ref().map(|index| index.live_entries(live_at, &KeyRange::full())).filter(EntrySet::has_entries);
        let is_hashed = |entry: u64, at: RevisionKey| {
            at.revision.main <= revision && select(at, live.as_ref().map(|live| live.contains(entry)))
        };
        let Some((index, crcs)) = index.zip(crcs) else { return self.hash_entries(revision, &is_hashed, progress) };
        Ok((0..)
            .zip(index.revision_keys().zip(crcs))
            .filter(|(entry, (at, _))| is_hashed(*entry, *at))
            .fold(crc32c::crc32c(buckets::KEY), |hash, (_, (_, (crc, len)))| combine_crcs(hash, crc, len as usize)))
    }

    /// Reads the entries up to `revision`, and hashes those that `is_hashed` selects by their number and revision.
    fn hash_entries(
        &self,
        revision: i64,
        is_hashed: &dyn Fn(u64, RevisionKey) -> bool,
        progress: &dyn Progress,
    ) -> Result<u32> {
        let mut hash = crc32c::crc32c(buckets::KEY);
        let mut read_progress = EntryReadProgress::new(self, progress);
        let mut entry = 0;
        self.visit_entries(self.key_bucket(), &mut |element| {
            read_progress.advance(&element)?;
            let at = RevisionKey::parse(element.key)
                .map_err(|message| self.entry_error(&element, Defect::new("revision-malformed", message)))?;
            if at.revision.main > revision {
                return Ok(ControlFlow::Break(()));
            }
            if is_hashed(entry, at) {
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, element.key), element.value);
            }
            entry += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_the_rule_by_version() {
        for (release, variant) in [
            ("3.3.27", HashKvVariant::RefusesCompactedRevision),
            ("3.4.26", HashKvVariant::RefusesCompactedRevision),
            ("3.4.27", HashKvVariant::HashesTombstone),
            ("3.4.34", HashKvVariant::SkipsTombstone),
            ("3.5.9", HashKvVariant::RefusesCompactedRevision),
            ("3.5.10", HashKvVariant::HashesTombstone),
            ("3.5.16", HashKvVariant::SkipsTombstone),
            ("3.6.0", HashKvVariant::SkipsTombstone),
        ] {
            assert_eq!(EtcdVersion::parse(release).map(HashKvVariant::for_version), Some(variant), "{release}");
        }
    }
}

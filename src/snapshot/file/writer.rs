//! Writes a snapshot archive while the snapshot is received from etcd.

use std::io::{self, Write};

use super::codec::Codec;
use super::encoder::BlockEncoder;
use super::included::Included;
use super::key_revisions::{KeyRevisionCollector, RECORD_LEN};
use super::layout::{INCLUDED_ENTRY, KEY_REVISIONS_ENTRY, MANIFEST_ENTRY, SNAPSHOT_ENTRY, TAR_BLOCK, TAR_BLOCK_U64};
use super::manifest::{self, BlockTable, Manifest};
use super::pool::CompressionPool;
use super::tar_header;

/// Writes one snapshot archive to `W`. Other threads compress the data.
///
/// After an error the archive is incomplete and must be deleted. All later writes return an error.
pub struct ArchiveWriter<W: Write> {
    encoder: BlockEncoder<W>,
    /// Number of bytes of the snapshot that were not written to the archive yet.
    remaining_len: u64,
    snapshot_len: u64,
    /// Length of the key revision table in bytes, or 0 if the table was not written.
    key_revision_table_bytes: u64,
    mtime: u64,
}

impl<W: Write> ArchiveWriter<W> {
    /// Starts an archive for a snapshot of `snapshot_len` bytes, including the SHA-256 at the end of the snapshot.
    /// `mtime` is the modification time of the tar entries as Unix time in seconds.
    pub fn new(out: W, codec: Codec, snapshot_len: u64, mtime: u64) -> io::Result<Self> {
        Self::new_with_pool(out, codec, CompressionPool::new(codec)?, snapshot_len, mtime)
    }

    pub(super) fn new_with_pool(
        out: W,
        codec: Codec,
        pool: CompressionPool,
        snapshot_len: u64,
        mtime: u64,
    ) -> io::Result<Self> {
        let mut encoder = BlockEncoder::new(out, codec, pool, snapshot_len)?;
        encoder.append(&tar_header::render_header(SNAPSHOT_ENTRY, snapshot_len, mtime)?)?;
        encoder.end_block()?;
        Ok(Self { encoder, remaining_len: snapshot_len, snapshot_len, key_revision_table_bytes: 0, mtime })
    }

    /// Continues an archive whose blocks `out` has already, so that only [`Self::finish`] is left.
    pub(super) fn resume(out: W, codec: Codec, table: BlockTable) -> io::Result<Self> {
        let (snapshot_len, key_revision_table_bytes) = (table.snapshot_size, table.key_revisions_size);
        let encoder = BlockEncoder::resume(out, codec, CompressionPool::new(codec)?, table);
        Ok(Self { encoder, remaining_len: 0, snapshot_len, key_revision_table_bytes, mtime: 0 })
    }

    /// Writes the next bytes of the snapshot to the archive.
    ///
    /// # Errors
    /// `InvalidInput` if the snapshot gets longer than announced, and write errors of `W`.
    pub fn write_snapshot(&mut self, next_bytes: &[u8]) -> io::Result<()> {
        let Some(remaining_len) = self.remaining_len.checked_sub(next_bytes.len() as u64) else {
            let message = format!("the snapshot is longer than the announced {} bytes", self.snapshot_len);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        };
        self.remaining_len = remaining_len;
        self.encoder.append(next_bytes)?;
        if remaining_len == 0 && !next_bytes.is_empty() {
            self.pad(self.snapshot_len)?;
        }
        Ok(())
    }

    /// Writes the key revision table, with which a reader finds a key without reading the whole snapshot. Call this
    /// after the whole snapshot was written. Writes nothing if the snapshot has too many keys for the table.
    ///
    /// `keep_all_after_revision` must be the revision of etcd when the backup started. For each key, the table lists
    /// its last revision up to this one, and all its later revisions.
    pub fn write_key_revisions(
        &mut self,
        key_revisions: KeyRevisionCollector,
        keep_all_after_revision: i64,
    ) -> io::Result<()> {
        let records = key_revisions.into_records(keep_all_after_revision);
        if records.is_empty() {
            return Ok(());
        }
        self.key_revision_table_bytes = (records.len() * RECORD_LEN) as u64;
        self.encoder.end_block()?;
        let header = tar_header::render_header(KEY_REVISIONS_ENTRY, self.key_revision_table_bytes, self.mtime)?;
        self.encoder.append(&header)?;
        self.encoder.end_block()?;
        for record in records {
            self.encoder.append(&record.to_bytes())?;
        }
        self.pad(self.key_revision_table_bytes)
    }

    /// Writes the manifest and the end of the archive. Returns the flushed output `W`.
    ///
    /// # Errors
    /// `InvalidInput` if the snapshot is shorter than announced, and write errors of `W`.
    pub fn finish(self, manifest: &Manifest) -> io::Result<W> {
        self.finish_with(manifest, &Included::default())
    }

    /// Does the same as [`Self::finish`], and adds the included files.
    pub fn finish_with(mut self, manifest: &Manifest, included: &Included) -> io::Result<W> {
        if self.remaining_len > 0 {
            let message = format!("{} of the {} snapshot bytes are missing", self.remaining_len, self.snapshot_len);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let table = self.encoder.flush_blocks()?.clone();
        let table = BlockTable { key_revisions_size: self.key_revision_table_bytes, ..table };
        self.encoder.begin_manifest()?;
        let manifest = Manifest { included: included.summary(), ..manifest.clone() };
        let mut entries = vec![(MANIFEST_ENTRY, manifest::render_manifest(&manifest, &table, included)?)];
        if manifest.included.is_some() {
            entries.push((INCLUDED_ENTRY, included.to_tar(self.mtime)?));
        }
        for (name, content) in entries {
            let len = content.len() as u64;
            self.encoder.append(&tar_header::render_header(name, len, self.mtime)?)?;
            self.encoder.append(&content)?;
            self.pad(len)?;
        }
        self.encoder.append(&[0; 2 * TAR_BLOCK])?;
        self.encoder.finish()
    }

    /// Writes the zero bytes after a tar entry of `entry_len` bytes, which fill the entry's last 512-byte block.
    fn pad(&mut self, entry_len: u64) -> io::Result<()> {
        let padding = usize::try_from(entry_len.wrapping_neg() % TAR_BLOCK_U64).unwrap_or_default();
        self.encoder.append([0; TAR_BLOCK].get(..padding).unwrap_or_default())
    }
}

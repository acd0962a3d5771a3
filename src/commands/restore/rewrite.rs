//! Writes a new database that contains only some keys of a snapshot, or an earlier revision.
//!
//! The verified database is read once, in key order. The selected entries go to a [`NewDatabaseWriter`], together with
//! the changes that every restore makes ([`DatabasePatch`]). Memory use is constant, except with `--compact`.
//!
//! - `--revision R`: the bucket `key` is sorted by revision, so the first entries, up to revision R, are the state
//!   at R. R can't be below the revision of a compaction. So if a compaction was in progress, it can continue after the
//!   restore, and removes no key that exists at R.
//! - `--prefix`: all versions of keys without the prefix are dropped. The remaining versions keep their revisions,
//!   because etcd accepts gaps between revisions. If the last revision is dropped, a deletion of the empty key is
//!   written at this revision, so that the current revision stays the same. Clients can't use the empty key. The key
//!   space hash differs from the old cluster, but is the same on all members that are restored with the same options.
//! - `--exclude-prefix`: the same, but the versions of keys with the prefix are dropped.
//! - `--drop-leases`: all leases are dropped. Their keys are kept without a lease.
//! - `--compact`: the new database has no free pages. With a raised revision, no client can read old versions and
//!   deletions, and etcd would remove them at its start without shrinking the file. So they are dropped here.
//!
//! Only keys have revisions. So `--revision` does not change leases, users and roles: they are restored as they are in
//! the snapshot. Only the leases that have ended since are added, see `leased`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Seek, Write};
use std::ops::ControlFlow;
use std::path::Path;

use bbolt::{AppendedEntry, Bucket, Database, DatabasePatch, Defect, EntryRef, FileSource, NewDatabaseWriter, ReadAt};

use crate::base::error::{Error, Result, read_error};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::schema::{KeyValue, MetaBucketContents, Revision, RevisionKey, buckets};
use crate::snapshot::verify::{DatabaseSummary, count_matching};

use super::live_versions::LiveVersions;
use super::options::RewriteOptions;

/// Number of bytes that are read between two progress reports.
const REPORT_EVERY: u64 = 512 << 10;

/// Expected size and checksum of a new database. They are checked when the new database is read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WrittenDatabase {
    /// Size of the new database in bytes.
    size: u64,
    /// Checksum of the entries that were written, in the form of [`DatabaseSummary::hash`].
    hash: u32,
    counts: RewriteCounts,
}

/// Describes the content of a new database, and how many entries of the snapshot were dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RewriteOutcome {
    /// Summary of the content of the new database.
    pub(super) contents: DatabaseSummary,
    /// Size of the new database in bytes.
    pub(super) size: u64,
    /// Numbers of entries that were written, dropped or changed.
    pub(super) counts: RewriteCounts,
    /// Values of `--prefix` that match no live key in the new database.
    pub(super) empty_prefixes: Vec<EmptyPrefix>,
}

impl RewriteOutcome {
    /// Returns the number of live keys in the new database. The empty key that `--bump-revision` writes doesn't count.
    pub(super) fn live_key_count(&self) -> u64 {
        self.contents.client_key_count()
    }
}

/// Counts the entries that were written, dropped or changed. A "version" is one entry of the bucket `key`: a put or a
/// deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RewriteCounts {
    /// Number of versions that were dropped because their revision is higher than `--revision`.
    pub(super) dropped_later: u64,
    /// Number of versions that were dropped because `--prefix` or `--exclude-prefix` excludes their key.
    pub(super) dropped_excluded: u64,
    /// Number of versions that were dropped because of `--compact` with a raised revision.
    pub(super) old_versions_dropped: u64,
    /// Number of versions that were written without their lease (`--drop-leases`).
    pub(super) unleased: u64,
    /// Number of leases that were dropped.
    pub(super) leases_dropped: u64,
    /// Number of written versions of the keys of clients. The entries that only set the revision don't count.
    pub(super) key_versions_written: u64,
    /// Number of all versions that were written.
    versions_written: u64,
    /// Statistics about the written versions, for each value of `--prefix` in order.
    by_prefix: Vec<PrefixCounts>,
    /// Number of versions that each value of `--exclude-prefix` matches, in order.
    pub(super) by_exclusion: Vec<u64>,
}

/// The number of written versions of the keys that begin with one value of `--prefix`, and an example of a live key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PrefixCounts {
    versions: u64,
    /// An example of a live key with the prefix. `None` if no key was found, or if a later version deleted the example.
    /// In the second case, other live keys with the prefix may exist.
    live_key_example: Option<Vec<u8>>,
}

impl PrefixCounts {
    /// Counts a version of `key`. Remembers `key` as the example of a live key if there is none, and forgets the
    /// example if this version deletes it.
    fn add(&mut self, key: &[u8], is_tombstone: bool) {
        self.versions += 1;
        if !is_tombstone {
            self.live_key_example.get_or_insert_with(|| key.to_vec());
        } else if self.live_key_example.as_deref() == Some(key) {
            self.live_key_example = None;
        }
    }
}

/// A value of `--prefix` (not of `--exclude-prefix`) that matches no live key. It may match deleted keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EmptyPrefix {
    pub(super) prefix: Vec<u8>,
    /// Number of old versions and deletions of keys that begin with the prefix. All these keys were already deleted at
    /// the restored revision.
    pub(super) versions: u64,
}

/// The inputs for writing a new database: the verified database, and the changes to its content.
pub(super) struct RewriteInputs<'j, R> {
    /// The verified database of the snapshot, from which the entries are read.
    pub(super) database: &'j Database<R>,
    /// The [`DatabaseSummary::hash`] that was calculated when the snapshot was verified. If the hash is different now,
    /// the file was changed after the verification.
    pub(super) hash: u32,
    /// Path of the snapshot, for error messages.
    pub(super) from: &'j Path,
    /// Options that select the entries for the new database, for example `--prefix`.
    pub(super) rewrite: &'j RewriteOptions,
    /// The restored revision. Entries with a higher revision are dropped.
    pub(super) revision: i64,
    /// True if all restored revisions are marked as compacted.
    pub(super) is_history_compacted: bool,
    /// The leases from which their keys are detached.
    pub(super) missing_leases: &'j BTreeSet<i64>,
    /// Changes that every restore makes to the database, for example the list of new members.
    pub(super) changes: &'j DatabasePatch,
    /// Path of the new database or of its directory, for error messages.
    pub(super) to: &'j Path,
}

/// Writes a new database into `empty_file`, which must be empty.
pub(super) fn write_new_database<R: ReadAt, W: Write + Seek>(
    inputs: &RewriteInputs<'_, R>,
    empty_file: W,
    progress: &dyn Progress,
) -> Result<WrittenDatabase> {
    let RewriteInputs { database, from, rewrite, changes, to, .. } = *inputs;
    let drops_old = rewrite.compact && inputs.is_history_compacted;
    let mut rewriter = DatabaseRewriter {
        inputs,
        only_versions: drops_old.then(|| LiveVersions::read(inputs, progress)).transpose()?,
        progress,
        writer: NewDatabaseWriter::new(empty_file, database.meta().page_size),
        counts: RewriteCounts {
            by_prefix: vec![PrefixCounts::default(); rewrite.prefixes.len()],
            by_exclusion: vec![0; rewrite.exclude_prefixes.len()],
            ..RewriteCounts::default()
        },
        read_hash: 0,
        written_hash: 0,
        last_written_revision: 0,
        bytes_read: 0,
        bytes_reported: 0,
    };
    let total = database.size();
    progress.report_progress(ProgressStage::Write, 0, Some(total))?;
    let buckets = database.buckets().map_err(|error| read_error(error, from))?;
    let mut all: BTreeMap<&[u8], Option<&Bucket>> =
        changes.replace.keys().map(|name| (name.as_slice(), None)).collect();
    all.extend(buckets.iter().map(|bucket| (bucket.name(), Some(bucket))));
    for (name, bucket) in all {
        rewriter.copy_bucket(name, bucket)?;
    }
    if rewriter.read_hash != inputs.hash {
        let message = "the database changed while it was read".to_owned();
        return Err(corrupt_error(from, Defect::new("database-changed", message)));
    }
    progress.report_progress(ProgressStage::Write, total, Some(total))?;
    let (_, meta) = rewriter.writer.finish(database.meta().sequence).map_err(Error::io("writing", to))?;
    let size = meta.high_water_mark.saturating_mul(meta.page_size.into());
    Ok(WrittenDatabase { size, hash: rewriter.written_hash, counts: rewriter.counts })
}

/// Reads the new database after it was written, and returns a description of its content and its defects.
///
/// Missing or wrong entries and free pages are defects. `path_in_errors` is the path of the new database in error
/// messages.
pub(super) fn read_back(
    new_file: &File,
    written: WrittenDatabase,
    options: &RewriteOptions,
    path_in_errors: &Path,
    progress: &dyn Progress,
) -> Result<(RewriteOutcome, Vec<Defect>)> {
    let WrittenDatabase { size, hash, counts } = written;
    let new_file = new_file.try_clone().map_err(Error::io("reading", path_in_errors))?;
    let database = match Database::open(FileSource::new(new_file, size)) {
        Ok(database) => database,
        Err(error) => {
            let defects = error.into_defects().map_err(Error::io("reading", path_in_errors))?;
            return Ok((RewriteOutcome { size, counts, ..RewriteOutcome::default() }, defects));
        }
    };
    let (contents, page_usage, mut defects) =
        DatabaseSummary::read(&database, progress).map_err(|error| error.with_path(path_in_errors))?;
    if page_usage.pages_free != 0 {
        let message = format!("the new database has {} free pages", page_usage.pages_free);
        defects.push(Defect::new("rewrite-free-pages", message));
    }
    if (contents.hash, contents.revisions) != (hash, counts.versions_written) {
        let message = format!(
            "the new database has {} versions with hash {:08x}, but {} versions with hash {hash:08x} were written",
            contents.revisions, contents.hash, counts.versions_written
        );
        defects.push(Defect::new("rewrite-differs", message));
    }
    let empty_prefixes = if defects.is_empty() {
        find_empty_prefixes(&database, options, &counts, path_in_errors, progress)?
    } else {
        Vec::new()
    };
    Ok((RewriteOutcome { contents, size, counts, empty_prefixes }, defects))
}

/// Returns the values of `--prefix` that match no live key in the new database.
fn find_empty_prefixes<R: ReadAt>(
    new_database: &Database<R>,
    options: &RewriteOptions,
    counts: &RewriteCounts,
    path_in_errors: &Path,
    progress: &dyn Progress,
) -> Result<Vec<EmptyPrefix>> {
    let mut empty_prefixes = Vec::new();
    for (prefix, stats) in options.prefixes.iter().zip(&counts.by_prefix) {
        let mut live = stats.live_key_example.is_some();
        if !live && stats.versions > 0 {
            let counted = |key: &[u8]| key.starts_with(prefix);
            live =
                count_matching(new_database, &counted, progress).map_err(|error| error.with_path(path_in_errors))? > 0;
        }
        if !live {
            empty_prefixes.push(EmptyPrefix { prefix: prefix.clone(), versions: stats.versions });
        }
    }
    Ok(empty_prefixes)
}

/// Returns the error for a defect that is found in a snapshot after its verification.
fn corrupt_error(snapshot_path: &Path, defect: Defect) -> Error {
    Error::Corrupt { path: snapshot_path.to_owned(), defects: vec![defect] }
}

struct DatabaseRewriter<'p, R, W> {
    inputs: &'p RewriteInputs<'p, R>,
    /// The versions to write, or `None` if old versions are written too.
    only_versions: Option<LiveVersions>,
    progress: &'p dyn Progress,
    writer: NewDatabaseWriter<W>,
    counts: RewriteCounts,
    /// Checksum of the entries that were read so far, in the form of [`DatabaseSummary::hash`].
    read_hash: u32,
    /// Checksum of the entries that were written so far, in the same form.
    written_hash: u32,
    /// Revision of the last entry that was written to the bucket `key`.
    last_written_revision: i64,
    bytes_read: u64,
    /// Value of `bytes_read` at the last progress report.
    bytes_reported: u64,
}

impl<R: ReadAt, W: Write + Seek> DatabaseRewriter<'_, R, W> {
    /// Writes one bucket of the new database. Its entries come from the old database or from the patch. Old entries
    /// that the options exclude are not written.
    fn copy_bucket(&mut self, bucket_name: &[u8], old_bucket: Option<&Bucket>) -> Result<()> {
        let RewriteInputs { database, from, changes: patch, .. } = *self.inputs;
        self.writer
            .begin_bucket(bucket_name, old_bucket.map_or(0, Bucket::sequence))
            .map_err(Error::io("writing", self.inputs.to))?;
        self.written_hash = crc32c::crc32c_append(self.written_hash, bucket_name);
        let replaced = patch.replace.get(bucket_name);
        if let Some(old_bucket) = old_bucket {
            self.read_hash = crc32c::crc32c_append(self.read_hash, bucket_name);
            let mut failed = None;
            let visit = &mut |element: EntryRef<'_>| {
                self.read_hash =
                    crc32c::crc32c_append(crc32c::crc32c_append(self.read_hash, element.key), element.value);
                let taken = if replaced.is_some() { Ok(()) } else { self.copy_entry(bucket_name, element) };
                match taken.and_then(|()| self.advance(element)) {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(error) => {
                        failed = Some(error);
                        ControlFlow::Break(())
                    }
                }
            };
            database.for_each_entry(old_bucket, visit).map_err(|error| read_error(error, from))?;
            failed.map_or(Ok(()), Err)?;
        }
        for (key, value) in replaced.into_iter().flatten() {
            self.write_entry(key, value)?;
        }
        let is_key = bucket_name == buckets::KEY;
        let append = patch.append.as_ref().filter(|append| append.bucket == bucket_name);
        if is_key && append.is_none() {
            self.pin_revision()?;
        }
        if let Some(AppendedEntry { key, value, .. }) = append {
            self.counts.versions_written += u64::from(is_key);
            self.write_entry(key, value)?;
        }
        Ok(())
    }

    /// Writes an entry of the old database to the new database, unless the options exclude it.
    fn copy_entry(&mut self, bucket_name: &[u8], entry: EntryRef<'_>) -> Result<()> {
        match bucket_name {
            buckets::KEY => self.copy_version(entry),
            buckets::LEASE if self.inputs.rewrite.removals.drop_leases => {
                self.counts.leases_dropped += 1;
                Ok(())
            }
            _ => self.write_entry(entry.key, entry.value),
        }
    }

    fn copy_version(&mut self, entry: EntryRef<'_>) -> Result<()> {
        let RewriteInputs { from, rewrite, revision, .. } = *self.inputs;
        let malformed = |message| {
            let defect = Defect::new("revision-malformed", message).on_page(entry.page).at_offset(entry.offset);
            corrupt_error(from, defect)
        };
        let at = RevisionKey::parse(entry.key).map_err(malformed)?;
        if at.revision.main > revision {
            self.counts.dropped_later += 1;
            return Ok(());
        }
        let kv = KeyValue::parse_message(entry.value).map_err(malformed)?;
        if !rewrite.includes(kv.key) {
            self.counts.dropped_excluded += 1;
            for (prefix, versions) in rewrite.exclude_prefixes.iter().zip(&mut self.counts.by_exclusion) {
                *versions += u64::from(kv.key.starts_with(prefix));
            }
            return Ok(());
        }
        if self.only_versions.as_ref().is_some_and(|live| !live.contains(kv.key, at.revision)) {
            self.counts.old_versions_dropped += 1;
            return Ok(());
        }
        for (prefix, stats) in rewrite.prefixes.iter().zip(&mut self.counts.by_prefix) {
            if kv.key.starts_with(prefix) {
                stats.add(kv.key, at.tombstone);
            }
        }
        self.counts.key_versions_written += u64::from(!kv.key.is_empty());
        self.last_written_revision = at.revision.main;
        self.counts.versions_written += 1;
        if kv.lease != 0 && (rewrite.removals.drop_leases || self.inputs.missing_leases.contains(&kv.lease)) {
            self.counts.unleased += 1;
            let mut without_lease = Vec::with_capacity(entry.value.len());
            KeyValue { lease: 0, ..kv }.encode(&mut without_lease);
            return self.write_entry(entry.key, &without_lease);
        }
        self.write_entry(entry.key, entry.value)
    }

    /// Writes a deletion of the empty key at the restored revision, if etcd would otherwise start at a lower revision.
    ///
    /// etcd takes its start revision from the last entry and the last compaction. The last entry of the snapshot may
    /// have been dropped because of `--prefix`, for example.
    fn pin_revision(&mut self) -> Result<()> {
        let mut meta = MetaBucketContents::default();
        for (key, value) in self.inputs.changes.replace.get(buckets::META).into_iter().flatten() {
            // A malformed entry of the bucket `meta` is no error here, because the later check of the new database
            // reports it.
            let _ = meta.set_field(key, value);
        }
        if meta.min_start_revision(self.last_written_revision) >= self.inputs.revision {
            return Ok(());
        }
        let key = RevisionKey { revision: Revision { main: self.inputs.revision, sub: 0 }, tombstone: true }.to_bytes();
        self.counts.versions_written += 1;
        self.write_entry(&key, &[])
    }

    fn write_entry(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.writer.write_entry(key, value).map_err(Error::io("writing", self.inputs.to))?;
        self.written_hash = crc32c::crc32c_append(crc32c::crc32c_append(self.written_hash, key), value);
        Ok(())
    }

    fn advance(&mut self, entry: EntryRef<'_>) -> Result<()> {
        let total = self.inputs.database.size();
        self.bytes_read = self.bytes_read.saturating_add((entry.key.len() + entry.value.len()) as u64).min(total);
        if self.bytes_read - self.bytes_reported >= REPORT_EVERY {
            self.bytes_reported = self.bytes_read;
            self.progress.report_progress(ProgressStage::Write, self.bytes_read, Some(total))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

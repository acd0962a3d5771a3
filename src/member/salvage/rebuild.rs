//! Writes a database from the entries that a scan has found.
//!
//! An entry after the last compaction is part of the history, whichever page has it. An older one may have been
//! compacted, together with the deletion of its key. So it is taken from a free page only if the tree has a hole at its
//! revision, and then its key is uncertain.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;

use bbolt::{Database, EntryMap, FileSource, Meta, NewDatabaseWriter, PGID_NO_FREELIST, ReadAt, build_database};

use super::pages::{END, Found, Pages, Tree};
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::file::{Salvage, Way};
use crate::snapshot::schema::{KeyValue, MetaBucketContents, Revision, buckets};

/// The largest number of keys, and of ranges of revisions, that a report lists.
const MAX_LISTED: usize = 1000;

/// Number of entries between two progress reports.
const REPORT_STEP: usize = 1000;

const NO_CHECKSUM: &str = "values have no checksum, so damage inside of one is not noticed";
const LOST_WRITES: &str = "a key that a missing revision has changed is missing, out of date, or not deleted";

/// Writes the database of a member before its first entry.
pub(super) fn write_empty(mut file: &File, dir: &Path) -> Result<()> {
    let contents = BTreeMap::from(buckets::ALL.map(|name| (name.to_vec(), EntryMap::new())));
    build_database(4096, &contents)
        .and_then(|bytes| file.write_all(&bytes))
        .map_err(Error::io("writing a file in", dir))
}

/// A commit whose list of buckets and whose bucket `meta` can be read.
struct Commit<'a> {
    database: Database<&'a FileSource>,
    meta: MetaBucketContents,
    tree: Tree,
    /// The entries of a bucket `key` that is too small for a page of its own.
    inline: Vec<Found>,
}

impl<'a> Commit<'a> {
    fn open(pages: &'a Pages, root: u64) -> Option<Self> {
        let (source, page_size) = (pages.source.as_ref()?, pages.page_size);
        let high_water_mark = source.len() / u64::from(page_size);
        let meta = Meta { page_size, root, sequence: 0, freelist: PGID_NO_FREELIST, high_water_mark, txid: 0 };
        let database = Database::at(source, meta).ok()?;
        let mut meta = MetaBucketContents::default();
        for (key, value) in buckets::bucket_entries(&database, buckets::META).ok()? {
            meta.set_field(&key, &value).ok()?;
        }
        meta.consistent_index?;
        Some(Self { database, meta, tree: Tree::default(), inline: Vec::new() })
    }

    fn follow(mut self, pages: &Pages) -> Option<Self> {
        let bucket = self.database.bucket(buckets::KEY).ok()??;
        if let Some(root) = bucket.root_page() {
            return Some(Self { tree: pages.walk(root), ..self });
        }
        let listed = self.database.for_each_entry(&bucket, &mut |entry| {
            self.inline.extend(Found::new(&entry));
            self.tree.leaves.insert(entry.page);
            ControlFlow::Continue(())
        });
        listed.ok().map(|()| self)
    }

    fn has_end(&self) -> bool {
        self.tree.holes.last().is_none_or(|hole| hole.end != END)
    }

    fn is_in_hole(&self, revision: Revision) -> bool {
        let holes = &self.tree.holes;
        holes.get(holes.partition_point(|hole| hole.end <= revision)).is_some_and(|hole| hole.contains(&revision))
    }
}

/// The plan for a new database.
pub(super) struct Rebuilt<'a> {
    pages: &'a Pages,
    /// The first one is used. The others replace small buckets that it has lost.
    commits: Vec<Commit<'a>>,
    /// True if the database ends with the commit, so that the WAL continues it.
    is_cut: bool,
}

impl<'a> Rebuilt<'a> {
    pub(super) fn new(pages: &'a Pages, is_cut: bool) -> Self {
        let open = |root: u64| Commit::open(pages, root);
        let mut commits: Vec<_> = pages.metas.iter().filter_map(|meta| open(meta.root)?.follow(pages)).collect();
        if commits.is_empty() {
            let newest = pages.roots.iter().copied().filter_map(open).max_by_key(|one| one.meta.consistent_index);
            commits.extend(newest.and_then(|commit| commit.follow(pages)));
        }
        if is_cut {
            commits.sort_by_key(|commit| !commit.has_end());
        }
        Self { pages, commits, is_cut }
    }

    /// Returns whether the last entry of the commit is known.
    pub(super) fn has_end(&self) -> bool {
        self.commits.first().is_some_and(Commit::has_end)
    }

    /// Writes the database into an empty file in `dir`, and returns what it lacks.
    pub(super) fn write(&self, file: &File, dir: &Path, progress: &dyn Progress) -> Result<Salvage> {
        let failed = |error| Error::io("writing a file in", dir)(error);
        let entries = self.choose();
        let mut report = Salvage { missing_revisions: self.find_missing(&entries), ..Salvage::new(Way::Scan) };
        report.doubts.extend((!report.missing_revisions.is_empty()).then(|| LOST_WRITES.to_owned()));
        report.doubts.push(NO_CHECKSUM.to_owned());
        // Without a commit, each gap can be the work of a compaction.
        let compacted = self.compacted().or(report.missing_revisions.last().map(|(_, last)| *last)).unwrap_or_default();
        let (mut writer, mut lost) = (NewDatabaseWriter::new(file, self.pages.page_size), Vec::new());
        let (mut uncertain, mut value) = (BTreeSet::new(), Vec::new());
        for name in buckets::ALL {
            writer.begin_bucket(name, 0).map_err(failed)?;
            if name != buckets::KEY {
                let found = self.commits.iter().find_map(|one| buckets::bucket_entries(&one.database, name).ok());
                lost.extend(found.is_none().then(|| String::from_utf8_lossy(name)));
                // A damaged key can be empty, or out of order.
                let sorted: EntryMap = found.into_iter().flatten().filter(|(key, _)| !key.is_empty()).collect();
                sorted.iter().try_for_each(|(key, value)| writer.write_entry(key, value)).map_err(failed)?;
                continue;
            }
            for (done, entry) in entries.iter().enumerate() {
                if done % REPORT_STEP == 0 {
                    progress.report_progress(ProgressStage::Check, done as u64, Some(entries.len() as u64))?;
                }
                self.read(entry, &mut value)?;
                writer.write_entry(&entry.at.to_bytes(), &value).map_err(failed)?;
                let key = KeyValue::parse_message(&value).unwrap_or_default().key;
                if entry.at.revision.main <= compacted && !self.is_in_tree(entry) && !entry.at.tombstone {
                    uncertain.insert(key.to_vec());
                } else {
                    uncertain.remove(key);
                }
            }
        }
        writer.finish(0).map_err(failed)?;
        if !lost.is_empty() {
            report.doubts.push(format!("these buckets are lost, and now empty: {}", lost.join(", ")));
        }
        report.uncertain_count = uncertain.len() as u64;
        report.uncertain_keys = uncertain.iter().take(MAX_LISTED).map(|key| key.escape_ascii().to_string()).collect();
        Ok(report)
    }

    fn read(&self, entry: &Found, value: &mut Vec<u8>) -> Result<()> {
        value.resize(entry.len, 0);
        let read = self.pages.source.iter().try_for_each(|source| source.read_exact_at(value, entry.offset));
        read.map_err(Error::io("reading", &self.pages.path))
    }

    fn compacted(&self) -> Option<i64> {
        self.commits.first().map(|commit| commit.meta.compact_revision().unwrap_or_default())
    }

    fn is_in_tree(&self, entry: &Found) -> bool {
        self.commits.first().is_some_and(|commit| commit.tree.leaves.contains(&entry.page))
    }

    /// Returns one entry for each revision that is taken, sorted.
    fn choose(&self) -> Vec<&Found> {
        let commit = self.commits.first();
        let compacted = self.compacted().unwrap_or_default();
        let is_taken = |entry: &&Found| {
            let revision = entry.at.revision;
            revision.main > compacted || self.is_in_tree(entry) || commit.is_some_and(|one| one.is_in_hole(revision))
        };
        let all = self.pages.entries.iter().chain(commit.iter().flat_map(|commit| &commit.inline));
        let mut entries: Vec<_> = all.filter(is_taken).collect();
        entries.sort_by_key(|entry| (entry.at.revision, !self.is_in_tree(entry)));
        entries.dedup_by_key(|entry| entry.at.revision);
        if self.is_cut {
            entries.truncate(entries.iter().rposition(|entry| self.is_in_tree(entry)).map_or(0, |last| last + 1));
        }
        entries
    }

    /// Returns the gaps after the compaction, and the holes before it. Too many are joined to one range.
    fn find_missing(&self, entries: &[&Found]) -> Vec<(i64, i64)> {
        let compacted = self.compacted().unwrap_or_default().max(1);
        let holes = self.commits.first().into_iter().flat_map(|commit| &commit.tree.holes);
        let holes = holes.map(|hole| (hole.start.main.max(2), hole.end.main.min(compacted)));
        let mut next = compacted + 1;
        let gaps = entries.iter().map(|entry| entry.at.revision).filter(|at| at.main > compacted).scan(0, |sub, at| {
            let is_new = at.main >= next;
            let lacks_change = at.sub != if is_new { 0 } else { *sub + 1 };
            let gap = (next.min(at.main), at.main - i64::from(!lacks_change));
            (next, *sub) = (at.main + 1, at.sub);
            Some(gap)
        });
        let mut missing: Vec<(i64, i64)> = Vec::new();
        for (first, last) in holes.chain(gaps).filter(|(first, last)| first <= last) {
            let is_full = missing.len() == MAX_LISTED;
            match missing.last_mut() {
                Some((_, end)) if first <= *end + 1 || is_full => *end = last.max(*end),
                _ => missing.push((first, last)),
            }
        }
        missing
    }
}

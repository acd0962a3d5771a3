//! Writes a database from the entries that a scan has found.
//!
//! An entry after the last compaction is part of the history, whichever page has it. An older one may have been
//! compacted, together with the deletion of its key. So it is taken from a free page only if the tree has a hole at its
//! revision, and then its key is uncertain.
//!
//! A backup of the same history replaces each entry that it has too, and fills the holes. The histories may have parted
//! in a hole after the last revision that both have, so a key that the backup supplies there is uncertain too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;

use bbolt::{Database, EntryMap, FileSource, NewDatabaseWriter, build_database};

use super::backup::Backup;
use super::pages::{END, Found, Pages, Tree};
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::file::{MAX_LISTED, Salvage, Way};
use crate::snapshot::schema::{KeyValue, MetaBucketContents, Revision, buckets};

/// Number of entries between two progress reports.
const REPORT_STEP: usize = 1000;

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
}

impl<'a> Commit<'a> {
    fn open(pages: &'a Pages, root: u64) -> Option<Self> {
        let database = pages.open_at(root)?;
        let mut meta = MetaBucketContents::default();
        for (key, value) in buckets::bucket_entries(&database, buckets::META).ok()? {
            meta.set_field(&key, &value).ok()?;
        }
        meta.consistent_index?;
        Some(Self { database, meta, tree: Tree::default() })
    }

    fn follow(self, pages: &Pages) -> Option<Self> {
        if let Some(root) = self.database.bucket(buckets::KEY).ok()??.root_page() {
            return Some(Self { tree: pages.walk(root), ..self });
        }
        let inline = pages.list_inline(self.database.meta().root)?;
        let tree = Tree { leaves: inline.iter().map(|entry| entry.page).collect(), holes: Vec::new() };
        Some(Self { tree, ..self })
    }

    fn has_end(&self) -> bool {
        self.tree.holes.last().is_none_or(|hole| hole.end != END)
    }

    fn is_in_hole(&self, revision: Revision) -> bool {
        let holes = &self.tree.holes;
        holes.get(holes.partition_point(|hole| hole.end <= revision)).is_some_and(|hole| hole.contains(&revision))
    }
}

/// An entry of the new database.
#[derive(Clone, Copy)]
struct Chosen<'a> {
    found: &'a Found,
    /// `Some` if `found` is in the backup.
    backup: Option<&'a Backup>,
    /// True if the commit has an entry with this revision.
    is_in_tree: bool,
}

/// The plan for a new database.
pub(super) struct Rebuilt<'a> {
    backup: Option<&'a Backup>,
    pages: &'a Pages,
    /// The first one is used. The others replace small buckets that it has lost.
    commits: Vec<Commit<'a>>,
    /// True if the database ends with the commit, so that the WAL continues it.
    is_cut: bool,
}

impl<'a> Rebuilt<'a> {
    pub(super) fn new(pages: &'a Pages, backup: Option<&'a Backup>, is_cut: bool) -> Self {
        let open = |root: u64| Commit::open(pages, root);
        let mut commits: Vec<_> = pages.metas.iter().filter_map(|meta| open(meta.root)?.follow(pages)).collect();
        if commits.is_empty() {
            let newest = pages.roots.iter().copied().filter_map(open).max_by_key(|one| one.meta.consistent_index);
            commits.extend(newest.and_then(|commit| commit.follow(pages)));
        }
        if is_cut {
            commits.sort_by_key(|commit| !commit.has_end());
        }
        Self { backup, pages, commits, is_cut }
    }

    /// Returns whether the last entry of the commit is known.
    pub(super) fn has_end(&self) -> bool {
        self.commits.first().is_some_and(Commit::has_end)
    }

    /// Writes the database into an empty file in `dir`, and returns what it lacks.
    pub(super) fn write(&self, file: &File, dir: &Path, progress: &dyn Progress) -> Result<Salvage> {
        let failed = |error| Error::io("writing a file in", dir)(error);
        let entries = self.choose(progress)?;
        let mut report = Salvage { missing_revisions: self.find_missing(&entries), ..Salvage::new(Way::Scan) };
        report.doubts.extend((!report.missing_revisions.is_empty()).then(|| LOST_WRITES.to_owned()));
        // Without a commit, each gap can be the work of a compaction.
        let compacted = self.compacted().or(report.missing_revisions.last().map(|(_, last)| *last)).unwrap_or_default();
        let (mut writer, mut lost) = (NewDatabaseWriter::new(file, self.pages.page_size), Vec::new());
        // A backup from after the compaction has exactly the entries that this has left.
        let is_settled = self.compacted().is_some_and(|compacted| compacted <= self.covered());
        let mut uncertain = BTreeSet::new();
        for name in buckets::ALL {
            writer.begin_bucket(name, 0).map_err(failed)?;
            if name != buckets::KEY {
                let found = self.read_bucket(name);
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
                let Chosen { found, backup, is_in_tree } = *entry;
                let value = backup.map_or_else(|| self.pages.read(found), |backup| backup.read(found))?;
                writer.write_entry(&found.at.to_bytes(), &value).map_err(failed)?;
                let key = KeyValue::parse_message(&value).unwrap_or_default().key;
                let may_be_deleted = found.at.revision.main <= compacted && !found.at.tombstone && !is_settled;
                let may_be_foreign = backup.is_some_and(|backup| found.at.revision.main > backup.confirmed);
                if !is_in_tree && (may_be_deleted || may_be_foreign) {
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
        (report.uncertain_keys, report.uncertain_count) = Salvage::list_keys(uncertain.iter().map(Vec::as_slice));
        Ok(report)
    }

    /// Returns a small bucket as the member has it, or `None` if it is lost.
    pub(super) fn own_bucket(&self, name: &[u8]) -> Option<EntryMap> {
        self.commits.iter().find_map(|one| buckets::bucket_entries(&one.database, name).ok()).map(EntryMap::from_iter)
    }

    fn read_bucket(&self, name: &[u8]) -> Option<EntryMap> {
        let verified = self.backup.and_then(|backup| backup.unchanged_bucket(name, &self.own_bucket(buckets::AUTH)?));
        verified.cloned().or_else(|| self.own_bucket(name))
    }

    /// Returns the revision up to which the backup has every entry that the commit needs, or 0.
    fn covered(&self) -> i64 {
        let compacted = self.compacted().unwrap_or_default();
        self.backup.filter(|backup| backup.compacted() <= compacted).map_or(0, Backup::revision)
    }

    fn compacted(&self) -> Option<i64> {
        self.commits.first().map(|commit| commit.meta.compact_revision().unwrap_or_default())
    }

    fn is_in_tree(&self, entry: &Found) -> bool {
        self.commits.first().is_some_and(|commit| commit.tree.leaves.contains(&entry.page))
    }

    /// Returns one entry for each revision that is taken, sorted.
    fn choose(&self, progress: &dyn Progress) -> Result<Vec<Chosen<'a>>> {
        let (compacted, covered) = (self.compacted().unwrap_or_default(), self.covered());
        let is_in_hole = |revision| self.commits.first().is_none_or(|commit| commit.is_in_hole(revision));
        let is_taken = |entry: &Chosen<'_>| {
            let revision = entry.found.at.revision;
            revision.main > compacted || entry.is_in_tree || revision.main > covered && is_in_hole(revision)
        };
        let own = |found| Chosen { found, backup: None, is_in_tree: self.is_in_tree(found) };
        let mut entries: Vec<_> = self.pages.entries.iter().map(own).filter(is_taken).collect();
        if let Some(backup) = self.backup {
            let end = self.pages.last_revision().max(compacted);
            let lost = backup.left_by(compacted, progress)?.into_iter();
            let lost = lost.filter(|found| found.at.revision.main <= end && is_in_hole(found.at.revision));
            entries.extend(lost.map(|found| Chosen { found, backup: Some(backup), is_in_tree: false }));
            for entry in &mut entries {
                if let Some(found) = backup.find(entry.found.at.revision) {
                    (entry.found, entry.backup) = (found, Some(backup));
                }
            }
        }
        entries.sort_by_key(|entry| (entry.found.at.revision, !entry.is_in_tree));
        entries.dedup_by_key(|entry| entry.found.at.revision);
        if self.is_cut {
            entries.truncate(entries.iter().rposition(|entry| entry.is_in_tree).map_or(0, |last| last + 1));
        }
        Ok(entries)
    }

    /// Returns the gaps after the compaction, and the holes before it. Too many are joined to one range.
    fn find_missing(&self, entries: &[Chosen<'_>]) -> Vec<(i64, i64)> {
        let compacted = self.compacted().unwrap_or_default().max(1);
        let holes = self.commits.first().into_iter().flat_map(|commit| &commit.tree.holes);
        let holes = holes.map(|hole| (hole.start.main.max(self.covered() + 1).max(2), hole.end.main.min(compacted)));
        let mut next = compacted + 1;
        let gaps =
            entries.iter().map(|entry| entry.found.at.revision).filter(|at| at.main > compacted).scan(0, |sub, at| {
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

//! The entries of bucket `key` on all pages of a damaged database, and what is left of its tree.

use std::collections::{HashMap, HashSet};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use bbolt::{Database, EntryRef, FileSource, Meta, PGID_NO_FREELIST, ReadAt, Scanned, scan_pages, valid_metas};

use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::schema::{KeyBucketEntry, Revision, RevisionKey, buckets, open_key_space};

/// The page size of etcd on x86-64, for a file without a meta page.
const USUAL_PAGE_SIZE: u32 = 4096;

/// The largest number of entries, copies included. Each needs 48 bytes of memory.
const MAX_ENTRIES: usize = 50_000_000;

/// The largest number of pages that are tried as the root of a file without a usable meta page.
const MAX_ROOTS: usize = 1000;

/// Higher than every revision.
pub(super) const END: Revision = Revision { main: i64::MAX, sub: 0 };

/// The place of an entry's value in the file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    pub(super) at: RevisionKey,
    pub(super) page: u64,
    pub(super) offset: u64,
    pub(super) len: usize,
}

impl Found {
    /// Returns `None` unless etcd can have written the entry to bucket `key`.
    pub(super) fn new(entry: &EntryRef<'_>) -> Option<Self> {
        let KeyBucketEntry { at, kv } = KeyBucketEntry::parse_entry(entry).ok()?;
        let is_put = kv.mod_revision == at.revision.main && (1..=kv.mod_revision).contains(&kv.create_revision);
        let is_valid = !kv.key.is_empty() && (at.tombstone || is_put && kv.version > 0);
        // A restore raises the revision with an entry that has no fields.
        (is_valid || entry.value.is_empty()).then(|| Self::at(at, entry))
    }

    pub(super) fn at(at: RevisionKey, entry: &EntryRef<'_>) -> Self {
        Self { at, page: entry.page, offset: entry.offset + entry.key.len() as u64, len: entry.value.len() }
    }

    /// Reads the value from the file at `path`.
    pub(super) fn read(&self, source: &FileSource, path: &Path) -> Result<Vec<u8>> {
        let mut value = vec![0; self.len];
        source.read_exact_at(&mut value, self.offset).map_err(Error::io("reading", path))?;
        Ok(value)
    }
}

/// A page with revisions as its keys.
struct Node {
    first: Revision,
    last: Revision,
    /// Empty for a leaf.
    children: Vec<(Revision, u64)>,
    is_whole: bool,
}

/// The leaves that a root leads to, and the revisions for which it leads to none.
#[derive(Default)]
pub(super) struct Tree {
    pub(super) leaves: HashSet<u64>,
    /// Sorted.
    pub(super) holes: Vec<Range<Revision>>,
}

/// What a scan has found in a database, which may be missing.
pub(super) struct Pages {
    pub(super) path: PathBuf,
    pub(super) source: Option<FileSource>,
    pub(super) page_size: u32,
    /// The newest one comes first.
    pub(super) metas: Vec<Meta>,
    /// Pages that list etcd's buckets.
    pub(super) roots: Vec<u64>,
    /// Sorted by revision.
    pub(super) entries: Vec<Found>,
    nodes: HashMap<u64, Node>,
}

impl Pages {
    pub(super) fn scan(source: Option<FileSource>, path: &Path, progress: &dyn Progress) -> Result<Self> {
        let metas = source.as_ref().map_or_default(valid_metas);
        let page_size = metas.first().map_or(USUAL_PAGE_SIZE, |meta| meta.page_size);
        let (roots, entries, nodes) = Default::default();
        let mut pages = Self { path: path.to_owned(), source: None, page_size, metas, roots, entries, nodes };
        if let Some(file) = &source {
            let report = |done| match progress.report_progress(ProgressStage::Read, done, Some(file.len())) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => ControlFlow::Break(error),
            };
            if let ControlFlow::Break(error) = scan_pages(file, page_size, &report, &mut |id, all| pages.add(id, all)) {
                return Err(error);
            }
        }
        pages.source = source;
        pages.roots.dedup();
        let inline: Vec<_> = pages.roots.iter().filter_map(|root| pages.list_inline(*root)).flatten().collect();
        pages.entries.extend(inline);
        pages.entries.sort_unstable_by_key(|entry| (entry.at.revision, entry.offset));
        Ok(pages)
    }

    /// Opens the file with any page as its list of buckets.
    pub(super) fn open_at(&self, root: u64) -> Option<Database<&FileSource>> {
        let (source, page_size) = (self.source.as_ref()?, self.page_size);
        let high_water_mark = source.len() / u64::from(page_size);
        let meta = Meta { page_size, root, sequence: 0, freelist: PGID_NO_FREELIST, high_water_mark, txid: 0 };
        Database::at(source, meta).ok()
    }

    /// Returns the entries of a bucket `key` that is too small for a page of its own. They are in the list of buckets.
    pub(super) fn list_inline(&self, root: u64) -> Option<Vec<Found>> {
        let (database, mut entries) = (self.open_at(root)?, Vec::new());
        let bucket = database.bucket(buckets::KEY).ok()?.filter(|bucket| bucket.root_page().is_none())?;
        let listed = database.for_each_entry(&bucket, &mut |entry| {
            entries.extend(Found::new(&entry));
            ControlFlow::Continue(())
        });
        listed.ok().map(|()| entries)
    }

    pub(super) fn read(&self, entry: &Found) -> Result<Vec<u8>> {
        self.source.as_ref().map_or(Ok(Vec::new()), |source| entry.read(source, &self.path))
    }

    fn add(&mut self, id: u64, elements: &[Scanned<'_>]) -> ControlFlow<Error> {
        let (mut revisions, mut children) = (Vec::new(), Vec::new());
        for element in elements {
            match *element {
                Scanned::Entry(entry) => {
                    let found = Found::new(&entry);
                    revisions.extend(found.map(|found| found.at.revision));
                    self.entries.extend(found);
                }
                Scanned::Child(key, child) => {
                    let revision = RevisionKey::parse(key).ok().map(|at| at.revision);
                    revisions.extend(revision);
                    children.extend(revision.map(|revision| (revision, child)));
                }
                Scanned::Bucket(buckets::KEY) if self.roots.len() < MAX_ROOTS => self.roots.push(id),
                _ => {}
            }
        }
        if let Some((&first, &last)) = revisions.first().zip(revisions.last()).filter(|_| revisions.is_sorted()) {
            self.nodes.insert(id, Node { first, last, children, is_whole: revisions.len() == elements.len() });
        }
        if self.entries.len() <= MAX_ENTRIES {
            return ControlFlow::Continue(());
        }
        let message = format!("{} has more than {MAX_ENTRIES} entries, which can't be salvaged", self.path.display());
        ControlFlow::Break(Error::MemberData { path: self.path.clone(), message })
    }

    /// Returns the highest revision on any page, or 0.
    pub(super) fn last_revision(&self) -> i64 {
        self.entries.last().map_or(0, |entry| entry.at.revision.main)
    }

    /// Returns whether the last commit has more revisions than the one before it, but no later raft index. Its root is
    /// then an old page, whose references happen to lead to new ones.
    pub(super) fn has_stale_root(&self) -> bool {
        let positions = self.metas.iter().filter_map(|meta| {
            let found = open_key_space(&Database::at(self.source.as_ref()?, meta.clone()).ok()?).ok()?;
            Some((found.meta.consistent_index, found.last_key_revision))
        });
        matches!(positions.collect::<Vec<_>>()[..], [last, earlier] if last.0 <= earlier.0 && last.1 > earlier.1)
    }

    /// Follows the tree of bucket `key`. A page that does not have the keys which its parent names is a hole.
    pub(super) fn walk(&self, root: u64) -> Tree {
        let (mut tree, mut visited) = (Tree::default(), HashSet::new());
        let mut pending = vec![(root, Revision::default()..END)];
        while let Some((id, range)) = pending.pop() {
            let fits = |node: &&Node| (id == root || node.first == range.start) && node.last < range.end;
            match self.nodes.get(&id).filter(fits).filter(|_| visited.insert(id)) {
                Some(node) if node.children.is_empty() => {
                    tree.leaves.insert(id);
                    tree.holes.extend((!node.is_whole).then_some(range));
                }
                Some(node) if node.is_whole => {
                    let mut end = range.end;
                    for &(start, child) in node.children.iter().rev() {
                        pending.push((child, start..std::mem::replace(&mut end, start)));
                    }
                }
                _ => tree.holes.push(range),
            }
        }
        tree
    }
}

//! Changes a bbolt database by appending new pages to its file.
//!
//! Existing tree pages are never overwritten. The new pages are written after the high water mark. After that, both
//! meta pages are replaced. If only one meta page were replaced, the old meta page would still refer to the state
//! before the patch, and bbolt could return to this state. The patched database has no stored freelist: bbolt searches
//! for unreachable pages when it opens the database, as for every etcd database on Linux. The old versions of the
//! copied pages become free in this way.

use std::collections::BTreeMap;
use std::fmt;

use crate::database::{Bucket, BucketContent, Database};
use crate::encode::{NewLeafElement, encode_branch, encode_leaf, finish_page, too_large};
use crate::layout::MAX_TXID;
use crate::meta::{Meta, PGID_NO_FREELIST};
use crate::page::{LeafElement, Page};
use crate::tree_shape::empty_branch;
use crate::{Defect, EntryMap, ReadAt, ReadError};

/// Changes that are applied to a database together: the complete new content of some buckets, and at most one entry
/// that is appended to a bucket.
#[derive(Clone, Default)]
pub struct DatabasePatch {
    /// The complete new content of each replaced bucket. All old entries of the bucket are deleted. A missing bucket is
    /// created. An existing bucket keeps its sequence number. Use this for small buckets only, because every replaced
    /// bucket is stored inline.
    pub replace: BTreeMap<Vec<u8>, EntryMap>,
    /// An entry to append to a bucket, after the buckets in `replace` were replaced.
    pub append: Option<AppendedEntry>,
}

/// An entry that a patch appends to the end of a bucket.
#[derive(Clone)]
pub struct AppendedEntry {
    /// The name of the bucket. The bucket is created if it does not exist.
    pub bucket: Vec<u8>,
    /// The key of the entry. The key must be greater than all existing keys of the bucket.
    pub key: Vec<u8>,
    /// The value of the key.
    pub value: Vec<u8>,
}

/// The pages that must be written to a database file to apply a [`DatabasePatch`]. Write `tail` to
/// the end of the database and sync the file. Write `metas` after that.
#[derive(Clone)]
pub struct PagesToWrite {
    /// The new tree pages. Write them at offset [`Database::size`].
    pub tail: Vec<u8>,
    /// The new meta pages 0 and 1.
    pub metas: [Vec<u8>; 2],
    /// The high water mark after the patch: the first page id after `tail`.
    pub new_high_water_mark: u64,
}

impl fmt::Debug for DatabasePatch {
    /// Prints only the bucket names, because keys and values may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.replace.keys().map(|name| String::from_utf8_lossy(name)).collect();
        f.debug_struct("DatabasePatch").field("replace", &names).finish_non_exhaustive()
    }
}

impl fmt::Debug for PagesToWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PagesToWrite").field("new_high_water_mark", &self.new_high_water_mark).finish_non_exhaustive()
    }
}

impl DatabasePatch {
    /// Creates the pages that apply the changes to `db`. The caller must have checked `db` with
    /// [`check_file`](crate::check_file).
    ///
    /// # Errors
    /// A failed read or a defect of `db`; `append-order` if the appended key is not the greatest; `too-large` if the
    /// elements do not fit into a page.
    pub fn to_pages<R: ReadAt>(&self, db: &Database<R>) -> Result<PagesToWrite, ReadError> {
        let buckets = db.buckets()?.into_iter().map(|bucket| (bucket.name().to_vec(), bucket));
        let mut root: BTreeMap<Vec<u8>, Bucket> = buckets.collect();
        let mut tail = AppendedPages { pages: Vec::new(), next: db.meta().high_water_mark, page_size: db.page_size() };
        for (name, entries) in &self.replace {
            let items: Vec<_> = entries.iter().map(|(key, value)| NewLeafElement::from_entry(key, value)).collect();
            let sequence = root.get(name).map_or(0, Bucket::sequence);
            root.insert(name.clone(), Bucket::inline(name, sequence, encode_leaf(&items)?));
        }
        if let Some(append) = &self.append {
            let bucket = append.add_to_bucket(db, root.get(&append.bucket), &mut tail)?;
            root.insert(append.bucket.clone(), bucket);
        }
        let values: Vec<_> = root.into_iter().map(|(name, bucket)| (name, bucket.encode())).collect();
        let items: Vec<_> = values.iter().map(|(name, value)| NewLeafElement::from_bucket(name, value)).collect();
        let page = tail.append(encode_leaf(&items)?)?;
        Ok(tail.finish(db.meta(), page))
    }
}

impl AppendedEntry {
    /// Returns a copy of `old_bucket` with the appended entry. If `old_bucket` is `None`, returns a new bucket that
    /// contains only this entry. Adds the new tree pages to `out`.
    fn add_to_bucket<R: ReadAt>(
        &self,
        db: &Database<R>,
        old_bucket: Option<&Bucket>,
        out: &mut AppendedPages,
    ) -> Result<Bucket, ReadError> {
        let new_inline =
            |sequence, items: &[NewLeafElement<'_>]| Ok(Bucket::inline(&self.bucket, sequence, encode_leaf(items)?));
        let Some(bucket) = old_bucket else {
            return new_inline(0, &[NewLeafElement::from_entry(&self.key, &self.value)]);
        };
        if db.last_entry(bucket)?.is_some_and(|(last, _)| last >= self.key) {
            return Err(Defect::new("append-order", "the appended key is not greater than the last key").into());
        }
        match bucket.content() {
            BucketContent::Inline { page, offset, page_bytes } => {
                let page = Page::inline_unchecked(*page, *offset, page_bytes)?;
                new_inline(bucket.sequence(), &self.add_to_leaf(&page)?)
            }
            BucketContent::Tree(root) => Ok(bucket.with_root(self.add_to_tree(db, *root, out)?)),
        }
    }

    /// Copies the pages from `root_page` to the last leaf page, and appends the entry to the copied leaf page. Returns
    /// the page id of the new root page.
    ///
    /// The leaf page is never split. A large leaf page gets overflow pages. bbolt accepts leaf pages of any size, and
    /// splits a large leaf page when it writes the page again.
    fn add_to_tree<R: ReadAt>(
        &self,
        db: &Database<R>,
        root_page: u64,
        out: &mut AppendedPages,
    ) -> Result<u64, ReadError> {
        let mut child = None;
        for bytes in db.traversal().rightmost_path(root_page)?.into_iter().rev() {
            let page = Page::new(root_page, 0, &bytes)?;
            let page_bytes = match child {
                None => encode_leaf(&self.add_to_leaf(&page)?)?,
                Some(child) => self.relink_branch(&page, child)?,
            };
            child = Some(out.append(page_bytes)?);
        }
        child.ok_or_else(|| Defect::new("database-unreadable", "a tree has no pages").on_page(root_page).into())
    }

    /// Returns all elements of a leaf page, followed by the appended entry.
    fn add_to_leaf<'a>(&'a self, leaf: &Page<'a>) -> Result<Vec<NewLeafElement<'a>>, Defect> {
        leaf.check_table()?;
        let item =
            |element: LeafElement<'a>| NewLeafElement { flags: element.flags, key: element.key, value: element.value };
        let mut items = leaf.leaf_elements().map(|element| element.map(item)).collect::<Result<Vec<_>, _>>()?;
        items.push(NewLeafElement::from_entry(&self.key, &self.value));
        Ok(items)
    }

    /// Encodes a copy of a branch page in which the last child is replaced by page `last_child_page`.
    fn relink_branch(&self, branch: &Page<'_>, last_child_page: u64) -> Result<Vec<u8>, Defect> {
        branch.check_table()?;
        let mut children = branch
            .branch_elements()
            .map(|element| element.map(|it| (it.key, it.pgid)))
            .collect::<Result<Vec<_>, _>>()?;
        let last = children.last_mut().ok_or_else(|| empty_branch(branch))?;
        if last.0 > self.key.as_slice() {
            // The tree is damaged: its last entry is less than the appended key, but a branch page has a greater key.
            return Err(Defect::new("append-order", "the appended key is less than the last key of a branch"));
        }
        last.1 = last_child_page;
        encode_branch(&children)
    }
}

/// The new pages of a patch. Their ids begin at the high water mark of the database.
struct AppendedPages {
    pages: Vec<u8>,
    next: u64,
    page_size: u64,
}

impl AppendedPages {
    /// Appends a page with the next page id, and returns this id.
    fn append(&mut self, page_bytes: Vec<u8>) -> Result<u64, Defect> {
        let page_id = self.next;
        let page_size =
            usize::try_from(self.page_size).map_err(|_| too_large("a page is larger than the address space"))?;
        let page = finish_page(page_bytes, page_id, page_size)?;
        let span = page.len() as u64 / self.page_size.max(1);
        self.next = page_id.checked_add(span).ok_or_else(|| too_large("the page numbers exceed 2^64"))?;
        self.pages.extend_from_slice(&page);
        Ok(page_id)
    }

    /// Adds both meta pages of the patched database. The next transaction id `txid` goes to meta page `txid % 2`, as in
    /// bbolt. The other meta page gets `txid - 1`.
    ///
    /// If the database already has the greatest accepted transaction id, this id is used again. This is safe because
    /// both meta pages are replaced.
    fn finish(self, old_meta: &Meta, root_page: u64) -> PagesToWrite {
        let last = old_meta.txid.saturating_add(1).min(MAX_TXID);
        let meta = |page| {
            let txid = if last % 2 == page { last } else { last - 1 };
            Meta { root: root_page, freelist: PGID_NO_FREELIST, high_water_mark: self.next, txid, ..old_meta.clone() }
                .encode(page)
        };
        PagesToWrite { metas: [meta(0), meta(1)], new_high_water_mark: self.next, tail: self.pages }
    }
}

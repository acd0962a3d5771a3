//! Builds a B+tree from elements in ascending key order, and writes its pages to the database file.

use std::io::{self, Seek, SeekFrom, Write};

use crate::Defect;
use crate::encode::{NewLeafElement, encode_branch, encode_leaf, finish_page};
use crate::layout::{ELEMENT_SIZE, INLINE_FRACTION, MAX_ELEMENTS, MAX_KEY_SIZE, MAX_SPAN, PAGE_HEADER_SIZE};
use crate::meta::Meta;

/// Returns whether a page with `used_bytes` has room for `added_bytes` without another overflow page.
fn has_room(page_size: usize, used_bytes: usize, added_bytes: usize) -> bool {
    used_bytes + added_bytes <= used_bytes.next_multiple_of(page_size)
}

/// The minimum number of elements on a page (`common.MinKeysPerPage` in bbolt). A page with fewer elements gets more
/// elements, even if it becomes larger than the page size.
const MIN_KEYS: usize = 2;

/// A finished bucket. A large bucket was written to the file as a tree, and a small bucket was encoded inline.
pub(super) enum FinishedBucket {
    /// The bucket is a tree. The number is the id of its root page.
    Tree(u64),
    /// The bucket is small and is stored inline. The bytes are its leaf page.
    Inline(Vec<u8>),
}

/// Builds the B+tree of one bucket. Each level of the tree has one unfinished page in memory.
pub(super) struct TreeBuilder {
    page_size: usize,
    leaf: OpenLeaf,
    branches: Vec<OpenBranch>,
    last_key: Vec<u8>,
}

impl TreeBuilder {
    pub(super) fn new(page_size: usize) -> Self {
        Self { page_size, leaf: OpenLeaf::default(), branches: Vec::new(), last_key: Vec::new() }
    }

    /// Appends a leaf element to the tree, and writes each page that is full. The key must be greater than all keys in
    /// the tree.
    pub(super) fn append<W: Write + Seek>(
        &mut self,
        out: &mut PageWriter<W>,
        element_flags: u32,
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        if key.is_empty() || key.len() > MAX_KEY_SIZE {
            return Err(invalid_input(format!("a key has {} bytes, but must have 1 to {MAX_KEY_SIZE}", key.len())));
        }
        // The first key of a bucket always passes the order check, because `last_key` is still empty.
        if key <= self.last_key.as_slice() {
            return Err(invalid_input("the keys of a bucket are not in ascending order".to_owned()));
        }
        let size = ELEMENT_SIZE.saturating_add(key.len()).saturating_add(value.len());
        if PAGE_HEADER_SIZE.saturating_add(size) as u64 > MAX_SPAN {
            return Err(invalid_input(format!("an entry can't have {size} bytes, the limit is {MAX_SPAN}")));
        }
        if !self.leaf.fits(self.page_size, size) {
            let child = self.leaf.flush(out)?;
            self.add_child(out, 0, child)?;
        }
        self.leaf.push_element(element_flags, key, value);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        Ok(())
    }

    /// Writes all unfinished pages of the tree and returns the finished bucket. The builder can be used for the next
    /// bucket afterwards.
    pub(super) fn finish_tree<W: Write + Seek>(
        &mut self,
        out: &mut PageWriter<W>,
        allow_inline: bool,
    ) -> io::Result<FinishedBucket> {
        self.last_key.clear();
        if self.branches.is_empty() {
            if allow_inline && self.leaf.used_bytes() <= self.page_size / INLINE_FRACTION {
                return Ok(FinishedBucket::Inline(self.leaf.take_page()?));
            }
            return Ok(FinishedBucket::Tree(self.leaf.flush(out)?.pgid));
        }
        let mut child = self.leaf.flush(out)?;
        let (mut level, mut root) = (0, child.pgid);
        loop {
            // If the branch page has no room for the last child, `add_child` adds a level to the tree. The next turn of
            // this loop writes the new level.
            self.add_child(out, level, child)?;
            let Some(branch) = self.branches.get_mut(level) else { break };
            child = branch.flush_first(out, branch.children.len())?;
            root = child.pgid;
            level += 1;
            if level == self.branches.len() {
                break;
            }
        }
        self.branches.clear();
        Ok(FinishedBucket::Tree(root))
    }

    /// Adds a written page as a child to the unfinished branch page of `level`. A full branch page is written first and
    /// becomes a child in the next level.
    fn add_child<W: Write + Seek>(
        &mut self,
        out: &mut PageWriter<W>,
        mut level: usize,
        mut child: ChildPageRef,
    ) -> io::Result<()> {
        loop {
            if level == self.branches.len() {
                self.branches.push(OpenBranch::default());
            }
            let Some(branch) = self.branches.get_mut(level) else { return Ok(()) };
            if branch.fits(self.page_size, child.key.len()) {
                branch.push_child(child);
                return Ok(());
            }
            // The last child of a full branch page moves to the next branch page, so that no branch page has only one
            // child.
            let full = branch.flush_first(out, branch.children.len() - 1)?;
            branch.push_child(child);
            child = full;
            level += 1;
        }
    }
}

/// The first key and the id of a written page. The parent branch page stores both.
struct ChildPageRef {
    /// The first key of the page.
    key: Vec<u8>,
    pgid: u64,
}

/// The flags of a leaf element, and the sizes of its key and value in bytes.
struct LeafElementHeader {
    flags: u32,
    key: usize,
    value: usize,
}

/// The leaf page to which elements are added. The page is not yet written to the file.
#[derive(Default)]
struct OpenLeaf {
    entries: Vec<LeafElementHeader>,
    /// The keys and values of all elements, in key order.
    data: Vec<u8>,
}

impl OpenLeaf {
    fn used_bytes(&self) -> usize {
        PAGE_HEADER_SIZE + self.entries.len() * ELEMENT_SIZE + self.data.len()
    }

    /// Returns false if the element must begin a new page. The first two elements are accepted even if they exceed
    /// `page_size`. The page then gets overflow pages.
    fn fits(&self, page_size: usize, element_size: usize) -> bool {
        let count = self.entries.len();
        count == 0
            || count < usize::from(MAX_ELEMENTS)
                && (self.used_bytes() + element_size) as u64 <= MAX_SPAN
                && (count < MIN_KEYS || has_room(page_size, self.used_bytes(), element_size))
    }

    fn push_element(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        self.entries.push(LeafElementHeader { flags, key: key.len(), value: value.len() });
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    fn flush<W: Write + Seek>(&mut self, out: &mut PageWriter<W>) -> io::Result<ChildPageRef> {
        let first_key_size = self.entries.first().map_or(0, |entry| entry.key);
        let key = self.data.get(..first_key_size).unwrap_or_default().to_vec();
        Ok(ChildPageRef { key, pgid: out.append(self.take_page()?)? })
    }

    /// Returns the encoded leaf page without a page id and padding. Removes all elements from `self`.
    fn take_page(&mut self) -> io::Result<Vec<u8>> {
        let mut data = self.data.as_slice();
        let mut take_bytes = |size| data.split_off(..size).unwrap_or_default();
        let elements = self.entries.iter().map(|entry| NewLeafElement {
            flags: entry.flags,
            key: take_bytes(entry.key),
            value: take_bytes(entry.value),
        });
        let page = encode_leaf(&elements.collect::<Vec<_>>()).map_err(input_error)?;
        self.entries.clear();
        self.data.clear();
        Ok(page)
    }
}

/// A branch page to which children are added. The page is not yet written to the file.
#[derive(Default)]
struct OpenBranch {
    children: Vec<ChildPageRef>,
    /// The total size of all keys in bytes.
    key_bytes: usize,
}

impl OpenBranch {
    /// Returns false if the branch page has no room for a child whose key has `key_size` bytes. The first three
    /// children are accepted even if they exceed `page_size`. The page then gets overflow pages.
    fn fits(&self, page_size: usize, key_size: usize) -> bool {
        let used = PAGE_HEADER_SIZE + self.children.len() * ELEMENT_SIZE + self.key_bytes;
        let count = self.children.len();
        count < usize::from(MAX_ELEMENTS) && (count <= MIN_KEYS || has_room(page_size, used, ELEMENT_SIZE + key_size))
    }

    fn push_child(&mut self, child: ChildPageRef) {
        self.key_bytes += child.key.len();
        self.children.push(child);
    }

    /// Writes a branch page with the first `child_count` children, and removes these children from `self`.
    fn flush_first<W: Write + Seek>(
        &mut self,
        out: &mut PageWriter<W>,
        child_count: usize,
    ) -> io::Result<ChildPageRef> {
        let written: Vec<ChildPageRef> = self.children.drain(..child_count).collect();
        self.key_bytes = self.children.iter().map(|child| child.key.len()).sum();
        let elements: Vec<_> = written.iter().map(|child| (child.key.as_slice(), child.pgid)).collect();
        let pgid = out.append(encode_branch(&elements).map_err(input_error)?)?;
        let key = written.into_iter().next().map_or_default(|child| child.key);
        Ok(ChildPageRef { key, pgid })
    }
}

fn input_error(defect: Defect) -> io::Error {
    invalid_input(defect.message)
}

pub(super) fn invalid_input(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

/// The number of bytes that are collected in memory before they are written to the file.
const WRITE_SIZE: usize = 1 << 20;
/// The id of the first page after the two meta pages.
const FIRST_PAGE: u64 = 2;

/// Assigns ascending ids to new pages and appends the pages to the database file.
pub(super) struct PageWriter<W> {
    file: W,
    page_size: usize,
    /// The id of the next page.
    next: u64,
    /// The pages that are not yet written to the file.
    pending: Vec<u8>,
}

impl<W: Write + Seek> PageWriter<W> {
    /// Creates a page writer for an empty file, and reserves the space for the two meta pages.
    pub(super) fn new(file: W, page_size: u32) -> Self {
        let page_size = page_size as usize;
        Self { file, page_size, next: FIRST_PAGE, pending: vec![0; page_size.saturating_mul(2)] }
    }

    /// Appends an encoded page to the file, and returns its new page id.
    pub(super) fn append(&mut self, page: Vec<u8>) -> io::Result<u64> {
        let page_id = self.next;
        let page = finish_page(page, page_id, self.page_size).map_err(input_error)?;
        self.next += (page.len() / self.page_size) as u64;
        self.pending.extend_from_slice(&page);
        if self.pending.len() >= WRITE_SIZE {
            self.flush()?;
        }
        Ok(page_id)
    }

    /// Calls `make_meta`, and writes its result to meta page 0. Meta page 1 gets a copy with a transaction id that is
    /// lower by 1. Returns the file and the meta of page 0.
    pub(super) fn finish(mut self, make_meta: impl FnOnce(u64) -> Meta) -> io::Result<(W, Meta)> {
        self.flush()?;
        let meta = make_meta(self.next);
        let before = Meta { txid: meta.txid.saturating_sub(1), ..meta.clone() };
        self.file.seek(SeekFrom::Start(0))?;
        self.file.write_all(&[meta.encode(0), before.encode(1)].concat())?;
        self.file.seek(SeekFrom::End(0))?;
        Ok((self.file, meta))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all(&self.pending)?;
        self.pending.clear();
        Ok(())
    }
}

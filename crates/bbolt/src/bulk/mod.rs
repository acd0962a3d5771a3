//! Writes a database of any size in one pass. Buckets and entries must be added in key order.
//!
//! The B+tree of a bucket is built from its leaves to its root. Each level of the tree has one unfinished page in
//! memory. A full page is written to the file, and its first key is added to the unfinished page of the level above. So
//! the memory depends on the depth of the tree and on the longest value, but not on the size of the database. Pages are
//! written in ascending order. The two meta pages are written last, so the file is not a valid database until the
//! writer has finished.
//!
//! The written database has no free pages and no stored freelist (etcd sets `NoFreelistSync`). Every branch page has at
//! least two children. A bucket that fits into a quarter of a page is stored inline, inside a value of its parent
//! bucket.

mod tree_builder;

use std::collections::BTreeMap;
use std::io::{self, Cursor, Seek, Write};

use self::tree_builder::{FinishedBucket, PageWriter, TreeBuilder, invalid_input};
use crate::encode::encode_bucket_header;
use crate::layout::{BUCKET_LEAF_FLAG, MAX_PAGE_SIZE, MIN_PAGE_SIZE};
use crate::meta::{Meta, PGID_NO_FREELIST};

/// The transaction id of a new database. bbolt writes the meta of transaction `n` to page `n % 2`, so an even id
/// belongs to page 0.
const TXID: u64 = 2;

/// Writes a bbolt database from buckets and entries that are added in ascending key order.
///
/// Invalid entries cause an error of kind [`io::ErrorKind::InvalidInput`]: keys that do not ascend, a key of 0 or more
/// than 32768 bytes, an entry of more than 512 MiB, or an entry before the first bucket. The file is not usable after
/// an error.
pub struct NewDatabaseWriter<W> {
    output: PageWriter<W>,
    page_size: u32,
    /// True if small buckets are stored inline, as bbolt does. Only tests change this.
    pub(crate) inlines_buckets: bool,
    /// The tree of the root bucket.
    root: TreeBuilder,
    /// The tree of the bucket to which entries are added.
    tree: TreeBuilder,
    /// The name and the sequence number of the bucket to which entries are added.
    open: Option<(Vec<u8>, u64)>,
}

impl<W: Write + Seek> NewDatabaseWriter<W> {
    /// Begins a database in an empty file. `page_size` is rounded up to a power of two from 512 bytes to 16 MiB. bbolt
    /// uses the page size of the operating system, which is 4096 bytes on x86-64. `file` needs no [`io::BufWriter`],
    /// because the pages are collected in memory and written together.
    pub fn new(file: W, page_size: u32) -> Self {
        let page_size = page_size.clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE).next_power_of_two();
        Self {
            output: PageWriter::new(file, page_size),
            page_size,
            inlines_buckets: true,
            root: TreeBuilder::new(page_size as usize),
            tree: TreeBuilder::new(page_size as usize),
            open: None,
        }
    }

    /// Begins the bucket `name` and ends the previous bucket. Set `sequence` to 0 for etcd, which does not use sequence
    /// numbers.
    pub fn begin_bucket(&mut self, name: &[u8], sequence: u64) -> io::Result<()> {
        self.end_bucket()?;
        self.open = Some((name.to_vec(), sequence));
        Ok(())
    }

    /// Adds a key and its value to the current bucket.
    pub fn write_entry(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if self.open.is_none() {
            return Err(invalid_input("an entry was added before the first bucket".to_owned()));
        }
        self.tree.append(&mut self.output, 0, key, value)
    }

    /// Writes the remaining pages and both meta pages, which make the database valid. The database has no freelist
    /// page.
    ///
    /// `root_sequence` is the sequence number of the root bucket. Returns the file, positioned at its end, and the
    /// newest meta. The file is not synced to disk.
    pub fn finish(mut self, root_sequence: u64) -> io::Result<(W, Meta)> {
        self.end_bucket()?;
        let FinishedBucket::Tree(root) = self.root.finish_tree(&mut self.output, false)? else {
            return Err(invalid_input("the root bucket can't be stored inline".to_owned()));
        };
        let page_size = self.page_size;
        self.output.finish(|high_water_mark| Meta {
            page_size,
            root,
            sequence: root_sequence,
            freelist: PGID_NO_FREELIST,
            high_water_mark,
            txid: TXID,
        })
    }

    fn end_bucket(&mut self) -> io::Result<()> {
        let Some((name, sequence)) = self.open.take() else { return Ok(()) };
        let ended = self.tree.finish_tree(&mut self.output, self.inlines_buckets)?;
        let value = match ended {
            FinishedBucket::Tree(root_page) => encode_bucket_header(root_page, sequence),
            FinishedBucket::Inline(leaf_page) => [encode_bucket_header(0, sequence), leaf_page].concat(),
        };
        self.root.append(&mut self.output, BUCKET_LEAF_FLAG, &name, &value)
    }
}

/// The keys and values of one bucket.
pub type EntryMap = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the bytes of a small database that contains `buckets`, which are ordered by their names.
///
/// # Errors
/// The errors of [`NewDatabaseWriter`], for example if a key has 0 or more than 32768 bytes.
pub fn build_database(page_size: u32, buckets: &BTreeMap<Vec<u8>, EntryMap>) -> io::Result<Vec<u8>> {
    let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), page_size);
    for (name, entries) in buckets {
        writer.begin_bucket(name, 0)?;
        for (key, value) in entries {
            writer.write_entry(key, value)?;
        }
    }
    Ok(writer.finish(0)?.0.into_inner())
}

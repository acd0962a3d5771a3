//! Opens a database and reads buckets and entries from it.

use std::fmt;
use std::ops::ControlFlow;

use crate::ReadAt;
use crate::encode::encode_bucket_header;
use crate::layout::{BUCKET_HEADER_SIZE, MAX_COLLECTED, PAGE_HEADER_SIZE};
use crate::meta::{self, Meta};
use crate::page::{LeafElement, Page, PageKind, inline_page_bytes, parse_bucket_header};
use crate::tree_traversal::{ElementCallback, ElementsToVisit, TreeTraversal, visit_leaf};
use crate::{Defect, ReadError};

/// An opened bbolt database. At least one of its meta pages is valid, and the file is long enough for all pages. A page
/// is checked when it is read.
pub struct Database<R> {
    source: R,
    meta: Meta,
    /// The meta page that is not used (normally the older one), or its defect.
    other_meta: Result<Meta, Defect>,
}

impl<R: ReadAt> fmt::Debug for Database<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("meta", &self.meta).field("len", &self.source.len()).finish_non_exhaustive()
    }
}

/// A key and its value.
pub type BucketEntry = (Vec<u8>, Vec<u8>);

/// A bucket of the database, for example etcd's bucket `key`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    name: Vec<u8>,
    sequence: u64,
    content: BucketContent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BucketContent {
    /// The bucket is a tree. The number is the id of its root page.
    Tree(u64),
    /// The bucket is small and is stored inline. Its leaf page is part of a value on page `page` and begins at byte
    /// `offset` of the database.
    Inline { page: u64, offset: u64, page_bytes: Vec<u8> },
}

/// A key and its value, borrowed from the page that contains them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryRef<'a> {
    /// The key, 1 to 32768 bytes.
    pub key: &'a [u8],
    /// The value of the key.
    pub value: &'a [u8],
    /// True if the entry is from an [`Outline`](crate::Outline), which has replaced the value by its digest.
    pub is_digest: bool,
    /// The id of the page that contains the entry.
    pub page: u64,
    /// The byte offset of the key in the database. In an outline, only its page is right.
    pub offset: u64,
}

impl Bucket {
    /// Returns the name of the bucket.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the sequence number of the bucket. etcd does not use sequence numbers.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the id of the root page of the bucket's tree, or `None` if the bucket is stored inline and has no tree.
    pub fn root_page(&self) -> Option<u64> {
        match self.content {
            BucketContent::Tree(root) => Some(root),
            BucketContent::Inline { .. } => None,
        }
    }

    pub(crate) fn content(&self) -> &BucketContent {
        &self.content
    }

    /// Creates a small bucket from its encoded leaf page.
    pub(crate) fn inline(name: &[u8], sequence: u64, page_bytes: Vec<u8>) -> Self {
        Self { name: name.to_vec(), sequence, content: BucketContent::Inline { page: 0, offset: 0, page_bytes } }
    }

    /// Returns a copy of this bucket whose tree starts at `root_page`.
    pub(crate) fn with_root(&self, root_page: u64) -> Self {
        Self { content: BucketContent::Tree(root_page), ..self.clone() }
    }

    /// Encodes the value that the parent bucket stores for this bucket.
    pub(crate) fn encode(&self) -> Vec<u8> {
        match &self.content {
            BucketContent::Tree(root_page) => encode_bucket_header(*root_page, self.sequence),
            BucketContent::Inline { page_bytes, .. } => {
                [encode_bucket_header(0, self.sequence).as_slice(), page_bytes].concat()
            }
        }
    }

    /// Parses the bucket that is stored in `element` of the leaf page `page`.
    pub(crate) fn parse(page: &Page<'_>, element: &LeafElement<'_>) -> Result<Self, Defect> {
        let offset = page.key_offset(element).saturating_add(element.key.len() as u64);
        let short = |least: usize| {
            let message = format!(
                "page {}: the value of a bucket has {} bytes, but needs at least {least}",
                page.id,
                element.value.len()
            );
            Defect::new("bucket-header", message).on_page(page.id).at_offset(offset)
        };
        let (root, sequence) = parse_bucket_header(element.value).ok_or_else(|| short(BUCKET_HEADER_SIZE))?;
        let page_bytes = inline_page_bytes(element.value);
        let content = match root {
            0 if page_bytes.len() < PAGE_HEADER_SIZE => return Err(short(BUCKET_HEADER_SIZE + PAGE_HEADER_SIZE)),
            0 => {
                let offset = offset.saturating_add(BUCKET_HEADER_SIZE as u64);
                BucketContent::Inline { page: page.id, offset, page_bytes: page_bytes.to_vec() }
            }
            _ => BucketContent::Tree(root),
        };
        Ok(Self { name: element.key.to_vec(), sequence, content })
    }
}

/// Checks the page header of an inline bucket. The page must be a leaf with id 0 and no overflow pages, as bbolt writes
/// it.
pub(crate) fn inline_header_defect(inline_page: &Page<'_>) -> Option<Defect> {
    let header = inline_page.header;
    (header.page_kind() != PageKind::Leaf || header.id != 0 || header.overflow != 0).then(|| {
        let message = format!(
            "expected a leaf with id 0 and overflow 0, found flags {:02x}, id {} and overflow {}",
            header.flags, header.id, header.overflow
        );
        inline_page.new_defect("bucket-inline", 0, &message)
    })
}

impl<R: ReadAt> Database<R> {
    /// Opens a database: selects the newest valid meta page and checks that the file is long enough.
    ///
    /// As in bbolt, one valid meta page is enough to open a database. [`check_file`](crate::check_file) reports the
    /// defect of an invalid meta page.
    ///
    /// # Errors
    /// A failed read, or all defects: no valid meta, or a file shorter than `high water mark * page size`.
    pub fn open(source: R) -> Result<Self, ReadError> {
        let meta::Metas { meta, other } = meta::read_metas(&source)?;
        Self::new(source, meta, other)
    }

    /// Opens the database that `meta` leads to, whatever the meta pages say.
    ///
    /// # Errors
    /// A defect if the file is too short.
    pub fn at(source: R, meta: Meta) -> Result<Self, ReadError> {
        Self::new(source, meta.clone(), Ok(meta))
    }

    fn new(source: R, meta: Meta, other: Result<Meta, Defect>) -> Result<Self, ReadError> {
        let (length, page_size) = (source.len(), u64::from(meta.page_size));
        let needed = meta.high_water_mark.max(2).checked_mul(page_size);
        if needed.is_none_or(|needed| needed > length) {
            let message = format!(
                "{} pages of {page_size} bytes need {} bytes, but the file has only {length}",
                meta.high_water_mark,
                needed.map_or_else(|| "more than 2^64".to_owned(), |needed| needed.to_string())
            );
            let truncated = Defect::new("database-truncated", message).at_offset(length);
            return Err(ReadError::Damaged(other.err().into_iter().chain([truncated]).collect()));
        }
        Ok(Self { source, meta, other_meta: other })
    }

    /// Returns the database as if it had no stored freelist. Then all pages that no tree uses are free.
    pub fn without_freelist(self) -> Self {
        let forget = |meta| Meta { freelist: meta::PGID_NO_FREELIST, ..meta };
        Self { source: self.source, meta: forget(self.meta), other_meta: self.other_meta.map(forget) }
    }

    /// Reads both meta pages again and returns the newest valid transaction id. The length of the file is not checked.
    ///
    /// # Errors
    /// A failed read, or the defects of both metas.
    pub fn read_txid(&self) -> Result<u64, ReadError> {
        meta::newest_meta(&self.source).map(|meta| meta.txid)
    }

    /// Returns the newest valid meta of the database.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns the defect of the meta page that is not used, or `None` if both meta pages are valid.
    pub fn unused_meta_defect(&self) -> Option<&Defect> {
        self.other_meta.as_ref().err()
    }

    /// Returns whether both meta pages are valid and differ in more than the transaction id. In a snapshot, they differ
    /// only in the transaction id.
    pub fn metas_differ(&self) -> bool {
        self.other_meta.as_ref().is_ok_and(|other| !self.meta.eq_except_txid(other))
    }

    /// Returns the page size of the database in bytes.
    pub fn page_size(&self) -> u64 {
        self.meta.page_size.into()
    }

    /// Returns the size of the database in bytes (`high water mark * page size`), like bbolt's `Tx.Size`. The file may
    /// be longer than the database.
    pub fn size(&self) -> u64 {
        // The size can't overflow, because `Database::open` has compared it with the length of the file.
        self.meta.high_water_mark.saturating_mul(self.page_size())
    }

    /// Returns the file or buffer from which the database is read.
    pub fn source(&self) -> &R {
        &self.source
    }

    /// Returns all top-level buckets of the database, in key order.
    ///
    /// # Errors
    /// A failed read, the first defect, or a defect if the inline buckets hold more than 64 MiB together.
    pub fn buckets(&self) -> Result<Vec<Bucket>, ReadError> {
        self.nested_buckets(&self.root_bucket())
    }

    /// Returns the top-level bucket `name`, or `None` if the bucket does not exist.
    ///
    /// # Errors
    /// A failed read, or the first defect.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket>, ReadError> {
        self.nested_bucket(&self.root_bucket(), name)
    }

    /// Returns the buckets inside `parent`, in key order. In a damaged database, a bucket may contain itself. Check the
    /// database with [`check_file`](crate::check_file) before you read nested buckets recursively.
    ///
    /// # Errors
    /// The errors of [`Database::buckets`].
    pub fn nested_buckets(&self, parent: &Bucket) -> Result<Vec<Bucket>, ReadError> {
        self.collect_elements(parent, true, Bucket::parse)
    }

    /// Returns the bucket `name` inside `parent`, or `None` if the bucket does not exist.
    ///
    /// # Errors
    /// A failed read, or the first defect.
    pub fn nested_bucket(&self, parent: &Bucket, name: &[u8]) -> Result<Option<Bucket>, ReadError> {
        let mut found = None;
        self.visit_elements(parent, ElementsToVisit::FromKey(name), &mut |page, element| {
            found = (element.key == name && element.is_bucket()).then(|| Bucket::parse(page, element));
            ControlFlow::Break(())
        })?;
        Ok(found.transpose()?)
    }

    /// Returns the root bucket, which contains the top-level buckets.
    fn root_bucket(&self) -> Bucket {
        Bucket { name: Vec::new(), sequence: self.meta.sequence, content: BucketContent::Tree(self.meta.root) }
    }

    /// Reads all keys and values of a small bucket into memory, in key order.
    ///
    /// # Errors
    /// A failed read, the first defect, or a defect if the entries take more than 64 MiB.
    pub fn entries(&self, small_bucket: &Bucket) -> Result<Vec<BucketEntry>, ReadError> {
        self.collect_elements(small_bucket, false, |_, element| Ok((element.key.to_vec(), element.value.to_vec())))
    }

    /// Calls `visit` for every entry of `bucket` in key order, until `visit` returns `Break`. Nested buckets are
    /// skipped.
    ///
    /// # Errors
    /// A failed read, or the first defect. The order of the keys is not checked; [`check_file`](crate::check_file)
    /// checks it.
    pub fn for_each_entry(
        &self,
        bucket: &Bucket,
        visit: &mut dyn FnMut(EntryRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.for_each_entry_from(bucket, &[], visit)
    }

    /// Calls `visit` for the entries of `bucket` in key order, beginning at the first key that is equal to or greater
    /// than `first_key`. Stops if `visit` returns `Break`.
    ///
    /// # Errors
    /// A failed read, or the first defect.
    pub fn for_each_entry_from(
        &self,
        bucket: &Bucket,
        first_key: &[u8],
        visit: &mut dyn FnMut(EntryRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.visit_elements(bucket, ElementsToVisit::FromKey(first_key), &mut |page, element| {
            if element.is_bucket() { ControlFlow::Continue(()) } else { visit(EntryRef::new(page, element)) }
        })
    }

    /// Returns the entry of `bucket` with the greatest key, or `None` if the bucket has no entries. Nested buckets are
    /// skipped.
    ///
    /// # Errors
    /// A failed read, or the first defect.
    pub fn last_entry(&self, bucket: &Bucket) -> Result<Option<BucketEntry>, ReadError> {
        let mut last = None;
        self.visit_elements(bucket, ElementsToVisit::AllReversed, &mut |_, element| {
            if element.is_bucket() {
                return ControlFlow::Continue(());
            }
            last = Some((element.key.to_vec(), element.value.to_vec()));
            ControlFlow::Break(())
        })?;
        Ok(last)
    }

    /// Returns the value of `key` in `bucket`. Returns `None` if the key does not exist or is the name of a nested
    /// bucket.
    ///
    /// # Errors
    /// A failed read, or the first defect.
    pub fn get(&self, bucket: &Bucket, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        let mut found = None;
        self.visit_elements(bucket, ElementsToVisit::FromKey(key), &mut |_, element| {
            found = (element.key == key && !element.is_bucket()).then(|| element.value.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Creates a traversal for one tree of this database.
    pub(crate) fn traversal(&self) -> TreeTraversal<'_, R> {
        TreeTraversal::new(&self.source, self.page_size(), self.meta.high_water_mark)
    }

    /// Converts and returns either all nested buckets or all entries of `bucket`. Returns a defect if they have more
    /// than [`MAX_COLLECTED`] bytes.
    fn collect_elements<T>(
        &self,
        bucket: &Bucket,
        collects_buckets: bool,
        convert: impl Fn(&Page<'_>, &LeafElement<'_>) -> Result<T, Defect>,
    ) -> Result<Vec<T>, ReadError> {
        let (mut collected, mut failed, mut remaining) = (Vec::new(), None, MAX_COLLECTED);
        self.visit_elements(bucket, ElementsToVisit::FromKey(&[]), &mut |page, element| {
            if element.is_bucket() == collects_buckets {
                match charge_memory(&mut remaining, element).and_then(|()| convert(page, element)) {
                    Ok(converted) => collected.push(converted),
                    Err(defect) => failed = Some(defect),
                }
            }
            if failed.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failed.map_or(Ok(collected), |defect| Err(defect.into()))
    }

    fn visit_elements(
        &self,
        bucket: &Bucket,
        to_visit: ElementsToVisit<'_>,
        visit: &mut ElementCallback<'_>,
    ) -> Result<(), ReadError> {
        let visited = match bucket.content() {
            BucketContent::Tree(root) => self.traversal().visit_tree(*root, to_visit, visit),
            BucketContent::Inline { page, offset, page_bytes } => {
                visit_leaf(&parse_inline(*page, *offset, page_bytes)?, to_visit, visit).map(drop)
            }
        };
        Ok(visited?)
    }
}

impl<'a> EntryRef<'a> {
    pub(crate) fn new(page: &Page<'_>, element: &LeafElement<'a>) -> Self {
        Self {
            key: element.key,
            value: element.value,
            is_digest: page.has_digests,
            page: page.id,
            offset: page.key_offset(element),
        }
    }
}

/// Subtracts the size of `element` from `remaining_bytes`, the part of the memory limit [`MAX_COLLECTED`] that is not
/// yet used. Returns a defect if the element is larger.
fn charge_memory(remaining_bytes: &mut usize, element: &LeafElement<'_>) -> Result<(), Defect> {
    let size = element.key.len().saturating_add(element.value.len());
    *remaining_bytes = remaining_bytes.checked_sub(size).ok_or_else(|| {
        Defect::new("bucket-size", format!("a bucket that is normally small has more than {MAX_COLLECTED} bytes"))
    })?;
    Ok(())
}

fn parse_inline(page_id: u64, page_offset: u64, page_bytes: &[u8]) -> Result<Page<'_>, Defect> {
    let page = Page::inline_unchecked(page_id, page_offset, page_bytes)?;
    inline_header_defect(&page).map_or(Ok(page), Err)
}

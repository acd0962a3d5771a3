//! Finds the entries of a database while the database file is received, for example from a server.

use std::collections::{HashMap, HashSet};
use std::iter::successors;

use crate::database::BucketEntry;
use crate::layout::{MAX_DEPTH, META, META_SIZE};
use crate::meta::Meta;
use crate::page::{Page, PageHeader, PageKind, inline_page_bytes, parse_bucket_header};
use crate::page_set::PageSet;

/// Maximum number of bytes that are kept in memory until the rest of a page is received. If a page is longer, only its
/// start is searched for entries.
const MAX_BUFFERED_BYTES: usize = 16 << 20;

/// Maximum number of leaf pages to remember (4 MiB in total). For each page, the start of its last key is kept.
const MAX_LAST_KEYS: usize = 1 << 18;

/// Maximum total size of the leaf pages that [`EntryFinder::keep_leaves`] copies.
const MAX_KEPT_BYTES: usize = 4 << 20;

/// A function that selects a leaf page by the key and the value of its first entry.
type LeafFilter = fn(&[u8], &[u8]) -> bool;

/// A callback that is called with the key and the value of each entry that was found. It returns whether the entry is
/// valid.
type EntryCallback<'v> = dyn FnMut(&[u8], &[u8]) -> bool + 'v;

/// Finds the entries of all leaf pages while a database file is received from its start to its end.
///
/// A leaf page does not contain the name of its bucket, so the finder can't select a bucket and reports the entries of
/// all buckets. It skips inline buckets and damaged entries.
///
/// The finder also reports entries on free pages. Such an entry was deleted earlier, or is newer than the snapshot,
/// because a server reuses free pages while it sends the file. [`Self::last_key_prefix`] and [`Self::inline_entries`]
/// ignore free pages.
#[derive(Debug)]
pub struct EntryFinder {
    database_len: u64,
    /// Page size of the database, 0 as long as the first meta page was not received.
    page_size: usize,
    /// Id of the root page of the database. Both meta pages of a snapshot have the same root page.
    root_page: u64,
    /// Offset in the file of the first byte in `buffer`, which is the start of a page.
    buffer_offset: u64,
    /// Received bytes that were not searched yet.
    buffer: Vec<u8>,
    pages: StreamedPageIndex,
    kept: Option<KeptLeaves>,
}

/// Copies of selected leaf pages. The pages of a bucket can arrive before the page that names the bucket.
#[derive(Debug)]
struct KeptLeaves {
    filter: LeafFilter,
    pages: HashMap<u64, Vec<u8>>,
    total_bytes: usize,
}

impl KeptLeaves {
    fn add(&mut self, page: &Page<'_>, page_bytes: &[u8]) {
        if self.total_bytes + page_bytes.len() <= MAX_KEPT_BYTES
            && page.header.page_kind() == PageKind::Leaf
            && let Some(Ok(first)) = page.leaf_elements().next()
            && (self.filter)(first.key, first.value)
        {
            self.total_bytes += page_bytes.len();
            self.pages.insert(page.id, page_bytes.to_vec());
        }
    }
}

/// Index of the received branch and leaf pages. It is used to find the pages that belong to one bucket.
#[derive(Debug)]
struct StreamedPageIndex {
    /// Name of the top-level bucket that is examined.
    bucket_name: Vec<u8>,
    /// Copy of the database's root page, which contains the top-level buckets. Empty unless the root page is a leaf.
    root_leaf: Vec<u8>,
    /// One pair for each leaf page: the first 8 bytes of its last key as a big-endian number, and its page id. When the
    /// list has [`MAX_LAST_KEYS`] pairs, the half with the smaller keys is dropped. So the last page of the examined
    /// bucket is dropped only if half of the listed pages have greater keys, which free pages can have.
    last_key_starts: Vec<(u64, u64)>,
    /// Leaf pages whose entries are all valid.
    valid_leaves: PageSet,
    /// Child pages of each branch page. A leaf page that contains the bucket `bucket_name` is treated like a branch
    /// page with one child: the root page of that bucket.
    children: HashMap<u64, Vec<u64>>,
}

impl EntryFinder {
    /// Creates a finder for a database file of `database_len` bytes. `bucket_name` is the bucket for
    /// [`Self::has_valid_tree`] and [`Self::last_key_prefix`].
    pub fn new(database_len: u64, bucket_name: &[u8]) -> Self {
        let pages = StreamedPageIndex {
            bucket_name: bucket_name.to_vec(),
            root_leaf: Vec::new(),
            last_key_starts: Vec::new(),
            valid_leaves: PageSet::default(),
            children: HashMap::new(),
        };
        Self { database_len, page_size: 0, root_page: 0, buffer_offset: 0, buffer: Vec::new(), pages, kept: None }
    }

    /// Keeps the leaf pages whose first entry passes `filter`, for [`Self::kept_entries`].
    pub fn keep_leaves(&mut self, filter: LeafFilter) {
        self.kept = Some(KeptLeaves { filter, pages: HashMap::new(), total_bytes: 0 });
    }

    /// Adds the next bytes of the file. Calls `visit` with the key and the value of each entry in the pages that these
    /// bytes complete, also for free pages. The callback returns whether the entry is valid.
    pub fn feed(&mut self, bytes: &[u8], visit: &mut EntryCallback<'_>) {
        self.buffer.extend_from_slice(bytes);
        if self.page_size == 0 {
            if self.buffer.len() < META + META_SIZE {
                return;
            }
            let Ok(meta) = Meta::decode(&self.buffer, 0) else {
                // The start of each page is unknown, because the first meta page is damaged.
                self.buffer.clear();
                return;
            };
            self.page_size = meta.page_size as usize;
            self.root_page = meta.root;
        }
        let mut searched = 0;
        while let Some(rest) = self.buffer.get(searched..).filter(|rest| rest.len() >= self.page_size) {
            let page_offset = self.buffer_offset + searched as u64;
            let page_id = page_offset / self.page_size as u64;
            let header = PageHeader::decode(rest).filter(|header| {
                header.id == page_id && matches!(header.page_kind(), PageKind::Branch | PageKind::Leaf)
            });
            if let Some(header) = header {
                let len = header.page_count().saturating_mul(self.page_size as u64);
                let len = len.min(self.database_len.saturating_sub(page_offset));
                let len = usize::try_from(len).unwrap_or(usize::MAX).min(MAX_BUFFERED_BYTES);
                let Some(page_bytes) = rest.get(..len) else { break };
                if let Ok(page) = Page::new(page_id, page_offset, page_bytes) {
                    if page_id == self.root_page && header.page_kind() == PageKind::Leaf {
                        self.pages.root_leaf = page_bytes.to_vec();
                    }
                    if let Some(kept) = &mut self.kept {
                        kept.add(&page, page_bytes);
                    }
                    self.pages.add_page(&page, visit);
                }
            }
            // The search does not skip overflow pages. A free page can have an outdated header, so the pages that it
            // claims as overflow pages can now be normal pages with entries.
            searched += self.page_size;
        }
        self.buffer.drain(..searched);
        self.buffer_offset += searched as u64;
    }

    /// Returns the first 8 bytes of the last key of the examined bucket as a big-endian number, or 0 if the bucket is
    /// empty. Returns `None` if the bucket was not found.
    pub fn last_key_prefix(&self) -> Option<u64> {
        if let Some(entries) = self.inline_entries(&self.pages.bucket_name) {
            return Some(entries.last().map_or(0, |(key, _)| key_prefix(key)));
        }
        // The path to the last leaf page of the bucket starts at the root page of the database, and always continues
        // with the last child page.
        let path = successors(Some(self.root_page), |page_id| self.pages.children.get(page_id)?.last().copied());
        let last_leaf = path.take(MAX_DEPTH as usize).last()?;
        self.pages.last_key_starts.iter().find(|(_, page_id)| *page_id == last_leaf).map(|(key_start, _)| *key_start)
    }

    /// Returns the entries of a small top-level bucket, which is stored inline. Returns `None` if the bucket is not
    /// inline, if it was not found, or if the top-level buckets do not all fit into the root page of the database.
    pub fn inline_entries(&self, bucket_name: &[u8]) -> Option<Vec<BucketEntry>> {
        let bucket = self.bucket_value(bucket_name)?;
        parse_bucket_header(bucket).filter(|(root_page, _)| *root_page == 0)?;
        copy_entries(&Page::inline_unchecked(self.root_page, 0, inline_page_bytes(bucket)).ok()?)
    }

    /// Returns the entries of a top-level bucket that is inline, or whose leaf pages were all kept. Otherwise returns
    /// `None`. Free pages are ignored.
    pub fn kept_entries(&self, bucket_name: &[u8]) -> Option<Vec<BucketEntry>> {
        let (root_page, _) = parse_bucket_header(self.bucket_value(bucket_name)?)?;
        if root_page == 0 {
            return self.inline_entries(bucket_name);
        }
        let (mut pending, mut visited, mut entries) = (vec![root_page], HashSet::new(), Vec::new());
        while let Some(page_id) = pending.pop() {
            if !visited.insert(page_id) {
                return None;
            }
            if let Some(children) = self.pages.children.get(&page_id) {
                pending.extend(children.iter().rev());
            } else {
                entries.extend(copy_entries(&Page::new(page_id, 0, self.kept.as_ref()?.pages.get(&page_id)?).ok()?)?);
            }
        }
        Some(entries)
    }

    /// Returns the value that the root page of the database has for a bucket.
    fn bucket_value(&self, bucket_name: &[u8]) -> Option<&[u8]> {
        let root = Page::new(self.root_page, 0, &self.pages.root_leaf).ok()?;
        let bucket = root.leaf_elements().flatten().find(|found| found.is_bucket() && found.key == bucket_name)?;
        Some(bucket.value)
    }

    /// Returns whether all pages of the examined bucket were found, and the callback returned true for each of their
    /// entries.
    ///
    /// This is false if a page of the bucket is damaged. It is also false for a small bucket that is stored inline,
    /// because such a bucket has no tree. It is true if the database has no such bucket.
    pub fn has_valid_tree(mut self) -> bool {
        let mut pending = vec![self.root_page];
        while let Some(page_id) = pending.pop() {
            // A page is removed when it is visited, so the loop ends even if damaged pages refer to each other.
            match self.pages.children.remove(&page_id) {
                Some(children) => pending.extend(children),
                None if self.pages.valid_leaves.contains(page_id) => {}
                None => return false,
            }
        }
        true
    }
}

impl StreamedPageIndex {
    /// Adds a page to the index, unless the page is damaged. For a leaf page, first calls `visit_entry` for each entry.
    fn add_page(&mut self, page: &Page<'_>, visit_entry: &mut EntryCallback<'_>) {
        let mut is_valid = page.check_table().is_ok();
        if page.header.page_kind() == PageKind::Branch {
            if is_valid {
                let children = (0..page.element_count()).filter_map(|index| page.child_page_id(index));
                self.children.insert(page.id, children.collect());
            }
            return;
        }
        let (mut bucket_root_page, mut last_key_start) = (None, None);
        for element in page.leaf_elements() {
            let Ok(element) = element else {
                is_valid = false;
                continue;
            };
            if !element.is_bucket() {
                is_valid &= visit_entry(element.key, element.value);
                last_key_start = Some(key_prefix(element.key));
            } else if element.key == self.bucket_name {
                let (root_page, _) = parse_bucket_header(element.value).unwrap_or_default();
                bucket_root_page = Some(root_page);
            }
        }
        self.last_key_starts.extend(last_key_start.map(|key_start| (key_start, page.id)));
        if self.last_key_starts.len() == MAX_LAST_KEYS {
            self.last_key_starts.sort_unstable();
            self.last_key_starts.drain(..MAX_LAST_KEYS / 2);
        }
        match bucket_root_page {
            _ if !is_valid => {}
            // An inline bucket has the root page id 0. Page 0 is never a valid leaf, so an inline bucket is later
            // reported as having no valid tree.
            Some(root_page) => drop(self.children.insert(page.id, vec![root_page])),
            None => drop(self.valid_leaves.insert(page.id)),
        }
    }
}

/// Returns the entries of a leaf page, or `None` if one of them is damaged.
fn copy_entries(leaf: &Page<'_>) -> Option<Vec<BucketEntry>> {
    leaf.leaf_elements().map(|entry| entry.ok().map(|entry| (entry.key.into(), entry.value.into()))).collect()
}

/// Returns the first 8 bytes of a key as a big-endian number. A shorter key is filled with zeros.
fn key_prefix(key: &[u8]) -> u64 {
    key.iter().chain(&[0; 8]).take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::bulk::{EntryMap, build_database};
    use crate::encode::{NewLeafElement, encode_leaf, finish_page};

    /// Returns the found entries, and whether the bucket `large` is complete. `is_valid` is the result of the callback.
    fn find_entries(file: &[u8], chunk_len: usize, is_valid: bool) -> (Vec<BucketEntry>, bool) {
        let mut found = Vec::new();
        let mut finder = EntryFinder::new(file.len() as u64, b"large");
        for chunk in file.chunks(chunk_len) {
            finder.feed(chunk, &mut |key, value| {
                found.push((key.to_vec(), value.to_vec()));
                is_valid
            });
        }
        found.sort();
        (found, finder.has_valid_tree())
    }

    fn entries(count: u16) -> EntryMap {
        (0..count).map(|n| (n.to_be_bytes().to_vec(), vec![7; usize::from(n) * 40])).collect()
    }

    fn database(large: &EntryMap) -> Vec<u8> {
        let small = EntryMap::from([(b"small".to_vec(), b"value".to_vec())]);
        let buckets = BTreeMap::from([(b"large".to_vec(), large.clone()), (b"small".to_vec(), small)]);
        build_database(4096, &buckets).unwrap()
    }

    #[test]
    fn finds_all_entries_in_chunks_of_any_length() {
        let large = entries(500);
        let file = database(&large);
        let expected: Vec<_> = large.into_iter().collect();

        for chunk_len in [1000, 4096, 32 << 10, file.len()] {
            assert_eq!(find_entries(&file, chunk_len, true), (expected.clone(), true), "{chunk_len}");
        }
        assert_eq!(find_entries(&file, file.len(), false), (expected, false));
    }

    #[test]
    fn ignores_damaged_files() {
        for file in [vec![0; 100], vec![0xff; 100_000], vec![0; 100_000]] {
            assert_eq!(find_entries(&file, 4096, true), (Vec::new(), false));
        }
    }

    #[test]
    fn a_bucket_with_a_damaged_page_is_not_complete() {
        let mut file = database(&entries(300));
        // Overflow pages have no page header.
        let has_header = |page: &usize| file[page * 4096..][..8] == (*page as u64).to_le_bytes();
        let pages: Vec<usize> = (2..file.len() / 4096).filter(has_header).collect();
        assert!(pages.len() > 20);
        for page in pages {
            for byte in [0, 8] {
                file[page * 4096 + byte] ^= 0x40;
                assert!(!find_entries(&file, 4096, true).1, "page {page}, byte {byte}");
                file[page * 4096 + byte] ^= 0x40;
            }
        }
        assert!(find_entries(&file, 4096, true).1);
    }

    #[test]
    fn an_inline_bucket_is_not_complete() {
        assert_eq!(find_entries(&database(&entries(2)), 4096, true), (Vec::new(), false));
    }

    #[test]
    fn finds_the_last_key_and_inline_entries_without_free_pages() {
        for (count, last_key) in [(0, 0), (2, 1), (500, 499)] {
            let mut file = database(&entries(count));
            // A free page with a greater key.
            let free_page = file.len() as u64 / 4096;
            let leaf = encode_leaf(&[NewLeafElement::from_entry(&[0xff; 8], b"")]).unwrap();
            file.extend(finish_page(leaf, free_page, 4096).unwrap());
            let mut finder = EntryFinder::new(file.len() as u64, b"large");
            finder.feed(&file, &mut |_, _| true);

            assert_eq!(finder.last_key_prefix(), Some(last_key << 48));
            assert_eq!(finder.inline_entries(b"small"), Some(vec![(b"small".to_vec(), b"value".to_vec())]));
            assert_eq!(finder.inline_entries(b"absent"), None);
        }
    }
}

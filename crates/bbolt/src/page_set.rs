//! A set of page ids, stored as a bitmap.

use std::collections::BTreeSet;

use hashbrown::HashMap;

const WORD_BITS: u64 = 64;
/// The number of 64-bit words in a chunk of the bitmap. Small chunks save memory if the page ids are far apart, as in a
/// malicious freelist.
const CHUNK_WORDS: usize = 64;
const CHUNK_BITS: u64 = WORD_BITS * CHUNK_WORDS as u64;

/// A set of page ids, stored as a sparse bitmap. Empty parts of the bitmap take no memory, because a malicious file may
/// claim any number of pages.
#[derive(Debug, Default)]
pub(crate) struct PageSet {
    chunks: HashMap<u64, Box<[u64]>>,
    len: u64,
}

impl PageSet {
    /// Adds a page to the set. Returns true if the page is new, and false if the set already contained the page.
    pub(crate) fn insert(&mut self, page: u64) -> bool {
        let old_len = self.len;
        self.insert_range(page, 1);
        self.len > old_len
    }

    /// Adds `page_count` pages to the set, beginning with page `first_page`.
    pub(crate) fn insert_range(&mut self, first_page: u64, page_count: u64) {
        for WordMask { chunk_index, word_index, mask } in words_of(first_page, page_count) {
            let words = self.chunks.entry(chunk_index).or_insert_with(|| vec![0; CHUNK_WORDS].into_boxed_slice());
            if let Some(word) = words.get_mut(word_index) {
                self.len += u64::from((mask & !*word).count_ones());
                *word |= mask;
            }
        }
    }

    /// Returns whether the set contains at least one of the `page_count` pages that begin with page `first_page`.
    pub(crate) fn overlaps(&self, first_page: u64, page_count: u64) -> bool {
        words_of(first_page, page_count).any(|pages| self.word(pages.chunk_index, pages.word_index) & pages.mask != 0)
    }

    pub(crate) fn contains(&self, page: u64) -> bool {
        self.overlaps(page, 1)
    }

    /// Returns the number of pages in the set.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Calls `visit` with the first page and the number of pages for each range of pages that is neither in `self` nor
    /// in `other`. Only pages below `end_page` are searched.
    pub(crate) fn for_each_gap(&self, other: &Self, end_page: u64, visit: &mut dyn FnMut(u64, u64)) {
        let chunks: BTreeSet<u64> = self.chunks.keys().chain(other.chunks.keys()).copied().collect();
        let mut start = None;
        let mut page = 0;
        while page < end_page {
            let WordMask { chunk_index, word_index, .. } = word_of(page);
            if !chunks.contains(&chunk_index) {
                start = start.or(Some(page));
                page = chunks.range(chunk_index..).next().map_or(end_page, |next| next * CHUNK_BITS);
                continue;
            }
            let taken = self.word(chunk_index, word_index) | other.word(chunk_index, word_index);
            for bit in 0..WORD_BITS.min(end_page - page) {
                if taken & (1 << bit) == 0 {
                    start = start.or(Some(page + bit));
                } else if let Some(first) = start.take() {
                    visit(first, page + bit - first);
                }
            }
            page += WORD_BITS;
        }
        if let Some(first) = start {
            visit(first, end_page - first);
        }
    }

    fn word(&self, chunk_index: u64, word_index: usize) -> u64 {
        self.chunks.get(&chunk_index).and_then(|words| words.get(word_index)).copied().unwrap_or_default()
    }
}

/// The position of a 64-bit word in the bitmap, and a mask for one or more pages in this word.
struct WordMask {
    chunk_index: u64,
    /// The index of the word in the chunk.
    word_index: usize,
    /// Bit mask for the 64-bit word, with one bit set for each page of the range.
    mask: u64,
}

fn word_of(page: u64) -> WordMask {
    let within = page % CHUNK_BITS;
    // The word index is less than `CHUNK_WORDS`, so it fits into `usize` on every machine.
    let word_index = usize::try_from(within / WORD_BITS).unwrap_or_default();
    WordMask { chunk_index: page / CHUNK_BITS, word_index, mask: 1 << (within % WORD_BITS) }
}

/// Splits the `page_count` pages from page `first_page` into groups whose bits are in the same word of a bitmap. Reads
/// no bitmap.
fn words_of(first_page: u64, page_count: u64) -> impl Iterator<Item = WordMask> {
    let end = first_page.saturating_add(page_count);
    let mut page = first_page;
    std::iter::from_fn(move || {
        if page >= end {
            return None;
        }
        let first = word_of(page);
        let bits = (WORD_BITS - page % WORD_BITS).min(end - page);
        page += bits;
        let ones = if bits == WORD_BITS { u64::MAX } else { (1 << bits) - 1 };
        Some(WordMask { mask: ones * first.mask, ..first })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inserts_a_page_only_once() {
        let mut set = PageSet::default();
        for page in [0, 1, 63, 64, 32767, 32768, u64::MAX - 1] {
            assert!(!set.contains(page));
            assert!(set.insert(page));
            assert!(!set.insert(page));
            assert!(set.contains(page));
        }
        assert_eq!(set.len(), 7);
    }

    #[test]
    fn inserts_a_range_like_single_pages() {
        for (first, count) in [(0, 1), (5, 0), (62, 4), (64, 64), (4_090, 70), (100, 9_000)] {
            let (mut whole, mut single) = (PageSet::default(), PageSet::default());
            for set in [&mut whole, &mut single] {
                set.insert(first + 1);
            }
            whole.insert_range(first, count);
            for page in first..first + count {
                single.insert(page);
            }
            assert_eq!((whole.len(), &whole.chunks), (single.len(), &single.chunks), "{first} {count}");
            assert_eq!(whole.overlaps(first, count), count > 0);
            let end = (first + count).max(first + 2);
            assert!(!whole.overlaps(end, 10_000), "{first} {count}");
            assert!(whole.overlaps(first, end + 1));
        }
    }

    #[test]
    fn finds_the_ranges_that_are_in_neither_set() {
        let (mut one, mut other) = (PageSet::default(), PageSet::default());
        for page in [0, 1, 5, 100_000] {
            one.insert(page);
        }
        for page in [2, 6, 64] {
            other.insert(page);
        }
        let mut runs = Vec::new();
        one.for_each_gap(&other, 100_010, &mut |first, count| runs.push((first, count)));
        assert_eq!(runs, [(3, 2), (7, 57), (65, 99_935), (100_001, 9)]);
    }

    #[test]
    fn finds_gaps_in_a_huge_range_quickly() {
        let mut runs = Vec::new();
        let mut set = PageSet::default();
        set.insert(0);
        set.for_each_gap(&PageSet::default(), 1 << 35, &mut |first, count| runs.push((first, count)));
        assert_eq!(runs, [(1, (1 << 35) - 1)]);
    }
}

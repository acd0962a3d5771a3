//! Builds an outline from the bytes of a database.

use std::mem;

use super::packing::pack;
use super::{OVER_LIMIT, Outline};
use crate::Defect;
use crate::encode::{NewLeafElement, encode_leaf};
use crate::key_order::{AllowedKeyRange, check_leaf};
use crate::layout::{META, META_SIZE};
use crate::meta::Meta;
use crate::page::{Page, PageHeader, PageKind};

/// The maximum size of an outline in bytes.
const MAX_OUTLINE_LEN: usize = 512 << 20;

/// The number of bytes of a page, including its overflow pages, that are examined at most.
const MAX_PAGE_LEN: u64 = 64 << 20;

/// How often the bytes of a file may be examined on average. Free pages can claim the same overflow pages, so a crafted
/// file would otherwise take quadratic time.
const MAX_PASSES: u64 = 16;

/// The number of bytes that are reserved for each digest of a page.
const USUAL_DIGEST_LEN: usize = 32;

/// Replaces values by what their check needs of them.
pub trait Digester {
    /// Returns whether the values of a leaf page are replaced. A page does not name its bucket, so its first key decides.
    fn selects(&self, first_key: &[u8]) -> bool;

    /// Appends the digest of an entry to `out`. The entry may be on a free page, and have any content. Zero bytes in a
    /// digest take almost no space.
    fn digest(&self, key: &[u8], value: &[u8], out: &mut Vec<u8>);
}

/// Builds an [`Outline`] while a database passes from its start to its end.
#[derive(Debug)]
pub struct OutlineBuilder<D> {
    digester: D,
    outline: Outline,
    /// The valid metas that have passed.
    metas: Vec<Meta>,
    /// The bytes from the start of the next page on, if they came in an earlier chunk.
    pending: Vec<u8>,
    examined_len: u64,
    failure: Option<Defect>,
}

impl<D: Digester> OutlineBuilder<D> {
    /// Starts an outline.
    pub fn new(digester: D) -> Self {
        let outline = Outline::default();
        Self { digester, outline, metas: Vec::new(), pending: Vec::new(), examined_len: 0, failure: None }
    }

    /// Returns the digester, which may have collected something.
    pub fn digester_mut(&mut self) -> &mut D {
        &mut self.digester
    }

    /// Adds the next bytes of the file. Bytes after the last page of the database are ignored.
    pub fn feed(&mut self, mut chunk: &[u8]) {
        let mut pending = mem::take(&mut self.pending);
        // Only a page that crosses the end of a chunk is copied.
        while !pending.is_empty() && !chunk.is_empty() {
            let missing = self.needed_len(&pending).saturating_sub(pending.len());
            let (taken, rest) = chunk.split_at(missing.min(chunk.len()));
            pending.extend_from_slice(taken);
            let added = pending.len() - self.add_pages(&pending).len();
            pending.drain(..added);
            chunk = rest;
        }
        pending.extend_from_slice(self.add_pages(chunk));
        self.pending = pending;
    }

    /// Returns the outline of a file with `database_len` bytes.
    ///
    /// # Errors
    /// A defect of the meta pages, without which no page can be found; or [`OVER_LIMIT`].
    pub fn finish(self, database_len: u64) -> Result<Outline, Defect> {
        let lacks_meta = self.next_id() < 2;
        let too_small = || lacks_meta.then(|| Defect::new("database-too-small", "the file ends within its meta pages"));
        self.failure.or_else(too_small).map_or(Ok(Outline { database_len, ..self.outline }), Err)
    }

    fn next_id(&self) -> u64 {
        self.outline.ends.len() as u64
    }

    /// Returns the number of pages of the database that have not passed yet.
    fn remaining_pages(&self) -> u64 {
        self.metas.iter().map(|meta| meta.high_water_mark).fold(2, u64::max).saturating_sub(self.next_id())
    }

    /// Returns the header of the next page, if that page can be part of a tree or the freelist.
    fn candidate(&self, bytes: &[u8]) -> Option<PageHeader> {
        let header = PageHeader::decode(bytes).filter(|header| header.id == self.next_id() && header.id >= 2)?;
        let has_use = match header.page_kind() {
            PageKind::Branch | PageKind::Leaf => true,
            PageKind::Freelist => self.metas.iter().any(|meta| meta.freelist == header.id),
            PageKind::Meta | PageKind::Unknown => false,
        };
        (has_use && header.page_count() <= self.remaining_pages()).then_some(header)
    }

    /// Returns how many bytes the next page needs, as far as its first `bytes` show.
    fn needed_len(&self, bytes: &[u8]) -> usize {
        let len = self.candidate(bytes).map_or(1, PageHeader::page_count) * self.outline.page_size as u64;
        usize::try_from(len.min(MAX_PAGE_LEN)).unwrap_or(usize::MAX).max(META + META_SIZE)
    }

    /// Adds the complete pages at the start of `bytes`. Returns the bytes that are still needed.
    fn add_pages<'b>(&mut self, mut bytes: &'b [u8]) -> &'b [u8] {
        while self.failure.is_none() && self.remaining_pages() > 0 {
            let Some(page) = bytes.get(..self.needed_len(bytes)) else { return bytes };
            if self.outline.page_size == 0 {
                match Meta::decode(page, 0) {
                    Ok(meta) => self.outline.page_size = meta.page_size as usize,
                    Err(defect) => self.failure = Some(defect),
                }
                continue;
            }
            self.add_page(page);
            self.failure = self.check_limits().err();
            // Overflow pages are not skipped, because a free page can claim pages that are in use.
            bytes = bytes.get(self.outline.page_size..).unwrap_or_default();
        }
        &[]
    }

    fn check_limits(&self) -> Result<(), Defect> {
        let Outline { packed, ends, page_size, .. } = &self.outline;
        if packed.len() + size_of_val(ends.as_slice()) > MAX_OUTLINE_LEN {
            let message = format!("its pages and keys need more than {} MiB of memory", MAX_OUTLINE_LEN >> 20);
            return Err(Defect::new(OVER_LIMIT, message));
        }
        if self.examined_len / MAX_PASSES > self.next_id() * *page_size as u64 + MAX_PAGE_LEN {
            return Err(Defect::new(OVER_LIMIT, "too many of its pages overlap"));
        }
        Ok(())
    }

    fn add_page(&mut self, bytes: &[u8]) {
        let page_id = self.next_id();
        if page_id < 2 {
            self.metas.extend(Meta::decode(bytes, page_id));
            pack(bytes.get(..META + META_SIZE).unwrap_or_default(), &mut self.outline.packed);
        } else if let Some(header) = self.candidate(bytes) {
            self.examined_len += bytes.len() as u64;
            let is_whole = header.page_count() * self.outline.page_size as u64 <= MAX_PAGE_LEN;
            let kept = match Page::new(page_id, 0, bytes) {
                Ok(page) if header.page_kind() == PageKind::Leaf => self.add_leaf(&page),
                _ => is_whole.then(|| pack(bytes, &mut self.outline.packed)),
            };
            if kept.is_none() && !is_whole {
                self.outline.too_large.insert(page_id);
            }
        }
        self.outline.ends.push(u32::try_from(self.outline.packed.len()).unwrap_or(u32::MAX));
    }

    /// Adds a leaf, unless it would have a defect in any tree. The copy has a new layout, which would hide that defect.
    fn add_leaf(&mut self, page: &Page<'_>) -> Option<()> {
        let (mut elements, mut is_valid) = (Vec::with_capacity(page.element_count()), true);
        check_leaf(page, AllowedKeyRange::default(), |element| match element {
            Ok(found) => elements.push(NewLeafElement { flags: found.flags, key: found.key, value: found.value }),
            Err(_) => is_valid = false,
        });
        if !is_valid {
            return None;
        }
        let mut digests = Vec::with_capacity(elements.len() * USUAL_DIGEST_LEN);
        let has_buckets = elements.iter().any(|element| element.flags != 0);
        if !has_buckets && elements.first().is_some_and(|first| self.digester.selects(first.key)) {
            let mut ranges = Vec::with_capacity(elements.len());
            for element in &elements {
                let start = digests.len();
                self.digester.digest(element.key, element.value, &mut digests);
                ranges.push(start..digests.len());
            }
            for (element, range) in elements.iter_mut().zip(ranges) {
                element.value = digests.get(range)?;
            }
            self.outline.with_digests.insert(page.id);
        }
        let mut copy = encode_leaf(&elements).ok()?;
        page.header.write_to(&mut copy);
        pack(&copy, &mut self.outline.packed);
        Some(())
    }
}

//! Builds small databases in memory.

use std::collections::BTreeMap;
use std::io::{self, Cursor};

use crate::EntryMap;
use crate::bulk::NewDatabaseWriter;
use crate::encode::finish_page;
use crate::layout::{
    FREELIST_COUNT_OVERFLOW, FREELIST_PAGE_FLAG, MAX_PAGE_SIZE, MIN_PAGE_SIZE, PAGE_HEADER_SIZE, write_field,
};
use crate::meta::Meta;
use crate::page::PageHeader;

/// Builds a bbolt database in memory. The database can contain a freelist.
#[derive(Debug, Clone)]
pub(super) struct DatabaseBuilder {
    page_size: u32,
    inline: bool,
    free_pages: Option<u64>,
    sequence: u64,
}

impl DatabaseBuilder {
    /// Creates a builder for databases with the given page size in bytes. `page_size` is rounded up to a power of two
    /// from 512 bytes to 16 MiB.
    pub(super) fn new(page_size: u32) -> Self {
        let page_size = page_size.clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE).next_power_of_two();
        Self { page_size, inline: true, free_pages: None, sequence: 0 }
    }

    /// Stores small buckets in their own pages. bbolt would store a small bucket inline, inside the value of its parent
    /// bucket.
    pub(super) fn without_inline_buckets(mut self) -> Self {
        self.inline = false;
        self
    }

    /// Adds `free_page_count` free pages and a freelist page that lists them.
    pub(super) fn with_free_pages(mut self, free_page_count: u64) -> Self {
        self.free_pages = Some(free_page_count);
        self
    }

    /// Sets the bbolt sequence number of every bucket, including the root bucket.
    pub(super) fn with_bucket_sequences(mut self, sequence: u64) -> Self {
        self.sequence = sequence;
        self
    }

    /// Returns the bytes of a database that contains `buckets`.
    ///
    /// # Errors
    /// The errors of [`NewDatabaseWriter`], if an entry does not fit into a page.
    pub(super) fn build(&self, buckets: &BTreeMap<Vec<u8>, EntryMap>) -> io::Result<Vec<u8>> {
        let mut writer = NewDatabaseWriter::new(Cursor::new(Vec::new()), self.page_size);
        writer.inlines_buckets = self.inline;
        for (name, entries) in buckets {
            writer.begin_bucket(name, self.sequence)?;
            for (key, value) in entries {
                writer.write_entry(key, value)?;
            }
        }
        let (file, meta) = writer.finish(self.sequence)?;
        let bytes = file.into_inner();
        match self.free_pages {
            None => Ok(bytes),
            Some(free_pages) => append_freelist(bytes, &meta, free_pages),
        }
    }
}

/// Appends free pages and a freelist page to a database, and updates both meta pages.
fn append_freelist(mut database_bytes: Vec<u8>, meta: &Meta, free_page_count: u64) -> io::Result<Vec<u8>> {
    let (page_size, first) = (meta.page_size as usize, meta.high_water_mark);
    for _ in 0..free_page_count {
        database_bytes.resize(database_bytes.len() + page_size, 0);
    }
    let mut page_bytes = vec![0; PAGE_HEADER_SIZE];
    let count = u16::try_from(free_page_count).unwrap_or(FREELIST_COUNT_OVERFLOW);
    PageHeader { id: 0, flags: FREELIST_PAGE_FLAG, count, overflow: 0 }.write_to(&mut page_bytes);
    if count == FREELIST_COUNT_OVERFLOW {
        page_bytes.extend_from_slice(&free_page_count.to_le_bytes());
    }
    let freelist = first.saturating_add(free_page_count);
    page_bytes.extend((first..freelist).flat_map(u64::to_le_bytes));
    database_bytes
        .extend(finish_page(page_bytes, freelist, page_size).map_err(|defect| io::Error::other(defect.message))?);
    let high_water_mark = (database_bytes.len() / page_size) as u64;
    let last = Meta { freelist, high_water_mark, ..meta.clone() };
    let before = Meta { txid: last.txid.saturating_sub(1), ..last.clone() };
    write_field(&mut database_bytes, 0, &last.encode(0));
    write_field(&mut database_bytes, page_size, &before.encode(1));
    Ok(database_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_up_an_invalid_page_size() {
        for (asked, got) in [(0, 512), (513, 1024), (4096, 4096), (u32::MAX, 16 << 20)] {
            assert_eq!(DatabaseBuilder::new(asked).page_size, got);
        }
    }
}

//! Reads and writes the two meta pages of a bbolt database, and selects the newest valid one.

use std::io;

use crate::ReadAt;
use crate::layout::{
    MAGIC, MAX_PAGE_SIZE, MAX_TXID, META, META_CHECKSUM, META_FREELIST, META_MAGIC, META_PAGE_FLAG, META_PAGE_SIZE,
    META_PGID, META_ROOT, META_SEQUENCE, META_SIZE, META_TXID, META_VERSION, MIN_PAGE_SIZE, PAGE_FLAGS, PAGE_ID,
    VERSION, read_u32_at, read_u64_at, write_field,
};
use crate::{Defect, ReadError};

/// The value of [`Meta::freelist`] if the database has no stored freelist. Databases that etcd wrote on Linux never
/// have one.
pub const PGID_NO_FREELIST: u64 = u64::MAX;

const META_END: usize = META + META_SIZE;

/// The content of a meta page, without magic number, version and checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meta {
    /// The page size of the database in bytes, a power of two.
    pub page_size: u32,
    /// The page id of the root bucket's root page.
    pub root: u64,
    /// The sequence number of the root bucket. etcd does not use sequence numbers.
    pub sequence: u64,
    /// The page id of the freelist, or [`PGID_NO_FREELIST`].
    pub freelist: u64,
    /// The lowest page id that was never used. The database consists of all pages below this id.
    pub high_water_mark: u64,
    /// The id of the transaction that wrote the meta page.
    pub txid: u64,
}

impl Meta {
    /// Decodes a meta from the bytes of meta page `page_id` (0 or 1).
    ///
    /// # Errors
    /// bbolt's `invalid database`, `version mismatch` or `checksum error`, or an invalid page size.
    pub fn decode(page_bytes: &[u8], page_id: u64) -> Result<Self, Defect> {
        let short = || {
            Defect::new("database-too-small", format!("page {page_id}: the page is too small for a meta"))
                .on_page(page_id)
        };
        let meta = page_bytes.get(META..META_END).ok_or_else(short)?;
        let field32 = |at| read_u32_at(meta, at).ok_or_else(short);
        let field64 = |at| read_u64_at(meta, at).ok_or_else(short);
        let defect = |code, message: String| Defect::new(code, format!("page {page_id}: {message}")).on_page(page_id);

        let magic = field32(META_MAGIC)?;
        if magic != MAGIC {
            return Err(defect("meta-magic", format!("invalid database: magic {magic:08x}, not {MAGIC:08x}")));
        }
        let version = field32(META_VERSION)?;
        if version != VERSION {
            return Err(defect("meta-version", format!("version mismatch: {version}, not {VERSION}")));
        }
        let (stored, computed) = (field64(META_CHECKSUM)?, checksum_of(meta));
        if stored != computed {
            let message = format!("checksum error: stored {stored:016x}, computed {computed:016x}");
            return Err(defect("meta-checksum", message));
        }
        let page_size = field32(META_PAGE_SIZE)?;
        if !page_size.is_power_of_two() || !(MIN_PAGE_SIZE..=MAX_PAGE_SIZE).contains(&page_size) {
            let message =
                format!("the page size {page_size} is not a power of two from {MIN_PAGE_SIZE} to {MAX_PAGE_SIZE}");
            return Err(defect("meta-page-size", message));
        }
        Ok(Self {
            page_size,
            root: field64(META_ROOT)?,
            sequence: field64(META_SEQUENCE)?,
            freelist: field64(META_FREELIST)?,
            high_water_mark: field64(META_PGID)?,
            txid: field64(META_TXID)?,
        })
    }

    /// Returns whether two metas are equal except for the transaction id. This is true for a snapshot, because bbolt's
    /// `Tx.WriteTo` writes the same meta twice and changes only the transaction id.
    pub(crate) fn eq_except_txid(&self, other: &Self) -> bool {
        Self { txid: other.txid, ..self.clone() } == *other
    }

    /// Returns a defect if the transaction id is too large.
    pub(crate) fn txid_defect(&self) -> Option<Defect> {
        (self.txid > MAX_TXID).then(|| {
            let message = format!("transaction id {} is too great, the limit is {MAX_TXID}", self.txid);
            Defect::new("meta-txid", message)
        })
    }

    /// Encodes the complete meta page `page_id` (0 or 1).
    pub fn encode(&self, page_id: u64) -> Vec<u8> {
        let mut meta = [0; META_SIZE];
        write_field(&mut meta, META_MAGIC, &MAGIC.to_le_bytes());
        write_field(&mut meta, META_VERSION, &VERSION.to_le_bytes());
        write_field(&mut meta, META_PAGE_SIZE, &self.page_size.to_le_bytes());
        write_field(&mut meta, META_ROOT, &self.root.to_le_bytes());
        write_field(&mut meta, META_SEQUENCE, &self.sequence.to_le_bytes());
        write_field(&mut meta, META_FREELIST, &self.freelist.to_le_bytes());
        write_field(&mut meta, META_PGID, &self.high_water_mark.to_le_bytes());
        write_field(&mut meta, META_TXID, &self.txid.to_le_bytes());
        let checksum = checksum_of(&meta);
        write_field(&mut meta, META_CHECKSUM, &checksum.to_le_bytes());

        let mut bytes = vec![0; self.page_size as usize];
        write_field(&mut bytes, PAGE_ID, &page_id.to_le_bytes());
        write_field(&mut bytes, PAGE_FLAGS, &META_PAGE_FLAG.to_le_bytes());
        write_field(&mut bytes, META, &meta);
        bytes
    }
}

/// Computes the checksum of a meta: the FNV-1a 64 hash of all fields before the checksum, like Go's `hash/fnv`.
fn checksum_of(meta_bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    meta_bytes.iter().take(META_CHECKSUM).fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

/// The newest valid meta of a database, and the other meta or its defect.
#[derive(Debug)]
pub(crate) struct Metas {
    pub(crate) meta: Meta,
    pub(crate) other: Result<Meta, Defect>,
}

/// Reads the newest valid meta of a database. No page except the two meta pages is read.
///
/// # Errors
/// A failed read, or the defects of both metas.
pub fn newest_meta<R: ReadAt>(source: &R) -> Result<Meta, ReadError> {
    read_metas(source).map(|chosen| chosen.meta)
}

/// Returns the metas that can be read and are valid, the newest one first.
pub fn valid_metas<R: ReadAt>(source: &R) -> Vec<Meta> {
    read_metas(source).into_iter().flat_map(|Metas { meta, other }| std::iter::once(meta).chain(other)).collect()
}

/// Reads both meta pages and selects the valid one with the higher transaction id, like bbolt's `DB.meta`.
///
/// Meta page 1 begins at the offset `page size`. If meta page 0 is damaged, the page size is unknown, and meta page 1
/// is searched at every allowed page size, as in bbolt's `DB.getPageSizeFromSecondMeta`.
pub(crate) fn read_metas<R: ReadAt>(source: &R) -> Result<Metas, ReadError> {
    let defect = match read_meta(source, 0, 0)? {
        Ok(first) => {
            return Ok(match read_second_meta(source, first.page_size)? {
                Ok(second) if second.txid > first.txid => Metas { meta: second, other: Ok(first) },
                other => Metas { meta: first, other },
            });
        }
        Err(defect) => defect,
    };
    for page_size in page_sizes() {
        if let Ok(second) = read_second_meta(source, page_size)? {
            return Ok(Metas { meta: second, other: Err(defect) });
        }
    }
    Err(ReadError::Damaged(vec![defect, no_second_meta()]))
}

fn page_sizes() -> impl Iterator<Item = u32> {
    std::iter::successors(Some(MIN_PAGE_SIZE), |size| size.checked_mul(2)).take_while(|size| *size <= MAX_PAGE_SIZE)
}

fn no_second_meta() -> Defect {
    let message = format!("page 1: found no valid meta at any page size from {MIN_PAGE_SIZE} to {MAX_PAGE_SIZE}");
    Defect::new("meta-missing", message).on_page(1)
}

fn read_second_meta<R: ReadAt>(source: &R, page_size: u32) -> io::Result<Result<Meta, Defect>> {
    Ok(read_meta(source, u64::from(page_size), 1)?.and_then(|meta| {
        if meta.page_size == page_size {
            return Ok(meta);
        }
        let message =
            format!("page 1: the meta has page size {}, but the file has page size {page_size}", meta.page_size);
        Err(Defect::new("meta-page-size", message).on_page(1))
    }))
}

/// Reads a meta, or finds its defect. A failed read is the outer error, because the other meta must not be used instead:
/// it may belong to an older transaction.
fn read_meta<R: ReadAt>(source: &R, page_offset: u64, page_id: u64) -> io::Result<Result<Meta, Defect>> {
    let end = page_offset.saturating_add(META_END as u64);
    if source.len() < end {
        let message = format!("page {page_id}: the file has {} bytes, but the meta ends at byte {end}", source.len());
        return Ok(Err(Defect::new("database-too-small", message).on_page(page_id).at_offset(source.len())));
    }
    let mut bytes = [0; META_END];
    let meta = match source.read_exact_at(&mut bytes, page_offset) {
        Ok(()) => Meta::decode(&bytes, page_id),
        Err(error) => Err(error.downcast::<Defect>()?.on_page(page_id)),
    };
    Ok(meta.map_err(|defect| defect.at_offset(page_offset)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::error_codes;

    fn example(txid: u64) -> Meta {
        Meta { page_size: 4096, root: 4, sequence: 0, freelist: PGID_NO_FREELIST, high_water_mark: 5, txid }
    }

    fn stored_checksum(page: &[u8]) -> u64 {
        read_u64_at(page, META + META_CHECKSUM).unwrap()
    }

    #[test]
    fn computes_the_same_meta_checksum_as_bbolt() {
        assert_eq!(stored_checksum(&example(14).encode(0)), 0x9d37_ee3d_f4e8_ef0c);
        assert_eq!(stored_checksum(&example(13).encode(1)), 0xfa28_4359_15b6_cd6f);
    }

    #[test]
    fn decodes_an_encoded_meta() {
        let meta = Meta { page_size: 16384, root: 7, sequence: 9, freelist: 3, high_water_mark: 100, txid: 1 << 40 };
        let page = meta.encode(1);
        assert_eq!(page.len(), 16384);
        assert_eq!(Meta::decode(&page, 1), Ok(meta));
    }

    #[test]
    fn detects_every_flipped_bit_in_a_meta() {
        let page = example(14).encode(0);
        for bit in 0..META_SIZE * 8 {
            let mut damaged = page.clone();
            damaged[META + bit / 8] ^= 1 << (bit % 8);
            let code = Meta::decode(&damaged, 0).unwrap_err().code;
            assert!(["meta-magic", "meta-version", "meta-checksum"].contains(&code), "{bit}: {code}");
        }
    }

    #[test]
    fn selects_the_valid_meta_with_the_higher_transaction_id() {
        for (first, second, winner) in [(14, 13, 14), (14, 15, 15), (14, 14, 14)] {
            let file = [example(first).encode(0), example(second).encode(1)].concat();
            assert_eq!(read_metas(&file).unwrap().meta.txid, winner);
        }
    }

    #[test]
    fn finds_meta_1_at_every_page_size_if_meta_0_is_damaged() {
        for page_size in page_sizes() {
            let meta = Meta { page_size, ..example(13) };
            let file = [vec![0; page_size as usize], meta.encode(1)].concat();
            let chosen = read_metas(&file).unwrap();
            assert_eq!(chosen.meta, meta);
            assert_eq!(chosen.other.unwrap_err().code, "meta-magic");
        }
    }

    #[test]
    fn rejects_a_meta_1_with_another_page_size() {
        let other = Meta { page_size: 8192, ..example(15) };
        let file = [example(14).encode(0), other.encode(1)].concat();
        let chosen = read_metas(&file).unwrap();
        assert_eq!((chosen.meta.txid, chosen.other.unwrap_err().code), (14, "meta-page-size"));
    }

    #[test]
    fn rejects_invalid_page_sizes() {
        for page_size in [0, 1, 256, 513, 4097, 32 << 20, u32::MAX] {
            let mut page = example(1).encode(0);
            write_field(&mut page, META + META_PAGE_SIZE, &page_size.to_le_bytes());
            let sum = checksum_of(&page[META..META_END]);
            write_field(&mut page, META + META_CHECKSUM, &sum.to_le_bytes());
            assert_eq!(Meta::decode(&page, 0).unwrap_err().code, "meta-page-size");
        }
    }

    #[test]
    fn reports_the_defects_of_both_metas() {
        let codes = |len| error_codes(read_metas(&vec![0; len]).unwrap_err());
        assert_eq!(codes(8192), ["meta-magic", "meta-missing"]);
        assert_eq!(codes(79), ["database-too-small", "meta-missing"]);
    }
}

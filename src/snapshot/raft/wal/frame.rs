//! Encodes and decodes the file names of WAL segments and the frames in a segment.

use prost::Message;

use crate::snapshot::raft::messages::WalRecord;
use crate::snapshot::schema::proto::{FieldValue, parse_fields};

/// Size of a WAL segment in bytes: 64 million, not 64 MiB. etcd allocates the whole segment before it writes records to
/// it.
pub const SEGMENT_SIZE: u64 = 64_000_000;

/// Smallest unit that a disk writes completely or not at all, as assumed by etcd (`decoder.go: minSectorSize`).
const SECTOR_SIZE: usize = 512;

/// Size in bytes of the length word, which is the number at the start of each frame.
pub(super) const LENGTH_WORD_SIZE: u64 = 8;
/// Each WAL record is padded to a multiple of eight bytes.
const ALIGNMENT: u64 = 8;
/// Mask for the bits of a length word that contain the size of the record without its padding.
const LENGTH_MASK: u64 = (1 << 56) - 1;
/// Bit of a length word that is set if the record has padding. Bits 56 to 58 then contain the size of the padding.
const PADDING_FLAG: u64 = 1 << 63;
const PADDING_SHIFT: u32 = 56;

/// Returns the file name of the WAL segment that a restore writes. A restored WAL has only one segment.
pub fn first_segment_name() -> String {
    segment_name(0, 0)
}

/// Returns the file name of a WAL segment. The name contains the sequence number and the first raft index of the
/// segment.
pub(super) fn segment_name(sequence: u64, first_index: u64) -> String {
    format!("{sequence:016x}-{first_index:016x}{EXTENSION}")
}

/// File name extension of a WAL segment.
pub(super) const EXTENSION: &str = ".wal";

/// Parses the sequence number and the first raft index in the file name of a WAL segment. Returns `None` for any other
/// file name.
pub(super) fn parse_segment_name(segment_file_name: &str) -> Option<(u64, u64)> {
    let (sequence, index) = segment_file_name.strip_suffix(EXTENSION)?.split_once('-')?;
    let number = |text: &str| u64::from_str_radix(text, 16).ok();
    let (sequence, index) = (number(sequence)?, number(index)?);
    // A name such as `0-0.wal` is rejected, because etcd writes all leading zeros. Otherwise, two files could have the
    // same sequence number and index.
    (segment_name(sequence, index) == segment_file_name).then_some((sequence, index))
}

/// The decoded length word at the start of a WAL frame: the size of the record and the size of its padding, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WalFrameLength {
    pub(super) record_len: u64,
    pub(super) padding_len: u64,
}

impl WalFrameLength {
    /// Computes the size of the padding for a record of `record_len` bytes, and returns both sizes.
    pub(super) fn for_record(record_len: u64) -> Self {
        Self { record_len, padding_len: (ALIGNMENT - record_len % ALIGNMENT) % ALIGNMENT }
    }

    pub(super) fn to_word(self) -> u64 {
        if self.padding_len == 0 {
            self.record_len
        } else {
            self.record_len | PADDING_FLAG | self.padding_len << PADDING_SHIFT
        }
    }

    /// Parses a length word, which must not be zero. Returns `None` for a value that etcd never writes.
    pub(super) fn from_word(word: u64) -> Option<Self> {
        let length = Self::for_record(word & LENGTH_MASK);
        (length.to_word() == word).then_some(length)
    }

    /// Returns the size of the record with its padding.
    pub(super) fn padded_len(self) -> u64 {
        // The padded size can't overflow, because the size of a record has at most 56 bits.
        self.record_len + self.padding_len
    }
}

/// Splits `bytes` into the record of the first frame and the bytes after this frame. Returns `None` if `bytes` do not
/// start with a frame that contains a WAL record. The CRC is not checked.
pub(super) fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (word, after_word) = bytes.split_first_chunk()?;
    let length = WalFrameLength::from_word(u64::from_le_bytes(*word))?;
    let (frame, after_frame) = after_word.split_at_checked(usize::try_from(length.padded_len()).ok()?)?;
    let record = frame.get(..usize::try_from(length.record_len).ok()?)?;
    let mut fields = parse_fields(record);
    let is_wal_record = matches!(
        (fields.next(), fields.next(), fields.next(), fields.next()),
        (
            Some(Ok((1, FieldValue::Varint(_)))),
            Some(Ok((2, FieldValue::Varint(_)))),
            None | Some(Ok((3, FieldValue::Bytes(_)))),
            None
        )
    );
    is_wal_record.then_some((record, after_frame))
}

/// Returns true if one of the disk sectors of `frame` contains only zeros. Such a sector is a sign of an interrupted
/// write.
///
/// `frame` is a record with its padding, and starts at byte `frame_offset` of the newest segment. The rule is the same
/// as in etcd's `isTornEntry` in `decoder.go`.
pub(super) fn has_zeroed_sector(frame_offset: u64, frame: &[u8]) -> bool {
    let into = usize::try_from(frame_offset % SECTOR_SIZE as u64).unwrap_or_default();
    let (first, rest) = frame.split_at_checked(SECTOR_SIZE - into).unwrap_or((frame, &[]));
    let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_SIZE));
    sectors.any(|sector| !sector.is_empty() && sector.iter().all(|byte| *byte == 0))
}

/// Encodes the frames of a WAL segment and updates the running CRC.
#[derive(Debug, Default)]
pub(super) struct WalEncoder {
    out: Vec<u8>,
    crc: u32,
}

impl WalEncoder {
    /// Appends a CRC record, which contains the current CRC. Every segment must start with a CRC record.
    pub(super) fn push_crc(&mut self) {
        self.push_frame(&WalRecord { record_type: WalRecord::CRC, crc: self.crc.into(), data: None });
    }

    /// Appends a record with the given type and data.
    pub(super) fn push_record(&mut self, record_type: u64, data: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, data);
        self.push_frame(&WalRecord { record_type, crc: self.crc.into(), data: Some(data.to_vec()) });
    }

    fn push_frame(&mut self, record: &WalRecord) {
        let record = record.encode_to_vec();
        let length = WalFrameLength::for_record(record.len() as u64);
        self.out.extend_from_slice(&length.to_word().to_le_bytes());
        self.out.extend_from_slice(&record);
        self.out.extend((0..length.padding_len).map(|_| 0));
    }

    /// Returns the encoded bytes and clears the buffer. The running CRC is kept for the next segment.
    pub(super) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn encodes_length_words_like_etcd() {
        for (record, word) in [(4, 0x8400_0000_0000_0004), (0x1f, 0x8100_0000_0000_001f), (0x70, 0x70)] {
            let length = WalFrameLength::for_record(record);
            assert_eq!(length.to_word(), word);
            assert_eq!(WalFrameLength::from_word(word), Some(length));
        }
    }

    #[test]
    fn rejects_length_words_that_etcd_never_writes() {
        for word in [4, 0x8400_0000_0000_0005, 0x8000_0000_0000_0008, 0x0400_0000_0000_0004, 0xc400_0000_0000_0004] {
            assert_eq!(WalFrameLength::from_word(word), None, "{word:x}");
        }
    }

    #[test]
    fn parses_segment_names_in_one_spelling_only() {
        let name = segment_name(0x1a, u64::MAX);
        assert_eq!(name, "000000000000001a-ffffffffffffffff.wal");
        assert_eq!(parse_segment_name(&name), Some((0x1a, u64::MAX)));
        for odd in [
            "000000000000001A-0000000000000000.wal",
            "1a-0.wal",
            "000000000000001a-+000000000000000.wal",
            "000000000000001a-0000000000000000.wal.broken",
            "000000000000001a.wal",
            "0.tmp",
            "",
        ] {
            assert_eq!(parse_segment_name(odd), None, "{odd}");
        }
    }

    #[test]
    fn finds_zeroed_sectors_at_their_offsets_in_the_file() {
        let mut frame = vec![1; 1600];
        assert!(!has_zeroed_sector(100, &frame));
        frame[400..912].fill(0);
        // The frame starts at byte 100 of the file, so bytes 412 to 923 of the frame are one sector.
        assert!(!has_zeroed_sector(100, &frame));
        frame[912..924].fill(0);
        assert!(has_zeroed_sector(100, &frame));
        assert!(has_zeroed_sector(112, &frame));
        // The last sector of a frame can contain nothing but padding.
        let padded = [vec![1; 24], vec![0; 4]].concat();
        assert!(has_zeroed_sector(SECTOR_SIZE as u64 - 24, &padded) && !has_zeroed_sector(0, &padded));
        assert!(!has_zeroed_sector(0, &[]));
    }

    proptest! {
        #[test]
        fn length_words_round_trip(word: u64) {
            if let Some(length) = WalFrameLength::from_word(word) {
                prop_assert_eq!(length.to_word(), word);
                prop_assert_eq!(length.padded_len() % ALIGNMENT, 0);
            }
        }
    }
}

//! Tests with truncated archives and flipped bits.

use std::io::Read;

use super::super::layout::{BLOCK_LEN, SNAPSHOT_ENTRY};
use super::*;

/// Checks that a damaged archive is rejected, or that the damage does not change the database and the manifest. Returns
/// whether the archive is rejected.
fn is_rejected(damaged: &[u8], expected: &(SnapshotFileInfo, Vec<u8>), what: &str) -> bool {
    match extract_bytes(damaged) {
        Ok((extracted, database)) => {
            assert_eq!(
                (&expected.0.trailer, &expected.0.manifest),
                (&extracted.trailer, &extracted.manifest),
                "{what}"
            );
            assert!(expected.1 == database, "{what}");
            false
        }
        Err(Error::Corrupt { defects, .. }) => {
            assert!(!defects.is_empty(), "{what}");
            true
        }
        Err(Error::NotASnapshot { .. }) => true,
        Err(error) => panic!("{what}: {error}"),
    }
}

#[test]
#[ignore = "slow"]
fn rejects_archives_truncated_at_any_byte() {
    for codec in BOTH {
        let bytes = archive_with_some_key_revisions(codec, &snapshot(2048));
        let expected = extract_bytes(&bytes).unwrap();
        // Only the footer can be missing.
        let accepted = (0..bytes.len()).filter(|len| !is_rejected(&bytes[..*len], &expected, &format!("{len}")));
        let [without_footer] = accepted.collect::<Vec<_>>()[..] else { panic!("{codec:?}") };
        assert_eq!(None, expected.0.footer_warning());
        assert!(extract_bytes(&bytes[..without_footer]).unwrap().0.footer_warning().is_some());
        assert_eq!("truncated", defect_code(&bytes[..1000]), "{codec:?}");
    }
}

#[test]
#[ignore = "slow"]
fn rejects_every_flipped_bit_that_matters() {
    for codec in BOTH {
        let mut bytes = archive_with_some_key_revisions(codec, &snapshot(1024));
        let expected = extract_bytes(&bytes).unwrap();
        let mut harmless = Vec::new();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            if !is_rejected(&bytes, &expected, &format!("{codec:?} bit {bit}")) {
                harmless.push(bit);
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        // Some bits have no effect, for example the time in the gzip header of the footer.
        assert!(harmless.len() <= 500, "{codec:?} {} {harmless:?}", harmless.len());
    }
}

/// Decompresses an archive from start to end, as other programs do.
fn decompress_stream(codec: Codec, bytes: &[u8]) -> Option<Vec<u8>> {
    if codec == Codec::Zstd {
        return zstd::decode_all(bytes).ok();
    }
    let mut tar = Vec::new();
    flate2::read::MultiGzDecoder::new(bytes).read_to_end(&mut tar).ok().map(|_| tar)
}

#[test]
#[ignore = "slow"]
fn warns_of_every_accepted_flipped_bit_that_stops_other_programs() {
    let mut warned = 0;
    for codec in BOTH {
        let mut bytes = archive_with_some_key_revisions(codec, &snapshot(1024));
        let tar = decompress_stream(codec, &bytes).unwrap();
        assert_eq!(Vec::<String>::new(), extract_bytes(&bytes).unwrap().0.origin.warnings.messages());
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok((info, _)) = extract_bytes(&bytes)
                && info.footer_warning().is_none()
            {
                let is_unreadable = decompress_stream(codec, &bytes).as_ref() != Some(&tar);
                assert_eq!(is_unreadable, !info.origin.file_warnings().is_empty(), "{codec:?} bit {bit}");
                warned += usize::from(is_unreadable);
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
    assert_ne!(0, warned);
}

#[test]
fn reports_the_offset_of_a_damaged_block() {
    for codec in BOTH {
        let mut bytes = archive(codec, &snapshot(3 * BLOCK_LEN));
        let middle = bytes.len() / 2;
        bytes[middle..middle + 64].fill(0xaa);
        match extract_bytes(&bytes).unwrap_err() {
            Error::Corrupt { defects, .. } => {
                assert_eq!("block-damaged", defects[0].code);
                assert!(defects[0].offset.unwrap() <= middle as u64);
            }
            error => panic!("{error}"),
        }
    }
}

#[test]
fn rejects_uncompressed_tars_truncated_at_any_byte() {
    let mut tar = Vec::new();
    let snapshot = snapshot(1024);
    tar.extend(tar_header::render_header(SNAPSHOT_ENTRY, snapshot.len() as u64, 0).unwrap());
    tar.extend(&snapshot);
    tar.resize(tar.len().next_multiple_of(TAR_BLOCK) + 2 * TAR_BLOCK, 0);
    assert!(extract_bytes(&tar).is_ok());
    for len in 16..tar.len() {
        assert_eq!("truncated", defect_code(&tar[..len]), "cut to {len} of {} bytes", tar.len());
    }
}

#[test]
fn rejects_trailing_data_except_zeros_and_text() {
    for codec in BOTH {
        let mut bytes = archive(codec, &snapshot(4096));
        let len = bytes.len();
        bytes.extend([b'x'; 100]);
        assert_eq!(1, extract_bytes(&bytes).unwrap().0.origin.file_warnings().len());
        bytes[len + 50] = 1;
        assert_eq!("compression", defect_code(&bytes));
        bytes[len..].fill(0);
        assert!(extract_bytes(&bytes).is_ok());
        bytes.push(1);
        assert_eq!("compression", defect_code(&bytes));
    }
}

#[test]
fn extracts_recompressed_archives() {
    let snapshot = snapshot(4096);
    let bytes = archive_with_some_key_revisions(Codec::Zstd, &snapshot);
    let tar = zstd::stream::decode_all(bytes.as_slice()).unwrap();
    for again in [zstd(&tar), gzip(&tar), tar.clone(), [zstd(&tar[..5000]), zstd(&tar[5000..])].concat()] {
        let (extracted, database) = extract_bytes(&again).unwrap();
        assert!(snapshot[..4096] == database);
        assert_eq!((Some(example_manifest()), None), (extracted.manifest, extracted.sha256));
    }
}

//! Tests with crafted archives and with files that are not archives.

use super::super::layout::{BLOCK_LEN, GZIP_MAGIC};
use super::*;

/// Builds a tar archive. The end marker is missing until [`Self::finish`] adds it.
#[derive(Default, Clone)]
pub(super) struct TarBuilder(pub(super) Vec<u8>);

impl TarBuilder {
    pub(super) fn add_entry(mut self, name: &[u8], kind: u8, body: &[u8]) -> Self {
        self = self.add_header(name, kind, body.len() as u64);
        self.0.extend(body);
        self.0.resize(self.0.len().next_multiple_of(TAR_BLOCK), 0);
        self
    }

    /// Adds a header with any values and a valid checksum.
    pub(super) fn add_header(mut self, name: &[u8], kind: u8, size: u64) -> Self {
        let mut header = tar::Header::from_byte_slice(&tar_header::render_header("x", size, 0).unwrap()).clone();
        header.as_mut_bytes()[..name.len()].copy_from_slice(name);
        header.as_mut_bytes()[156] = kind;
        header.set_cksum();
        self.0.extend(header.as_bytes());
        self
    }

    pub(super) fn add_pax_header(self, records: &[(&str, &str)]) -> Self {
        let mut body = String::new();
        for (key, value) in records {
            let rest = format!(" {key}={value}\n");
            let len = (1..1000).find(|len: &usize| len.to_string().len() + rest.len() == *len).unwrap();
            body.push_str(&len.to_string());
            body.push_str(&rest);
        }
        self.add_entry(b"PaxHeaders/x", b'x', body.as_bytes())
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.0.resize(self.0.len() + 2 * TAR_BLOCK, 0);
        self.0
    }
}

fn valid_tar() -> TarBuilder {
    TarBuilder::default().add_entry(b"etcd_snapshot.db", b'0', &snapshot(4096))
}

#[test]
fn accepts_the_valid_tar_of_these_tests() {
    assert!(extract_bytes(&valid_tar().finish()).is_ok());
    assert!(extract_bytes(&valid_tar().add_entry(b"manifest.json", b'0', &manifest_text()).finish()).is_ok());
    assert!(
        extract_bytes(
            &TarBuilder::default()
                .add_entry(b"./manifest.json", b'0', &manifest_text())
                .add_entry(b"./etcd_snapshot.db", 0, &snapshot(512))
                .finish()
        )
        .is_ok()
    );
}

#[test]
fn rejects_entries_that_are_not_the_snapshot_or_the_manifest() {
    let own_tar = || valid_tar().add_entry(b"manifest.json", b'0', &manifest_text());
    assert_eq!("tar-entry", defect_code(&own_tar().add_entry(b"extra", b'0', b"x").finish()));
    for name in [b"../etcd_snapshot.db".as_slice(), b"/etcd_snapshot.db", b"etcd_snapshot.db/", b".."] {
        assert_eq!("tar-entry", defect_code(&valid_tar().add_entry(name, b'0', b"x").finish()));
    }
    for kind in [b'1', b'2', b'3', b'4', b'5', b'6', b'7', b'S', b'V', b'M', b'Z', b'L', b'K', 0xff] {
        assert_eq!("tar-entry", defect_code(&valid_tar().add_entry(b"manifest.json", kind, b"").finish()), "{kind}");
        assert!(extract_bytes(&TarBuilder::default().add_entry(b"etcd_snapshot.db", kind, b"").finish()).is_err());
    }
}

#[test]
fn rejects_duplicate_entries() {
    let manifest = manifest_text();
    let twice = valid_tar().add_entry(b"manifest.json", b'0', &manifest).add_entry(b"manifest.json", b'0', &manifest);
    assert_eq!("tar-entry", defect_code(&twice.finish()));
    assert_eq!("tar-entry", defect_code(&valid_tar().add_entry(b"./etcd_snapshot.db", b'0', b"").finish()));
    let once = valid_tar().add_entry(b"key_revisions.bin", b'0', &[0; 16]);
    assert!(extract_bytes(&once.clone().finish()).is_ok());
    assert_eq!("tar-entry", defect_code(&once.add_entry(b"key_revisions.bin", b'0', &[0; 16]).finish()));
}

#[test]
fn reports_other_files_as_not_a_snapshot() {
    let reason = rejection_reason(&TarBuilder::default().add_entry(b"notes\x1b[2J.txt", b'0', b"x").finish());
    assert_eq!("none of the files in the archive (1) is a database of etcd: notes\u{fffd}[2J.txt", reason);
    assert_eq!(
        "the tar does not contain etcd_snapshot.db",
        rejection_reason(&TarBuilder::default().add_entry(b"manifest.json", b'0', &manifest_text()).finish())
    );
    assert!(rejection_reason(&TarBuilder::default().finish()).starts_with("it starts with zeros"));
    assert!(rejection_reason(&gzip(b"")).ends_with("it is empty"));
    assert!(rejection_reason(&zstd(b"hello")).contains("text"));
    assert!(rejection_reason(&gzip(&gzip(b"hello"))).contains("text"));
    assert_eq!("it is empty", rejection_reason(b""));
}

#[test]
fn rejects_entry_sizes_over_the_limit_or_the_file_length() {
    let huge = i64::MAX as u64;
    assert_eq!("truncated", defect_code(&TarBuilder::default().add_header(b"etcd_snapshot.db", b'0', huge).finish()));
    assert_eq!("tar-entry", defect_code(&valid_tar().add_header(b"manifest.json", b'0', huge).finish()));
    assert_eq!("tar-entry", defect_code(&valid_tar().add_header(b"key_revisions.bin", b'0', huge).finish()));
    assert_eq!("truncated", defect_code(&valid_tar().add_header(b"manifest.json", b'0', 16 << 20).finish()));
    for kind in *b"xg" {
        assert_eq!("tar-entry", defect_code(&TarBuilder::default().add_header(b"x", kind, huge).finish()));
        assert_eq!("truncated", defect_code(&TarBuilder::default().add_header(b"x", kind, 1 << 20).finish()));
    }
}

#[test]
fn rejects_a_snapshot_that_is_much_longer_than_its_database() {
    let database = bbolt::build_database(4096, &std::collections::BTreeMap::new()).unwrap();
    for (len, code) in [(1 << 30, "truncated"), (2 << 30, "snapshot-size")] {
        let mut tar = TarBuilder::default().add_header(b"etcd_snapshot.db", b'0', len);
        tar.0.extend(&database);
        assert_eq!(code, defect_code(&gzip(&tar.0)));
    }
}

#[test]
fn stops_extracting_a_much_too_long_snapshot_of_unknown_length() {
    let database = bbolt::build_database(4096, &std::collections::BTreeMap::new()).unwrap();
    let tar = TarBuilder::default().add_pax_header(&[("size", "4294967296")]).add_header(b"etcd_snapshot.db", b'0', 0);
    let frames_with_zeros = zstd(&vec![0; 1 << 20]).repeat(1100);
    let target = std::fs::File::options().write(true).open("/dev/null").unwrap();
    for headers in [tar.0, Vec::new()] {
        let start = zstd(&[headers.as_slice(), &database].concat());
        let file = open_bytes(&[start.as_slice(), &frames_with_zeros].concat()).unwrap();

        let error = file.extract(&target, &channel().0, &NoProgress).unwrap_err();

        assert!(matches!(&error, Error::Corrupt { defects, .. } if defects[0].code == "snapshot-size"), "{error}");
    }
}

#[test]
fn rejects_a_long_snapshot_without_a_meta_page() {
    for (len, code) in [(1 << 30, "truncated"), (4 << 30, "snapshot-size")] {
        let mut tar = TarBuilder::default().add_header(b"etcd_snapshot.db", b'0', len);
        tar.0.resize(1 << 20, 0);
        assert_eq!(code, defect_code(&gzip(&tar.0)));
    }
}

#[test]
fn reads_the_size_from_a_pax_header() {
    let snapshot = snapshot(512);
    let mut tar = TarBuilder::default().add_pax_header(&[("size", "544"), ("mtime", "1.5")]);
    tar = tar.add_header(b"etcd_snapshot.db", b'0', 0);
    tar.0.extend(&snapshot);
    tar.0.resize(tar.0.len().next_multiple_of(TAR_BLOCK), 0);
    assert!(snapshot[..512] == extract_bytes(&tar.finish()).unwrap().1);
}

#[test]
fn rejects_other_pax_records() {
    for records in [("GNU.sparse.major", "1"), ("size", "x"), ("size", "-1")] {
        let tar = TarBuilder::default().add_pax_header(&[records]).add_entry(b"etcd_snapshot.db", b'0', b"");
        assert_eq!("tar-header", defect_code(&tar.finish()), "{records:?}");
    }
    assert_eq!("tar-header", defect_code(&TarBuilder::default().add_entry(b"x", b'x', b"99 path=abc\n").0));
}

#[test]
fn rejects_too_many_headers() {
    let mut tar = TarBuilder::default();
    for _ in 0..100 {
        tar = tar.add_entry(b"g", b'g', b"");
    }
    assert_eq!("tar-header", defect_code(&tar.finish()));
}

#[test]
fn rejects_wrong_headers_padding_and_end_markers() {
    let mut checksum = valid_tar().finish();
    checksum[0] = b'E';
    assert_eq!("tar-header", defect_code(&checksum));
    let mut padding = valid_tar().finish();
    padding[TAR_BLOCK + 4096 + 32] = 1;
    assert_eq!("tar-padding", defect_code(&padding));
    assert_eq!("truncated", defect_code(&valid_tar().0));
    let mut single_zero_block = valid_tar().0;
    single_zero_block.resize(single_zero_block.len() + TAR_BLOCK, 0);
    assert_eq!("truncated", defect_code(&single_zero_block));
    single_zero_block.extend(TarBuilder::default().add_header(b"manifest.json", b'0', 0).0);
    assert_eq!("tar-trailing", defect_code(&single_zero_block));
    let mut trailing = valid_tar().finish();
    trailing.resize(trailing.len().next_multiple_of(10240), 0);
    assert!(extract_bytes(&trailing).is_ok());
    trailing.push(1);
    assert_eq!("tar-trailing", defect_code(&trailing));
}

#[test]
fn rejects_too_many_zeros_after_the_end() {
    let mut tar = valid_tar().finish();
    tar.resize(tar.len() + (32 << 20), 0);
    assert_eq!("tar-trailing", defect_code(&gzip(&tar)));
    assert_eq!("tar-trailing", defect_code(&zstd(&tar)));
}

#[test]
fn rejects_unreadable_manifests() {
    assert_eq!("manifest-syntax", defect_code(&valid_tar().add_entry(b"manifest.json", b'0', b"{").finish()));
    let newer = String::from_utf8(manifest_text()).unwrap().replace("\"format_version\":2", "\"format_version\":7");
    assert_eq!(
        "manifest-version",
        defect_code(&valid_tar().add_entry(b"manifest.json", b'0', newer.as_bytes()).finish())
    );
}

#[test]
fn reads_gzip_headers_with_all_fields_and_rejects_wrong_ones() {
    let tar = valid_tar().finish();
    let plain = gzip(&tar);
    let mut header = vec![GZIP_MAGIC[0], GZIP_MAGIC[1], 8, 0b11110, 1, 2, 3, 4, 0, 3, 3, 0, b'e', b'x', b't'];
    header.extend(b"name\0comment\0");
    let mut crc = flate2::Crc::new();
    crc.update(&header);
    header.extend(&crc.sum().to_le_bytes()[..2]);
    let full = [header.as_slice(), &plain[10..]].concat();
    assert!(extract_bytes(&full).is_ok());

    for (at, bit) in [(4, 1), (2, 1), (3, 0x80), (16, 1)] {
        let mut wrong = full.clone();
        wrong[at] ^= bit;
        assert_eq!("compression", defect_code(&wrong), "byte {at}");
    }
}

#[test]
fn reads_several_gzip_members_or_zstd_frames_as_one_stream() {
    let tar = valid_tar().finish();
    for cut in [0, 1, 700, tar.len() - 1, tar.len()] {
        let (first, second) = tar.split_at(cut);
        assert!(extract_bytes(&[gzip(first), gzip(second)].concat()).is_ok(), "{cut}");
        let skippable = [0x53, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3];
        assert!(
            extract_bytes(&[skippable.to_vec(), zstd(first), skippable.to_vec(), zstd(second)].concat()).is_ok(),
            "{cut}"
        );
    }
    let mut wrong = [gzip(&tar[..700]), gzip(&tar[700..])].concat();
    let at = gzip(&tar[..700]).len() - 1;
    wrong[at] ^= 1;
    assert_eq!("compression", defect_code(&wrong));
}

#[test]
fn rejects_a_zstd_window_over_the_limit() {
    let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(28).unwrap();
    std::io::Write::write_all(&mut encoder, &valid_tar().finish()).unwrap();
    assert_eq!("over-limit", defect_code(&encoder.finish().unwrap()));
}

#[test]
fn rejects_random_bytes_after_a_valid_magic() {
    let noise = snapshot(BLOCK_LEN).split_off(64);
    for magic in
        [b"\x1f\x8b\x08\0\0\0\0\0\0\0".as_slice(), b"\x28\xb5\x2f\xfd", b"\x50\x2a\x4d\x18", b"etcd_snapshot.db"]
    {
        for skip in 0..200 {
            let bytes = [magic, &noise[skip..]].concat();
            assert!(extract_bytes(&bytes).is_err());
            assert!(extract_bytes(&bytes[..magic.len() + skip]).is_err());
        }
    }
}

//! Tests of the search in crafted archives of other tools. `tests/other_tools` has the files of real programs.

use std::io::Cursor;

use zip::write::SimpleFileOptions;

use super::codecs::compress;
use super::hostile::TarBuilder;
use super::*;

fn tar(entries: &[(&str, &[u8])]) -> TarBuilder {
    entries.iter().fold(TarBuilder::default(), |tar, (name, body)| tar.add_entry(name.as_bytes(), b'0', body))
}

fn zip(entries: &[(&str, &[u8])]) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, body) in entries {
        writer.start_file(*name, SimpleFileOptions::default()).unwrap();
        writer.write_all(body).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

/// Returns the kind, the entry and the number of warnings of a file whose chosen database has 4096 bytes.
fn origin(bytes: &[u8]) -> (String, Option<String>, usize) {
    let (info, database) = extract_bytes(bytes).unwrap();
    assert!(database == snapshot(4096)[..4096]);
    let warnings = info.origin.file_warnings().len();
    (info.origin.kind, info.origin.entry, warnings)
}

#[test]
fn finds_a_snapshot_in_nested_layers() {
    let db = &snapshot(4096);
    let own = archive(Codec::Zstd, db);
    for (bytes, kind, entry) in [
        (gzip(&gzip(db)), "db.gz.gz", None),
        (compress(Codec::Xz, &zip(&[("s", db)])), "zip.xz", Some("s")),
        (tar(&[("notes", b"x"), ("./a/s.gz", &gzip(db))]).finish(), "tar", Some("a/s.gz")),
        (gzip(&tar(&[("a.zip", &zip(&[("/backup/s", db)]))]).finish()), "tar.gz", Some("a.zip/backup/s")),
        (zip(&[("own.tar.zst", &own)]), "zip", Some("own.tar.zst/etcd_snapshot.db")),
        (tar(&[("manifest.json", b"[]"), ("s", db)]).finish(), "tar", Some("s")),
        (tar(&[("etcd_snapshot.db", db), ("ca.crt", b"x")]).finish(), "tar", None),
    ] {
        assert_eq!(origin(&bytes), (kind.to_owned(), entry.map(str::to_owned), 0));
    }
    let deep = (0..6).fold(db.clone(), |inner, _| gzip(&inner));
    assert!(rejection_reason(&deep).contains("more than 5 layers"));
}

#[test]
fn prefers_an_entry_only_for_a_reason_and_then_warns() {
    let (db, other) = (&snapshot(4096), &snapshot(8192));
    let containerd = build_database(4096, &BTreeMap::from([(b"v1".to_vec(), EntryMap::new())])).unwrap();
    for (rival, body, warnings) in [
        ("s.part", other, 1),
        ("images/a.tar", &tar(&[("test.db", other)]).finish(), 0),
        ("meta.db", &containerd, 0),
        ("cut.gz", &gzip(other)[..100].to_vec(), 1),
        ("a.7z", &b"7z\xbc\xaf\x27\x1c".to_vec(), 1),
    ] {
        for entries in [[(rival, &body[..]), ("s", db)], [("s", db), (rival, body)]] {
            assert_eq!(origin(&tar(&entries).finish()), ("tar".to_owned(), Some("s".to_owned()), warnings), "{rival}");
        }
    }
    let linked = tar(&[("old", other), ("d/member/snap/db", db), ("d/member/snap/01.snap.db", other)]);
    assert_eq!(origin(&linked.finish()).1.unwrap(), "d/member/snap/db");
}

#[test]
fn never_chooses_among_equal_snapshots() {
    let (db, other) = (&snapshot(4096), &snapshot(8192));
    for bytes in [
        zip(&[("a", db), ("b", other)]),
        tar(&[("a", db), ("a", other)]).finish(),
        tar(&[("a", db), ("b.zip", &zip(&[("b", other)]))]).finish(),
        tar(&[("etcd_snapshot.db", db), ("b", other)]).finish(),
        tar(&[("a/member/snap/db", db), ("b/member/snap/db", other)]).finish(),
        [tar(&[("a", db)]).finish(), tar(&[("b", other)]).finish()].concat(),
    ] {
        let error = extract_bytes(&bytes).unwrap_err().to_string();
        assert!(error.contains("'archive#1' for") && error.contains("'archive#2' for"), "{error}");
    }
}

#[test]
fn never_gives_other_data_for_a_damaged_file() {
    let db = &snapshot(4096);
    let plain = tar(&[("s", db), ("notes", b"x")]).finish();
    for mut bytes in [gzip(&plain), zip(&[("s", db), ("notes", b"x")])] {
        for at in (0..bytes.len()).filter(|at| *at < 100 || at % 7 == 0) {
            assert!(extract_bytes(&bytes[..at]).is_err(), "{at}");
            bytes[at] ^= 0x10;
            match extract_bytes(&bytes) {
                Ok((_, database)) => assert!(database == db[..4096], "{at}"),
                Err(error) => assert!(matches!(error, Error::Corrupt { .. } | Error::NotASnapshot { .. }), "{error}"),
            }
            bytes[at] ^= 0x10;
        }
    }
}

#[test]
fn refuses_announced_bombs_without_unpacking_them() {
    let start = || tar(&[("s", &snapshot(4096))]);
    let sparse = [("GNU.sparse.size", "99000000000"), ("GNU.sparse.map", "0,0")];
    for (mut tar, code) in [
        (start().add_header(b"skipped", b'0', 2 << 30), "over-limit"),
        (start().add_header(b"wal/1.wal", b'0', 2 << 30), "over-limit"),
        (start().add_pax_header(&sparse).add_header(b"wal/1.wal", b'0', 0), "over-limit"),
        (start().add_header(b"name", b'L', 2 << 30), "tar-header"),
    ] {
        tar.0.resize(1 << 20, 0);
        assert_eq!(code, defect_code(&gzip(&tar.0)));
    }
}

#[test]
fn refuses_a_sparse_database_with_a_forged_length() {
    let mut database = build_database(4096, &BTreeMap::new()).unwrap();
    let mut meta = bbolt::newest_meta(&database).unwrap();
    meta.high_water_mark = 1 << 30;
    for page in 0..2 {
        let encoded = meta.encode(page as u64);
        database[page * 4096..][..encoded.len()].copy_from_slice(&encoded);
    }
    let add = |tar: TarBuilder, len: u64| {
        let sparse = [("GNU.sparse.size", &*len.to_string()), ("GNU.sparse.map", "0,8192")];
        tar.add_pax_header(&sparse).add_entry(b"s", b'0', &database[..8192])
    };
    let two = |len| add(add(TarBuilder::default(), 8 << 20), len).finish();
    // The second database alone is within the limit.
    let limit = two(8192).len() as u64 * 50_000 + (1 << 30);
    for tar in [add(TarBuilder::default(), 99_000_000_000).finish(), two(limit - (1 << 20))] {
        let error = extract_bytes(&tar).unwrap_err().to_string();
        assert!(error.contains("times the size of the file"), "{error}");
    }
}

#[test]
fn skips_the_database_of_another_program_only_within_an_archive() {
    let containerd = build_database(4096, &BTreeMap::from([(b"v1".to_vec(), EntryMap::new())])).unwrap();

    assert!(extract_bytes(&gzip(&gzip(&containerd))).unwrap().1 == containerd);
    assert!(rejection_reason(&tar(&[("meta.db", &containerd)]).finish()).contains("none of the files"));
}

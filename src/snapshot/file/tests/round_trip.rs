//! Tests that read back what was written, with lengths around the block boundaries.

use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::super::SnapshotFileFormat;
use super::super::layout::BLOCK_LEN;
use super::*;
use crate::base::progress::ProgressStage;
use crate::storage::Location;
use crate::storage::encryption::Identities;

#[test]
fn extracts_snapshots_of_any_length_with_hash_and_manifest() {
    let edge = BLOCK_LEN - 32;
    for codec in BOTH {
        for len in [0, 1, 31, 32, 511, 512, 4096, edge - 512, edge, edge + 512, 2 * BLOCK_LEN, 3 * BLOCK_LEN + 4096] {
            let snapshot = snapshot(len);
            let (extracted, database) = extract_bytes(&archive(codec, &snapshot)).unwrap();

            assert_eq!(SnapshotFileFormat { codec, is_tar: true }, extracted.format);
            assert_eq!(Some(example_manifest()), extracted.manifest);
            assert_eq!(database.len() as u64, extracted.database_len);
            if len % 512 == 0 {
                assert!(snapshot[..len] == database, "{len}");
                assert_eq!(Sha256::digest(&database).as_slice(), extracted.sha256.unwrap(), "{len}");
                assert_eq!(extracted.sha256, extracted.trailer, "{len}");
            } else {
                assert!(snapshot == database, "{len}");
                assert_eq!(None, extracted.trailer, "{len}");
            }
        }
    }
}

#[test]
fn extracts_an_empty_snapshot() {
    for codec in BOTH {
        let (extracted, database) = extract_bytes(&archive(codec, b"")).unwrap();
        assert_eq!((0, None), (extracted.database_len, extracted.trailer));
        assert!(database.is_empty());
    }
}

#[test]
fn extracts_databases_without_a_tar() {
    for len in [4096, 8192, 300_000 / 512 * 512, BLOCK_LEN] {
        let snapshot = snapshot(len);
        for (codec, bytes) in
            [(Codec::None, snapshot.clone()), (Codec::Gzip, gzip(&snapshot)), (Codec::Zstd, zstd(&snapshot))]
        {
            let (extracted, database) = extract_bytes(&bytes).unwrap();
            assert_eq!((SnapshotFileFormat { codec, is_tar: false }, None), (extracted.format, extracted.manifest));
            assert!(snapshot[..len] == database);
            assert_eq!((snapshot[len..].first_chunk(), None), (extracted.trailer.as_ref(), extracted.sha256));
        }
        let (extracted, database) = extract_bytes(&snapshot[..len]).unwrap();
        assert!(snapshot[..len] == database);
        assert_eq!(None, extracted.trailer);
    }
}

#[test]
fn writes_the_same_bytes_with_any_number_of_threads() {
    let snapshot = snapshot(5 * BLOCK_LEN + 4096);
    for codec in BOTH {
        let one = archive_with_threads(codec, &snapshot, 1);
        for threads in [2, 3, 8] {
            assert!(one == archive_with_threads(codec, &snapshot, threads), "{threads} threads");
        }
        assert!(one == archive(codec, &snapshot));
    }
}

#[test]
fn rejects_snapshots_of_another_length_than_announced() {
    for codec in BOTH {
        let mut writer = ArchiveWriter::new(Vec::new(), codec, 100, 0).unwrap();
        writer.write_snapshot(&[0; 60]).unwrap();
        assert_eq!(io::ErrorKind::InvalidInput, writer.write_snapshot(&[0; 41]).unwrap_err().kind());

        let mut writer = ArchiveWriter::new(Vec::new(), codec, 100, 0).unwrap();
        writer.write_snapshot(&[0; 99]).unwrap();
        assert_eq!(io::ErrorKind::InvalidInput, writer.finish(&example_manifest()).err().unwrap().kind());
    }
}

/// Writer that accepts a number of bytes, fails once, and then accepts everything.
#[derive(Clone)]
struct FailingWriter {
    left: Rc<RefCell<Option<usize>>>,
}

impl Write for FailingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut left = self.left.borrow_mut();
        match *left {
            Some(free) if free < bytes.len() => {
                *left = None;
                Err(io::ErrorKind::StorageFull.into())
            }
            Some(free) => {
                *left = Some(free - bytes.len());
                Ok(bytes.len())
            }
            None => Ok(bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn fails_forever_after_one_failed_write() {
    let snapshot = snapshot(20 * BLOCK_LEN);
    for codec in BOTH {
        for free in [0, 10, 5_000_000] {
            let out = FailingWriter { left: Rc::new(RefCell::new(Some(free))) };
            let outcome = ArchiveWriter::new(out, codec, snapshot.len() as u64, 0).and_then(|mut writer| {
                // The caller ignores errors and continues to write.
                let errors = snapshot.chunks(BLOCK_LEN).filter(|part| writer.write_snapshot(part).is_err()).count();
                let outcome = writer.finish(&example_manifest()).map(|_| ());
                assert!(outcome.is_err(), "{errors} errors before");
                outcome
            });
            assert!(outcome.is_err());
        }
    }
}

#[test]
fn dropping_an_unfinished_writer_does_not_block() {
    for codec in BOTH {
        let mut writer = ArchiveWriter::new(Vec::new(), codec, 1 << 40, 0).unwrap();
        writer.write_snapshot(&vec![7; 3 * BLOCK_LEN]).unwrap();
        drop(writer);
    }
}

#[test]
fn root_follows_no_link_of_another_user_to_a_snapshot() {
    if !rustix::process::geteuid().is_root() {
        return crate::base::skip::skip("this needs root");
    }
    let dir = tempfile::tempdir().unwrap();
    let [file, link] = ["file", "link"].map(|name| dir.path().join(name));
    std::fs::write(&file, archive(Codec::Gzip, &snapshot(512))).unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    std::os::unix::fs::lchown(&link, Some(65534), None).unwrap();

    let error = SnapshotFile::open(&Location::local(&link), &Identities::default()).unwrap_err();

    assert!(error.to_string().contains("use the path it points to"), "{error}");
}

#[test]
fn follows_links_and_rejects_paths_that_are_not_regular_files() {
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    let dir = tempfile::tempdir().unwrap();
    let [file, link, pipe] = ["file", "link", "pipe"].map(|name| dir.path().join(name));
    std::fs::write(&file, archive(Codec::Gzip, &snapshot(512))).unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR, 0).unwrap();
    assert!(SnapshotFile::open(&Location::local(&link), &Identities::default()).is_ok());
    for (path, expected) in [(dir.path(), "it is a directory"), (&pipe, "it is not a regular file")] {
        let error = SnapshotFile::open(&Location::local(path), &Identities::default()).unwrap_err();
        assert!(matches!(&error, Error::NotASnapshot { reason, .. } if reason == expected), "{error}");
    }
    assert!(matches!(
        SnapshotFile::open(&Location::local(dir.path().join("missing")), &Identities::default()).unwrap_err(),
        Error::Io { .. }
    ));
}

/// Progress callback that cancels after a number of bytes.
struct CancelAfterBytes(u64, AtomicU64);

impl Progress for CancelAfterBytes {
    fn proceed(&self, stage: ProgressStage, done: u64, total: Option<u64>) -> bool {
        assert_eq!(ProgressStage::Read, stage);
        assert!(total.is_some_and(|total| done <= total));
        assert!(self.1.swap(done, Ordering::Relaxed) <= done);
        done < self.0
    }
}

#[test]
fn progress_counts_file_bytes_and_can_cancel() {
    let snapshot = snapshot(8 * BLOCK_LEN);
    for bytes in [archive(Codec::Gzip, &snapshot), archive(Codec::Zstd, &snapshot), snapshot.clone()] {
        let len = bytes.len() as u64;
        let run = |limit: u64| {
            let progress = CancelAfterBytes(limit, AtomicU64::new(0));
            let outcome = extract_with_progress(&open_bytes(&bytes).unwrap(), &progress);
            (outcome, progress.1.into_inner())
        };
        let (outcome, seen) = run(u64::MAX);
        assert!(outcome.is_ok());
        assert!(seen > len / 2);
        assert!(matches!(run(len / 2).0.unwrap_err(), Error::Interrupted));
    }
}

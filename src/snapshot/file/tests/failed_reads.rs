//! Tests that a failed read of a valid file is never reported as damage.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use bbolt::ReadAt;

use super::*;

/// A file on which one read fails. The error has the kind with which decompressors report a truncated file.
struct FailingSource {
    bytes: Vec<u8>,
    reads: AtomicUsize,
    failing_read: usize,
}

impl ReadAt for FailingSource {
    fn len(&self) -> u64 {
        ReadAt::len(&self.bytes)
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if self.reads.fetch_add(1, Ordering::Relaxed) == self.failing_read {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.bytes.read_exact_at(buf, offset)
    }
}

#[test]
fn each_failed_read_is_an_io_error() {
    let snapshot = snapshot(600 << 10);
    let tar = archive(Codec::None, &snapshot);
    let own_archives = BOTH.map(|codec| archive(codec, &snapshot));
    for bytes in [gzip(&tar), zstd(&tar), gzip(&snapshot), zstd(&snapshot), tar, snapshot].iter().chain(&own_archives) {
        let extract = |failing_read| {
            let source = Arc::new(FailingSource { bytes: bytes.clone(), reads: 0.into(), failing_read });
            let file =
                SnapshotFile::open_source(Path::new("archive"), Arc::clone(&source) as _, &Identities::default());
            file.and_then(|file| extract_with_progress(&file, &NoProgress))
                .map(|_| source.reads.load(Ordering::Relaxed))
        };

        for failing_read in 0..extract(usize::MAX).unwrap() {
            let result = extract(failing_read);
            assert!(matches!(result, Err(Error::Io { .. })), "read {failing_read}: {result:?}");
        }
    }
}

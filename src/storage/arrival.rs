//! Lets a local file be read while its bytes are still arriving, so that a member stages its data during the transfer.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bbolt::ReadAt;

use super::disk::open_trusted;
use crate::base::error::{Error, Result};
use crate::base::threads::is_cancelled;

/// Time between two checks whether the work of a waiting thread was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A restore gets only the path of its snapshot, and finds the transfer by it.
static ARRIVALS: Mutex<Vec<Weak<Arrival>>> = Mutex::new(Vec::new());

/// A file with its final length, to which another thread is writing. A read waits for its bytes.
pub struct Arrival {
    path: PathBuf,
    file: File,
    len: u64,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Sorted, and with gaps between them.
    written: Vec<Range<u64>>,
    has_ended: bool,
}

impl Arrival {
    /// Makes a snapshot at `path` wait for [`Self::add`], for as long as the result is kept.
    pub fn begin(path: &Path) -> Result<Arc<Self>> {
        let file = open_trusted(path).map_err(Error::io("opening", path))?;
        let len = file.metadata().map_err(Error::io("reading", path))?.len();
        let arrival = Arc::new(Self { path: path.into(), file, len, state: Mutex::default(), changed: Condvar::new() });
        let mut all = ARRIVALS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| other.upgrade().is_some_and(|other| other.path != path));
        all.push(Arc::downgrade(&arrival));
        Ok(arrival)
    }

    /// Returns the transfer to `path`, if there is one.
    pub fn find(path: &Path) -> Option<Arc<Self>> {
        let all = ARRIVALS.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).find(|arrival| arrival.path == path)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that these bytes are written.
    pub fn add(&self, range: Range<u64>) {
        let written = &mut self.state().written;
        written.insert(written.partition_point(|earlier| earlier.start < range.start), range);
        written.dedup_by(|later, earlier| {
            let touches = later.start <= earlier.end;
            if touches {
                earlier.end = earlier.end.max(later.end);
            }
            touches
        });
        self.changed.notify_all();
    }

    /// Makes each read of a missing byte fail.
    pub fn end(&self) {
        self.state().has_ended = true;
        self.changed.notify_all();
    }
}

impl ReadAt for Arrival {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.saturating_add(buf.len() as u64).min(self.len);
        let mut state = self.state();
        while offset < end && !state.written.iter().any(|range| range.start <= offset && end <= range.end) {
            if state.has_ended || is_cancelled() {
                return Err(io::Error::other("the transfer has ended early"));
            }
            state = self.changed.wait_timeout(state, CANCEL_POLL_INTERVAL).unwrap_or_else(PoisonError::into_inner).0;
        }
        drop(state);
        FileExt::read_exact_at(&self.file, buf, offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_only_bytes_that_have_arrived() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(8).unwrap();
        let arrival = Arrival::begin(file.path()).unwrap();
        let write = |bytes: &[u8], offset| {
            file.as_file().write_all_at(bytes, offset).unwrap();
            arrival.add(offset..offset + bytes.len() as u64);
        };
        let read = |len, offset| {
            let mut bytes = vec![0; len];
            Arrival::find(file.path()).unwrap().read_exact_at(&mut bytes, offset).map(|()| bytes)
        };

        write(b"gh", 6);
        assert_eq!(read(2, 6).unwrap(), b"gh");
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| read(4, 0));
            write(b"ab", 0);
            write(b"cd", 2);
            assert_eq!(waiting.join().unwrap().unwrap(), b"abcd");
        });
        arrival.end();

        assert!(read(4, 3).unwrap_err().to_string().contains("ended early"));
    }
}

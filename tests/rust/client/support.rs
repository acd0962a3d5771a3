//! Shared helpers: a directory for archives, options with timeouts, and a time limit for tests.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::Result;
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::client::ClusterAccess;
use crate::commands::backup::{BackupOptions, BackupReport, backup};
use crate::snapshot::compose::{KeyChange, make_snapshot};
use crate::snapshot::file::{SnapshotFile, SnapshotFileInfo};
use crate::storage::Location;
use crate::storage::encryption::Identities;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::sync::watch;

/// Time limit for one test, so that a test that hangs fails.
const LIMIT: Duration = Duration::from_mins(5);

/// Timeout for requests that must succeed. It is longer than [`LIMIT`], so it never expires on a machine that stalls.
const ENDLESS_TIMEOUT: Duration = Duration::from_hours(1);

/// Runs a test on its own tokio runtime, with a time limit.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(LIMIT, test).await.expect("the test hangs") })
}

/// Calls `attempt` with a short timeout, which must expire during the attempt.
///
/// If the machine stalls, the timeout can expire too early. So after an error, `attempt` is called again with a longer
/// timeout.
pub(crate) async fn retry_with_longer_timeouts<T>(attempt: impl AsyncFn(Duration) -> Result<T>) -> T {
    let mut timeout = Duration::from_millis(300);
    loop {
        match attempt(timeout).await {
            Ok(result) => return result,
            Err(error) => assert!(timeout < Duration::from_secs(30), "failed with a timeout of {timeout:?}: {error}"),
        }
        timeout *= 10;
    }
}

/// Reserves a port on the loopback interface. As long as the socket exists, connections to the port are refused, and
/// the system gives the port to no other program.
///
/// A server can still listen on the port if its flags name this port, because Go sets `SO_REUSEADDR`.
pub(crate) fn reserve_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

/// A temporary directory with a path for an archive.
pub(crate) struct Destination {
    dir: TempDir,
}

impl Destination {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.dir.path().join("etcd.tar.gz")
    }

    /// Returns the names of all files in the directory, including hidden ones.
    pub(crate) fn file_names(&self) -> Vec<String> {
        file_names(self.dir.path())
    }

    /// Returns whether this process has open files in the directory. This includes files without a name.
    pub(crate) fn has_open_files(&self) -> bool {
        let dir = self.dir.path().canonicalize().unwrap();
        let open_files = std::fs::read_dir("/proc/self/fd").unwrap();
        // Another thread can close a file while the list is read.
        open_files.flatten().any(|fd| std::fs::read_link(fd.path()).is_ok_and(|path| path.starts_with(&dir)))
    }

    /// Waits until the writer thread of a cancelled backup has closed its file. Then checks that no file remains.
    pub(crate) async fn wait_until_closed_and_check_empty(&self) {
        while self.has_open_files() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(self.file_names(), [""; 0]);
    }
}

fn file_names(dir: &Path) -> Vec<String> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

/// Returns backup options with timeouts that never expire.
pub(crate) fn backup_options(endpoints: &[&str]) -> BackupOptions {
    let mut access = ClusterAccess::new(endpoints.iter().map(|&endpoint| endpoint.to_owned()).collect());
    (access.dial_timeout, access.command_timeout) = (ENDLESS_TIMEOUT, ENDLESS_TIMEOUT);
    BackupOptions {
        access,
        stall_timeout: ENDLESS_TIMEOUT,
        max_rate: None,
        format: None,
        recipients: Vec::new(),
        include: Vec::new(),
        read_config: |_| None,
        no_encryption: false,
        allow_other_cluster: false,
        pin: None,
    }
}

pub(crate) async fn back_up(destination: &Destination, endpoints: &[&str]) -> Result<BackupReport> {
    backup(&Location::local(destination.path()), &backup_options(endpoints), Arc::new(NoProgress)).await
}

/// Records all progress reports.
#[derive(Default)]
pub(crate) struct ProgressRecorder {
    pub(crate) calls: watch::Sender<Vec<(ProgressStage, u64, Option<u64>)>>,
    /// The work is cancelled when it reports this number of bytes.
    pub(crate) cancel_at_bytes: Option<u64>,
}

impl ProgressRecorder {
    /// Waits until the work has reported that it received exactly this number of bytes.
    pub(crate) async fn wait_until_received(&self, bytes: u64) {
        let mut calls = self.calls.subscribe();
        calls.wait_for(|calls| calls.iter().any(|(_, received, _)| *received == bytes)).await.unwrap();
    }
}

impl Progress for ProgressRecorder {
    fn proceed(&self, stage: ProgressStage, done: u64, total: Option<u64>) -> bool {
        self.calls.send_modify(|calls| calls.push((stage, done, total)));
        self.cancel_at_bytes != Some(done)
    }
}

/// Extracts the database of an archive.
pub(crate) fn extract(path: &Path) -> (SnapshotFileInfo, Vec<u8>) {
    let target = tempfile::tempfile().unwrap();
    let archive = SnapshotFile::open(&Location::local(path), &Identities::default()).unwrap();
    let extracted = archive.extract(&target, &channel().0, &NoProgress).unwrap();
    let mut database = vec![0; usize::try_from(extracted.database_len).unwrap()];
    target.read_exact_at(&mut database, 0).unwrap();
    (extracted, database)
}

/// Returns a valid database at the revision of the fake server, whose six values have this length.
pub(crate) fn valid_database(value_len: usize) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let changes: Vec<_> = (0..6).map(|key| KeyChange { key: vec![key], value: Some(vec![key; value_len]) }).collect();
    make_snapshot(&dir.path().join("etcd.db"), &changes).unwrap();
    extract(&dir.path().join("etcd.db")).1
}

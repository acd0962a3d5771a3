//! Starts real etcd members on the loopback interface. They stop when the value is dropped.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::commands::backup::BackupOptions;
use crate::commands::diagnose::{DiagnoseOptions, Diagnosis, diagnose};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use super::support::{backup_options, reserve_port};

/// Time limit for a cluster to get into an expected state. It is reached only if something is broken.
const MAX_WAIT: Duration = Duration::from_mins(2);

/// Returns the etcd programs for the tests. `DCOS_ETCD_BIN` names the directory of one program. Otherwise every release
/// in the cache of `make etcd-binaries` is used.
pub(crate) fn etcd_programs() -> Vec<PathBuf> {
    if let Some(dir) = std::env::var_os("DCOS_ETCD_BIN") {
        return vec![PathBuf::from(dir).join("etcd")];
    }
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache")))
        .map(|cache| cache.join("dcos-etcd/etcd"));
    let dir = std::env::var_os("DCOS_ETCD_BINARIES").map(PathBuf::from).or(cache);
    let releases = dir.and_then(|dir| std::fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    let mut programs: Vec<PathBuf> =
        releases.map(|release| release.path().join("etcd")).filter(|program| program.is_file()).collect();
    assert!(!programs.is_empty(), "no etcd is installed: run `make etcd-binaries`, or set DCOS_ETCD_BIN");
    programs.sort();
    programs
}

/// Runs a test with every etcd program.
pub(crate) fn with_each_etcd(run: impl Fn(&Path)) {
    for program in etcd_programs() {
        run(&program);
    }
}

pub(crate) struct Cluster {
    pub(crate) endpoints: Vec<String>,
    members: Vec<Child>,
    _ports: Vec<TcpSocket>,
    _dir: TempDir,
}

impl Cluster {
    /// Starts the members and waits until all of them are healthy.
    pub(crate) async fn start(program: &Path, size: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (held, ports): (Vec<TcpSocket>, Vec<u16>) = (0..2 * size).map(|_| reserve_port()).unzip();
        let (clients, peers) = ports.split_at(size);
        let initial: Vec<String> =
            peers.iter().enumerate().map(|(i, port)| format!("m{i}=http://127.0.0.1:{port}")).collect();
        let initial = initial.join(",");
        let mut members = Vec::new();
        for (i, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let (client, peer) = (format!("http://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
            let log = std::fs::File::create(dir.path().join(format!("m{i}.log"))).unwrap();
            let mut command = Command::new(program);
            command.args(["--name", &format!("m{i}"), "--listen-client-urls", &client]);
            command.args(["--advertise-client-urls", &client, "--listen-peer-urls", &peer]);
            command.args(["--initial-advertise-peer-urls", &peer, "--initial-cluster", &initial]);
            command.arg("--data-dir").arg(dir.path().join(format!("m{i}")));
            // The election timeout is long, so that a slow disk does not cause an election.
            command.args(["--heartbeat-interval", "100", "--election-timeout", "1500"]);
            members.push(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap());
        }
        let endpoints = clients.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let cluster = Self { endpoints, members, _ports: held, _dir: dir };
        cluster.diagnose_until(&cluster.endpoints, |diagnosis| diagnosis.healthy).await;
        cluster
    }

    /// Returns options for a backup from this cluster, with timeouts that never expire.
    pub(crate) fn backup_options(&self) -> BackupOptions {
        backup_options(&self.endpoints.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Repeats the diagnosis until `is_expected` returns true for it.
    ///
    /// The members need some time to notice a failure. If the machine stalls, a diagnosis can also find a timeout or an
    /// election.
    pub(crate) async fn diagnose_until(
        &self,
        endpoints: &[String],
        is_expected: impl Fn(&Diagnosis) -> bool,
    ) -> Diagnosis {
        let mut access = self.backup_options().access;
        access.endpoints = endpoints.to_vec();
        access.command_timeout = Duration::from_secs(2);
        let options = DiagnoseOptions {
            access,
            expect: Vec::new(),
            expect_flag: String::new(),
            quota: None,
            compares_keys: true,
        };
        let started = Instant::now();
        loop {
            let diagnosis = diagnose(&options).await.unwrap();
            if is_expected(&diagnosis) {
                return diagnosis;
            }
            assert!(started.elapsed() < MAX_WAIT, "the diagnosis is not as expected: {diagnosis:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Kills a member like a power failure.
    pub(crate) fn kill(&mut self, index: usize) {
        let _ = self.members[index].kill();
        let _ = self.members[index].wait();
    }

    pub(crate) async fn client(&self) -> etcd_client::Client {
        etcd_client::Client::connect([&self.endpoints[0]], None).await.unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for index in 0..self.members.len() {
            self.kill(index);
        }
    }
}

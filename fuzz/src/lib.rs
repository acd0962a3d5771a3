//! Code that the fuzz targets share: memory limits, temporary files, and mutators that keep checksums valid.
//!
//! An input is always a complete file, so a finding can be passed to `dcos-etcdctl` directly. The mutators correct the
//! checksums after each change; the targets change nothing.

pub mod archive;
pub mod changes;
pub mod database;
pub mod log;
pub mod memory_limit;
pub mod mutations;
pub mod readers;
pub mod temp_files;

use std::path::Path;
use std::sync::LazyLock;

use dcos_etcd::storage::encryption::Identities;
use fastrand::Rng;

/// Directory with the files that a release has written.
pub const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/project/releases/205dcd449a");

/// The key of the encrypted files in [`RELEASE`].
pub static IDENTITIES: LazyLock<Identities> =
    LazyLock::new(|| Identities::read_file(&Path::new(RELEASE).join("identity.txt")).expect("the release has a key"));

/// Mutates the first `size` bytes of `data` with the function `mutate`, for libFuzzer's `fuzz_mutator!`. Returns the
/// new size of the input in `data`.
pub fn run_mutator(
    data: &mut [u8],
    size: usize,
    max_size: usize,
    seed: u32,
    mutate: impl FnOnce(&mut Vec<u8>, usize, &mut Rng),
) -> usize {
    memory_limit::remove_memory_limit();
    let mut bytes = data[..size].to_vec();
    mutate(&mut bytes, max_size, &mut Rng::with_seed(seed.into()));
    bytes.truncate(max_size);
    data[..bytes.len()].copy_from_slice(&bytes);
    bytes.len()
}

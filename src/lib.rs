//! Backup, restore and inspection of etcd v3 clusters, without `etcdctl`.
//!
//! A backup writes a snapshot of a running cluster into one verified archive. A restore creates the data directory of a
//! new member from the archive.
//!
//! Each module uses only those that are declared before it. `docs/development/design.md` describes these layers.
//! Everything that needs the network needs the feature `client`.
//!
//! Damaged or hostile files never cause a panic in the readers of file formats. The memory use and the recursion depth
//! of the readers are limited.

// The modules are public only for tests and fuzzers, which hides dead code. So `make check-rust` also compiles them as
// private ones.
#![cfg_attr(private_modules, allow(unreachable_pub, unused_imports))]

#[cfg(not(private_modules))]
pub mod base;
#[cfg(private_modules)]
mod base;

#[cfg(not(private_modules))]
pub mod storage;
#[cfg(private_modules)]
mod storage;

#[cfg(not(private_modules))]
pub mod snapshot;
#[cfg(private_modules)]
mod snapshot;

#[cfg(not(private_modules))]
pub mod member;
#[cfg(private_modules)]
mod member;

#[cfg(all(feature = "client", not(private_modules)))]
pub mod client;
#[cfg(all(feature = "client", private_modules))]
mod client;

#[cfg(not(private_modules))]
pub mod repository;
#[cfg(private_modules)]
mod repository;

#[cfg(not(private_modules))]
pub mod commands;
#[cfg(private_modules)]
mod commands;

#[cfg(not(private_modules))]
pub mod kubernetes;
#[cfg(private_modules)]
mod kubernetes;

#[cfg(feature = "python")]
mod python;

// As a test program of their own, these tests would make `make test` compile the whole crate once more.
#[cfg(all(test, feature = "client"))]
#[path = "../tests/rust/client/mod.rs"]
mod client_tests;

pub use base::error::{Error, Result};

// Only the benchmarks use this crate, so Cargo would report it as unused. Cargo.toml says why it is no dev-dependency.
#[cfg(feature = "bench")]
use divan as _;

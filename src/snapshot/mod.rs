//! etcd's database: its entries, the files that contain it, its verification, and reading its keys.
//!
//! | module | job |
//! |---|---|
//! | [`schema`] | the buckets and entries of etcd |
//! | [`raft`] | the WAL and the `.snap` files that go with a database, and the membership of a new cluster |
//! | [`file`](mod@file) | the formats of snapshot files: plain, compressed, and archives with a manifest |
//! | [`verify`] | all checks that a snapshot must pass before a restore |
//! | [`read`] | keys, their history and statistics, at any stored revision |
//! | `extend` | writes a database with the entries of a snapshot and later changes |
//! | [`compose`] | builds a snapshot from keys, for tests |
//! | [`calico`] | the keys of Calico whose rollback needs a warning |

pub mod calico;
pub mod compose;
pub(crate) mod extend;
pub mod file;
pub mod raft;
pub mod read;
pub mod schema;
pub mod verify;

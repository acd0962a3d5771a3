//! Restores a [`VerifiedSnapshot`](crate::snapshot::verify::VerifiedSnapshot) into a new data directory.
//!
//! etcd 3.4 to 3.7 can start with the restored data directory. The members of the old cluster are removed from it. A
//! restore writes these files:
//!
//! | file | content |
//! |---|---|
//! | `member/snap/db` | the snapshot's database with a few changed pages ([`database_patch`]), or a new database with a part of the data ([`RewriteOptions`]) |
//! | `member/snap/*.snap`, `member/wal/*.wal` | the same as etcd's own restore writes |
//!
//! `from.rs` chooses the source, and `run.rs` has the steps. The new directory is built in a temporary directory,
//! verified, synced, and then moved to its destination. So a restore that fails or is killed doesn't prevent the next
//! restore. An existing data directory is replaced only if the options allow it ([`OldDirPolicy`]) and no etcd is using
//! the directory. `old_revisions.rs` and `review.rs` compare it with the new data before anything is replaced.
//!
//! `export/` chooses and verifies the data in the same way, and writes it to one file for the restores of all members.
//! `standalone.rs` writes the restored database without a member, for the command `export`.

mod cluster_token;
mod content;
mod database;
pub mod database_patch;
mod export;
mod extras;
mod free_space;
mod from;
mod inputs;
mod join;
mod leased;
mod live_versions;
mod locks;
mod member_warnings;
mod missing_keys;
mod old_dir;
mod old_members;
mod old_revisions;
mod old_wal;
mod options;
mod plan;
mod report;
mod review;
mod rewrite;
mod run;
mod staged_member;
#[cfg(feature = "client")]
mod standalone;

pub use export::{ChosenData, Export, ExportOptions, export_member, export_snapshot};
pub use from::restore;
pub use join::{Seed, stage_join};
pub use leased::LeasedKeys;
pub use locks::{Holder, find_moved};
pub use old_revisions::raise_revision;
pub use options::{Bump, DEFAULT_CLUSTER, OldDirPolicy, ResetOptions, RestoreOptions, RewriteOptions};
pub use report::{NewDatabaseReport, NewMember, RestoreReport};
pub use staged_member::{MoveHooks, NoMoveHooks};
#[cfg(feature = "client")]
pub use standalone::{Standalone, write_standalone};

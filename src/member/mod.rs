//! The data directory of a member.
//!
//! - [`find_member_lock`] detects a running etcd.
//! - [`find_nearby`] finds data near a path that has none.
//! - [`inspect_member_dir`] reads the state of any member.
//! - [`place_member`] exchanges its data with data that was staged next to it.
//! - [`replay`] applies the writes that are only in the WAL.
//! - [`catch_up()`] does this for every command that is given a data directory, or an archive of one.
//! - [`salvage()`] saves what is left of a damaged member.
//! - [`verify_member_files`] checks that a directory contains exactly the files that a restore writes.
//!
//! etcd doesn't find all contradictions between its files when it starts. For example, it silently ignores new writes
//! if the `consistent_index` in the database is too high. For this reason, a restore verifies the new directory before
//! it is moved into place. [`verify_member_files`] checks the WAL, the `.snap` file, and the buckets that contain the
//! cluster membership. [`snapshot::verify`](crate::snapshot::verify) checks the pages of the database and the other
//! buckets.
//!
//! [`inspect_member_dir`] is less strict than [`verify_member_files`]. It reports a defect only if etcd would not
//! start, or if acknowledged writes are lost. Writes are lost, for example, if the WAL ends before the last entry that
//! was applied to the database (`wal-behind-database`), or if a record was damaged after it had been synced
//! (`wal-torn-inside`). Problems that etcd repairs itself are listed in [`MemberInspection::repaired_at_start`].
//!
//! Damaged files are safe to read: the functions return defects and never panic. The memory use is limited as described
//! in [`bbolt`] and [`raft`](crate::snapshot::raft).

mod catch_up;
mod copy;
mod exchange;
mod identity;
mod in_use;
mod inspect;
mod nearby;
mod removal_note;
pub mod replay;
mod salvage;
mod samples;
mod stopped;
mod traces;
mod unused;
mod v2;
mod verify;

#[cfg(test)]
mod tests;

pub(crate) use catch_up::is_up_to_date;
pub use catch_up::{catch_up, list_problems, open_snapshot};
pub use copy::read_stored_members;
pub(crate) use copy::{copy_quiet, read_blocks};
pub use exchange::{discard_side, member_inode, place_from, place_member};
pub use identity::{Identity, Peer};
pub(crate) use in_use::check_unused;
pub use in_use::{MemberLockHolder, find_member_lock, find_users};
pub use inspect::{MemberInspection, RecordedMember, inspect_member_dir, warn_about_start};
pub use nearby::{find_nearby, has_data, has_member};
pub(crate) use removal_note::retire_removal_note;
pub use salvage::{SalvageOptions, advise_salvage, salvage};
pub use stopped::open_stopped;
pub use traces::Traces;
pub use verify::verify_member_files;

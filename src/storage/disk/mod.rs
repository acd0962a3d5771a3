//! Files and directories that appear under their final name only when they are complete and synced.
//!
//! | type | how it is built |
//! |---|---|
//! | [`NewFile`] | The file has no name while it is written (`O_TMPFILE`), and gets its name by a hard link. If the system can't do that, it has a hidden temporary name and is renamed. |
//! | [`StagedDir`] | The directory is built in a hidden temporary directory on the same file system, and is renamed. It can also replace an old directory, which is kept as `NAME.old-DATE`, or only the `member` in it (`side_dir.rs`). |
//!
//! [`NewFile`] and [`StagedDir`] never overwrite an existing file. If a process is killed, it may leave a temporary
//! file or directory. This table shows what a killed process leaves of a [`NewFile`]:
//!
//! | killed while | left by a file without a name | left by a file with a temporary name |
//! |---|---|---|
//! | writing or syncing | nothing | the temporary file |
//! | giving the file its name | nothing, or the complete file | the temporary file, the complete file, or both. Without hard links: the temporary file and an empty file with the final name |
//! | syncing the directory | the complete file | the complete file |
//!
//! The process that creates a temporary file locks the file with `flock`, and the kernel releases the lock when the
//! process ends. The next backup or restore removes temporary files that are not locked (`temp_files.rs`). On a file
//! system without locks, stale temporary files are kept.
//!
//! [`NewFile`] and [`StagedDir`] convert relative paths to absolute paths when they are created. So a later change of
//! the working directory has no effect.

mod dir_destination;
mod fstab;
mod new_file;
mod pinned_dir;
mod private_dir;
mod proc_tables;
mod rename;
pub(crate) mod side_dir;
mod small_file;
mod staged_dir;
mod sync;
mod temp_files;

pub use dir_destination::{DirDestination, is_in_temp_dir, list_content, lock_dir, remove_leftovers};
pub use fstab::{Volume, check_mounted, find_unmounted, warn_about_mount};
pub use new_file::{NewFile, check_writable};
pub use pinned_dir::{PinnedDir, open_in, open_trusted};
pub use private_dir::create_all;
pub use proc_tables::is_mount_point;
#[cfg(test)]
pub(crate) use proc_tables::tests::rerun_test_with_mounted_dir;
pub(crate) use proc_tables::{find_openers, flock_holder};
pub(crate) use small_file::read_at_most;
pub use small_file::{SmallFile, read_key_file, read_small_file, replace_file};
pub use staged_dir::{DeletionError, StagedDir, is_old_dir_name};
pub use sync::{WritebackWriter, sync_dir, while_syncing};
pub use temp_files::{create_in_temp_dir, create_unnamed, free_space, system_temp_dir};

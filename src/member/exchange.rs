//! The steps with which a recovery replaces the data of a member, and puts the old data back.
//!
//! The new data is first restored to the side directory `DATA_DIR/recovery-ID`. Each step can be repeated, also after a
//! kill, and follows the rules that protect root (`storage/disk/pinned_dir.rs`).

use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use super::in_use::check_unused;
use super::removal_note::retire_removal_note;
use crate::base::error::{Error, Result};
use crate::storage::disk::side_dir::{MEMBER, RECOVERY_PREFIX, check_movable, delete_side, find_inode, place};
use crate::storage::disk::{PinnedDir, lock_dir, sync_dir};

/// Returns the inode number of `member` in `dir`, or `None` if one of them is missing.
///
/// # Errors
/// [`Error::Io`], also if a mount point would prevent [`place_member`].
pub fn member_inode(dir: &Path) -> Result<Option<u64>> {
    let Some(opened) = open_existing(dir)? else { return Ok(None) };
    let path = dir.join(MEMBER);
    check_movable(&opened, MEMBER.as_ref()).map_err(Error::io("replacing", &path))?;
    find_inode(&opened, MEMBER.as_ref()).map_err(Error::io("accessing", &path))
}

/// Makes `member` in `data_dir` the directory with this `inode`, which is there already, or is `member` in the side
/// directory. What was there goes to the side directory. With `None`, the data directory is left without a `member`.
///
/// etcd must be able to write the data directory. So one of root, such as a new mount point, gets the owner of `member`.
///
/// # Errors
/// [`Error::InUse`] if an etcd uses a directory that must move, or if a restore is running. [`Error::Io`] if the `inode`
/// is in neither place.
pub fn place_member(data_dir: &Path, side_name: &str, inode: Option<u64>) -> Result<()> {
    place_from(data_dir, data_dir, side_name, inode)
}

/// Does the same as [`place_member`] with a side directory in `side_root`, which is on the same file system.
///
/// # Errors
/// As in [`place_member`].
pub fn place_from(data_dir: &Path, side_root: &Path, side_name: &str, inode: Option<u64>) -> Result<()> {
    check_side_name(side_name)?;
    let side_path = side_root.join(side_name);
    if member_inode(data_dir)? != inode {
        check_unused(data_dir)?;
        check_unused(&side_path)?;
    } else if open_existing(&side_path)?.is_none() {
        return Ok(());
    }
    let dir = lock_dir(data_dir)?;
    let side = PinnedDir::open(side_root).and_then(|root| root.open_dir(side_name.as_ref()));
    let placed = side.map_err(Error::io("opening", &side_path)).and_then(|side| {
        retire_removal_note(data_dir)?;
        place(&dir, &side, inode).map_err(Error::io("replacing", &data_dir.join(MEMBER)))?;
        inode.map_or(Ok(()), |_| share_owner(&dir)).map_err(Error::io("changing the owner of", data_dir))?;
        [&side, &dir].iter().try_for_each(|changed| sync_dir(&changed.proc_fd_path()))
    });
    // A process that another thread is starting can have a copy of the open directory, and so of its lock.
    let _ = dir.file().unlock();
    placed
}

fn share_owner(dir: &PinnedDir) -> io::Result<()> {
    let (outer, inner) = (dir.file().metadata()?, dir.open_dir(MEMBER.as_ref())?.file().metadata()?);
    let write_bit = if outer.gid() == inner.gid() { 0o020 } else { 0o002 };
    if outer.uid() == 0 && inner.uid() != 0 && outer.mode() & write_bit == 0 {
        fchown(dir.file(), Some(inner.uid()), Some(inner.gid()))?;
    }
    Ok(())
}

/// Deletes the side directory, and what a killed restore to it left. A missing directory is no error.
///
/// # Errors
/// [`Error::InUse`] if an etcd uses the side directory, [`Error::Io`] otherwise.
pub fn discard_side(data_dir: &Path, side_name: &str) -> Result<()> {
    check_side_name(side_name)?;
    let Some(dir) = open_existing(data_dir)? else { return Ok(()) };
    let side_path = data_dir.join(side_name);
    check_unused(&side_path)?;
    delete_side(&dir, side_name.as_ref()).map_err(Error::io("deleting", &side_path))?;
    sync_dir(&dir.proc_fd_path())
}

fn check_side_name(name: &str) -> Result<()> {
    if name.starts_with(RECOVERY_PREFIX) && !name.contains('/') {
        return Ok(());
    }
    Err(Error::invalid_argument(format!("{name:?} is not the name of a directory {RECOVERY_PREFIX}ID")))
}

fn open_existing(dir: &Path) -> Result<Option<PinnedDir>> {
    match PinnedDir::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(Error::io("opening", dir)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::storage::disk::rerun_test_with_mounted_dir;

    const SIDE: &str = "recovery-1";

    /// Creates a member whose database has this `content`, and returns its inode number.
    fn create_member(dir: &Path, content: &str) -> Option<u64> {
        fs::create_dir_all(dir.join("member/snap")).unwrap();
        fs::write(dir.join("member/snap/db"), content).unwrap();
        member_inode(dir).unwrap()
    }

    /// Returns the content of the database in the data directory, and of that in the side directory.
    fn contents(dir: &Path) -> [String; 2] {
        [dir, &dir.join(SIDE)].map(|dir| fs::read_to_string(dir.join("member/snap/db")).unwrap_or_default())
    }

    #[test]
    fn exchange_and_undo_can_be_repeated_after_each_rename() {
        let renames = [
            ("member", "recovery-1/member-2"),
            ("recovery-1/member", "member"),
            ("recovery-1/member-2", "recovery-1/member"),
        ];
        for (done, undo) in (0..=renames.len()).flat_map(|done| [(done, false), (done, true)]) {
            let temp = tempfile::tempdir().unwrap();
            let dir = temp.path();
            let (old, new) = (create_member(dir, "old"), create_member(&dir.join(SIDE), "new"));
            for (from, to) in &renames[..done] {
                fs::rename(dir.join(from), dir.join(to)).unwrap();
            }

            for _ in 0..2 {
                place_member(dir, SIDE, if undo { old } else { new }).unwrap();

                assert_eq!(contents(dir), if undo { ["old", "new"] } else { ["new", "old"] }, "{done}");
                assert_eq!(fs::read_dir(dir.join(SIDE)).unwrap().count(), 1);
            }
        }
    }

    #[test]
    fn a_member_without_data_gets_none_back() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let new = create_member(&dir.join(SIDE), "new");
        place_member(&dir.join("absent"), SIDE, None).unwrap();

        for (inode, expected) in [(new, ["new", ""]), (new, ["new", ""]), (None, ["", "new"]), (None, ["", "new"])] {
            place_member(dir, SIDE, inode).unwrap();
            assert_eq!(contents(dir), expected);
        }

        create_member(dir, "created by etcd");
        place_member(dir, SIDE, None).unwrap();
        assert_eq!(contents(dir), ["", "new"]);
        assert_eq!(fs::read(dir.join(SIDE).join("member-2/snap/db")).unwrap(), b"created by etcd");
    }

    #[test]
    fn refuses_unknown_data_locked_members_and_other_names() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let (old, new) = (create_member(dir, "old"), create_member(&dir.join(SIDE), "new"));
        let elsewhere = create_member(&dir.join("elsewhere"), "other");
        symlink("elsewhere", dir.join("recovery-link")).unwrap();

        assert!(place_member(dir, SIDE, elsewhere).unwrap_err().to_string().contains("neither there nor in"));
        for name in ["elsewhere", "recovery-1/../elsewhere", "recovery-link"] {
            assert!(place_member(dir, name, elsewhere).is_err() && discard_side(dir, name).is_err(), "{name}");
        }
        for locked in ["member/snap/db", "recovery-1/member/snap/db", ""] {
            let file = File::open(dir.join(locked)).unwrap();
            file.lock().unwrap();
            assert!(matches!(place_member(dir, SIDE, new), Err(Error::InUse { .. })), "{locked}");
            if locked.starts_with(SIDE) {
                assert!(matches!(discard_side(dir, SIDE), Err(Error::InUse { .. })));
                place_member(dir, SIDE, old).unwrap();
            }
            file.unlock().unwrap();
        }
        assert_eq!(contents(dir), ["old", "new"]);
    }

    #[test]
    fn discards_the_side_directory_and_the_rest_of_a_killed_restore() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        for path in ["", SIDE, "recovery-2", ".recovery-1.restore-0123456789abcdef/restore-in-progress"] {
            create_member(&dir.join(path), "data");
        }

        for data_dir in [dir, dir, &dir.join("absent")] {
            discard_side(data_dir, SIDE).unwrap();
        }

        let mut names = PinnedDir::open(dir).unwrap().names().unwrap();
        names.sort();
        assert_eq!(names, ["member", "recovery-2"]);
    }

    #[test]
    fn a_mount_point_in_the_member_is_reported_early() {
        rerun_test_with_mounted_dir(
            "member::exchange::tests::a_mount_point_in_the_member_is_reported_early",
            "mkdir -p member/wal && mount -t tmpfs none member/wal",
            |dir| assert!(member_inode(dir).unwrap_err().to_string().contains("member/wal is a mount point")),
        );
    }
}

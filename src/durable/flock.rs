//! Finds the process that has locked a file.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// Returns the id of the process that holds an exclusive `flock` on `file`, as etcd does on its database. Returns
/// `None` if no process holds such a lock, or if the process is in another pid namespace.
///
/// The function reads `/proc/locks`. It does not lock `file`, because that could delay an etcd server that is starting.
pub(crate) fn find_exclusive_flock_holder_pid(file: &File) -> Option<u32> {
    let file_id = read_file_id_for_proc_locks(file)?;
    // If a lock is released between two reads, the kernel can skip the line of another lock. With an empty buffer, the
    // first read would return only one line.
    let mut locks = String::with_capacity(64 << 10);
    File::open("/proc/locks").ok()?.read_to_string(&mut locks).ok()?;
    // Example of a line in `/proc/locks`: `3: FLOCK  ADVISORY  WRITE 4711 fe:00:131 0 EOF`
    locks.lines().find_map(|line| match line.split_ascii_whitespace().collect::<Vec<_>>().as_slice() {
        [_, "FLOCK", _, "WRITE", pid, locked_file_id, ..] if *locked_file_id == file_id => pid.parse().ok(),
        _ => None,
    })
}

/// Returns the device and inode number of `file` as `/proc/locks` shows them, for example `fe:00:131`.
///
/// The device number is read from the mount table, because `stat` returns another device number on btrfs and on overlay
/// file systems.
fn read_file_id_for_proc_locks(file: &File) -> Option<String> {
    let fd_info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    let mount_id = fd_info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mount_table = fs::read("/proc/self/mountinfo").ok()?;
    // Example of a line in the mount table: `36 35 254:0 / /var/lib rw,noatime - ext4 /dev/vda1 rw`
    let mounts = String::from_utf8_lossy(&mount_table);
    let mount = mounts.lines().find(|line| line.split(' ').next() == Some(mount_id))?;
    let (major, minor) = mount.split(' ').nth(2)?.split_once(':')?;
    let (major, minor) = (major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?);
    Some(format!("{major:02x}:{minor:02x}:{}", file.metadata().ok()?.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::rerun_test_with_mounted_dir;

    #[test]
    fn finds_the_holder_of_an_exclusive_flock() {
        let directory = tempfile::tempdir().unwrap();
        check_flock_holder_in(directory.path());
    }

    #[test]
    fn finds_the_holder_of_a_flock_on_an_overlay_file_system() {
        let mount = "mkdir lower upper \
            && mount -t tmpfs none lower && mount -t tmpfs none upper && mkdir upper/data upper/work \
            && mount -t overlay none -o lowerdir=lower,upperdir=upper/data,workdir=upper/work .";
        rerun_test_with_mounted_dir(
            "durable::flock::tests::finds_the_holder_of_a_flock_on_an_overlay_file_system",
            mount,
            check_flock_holder_in,
        );
    }

    fn check_flock_holder_in(directory: &std::path::Path) {
        let path = directory.join("db");
        let locked = File::create(&path).unwrap();
        let file = File::open(&path).unwrap();
        assert_eq!(find_exclusive_flock_holder_pid(&file), None);
        locked.lock_shared().unwrap();
        assert_eq!(find_exclusive_flock_holder_pid(&file), None, "a reader's lock");
        locked.lock().unwrap();
        assert_eq!(find_exclusive_flock_holder_pid(&file), Some(std::process::id()));
    }
}

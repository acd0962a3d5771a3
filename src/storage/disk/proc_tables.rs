//! Reads tables of the kernel in `/proc`: the mounted file systems, the file locks, and the open files.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The mount table of this process, see `proc_pid_mountinfo(5)`.
const MOUNTINFO: &str = "/proc/self/mountinfo";
/// Index of the word that contains the mount point in a line of the mount table.
const MOUNT_POINT: usize = 4;

/// Returns the path of a file system or bind mount that is mounted on `directory` or below it, if there is one.
///
/// `directory` must be an absolute path without symbolic links.
pub(super) fn find_mount(directory: &Path) -> Option<PathBuf> {
    list_mounts().into_iter().find(|point| point.starts_with(directory))
}

/// Returns true if a file system or bind mount is mounted on `directory`, an absolute path without symbolic links.
pub fn is_mount_point(directory: &Path) -> bool {
    list_mounts().iter().any(|point| point == directory)
}

/// Returns all mount points, or none if `/proc` is not mounted.
pub(super) fn list_mounts() -> Vec<PathBuf> {
    mount_points(&fs::read(MOUNTINFO).unwrap_or_default()).collect()
}

fn mount_points(mountinfo: &[u8]) -> impl Iterator<Item = PathBuf> {
    let words =
        mountinfo.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').nth(MOUNT_POINT));
    words.map(|word| PathBuf::from(OsString::from_vec(unescape_octal(word))))
}

/// Decodes the octal escapes in a path of the mount table, for example `\040` for a space.
pub(super) fn unescape_octal(word: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(word.len());
    let mut rest = word;
    while let Some((first, after_first)) = rest.split_first() {
        let escaped = after_first
            .first_chunk::<3>()
            .filter(|_| *first == b'\\')
            .and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        rest = after_first.get(if escaped.is_some() { 3.. } else { 0.. }).unwrap_or_default();
    }
    bytes
}

/// Returns the id of the process that holds an exclusive `flock` on `file`, as etcd does on its database. Returns
/// `None` if no process holds such a lock, or if the process is in another pid namespace.
///
/// The function reads `/proc/locks`. It does not lock `file`, because that could delay an etcd server that is starting.
pub(crate) fn flock_holder(file: &File) -> Option<u32> {
    let file_id = lock_id(file)?;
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

/// Returns the sorted ids of the other processes that have opened `file` by the name `file_name`. Only root can see the
/// open files of other users.
pub(crate) fn find_openers(file: &File, file_name: &str) -> io::Result<Vec<u32>> {
    let wanted = file.metadata()?;
    // The name is compared first, because `stat` can hang for a file on an unreachable network file system.
    let is_wanted = |link: &Path| {
        fs::read_link(link).is_ok_and(|target| target.ends_with(file_name))
            && fs::metadata(link).is_ok_and(|found| (found.dev(), found.ino()) == (wanted.dev(), wanted.ino()))
    };
    let has_opened = |pid: &u32| {
        fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().any(|link| is_wanted(&link.path()))
    };
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut pids: Vec<u32> = pids.filter(|pid| *pid != std::process::id()).filter(has_opened).collect();
    pids.sort_unstable();
    Ok(pids)
}

/// Returns the device and inode number of `file` as `/proc/locks` shows them, for example `fe:00:131`.
///
/// The device number is read from the mount table, because `stat` returns another device number on btrfs and on overlay
/// file systems.
fn lock_id(file: &File) -> Option<String> {
    let fd_info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    let mount_id = fd_info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mount_table = fs::read(MOUNTINFO).ok()?;
    // Example of a line in the mount table: `36 35 254:0 / /var/lib rw,noatime - ext4 /dev/vda1 rw`
    let mounts = String::from_utf8_lossy(&mount_table);
    let mount = mounts.lines().find(|line| line.split(' ').next() == Some(mount_id))?;
    let (major, minor) = mount.split(' ').nth(2)?.split_once(':')?;
    let (major, minor) = (major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?);
    Some(format!("{major:02x}:{minor:02x}:{}", file.metadata().ok()?.ino()))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::process::Command;

    use super::*;

    /// Environment variable with the mount point of the test's file system, for the restarted test program.
    const MOUNT_POINT_VARIABLE: &str = "DCOS_ETCD_TEST_MOUNT_POINT";

    /// Calls `check_directory` with a directory on which the shell script `mount_script` has mounted a file system.
    ///
    /// The script runs in this directory, in a new mount namespace. The test program is started again there, and runs
    /// only the test `test_name`. The test calls this function again, which then calls `check_directory`. The test is
    /// skipped if the user has no permission to mount file systems.
    pub(crate) fn rerun_test_with_mounted_dir(test_name: &str, mount_script: &str, check_directory: fn(&Path)) {
        if let Some(mount_point) = std::env::var_os(MOUNT_POINT_VARIABLE) {
            return check_directory(Path::new(&mount_point));
        }
        let directory = tempfile::tempdir().unwrap();
        let output = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c"])
            .arg(format!("{{ {mount_script}; }} || exit 77; exec \"$0\" --exact \"$1\""))
            .arg(std::env::current_exe().unwrap())
            .arg(test_name)
            .current_dir(directory.path())
            .env(MOUNT_POINT_VARIABLE, directory.path())
            .output();
        match output {
            Ok(output) if output.status.success() => {
                assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"));
            }
            Ok(output) if output.status.code() == Some(101) => {
                panic!("{}", String::from_utf8_lossy(&output.stdout));
            }
            _ => crate::base::skip::skip("no permission to mount a file system in a user namespace"),
        }
    }

    #[test]
    fn decodes_escaped_mount_points() {
        let mountinfo = b"22 1 254:1 / / rw,relatime - ext4 /dev/vda1 rw\n\
                          40 22 0:33 / /var/lib/a\\040b\\134c rw shared:1 - tmpfs tmpfs rw\n";

        let found: Vec<PathBuf> = mount_points(mountinfo).collect();

        assert_eq!(found, [PathBuf::from("/"), PathBuf::from("/var/lib/a b\\c")]);
    }

    #[test]
    fn finds_mounts_at_or_below_directory() {
        assert!(find_mount(Path::new("/")).is_some());
        assert_eq!(find_mount(Path::new("/nowhere")), None);
    }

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
            "storage::disk::proc_tables::tests::finds_the_holder_of_a_flock_on_an_overlay_file_system",
            mount,
            check_flock_holder_in,
        );
    }

    fn check_flock_holder_in(directory: &Path) {
        let path = directory.join("db");
        let locked = File::create(&path).unwrap();
        let file = File::open(&path).unwrap();
        assert_eq!(flock_holder(&file), None);
        locked.lock_shared().unwrap();
        assert_eq!(flock_holder(&file), None, "a reader's lock");
        locked.lock().unwrap();
        assert_eq!(flock_holder(&file), Some(std::process::id()));
    }
}

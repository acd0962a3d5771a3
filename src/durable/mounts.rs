//! Finds mounted file systems in a directory.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The mount table of this process, see `proc_pid_mountinfo(5)`.
const MOUNTINFO: &str = "/proc/self/mountinfo";
/// Index of the word that contains the mount point in a line of the mount table.
const MOUNT_POINT: usize = 4;

/// Returns the path of a file system or bind mount that is mounted on `directory` or below it, if there is one.
///
/// `directory` must be an absolute path without symbolic links.
pub(super) fn find_mount_point_at_or_below(directory: &Path) -> Option<PathBuf> {
    let mounted = fs::read(MOUNTINFO).unwrap_or_default();
    parse_mount_points(&mounted).find(|point| point.starts_with(directory))
}

fn parse_mount_points(mountinfo: &[u8]) -> impl Iterator<Item = PathBuf> {
    let words =
        mountinfo.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').nth(MOUNT_POINT));
    words.map(|word| PathBuf::from(OsString::from_vec(unescape_octal(word))))
}

/// Decodes the octal escapes in a path of the mount table, for example `\040` for a space.
fn unescape_octal(word: &[u8]) -> Vec<u8> {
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
    #[expect(clippy::print_stderr, reason = "a skipped test says so")]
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
            _ => eprintln!("{test_name} is skipped: no permission to mount a file system in a user namespace"),
        }
    }

    #[test]
    fn decodes_escaped_mount_points() {
        let mountinfo = b"22 1 254:1 / / rw,relatime - ext4 /dev/vda1 rw\n\
                          40 22 0:33 / /var/lib/a\\040b\\134c rw shared:1 - tmpfs tmpfs rw\n";

        let found: Vec<PathBuf> = parse_mount_points(mountinfo).collect();

        assert_eq!(found, [PathBuf::from("/"), PathBuf::from("/var/lib/a b\\c")]);
    }

    #[test]
    fn finds_mounts_at_or_below_directory() {
        assert!(find_mount_point_at_or_below(Path::new("/")).is_some());
        assert_eq!(find_mount_point_at_or_below(Path::new("/nowhere")), None);
    }
}

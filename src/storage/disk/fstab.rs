//! Finds a disk that `/etc/fstab` lists, and that is not mounted.
//!
//! Its mount point is an ordinary directory. Files that are written there fill the wrong disk, and the next mount hides
//! them and brings older ones back.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf, absolute};
use std::{fs, io};

use super::proc_tables::{list_mounts, unescape_octal};
use crate::base::error::{Error, Result};

const FSTAB: &str = "/etc/fstab";

/// Number of symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// A disk in `/etc/fstab`. One with `noauto` counts too, because backup disks and encrypted disks often have that option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The device, as `/etc/fstab` names it.
    pub source: String,
    /// The mount point, as `/etc/fstab` names it.
    pub target: PathBuf,
}

impl Volume {
    /// Returns `None` for a comment, and for a line that holds no lasting files.
    fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        let (source, target, kind) = (fields.next()?, fields.next()?, fields.next().unwrap_or_default());
        let is_disk = !matches!(kind, b"swap" | b"tmpfs" | b"ignore");
        let target = PathBuf::from(OsString::from_vec(unescape_octal(target)));
        (!source.starts_with(b"#") && is_disk && target.is_absolute())
            .then(|| Self { source: String::from_utf8_lossy(source).into_owned(), target })
    }

    fn explain(&self) -> String {
        format!(
            "its disk is not mounted: {FSTAB} mounts {} at {}. Mount it, or remove that line if the disk is gone for good",
            self.source,
            self.target.display()
        )
    }
}

/// Returns the volume on which `path` belongs, if it is not mounted. The path need not exist.
///
/// An automount counts as mounted, because the kernel lists its trigger. Without `/proc`, nothing is found.
pub fn find_unmounted(path: &Path) -> Option<Volume> {
    let table = fs::read(FSTAB).ok()?;
    let mounts = list_mounts();
    // Mounted volumes are left out first, because a look at an unreachable network file system can hang.
    let listed = table.split(|byte| *byte == b'\n').filter_map(Volume::parse);
    let mut unmounted = listed.filter(|volume| !mounts.contains(&volume.target)).peekable();
    unmounted.peek().filter(|_| !mounts.is_empty())?;
    let path = resolve(&absolute(path).ok()?);
    // The mount table of a chroot can lack the root.
    let current = mounts.iter().filter(|point| path.starts_with(point)).max().map_or(Path::new("/"), PathBuf::as_path);
    unmounted.find(|volume| {
        let target = resolve(&volume.target);
        path.starts_with(&target) && !current.starts_with(&target)
    })
}

/// Fails if a directory is missing or empty because its volume is not mounted, so that no repository and no data directory
/// begins there. One that has files passes: a stale line must not lock anybody out of the only backups.
pub fn check_mounted(dir: &Path) -> Result<()> {
    let has_files = || fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    match find_unmounted(dir).filter(|_| !has_files()) {
        Some(volume) => Err(Error::io("opening", dir)(io::Error::new(io::ErrorKind::NotFound, volume.explain()))),
        None => Ok(()),
    }
}

/// Returns a warning if `path` belongs on a volume that is not mounted.
pub fn warn_about_mount(path: &Path) -> Option<String> {
    let volume = find_unmounted(path)?;
    Some(format!("{} may not be the one that you mean, because {}", path.display(), volume.explain()))
}

/// Follows the symbolic links in an absolute path. A link to an unmounted disk is broken, so `canonicalize` would fail.
fn resolve(path: &Path) -> PathBuf {
    fn walk(path: &Path, resolved: &mut PathBuf, links: &mut usize) {
        for component in path.components() {
            if component == Component::ParentDir {
                resolved.pop();
                continue;
            }
            resolved.push(component);
            if *links < MAX_LINKS
                && let Ok(target) = resolved.read_link()
            {
                *links += 1;
                resolved.pop();
                walk(&target, resolved, links);
            }
        }
    }
    let mut resolved = PathBuf::new();
    walk(path, &mut resolved, &mut 0);
    resolved
}

//! Names the directories that the user may have meant.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;

use super::names::{Name, Tool};
use super::times::{self, Stamp};
use super::{MAX_DEPTH, extension, modified_at, split};
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result};
use crate::base::option::SKIP_HASH_CHECK;
use crate::repository::catalog::parse_file_name;
use crate::repository::changes::CHANGES_DIR;
use crate::repository::{SNAPSHOT_DIR, StoredBackup};
use crate::snapshot::file::{data_dirs_in, is_v2_backup, member_dir};
use crate::storage::{Dir, ListedFile, Location, Tree};

/// Number of local directories that are searched for backups.
const MAX_SEARCHED: usize = 1000;

/// The database in a data directory.
const DATABASE: &str = "member/snap/db";

/// Number of directories that a message names.
const MAX_NAMED: usize = 8;

/// Returns advice if `root` is the directory of the archives in one of our repositories. Read as a plain directory, it
/// would lack the recorded changes and the results of drills.
pub(super) fn name_parent(root: &Location, files: &[ListedFile]) -> Option<String> {
    let parent = root.parent().filter(|_| root.file_name() == Some(SNAPSHOT_DIR))?;
    let has_manifest = files.iter().any(|file| is_manifest(&file.name));
    has_manifest.then(|| format!("It is a part of a repository: pass {}", parent.join("").quoted()))
}

fn is_manifest(file_name: &str) -> bool {
    extension(file_name) == "json" && parse_file_name(file_name).is_some()
}

/// Returns the directories of the archives of our repositories further down.
pub(super) fn find_archive_dirs(files: &[ListedFile]) -> BTreeSet<&str> {
    let manifests = files.iter().map(|file| split(&file.name)).filter(|(_, name)| is_manifest(name));
    manifests.map(|(dir, _)| dir).filter(|dir| dir.contains('/') && split(dir).1 == SNAPSHOT_DIR).collect()
}

/// Names the subdirectories with backups. `tree` has the first level of `root`.
///
/// # Errors
/// [`Error::Folder`] if they are repositories, and `root` does not stand for a data directory in it.
pub(super) fn name_subdirs(root: &Location, tree: &Tree) -> Result<Option<String>> {
    if root.as_local().and_then(member_dir).is_some() {
        let hint = format!(
            "It is a data directory of etcd, and no repository: pass it to 'drill' or 'restore', with \
             {SKIP_HASH_CHECK}"
        );
        return Ok(Some(hint));
    }
    if let Some(hint) = root.as_local().and_then(explain_missing_database) {
        return Ok(Some(hint));
    }
    let deeper = if tree.is_whole { None } else { Some(search(root, |_| true)?) };
    let files = &deeper.as_ref().unwrap_or(tree).files;
    let dirs = files.iter().filter_map(|file| find_repository(root, file)).filter(|dir| !dir.is_empty());
    let dirs: BTreeSet<_> = dirs.collect();
    let names: Vec<_> = dirs.iter().filter(|dir| !dir.ends_with(DATABASE)).map(ToString::to_string).collect();
    if !names.is_empty() && root.as_local().is_none_or(|root| data_dirs_in(root).is_empty()) {
        let message = format!(
            "{root} is a folder whose backups are further down: pass {}",
            describe(root, &dirs).unwrap_or_default()
        );
        return Err(Error::Folder { path: root.to_path(), names, message });
    }
    let refused = tree.refused.iter().rfind(|(dir, _)| dir != "lost+found");
    let refused = refused.map(|(dir, _)| format!("Run the command as a user that may read {}", root.join(dir)));
    let broken = || {
        let children = root.as_local()?.read_dir().ok()?.flatten().map(|child| child.path());
        explain_missing_database(&children.filter(|child| child.join("member").is_dir()).min()?)
    };
    Ok(describe(root, &dirs)
        .map(|dirs| format!("There are backups further down: pass {dirs}"))
        .or(refused)
        .or_else(broken))
}

/// Returns advice if `dir` is a data directory, or the `member` of one, that has lost its database.
fn explain_missing_database(dir: &Path) -> Option<String> {
    let is_member = |dir: &Path| dir.join("wal").is_dir() || (dir.ends_with("member") && dir.join("snap").is_dir());
    let member = [dir.join("member"), dir.to_owned()].into_iter().find(|dir| is_member(dir))?;
    let database = member.join("snap/db");
    let flaw = match database.try_exists() {
        Ok(false) => "is missing",
        _ if is_v2_backup(&Location::local(member)) => "has no keys of the v3 API, as after 'etcdctl backup'",
        _ => return None,
    };
    Some(format!(
        "{} is a data directory of etcd, but its database {} {flaw}. The WAL alone can't be restored: pass the data \
         directory of another member, or a backup",
        dir.display(),
        database.display()
    ))
}

/// Lists the subdirectories for whose paths `is_wanted` is true, up to the limits.
fn search(root: &Location, is_wanted: impl Fn(&str) -> bool) -> Result<Tree> {
    let left = Cell::new(MAX_SEARCHED);
    Dir::new(root.clone()).walk(&|dir| {
        let is_wanted = is_wanted(dir) && dir.matches('/').count() <= MAX_DEPTH && !split(dir).1.starts_with('.');
        is_wanted && left.replace(left.get().saturating_sub(1)) > 0
    })
}

/// Names the subdirectories whose backups are not in `listed`, and are newer than `since`.
pub(super) fn warn_about_subdirs(root: &Location, tree: &Tree, listed: &[StoredBackup], since: u64) -> Option<String> {
    let listed: BTreeSet<_> = listed.iter().map(|backup| backup.name.as_str()).collect();
    let is_newer = |file: &&ListedFile| {
        let modified = modified_at(file);
        !listed.contains(file.name.as_str())
            && Name::parse(&file.name, modified).is_some_and(|name| name.stamp.map_or(modified, Stamp::seconds) > since)
    };
    // A bucket was listed completely if it has a directory with a date.
    let is_later = |dir: &str| times::find_all(dir).any(|(stamp, _)| stamp.seconds() > since);
    let deeper = root.as_local().filter(|_| !tree.is_whole).and_then(|_| search(root, is_later).ok());
    let files = tree.files.iter().chain(deeper.iter().flat_map(|deeper| &deeper.files));
    let dirs = files.filter(is_newer).filter_map(|file| find_repository(root, file));
    let dirs = describe(root, &dirs.filter(|dir| !dir.is_empty()).collect())?;
    Some(format!("there are backups further down, which may be newer: to use them, pass {dirs}"))
}

/// Names a data directory next to the backups. It is usually newer than all of them.
pub(super) fn warn_about_data_dir(root: &Location) -> Option<String> {
    let dir = data_dirs_in(root.as_local()?).into_iter().next()?;
    Some(format!("the data directory next to the backups may be newer: to use it, pass {}", shell_word(dir)))
}

/// Does the same as [`repository_of`], but leaves out a database that belongs to no v3 member.
fn find_repository<'a>(root: &Location, file: &'a ListedFile) -> Option<&'a str> {
    let is_v2 = |path: &str| path.ends_with(DATABASE) && is_v2_backup(&root.join(path.trim_end_matches("/snap/db")));
    repository_of(&file.name).filter(|dir| !is_v2(dir))
}

/// Returns the directory that lists a file, if its name looks like that of a backup. A member's database is not listed,
/// and is returned as it is.
fn repository_of(path: &str) -> Option<&str> {
    let (dir, file) = split(path);
    let (parent, last) = split(dir);
    if last == SNAPSHOT_DIR && parse_file_name(file).is_some() {
        return Some(parent);
    }
    // Below a folder named `etcd`, a change file would look like the backup of an unknown tool.
    if is_manifest(file) || last == CHANGES_DIR {
        return None;
    }
    if path.ends_with(DATABASE) {
        return Some(path);
    }
    let is_of_member = dir.ends_with("member/snap") || dir.ends_with("member/wal");
    let name = Name::parse(path, u64::MAX).filter(|name| !name.is_unfinished && !is_of_member)?;
    let has_snapshot_name = file.split('.').skip(1).any(|part| matches!(part, "db" | "snap" | "snapshot"))
        || ((name.stamp.is_some() || matches!(extension(file), "gz" | "zst" | "zip")) && path.contains("etcd"));
    if name.tool == Tool::Unknown && !has_snapshot_name {
        return None;
    }
    let ends = std::iter::once(0).chain(dir.match_indices('/').map(|(end, _)| end)).chain([dir.len()]);
    let mut parts = ends.filter_map(|end| dir.split_at_checked(end));
    parts
        .find(|(_, rest)| super::is_backup_dir(rest.trim_start_matches('/')) || rest.is_empty())
        .map(|(start, _)| start)
}

fn describe(root: &Location, dirs: &BTreeSet<&str>) -> Option<String> {
    let locate = |dir: &str| match dir.strip_suffix(DATABASE) {
        // A data directory is read only on this machine.
        Some(_) if root.as_local().is_none() => root.join(dir),
        data_dir => root.join(data_dir.unwrap_or(dir).trim_end_matches('/')).join(""),
    };
    let mut named: Vec<_> = dirs.iter().take(MAX_NAMED).map(|dir| locate(dir).quoted()).collect();
    if dirs.len() > MAX_NAMED {
        named.push(format!("one of {} more, which 'dcos-etcdctl check' lists", dirs.len() - MAX_NAMED));
    }
    (!named.is_empty()).then(|| named.join(" or "))
}

//! Checks several repositories at once, which are named or lie in a folder. One that fails or hangs hides no other.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::check::{Check, MaxAges, check};
use super::list::ListOptions;
use crate::base::apart::run_apart;
use crate::base::error::{Error, Result};
use crate::base::option::TIMEOUT;
use crate::base::progress::UntilCancelled;
use crate::repository::foreign::is_backup_dir;
use crate::repository::{Folder, FolderKind, Repository, is_refusal};
use crate::storage::Location;

/// Number of repositories that are read at the same time. Each can have 16 connections, and 1,024 files are a usual limit.
const PARALLEL_CHECKS: usize = 32;

/// The time that one of several repositories may take by default.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(2);

/// The levels below a folder in which an empty directory beside a repository is found.
const MAX_NESTING: usize = 2;

/// Options of [`check_all`].
#[derive(Debug, Clone, Default)]
pub struct OverviewOptions {
    /// What each check reads.
    pub list: ListOptions,
    /// The limits for each repository.
    pub max_ages: MaxAges,
    /// The time that one repository may take. By default, a single one and [`ListOptions::read_all`] have no limit.
    pub timeout: Option<Duration>,
}

/// The result of [`check_all`].
#[derive(Debug, Default)]
pub struct Overview {
    /// The check of each repository by its path, or why it was not possible.
    pub checks: BTreeMap<PathBuf, Result<Check>>,
    /// The subdirectories of the folders that have files, but no backups.
    pub skipped: Vec<PathBuf>,
    /// True if one path was given, and it is the only repository.
    pub is_single: bool,
}

/// Why a directory is checked.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Reason {
    /// It is named, or is known to be a repository.
    Certain,
    /// It is a folder with other entries than repositories of ours, and can have backups itself or further down.
    Folder,
    /// It is an empty or unreadable entry of this folder. It counts unless the folder has backups itself.
    EntryOf(PathBuf),
}

/// Checks the repositories at `paths` and in them. `parse` connects a path to its store. `now` is a Unix time in seconds.
///
/// A path without any repository is checked as one, so it has an alert and is never left out.
pub fn check_all(
    paths: &[PathBuf],
    parse: impl Fn(&Path) -> Result<Location> + Clone + Send + Sync + 'static,
    options: &OverviewOptions,
    now: u64,
) -> Result<Overview> {
    let default = (!options.list.read_all).then_some(DEFAULT_TIMEOUT);
    let limit = |count: usize| options.timeout.or(default.filter(|_| count > 1));
    let (mut overview, mut due, mut reasons) = (Overview::default(), Vec::new(), BTreeMap::new());
    let listed = run_apart(paths, PARALLEL_CHECKS, limit(paths.len()), move |path| list_root(&parse(&path)?))?;
    let mut roots = paths.to_vec();
    for (path, root) in paths.iter().zip(listed) {
        match root.unwrap_or_else(|| Err(timed_out(path, limit(paths.len())))) {
            Ok((location, folder)) => {
                due.extend(find_entries(&location, folder, MAX_NESTING, &mut overview.skipped)?);
                roots.push(location.to_path());
            }
            Err(error) => drop(overview.checks.insert(path.clone(), Err(error))),
        }
    }
    while !due.is_empty() {
        let is_new = |(location, reason): (Location, Reason)| {
            let is_certain = reason == Reason::Certain;
            let is_new = !reasons.contains_key(&location.to_path());
            (is_new || is_certain).then(|| reasons.insert(location.to_path(), reason));
            is_new.then_some(location)
        };
        let locations: Vec<_> = due.drain(..).filter_map(is_new).collect();
        let (own, limit) = (options.clone(), limit(reasons.len() + overview.checks.len()));
        let check_one =
            move |one: Location| check(&Repository::open(&one), &own.list, own.max_ages, now, &UntilCancelled);
        for (location, result) in locations.iter().zip(run_apart(&locations, PARALLEL_CHECKS, limit, check_one)?) {
            match result.unwrap_or_else(|| Err(timed_out(&location.to_path(), limit))) {
                Err(Error::Folder { names, .. }) => {
                    due.extend(names.iter().map(|name| (location.join(name).join(""), Reason::Certain)));
                }
                result => drop(overview.checks.insert(location.to_path(), result)),
            }
        }
    }
    overview.drop_doubtful(&reasons);
    overview.is_single = paths.len() == 1 && overview.checks.keys().all(|path| roots.contains(path));
    Ok(overview)
}

impl Overview {
    /// Removes the directories that have turned out to be no repositories.
    fn drop_doubtful(&mut self, reasons: &BTreeMap<PathBuf, Reason>) {
        let count = |path: &PathBuf| Some(self.checks.get(path)?.as_ref().ok()?.backups);
        let has_backups = |path: &PathBuf| count(path).is_some_and(|count| count > 0);
        let has_entries = |path: &PathBuf| self.checks.keys().any(|other| other != path && other.starts_with(path));
        let is_dropped = |(path, reason): &(&PathBuf, &Reason)| match reason {
            Reason::Certain => false,
            Reason::Folder => count(path) == Some(0) && has_entries(path),
            Reason::EntryOf(folder) => has_backups(folder) && !has_backups(path),
        };
        let dropped: Vec<_> = reasons.iter().filter(is_dropped).map(|(path, _)| path).collect();
        let is_covered = |dir: &PathBuf| {
            self.checks.keys().any(|path| path.starts_with(dir) || (dir.starts_with(path) && has_backups(path)))
        };
        self.skipped.retain(|dir| !is_covered(dir));
        self.checks.retain(|path, _| !dropped.contains(&path));
    }
}

/// Returns no folder if this user may not list it, or it is missing. The check then names the cause, or needs no listing.
fn list_root(root: &Location) -> Result<(Location, Option<Folder>)> {
    let location = root.join("");
    match Folder::list(&location) {
        Err(error) if is_refusal(&error) => Ok((location, None)),
        folder => Ok((location, Some(folder?))),
    }
}

/// Returns the directories to check for one path, and adds its other subdirectories to `skipped`.
fn find_entries(
    root: &Location,
    folder: Option<Folder>,
    nesting: usize,
    skipped: &mut Vec<PathBuf>,
) -> Result<Vec<(Location, Reason)>> {
    /// An entry that does not answer in this time is checked like a repository, which then shows the cause.
    const MAX_WAIT: Duration = Duration::from_secs(10);
    let Some(Folder { kind, children }) = folder else { return Ok(vec![(root.clone(), Reason::Certain)]) };
    // Another tool can have a directory for each of a thousand backups. Should one be a repository, the folder says so.
    let (dated, named): (Vec<_>, Vec<_>) = children.iter().partition(|name| is_backup_dir(name));
    let locations: Vec<_> = named.iter().map(|name| root.join(name).join("")).collect();
    let listed = run_apart(&locations, PARALLEL_CHECKS, Some(MAX_WAIT), |child| Folder::list(&child))?;
    let (mut entries, mut has_others) = (Vec::new(), kind == FolderKind::Files || !dated.is_empty());
    let listed: Vec<_> = listed.into_iter().map(|child| child.and_then(Result::ok)).collect();
    let has_own = listed.iter().flatten().any(|child| child.kind == FolderKind::Own);
    for (location, child) in locations.into_iter().zip(listed) {
        match child.as_ref().map(|child| child.kind) {
            Some(FolderKind::Own) => entries.push((location, Reason::Certain)),
            // Beside a repository, it is the place of a cluster that has saved nothing.
            Some(FolderKind::Empty) | None if has_own => entries.push((location, Reason::Certain)),
            _ if kind == FolderKind::Own => {}
            Some(FolderKind::Empty) | None => entries.push((location, Reason::EntryOf(root.to_path()))),
            Some(found) => {
                if found == FolderKind::Dirs && nesting > 0 {
                    let deeper = find_entries(&location, child, nesting - 1, &mut Vec::new())?;
                    let is_entry = |(one, reason): &(Location, Reason)| {
                        *reason == Reason::Certain && one.to_path() != location.to_path()
                    };
                    entries.extend(deeper.into_iter().filter(is_entry));
                }
                has_others = true;
                skipped.push(location.to_path());
            }
        }
    }
    if kind == FolderKind::Own || entries.is_empty() {
        entries.push((root.clone(), Reason::Certain));
    } else if has_others {
        entries.push((root.clone(), Reason::Folder));
    }
    Ok(entries)
}

fn timed_out(path: &Path, limit: Option<Duration>) -> Error {
    let message = format!(
        "the check has not ended in {} s. If the disk or the store is only slow, raise {TIMEOUT}",
        limit.unwrap_or_default().as_secs_f64()
    );
    Error::io("checking", path)(io::Error::new(io::ErrorKind::TimedOut, message))
}

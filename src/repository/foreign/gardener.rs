//! Leaves out the files that an operator has excluded from Gardener's restores, and warns about a single `Full` file.
//!
//! Nothing can be deleted in an immutable bucket, so a bad file gets a mark instead.
//!
//! The mark is metadata in Google Cloud Storage, and a tag in Azure. So each command sends one `HEAD` request for each
//! file. A copy on a disk has no marks. The warning ends when a later `Full` file exists.

use super::names::is_backup_dir;
use super::{find, split};
use crate::base::clock::now_seconds;
use crate::base::error::Result;
use crate::repository::changes::gardener::{Name, Order};
use crate::repository::survey::is_refusal;
use crate::storage::encryption::Identities;
use crate::storage::{Dir, ListedFile, Location};

/// The label with the value `true` that excludes a file.
const MARK: &str = "x-etcd-snapshot-exclude";

/// Removes the excluded files, whose names are paths in `root`. Returns a warning if they would have been restored, or
/// if the marks can't be read.
///
/// # Errors
/// [`Error::Io`](crate::Error::Io) if the store fails.
pub(super) fn remove_excluded(root: &Location, files: &mut Vec<ListedFile>) -> Result<Vec<String>> {
    let is_used = |path: &&str| split(path).0.is_empty() || is_backup_dir(split(path).0);
    let paths = files.iter().map(|file| file.name.as_str()).filter(is_used);
    let (paths, names): (Vec<_>, Vec<_>) = paths.filter_map(|path| Some((path, Name::parse(path)?))).unzip();
    let (mut excluded, mut last_full, mut unknown) = (Vec::new(), None, None);
    for ((path, name), label) in paths.iter().zip(names).zip(Dir::new(root.clone()).read_labels(&paths, MARK)) {
        let rank = (name.last_revision, name.written_at);
        match label {
            Ok(Some(value)) if value == "true" => {
                excluded.push((rank, (*path).to_owned()));
                continue;
            }
            Err(error) if !is_refusal(&error) => return Err(error),
            Err(error) => unknown = Some(error),
            Ok(_) => {}
        }
        last_full = last_full.max(name.is_full.then_some(rank));
    }
    excluded.sort_by(|a, b| a.1.cmp(&b.1));
    files.retain(|file| excluded.binary_search_by(|(_, path)| path.cmp(&file.name)).is_err());
    excluded.retain(|(rank, _)| Some(*rank) > last_full);
    let left_out = excluded.iter().max().map(|(_, path)| {
        let more =
            if excluded.len() > 1 { format!(". So are {} more files", excluded.len() - 1) } else { String::new() };
        format!("{path} is left out, because it is excluded from Gardener's restores with {MARK}=true{more}")
    });
    let unknown = unknown.map(|error| format!("files that are excluded with {MARK}=true may be used: {error}"));
    Ok(left_out.into_iter().chain(unknown).collect())
}

/// Returns warnings if the user has named a `Full` file. `end` is its revision, if all of its data is wanted.
pub(in crate::repository) fn warn_about_full(
    file: &Location,
    end: Option<i64>,
    identities: &Identities,
) -> Vec<String> {
    warn_about_excluded(file).into_iter().chain(end.and_then(|end| warn_about_incrs(file, end, identities))).collect()
}

fn warn_about_incrs(file: &Location, revision: i64, identities: &Identities) -> Option<String> {
    let (full, dir) = Name::locate(file)?;
    // The user may have the right to read only this file.
    let found = find(&dir, None, identities, now_seconds()).ok()?;
    let incrs = found.deltas.iter().filter_map(|file| Name::parse(&file.name));
    let fulls = found.backups.iter().filter_map(|backup| Name::parse(&backup.name));
    let since = Order::new(incrs.clone().chain(fulls)).passed_at(&full).unwrap_or(full.written_at);
    let later = incrs.filter(|incr| incr.written_at >= since);
    let last = later.map(|incr| incr.last_revision).max().filter(|last| *last > revision)?;
    Some(format!(
        "the Incr-* files next to this file have later changes, up to revision {last}, and are left out. For the newest \
         data, pass {} instead",
        dir.quoted()
    ))
}

fn warn_about_excluded(file: &Location) -> Option<String> {
    let name = file.file_name().filter(|name| Name::parse(name).is_some())?;
    let value = Dir::new(file.parent()?).read_labels(&[name], MARK).next()?.ok()??;
    (value == "true")
        .then(|| format!("this file is excluded from Gardener's restores with {MARK}=true, so it may be bad"))
}

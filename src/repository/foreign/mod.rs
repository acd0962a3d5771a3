//! Finds the backups that other tools, or cron jobs, have written into a directory. They are only ever read.
//!
//! | module | job |
//! |---|---|
//! | `names`, `times` | what a path says |
//! | `content` | what only the file says |
//! | `gardener` | which of Gardener's files an operator has excluded |
//! | `hints` | which subdirectories have backups, if the path is too high |
//!
//! A file with the name of a known tool is a backup, whatever it contains. Other files are grouped by their names without
//! the digits, and the start of one file decides for its group. So a damaged backup is listed like a good one, and an
//! older backup never takes its place unnoticed.
//!
//! Backups are found in the directory, in subdirectories with a date in their name, in Gardener's `v1` and `v2`, and in
//! a tool's directories of one backup. In a bucket, all objects below the prefix are listed. Most names have no
//! revision, so it is 0 until the file is read.

mod content;
mod gardener;
mod hints;
mod names;
mod times;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;

pub use self::content::Contents;
use self::content::Guess;
pub(super) use self::content::check;
pub(super) use self::gardener::warn_about_full;
pub use self::names::Tool;
pub(crate) use self::names::is_backup_dir;
use self::names::{KOPS_FILES, Name, is_gardener_file};
use self::times::Stamp;
use super::catalog::parse_file_name;
use super::changes::ChangeFileName;
use super::timeline::is_future;
use super::{SNAPSHOT_DIR, StoredBackup};
use crate::base::error::Result;
use crate::base::problem::{ProblemId, Problems};
use crate::storage::encryption::Identities;
use crate::storage::{Dir, ListedFile, Location, Tree};

/// Number of files whose start is read, in all and of one group.
const MAX_OPENED: usize = 64;
const MAX_OPENED_IN_GROUP: usize = 4;

/// Number of directories between the repository and a backup, as in `2026/01/02/0304/etcd.db`.
const MAX_DEPTH: usize = 4;

/// Seconds by which the clocks of two time zones can differ.
const MAX_ZONE_DIFFERENCE: u64 = 26 * 3600;

const DAY: u64 = 24 * 3600;

/// Where the time of a backup comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimeSource {
    /// The name has the time and its zone.
    #[default]
    Name,
    /// The name has no zone, so that of this machine is assumed.
    LocalName,
    /// The name has only the day. The time is the modification time if that is on this day, and else its start.
    Day,
    /// The time at which the file was last written or copied.
    Modified,
}

/// What a directory has from other tools.
#[derive(Debug, Default)]
pub struct Found {
    /// The oldest backup is the first.
    pub backups: Vec<StoredBackup>,
    /// Gardener's `Incr` files, with their paths in the repository.
    pub deltas: Vec<ListedFile>,
    /// Warnings about files that are not listed, although they may be newer backups.
    pub warnings: Problems,
    /// If there is no backup: the paths that the user may have meant.
    pub hint: Option<String>,
    /// True if our recorder has written to the directory.
    pub has_changes: bool,
}

/// A file that may be a backup.
struct Candidate {
    name: Name,
    /// The time in the name, which gives the order even if its zone is wrong.
    order: (u64, i64, SystemTime),
    backup: StoredBackup,
}

/// Lists the backups of other tools in `root`. `own` is the listing of `snapshots/` if we have backups there.
///
/// # Errors
/// [`Error::Folder`](crate::Error::Folder) if `root` has no backups itself, but holds repositories.
pub(super) fn find(root: &Location, own: Option<&[ListedFile]>, identities: &Identities, now: u64) -> Result<Found> {
    let enters = |dir: &str| match dir.matches('/').count() {
        0 => !dir.starts_with('.') && (own.is_none() || is_backup_dir(dir)),
        depth => depth < MAX_DEPTH && is_backup_dir(dir),
    };
    let mut tree = Dir::new(root.clone()).walk(&enters)?;
    let in_own = |file: &ListedFile| ListedFile { name: format!("{SNAPSHOT_DIR}/{}", file.name), ..file.clone() };
    tree.files.extend(own.unwrap_or_default().iter().map(in_own));
    if let Some(hint) = hints::name_parent(root, &tree.files) {
        return Ok(Found { hint: Some(hint), ..Found::default() });
    }
    let excluded = gardener::remove_excluded(root, &mut tree.files)?;
    let (mut candidates, mut skipped) = candidates(root, &tree, now);
    // The name of a cluster's directory can look like a date. Its archives must not mix with those of the next cluster.
    let nested = hints::find_archive_dirs(&tree.files);
    candidates.retain(|one| !nested.contains(split(&one.backup.name).0));
    let (mut candidates, unopened) = recognize(candidates, &mut skipped, identities)?;
    candidates.sort_by(|a, b| (a.order, &a.backup.name).cmp(&(b.order, &b.backup.name)));
    let mut warnings = warn_about_skipped(&skipped, candidates.last());
    warnings.extend(warn_about_same_day(&candidates));
    warnings.extend(excluded);
    if unopened > 0 {
        warnings.push(format!(
            "{unopened} older files are not listed, because only {MAX_OPENED} files with unknown names are opened to \
             see whether they are snapshots: pass the path of one to use it"
        ));
    }
    let is_flat = own.is_some() || candidates.last().is_some_and(|newest| !newest.backup.name.contains('/'));
    let mut unread = tree.refused.iter().filter(|(dir, _)| is_backup_dir(dir) || (!is_flat && dir != "lost+found"));
    warnings.extend(unread.next_back().map(|(_, error)| format!("backups may be missing from the list: {error}")));
    let mut warnings = Problems::of(ProblemId::FilesUnlisted, warnings);
    let mut backups: Vec<_> = candidates.into_iter().map(|candidate| candidate.backup).collect();
    // A time that was corrected must not change the order.
    let mut next = u64::MAX;
    for backup in backups.iter_mut().rev() {
        next = next.min(backup.created_at);
        backup.created_at = next;
    }
    let hint = match backups.last() {
        None if own.is_none() => hints::name_subdirs(root, &tree)?,
        None => None,
        Some(newest) => {
            // A file that was copied here can seem newer than all real backups.
            let since = if newest.time_source == TimeSource::Modified { 0 } else { newest.created_at };
            let id = if since == 0 { ProblemId::FilesUnlisted } else { ProblemId::OtherData };
            warnings.push_each(id, hints::warn_about_subdirs(root, &tree, &backups, since));
            warnings.push_each(ProblemId::FilesUnlisted, hints::warn_about_data_dir(root));
            None
        }
    };
    let has_changes = tree.files.iter().any(|file| ChangeFileName::parse_name(split(&file.name).1).is_some());
    let is_delta = |file: &ListedFile| {
        let (dir, name) = split(&file.name);
        name.starts_with("Incr-") && (dir.is_empty() || is_backup_dir(dir)) && !dir.split('/').any(is_gardener_file)
    };
    Ok(Found { backups, deltas: tree.files.into_iter().filter(is_delta).collect(), warnings, hint, has_changes })
}

/// Returns whether a file name is that of a known tool.
pub(super) fn is_known(file_name: &str) -> bool {
    Name::parse(file_name, u64::MAX).is_some_and(|name| name.tool != Tool::Unknown)
}

/// Returns whether a path has a calendar date. A long number does not count, because it may be no Unix time.
pub(super) fn has_date(path: &str) -> bool {
    times::find_all(path).any(|(stamp, _)| !matches!(stamp, Stamp::Unix(_)))
}

/// Returns the modification time as Unix time in seconds.
fn modified_at(file: &ListedFile) -> u64 {
    file.modified.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns the directory and the name of a file.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Returns the files that may be backups, and those that would be if they were finished, each with the reason.
fn candidates(root: &Location, tree: &Tree, now: u64) -> (Vec<Candidate>, Vec<(Candidate, String)>) {
    let paths: BTreeSet<_> = tree.files.iter().map(|file| file.name.as_str()).collect();
    let mut named: Vec<_> = tree
        .files
        .iter()
        .filter_map(|file| Some((file, Name::parse(&file.name, modified_at(file).min(now))?)))
        .collect();
    names::prefer_dir_times(&mut named);
    let mut openshift_counts: BTreeMap<_, usize> = BTreeMap::new();
    for (file, _) in named.iter().filter(|(_, name)| name.tool == Tool::Openshift) {
        *openshift_counts.entry(split(&file.name).0).or_default() += 1;
    }
    let (mut candidates, mut skipped) = (Vec::new(), Vec::new());
    for (file, name) in named {
        let dir = split(&file.name).0;
        // OpenShift's script takes a directory with any name for each backup.
        let is_alone = name.tool == Tool::Openshift && openshift_counts.get(dir) == Some(&1);
        if !name.belongs_in(dir) && !is_alone {
            continue;
        }
        let flaw = if name.is_unfinished {
            Some("it is still written, or its backup was interrupted".to_owned())
        } else if file.size == 0 {
            Some("it is empty".to_owned())
        } else if name.tool == Tool::Kops && !paths.contains(format!("{dir}/{}", KOPS_FILES[1]).as_str()) {
            Some(format!("its file {} is missing, which kops writes last", KOPS_FILES[1]))
        } else {
            None
        };
        let candidate = Candidate::new(root, file, name, now);
        match flaw {
            Some(flaw) => skipped.push((candidate, flaw)),
            None => candidates.push(candidate),
        }
    }
    (candidates, skipped)
}

impl Candidate {
    fn new(root: &Location, file: &ListedFile, name: Name, now: u64) -> Self {
        let modified = modified_at(file);
        // Any long number looks like a Unix time.
        let is_number =
            |stamp: &Stamp| name.tool == Tool::Unknown && matches!(stamp, Stamp::Unix(time) if *time > now + DAY);
        let stamp = name.stamp.filter(|stamp| !is_number(stamp));
        let named = stamp.map_or(modified, Stamp::seconds);
        let (created_at, time_source) = match stamp {
            None => (modified, TimeSource::Modified),
            // The machine that has written the name is further east.
            Some(Stamp::Clock(_, None) | Stamp::Day(_))
                if named > now && named <= now + MAX_ZONE_DIFFERENCE && !is_future(modified, now) =>
            {
                (modified, TimeSource::Modified)
            }
            Some(Stamp::Day(_)) if (named..named + DAY).contains(&modified) => (modified, TimeSource::Day),
            Some(Stamp::Day(_)) => (named, TimeSource::Day),
            Some(Stamp::Clock(_, None)) => (named, TimeSource::LocalName),
            Some(_) => (named, TimeSource::Name),
        };
        let (location, is_encrypted) = (root.join(&file.name), extension(&file.name) == "age");
        let backup = StoredBackup {
            tool: Some(name.tool),
            time_source,
            series: name.series.clone(),
            ..StoredBackup::new(file.name.clone(), location, created_at, name.revision, file.size, is_encrypted)
        };
        Self { order: (named.max(created_at), name.revision, file.modified), name, backup }
    }

    /// Returns whether the name suggests a backup of etcd. k3s ends a name that the user has chosen with a Unix time.
    fn is_telling(&self) -> bool {
        let name = self.backup.name.to_lowercase();
        let is_like_k3s = matches!(self.name.stamp, Some(Stamp::Unix(_))) && extension(&name) == "zip";
        is_like_k3s || name.contains("etcd") || name.contains("snapshot")
    }

    /// Returns the path up to the extensions, with `*` for its times. Returns `None` if it has no time.
    fn job(&self) -> Option<&str> {
        let series = &self.name.series;
        let after_time = series.rfind('*')?;
        series.get(..series.get(after_time..)?.find('.').map_or(series.len(), |dot| after_time + dot))
    }

    /// Returns the same text for the files that one job has written.
    fn group(&self) -> String {
        let path =
            if parse_file_name(split(&self.backup.name).1).is_some() { &self.name.series } else { &self.backup.name };
        path.replace(|letter: char| letter.is_ascii_digit(), "")
    }
}

fn extension(path: &str) -> &str {
    split(path).1.rsplit_once('.').map_or("", |(_, extension)| extension)
}

/// Returns the candidates that are backups, and the number of those that were not opened. Adds to `skipped` what could
/// be mistaken for a backup.
fn recognize(
    candidates: Vec<Candidate>,
    skipped: &mut Vec<(Candidate, String)>,
    identities: &Identities,
) -> Result<(Vec<Candidate>, usize)> {
    let (mut unknown, mut backups): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|candidate| candidate.name.tool == Tool::Unknown);
    unknown.sort_by_key(|candidate| Reverse(candidate.order));
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for candidate in unknown {
        groups.entry(candidate.group()).or_default().push(candidate);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.first().map(|newest| newest.order)));
    let (mut possible, mut opened, mut unopened) = (Vec::new(), 0, 0);
    for mut group in groups {
        let mut best = None;
        // The oldest file is among them, because a job can have written nothing but errors for days.
        let (newest, older) = group.split_at(group.len().min(MAX_OPENED_IN_GROUP - 1));
        for Candidate { backup, .. } in newest.iter().chain(older.last()).take(MAX_OPENED - opened) {
            opened += 1;
            match (content::guess(&backup.location, backup.size, identities)?, &best) {
                (Guess::Other(_), Some(_)) => {}
                (guess, _) => best = Some(guess),
            }
            if let Some(Guess::Snapshot { .. }) = best {
                break;
            }
        }
        if let Some(Guess::Snapshot { is_encrypted: true } | Guess::Possible { is_encrypted: true }) = best {
            for candidate in &mut group {
                candidate.backup.encrypted = true;
            }
        }
        match best {
            None => unopened += group.len(),
            // The list must not depend on the private keys, which only some commands get.
            Some(Guess::Snapshot { .. } | Guess::Possible { is_encrypted: true }) => backups.append(&mut group),
            Some(Guess::Possible { .. }) if group.iter().any(Candidate::is_telling) => backups.append(&mut group),
            Some(Guess::Possible { .. }) => possible.append(&mut group),
            Some(Guess::Other(reason)) => skipped.extend(group.into_iter().take(1).map(|one| (one, reason.clone()))),
        }
    }
    // A file that is unfinished or no snapshot matters only if it is named like a backup.
    let like: BTreeSet<_> = backups.iter().map(|one| extension(&one.backup.name).to_owned()).collect();
    // A job can have begun to encode or encrypt its files. Checksums and signatures have the time of their backup.
    let jobs: BTreeSet<_> = backups.iter().filter_map(Candidate::job).collect();
    let newest = backups.iter().map(|one| one.order.0).max();
    skipped.retain(|(one, _)| {
        let extension = extension(&one.backup.name);
        one.name.tool != Tool::Unknown
            || one.name.is_unfinished
            || (one.job().is_some_and(|job| jobs.contains(job)) && Some(one.order.0) > newest)
            || (like.contains(extension) || like.is_empty()) && (one.name.stamp.is_some() || !extension.is_empty())
    });
    if backups.is_empty() {
        return Ok((possible, unopened));
    }
    let reason = "its start does not show a snapshot. If it has one, pass its path";
    skipped.extend(possible.into_iter().map(|one| (one, reason.to_owned())));
    Ok((backups, unopened))
}

/// Names the newest of the skipped files, if no backup is newer.
fn warn_about_skipped(skipped: &[(Candidate, String)], newest: Option<&Candidate>) -> Vec<String> {
    let newer: Vec<_> =
        skipped.iter().filter(|(one, _)| newest.is_none_or(|newest| one.order > newest.order)).collect();
    let Some((last, reason)) = newer.iter().max_by_key(|(one, _)| one.order) else { return Vec::new() };
    let more =
        if newer.len() > 1 { format!(". {} more files are left out too", newer.len() - 1) } else { String::new() };
    let which = if newest.is_some() { "the newer file" } else { "the file" };
    vec![format!("{which} {} does not count as a backup: {reason}{more}", last.backup.name)]
}

/// Names a backup that can be newer than the last of the sorted `candidates`, because only its day is known.
fn warn_about_same_day(candidates: &[Candidate]) -> Option<String> {
    let (newest, older) = candidates.split_last()?;
    let is_unsure = |one: &&Candidate| {
        let Some(stamp @ Stamp::Day(_)) = one.name.stamp else { return false };
        // The shortest day has 23 hours.
        one.backup.created_at == stamp.seconds() && newest.order.0 < stamp.seconds() + DAY - 3600
    };
    older.iter().rfind(is_unsure).map(|other| {
        format!(
            "{} is of the same day as {}, and may be newer: to use it, pass {}",
            other.backup.name,
            newest.backup.name,
            other.backup.location.quoted()
        )
    })
}

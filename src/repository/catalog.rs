//! Names of the files in a repository, and the list of its backups.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Serialize, Serializer};

use super::foreign::{TimeSource, Tool};
use super::history::HistoryFile;
use super::leftovers::Leftovers;
use super::marks::{HoldReason, Mark, MarkKind};
use super::timeline::BackupProblem;
use crate::base::clock::{format_rfc3339, format_stamp, parse_stamp};
use crate::base::hex::random_hex;
use crate::repository::changes::parse_name_revision;
use crate::snapshot::file::DatabaseCheck;
use crate::storage::ListedFile;
use crate::storage::Location;

/// Number of hexadecimal digits at the end of a name. With them, two files of the same second have different names, and
/// no store must check whether a name exists.
const RANDOM_LEN: usize = 6;

/// Extension of the manifest of a backup.
const MANIFEST_EXTENSION: &str = "json";

/// Extensions of archives.
const ARCHIVE_EXTENSIONS: [&str; 2] = ["tar.zst", "tar.gz"];

/// Last part of the extension of an encrypted archive.
const ENCRYPTED_EXTENSION: &str = ".age";

/// A complete backup in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StoredBackup {
    /// Name of the backup, for example `20261217T060000Z-r12345-4f2a9c`. For another tool's backup, its path in the
    /// repository.
    pub name: String,
    /// Location of the archive.
    #[serde(skip)]
    pub location: Location,
    /// Start of the backup as Unix time in seconds.
    #[serde(serialize_with = "serialize_rfc3339")]
    pub created_at: u64,
    /// Revision of the cluster at the start of the backup. The backup has this revision or a later one. It is 0
    /// for another tool's backup whose name has no revision, until the file is read.
    pub revision: i64,
    /// Size of the archive in bytes.
    pub size: u64,
    /// True if the archive is encrypted.
    pub encrypted: bool,
    /// Reason why the backup is not good. `None` if no problem is known.
    pub problem: Option<BackupProblem>,
    /// The failed read, if the problem is [`BackupProblem::Unreadable`].
    pub read_error: Option<String>,
    /// The other tool that has written the backup. `None` for the backups of a repository of ours.
    pub tool: Option<Tool>,
    /// Where `created_at` comes from.
    pub time_source: TimeSource,
    /// The same text for all backups that one job of another tool has written.
    #[serde(skip)]
    pub series: String,
    /// True if the member that sent it could not reach a quorum, or had the alarm CORRUPT. So its data can be wrong, or
    /// much older than `created_at`.
    pub without_quorum: bool,
    /// True if `prune` must keep the backup.
    pub pinned: bool,
    /// The reason for the pin, if it was read.
    pub pin_reason: Option<String>,
    /// What the backup has found in its database, if the manifest has it and was read.
    pub check: Option<DatabaseCheck>,
    /// The number of its keys that have no lease, if the manifest has it and was read.
    pub keys_without_lease: Option<u64>,
    /// The fingerprints of the public keys for which it is encrypted, if the manifest has them and was read.
    pub recipients: Option<Vec<String>>,
    /// The most important of the `holds`.
    pub held: Option<HoldReason>,
    /// Why `prune` keeps it without a rule or a pin. Only `list`, `pin` and `unpin` fill this in.
    pub holds: BTreeSet<HoldReason>,
    /// The holds that `unpin` has just ended.
    pub released: BTreeSet<HoldReason>,
}

impl StoredBackup {
    /// Returns a backup of ours without a known problem.
    pub fn new(name: String, location: Location, created_at: u64, revision: i64, size: u64, encrypted: bool) -> Self {
        Self {
            name,
            location,
            created_at,
            revision,
            size,
            encrypted,
            problem: None,
            read_error: None,
            tool: None,
            time_source: TimeSource::default(),
            series: String::new(),
            without_quorum: false,
            pinned: false,
            pin_reason: None,
            check: None,
            keys_without_lease: None,
            recipients: None,
            held: None,
            holds: BTreeSet::new(),
            released: BTreeSet::new(),
        }
    }

    /// Fills in the reasons for which the backup is held.
    pub fn set_holds(&mut self, holds: BTreeSet<HoldReason>) {
        (self.held, self.holds) = (holds.last().copied(), holds);
    }
}

/// Writes a Unix time as text, for example `2026-12-17T06:00:00Z`.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(super) fn serialize_rfc3339<S: Serializer>(unix_seconds: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_rfc3339(*unix_seconds))
}

/// Returns a new, unique name with a Unix time in seconds and a revision.
pub(crate) fn new_backup_name(created_at: u64, revision: i64) -> String {
    format!("{}-r{revision}-{}", format_stamp(created_at), random_hex(RANDOM_LEN))
}

/// Returns such a name whose last part begins with the milliseconds, so that it sorts after earlier ones of its second.
///
/// Backups of one revision can differ in their encryption and their included files. In a random order, `prune` could
/// delete the newer one.
pub(super) fn new_ordered_name(unix_millis: u64, revision: i64) -> String {
    let millis = format!("{:03}", unix_millis % 1000);
    format!("{}-r{revision}-{millis}{}", format_stamp(unix_millis / 1000), random_hex(RANDOM_LEN - millis.len()))
}

/// Returns a new, unique name for the note about a drill or a revert that ended at `finished_at` (Unix time in seconds).
pub(super) fn new_stamped_name(finished_at: u64) -> String {
    format!("{}-{}", format_stamp(finished_at), random_hex(RANDOM_LEN))
}

/// Returns the time in such a name. Returns `None` for other names.
pub(super) fn parse_stamped_name(name: &str) -> Option<u64> {
    parse_stamp(strip_random(name)?)
}

/// Returns the part of a name before its random part. Returns `None` if the name has no random part.
fn strip_random(name: &str) -> Option<&str> {
    let (start, random) = name.rsplit_once('-')?;
    (random.len() == RANDOM_LEN && random.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(start)
}

/// Returns the name of the backup that has this archive.
pub fn backup_name(archive_path: &Path) -> String {
    let file_name = archive_path.file_name().unwrap_or_default().to_string_lossy();
    file_name.split_once('.').map_or(&*file_name, |(name, _)| name).to_owned()
}

impl StoredBackup {
    /// Returns where the manifest of a backup of ours is.
    pub fn manifest_location(&self) -> Option<Location> {
        Some(self.location.parent().filter(|_| self.tool.is_none())?.join(&manifest_name(&self.name)))
    }
}

/// Returns the file name of the manifest of a backup.
pub(super) fn manifest_name(backup_name: &str) -> String {
    format!("{backup_name}.{MANIFEST_EXTENSION}")
}

/// Returns the start time and the revision in the name of a backup. Returns `None` for other names.
pub(super) fn parse_backup_name(name: &str) -> Option<(u64, i64)> {
    let (time, revision) = strip_random(name)?.split_once("-r")?;
    Some((parse_stamp(time)?, parse_name_revision(revision)?))
}

/// The backups in a repository, and the manifests that have no archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Catalog {
    /// All complete backups. The oldest backup is the first.
    pub(super) backups: Vec<StoredBackup>,
    /// Manifests without an archive, unless they are `leftovers`.
    pub(super) orphans: Vec<ListedFile>,
    pub(super) leftovers: Leftovers,
    /// Archives without a manifest, oldest first. They can be good backups: an archive appears only when it is complete.
    pub(super) unlisted: Vec<StoredBackup>,
    /// The marks of resets and holds, and the marks that deleted backups have left.
    pub(super) marks: Vec<Mark>,
    pub(super) histories: Vec<HistoryFile>,
    /// The files with other names.
    pub(super) strays: Vec<ListedFile>,
    /// The archive of each backup, by the name of the backup.
    pub(super) archives: BTreeMap<String, ListedFile>,
}

/// The files of one backup.
#[derive(Default)]
struct FilesOfOneBackup<'a> {
    manifest: Option<&'a ListedFile>,
    archive: Option<&'a ListedFile>,
    is_encrypted: bool,
    marks: Vec<Mark>,
}

impl Catalog {
    /// Finds the backups among the files of a repository, and each manifest whose archive is missing. Ignores other files.
    ///
    /// `locate` returns the location of a file.
    pub(super) fn new(files: &[ListedFile], locate: impl Fn(&str) -> Location) -> Catalog {
        let mut files_by_backup: BTreeMap<_, FilesOfOneBackup<'_>> = BTreeMap::new();
        for file in files {
            let Some((name, extension)) = file.name.split_once('.') else { continue };
            let Some((created_at, revision)) = parse_backup_name(name) else { continue };
            let archive_extension = extension.strip_suffix(ENCRYPTED_EXTENSION).unwrap_or(extension);
            // Backups of the same second are sorted by their revision, and then by the milliseconds in their names.
            let key = (created_at, revision, name);
            if extension == MANIFEST_EXTENSION {
                files_by_backup.entry(key).or_default().manifest = Some(file);
            } else if ARCHIVE_EXTENSIONS.contains(&archive_extension) {
                let found = files_by_backup.entry(key).or_default();
                (found.archive, found.is_encrypted) = (Some(file), extension != archive_extension);
            } else if let Some(mark) = Mark::parse(&file.name) {
                files_by_backup.entry(key).or_default().marks.push(mark);
            }
        }
        let strays = files.iter().filter(|file| parse_file_name(&file.name).is_none()).cloned().collect();
        let histories = files.iter().filter_map(|file| HistoryFile::parse(&file.name)).collect();
        let mut catalog = Catalog { histories, strays, leftovers: Leftovers::new(files), ..Catalog::default() };
        for ((created_at, revision, name), found) in files_by_backup {
            let FilesOfOneBackup { manifest, archive, is_encrypted, marks } = found;
            let has_mark = |kind| marks.iter().any(|mark| mark.kind == kind);
            let backup = archive.map(|archive| StoredBackup {
                without_quorum: has_mark(MarkKind::NoQuorum),
                pinned: has_mark(MarkKind::Pin),
                ..StoredBackup::new(
                    name.to_owned(),
                    locate(&archive.name),
                    created_at,
                    revision,
                    archive.size,
                    is_encrypted,
                )
            });
            catalog.archives.extend(archive.zip(manifest).map(|(archive, _)| (name.to_owned(), archive.clone())));
            match (backup, manifest) {
                (Some(backup), Some(_)) => catalog.backups.push(backup),
                (Some(backup), None) => catalog.unlisted.push(backup),
                (None, manifest) => catalog.orphans.extend(manifest.cloned()),
            }
            let is_deleted = archive.is_none() && manifest.is_none();
            let is_left = |mark: &Mark| is_deleted || (mark.kind == MarkKind::Pin && archive.is_none());
            catalog.marks.extend(marks.into_iter().filter(|mark| is_left(mark) || !mark.kind.is_field()));
        }
        catalog
    }
}

/// Returns the time and the revision in the file name of a backup.
pub(super) fn parse_file_name(file_name: &str) -> Option<(u64, i64)> {
    parse_backup_name(file_name.split_once('.')?.0)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn finds_only_backups_with_archive_and_manifest() {
        let names = [
            "20261217T060000Z-r12345-4f2a9c.json",
            "20261217T060000Z-r12345-4f2a9c.tar.zst",
            "20261217T060000Z-r999-ffffff.json",
            "20261217T060000Z-r999-ffffff.tar.gz.age",
            // Interrupted backups and deletions.
            "20261217T080000Z-r12346-4f2a9c.tar.zst",
            "20261217T090000Z-r12347-4f2a9c.json",
            // Files of other programs.
            "20261217T060000Z-r12345-4f2a9c.tar.zst.part",
            "20261317T050000Z-r900-4f2a9c.json",
            "20261317T050000Z-r900-4f2a9c.tar.gz",
            "20261217T050000Z-r900-monday.json",
            "20261217T050000Z-r900-monday.tar.gz",
            "20261217T050000Z-r9223372036854775807-4f2a9c.json",
            "20261217T050000Z-r9223372036854775807-4f2a9c.tar.gz",
            "holiday.json",
            "holiday.tar.zst",
            "README",
        ];
        let modified = SystemTime::UNIX_EPOCH;
        let files: Vec<_> =
            names.iter().map(|name| ListedFile { name: (*name).to_owned(), size: 7, modified }).collect();

        let Catalog { backups: found, orphans: incomplete, .. } = Catalog::new(&files, |name| Location::local(name));

        let summary: Vec<_> = found.iter().map(|backup| (backup.revision, backup.encrypted)).collect();
        assert_eq!(summary, [(999, true), (12345, false)]);
        assert_eq!(found[1].location, Location::local(names[1]));
        assert_eq!(incomplete, files[5..6]);
        assert_eq!(
            serde_json::to_string(&found[1]).unwrap(),
            "{\"name\":\"20261217T060000Z-r12345-4f2a9c\",\"created_at\":\"2026-12-17T06:00:00Z\",\"revision\":12345,\
             \"size\":7,\"encrypted\":false,\"problem\":null,\"read_error\":null,\"tool\":null,\"time_source\":\"name\",\
             \"without_quorum\":false,\"pinned\":false,\"pin_reason\":null,\"check\":null,\
             \"keys_without_lease\":null,\"recipients\":null,\"held\":null,\
             \"holds\":[],\"released\":[]}"
        );
    }

    #[test]
    fn names_of_the_same_second_are_different_and_can_be_parsed() {
        let names = [(); 2].map(|()| new_backup_name(1_797_206_400, 7));
        assert_ne!(names[0], names[1]);
        assert_eq!(names.map(|name| parse_backup_name(&name)), [Some((1_797_206_400, 7)); 2]);
        assert_eq!(parse_stamped_name(&new_stamped_name(1_797_206_400)), Some(1_797_206_400));
    }

    #[test]
    fn backups_of_one_second_and_revision_keep_their_order() {
        let names: Vec<_> = (0..1000).map(|millis| new_ordered_name(1_797_206_400_000 + millis, 7)).collect();

        assert!(names.is_sorted());
        assert!(names.iter().all(|name| parse_backup_name(name) == Some((1_797_206_400, 7))));
    }
}

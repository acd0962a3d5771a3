//! Options and report of a restore.

use std::fs::File;
use std::path::{Component, Path, PathBuf};

use serde::Serialize;

use crate::encryption::Identities;
use crate::error::{Error, Result};
use crate::hex::hex_id;
use crate::raft::BootstrapConfig;
use crate::schema::StoredMember;
use crate::snapshot::VerifiedSnapshot;

use super::rewrite::{NewDatabaseReport, RewriteOptions};

/// Default path of the WAL directory, relative to the data directory.
pub(super) const DEFAULT_WAL_DIR: &str = "member/wal";

/// Decides what a restore does if the data directory exists and is not empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NonEmptyDataDirPolicy {
    /// The restore fails with an error, and the directory is not changed.
    #[default]
    Refuse,
    /// `--replace`: the old directory is kept as `NAME.old-DATE`.
    Keep,
    /// `--discard-old`: the old directory is deleted after the new directory is in place. The old directory must be the
    /// data directory of an etcd member, and must not contain the snapshot.
    Discard,
}

/// Options of a restore. They include all options of `etcdutl snapshot restore`.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct RestoreOptions {
    /// `--data-dir`: the new data directory. It must be missing or empty, unless the field `existing` allows to replace
    /// it.
    pub data_dir: PathBuf,
    /// Decides what a restore does if the data directory is not empty. A separate WAL directory must always be missing
    /// or empty.
    pub existing: NonEmptyDataDirPolicy,
    /// Names of additional files and directories that are copied from the old data directory to the new one, if they
    /// exist. The name `member` is not allowed.
    pub copy_entries: Vec<String>,
    /// User id and group id of the restored files. `None` means the owner of the existing data directory if this
    /// process is root and the directory exists, and otherwise the user and group of this process.
    pub owner: Option<(u32, u32)>,
    /// `--wal-dir`: the new WAL directory, which must be missing or empty. `None` means `member/wal` in the data
    /// directory.
    pub wal_dir: Option<PathBuf>,
    /// Name of the restored member, and the members and the token of the new cluster.
    pub bootstrap: BootstrapConfig,
    /// If true, a suffix is appended to the cluster token: the SHA-256 of the snapshot, and a digest of the options
    /// that change the content. With recorded changes, the revision and the CRC of all entries follow.
    ///
    /// The cluster id is calculated from the token, including this suffix. So members with the same snapshot and
    /// options get the same cluster id. A member with different data gets a different cluster id, and can't join the
    /// cluster by mistake.
    pub derive_token: bool,
    /// `--bump-revision`: number that is added to the restored revision, so that clients don't see lower revisions than
    /// before the restore.
    pub bump_revision: Option<u64>,
    /// `--mark-compacted`: marks all revisions up to the one of `--bump-revision` as compacted, so that etcd cancels
    /// old watches.
    pub mark_compacted: bool,
    /// `--skip-hash-check`: accepts a database that has no SHA-256 at its end, or a wrong one.
    pub skip_hash_check: bool,
    /// `--identity`: private keys for an encrypted snapshot.
    pub identities: Identities,
    /// Options that select or change the restored content, for example `--prefix`.
    pub rewrite: RewriteOptions,
    /// If true, the restore is only simulated, and the destination is not changed.
    pub dry_run: bool,
}

/// A database that does not exist yet. The restore builds it from a backup and the recorded changes after it.
pub struct DatabaseWithChanges<'a> {
    /// The verified backup.
    pub backup: &'a VerifiedSnapshot,
    /// Path or URL of the backup.
    pub backup_path: &'a Path,
    /// Writes the database into an empty file.
    pub write_database: &'a dyn Fn(&File) -> Result<BuildNotes>,
}

/// Steps and warnings about a database that was built with recorded changes, for the report of the restore.
#[derive(Debug, Default)]
pub struct BuildNotes {
    /// Steps that follow the verification of the backup.
    pub steps: Vec<String>,
    /// Warnings about the built data.
    pub warnings: Vec<String>,
}

impl BuildNotes {
    pub(super) fn add_to_report(self, mut report: RestoreReport) -> RestoreReport {
        // The first step is the verification of the backup.
        report.steps.splice(1..1, self.steps);
        report.warnings.extend(self.warnings);
        report
    }
}

impl RestoreOptions {
    /// Returns the value of `--wal-dir`, or the path of `member/wal` in the data directory.
    pub(super) fn wal_dir_or_default(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join(DEFAULT_WAL_DIR))
    }

    /// Returns an error if options are invalid or contradict each other. The snapshot is not read.
    pub(super) fn check_restore_options(&self) -> Result<()> {
        self.rewrite.check_option_values()?;
        for name in &self.copy_entries {
            let mut components = Path::new(name).components();
            let plain = matches!((components.next(), components.next()), (Some(Component::Normal(_)), None));
            if !plain || name == "member" {
                return Err(Error::invalid_argument(format!(
                    "copy_entries: {name:?} is not the name of an entry next to `member`"
                )));
            }
        }
        match (self.bump_revision, self.mark_compacted) {
            (Some(0), _) => return Err(Error::invalid_argument("--bump-revision must be greater than 0")),
            (Some(_), false) => {
                return Err(Error::invalid_argument("--mark-compacted required if --bump-revision is given"));
            }
            (None, true) => {
                return Err(Error::invalid_argument("--bump-revision required if --mark-compacted is given"));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Describes a member of the new cluster in the report of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterMemberInRestoreReport {
    /// Member id in hex, as etcd prints it.
    pub id: String,
    /// Name of the member in `--initial-cluster`.
    pub name: String,
    /// Peer URLs of the member, sorted.
    pub peer_urls: Vec<String>,
}

impl From<&StoredMember> for ClusterMemberInRestoreReport {
    fn from(member: &StoredMember) -> Self {
        Self { id: hex_id(member.id), name: member.name.clone(), peer_urls: member.peer_urls.clone() }
    }
}

/// Report of a restore. If `dry_run` is true, the restore was only simulated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreReport {
    /// Path of the snapshot, as the caller wrote it. If the snapshot was in the old data directory, it has moved, and a
    /// warning names its new path.
    #[serde(skip)]
    pub path: PathBuf,
    /// Path of the new data directory.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// Path of the new WAL directory.
    #[serde(skip)]
    pub wal_dir: PathBuf,
    /// Name of the restored member.
    pub name: String,
    /// Member id of the restored member, in hex.
    pub member_id: String,
    /// Id of the new cluster, in hex.
    pub cluster_id: String,
    /// Token of the new cluster. The cluster id and the member ids are calculated from it.
    pub initial_cluster_token: String,
    /// All members of the new cluster, sorted by id.
    pub members: Vec<ClusterMemberInRestoreReport>,
    /// Revision of the snapshot, even if `--revision` restores an earlier one. It can be higher than the revision of
    /// the last key, for example after a compaction.
    pub revision: i64,
    /// Revision of the restored member after `--bump-revision`, or `None` without this option.
    pub bumped_revision: Option<i64>,
    /// Number of members of the old cluster. The restore replaces them with the new members.
    pub snapshot_members: u64,
    /// Size of the snapshot's database in bytes.
    pub database_size: u64,
    /// SHA-256 of the snapshot's database, in hex. Members that were restored from the same snapshot have the same
    /// value.
    pub sha256: String,
    /// Describes the database if options such as `--prefix` changed its content. `None` means that the database of the
    /// snapshot was copied.
    pub rewritten: Option<NewDatabaseReport>,
    /// Path to which the old data directory was renamed. `None` if there was no old data directory, or if it was
    /// deleted completely or partly.
    #[serde(skip)]
    pub replaced: Option<PathBuf>,
    /// True if the restore was only simulated (`--dry-run`).
    pub dry_run: bool,
    /// Descriptions of all steps of the restore, in order.
    pub steps: Vec<String>,
    /// Descriptions of the steps that changed the restored content, for example dropped keys or a higher revision.
    pub changes: Vec<String>,
    /// Warnings about the restored data or the old data directory. The restore is successful in spite of them.
    pub warnings: Vec<String>,
}

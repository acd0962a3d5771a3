//! Options of a restore.

use std::path::{Component, Path, PathBuf};

use bbolt::Defect;

use crate::base::error::{Error, Result};
use crate::base::option::{EXCLUDE_PREFIX, PREFIX, REVISION};
use crate::base::risk::Accepted;
use crate::member::SalvageOptions;
use crate::snapshot::raft::BootstrapConfig;
use crate::snapshot::verify::DatabaseSummary;
use crate::storage::encryption::Identities;

/// Default path of the WAL directory, relative to the data directory.
pub(super) const DEFAULT_WAL_DIR: &str = "member/wal";

/// The value of `--initial-cluster` if it is omitted, as in etcd.
pub const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";

/// Decides what a restore does if the data directory exists and is not empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OldDirPolicy {
    /// The restore fails with an error, and the directory is not changed.
    #[default]
    Refuse,
    /// `--replace`: the old directory is kept as `NAME.old-DATE`.
    Keep,
    /// `--discard-old`: the old directory is deleted after the new directory is in place. The old directory must be the
    /// data directory of an etcd member, and must not contain the snapshot.
    Discard,
}

/// How much is added to the restored revision, so that clients don't see lower revisions than before the restore. All
/// revisions up to the new one are marked as compacted, so that etcd cancels old watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bump {
    /// The restore chooses the number.
    Chosen,
    /// The user has given it.
    By(u64),
    /// The result is an exact copy.
    Off,
}

/// Options of a restore. They include all options of `etcdutl snapshot restore`.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct RestoreOptions {
    /// `--at`: a Unix time in seconds, or [`LATEST`](crate::repository::LATEST).
    pub at: Option<u64>,
    /// True if `at` was given as an age, so that it differs each time the command runs.
    pub is_age: bool,
    /// `--data-dir`: the new data directory. It must be missing or empty, unless the field `existing` allows to replace
    /// it.
    pub data_dir: PathBuf,
    /// Decides what a restore does if the data directory is not empty. A separate WAL directory must always be missing
    /// or empty.
    pub existing: OldDirPolicy,
    /// Names of additional files and directories that are copied from the old data directory to the new one, if they
    /// exist. The name `member` is not allowed.
    pub copy_entries: Vec<String>,
    /// User id and group id of the restored files. `None` means the owner of the existing data directory if this
    /// process is root and the directory exists, and otherwise the user and group of this process.
    pub owner: Option<(u32, u32)>,
    /// `--wal-dir`: the new WAL directory, which must be missing or empty. `None` means `member/wal` in the data
    /// directory.
    pub wal_dir: Option<PathBuf>,
    /// The WAL directory with which this machine's etcd starts on `data_dir`. `None` if its settings are unknown.
    pub etcd_wal_dir: Option<PathBuf>,
    /// Name of the restored member, and the members of the new cluster. Its token begins with the one that is given
    /// here, and ends with a hash of the data.
    pub bootstrap: BootstrapConfig,
    /// `--bump-revision`.
    pub bump: Bump,
    /// `--accept`: the risks that don't stop the restore.
    pub accepted: Accepted,
    /// True for a step of a drill or a recovery. That command has judged the data and the place, so no risk stops this one.
    pub is_inner: bool,
    /// `--skip-hash-check`: accepts a database that has no SHA-256 at its end, or a wrong one.
    pub skip_hash_check: bool,
    /// `--salvage`: saves what is left of a damaged data directory.
    pub salvage: Option<SalvageOptions>,
    /// `--identity`: private keys for an encrypted snapshot.
    pub identities: Identities,
    /// Options that select or change the restored content, for example `--prefix`.
    pub rewrite: RewriteOptions,
    /// If true, the restore is only simulated, and the destination is not changed.
    pub dry_run: bool,
}

impl RestoreOptions {
    /// Returns the options that restore the whole snapshot unchanged into a missing or empty `data_dir`.
    pub fn new(data_dir: PathBuf, bootstrap: BootstrapConfig) -> Self {
        Self {
            at: None,
            is_age: false,
            data_dir,
            existing: OldDirPolicy::Refuse,
            copy_entries: Vec::new(),
            owner: None,
            wal_dir: None,
            etcd_wal_dir: None,
            bootstrap,
            bump: Bump::Off,
            accepted: Accepted::default(),
            is_inner: false,
            skip_hash_check: false,
            salvage: None,
            identities: Identities::default(),
            rewrite: RewriteOptions::default(),
            dry_run: false,
        }
    }

    /// Returns the options for a second attempt, if the verified `contents` need a repair that these options lack. etcd
    /// crashes when a client writes to a key whose lease is missing.
    pub(super) fn with_repair(&self, contents: &DatabaseSummary) -> Option<Self> {
        let ResetOptions { drop_leases, drop_missing_leases, .. } = self.rewrite.removals;
        (contents.keys_with_missing_lease > 0 && self.bump != Bump::Off && !drop_leases && !drop_missing_leases).then(
            || {
                let mut options = self.clone();
                options.rewrite.removals.drop_missing_leases = true;
                options
            },
        )
    }

    /// Returns the value of `--wal-dir`, or the path of `member/wal` in the data directory.
    pub(super) fn wal_path(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join(DEFAULT_WAL_DIR))
    }

    /// Returns an error if `defects`, the defects in the written files, is not empty.
    pub(super) fn reject_defects(&self, defects: Vec<Defect>) -> Result<()> {
        if defects.is_empty() {
            return Ok(());
        }
        Err(Error::RestoredData { path: self.data_dir.clone(), defects })
    }

    /// Returns an error if options are invalid or contradict each other. The snapshot is not read.
    pub(super) fn validate(&self) -> Result<()> {
        self.rewrite.validate()?;
        for name in &self.copy_entries {
            let mut components = Path::new(name).components();
            let plain = matches!((components.next(), components.next()), (Some(Component::Normal(_)), None));
            if !plain || name == "member" {
                return Err(Error::invalid_argument(format!(
                    "copy_entries: {name:?} is not the name of an entry next to `member`"
                )));
            }
        }
        Ok(())
    }
}

/// Options of a restore that select keys or change the content. By default the whole content is restored unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RewriteOptions {
    /// `--revision`: restores the keys as they were at an earlier revision. Versions before the revision are kept.
    pub revision: Option<i64>,
    /// `--prefix`: restores only keys that begin with one of these prefixes. An empty list means all keys.
    pub prefixes: Vec<Vec<u8>>,
    /// `--exclude-prefix`: drops keys that begin with one of these prefixes.
    pub exclude_prefixes: Vec<Vec<u8>>,
    /// `--compact`: writes a database without free pages. With a raised revision, it has no old versions either.
    pub compact: bool,
    /// `--disable-auth` and `--drop-leases`.
    pub removals: ResetOptions,
}

/// Options that disable authentication or drop all leases in the restored content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResetOptions {
    /// `--disable-auth`: disables authentication. Users and roles are kept.
    pub disable_auth: bool,
    /// `--drop-leases`: removes all leases. Keys that had a lease are kept, and no longer expire.
    pub drop_leases: bool,
    /// Detaches the keys whose lease is missing. A restore sets this itself, once it has found such keys.
    pub drop_missing_leases: bool,
}

impl RewriteOptions {
    /// Returns an error if a revision is not positive or a prefix is empty.
    pub(super) fn validate(&self) -> Result<()> {
        if self.revision.is_some_and(|revision| revision <= 0) {
            return Err(Error::invalid_argument(format!("{REVISION} must be greater than 0")));
        }
        for (option, prefixes) in [(PREFIX, &self.prefixes), (EXCLUDE_PREFIX, &self.exclude_prefixes)] {
            if prefixes.iter().any(Vec::is_empty) {
                return Err(Error::invalid_argument(format!("{option} must not be empty")));
            }
        }
        Ok(())
    }

    /// Returns true if the options change so much that a new database must be written. If it returns false, the
    /// snapshot's database is copied and a few pages are changed. This is enough for `--disable-auth`.
    pub(super) fn needs_new_database(&self) -> bool {
        self.revision.is_some()
            || self.has_key_filter()
            || self.compact
            || self.removals.drop_leases
            || self.removals.drop_missing_leases
    }

    /// Returns true if `--prefix` or `--exclude-prefix` is given.
    pub(super) fn has_key_filter(&self) -> bool {
        !self.prefixes.is_empty() || !self.exclude_prefixes.is_empty()
    }

    /// Returns true if `key` is restored according to `--prefix` and `--exclude-prefix`.
    pub(super) fn includes(&self, key: &[u8]) -> bool {
        let begins = |prefix: &Vec<u8>| key.starts_with(prefix);
        (self.prefixes.is_empty() || self.prefixes.iter().any(begins)) && !self.exclude_prefixes.iter().any(begins)
    }

    /// Returns the revision to restore: the value of `--revision`, or the current revision of the snapshot.
    ///
    /// # Errors
    /// [`Error::Compacted`] and [`Error::FutureRevision`], with the messages of etcd.
    pub(super) fn target_revision(&self, contents: &DatabaseSummary) -> Result<i64> {
        let current_revision = contents.current_revision();
        let Some(revision) = self.revision else { return Ok(current_revision) };
        // The revision can't be lower than the revision of a compaction. A scheduled compaction counts too, because
        // etcd rejects lower revisions as soon as the compaction is scheduled.
        let compact_revision = contents.meta.compact_revision().unwrap_or_default();
        if revision > current_revision {
            return Err(Error::FutureRevision { revision, current_revision });
        }
        if revision < compact_revision {
            return Err(Error::Compacted { revision, compact_revision });
        }
        Ok(revision)
    }
}

/// Returns the prefixes for a message, for example `"/a" or "/b"`.
pub(super) fn quote_prefixes(prefixes: &[Vec<u8>]) -> String {
    let shown: Vec<_> = prefixes.iter().map(|prefix| quote_prefix(prefix)).collect();
    shown.join(" or ")
}

/// Returns the prefix in quotes. Bytes that aren't UTF-8 are escaped.
pub(super) fn quote_prefix(prefix: &[u8]) -> String {
    match std::str::from_utf8(prefix) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("b\"{}\"", prefix.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::schema::Revision;

    fn contents(last: i64, scheduled: i64, finished: i64) -> DatabaseSummary {
        let mut contents = DatabaseSummary { last_revision: last, ..DatabaseSummary::default() };
        contents.meta.scheduled_compact = Some(Revision { main: scheduled, sub: 0 });
        contents.meta.finished_compact = Some(Revision { main: finished, sub: 0 });
        contents
    }

    fn at(revision: i64) -> RewriteOptions {
        RewriteOptions { revision: Some(revision), ..RewriteOptions::default() }
    }

    #[test]
    fn accepts_revisions_between_the_compaction_and_the_last_one() {
        let contents = contents(20, 10, 5);
        for revision in [10, 15, 20] {
            assert_eq!(at(revision).target_revision(&contents).unwrap(), revision);
        }
        assert_eq!(RewriteOptions::default().target_revision(&contents).unwrap(), 20);
        assert!(matches!(
            at(9).target_revision(&contents).unwrap_err(),
            Error::Compacted { revision: 9, compact_revision: 10 }
        ));
        assert!(matches!(
            at(21).target_revision(&contents).unwrap_err(),
            Error::FutureRevision { revision: 21, current_revision: 20 }
        ));
    }

    #[test]
    fn selects_keys_by_prefix() {
        let rewrite = RewriteOptions {
            prefixes: vec![b"/a".to_vec(), b"\xff".to_vec()],
            exclude_prefixes: vec![b"/a/secret".to_vec()],
            ..RewriteOptions::default()
        };
        let taken = |key: &[u8]| rewrite.includes(key);
        assert!(taken(b"/a") && taken(b"/a/b") && taken(b"\xff\0"));
        assert!(!taken(b"/b") && !taken(b"/a/secrets") && !taken(b""));
        assert!(RewriteOptions::default().includes(b""));
    }

    #[test]
    fn rejects_empty_prefixes_and_revisions_below_1() {
        for wrong in [
            at(0),
            at(-1),
            RewriteOptions { prefixes: vec![b"a".to_vec(), Vec::new()], ..RewriteOptions::default() },
            RewriteOptions { exclude_prefixes: vec![Vec::new()], ..RewriteOptions::default() },
        ] {
            assert!(matches!(wrong.validate(), Err(Error::InvalidArgument { .. })), "{wrong:?}");
        }
        assert!(at(1).validate().is_ok());
    }

    #[test]
    fn changes_of_small_buckets_need_no_new_database() {
        let small = ResetOptions { disable_auth: true, ..ResetOptions::default() };
        assert!(!RewriteOptions { removals: small, ..RewriteOptions::default() }.needs_new_database());
        for large in [
            at(1),
            RewriteOptions { prefixes: vec![b"a".to_vec()], ..RewriteOptions::default() },
            RewriteOptions { compact: true, ..RewriteOptions::default() },
            RewriteOptions { removals: ResetOptions { drop_leases: true, ..small }, ..RewriteOptions::default() },
        ] {
            assert!(large.needs_new_database(), "{large:?}");
        }
    }

    #[test]
    fn quotes_prefixes() {
        assert_eq!(quote_prefixes(&[b"/a".to_vec(), b"\n\xff".to_vec()]), r#""/a" or b"\n\xff""#);
    }
}

//! Options that select and change the restored content.

use crate::error::{Error, Result};
use crate::snapshot::DatabaseSummary;

/// Options of a restore that select keys or change the content. By default the whole content is restored unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RewriteOptions {
    /// `--revision`: restores the keys as they were at an earlier revision. Versions before the revision are kept.
    pub revision: Option<i64>,
    /// `--prefix`: restores only keys that begin with one of these prefixes. An empty list means all keys.
    pub prefixes: Vec<Vec<u8>>,
    /// `--exclude-prefix`: drops keys that begin with one of these prefixes.
    pub exclude_prefixes: Vec<Vec<u8>>,
    /// `--compact`: writes a database without free pages.
    pub compact: bool,
    /// `--disable-auth` and `--drop-leases`.
    pub removals: AuthAndLeaseOptions,
}

/// Options that disable authentication or drop all leases in the restored content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AuthAndLeaseOptions {
    /// `--disable-auth`: disables authentication. Users and roles are kept.
    pub disable_auth: bool,
    /// `--drop-leases`: removes all leases. Keys that had a lease are kept, and no longer expire.
    pub drop_leases: bool,
}

impl RewriteOptions {
    /// Returns an error if a revision is not positive or a prefix is empty.
    pub(in crate::restore) fn check_option_values(&self) -> Result<()> {
        if self.revision.is_some_and(|revision| revision <= 0) {
            return Err(Error::invalid_argument("--revision must be greater than 0"));
        }
        for (flag, prefixes) in [("--prefix", &self.prefixes), ("--exclude-prefix", &self.exclude_prefixes)] {
            if prefixes.iter().any(Vec::is_empty) {
                return Err(Error::invalid_argument(format!("{flag} must not be empty")));
            }
        }
        Ok(())
    }

    /// Returns true if the options change so much that a new database must be written. If it returns false, the
    /// snapshot's database is copied and a few pages are changed. This is enough for `--disable-auth`.
    pub(in crate::restore) fn needs_new_database(&self) -> bool {
        self.revision.is_some() || self.has_key_filter() || self.compact || self.removals.drop_leases
    }

    /// Returns true if `--prefix` or `--exclude-prefix` is given.
    pub(super) fn has_key_filter(&self) -> bool {
        !self.prefixes.is_empty() || !self.exclude_prefixes.is_empty()
    }

    /// Returns true if `key` is restored according to `--prefix` and `--exclude-prefix`.
    pub(super) fn should_restore_key(&self, key: &[u8]) -> bool {
        let begins = |prefix: &Vec<u8>| key.starts_with(prefix);
        (self.prefixes.is_empty() || self.prefixes.iter().any(begins)) && !self.exclude_prefixes.iter().any(begins)
    }

    /// Returns the revision to restore: the value of `--revision`, or the current revision of the snapshot.
    ///
    /// # Errors
    /// [`Error::Compacted`] and [`Error::FutureRevision`], with the messages of etcd.
    pub(in crate::restore) fn choose_revision_to_restore(&self, contents: &DatabaseSummary) -> Result<i64> {
        let current_revision = contents.current_revision();
        let Some(revision) = self.revision else { return Ok(current_revision) };
        // The revision can't be lower than the revision of a compaction. A scheduled compaction counts too, because
        // etcd rejects lower revisions as soon as the compaction is scheduled.
        let bounds = [contents.meta.scheduled_compact, contents.meta.finished_compact];
        let compact_revision = bounds.into_iter().flatten().map(|bound| bound.main).max().unwrap_or_default();
        if revision > current_revision {
            return Err(Error::FutureRevision { revision, current_revision });
        }
        if revision < compact_revision {
            return Err(Error::Compacted { revision, compact_revision });
        }
        Ok(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::Revision;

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
            assert_eq!(at(revision).choose_revision_to_restore(&contents).unwrap(), revision);
        }
        assert_eq!(RewriteOptions::default().choose_revision_to_restore(&contents).unwrap(), 20);
        assert!(matches!(
            at(9).choose_revision_to_restore(&contents).unwrap_err(),
            Error::Compacted { revision: 9, compact_revision: 10 }
        ));
        assert!(matches!(
            at(21).choose_revision_to_restore(&contents).unwrap_err(),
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
        let taken = |key: &[u8]| rewrite.should_restore_key(key);
        assert!(taken(b"/a") && taken(b"/a/b") && taken(b"\xff\0"));
        assert!(!taken(b"/b") && !taken(b"/a/secrets") && !taken(b""));
        assert!(RewriteOptions::default().should_restore_key(b""));
    }

    #[test]
    fn rejects_empty_prefixes_and_revisions_below_1() {
        for wrong in [
            at(0),
            at(-1),
            RewriteOptions { prefixes: vec![b"a".to_vec(), Vec::new()], ..RewriteOptions::default() },
            RewriteOptions { exclude_prefixes: vec![Vec::new()], ..RewriteOptions::default() },
        ] {
            assert!(matches!(wrong.check_option_values(), Err(Error::InvalidArgument { .. })), "{wrong:?}");
        }
        assert!(at(1).check_option_values().is_ok());
    }

    #[test]
    fn changes_of_small_buckets_need_no_new_database() {
        let small = AuthAndLeaseOptions { disable_auth: true, drop_leases: false };
        assert!(!RewriteOptions { removals: small, ..RewriteOptions::default() }.needs_new_database());
        for large in [
            at(1),
            RewriteOptions { prefixes: vec![b"a".to_vec()], ..RewriteOptions::default() },
            RewriteOptions { compact: true, ..RewriteOptions::default() },
            RewriteOptions {
                removals: AuthAndLeaseOptions { drop_leases: true, ..small },
                ..RewriteOptions::default()
            },
        ] {
            assert!(large.needs_new_database(), "{large:?}");
        }
    }
}

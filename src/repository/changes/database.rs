//! Writes the database of a cluster at any recorded revision, from a backup and the changes after it.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use bbolt::{Defect, EntryMap, ReadError};
use prost::Message;
use zstd::zstd_safe::DCtx;

use super::backup_comparison::BackupComparison;
use super::change_file::MemberHash;
use super::compression::corrupt_error;
use super::file_list::ChangeFileName;
use super::gardener::Overlaps;
use super::{COMPARED_REVISIONS, ChangeLog, OTHER_HISTORY};
use crate::base::error::{CHANGES_MISSING, Error, Result, read_error};
use crate::base::facts::AuthStatus;
use crate::base::option::DROP_LEASES;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::{Progress, ProgressStage};
use crate::base::version::EtcdVersion;
use crate::snapshot::extend::{Changes, Entry, EntryVisitor, Extension, read_bucket};
use crate::snapshot::read::{HashKvVariant, SnapshotReader};
use crate::snapshot::schema::{KeyValue, Lease, UNKNOWN_LEASE_TTL, buckets};
use crate::snapshot::verify::{PERMANENT, VerifiedSnapshot};
use crate::storage::FetchedAhead;
use crate::storage::encryption::Identities;

/// Time to live in seconds of a lease that had expired before it was recorded.
const EXPIRED_LEASE_TTL: i64 = 1;

/// A backup, and the changes from which the database at a later revision is built.
pub struct BackupWithChanges<'a> {
    /// The verified backup.
    pub backup: &'a VerifiedSnapshot,
    /// Repository with the changes.
    pub change_log: &'a ChangeLog,
    /// Change files without a gap between them, oldest first. They contain all revisions after the backup.
    pub change_files: &'a [ChangeFileName],
    /// Private keys for encrypted change files.
    pub identities: &'a Identities,
    /// Revision of the new database. It is higher than that of the backup.
    pub revision: i64,
    /// True if the compactions after the backup are not applied.
    pub keep_history: bool,
}

/// Facts about a database that was built from a backup and recorded changes, for the report of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BuiltDatabaseFacts {
    /// Revision up to which the database has the hash that a member has computed. `None` if no hash could be compared.
    pub hashed_revision: Option<i64>,
    /// Ids of the leases whose time to live was not recorded. They got a short one.
    pub leases_without_ttl: Vec<i64>,
    /// How authentication has changed after the backup. The database has the users and roles of the backup.
    pub auth_change: Option<AuthChange>,
    /// True if the changes come from Gardener's `Incr` files.
    pub is_incr: bool,
    /// Number of keys that the changes have created, minus the number of those that they have deleted.
    pub added_keys: i64,
}

/// A change of authentication between a backup and a later revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthChange {
    /// Authentication was enabled.
    Enabled,
    /// Users or roles were changed, or authentication was disabled.
    Other,
    /// Authentication is enabled in the backup, and the change files say nothing about it.
    Unknown,
}

impl AuthChange {
    /// Compares the state in a backup with a recorded one, which can also be older than the backup.
    fn between(backup: AuthStatus, recorded: AuthStatus) -> Option<Self> {
        let order = recorded.revision.map(|revision| revision.cmp(&backup.revision.unwrap_or(1)));
        match (backup.enabled, recorded.enabled, order) {
            (false, true, None | Some(Ordering::Equal | Ordering::Greater)) => Some(Self::Enabled),
            (_, _, Some(Ordering::Greater)) | (true, false, None) => Some(Self::Other),
            _ => None,
        }
    }

    fn warning(self) -> &'static str {
        match self {
            Self::Enabled => {
                "authentication was enabled after the backup, but is disabled in the restored data, so everyone can \
                 read and write it: before clients can reach the cluster, check its users and roles, and run 'etcdctl \
                 auth enable'"
            }
            Self::Other => {
                "users, roles or authentication were changed after the backup, and these changes are not restored: \
                 deleted users and old passwords work again. Repeat the changes after the start"
            }
            Self::Unknown => {
                "Gardener's Incr files have no users or roles, so those of the Full file are restored. If any were \
                 changed after it, repeat the changes after the start"
            }
        }
    }
}

impl BuiltDatabaseFacts {
    /// Describes the comparison with the hash of the cluster, as a step of a restore.
    pub fn hash_step(&self) -> String {
        match self.hashed_revision {
            Some(revision) => format!("compare the keys up to revision {revision} with the hash from the cluster"),
            None => "check that no change is missing; no hash from the cluster applies to this revision".to_owned(),
        }
    }

    /// Returns all warnings for a restore of the database. `drop_leases` is true if the restore removes the leases.
    pub fn warnings(&self, drop_leases: bool) -> Problems {
        let id = if matches!(self.auth_change, Some(AuthChange::Enabled)) {
            ProblemId::AuthOff
        } else {
            ProblemId::AuthUnrecorded
        };
        let auth = Problems::of(id, self.auth_change.map(|change| change.warning().to_owned()));
        auth.and(Problems::of(ProblemId::LeasesChanged, self.lease_warning().filter(|_| !drop_leases)))
    }

    /// Returns a warning if keys may expire earlier than in the old cluster.
    fn lease_warning(&self) -> Option<String> {
        let (first_id, count) = (self.leases_without_ttl.first()?, self.leases_without_ttl.len());
        let cause = if self.is_incr { "Gardener's Incr files have no leases, so " } else { "" };
        Some(format!(
            "{cause}the time to live is unknown for {count} of the leases, for example for {first_id:016x}: their \
             keys expire within {UNKNOWN_LEASE_TTL} seconds after the start. To keep all keys with leases, restore \
             with {DROP_LEASES}. {PERMANENT}"
        ))
    }
}

/// Values from the headers of the change files, which are needed to write and check a new database.
#[derive(Default)]
struct HeaderSummary {
    /// Recorded times to live of leases.
    lease_ttls: BTreeMap<i64, i64>,
    /// Hashes that members of the cluster have computed, oldest first.
    hashes: Vec<MemberHash>,
    /// The last recorded state of authentication in a file that ends after the backup.
    auth: Option<AuthStatus>,
    /// See [`BuiltDatabaseFacts::added_keys`].
    added_keys: i64,
}

/// Reads the change files while a database is written, and collects what their headers say.
struct RecordedChanges<'a> {
    data: &'a BackupWithChanges<'a>,
    progress: &'a dyn Progress,
    /// The requests for the first visit, which are under way already.
    ahead: Option<FetchedAhead>,
    headers: HeaderSummary,
    leases_without_ttl: Vec<i64>,
}

impl Changes for RecordedChanges<'_> {
    fn visit(&mut self, last_revision: i64, visit: &mut EntryVisitor<'_>) -> Result<()> {
        let fetch = || self.data.change_log.fetch_ahead(self.data.files_up_to(last_revision));
        let _ahead = self.ahead.take().unwrap_or_else(fetch);
        self.headers = self.data.visit_changes(last_revision, self.progress, visit)?;
        Ok(())
    }

    fn update(&mut self, bucket: &[u8], entries: &mut EntryMap, used_leases: &BTreeSet<i64>) {
        if bucket == buckets::LEASE {
            self.leases_without_ttl = merge_leases(entries, used_leases, &self.headers.lease_ttls);
        }
    }
}

impl BackupWithChanges<'_> {
    /// Writes the database at the revision into `empty_file`. No SHA-256 is appended.
    ///
    /// The function checks that no change is missing, and that the changes belong to the backup. The last hash that a
    /// member of the cluster has computed for these revisions is compared with the new database.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a check fails. If the changes do not belong to the backup, its defect has the code
    /// [`OTHER_HISTORY`].
    pub fn write_database(&self, empty_file: &File, progress: &dyn Progress) -> Result<BuiltDatabaseFacts> {
        let ahead =
            Some(self.change_log.fetch_ahead(self.file_with_compactions().into_iter().chain(self.change_files)));
        let compact_revision = self.last_compaction()?;
        let is_compaction_in_backup = self.backup.contents().meta.compact_revision() == Some(compact_revision);
        let compaction = if is_compaction_in_backup { 0 } else { compact_revision };
        let (headers, leases_without_ttl) = Default::default();
        let mut changes = RecordedChanges { data: self, progress, ahead, headers, leases_without_ttl };
        Extension { base: self.backup, revision: self.revision, compaction, progress }
            .write(&mut changes, empty_file)?;
        let RecordedChanges { headers, leases_without_ttl, .. } = changes;
        let hash = headers.newest_hash(compact_revision, self.revision);
        if let Some(expected) = hash {
            self.compare_hash(expected, empty_file, progress)?;
        }
        let backup_auth = self.backup_auth()?;
        let auth_change = headers.auth.and_then(|recorded| AuthChange::between(backup_auth, recorded));
        let is_incr = self.change_files.iter().any(ChangeFileName::is_incr);
        let auth_change = auth_change.or((is_incr && backup_auth.enabled).then_some(AuthChange::Unknown));
        let hashed_revision = hash.map(|hash| hash.revision);
        Ok(BuiltDatabaseFacts {
            hashed_revision,
            leases_without_ttl,
            auth_change,
            is_incr,
            added_keys: headers.added_keys,
        })
    }

    fn backup_auth(&self) -> Result<AuthStatus> {
        let entries = read_bucket(self.backup, buckets::AUTH)?;
        let revision = entries.get(buckets::AUTH_REVISION).and_then(|value| value.as_slice().try_into().ok());
        Ok(AuthStatus { enabled: self.backup.contents().auth_enabled, revision: revision.map(u64::from_be_bytes) })
    }

    /// Returns the files that have the changes up to a revision.
    fn files_up_to(&self, revision: i64) -> &[ChangeFileName] {
        let count = self.change_files.partition_point(|file| file.first_revision <= revision);
        self.change_files.get(..count).unwrap_or_default()
    }

    /// Returns the file whose header lists the last compactions. Gardener's files list none.
    fn file_with_compactions(&self) -> Option<&ChangeFileName> {
        self.change_files.last().filter(|file| !file.is_incr())
    }

    /// Returns the revision of the last compaction that the new database must contain, or 0 if there was none.
    fn last_compaction(&self) -> Result<i64> {
        let meta = &self.backup.contents().meta;
        let in_backup = meta.compact_revision().unwrap_or_default();
        let Some(last_file) = self.file_with_compactions() else { return Ok(in_backup) };
        let header = self.change_log.read_file(last_file, self.identities)?.header;
        // The last change file was completed after the backup. If the cluster still answered then, the header names the
        // backup's compaction or a newer one, unless the compaction was at revision 1.
        let newest_found = header.compactions.iter().map(|found| found.revision).fold(1, i64::max);
        if header.has_all_compactions && in_backup > newest_found {
            let message = format!("it was compacted at revision {in_backup}, but the cluster with the changes was not");
            return Err(self.corrupt_backup(Defect::new(OTHER_HISTORY, message)));
        }
        if self.keep_history {
            return Ok(in_backup);
        }
        // A compaction that was found at `self.revision` is ignored, so that all restored members get the same
        // database. It may be stored in the next change file, and would then appear in this header only after both
        // files are merged.
        let compactions = header.compactions.iter();
        let found = compactions.filter(|found| found.found_at < self.revision && found.revision <= self.revision);
        Ok(found.map(|found| found.revision).fold(in_backup, i64::max))
    }

    /// Calls `visit` for all changes after the backup, up to `last_revision`. Checks that no revision is missing, and
    /// that the last revisions of the backup are the same in the change files.
    fn visit_changes(
        &self,
        last_revision: i64,
        progress: &dyn Progress,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<HeaderSummary> {
        let backup_revision = self.backup.contents().current_revision();
        let last_compared = backup_revision.min(last_revision);
        let first_compared = last_compared + 1 - COMPARED_REVISIONS;
        let mut comparison = BackupComparison::new(self.backup);
        let mut next_revision = self.change_files.first().map_or(backup_revision + 1, |first| first.first_revision);
        if next_revision > backup_revision + 1 {
            let (first, last) = (backup_revision + 1, next_revision - 1);
            let message =
                format!("it ends at revision {backup_revision}, and the changes {first} to {last} are missing");
            return Err(self.corrupt_backup(Defect::new(CHANGES_MISSING, message)));
        }
        let needed_files = self.files_up_to(last_revision);
        let (mut read_bytes, mut zstd_context) = (0, DCtx::create());
        let (mut headers, mut overlaps) = (HeaderSummary::default(), Overlaps::new(needed_files));
        self.change_log.for_each_file(needed_files, self.identities, &mut |name, file| {
            read_bytes += file.compressed_len();
            progress.report_progress(ProgressStage::Read, read_bytes, None)?;
            file.header.collect_ttls(last_revision, &mut headers.lease_ttls);
            if name.last_revision > backup_revision {
                headers.auth = file.header.auth_at(last_revision).or(headers.auth);
            }
            headers.hashes.extend_from_slice(&file.header.hashes);
            file.visit_revisions_with(&mut zstd_context, last_revision, |recorded| {
                let revision = recorded.revision;
                if !overlaps.agrees(revision, recorded.encoded) {
                    let message = format!("the file before it has other changes with revision {revision}");
                    return Err(corrupt_error(&self.change_log.path_of(name), message));
                }
                if revision < name.first_revision {
                    return Ok(());
                }
                if revision != next_revision {
                    let message = format!("the changes of revision {next_revision} are missing before it");
                    return Err(self.corrupt_error(Some(name), Defect::new(CHANGES_MISSING, message)));
                }
                next_revision += 1;
                if revision < first_compared {
                    return Ok(());
                }
                let other_history = |reason: &str| {
                    let message = format!("revision {revision}: {reason}");
                    self.corrupt_error(Some(name), Defect::new(OTHER_HISTORY, message))
                };
                if revision > backup_revision {
                    let blame = |defect| self.corrupt_error(Some(name), defect);
                    for (at, stored_value) in recorded.entries() {
                        visit(&Entry { at, stored_value, blame: Some(&blame) })?;
                        let is_new = KeyValue::parse_message(stored_value).is_ok_and(|kv| kv.version == 1);
                        headers.added_keys += if at.tombstone { -1 } else { i64::from(is_new) };
                    }
                } else if !comparison.compare(recorded).map_err(|error| self.read_error(error))? {
                    return Err(other_history("the backup has another change with this revision"));
                }
                if revision >= last_compared && !comparison.has_same_history(&file.header.cluster_id) {
                    return Err(other_history("the backup comes from another cluster, or from before a restore"));
                }
                Ok(())
            })
        })?;
        if next_revision <= last_revision {
            let message = format!("the changes of revision {next_revision} and later ones are missing");
            return Err(self.corrupt_backup(Defect::new(CHANGES_MISSING, message)));
        }
        Ok(headers)
    }

    /// Compares the new database with the hash that a member of the cluster has computed.
    fn compare_hash(&self, expected: &MemberHash, new_file: &File, progress: &dyn Progress) -> Result<()> {
        let MemberHash { revision, compact_revision, hash, etcd_version } = expected;
        let variant = EtcdVersion::parse(etcd_version).map(HashKvVariant::for_version);
        let reader = SnapshotReader::from_file(new_file, "the database with the recorded changes".as_ref(), progress)?;
        let found = reader.hash_kv(Some(*revision), variant.unwrap_or_default(), progress)?;
        if found.hash == *hash {
            return Ok(());
        }
        let message = format!(
            "at revision {revision}, the cluster had the hash {hash} (compacted at {compact_revision}), but the \
             recorded changes give {}",
            found.hash
        );
        Err(self.corrupt_backup(Defect::new(OTHER_HISTORY, message)))
    }

    fn read_error(&self, error: ReadError) -> Error {
        read_error(error, self.backup.path())
    }

    fn corrupt_backup(&self, defect: Defect) -> Error {
        self.corrupt_error(None, defect)
    }

    /// Creates the error for a defect in a change file, or in the backup for `None`.
    fn corrupt_error(&self, change_file: Option<&ChangeFileName>, defect: Defect) -> Error {
        let path = change_file.map_or_else(|| self.backup.path().to_owned(), |name| self.change_log.path_of(name));
        Error::Corrupt { path, defects: vec![defect] }
    }
}

impl HeaderSummary {
    /// Returns the newest hash that can be compared with a database at `last_revision`. `compact_revision` is the
    /// revision of the last compaction in this database, or 0 if there was none.
    fn newest_hash(&self, compact_revision: i64, last_revision: i64) -> Option<&MemberHash> {
        let is_comparable = |hash: &&MemberHash| {
            hash.compact_revision.max(0) == compact_revision
                && (compact_revision + 1..=last_revision).contains(&hash.revision)
        };
        self.hashes.iter().filter(is_comparable).max_by_key(|hash| hash.revision)
    }
}

/// Adds a lease to `stored_leases` if a live key uses it and the backup lacks it. If the backup has the lease, its TTL
/// is replaced by the recorded TTL, if there is one. Returns the ids of the leases whose TTL is in neither.
fn merge_leases(
    stored_leases: &mut EntryMap,
    live_leases: &BTreeSet<i64>,
    recorded_ttls: &BTreeMap<i64, i64>,
) -> Vec<i64> {
    let mut ids_without_ttl = Vec::new();
    for &id in live_leases {
        let key = id.to_be_bytes().to_vec();
        let ttl = match recorded_ttls.get(&id).copied() {
            Some(ttl @ 1..) => ttl,
            _ if stored_leases.contains_key(&key) => continue,
            recorded => {
                ids_without_ttl.push(id);
                if recorded.is_some() { EXPIRED_LEASE_TTL } else { UNKNOWN_LEASE_TTL }
            }
        };
        let is_unchanged =
            stored_leases.get(&key).is_some_and(|stored| Lease::parse(&key, stored).is_ok_and(|old| old.ttl == ttl));
        if !is_unchanged {
            stored_leases.insert(key, Lease { id, ttl, remaining_ttl: 0 }.encode_to_vec());
        }
    }
    ids_without_ttl
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_changes_of_authentication_after_the_backup() {
        for (in_backup, enabled, revision, expected) in [
            (false, false, Some(5), None),
            (false, true, Some(5), Some(AuthChange::Enabled)),
            (false, true, None, Some(AuthChange::Enabled)),
            (true, true, Some(6), Some(AuthChange::Other)),
            (true, false, None, Some(AuthChange::Other)),
            (true, true, None, None),
            // These states are older than the backup.
            (true, false, Some(5), None),
            (false, true, Some(4), None),
        ] {
            let backup = AuthStatus { enabled: in_backup, revision: Some(5) };
            let recorded = AuthStatus { enabled, revision };
            assert_eq!(AuthChange::between(backup, recorded), expected, "{backup:?} {recorded:?}");
        }
    }
}

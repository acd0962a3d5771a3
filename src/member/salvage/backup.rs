//! The backup that a salvage is given: whether it is of the member's history, and its entries.
//!
//! The id of a cluster is no proof, because a cluster that is restored or set up again can have the same one. So the
//! entries that both have are compared. Damage changes a few of them anywhere. Another history changes all from some
//! revision on, and so the newest one.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::ops::ControlFlow;
use std::path::Path;

use bbolt::EntryMap;

use super::pages::{Found, Pages};
use super::rebuild::Rebuilt;
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result, read_error};
use crate::base::facts::known_cluster;
use crate::base::hex::hex_id;
use crate::base::option::SALVAGE_BASE;
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::extend::{Entry, read_bucket, visit_stored};
use crate::snapshot::file::{Manifest, SnapshotFile};
use crate::snapshot::raft::wal::WalSummary;
use crate::snapshot::schema::{KeyValue, Revision, RevisionKey, buckets, open_key_space};
use crate::snapshot::verify::{VerifiedSnapshot, VerifyOptions};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Number of bytes that must have become zeros, so that no write of a client can be the cause.
const MIN_ERASED: usize = 32;

/// Number of entries between two progress reports.
const REPORT_STEP: usize = 1000;

/// Whether a backup is of the member's history. The texts give the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum History {
    /// It checks and supplies entries.
    Same,
    /// It is used only if the WAL continues it.
    Unknown(String),
    /// It is not used.
    Other(String),
}

/// A verified backup, or the export of another member.
pub(super) struct Backup {
    pub(super) snapshot: VerifiedSnapshot,
    pub(super) history: History,
    /// The newest revision that is known to be of the member's history. Later ones may be of another.
    pub(super) confirmed: i64,
    /// Sorted by revision.
    entries: Vec<Found>,
    /// The buckets of the users and of the roles.
    access: BTreeMap<&'static [u8], EntryMap>,
    auth_revision: Option<Vec<u8>>,
}

impl Backup {
    /// Verifies a backup for the member in `data_dir`, and refuses that of another cluster.
    pub(super) fn open(
        location: &Location,
        identities: &Identities,
        data_dir: &Path,
        wal: Option<&WalSummary>,
        pages: &Pages,
        progress: &dyn Progress,
    ) -> Result<Self> {
        if location.as_local().is_some_and(Path::is_dir) {
            return Err(Error::invalid_argument(format!(
                "{SALVAGE_BASE} needs one backup, but {location} is a directory: 'dcos-etcdctl list {}' shows its \
                 files",
                shell_word(location.to_path())
            )));
        }
        let options = VerifyOptions { identities: identities.clone(), skip_hash_check: false };
        let snapshot = VerifiedSnapshot::open(location, &options, progress)?;
        let members = read_bucket(&snapshot, buckets::MEMBERS)?;
        let ids = wal.and_then(|wal| wal.metadata);
        if let Some(own) = ids {
            let cluster = hex_id(own.cluster_id);
            let named = snapshot.manifest().and_then(|manifest| known_cluster(&manifest.cluster_id));
            if !named.map_or(members.contains_key(hex_id(own.node_id).as_bytes()), |id| id == cluster) {
                return Err(Error::invalid_argument(format!(
                    "{location} is not from the cluster {cluster} with the member of {}, so the WAL does not continue \
                     it. Name a newer backup of this cluster, or none",
                    data_dir.display()
                )));
            }
        }
        let mut backup = Self::new(snapshot)?;
        let shares_no_member = |own: EntryMap| !own.is_empty() && !own.keys().any(|id| members.contains_key(id));
        let own_members = || Rebuilt::new(pages, None, false).own_bucket(buckets::MEMBERS);
        (backup.history, backup.confirmed) = if ids.is_none() && own_members().is_some_and(shares_no_member) {
            (History::Other("it has none of the members of this cluster".to_owned()), 0)
        } else if wal.is_some_and(|wal| backup.has_replaced_end(wal)) {
            (History::Other("its last writes are of another leader than those in the WAL".to_owned()), 0)
        } else {
            backup.compare(pages, progress)?
        };
        Ok(backup)
    }

    /// Returns the result of a replay, compared with the pages. The WAL confirms all of its revisions.
    pub(super) fn from_replay(file: &File, pages: &Pages, progress: &dyn Progress) -> Result<Self> {
        let file = SnapshotFile::from_file(file, &pages.path, &Identities::default())?;
        let mut replayed = Self::new(VerifiedSnapshot::from_file(&file, true, progress)?)?;
        (replayed.history, _) = replayed.compare(pages, progress)?;
        Ok(replayed)
    }

    fn new(snapshot: VerifiedSnapshot) -> Result<Self> {
        let read = |name| Ok((name, read_bucket(&snapshot, name)?));
        Ok(Self {
            history: History::Same,
            confirmed: i64::MAX,
            entries: list_entries(&snapshot)?,
            access: [buckets::AUTH_USERS, buckets::AUTH_ROLES].into_iter().map(read).collect::<Result<_>>()?,
            auth_revision: read_bucket(&snapshot, buckets::AUTH)?.remove(buckets::AUTH_REVISION),
            snapshot,
        })
    }

    /// Returns the manifest of an export. Only a backup has an endpoint.
    fn export(&self) -> Option<&Manifest> {
        self.snapshot.manifest().filter(|manifest| manifest.endpoint.is_empty())
    }

    /// Returns whether an export ends with another entry than the WAL has there, so that one of them was never
    /// committed. Two logs with the same term at an index are equal up to it.
    fn has_replaced_end(&self, wal: &WalSummary) -> bool {
        let end = self.export().filter(|end| end.raft_term > 0);
        end.is_some_and(|end| wal.term_at(end.raft_index).is_some_and(|term| term != end.raft_term))
    }

    /// Returns the reason why no WAL may be added.
    pub(super) fn refusal(&self) -> Option<&str> {
        match &self.history {
            History::Other(reason) => Some(reason),
            // Such a database can have later writes than its consistent index says.
            _ => self.export().filter(|end| end.raft_index == 0).map(|_| "the archive does not name its raft index"),
        }
    }

    /// Compares the revisions that the pages have too. One equal copy of an entry is enough. Also returns the newest
    /// equal revision.
    ///
    /// A backup that the WAL does not reach is used only if the newest shared revision is equal, and so are at least
    /// half of all shared revisions. Damage can explain a difference in the newest one, but not in the last two.
    fn compare(&self, pages: &Pages, progress: &dyn Progress) -> Result<(History, i64)> {
        let (mut equal, mut different, mut confirmed) = (0, 0, 0);
        // The first and the last of the differing revisions after `confirmed`.
        let mut fork: Option<(i64, i64)> = None;
        let end = pages.entries.partition_point(|entry| entry.at.revision.main <= self.revision());
        let shared = pages.entries.get(..end).unwrap_or_default().chunk_by(|a, b| a.at.revision == b.at.revision);
        for (done, copies) in shared.enumerate() {
            if done % REPORT_STEP == 0 {
                progress.report_progress(ProgressStage::Check, done as u64, None)?;
            }
            let Some(found) = copies.first().and_then(|copy| self.find(copy.at.revision)) else { continue };
            let (value, mut is_equal) = (self.read(found)?, false);
            for copy in copies {
                is_equal = is_equal || pages.read(copy).is_ok_and(|own| own == value || is_erased(&own, &value));
            }
            (equal, different) = (equal + u64::from(is_equal), different + u64::from(!is_equal));
            let revision = found.at.revision.main;
            if is_equal {
                (confirmed, fork) = (revision, None);
            } else {
                fork = Some((fork.map_or(revision, |(first, _)| first), revision));
            }
        }
        let history = match fork {
            _ if different > equal.max(1) => {
                History::Other("it has another timeline, because most revisions that both have differ".to_owned())
            }
            Some((first, last)) if first < last => History::Other(format!(
                "it has another timeline, because all revisions that both have differ from {first} on"
            )),
            Some((revision, _)) => History::Unknown(format!(
                "it may have another timeline, because the newest revision that both have differs ({revision})"
            )),
            None if equal == 0 => History::Unknown("no page has one of its revisions".to_owned()),
            None => History::Same,
        };
        Ok((history, confirmed))
    }

    pub(super) fn revision(&self) -> i64 {
        self.snapshot.contents().current_revision()
    }

    pub(super) fn compacted(&self) -> i64 {
        self.snapshot.contents().meta.compact_revision().unwrap_or_default()
    }

    pub(super) fn find(&self, revision: Revision) -> Option<&Found> {
        self.entries.get(self.entries.binary_search_by_key(&revision, |entry| entry.at.revision).ok()?)
    }

    pub(super) fn read(&self, entry: &Found) -> Result<Vec<u8>> {
        entry.read(self.snapshot.database().source(), self.snapshot.path())
    }

    /// Returns whether an entry equals the one with its revision, or `None` if the backup has none.
    pub(super) fn check(&self, entry: &Entry<'_>) -> Result<Option<bool>> {
        let is_equal = |own: &Found| Ok(own.at == entry.at && self.read(own)? == entry.stored_value);
        self.find(entry.at.revision).map(is_equal).transpose()
    }

    /// Returns the users or the roles, if the member's bucket `auth` shows that they were not changed since.
    pub(super) fn unchanged_bucket(&self, name: &[u8], auth: &EntryMap) -> Option<&EntryMap> {
        self.access.get(name).filter(|_| auth.get(buckets::AUTH_REVISION) == self.auth_revision.as_ref())
    }

    /// Returns whether a database has the same content for the revisions of keys, users and roles that both have.
    pub(super) fn agrees_with(&self, database: &VerifiedSnapshot, progress: &dyn Progress) -> Result<bool> {
        let (auth, mut agrees) = (read_bucket(database, buckets::AUTH)?, true);
        for name in self.access.keys() {
            let own = read_bucket(database, name)?;
            agrees &= self.unchanged_bucket(name, &auth).is_none_or(|entries| *entries == own);
        }
        visit_stored(database, 0..=self.revision(), progress, &mut |entry| {
            agrees = agrees && self.check(entry)? != Some(false);
            Ok(())
        })?;
        Ok(agrees)
    }

    /// Returns the entries that a compaction leaves, in any order.
    pub(super) fn left_by(&self, compaction: i64, progress: &dyn Progress) -> Result<Vec<&Found>> {
        let mut live = HashMap::new();
        visit_stored(&self.snapshot, 0..=compaction, progress, &mut |entry| {
            let key = blake3::hash(KeyValue::parse_message(entry.stored_value).unwrap_or_default().key);
            match self.find(entry.at.revision).filter(|_| !entry.at.tombstone) {
                Some(found) => live.insert(key, found),
                None => live.remove(&key),
            };
            Ok(())
        })?;
        Ok(live.into_values().chain(self.entries.iter().filter(|entry| entry.at.revision.main > compaction)).collect())
    }
}

fn list_entries(snapshot: &VerifiedSnapshot) -> Result<Vec<Found>> {
    let (database, mut entries) = (snapshot.database(), Vec::new());
    let listed = open_key_space(database).and_then(|space| {
        database.for_each_entry(&space.key_bucket, &mut |entry| {
            entries.extend(RevisionKey::parse(entry.key).map(|at| Found::at(at, &entry)));
            ControlFlow::Continue(())
        })
    });
    listed.map(|()| entries).map_err(|error| read_error(error, snapshot.path()))
}

/// Returns whether `damaged` differs from `whole` only by many zeros, as a disk leaves them.
fn is_erased(damaged: &[u8], whole: &[u8]) -> bool {
    let changed = || damaged.iter().zip(whole).filter(|(new, old)| new != old);
    damaged.len() == whole.len() && changed().all(|(new, _)| *new == 0) && changed().count() >= MIN_ERASED
}

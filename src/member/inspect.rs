//! Reads the state of a member from its data directory, without a running server.
//!
//! A [`MemberInspection`] contains the member id, the cluster id, the raft index, the revision and all defects of the
//! member. No file is changed, and no lock is kept. If a server is using the data directory, the inspection can be
//! outdated immediately.
//!
//! If most members were started with their databases but without their WALs, the new log hides this once it is longer
//! than the old log. `recover` then relies on the revisions and on a few sampled puts. If they agree or can't be read,
//! the count of lost revisions can be too low.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use bbolt::{Database, Defect, FileSource, ReadError};
use serde::{Deserialize, Serialize};

use super::in_use::{MemberLockHolder, find_member_lock};
use super::samples::read_samples;
use super::unused::is_unused;
use super::v2::has_v2_keys;
use super::verify::try_open;
use crate::base::budget::Budget;
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::progress::Progress;
use crate::base::version::EtcdVersion;
use crate::snapshot::file::member_dir;
use crate::snapshot::raft::v2::V2Log;
use crate::snapshot::raft::wal::{self, Run, WalEvent, WalSummary};
use crate::snapshot::raft::{ConfChange, names, snap};
use crate::snapshot::schema::{MetaBucketContents, StoredAlarm, StoredMember, buckets, open_key_space, read_members};
use crate::snapshot::verify::DatabaseSummary;

/// A member of the cluster, as recorded in the data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecordedMember {
    /// Member id in hexadecimal, as etcd prints it.
    pub id: String,
    /// Name of the member; empty if it is unknown.
    pub name: String,
    /// Peer URLs of the member.
    pub peer_urls: Vec<String>,
    /// True if the member is a learner, which has no vote.
    pub is_learner: bool,
}

impl From<StoredMember> for RecordedMember {
    fn from(member: StoredMember) -> Self {
        Self { id: hex_id(member.id), name: member.name, peer_urls: member.peer_urls, is_learner: member.is_learner }
    }
}

/// The state of a member, read from its data directory. Unknown values are `None` or empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct MemberInspection {
    /// The data directory.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// The WAL directory.
    #[serde(skip)]
    pub wal_dir: PathBuf,
    /// True if the data directory exists.
    pub exists: bool,
    /// Process that uses the data directory, and the file that it has locked. `None` if no process uses the directory.
    #[serde(skip)]
    pub in_use: Option<MemberLockHolder>,
    /// Cluster id in hexadecimal, from the WAL.
    pub cluster_id: Option<String>,
    /// Member id in hexadecimal, from the WAL.
    pub member_id: Option<String>,
    /// Name of the member.
    pub name: Option<String>,
    /// Members in the bucket `members` of the database, sorted by id. etcd 3.6 and later start with these members.
    pub members: Vec<RecordedMember>,
    /// Members in the raft files, sorted by id: the members in the `.snap` file, changed by all committed membership
    /// changes in the WAL. etcd 3.5 and older start with these members.
    pub log_members: Vec<RecordedMember>,
    /// Raft term.
    pub term: Option<u64>,
    /// Highest committed raft index.
    pub commit: Option<u64>,
    /// Raft index of the last entry in the WAL.
    pub last_index: Option<u64>,
    /// Storage version of the database, for example `3.6.0`. `None` if etcd 3.5 or older wrote the database.
    pub storage_version: Option<String>,
    /// Raft index of the last entry that was applied to the database.
    pub applied_index: Option<u64>,
    /// Revision of the key space in the database. The revision can increase when etcd starts, because etcd then applies
    /// later entries in the WAL.
    pub revision: Option<i64>,
    /// Highest revision that the member can have after it has applied its whole WAL. It is also known without a check of
    /// all pages.
    #[serde(rename = "highest_revision")]
    pub revision_with_wal: Option<i64>,
    /// Raft index of the last write of a client in the WAL.
    pub last_write_index: Option<u64>,
    /// Term of this write.
    pub last_write_term: Option<u64>,
    /// Raft index at which the log ends: that of its last entry, or of a later snapshot.
    pub end_index: Option<u64>,
    /// Term at this index. Raft compares two logs by this term, and then by the index.
    pub end_term: Option<u64>,
    /// The terms in the WAL, each after the raft index from which on it holds.
    pub terms: Vec<(u64, u64)>,
    /// The entries of the WAL, and the snapshots that it has in the place of entries.
    pub runs: Vec<Run>,
    /// Raft index of the last write of a client that is known to be committed.
    pub committed_write_index: Option<u64>,
    /// Raft term at `applied_index`. etcd 3.4 does not store it.
    pub applied_term: Option<u64>,
    /// Revision of the last compaction, or 0 if there was none. `None` while a compaction is unfinished.
    pub compact_revision: Option<i64>,
    /// The revision and the CRC of a few puts, by which the database can be compared with another one.
    pub samples: Vec<(i64, u32)>,
    /// Number of live keys in the database. Deleted keys are not counted.
    pub total_key: Option<u64>,
    /// Size of the database file in bytes.
    pub database_size: Option<u64>,
    /// Defects of the database, the WAL or the `.snap` file. Each of these defects prevents the start of etcd, or means
    /// that acknowledged writes are lost.
    pub defects: Vec<Defect>,
    /// Interrupted writes that etcd repairs at its next start, for example after a power failure. They can be at the
    /// end of the WAL, in one of the two meta pages of the database, and in a `.snap` file that is not needed.
    pub repaired_at_start: Vec<Defect>,
    /// True if the raft files have keys of the v2 API, which are in no snapshot.
    pub has_v2_keys: bool,
    /// True if the directory has only the remains of a failed first start. `defects` still lists what they lack.
    pub is_unused: bool,
    /// Names of the alarms in the database, such as `NOSPACE`, of any member. Sorted, and each name once.
    pub alarms: Vec<&'static str>,
    /// True if authentication is enabled in the database.
    pub auth_enabled: bool,
}

/// Reads the state of the member in `data_dir`. `wal_dir` defaults to `member/wal` in `data_dir`.
///
/// If `check_pages` is true, all pages of the database are read, which takes longer for a large database. If it is
/// false, damaged pages are not reported, and the result contains no revision and no number of live keys.
///
/// An unfinished write of a running server can be reported as a defect.
///
/// # Errors
/// [`Error::Io`] if a file can't be read, and [`Error::Interrupted`] if `progress` cancels. Damaged and missing files
/// are not errors.
pub fn inspect_member_dir(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    check_pages: bool,
    progress: &dyn Progress,
) -> Result<MemberInspection> {
    let own_wal_dir = data_dir.join("member").join("wal");
    let wal_dir = wal_dir.unwrap_or(&own_wal_dir);
    let mut found = MemberInspection {
        data_dir: data_dir.to_owned(),
        wal_dir: wal_dir.to_owned(),
        exists: data_dir.is_dir(),
        in_use: find_member_lock(data_dir, Some(wal_dir))?,
        is_unused: is_unused(data_dir, Some(wal_dir)),
        ..MemberInspection::default()
    };
    let snap_dir = data_dir.join("member").join("snap");
    found.inspect_database(&snap_dir.join("db"), check_pages, progress)?;
    let mut v2_log = V2Log::default();
    found.inspect_raft(wal_dir, &snap_dir, &mut v2_log)?;
    found.has_v2_keys = has_v2_keys(&snap_dir, v2_log);
    // The part of the WAL with a member's name can be unreadable.
    for member in found.log_members.iter_mut().filter(|member| member.name.is_empty()) {
        member.name.extend(found.members.iter().find(|one| one.id == member.id).map(|one| one.name.as_str()));
    }
    // The database of etcd 3.4 has no votes, and any database can be behind the log.
    for member in &mut found.members {
        if let Some(logged) = found.log_members.iter().find(|logged| logged.id == member.id) {
            member.is_learner = logged.is_learner;
        }
    }
    found.name = found.member_id.as_ref().and_then(|id| {
        let known = found.members.iter().chain(&found.log_members).filter(|member| member.id == *id);
        known.map(|member| &member.name).find(|name| !name.is_empty()).cloned()
    });
    Ok(found)
}

/// Returns a warning if `path` is the data directory of a stopped member whose database and raft files don't fit.
pub fn warn_about_start(path: &Path, progress: &dyn Progress) -> Result<Option<String>> {
    let Some(member) = member_dir(path).filter(|dir| dir.ends_with("member") && dir.join("wal").is_dir()) else {
        return Ok(None);
    };
    let found = inspect_member_dir(member.parent().unwrap_or(path), None, false, progress)?;
    Ok(found.defects.first().filter(|_| found.in_use.is_none()).map(|defect| {
        format!("etcd would not start on this directory, or would lose writes ({defect}). Restore from it instead")
    }))
}

impl MemberInspection {
    fn inspect_database(&mut self, path: &Path, check_pages: bool, progress: &dyn Progress) -> Result<()> {
        let Some((file, len)) = try_open(path)? else {
            if self.exists {
                self.defects.push(Defect::new("database-missing", format!("{}: no such file", path.display())));
            }
            return Ok(());
        };
        self.database_size = Some(len);
        let database = match Database::open(FileSource::new(file, len)) {
            Ok(database) => database,
            Err(error) => {
                self.defects.extend(error.into_defects().map_err(Error::io("reading", path))?);
                return Ok(());
            }
        };
        if check_pages {
            self.inspect_pages(&database, path, progress)?;
        }
        // A damaged bucket is treated like an empty bucket. The damage is reported only by the check of all pages.
        let entries = |name| ignore_defect(buckets::bucket_entries(&database, name), path).map(Vec::into_iter);
        self.members = ignore_defect(read_members(&database), path)?.into_iter().map(RecordedMember::from).collect();
        let alarms = entries(buckets::ALARM)?.filter_map(|(key, _)| StoredAlarm::parse(&key).ok());
        let names: BTreeSet<_> = alarms.map(|alarm| alarm.type_name()).collect();
        self.alarms = names.into_iter().collect();
        self.auth_enabled = entries(buckets::AUTH)?.any(|(key, value)| key == buckets::AUTH_ENABLED && value == [1]);
        let meta = ignore_defect(MetaBucketContents::read_valid(&database), path)?;
        (self.applied_index, self.applied_term) = (meta.consistent_index, meta.term);
        if let Some(found) = ignore_defect(open_key_space(&database).map(Some), path)? {
            self.revision_with_wal = Some(meta.start_revision(found.last_key_revision));
            let finished = meta.finished_compact.map_or(0, |revision| revision.main);
            self.compact_revision = (meta.compact_revision().unwrap_or(0) == finished).then_some(finished);
            // A bad sector among the keys must not hide the log of a member that is to be salvaged.
            self.samples = read_samples(&database, &found.key_bucket).unwrap_or_default();
        }
        self.storage_version = meta.storage_version;
        Ok(())
    }

    fn inspect_pages(&mut self, database: &Database<FileSource>, path: &Path, progress: &dyn Progress) -> Result<()> {
        let (contents, _, defects) =
            DatabaseSummary::read(database, progress).map_err(|error| error.with_path(path))?;
        self.revision = Some(contents.current_revision());
        self.total_key = Some(contents.total_key);
        let (repaired, defects) = defects.into_iter().partition(|defect| in_unused_meta(database, defect));
        self.repaired_at_start = repaired;
        self.defects.extend::<Vec<Defect>>(defects);
        Ok(())
    }

    fn inspect_raft(&mut self, wal_dir: &Path, snap_dir: &Path, v2_log: &mut V2Log) -> Result<()> {
        if !wal_dir.is_dir() {
            if self.exists {
                self.defects.push(Defect::new("wal-missing", format!("{}: no such directory", wal_dir.display())));
            }
            return Ok(());
        }
        let mut published = BTreeMap::new();
        let mut wal = wal::visit_wal_dir(wal_dir, &mut |event| {
            if let WalEvent::Entry(entry) = event {
                v2_log.add(entry);
                published.extend(names::find_published(entry));
            }
        })?;
        self.cluster_id = wal.metadata.map(|metadata| hex_id(metadata.cluster_id));
        self.member_id = wal.metadata.map(|metadata| hex_id(metadata.node_id));
        self.term = wal.hard_state.map(|state| state.term);
        self.commit = wal.hard_state.map(|state| state.commit);
        self.last_index = (wal.entries > 0).then_some(wal.last_index);
        self.last_write_index = wal.last_write_index();
        self.last_write_term = self.last_write_index.and_then(|index| wal.term_at(index));
        self.end_term = wal.term_at(wal.end_index);
        self.end_index = self.end_term.map(|_| wal.end_index);
        let later_writes = wal.writes_after(self.applied_index.unwrap_or_default());
        self.revision_with_wal = self.revision_with_wal.map(|revision| revision.saturating_add_unsigned(later_writes));
        self.defects.append(&mut wal.defects);
        self.repaired_at_start.extend(wal.torn_write.take());
        if let Some(applied) = self.applied_index.filter(|applied| *applied > wal.end_index) {
            let message = format!(
                "{}: the log ends at index {}, but the database contains all entries up to index {applied}: \
                 acknowledged writes are lost. etcd starts, but ignores new writes before index {}",
                wal_dir.display(),
                wal.end_index,
                applied.saturating_add(1)
            );
            self.defects.push(Defect::new("wal-behind-database", message));
        }
        let (raft_index, members) = self.read_snap(snap_dir, &wal)?;
        self.check_start(snap_dir, &wal, raft_index);
        self.inspect_runs(&wal);
        let mut members: MembersById = members.into_iter().map(|member| (member.id, member.into())).collect();
        // The commit index in the WAL can be too low, because etcd writes it only together with later entries. The real
        // commit index is at least the last index that was applied to the database, because only committed entries are
        // applied.
        let committed = self.commit.max(self.applied_index).unwrap_or_default();
        self.committed_write_index = wal.last_write_until(committed);
        for entry in wal.conf_changes.iter().filter(|entry| entry.index <= committed) {
            apply_conf_change(&mut members, &entry.change, entry.index > raft_index);
        }
        for (id, name) in published {
            members.entry(id).and_modify(|member| member.name = name);
        }
        self.log_members = members.into_values().collect();
        Ok(())
    }

    fn inspect_runs(&mut self, wal: &WalSummary) {
        let has_entry = |index| wal.runs.iter().any(|run| (run.first..=run.last).contains(&index));
        let received = wal.valid_snapshots().filter(|one| one.index > 0 && !has_entry(one.index));
        self.runs = received.map(|one| Run { first: one.index, last: one.index, term: one.term, mark: None }).collect();
        self.runs.extend(&wal.runs);
        self.runs.sort_unstable_by_key(|run| run.first);
        self.terms = self.runs.iter().map(|run| (run.first, run.term)).collect();
        self.terms.dedup_by_key(|(_, term)| *term);
    }

    /// The minor version of the storage. Only etcd 3.6 and later store it.
    fn storage_minor(&self) -> Option<u64> {
        self.storage_version.as_deref().and_then(EtcdVersion::parse).map(|version| version.minor.into())
    }

    /// Compares the database and the WAL with the snapshot from which etcd starts. `snap_index` is that of its file.
    fn check_start(&mut self, snap_dir: &Path, wal: &WalSummary, snap_index: u64) {
        // etcd 3.7 takes the snapshot from the WAL.
        let newest = wal.valid_snapshots().map(|one| one.index).max().unwrap_or_default();
        let start = if self.storage_minor() >= Some(7) { newest } else { snap_index };
        if start == 0 && wal.entries > 0 && wal.snapshots.iter().all(|one| one.index > 0) {
            let message = format!(
                "{}: no .snap file can be used, and the WAL begins only at index {}",
                snap_dir.display(),
                wal.first_index
            );
            self.defects.push(Defect::new("snap-missing", message));
        }
        let is_received = snap_dir.join(format!("{start:016x}.snap.db")).exists();
        if let Some(applied) = self.applied_index.filter(|applied| *applied < start && !is_received) {
            let message = format!(
                "{}: the database ends at index {applied}, so it is older than the .snap file of index {start}",
                snap_dir.join("db").display()
            );
            self.defects.push(Defect::new("database-behind-snap", message));
        }
    }

    /// Returns the raft index and the members of the newest valid `.snap` file, or 0 and no members. A `.snap` file is
    /// valid only if the WAL has a valid snapshot record for it.
    ///
    /// etcd skips a damaged file. [`Self::check_start`] finds out whether it can do without.
    fn read_snap(&mut self, snap_dir: &Path, wal: &WalSummary) -> Result<(u64, Vec<StoredMember>)> {
        for snapshot in wal.valid_snapshots().rev() {
            let name = snap::snap_file_name(snapshot.term, snapshot.index);
            let path = snap_dir.join(&name);
            let Some((file, _)) = try_open(&path)? else { continue };
            let mut bytes = Vec::new();
            file.take(snap::MAX_SNAP_LEN).read_to_end(&mut bytes).map_err(Error::io("reading", &path))?;
            match snap::parse_snap(&bytes) {
                Ok(contents) => {
                    if self.storage_minor() == Some(6) {
                        self.defects.extend(contents.defects);
                    }
                    // etcd 3.6 and later fill the file's list from the bucket `members`, whose votes can be outdated.
                    let learners = contents.metadata.conf_state.learners;
                    let mark = |one: StoredMember| StoredMember { is_learner: learners.contains(&one.id), ..one };
                    return Ok((snapshot.index, contents.members.into_iter().map(mark).collect()));
                }
                Err(defect) => {
                    self.repaired_at_start.push(Defect::new(defect.code, format!("{name}: {}", defect.message)));
                }
            }
        }
        Ok((0, Vec::new()))
    }
}

/// Returns the default in place of a corrupt part of the database at `path`. A failed read stays an error.
fn ignore_defect<T: Default>(read: std::result::Result<T, ReadError>, path: &Path) -> Result<T> {
    match read {
        Err(ReadError::Io(error)) => Err(Error::io("reading", path)(error)),
        read => Ok(read.unwrap_or_default()),
    }
}

/// Returns true if the defect is in the meta page that bbolt doesn't use.
///
/// A bbolt file has two meta pages. If one is damaged, bbolt uses the undamaged page, and the next transaction
/// overwrites the damaged one.
fn in_unused_meta(database: &Database<FileSource>, defect: &Defect) -> bool {
    const META_CODES: [&str; 6] =
        ["meta-magic", "meta-version", "meta-checksum", "meta-page-size", "page-id", "page-type"];
    database
        .unused_meta_defect()
        .is_some_and(|invalid| invalid.page == defect.page && META_CODES.contains(&defect.code))
}

type MembersById = BTreeMap<u64, RecordedMember>;

/// The member in a membership change of the raft log. etcd stores it as JSON (`membership.ConfigChangeContext`). For
/// the promotion of a learner, the JSON contains no name and no peer URLs.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ChangedMember {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    name: String,
    is_promote: bool,
}

/// Applies a membership change of the raft log to `members`, like etcd's `applyConfChange`.
///
/// `is_newer_than_snap_file` is false for a change that the `.snap` file already contains. Such a change only adds the
/// name of a member that has none.
fn apply_conf_change(members: &mut MembersById, change: &ConfChange, is_newer_than_snap_file: bool) {
    let id = change.node_id;
    let context = Budget::default().parse_json::<ChangedMember>(&change.context).ok();
    let known = members.get_mut(&id);
    match (change.change_type, context, known) {
        (ConfChange::REMOVE_NODE, _, _) if is_newer_than_snap_file => drop(members.remove(&id)),
        (ConfChange::ADD_NODE, Some(context), known) if context.is_promote => {
            if let Some(known) = known.filter(|_| is_newer_than_snap_file) {
                known.is_learner = false;
            }
        }
        (ConfChange::UPDATE_NODE, Some(context), Some(known)) if is_newer_than_snap_file => {
            // In etcd 3.5 and older, an update replaces all raft attributes of the member and resets the learner flag.
            known.peer_urls = context.peer_urls.unwrap_or_default();
            known.is_learner = false;
        }
        (ConfChange::ADD_NODE | ConfChange::ADD_LEARNER_NODE, Some(context), _) if is_newer_than_snap_file => {
            let is_learner = change.change_type == ConfChange::ADD_LEARNER_NODE;
            let (name, peer_urls) = (context.name, context.peer_urls.unwrap_or_default());
            members.insert(id, RecordedMember { id: hex_id(id), name, peer_urls, is_learner });
        }
        // A missing name is taken from the WAL, because the `.snap` file of a restored member contains no names.
        (_, Some(context), Some(known)) if known.name.is_empty() => known.name = context.name,
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::base::progress::NoProgress;
    use crate::snapshot::raft::fixture::create_three_member_cluster;

    #[test]
    fn returns_an_empty_result_for_a_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        let found = inspect_member_dir(&dir.path().join("absent"), None, true, &NoProgress).unwrap();
        assert!(!found.exists);
        assert_eq!((found.cluster_id, found.defects), (None, Vec::new()));
    }

    #[test]
    fn reads_the_identity_from_wal_and_snap_file() {
        let dir = tempfile::tempdir().unwrap();
        let expected = create_three_member_cluster();
        let member = dir.path().join("member");
        fs::create_dir_all(member.join("wal")).unwrap();
        fs::create_dir_all(member.join("snap")).unwrap();
        wal::write_wal(&member.join("wal"), &expected).unwrap();
        snap::write_snap(&member.join("snap"), &expected).unwrap();

        let found = inspect_member_dir(dir.path(), None, true, &NoProgress).unwrap();

        assert_eq!(found.cluster_id, Some(hex_id(expected.cluster_id)));
        assert_eq!(found.member_id, Some(hex_id(expected.local_id)));
        assert_eq!((found.term, found.commit, found.last_index), (Some(1), Some(3), Some(3)));
        let local = expected.members.iter().find(|member| member.id == expected.local_id).unwrap();
        assert_eq!(found.name.as_ref(), Some(&local.name));
        let names: Vec<&str> = found.log_members.iter().map(|member| member.name.as_str()).collect();
        assert_eq!(names, expected.members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>());
        let codes: Vec<&str> = found.defects.iter().map(|defect| defect.code).collect();
        assert_eq!(codes, ["database-missing"]);
    }

    fn changed(before: &[RecordedMember], changes: &[(u64, u64, &str)]) -> Vec<RecordedMember> {
        let mut members: MembersById = before.iter().map(|known| (7, known.clone())).collect();
        for (change_type, node_id, context) in changes {
            let (change_type, context) = (*change_type, context.as_bytes().to_vec());
            apply_conf_change(&mut members, &ConfChange { id: 0, change_type, node_id: *node_id, context }, true);
        }
        members.into_values().collect()
    }

    fn learner() -> RecordedMember {
        RecordedMember { id: "7".into(), name: "m".into(), peer_urls: vec!["http://a:1".into()], is_learner: true }
    }

    #[test]
    fn a_promotion_keeps_name_and_urls() {
        let added = r#"{"id":7,"peerURLs":["http://a:1"],"isLearner":true,"name":"m","isPromote":false}"#;
        let promoted = r#"{"id":7,"peerURLs":null,"isPromote":true}"#;
        let changes = [(ConfChange::ADD_LEARNER_NODE, 7, added), (ConfChange::ADD_NODE, 7, promoted)];
        assert_eq!(changed(&[], &changes[..1]), [learner()]);
        assert_eq!(changed(&[], &changes), [RecordedMember { is_learner: false, ..learner() }]);
        assert_eq!(changed(&[], &changes[1..]), []);
    }

    #[test]
    fn an_update_replaces_the_urls_and_keeps_the_name() {
        let updated = r#"{"id":7,"peerURLs":["http://b:2","http://c:3"]}"#;
        let expected = ["http://b:2".to_owned(), "http://c:3".to_owned()].to_vec();
        let [found] = &changed(&[learner()], &[(ConfChange::UPDATE_NODE, 7, updated)])[..] else { panic!() };
        assert_eq!((&found.name, &found.peer_urls, found.is_learner), (&"m".to_owned(), &expected, false));
        assert_eq!(changed(&[], &[(ConfChange::UPDATE_NODE, 7, updated)]), []);
        assert_eq!(changed(&[learner()], &[(ConfChange::REMOVE_NODE, 7, "")]), []);
    }
}

//! Applies the entries of a member's WAL that its database lacks, by the rules of etcd 3.4 to 3.7.
//!
//! etcd answers a client as soon as a quorum has the request in its WAL. The database is written later, and so is the
//! commit index. So all entries after the database's consistent index are applied, also those that are not marked as
//! committed. The log also has the requests that etcd rejects when it applies them, so every check is repeated here.
//!
//! If the result of an entry is not certain, the replay is refused. This happens if etcd releases differ, because the
//! files name only the release line. A damaged WAL is applied up to the first entry that is missing after the database.
//!
//! | module | job |
//! |---|---|
//! | `entries` | collects the whole entries of a WAL |
//! | `log` | finds those after the database, and says what damage costs |
//! | `audit` | compares the database with the entries before them |
//! | `keys` | the keys that these entries can read or change |
//! | `rules` | applies a request |
//! | `auth`, `alarms` | decide whether etcd accepts it |
//!
//! # Guarantees
//!
//! No input causes a panic. Requests and values are kept in a temporary file. The memory holds one request, the leases,
//! users and roles, and at most [`MAX_MEMORY`] for the positions of entries and for the keys that they refer to.
//!
//! Source: etcd `server/etcdserver/apply`, `server/etcdserver/txn`, `server/auth`, `server/lease` and
//! `server/storage/mvcc`.

mod alarms;
mod audit;
mod auth;
mod entries;
mod keys;
mod log;
pub(super) mod ranges;
mod rules;
mod spool;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use bbolt::EntryMap;
use prost::Message;

use self::log::Log;
use self::rules::State;
pub use self::spool::MAX_MEMORY;
use self::spool::Spool;
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::extend::{Changes, Entry, EntryVisitor, Extension};
use crate::snapshot::file::MemberFiles;
use crate::snapshot::raft::requests::Request;
use crate::snapshot::schema::buckets;
use crate::snapshot::verify::VerifiedSnapshot;

/// Why the entries of a WAL can't be applied.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The WAL is damaged, or does not continue the database. The text says how.
    #[error("{0}")]
    Damage(String),
    /// The database has lost writes. The text has the proof.
    #[error("the database has lost writes, as if its disk had dropped some: {0}")]
    Loss(String),
    /// The leader has sent this newer database, which etcd has not installed yet.
    #[error("the leader has sent the newer database {}, which is not installed", .0.display())]
    NewerDatabase(PathBuf),
    /// Only etcd itself can apply an entry.
    #[error("entry {index} {reason}")]
    Entry {
        /// Raft index of the entry.
        index: u64,
        /// Follows the word "entry" and the index.
        reason: String,
        /// True if etcd applies the entry without a quorum.
        is_committed: bool,
    },
    /// The replay needs more than [`MAX_MEMORY`].
    #[error("its writes need more than {} MiB of memory", MAX_MEMORY >> 20)]
    TooLarge,
    /// A file can't be read or written, or the user has cancelled.
    #[error(transparent)]
    Failed(#[from] Error),
}

const UNCHECKED: &str = "the database was not compared with the earlier writes of its WAL, because they refer to too \
                         many keys. So writes that its disk has dropped may be missing";

/// Result of a step of the replay.
type Step<T> = std::result::Result<T, Refusal>;

/// Whether etcd accepts a request. The greatest verdict of all checks counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Accepted,
    /// Releases or members differ.
    Unknown,
    Rejected,
}

impl Verdict {
    fn accept_if(condition: bool) -> Self {
        if condition { Self::Accepted } else { Self::Rejected }
    }

    fn all(verdicts: impl IntoIterator<Item = Self>) -> Self {
        verdicts.into_iter().max().unwrap_or(Self::Accepted)
    }

    /// Returns the verdict of a check that etcd may have left out.
    fn unless_skipped(self, may_be_skipped: bool) -> Self {
        if may_be_skipped { self.min(Self::Unknown) } else { self }
    }
}

/// Whether the entries that a database has applied include the one that has made its last change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// One of them can have made it.
    Found,
    /// Too few of them were compared.
    Unknown,
    /// They have puts, but none for this change. So the database is likely of another history.
    Missing,
}

/// The changes that the WAL of a member adds to its database.
pub struct Replay<'a> {
    state: State<'a>,
    /// Raft index and term of the last applied entry, if the WAL has one after the database.
    pub position: Option<(u64, u64)>,
    /// Number of entries that have changed keys, or have granted or revoked a lease.
    pub writes: u64,
    /// Raft index of the last write in the WAL, even if it was rejected or is in the database.
    pub last_write_index: Option<u64>,
    /// False if damage in the WAL has cost writes, or may have.
    pub is_whole: bool,
    /// True if the WAL has no damage, and no check was left out.
    pub is_certain: bool,
    /// Whether the WAL shows that the database is of its history.
    pub link: Link,
    /// True if the WAL begins with a cluster that had no data.
    pub began_empty: bool,
    /// The id of the member, or 0.
    pub member_id: u64,
    /// Warnings about writes that were taken or left out.
    pub warnings: Problems,
}

impl<'a> Replay<'a> {
    /// Applies the WAL of `member` to `database`, which must have been copied before. `empty_file` is a temporary
    /// file in the directory `temp_dir`. No file of the member is changed.
    pub fn run(
        database: &'a VerifiedSnapshot,
        member: &MemberFiles,
        empty_file: &'a File,
        temp_dir: &Path,
        progress: &dyn Progress,
    ) -> Step<Self> {
        if let Some(proof) = database.loss() {
            return Err(Refusal::Loss(proof.to_owned()));
        }
        Self::apply(database, member, Spool::new(empty_file, temp_dir), true, progress)
    }

    /// Does the same as [`Replay::run`] for a database that is known to lack writes.
    pub fn run_unchecked(
        database: &'a VerifiedSnapshot,
        member: &MemberFiles,
        empty_file: &'a File,
        temp_dir: &Path,
        progress: &dyn Progress,
    ) -> Step<Self> {
        Self::apply(database, member, Spool::new(empty_file, temp_dir), false, progress)
    }

    fn apply(
        database: &'a VerifiedSnapshot,
        member: &MemberFiles,
        mut spool: Spool<'a>,
        is_audited: bool,
        progress: &dyn Progress,
    ) -> Step<Self> {
        let release = rules::Release::read(database)?;
        let log = Log::read(database, release, member, &mut spool, progress)?;
        let mut state = State::load(database, release, &log, spool, progress)?;
        let (link, unchecked) = match is_audited.then(|| audit::check(&state, &log, progress)) {
            Some(Err(Refusal::TooLarge)) => (Link::Unknown, Some(UNCHECKED.to_owned())),
            checked => (checked.unwrap_or(Ok(Link::Unknown))?, None),
        };
        let is_certain = log.is_intact && unchecked.is_none();
        let (mut writes, mut uncommitted) = (0, 0);
        for entry in &log.entries {
            progress.report_progress(ProgressStage::Read, entry.index - log.applied, Some(log.entries.len() as u64))?;
            let is_committed = entry.index <= log.commit;
            let refuse = |reason| Refusal::Entry { index: entry.index, reason, is_committed };
            let request = Request::parse(&state.keys.spool.read(entry.data)?)
                .map_err(|reason| refuse(format!("is a request that this release can't read ({reason})")))?;
            let is_write = state.apply(&request)?.map_err(|reason| refuse(reason.to_owned()))?;
            writes += u64::from(is_write);
            uncommitted += u64::from(is_write && !is_committed);
        }
        let mut warnings = log.warnings;
        warnings.push_each(ProblemId::WalReplayed, unchecked);
        if uncommitted > 0 {
            warnings.push(ProblemId::WalReplayed, format!(
                "the last writes in the WAL ({uncommitted}) are not marked as committed. They are included, because \
                 etcd stores this mark after it has answered. But a client may have got an error or no answer for them"
            ));
        }
        let Log { last_write_index, is_whole, began_empty, member_id, .. } = log;
        let position = log.entries.last().map(|entry| (entry.index, entry.term));
        Ok(Self {
            state,
            position,
            writes,
            last_write_index,
            is_whole,
            is_certain,
            link,
            began_empty,
            member_id,
            warnings,
        })
    }

    /// Returns the revision after the last write.
    pub fn revision(&self) -> i64 {
        self.state.keys.revision
    }

    /// Returns whether the result differs from the database.
    pub fn has_changes(&self) -> bool {
        self.writes > 0 || self.state.has_other_changes
    }

    /// Writes the database with the changes into `empty_file`. No SHA-256 is appended.
    ///
    /// Its consistent index is that of the last entry, so that a WAL of any member of the cluster can continue it.
    pub fn write(&self, empty_file: &File, progress: &dyn Progress) -> Result<()> {
        let (base, revision) = (self.state.keys.database, self.state.keys.revision);
        let stored = base.contents().meta.compact_revision().unwrap_or_default();
        let compaction = if self.state.compacted > stored { self.state.compacted } else { 0 };
        Extension { base, revision, compaction, progress }.write(&mut &*self, empty_file)
    }
}

impl Changes for &Replay<'_> {
    fn visit(&mut self, last_revision: i64, visit: &mut EntryVisitor<'_>) -> Result<()> {
        let keys = &self.state.keys;
        let blame = |defect| Error::Corrupt { path: keys.database.path().to_owned(), defects: vec![defect] };
        for &(at, span) in keys.changes.iter().take_while(|(at, _)| at.revision.main <= last_revision) {
            visit(&Entry { at, stored_value: &keys.spool.read(span)?, blame: Some(&blame) })?;
        }
        Ok(())
    }

    fn update(&mut self, bucket: &[u8], entries: &mut EntryMap, _: &BTreeSet<i64>) {
        match bucket {
            buckets::LEASE => {
                let leases = self.state.leases.values();
                *entries = leases.map(|lease| (lease.id.to_be_bytes().to_vec(), lease.encode_to_vec())).collect();
            }
            buckets::ALARM => {
                *entries = self.state.alarms.stored().map(|alarm| (alarm.encode_to_vec(), Vec::new())).collect();
            }
            buckets::META => {
                let Some((index, term)) = self.position else { return };
                entries.insert(buckets::META_CONSISTENT_INDEX.to_vec(), index.to_be_bytes().to_vec());
                entries.entry(buckets::META_TERM.to_vec()).and_modify(|old| *old = term.to_be_bytes().to_vec());
            }
            _ => {}
        }
    }
}

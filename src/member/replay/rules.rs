//! Applies one request to the keys, the leases and the alarms.

use std::collections::{BTreeMap, BTreeSet};

use super::alarms::Alarms;
use super::auth::Auth;
use super::keys::{Keys, Wanted};
use super::log::Log;
use super::spool::Spool;
use super::{Step, Verdict};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::base::version::EtcdVersion;
use crate::snapshot::extend::read_bucket;
use crate::snapshot::raft::requests::{Body, Delete, Op, Put, Request, Txn};
use crate::snapshot::schema::{Lease, buckets};
use crate::snapshot::verify::VerifiedSnapshot;

/// Whether an entry has changed keys or leases, or else why it can't be applied.
type Outcome = std::result::Result<bool, &'static str>;

const CHANGES_AUTH: &str = "changes users, roles or authentication";
const UNCERTAIN: &str = "is a write that some etcd releases or members accept, and others reject";
const CRASHES: &str = "is a put that keeps a value or a lease that does not exist, which can crash etcd";
const MAYBE_STORED: &str = "may be in the database already, and then etcd 3.4 has rejected a write before it";

/// The cluster version. The etcd of a member is of this release line, or of the next one during an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Release {
    /// Also stands for an unknown version.
    V3_4,
    V3_5,
    V3_6,
    V3_7,
}

impl Release {
    pub(super) fn read(database: &VerifiedSnapshot) -> Result<Self> {
        let version = read_bucket(database, buckets::CLUSTER)?.remove(buckets::CLUSTER_VERSION).unwrap_or_default();
        Ok(Self::parse(&String::from_utf8_lossy(&version)))
    }

    fn parse(version: &str) -> Self {
        match EtcdVersion::parse(version).map_or(0, |version| version.minor) {
            ..=4 => Self::V3_4,
            5 => Self::V3_5,
            6 => Self::V3_6,
            7.. => Self::V3_7,
        }
    }
}

/// An operation that a request runs, after its comparisons have chosen the branches.
#[derive(Clone, Copy)]
enum Action<'r> {
    Read { revision: i64, is_nested: bool },
    Put(&'r Put),
    Delete(&'r Delete),
}

/// The data of a member between two entries.
pub(super) struct State<'a> {
    pub(super) keys: Keys<'a>,
    pub(super) leases: BTreeMap<i64, Lease>,
    pub(super) alarms: Alarms,
    /// Revision of the last compaction, or -1.
    pub(super) compacted: i64,
    /// True after a compaction, a checkpoint of a lease, or a change of an alarm.
    pub(super) has_other_changes: bool,
    pub(super) auth: Auth,
    pub(super) release: Release,
    member_id: u64,
    /// etcd 3.4 stores its index only with changes of keys and users. So its database can have leases and alarms of
    /// later entries. These are the leases that the applied puts have relied on, as long as this is possible.
    doubtful_leases: Option<BTreeSet<i64>>,
}

impl<'a> State<'a> {
    /// Reads the part of the database that the entries of `log` need.
    pub(super) fn load(
        database: &'a VerifiedSnapshot,
        release: Release,
        log: &Log,
        mut spool: Spool<'a>,
        progress: &dyn Progress,
    ) -> Step<Self> {
        let leases = read_bucket(database, buckets::LEASE)?.into_iter();
        let leases = leases.filter_map(|(id, value)| Lease::parse(&id, &value).ok());
        let leases: BTreeMap<_, _> = leases.map(|lease| (lease.id, lease)).collect();
        let has_leases = !leases.is_empty();
        let mut alarms = Alarms::new(&database.contents().alarms);
        // This brings back an alarm that a later entry has removed from the database of etcd 3.4.
        for entry in log.earlier_alarms.iter().filter(|_| release == Release::V3_4) {
            if let Ok(Request { body: Body::Alarm(alarm), .. }) = Request::parse(&spool.read(entry.data)?) {
                alarms.apply(alarm);
            }
        }
        let mut wanted = Wanted::default();
        for entry in &log.entries {
            // An entry that can't be parsed is refused when its turn comes.
            if let Ok(request) = Request::parse(&spool.read(entry.data)?) {
                wanted.add(&request.body, &mut spool)?;
            }
        }
        Ok(Self {
            keys: Keys::load(database, wanted, &|id| leases.contains_key(&id), spool, progress)?,
            leases,
            alarms,
            compacted: database.contents().meta.compact_revision().unwrap_or(-1),
            has_other_changes: false,
            auth: Auth::read(database)?,
            release,
            member_id: log.member_id,
            doubtful_leases: (release == Release::V3_4 && has_leases).then(BTreeSet::new),
        })
    }

    /// Applies a request, unless etcd rejects it. After a refusal, the state must not be used.
    pub(super) fn apply(&mut self, request: &Request) -> Step<Outcome> {
        let mut actions = Vec::new();
        match &request.body {
            Body::Put(put) => actions.push(Action::Put(put)),
            Body::Delete(delete) => actions.push(Action::Delete(delete)),
            Body::Txn(txn) => self.choose_actions(txn, false, &mut actions)?,
            _ => {}
        }
        let verdict = self.judge(request, &actions);
        if verdict == Verdict::Rejected {
            return Ok(Ok(false));
        }
        let compacted = self.compacted;
        let outcome = if actions.is_empty() { self.apply_other(&request.body)? } else { self.run(&actions)? };
        let is_write = self.keys.commit();
        let outcome = outcome.map(|changes_lease| changes_lease || is_write);
        let has_effect = outcome == Ok(true) || self.compacted != compacted;
        Ok(if verdict == Verdict::Unknown && has_effect { Err(UNCERTAIN) } else { outcome })
    }

    /// Evaluates the comparisons. Those of nested transactions also see the keys before the first change.
    fn choose_actions<'r>(&self, txn: &'r Txn, is_nested: bool, actions: &mut Vec<Action<'r>>) -> Result<()> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && self.keys.satisfy(compare)?;
        }
        for op in txn.branch(succeeded) {
            match op {
                Op::Range(range) => actions.push(Action::Read { revision: range.revision, is_nested }),
                Op::Put(put) => actions.push(Action::Put(put)),
                Op::Delete(delete) => actions.push(Action::Delete(delete)),
                Op::Txn(nested) => self.choose_actions(nested, true, actions)?,
            }
        }
        Ok(())
    }

    fn judge(&self, request: &Request, actions: &[Action<'_>]) -> Verdict {
        let check = |with_reads| {
            // Before 3.6, a member checks no permissions from a new alarm until its next start.
            let may_skip_auth = self.release < Release::V3_6 && self.alarms.blocks_writes();
            let auth = self.auth.check(request, &self.keys, self.release, with_reads).unless_skipped(may_skip_auth);
            let is_valid = actions.iter().all(|action| self.is_valid(*action, with_reads));
            Verdict::all([auth, self.alarms.check(&request.body, self.release), Verdict::accept_if(is_valid)])
        };
        // Before 3.7, only the member that answers the client checks the reads of a transaction. If they fail there,
        // the other members have applied a write that the client saw rejected.
        let has_answered = request.header.id >> 48 == self.member_id & 0xFFFF;
        match check(true) {
            Verdict::Rejected if self.release < Release::V3_7 && !has_answered => check(false).max(Verdict::Unknown),
            verdict => verdict,
        }
    }

    fn is_valid(&self, action: Action<'_>, with_reads: bool) -> bool {
        match action {
            Action::Read { revision, is_nested } => {
                revision == 0 || (self.compacted..=self.keys.revision).contains(&revision) || !(with_reads || is_nested)
            }
            Action::Put(put) => {
                (put.lease == 0 || self.leases.contains_key(&put.lease))
                    && (!(put.ignore_value || put.ignore_lease) || self.keys.get(&put.key).is_some())
            }
            Action::Delete(_) => true,
        }
    }

    fn run(&mut self, actions: &[Action<'_>]) -> Step<Outcome> {
        for action in actions {
            match *action {
                Action::Read { .. } => {}
                Action::Delete(delete) => self.keys.delete_range(&delete.key, &delete.end)?,
                Action::Put(put) => {
                    let old = self.keys.get(&put.key);
                    let lease = old.filter(|_| put.ignore_lease).map_or(put.lease, |old| old.lease);
                    let is_missing = old.is_none() && (put.ignore_value || put.ignore_lease);
                    if is_missing || (lease != 0 && !self.leases.contains_key(&lease)) {
                        return Ok(Err(CRASHES));
                    }
                    let kept = old.filter(|_| put.ignore_value).map(|old| self.keys.value(old)).transpose()?;
                    self.keys.put(&put.key, kept.as_ref().unwrap_or(&put.value), lease)?;
                    self.note_lease(put.lease, actions.len());
                }
            }
        }
        Ok(Ok(false))
    }

    /// Notes the lease of an applied put. A single put without a lease can't have failed, so it ends the doubt.
    fn note_lease(&mut self, lease: i64, action_count: usize) {
        match &mut self.doubtful_leases {
            Some(leases) if lease != 0 => drop(leases.insert(lease)),
            doubt if action_count == 1 => *doubt = None,
            _ => {}
        }
    }

    /// Applies a request without operations on keys.
    fn apply_other(&mut self, body: &Body) -> Step<Outcome> {
        match *body {
            Body::Grant(lease) if lease.id == 0 || lease.is_ttl_too_long() => {}
            Body::Grant(Lease { id, .. }) if self.leases.contains_key(&id) => {
                let is_doubtful = self.doubtful_leases.as_ref().is_some_and(|leases| leases.contains(&id));
                return Ok(if is_doubtful { Err(MAYBE_STORED) } else { Ok(false) });
            }
            Body::Grant(lease) => {
                // etcd raises a short time to live to its minimum, also when it reads the lease at its start.
                self.leases.insert(lease.id, Lease { ttl: lease.ttl.max(1), ..lease });
                return Ok(Ok(true));
            }
            Body::Revoke(id) if self.leases.remove(&id).is_some() => {
                self.keys.delete_lease(id)?;
                return Ok(Ok(true));
            }
            // Older releases store a checkpoint only with an experimental flag.
            Body::Checkpoints(ref checkpoints) if self.release >= Release::V3_6 => {
                for checkpoint in checkpoints {
                    self.leases.entry(checkpoint.id).and_modify(|lease| lease.remaining_ttl = checkpoint.remaining_ttl);
                }
                self.has_other_changes = true;
            }
            Body::Compaction(revision) if (self.compacted + 1..=self.keys.revision).contains(&revision) => {
                (self.compacted, self.has_other_changes) = (revision, true);
            }
            Body::Alarm(alarm) => {
                if self.release == Release::V3_4 && self.alarms.ends_unknown(alarm) && !self.keys.changes.is_empty() {
                    return Ok(Err(MAYBE_STORED));
                }
                self.has_other_changes |= self.alarms.apply(alarm);
            }
            Body::Auth(action, ref target) if self.auth.may_change(action, target) => return Ok(Err(CHANGES_AUTH)),
            Body::ClusterVersion(ref version) => self.release = Release::parse(version),
            _ => {}
        }
        Ok(Ok(false))
    }
}

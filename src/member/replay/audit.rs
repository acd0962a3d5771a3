//! Compares a database with the entries of the WAL that it has applied, to find writes that its disk has lost.
//!
//! These entries can't be applied again, because the data before them is unknown. So they are read backwards. A key is
//! *open* until a request is found that may have given it the state that it has in the database. While it is open, it
//! must have had this state already, so a request that certainly changes it proves a loss. The same holds for leases,
//! and for the last revision.
//!
//! A request is not certain if an alarm may have been active, or if users and roles have changed after it.

use std::collections::BTreeSet;

use super::entries::LogEntry;
use super::keys::{Keys, Wanted};
use super::log::Log;
use super::ranges::key_range;
use super::rules::{Release, State};
use super::spool::Spool;
use super::{Link, Refusal, Step, Verdict};
use crate::base::error::{Result, read_error};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::raft::requests::{Alarm, AuthAction, Body, Delete, Op, Put, Request, Txn};
use crate::snapshot::schema::{KeyValue, Lease, RevisionKey, open_key_space};
use crate::snapshot::verify::VerifiedSnapshot;

/// Returns [`Refusal::Loss`] if the database of `state` contradicts `log`. No entry must have been applied to `state`.
pub(super) fn check(state: &State<'_>, log: &Log, progress: &dyn Progress) -> Step<Link> {
    let (database, spool) = (state.keys.database, &state.keys.spool);
    let gap = database.contents().last_gap();
    if let Some(revision) = gap.filter(|_| log.began_empty) {
        return Err(missing_revision(revision));
    }
    let knows_leases = state.release > Release::V3_4 || log.is_whole;
    let mut open = Open::default();
    // The alarms that may be active at the first entry.
    let mut alarms: BTreeSet<_> = state.alarms.stored().map(|alarm| (alarm.alarm_type, alarm.member_id)).collect();
    // The database of etcd 3.4 can have the changes of later entries, except those of keys.
    let ahead = if state.release == Release::V3_4 { &log.entries[..] } else { &[] };
    for entry in log.earlier_alarms.iter().chain(ahead) {
        match read(spool, entry)?.map(|request| request.body) {
            Some(Body::Auth(action, _)) if changes_access(action, database) => return Ok(Link::Unknown),
            Some(Body::Alarm(alarm)) if alarm.action == Alarm::DEACTIVATE => {
                alarms.insert((alarm.kind, alarm.member_id));
            }
            Some(Body::Grant(Lease { id, .. }) | Body::Revoke(id)) => _ = open.settled_leases.insert(id),
            _ => {}
        }
    }
    let Some((entries, keys, granted)) = load(state, &log.earlier, progress)? else { return Ok(Link::Unknown) };
    if log.began_empty && entries.first().is_some_and(|entry| entry.index == 1) {
        alarms.clear();
    }
    let old_leases = state.leases.keys().filter(|id| !granted.contains(id) && !open.settled_leases.contains(id));
    let mut leases: BTreeSet<_> = old_leases.copied().filter(|_| knows_leases).collect();
    let (mut accepted, mut has_put) = (Vec::new(), false);
    for entry in entries {
        let Some(request) = read(spool, entry)? else { continue };
        match request.body {
            Body::Alarm(Alarm { action: Alarm::ACTIVATE, kind, member_id }) => _ = alarms.insert((kind, member_id)),
            Body::Alarm(Alarm { action: Alarm::DEACTIVATE, kind, member_id }) => {
                alarms.remove(&(kind, member_id));
            }
            Body::Revoke(id) if !alarms.is_empty() => _ = leases.remove(&id),
            _ => {}
        }
        accepted.push((entry, alarms.is_empty() && is_accepted(&request, state, &keys, &mut leases)));
        for_each_op(&request.body, &mut |op| {
            if let Change::Put(put) = op {
                has_put = true;
                open.absent.extend(keys.get(&put.key).is_none().then(|| put.key.clone()));
            }
            Ok(())
        })?;
    }
    open.live = keys.names().map(Vec::as_slice).collect();
    open.last = LastChange::read(database)?;
    let mut puts = 0;
    for (done, &(entry, is_accepted)) in (0..).zip(accepted.iter().rev()) {
        progress.report_progress(ProgressStage::Check, done, Some(accepted.len() as u64))?;
        let Some(Request { body, .. }) = read(spool, entry)? else { continue };
        open.settle(&body, &keys)?;
        let is_put = is_accepted && always_puts(&body);
        puts += i64::from(is_put);
        let lease = open.settle_lease(&body, state) && knows_leases;
        if is_accepted && (lease || open.is_changed(&body, &keys)?) || is_put && open.last.is_some() {
            return Err(Refusal::Loss(format!("it does not have the result of entry {} of its WAL", entry.index)));
        }
    }
    // Each put has made a revision, and all of these come after any restore.
    let revisions = keys.revision - gap.unwrap_or(1);
    if puts > revisions {
        let too_few = || Refusal::Loss(format!("it has {revisions} revisions, but its WAL has {puts} puts for them"));
        return Err(gap.map_or_else(too_few, missing_revision));
    }
    // The compared entries have made the last `puts` revisions at least, so they must explain each of them.
    let of_later_entries = state.keys.names().filter(|key| keys.get(key).is_none()).map(|key| state.keys.get(key));
    let unexplained = open.live.iter().map(|key| keys.get(key)).chain(of_later_entries).flatten();
    if let Some(made) =
        unexplained.map(|version| version.mod_revision).max().filter(|made| *made > keys.revision - puts)
    {
        return Err(Refusal::Loss(format!(
            "no entry of its WAL that it has applied can have made its revision {made}"
        )));
    }
    let link = match open.last {
        None if entries.iter().any(|entry| entry.is_write) => Link::Found,
        Some(_) if has_put => Link::Missing,
        _ => Link::Unknown,
    };
    // An old page with the position in the log can lead to the newest keys. Their writes would be applied twice.
    if let Some(last) = open.last.filter(|_| open.live.len() < keys.names().count()) {
        for entry in &log.entries {
            if read(spool, entry)?.is_some_and(|request| last.value.is_some() && last.may_come_from(&request.body)) {
                let index = entry.index;
                return Err(Refusal::Loss(format!("its position in the WAL is before entry {index}, which it has")));
            }
        }
    }
    Ok(link)
}

fn missing_revision(revision: i64) -> Refusal {
    Refusal::Loss(format!("revision {revision} is missing, and no compaction has removed it"))
}

fn read(spool: &Spool<'_>, entry: &LogEntry) -> Result<Option<Request>> {
    Ok(Request::parse(&spool.read(entry.data)?).ok())
}

/// Returns whether the permissions before a request can differ from those of the database.
fn changes_access(action: AuthAction, database: &VerifiedSnapshot) -> bool {
    database.contents().auth_enabled || action == AuthAction::Disable
}

/// The entries that are compared, the keys that they refer to, and the leases that they grant.
type Loaded<'l, 'a> = (&'l [LogEntry], Keys<'a>, BTreeSet<i64>);

/// Returns `None` if there is nothing to compare.
fn load<'l, 'a>(state: &State<'a>, earlier: &'l [LogEntry], progress: &dyn Progress) -> Step<Option<Loaded<'l, 'a>>> {
    let (mut spool, mut wanted, mut granted) = (state.keys.spool.clone(), Wanted::default(), BTreeSet::new());
    let mut first = earlier.len();
    for entry in earlier.iter().rev() {
        match read(&spool, entry)?.map(|request| request.body) {
            None => break,
            Some(Body::Auth(action, _)) if changes_access(action, state.keys.database) => break,
            Some(Body::Grant(lease)) => _ = granted.insert(lease.id),
            Some(body) => wanted.add(&body, &mut spool)?,
        }
        first -= 1;
    }
    let Some(entries) = earlier.get(first..).filter(|entries| !entries.is_empty()) else { return Ok(None) };
    Ok(Some((entries, Keys::load(state.keys.database, wanted, &|_| true, spool, progress)?, granted)))
}

/// Returns whether etcd has accepted a request, whatever keys it had. `leases` are those that certainly exist.
fn is_accepted(request: &Request, state: &State<'_>, keys: &Keys<'_>, leases: &mut BTreeSet<i64>) -> bool {
    // The permission for a lease depends on its keys.
    let may_use_leases = !state.auth.limits(request);
    let is_valid = |put: &Put| {
        !put.ignore_value && !put.ignore_lease && (put.lease == 0 || may_use_leases && leases.contains(&put.lease))
    };
    let is_permitted = state.auth.check(request, keys, state.release, true) == Verdict::Accepted;
    match &request.body {
        Body::Put(put) => is_permitted && is_valid(put),
        Body::Delete(_) => is_permitted,
        Body::Txn(txn) => {
            is_permitted
                && txn.ops().all(|op| match op {
                    Op::Range(range) => range.revision == 0,
                    Op::Put(put) => is_valid(put),
                    Op::Delete(_) => true,
                    Op::Txn(_) => false,
                })
        }
        Body::Grant(lease) if lease.id != 0 && !lease.is_ttl_too_long() => {
            leases.insert(lease.id);
            true
        }
        Body::Revoke(id) => leases.remove(id) && may_use_leases && is_permitted,
        _ => false,
    }
}

/// Returns whether a request makes a revision if it is accepted.
fn always_puts(body: &Body) -> bool {
    match body {
        Body::Txn(txn) => txn.compares.is_empty() && txn.branch(true).any(|op| matches!(op, Op::Put(_))),
        _ => matches!(body, Body::Put(_)),
    }
}

#[derive(Clone, Copy)]
enum Change<'r> {
    Put(&'r Put),
    Delete(&'r Delete),
}

/// Calls `visit` for each put and deletion in any branch of a request.
fn for_each_op(body: &Body, visit: &mut dyn FnMut(Change<'_>) -> Result<()>) -> Result<()> {
    fn in_txn(txn: &Txn, visit: &mut dyn FnMut(Change<'_>) -> Result<()>) -> Result<()> {
        txn.ops().try_for_each(|op| match op {
            Op::Range(_) => Ok(()),
            Op::Put(put) => visit(Change::Put(put)),
            Op::Delete(delete) => visit(Change::Delete(delete)),
            Op::Txn(nested) => in_txn(nested, visit),
        })
    }
    match body {
        Body::Put(put) => visit(Change::Put(put)),
        Body::Delete(delete) => visit(Change::Delete(delete)),
        Body::Txn(txn) => in_txn(txn, visit),
        _ => Ok(()),
    }
}

/// The last entry of bucket `key`.
struct LastChange {
    key: Vec<u8>,
    /// `None` for a deletion.
    value: Option<Vec<u8>>,
}

impl LastChange {
    /// Returns `None` if a compaction has removed the last revision.
    fn read(snapshot: &VerifiedSnapshot) -> Result<Option<Self>> {
        let (database, revision) = (snapshot.database(), snapshot.contents().current_revision());
        let last = open_key_space(database).and_then(|found| database.last_entry(&found.key_bucket));
        Ok(last.map_err(|error| read_error(error, snapshot.path()))?.and_then(|(at, stored)| {
            let at = RevisionKey::parse(&at).ok().filter(|at| at.revision.main == revision)?;
            let kv = KeyValue::parse_message(&stored).ok()?;
            Some(Self { key: kv.key.to_vec(), value: (!at.tombstone).then(|| kv.value.to_vec()) })
        }))
    }

    fn may_come_from(&self, body: &Body) -> bool {
        let mut is_found = self.value.is_none() && matches!(body, Body::Revoke(_));
        let _ = for_each_op(body, &mut |op| {
            is_found |= match (op, &self.value) {
                (Change::Put(put), Some(value)) => put.key == self.key && (put.ignore_value || put.value == *value),
                (Change::Delete(delete), None) => key_range(&delete.key, &delete.end).contains(&self.key),
                _ => false,
            };
            Ok(())
        });
        is_found
    }
}

/// The parts of the database that none of the later requests explains.
#[derive(Default)]
struct Open<'k> {
    live: BTreeSet<&'k [u8]>,
    /// Keys that a request puts, and that the database does not have.
    absent: BTreeSet<Vec<u8>>,
    last: Option<LastChange>,
    /// The leases that a later request revokes.
    revoked: BTreeSet<i64>,
    /// The leases that are not open.
    settled_leases: BTreeSet<i64>,
}

impl Open<'_> {
    /// Removes the keys that may have their state from a request.
    fn settle(&mut self, body: &Body, keys: &Keys<'_>) -> Result<()> {
        self.last.take_if(|last| last.may_come_from(body));
        for_each_op(body, &mut |op| {
            match op {
                Change::Put(put) => match keys.get(&put.key) {
                    Some(version)
                        if self.live.contains(&put.key[..])
                            && (put.ignore_lease || put.lease == version.lease)
                            && (put.ignore_value || put.value == keys.value(version)?) =>
                    {
                        self.live.remove(&put.key[..]);
                    }
                    None if self.revoked.contains(&put.lease) => _ = self.absent.remove(&put.key),
                    _ => {}
                },
                Change::Delete(delete) => {
                    let range = key_range(&delete.key, &delete.end);
                    let inside = self.absent.range(range.start().to_vec()..).take_while(|key| range.contains(key));
                    for key in inside.cloned().collect::<Vec<_>>() {
                        self.absent.remove(&key);
                    }
                }
            }
            Ok(())
        })
    }

    /// Notes a grant or a revocation. Returns whether it would change an open lease.
    fn settle_lease(&mut self, body: &Body, state: &State<'_>) -> bool {
        let (id, exists) = match *body {
            Body::Grant(lease) => (lease.id, true),
            Body::Revoke(id) => (id, false),
            _ => return false,
        };
        self.revoked.extend((!exists && id != 0).then_some(id));
        if state.leases.contains_key(&id) == exists {
            self.settled_leases.insert(id);
        }
        !self.settled_leases.contains(&id)
    }

    /// Returns whether an accepted request changes an open key.
    fn is_changed(&self, body: &Body, keys: &Keys<'_>) -> Result<bool> {
        let is_open = |key: &[u8]| self.live.contains(key) || self.absent.contains(key);
        let deletes = |delete: &Delete| {
            let range = key_range(&delete.key, &delete.end);
            self.live.range(range.start()..).next().is_some_and(|key| range.contains(key))
        };
        let txn = match body {
            Body::Put(put) => return Ok(is_open(&put.key)),
            Body::Delete(delete) => return Ok(deletes(delete)),
            Body::Revoke(id) => return Ok(keys.of_lease(*id).any(|key| self.live.contains(&key[..]))),
            Body::Txn(txn) => txn,
            _ => return Ok(false),
        };
        let mut succeeded = true;
        for compare in &txn.compares {
            // A key that is absent now may have existed then, with a lease from before these entries.
            let is_known = self.live.contains(&compare.key[..]) || is_open(&compare.key) && self.revoked.is_empty();
            if !compare.end.is_empty() || !is_known {
                return Ok(false);
            }
            succeeded = succeeded && keys.satisfy(compare)?;
        }
        Ok(txn.branch(succeeded).any(|op| match op {
            Op::Put(put) => is_open(&put.key),
            Op::Delete(delete) => deletes(delete),
            Op::Range(_) | Op::Txn(_) => false,
        }))
    }
}

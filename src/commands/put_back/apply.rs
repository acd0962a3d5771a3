//! Writes the planned changes of a put-back into the cluster.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{PlannedChange, PlannedChangeKind, PutBackPlan};
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::base::size::format_size;
use crate::base::timing::timed;
use crate::client::{
    ClusterWriter, ConditionalWrite, FailureKind, MAX_TXN_OPS, RequestFailure, RequestResult, TransactionOutcome,
    WriteAction,
};

/// Maximum size of the keys and values in a transaction, in bytes. A transaction with a single key can be larger.
/// etcd's default limit for a request is 1.5 MiB (`--max-request-bytes`).
const MAX_BYTES: u64 = 1 << 20;
/// Maximum number of keys whose values are read from the snapshot at once. Reading many values at once is faster,
/// because the values of an archive are spread over its blocks.
const MAX_READ_KEYS: usize = 1 << 16;
/// Maximum size of the values that are read from the snapshot at once, in bytes. A single value can be larger.
const MAX_READ_BYTES: u64 = 32 << 20;
/// Number of times that a transaction contains each key: in its condition, in its write operation and in its read
/// operation.
const KEY_COPIES: u64 = 3;
/// Error message of etcd for a put with a lease that does not exist. The whole transaction is rejected.
const LEASE_NOT_FOUND: &str = "requested lease not found";
/// Error message of etcd for a grant with the id of a living lease.
const LEASE_EXISTS: &str = "lease already exists";
/// Error messages for a request that is too large. The first message is from etcd. The second message is from grpc-go,
/// for requests that exceed `--max-request-bytes` by more than 512 KiB.
const TOO_LARGE: [&str; 2] = ["request is too large", "received message larger than max"];
/// Error message of etcd for a transaction that exceeds `--max-txn-ops`.
const TOO_MANY_OPERATIONS: &str = "too many operations in txn request";
/// Error message of etcd for a write that exceeds `--quota-backend-bytes`, and for all writes after it.
const DATABASE_FULL: &str = "database space exceeded";
/// Number of denied transactions in a row after which the put-back stops, because the user probably has no write
/// permission at all. It must be larger than 8: a denied transaction is halved repeatedly to find the denied key, which
/// takes eight requests for a full transaction.
const MAX_CONSECUTIVE_DENIALS: u32 = 16;
/// Maximum number of bytes of a key that an error message shows.
const MAX_SHOWN_KEY_BYTES: usize = 100;

/// A key that another client changed after the plan was made, or holds with a lease. The put-back did not write it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyConflict {
    /// Name of the key.
    pub key: Vec<u8>,
    /// Planned action for the key.
    pub action: PlannedChangeKind,
    /// `mod_revision` of the key when the plan was made, 0 if the key did not exist.
    pub planned: i64,
    /// `mod_revision` of the key when the put-back tried to write it, 0 if the key did not exist.
    pub found: i64,
}

/// Write requests that an endpoint did not answer. The endpoint may still execute them.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct UnansweredWrites {
    /// Endpoint to which the requests were sent.
    pub endpoint: String,
    /// Number of keys that the requests would create if the keys don't exist when the requests are executed.
    pub creates: u64,
}

/// Result of writing keys of a snapshot back into a cluster (put-back).
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
pub struct PutBackReport {
    /// Number of keys that were created.
    pub created: u64,
    /// Number of keys whose value was replaced.
    pub updated: u64,
    /// Number of keys that were deleted.
    pub deleted: u64,
    /// Number of planned changes that were already made when the put-back tried to make them. They were made by another
    /// client, or by an earlier transaction of this put-back that got no answer.
    pub already_correct: u64,
    /// Number of updated keys whose lease no longer exists. These keys have no lease now.
    pub lost_lease: u64,
    /// Number of transactions that wrote at least one key.
    pub transactions: u64,
    /// Keys that another client changed. The put-back did not write them.
    #[serde(skip)]
    pub conflicts: Vec<KeyConflict>,
    /// Endpoints that did not answer a request and may still execute the request. If a client deletes one of the
    /// created keys before that, the late request creates the key again.
    pub unanswered: Vec<UnansweredWrites>,
}

impl PutBackReport {
    /// Returns the number of planned changes that are done. Some of them may have been made by another client.
    pub fn completed(&self) -> u64 {
        self.created + self.updated + self.deleted + self.already_correct
    }

    /// `written_lease` is the lease that the key has after the change, or 0.
    fn count_write(&mut self, planned: &PlannedChange, written_lease: i64) {
        match planned.action {
            PlannedChangeKind::Create => self.created += 1,
            PlannedChangeKind::Update => self.updated += 1,
            PlannedChangeKind::Delete => self.deleted += 1,
        }
        self.lost_lease += u64::from(planned.action == PlannedChangeKind::Update && written_lease != planned.lease);
    }
}

/// A check of the cluster before each transaction, for data whose keys depend on other keys.
pub trait WriteGuard {
    /// Returns an error if `changes` must not be written now. The error stops the put-back.
    fn check(&mut self, changes: &[&PlannedChange], cluster: &mut ClusterWriter) -> impl Future<Output = Result<()>>;
}

/// Values that were read from the snapshot, by key.
type ValuesByKey = HashMap<Vec<u8>, Vec<u8>>;

/// Changes that are written in one transaction.
type ChangeBatch<'a> = Vec<&'a PlannedChange>;

/// The number of planned changes that etcd rejected for the same reason, and the first of these changes.
#[derive(Default)]
struct Rejections<'a> {
    /// The first rejected change, and the error for this change.
    first: Option<(&'a PlannedChange, RequestFailure)>,
    count: u64,
}

impl<'a> Rejections<'a> {
    fn add(&mut self, change: &'a PlannedChange, failure: RequestFailure) {
        self.count += 1;
        self.first.get_or_insert((change, failure));
    }

    /// Returns one error for all rejected changes, or `None` if no change was rejected. The message names the first
    /// rejected key, and the number of other rejected keys. `describe_first_change` returns the text after this key.
    fn to_failure(&self, describe_first_change: impl Fn(&PlannedChange) -> String) -> Option<RequestFailure> {
        let (change, failure) = self.first.as_ref()?;
        let key = change.key.get(..MAX_SHOWN_KEY_BYTES).unwrap_or(&change.key).escape_ascii();
        let more_keys = if self.count > 1 { format!(" and {} more keys", self.count - 1) } else { String::new() };
        let message = format!("{}: key b\"{key}\"{}{more_keys}", failure.message, describe_first_change(change));
        Some(RequestFailure { message, ..failure.clone() })
    }
}

/// A running put-back, which writes the planned changes to the cluster.
struct PutBackRun<'a, G> {
    plan: &'a PutBackPlan,
    writer: ClusterWriter,
    guard: G,
    report: &'a Mutex<PutBackReport>,
    /// Size of the keys and values that were processed, in bytes.
    bytes: u64,
    /// Maximum number of keys in a transaction. The number is reduced when a server reports a lower limit.
    max_keys: usize,
    /// The [`PutBackPlan::grants`] that are still to be made.
    grants: HashMap<i64, i64>,
    /// Leases that do not exist any more, as etcd has reported. Values that had no lease are written without them.
    missing_leases: HashSet<i64>,
    /// Changes whose request is too large for the server.
    too_large: Rejections<'a>,
    /// Changes that the user has no permission to make.
    denied: Rejections<'a>,
    /// Leases that the user has no permission to use. No more puts with these leases are sent.
    denied_leases: HashSet<i64>,
    consecutive_denials: u32,
}

impl PutBackPlan {
    /// Writes the planned changes.
    ///
    /// Keys that another client changed, that are too large for the server, or that the user has no permission to write
    /// are skipped. But after too many denied transactions in a row, the put-back stops. If an endpoint stops
    /// answering, another endpoint of the cluster is used.
    ///
    /// Each transaction waits for the one before it. etcd may reorder concurrent requests, and the order of a plan
    /// matters: Kubernetes deletes an object whose owner is still missing.
    ///
    /// `report` is updated after each transaction, so its numbers are correct even if the put-back fails or is
    /// cancelled.
    ///
    /// # Errors
    /// [`Error::PutBackStopped`] with the progress so far, if etcd rejected a change or did not answer, or if the
    /// snapshot could not be read. [`Error::InvalidArgument`] if the endpoint now belongs to another cluster.
    pub async fn apply(
        &self,
        guard: impl WriteGuard,
        report: &Mutex<PutBackReport>,
        progress: &dyn Progress,
    ) -> Result<()> {
        let writer = ClusterWriter::open(&self.access, &self.start).await?;
        self.check_cluster(writer.endpoint(), writer.cluster_id())?;
        let mut run = PutBackRun {
            plan: self,
            writer,
            guard,
            report,
            bytes: 0,
            max_keys: MAX_TXN_OPS,
            grants: self.grants.clone(),
            missing_leases: HashSet::new(),
            too_large: Rejections::default(),
            denied: Rejections::default(),
            denied_leases: HashSet::new(),
            consecutive_denials: 0,
        };
        timed!("writing the changes", Box::pin(run.write_all(progress)).await).map_err(|error| match error {
            Error::Interrupted => Error::Interrupted,
            cause => {
                let report = run.lock_report();
                let (done, planned) = (report.completed(), self.changes.len() as u64);
                let conflicts = report.conflicts.iter().map(|conflict| conflict.key.clone()).collect();
                Error::PutBackStopped { done, planned, conflicts, cause: Box::new(cause) }
            }
        })
    }
}

impl<'a, G: WriteGuard> PutBackRun<'a, G> {
    async fn write_all(&mut self, progress: &dyn Progress) -> Result<()> {
        let mut unread = self.plan.changes.as_slice();
        while let Some(mut unwritten) = take_batch(&mut unread, MAX_READ_KEYS, MAX_READ_BYTES, 1) {
            let values = self.read_values(unwritten, progress)?;
            while let Some(batch) = take_batch(&mut unwritten, self.max_keys, MAX_BYTES, KEY_COPIES) {
                self.grant_leases(batch).await?;
                self.write_batch(batch, &values, progress).await?;
                self.bytes += batch.iter().filter(|one| one.is_put()).map(|one| request_size(one, 1)).sum::<u64>();
            }
        }
        match self.rejection() {
            Some(failure) => Err(failure.into_error(self.writer.endpoint())),
            None => self.report_progress(progress),
        }
    }

    /// Grants the leases of a batch only now, because short ones could end while the earlier batches are written.
    async fn grant_leases(&mut self, batch: &[PlannedChange]) -> Result<()> {
        for lease in batch.iter().map(|change| change.lease) {
            if let Some(ttl) = self.grants.remove(&lease)
                && let Err(failure) = self.writer.grant(lease, ttl).await
                && !failure.message.contains(LEASE_EXISTS)
            {
                return Err(failure.into_error(self.writer.endpoint()));
            }
        }
        Ok(())
    }

    /// Returns one error for all rejected changes, or `None` if etcd rejected no change. For each reason, the message
    /// names the first rejected key, and the number of other rejected keys.
    fn rejection(&self) -> Option<RequestFailure> {
        let denied = self.denied.to_failure(|change| match change.lease {
            0 => String::new(),
            lease => format!(" with lease {lease:x} (the user needs write permission for all keys of this lease)"),
        });
        let too_large = self.too_large.to_failure(|change| format!(" with a value of {}", format_size(change.size)));
        let too_large = too_large.map(|failure| {
            let message = format!("{}; restart the servers with a higher --max-request-bytes", failure.message);
            RequestFailure { message, ..failure }
        });
        match (denied, too_large) {
            (Some(denied), Some(too_large)) => {
                let message = format!("{}; {}", denied.message, too_large.message);
                Some(RequestFailure { message, ..denied })
            }
            (denied, too_large) => denied.or(too_large),
        }
    }

    fn lock_report(&self) -> MutexGuard<'_, PutBackReport> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report_progress(&self, progress: &dyn Progress) -> Result<()> {
        progress.report_progress(ProgressStage::Write, self.bytes, Some(self.plan.counts.bytes))
    }

    /// Writes a batch of changes. If etcd rejects the batch, its halves are written separately, until every rejected
    /// change is found.
    async fn write_batch(
        &mut self,
        changes: &'a [PlannedChange],
        values: &ValuesByKey,
        progress: &dyn Progress,
    ) -> Result<()> {
        let mut batches: Vec<ChangeBatch<'a>> = vec![changes.iter().collect()];
        while let Some(mut batch) = batches.pop() {
            self.report_progress(progress)?;
            let planned_len = batch.len();
            batch.retain(|change| !self.denied_leases.contains(&self.lease_for(change)));
            self.denied.count += (planned_len - batch.len()) as u64;
            if batch.is_empty() {
                continue;
            }
            self.guard.check(&batch, &mut self.writer).await?;
            match self.try_write(&batch, values).await {
                Ok(retries) => batches.push(retries),
                Err(failure) => batches.extend(self.split_rejected(batch, failure)?),
            }
        }
        Ok(())
    }

    /// Returns the batches to write after etcd rejected `batch`, the next one last. A batch of several changes is split
    /// in two. A single change is retried if only its lease is missing. If it is denied or too large, it is recorded as
    /// rejected. Returns an error for any other failure, and after too many denials in a row.
    ///
    /// A put with a lease requires the permission to write all keys of the lease (`checkLeasePuts` in etcd's
    /// `server/etcdserver/apply_auth.go`). So the keys of a lease are allowed or denied together.
    fn split_rejected(&mut self, mut batch: ChangeBatch<'a>, failure: RequestFailure) -> Result<Vec<ChangeBatch<'a>>> {
        if failure.message.contains(DATABASE_FULL) {
            let message = format!(
                "{}: the database has reached its --quota-backend-bytes, and etcd rejects the puts of all clients \
                 until the alarm NOSPACE is cleared; 'dcos-etcdctl diagnostic', with the same cluster flags, prints \
                 the commands that free space and clear it",
                failure.message
            );
            return Err(RequestFailure { message, ..failure }.into_error(self.writer.endpoint()));
        }
        let is_denied = failure.kind == FailureKind::PermissionDenied;
        let is_too_large = TOO_LARGE.iter().any(|text| failure.message.contains(text));
        let is_lease_missing = failure.message.contains(LEASE_NOT_FOUND);
        let has_too_many_keys = failure.message.contains(TOO_MANY_OPERATIONS);
        self.consecutive_denials += u32::from(is_denied);
        let mut parts = Vec::new();
        if let &[change] = batch.as_slice() {
            let lease = self.lease_for(change);
            if is_denied {
                self.denied.add(change, failure.clone());
                self.denied_leases.extend(Some(lease).filter(|lease| *lease != 0));
            } else if is_too_large {
                self.too_large.add(change, failure);
                return Ok(parts);
            } else if is_lease_missing
                && (change.action == PlannedChangeKind::Create || self.plan.old_leases.contains(&lease))
            {
                // The lease has ended since the plan, and would have deleted the key.
                self.lock_report().already_correct += 1;
                return Ok(parts);
            } else if is_lease_missing && self.missing_leases.insert(lease) {
                // The lease is missing in the cluster, so the next attempt writes the key without a lease.
                return Ok(vec![batch]);
            } else {
                return Err(failure.into_error(self.writer.endpoint()));
            }
        } else if is_denied || is_too_large || is_lease_missing || has_too_many_keys {
            let first_half_len = batch.len().div_ceil(2);
            if has_too_many_keys {
                self.max_keys = self.max_keys.min(first_half_len);
            }
            parts.push(batch.split_off(first_half_len));
            parts.push(batch);
        } else {
            return Err(failure.into_error(self.writer.endpoint()));
        }
        if self.consecutive_denials < MAX_CONSECUTIVE_DENIALS {
            return Ok(parts);
        }
        Err(self.rejection().unwrap_or(failure).into_error(self.writer.endpoint()))
    }

    /// Returns the lease id in the write request for a change. Returns 0 for a deletion, and for an existing key whose
    /// lease does not exist any more.
    fn lease_for(&self, change: &PlannedChange) -> i64 {
        match change.action {
            PlannedChangeKind::Update if self.missing_leases.contains(&change.lease) => 0,
            PlannedChangeKind::Delete => 0,
            _ => change.lease,
        }
    }

    /// Writes changes in one transaction. If another client changed some of the keys, etcd writes none of the changes.
    /// Then the changes of all other keys are returned, and the caller must write them in a new transaction.
    async fn try_write(&mut self, batch: &[&'a PlannedChange], values: &ValuesByKey) -> RequestResult<ChangeBatch<'a>> {
        let writes = batch.iter().map(|one| ConditionalWrite {
            key: one.key.clone(),
            mod_revision: one.mod_revision,
            write: match one.action {
                PlannedChangeKind::Delete => WriteAction::Delete,
                PlannedChangeKind::Create | PlannedChangeKind::Update => {
                    let value = values.get(&one.key).cloned().unwrap_or_default();
                    WriteAction::Put { value, lease: self.lease_for(one) }
                }
            },
        });
        let writes: Vec<ConditionalWrite> = writes.collect();
        let outcome = self.writer.commit(&writes).await;
        let Ok(TransactionOutcome::ConditionFailed(found)) = outcome else {
            // A request that got no answer is sent again, but etcd may still execute the first copy later. If all keys
            // of the request are new, and another client deletes them, the late copy creates them again. So this case
            // is reported. If one of the keys existed before, its `mod_revision` has changed, and the condition of the
            // late copy fails.
            if outcome.is_err() || writes.iter().all(|one| one.mod_revision == 0) {
                self.note_unanswered(&writes);
            }
            outcome?;
            self.consecutive_denials = 0;
            let mut report = self.lock_report();
            for change in batch {
                report.count_write(change, self.lease_for(change));
            }
            report.transactions += 1;
            return Ok(Vec::new());
        };
        self.consecutive_denials = 0;
        let already_correct = self.lock_report().already_correct;
        let live_revision = |change: &PlannedChange| found.get(&change.key).copied().unwrap_or(0);
        let (unchanged, changed): (ChangeBatch<'a>, ChangeBatch<'a>) =
            batch.iter().partition(|change| live_revision(change) == change.mod_revision);
        let mut checked = Ok(());
        for change in &changed {
            checked = self.check_conflict(change, live_revision(change), values).await;
            if checked.is_err() {
                break;
            }
        }
        // An earlier request for the same changes may have got no answer. Its endpoint is reported, because it may
        // still execute the request, except in two cases. If all keys have their planned values and one common
        // revision, the request was already executed. If an existing key has changed since the plan was made, the
        // request can never succeed.
        let revisions: HashSet<i64> = found.values().copied().collect();
        let is_applied =
            self.lock_report().already_correct - already_correct == batch.len() as u64 && revisions.len() == 1;
        let can_never_apply = changed.iter().any(|change| change.mod_revision != 0);
        if !is_applied && !can_never_apply {
            self.note_unanswered(&writes);
        }
        checked?;
        // If all keys still have the planned revision, it is unknown why the transaction failed. It is not repeated,
        // because it could fail again and again.
        Ok(if changed.is_empty() { Vec::new() } else { unchanged })
    }

    /// Adds the endpoints that did not answer the last transaction to the report, because they may still execute it and
    /// create keys. `writes` are the changes of this transaction. Does nothing if they create no keys, because a late
    /// update or deletion can't overwrite a change of another client.
    fn note_unanswered(&self, writes: &[ConditionalWrite]) {
        let creates = writes.iter().filter(|one| one.mod_revision == 0).count() as u64;
        for endpoint in self.writer.unanswered().iter().filter(|_| creates > 0) {
            let (endpoint, unanswered) = (endpoint.to_string(), &mut self.lock_report().unanswered);
            match unanswered.iter_mut().find(|one| one.endpoint == endpoint) {
                Some(one) => one.creates += creates,
                None => unanswered.push(UnansweredWrites { endpoint, creates }),
            }
        }
    }

    /// Reads the current value of a key that was changed since the plan was made. Reports the key as a conflict, unless
    /// it already has the planned value. `live_revision` is the current `mod_revision` of the key, for the report.
    async fn check_conflict(
        &mut self,
        planned: &PlannedChange,
        live_revision: i64,
        values: &ValuesByKey,
    ) -> RequestResult<()> {
        let live = self.writer.read_key(&planned.key).await?;
        let already_correct = match (live, planned.action) {
            (None, PlannedChangeKind::Delete) => true,
            (Some(live), PlannedChangeKind::Create | PlannedChangeKind::Update) => {
                values.get(&planned.key) == Some(&live.value)
            }
            _ => false,
        };
        if already_correct {
            self.lock_report().already_correct += 1;
        } else {
            let (key, action, found) = (planned.key.clone(), planned.action, live_revision);
            self.lock_report().conflicts.push(KeyConflict { key, action, planned: planned.mod_revision, found });
        }
        Ok(())
    }

    /// Reads the values for the planned changes from the snapshot.
    fn read_values(&self, changes: &[PlannedChange], progress: &dyn Progress) -> Result<ValuesByKey> {
        let keys = changes.iter().filter(|one| one.is_put()).map(|one| one.key.as_slice());
        Ok(self.plan.read(keys, progress)?.into_iter().map(|row| (row.key, row.value)).collect())
    }
}

/// Removes the first changes that fit into one batch from `changes`, and returns them. A batch has at least one change.
/// Returns `None` if `changes` is empty. `copies_of_key` is the number of times that the size of each key counts.
fn take_batch<'a>(
    changes: &mut &'a [PlannedChange],
    max_keys: usize,
    max_bytes: u64,
    copies_of_key: u64,
) -> Option<&'a [PlannedChange]> {
    let mut bytes = 0;
    let fitting = changes.iter().take(max_keys).take_while(|change| {
        bytes += request_size(change, copies_of_key);
        bytes <= max_bytes
    });
    let count = fitting.count().max(1);
    changes.split_off(..count)
}

/// Returns the size of the key and the value of a change in bytes. The key is counted `copies_of_key` times, because a
/// transaction contains each key several times.
fn request_size(planned: &PlannedChange, copies_of_key: u64) -> u64 {
    planned.size + planned.key.len() as u64 * copies_of_key
}

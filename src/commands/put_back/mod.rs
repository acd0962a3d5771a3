//! Writes keys of a snapshot back into a live cluster.
//!
//! [`PutBackPlan`] compares the snapshot with the cluster. The plan contains the changes that the cluster needs, and
//! the current `mod_revision` of each key. [`PutBackPlan::apply`] writes the changes in transactions. Each transaction
//! requires that the keys still have these revisions, so changes of other clients are never overwritten. A key that
//! another client changed is reported as a [`KeyConflict`].
//!
//! Keys that already have the right value are skipped, so an interrupted put-back can be repeated. If etcd rejects a
//! key because it is too large or the user may not write it, the other keys are still written. But the put-back stops
//! after 16 denied transactions in a row, because the user probably has no write permission at all.
//!
//! `leases` decides about the keys that have a lease, or had one. A value that had a lease is never written without one.

mod addresses;
mod apply;
mod deleted;
mod leases;
mod live;
mod selection;

pub use apply::{KeyConflict, PutBackReport, UnansweredWrites, WriteGuard};
pub use leases::Obstacle;
pub use live::Live;
pub use selection::{Exemption, Expected, Selection, Wanted};

use std::collections::{HashMap, HashSet};
use std::convert::identity;
use std::sync::Arc;

use self::deleted::Deletion;
use self::leases::{Leased, Leases};
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result};
use crate::base::option::{AT, Choice, EXACT_KEY, FORCE, PREFIX};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::risk::{Accepted, accept_option};
use crate::base::timing::timed;
use crate::client::{ClusterAccess, ClusterKeyReader, EndpointUrl};
use crate::commands::compare::{KeyChangeKind, KeyDifference, KeySource, KeySpaceComparer};
use crate::commands::log::KeyFilter;
use crate::commands::open::{Input, Opened};
use crate::commands::risks::{self, Effect, NewData, OldData};
use crate::member::list_problems;
use crate::repository::StoredBackup;
use crate::snapshot::calico;
use crate::snapshot::read::{KeyRange, SnapshotReader};
use crate::snapshot::schema::KeyVersion;

/// Number of keys that a warning names.
const MAX_NAMED: usize = 5;

/// Options for writing keys of a snapshot back into a live cluster (put-back).
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct PutBackOptions {
    /// Cluster to write to.
    pub access: ClusterAccess,
    /// The keys to put back. No prefix begins with another one.
    pub filter: KeyFilter,
    /// The prefixes as they were given, even those inside another one.
    pub given_prefixes: Vec<Vec<u8>>,
    /// The risks that do not stop the put-back.
    pub accepted: Accepted,
    /// Revision of the snapshot at which the keys are read. `None` is the newest revision.
    pub revision: Option<i64>,
    /// If set, only the keys are created that the revisions from this one to `revision` have deleted.
    pub deleted_from: Option<i64>,
    /// If true, keys of the cluster that `filter` chooses and that are not in the snapshot are deleted.
    pub delete_extra: bool,
    /// If true, keys that the cluster has keep their values.
    pub only_missing: bool,
    /// If true, leases that have ended are granted again.
    pub force: bool,
    /// True if an uncompressed snapshot with a wrong SHA-256 is accepted.
    pub skip_hash_check: bool,
    /// The path of the snapshot as words of a shell command, for advice.
    pub source: String,
}

/// Planned action for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlannedChangeKind {
    /// Creates a key that does not exist in the cluster.
    Create,
    /// Replaces the value of an existing key.
    Update,
    /// Deletes a key of the cluster that is not in the snapshot.
    Delete,
}

impl PlannedChangeKind {
    /// Returns the name of the action, for example `create`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// Planned change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedChange {
    /// Name of the key.
    pub key: Vec<u8>,
    /// Planned action for the key.
    pub action: PlannedChangeKind,
    /// `mod_revision` that the key had in the cluster when the plan was made, 0 if the key did not exist.
    pub mod_revision: i64,
    /// Size of the new value in bytes, 0 for a deletion.
    pub size: u64,
    /// Id of the lease with which the key is written, 0 for none.
    pub lease: i64,
}

impl PlannedChange {
    /// Returns whether the change writes a value: it creates or updates the key.
    pub fn is_put(&self) -> bool {
        self.action != PlannedChangeKind::Delete
    }
}

/// How many keys a put-back will create, update and delete, and how many keys stay as they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
pub struct PutBackPlanCounts {
    /// Number of keys to create in the cluster.
    pub create: u64,
    /// Number of keys in the cluster whose value will be replaced.
    pub update: u64,
    /// Number of keys to delete from the cluster.
    pub delete: u64,
    /// Number of keys that have the right value in the cluster already.
    pub unchanged: u64,
    /// Number of keys in the cluster that are not in the snapshot and will not be deleted.
    pub extra: u64,
    /// Number of keys that are left out, because they had a lease and can't get it again.
    pub leased: u64,
    /// Number of keys that differ, and stay as they are because another lease holds them.
    pub held: u64,
    /// Total size of the keys and values to write, in bytes.
    pub bytes: u64,
}

/// The changes that a cluster needs to have the keys of a snapshot. The plan contains no values.
#[derive(Debug)]
pub struct PutBackPlan {
    store: Arc<SnapshotReader>,
    /// If set, these keys have their values at other revisions than `snapshot_revision`.
    selection: Option<Selection>,
    access: ClusterAccess,
    start: Vec<u8>,
    cluster_id: u64,
    /// The leases that the written values had. Such a value is not written if its lease ends in the meantime.
    old_leases: HashSet<i64>,
    /// The time to live of each lease that is granted again before its keys are written.
    grants: HashMap<i64, i64>,
    /// Revision of the snapshot at which the keys are read.
    pub snapshot_revision: i64,
    /// Revision of the cluster at which the plan was made.
    pub cluster_revision: i64,
    /// Endpoint from which the keys of the cluster were read.
    pub endpoint: String,
    /// The planned changes, in the order in which they are written. A new plan has them in key order.
    pub changes: Vec<PlannedChange>,
    /// The changes that are left out, because another lease holds their key, or because an exact key has lost its lease.
    pub held: Vec<KeyConflict>,
    /// Numbers of the keys that will be created, updated and deleted, and of the keys that stay as they are.
    pub counts: PutBackPlanCounts,
    /// Warnings about the snapshot file.
    pub warnings: Problems,
    /// Warnings about the effects of the changes, such as those on the leases of the cluster.
    pub effects: Problems,
}

impl PutBackPlan {
    /// Compares the snapshot with the cluster, and returns the needed changes. Nothing is written.
    ///
    /// # Errors
    /// The errors of [`Input::open`], [`SnapshotReader::check_trailer`], [`KeySource::from_snapshot`],
    /// [`ClusterKeyReader::open`] and [`KeySpaceComparer::next_differences`].
    pub async fn new(snapshot: Input, options: &PutBackOptions, progress: &dyn Progress) -> Result<Self> {
        let is_default = options.revision.is_none() && matches!(snapshot, Input::Stored { at: None, .. });
        let open = || match options.deleted_from.zip(options.revision) {
            Some((first, last)) => Deletion::open(snapshot, first, last, progress).map(|(one, of)| (one, Some(of))),
            None => snapshot.open(options.revision, Choice::WRITTEN, progress).map(|opened| (opened, None)),
        };
        let (Opened { reader: store, revision, continued, .. }, mut deletion) = timed!("opening the snapshot", open())?;
        if let Some(backup) = continued.filter(|_| is_default) {
            return Err(ask_for_time(&backup, &options.source));
        }
        let ranges = options.filter.to_ranges();
        let first = ranges.first().ok_or_else(|| Error::invalid_argument("there is no prefix"))?;
        let revision = store.resolve_revision(revision)?;
        let open = || ClusterKeyReader::open(&options.access, first.start(), first.end_key(), None);
        // The cluster is opened before the snapshot is read. Reading can take minutes, and an unreachable endpoint
        // should be reported immediately.
        open().await?;
        if !options.skip_hash_check {
            store.check_trailer(progress)?;
        }
        let mut stored = timed!(
            "reading the snapshot",
            KeySource::from_snapshot(Arc::clone(&store), first, Some(revision), progress)
        )?;
        // The cluster is opened a second time, because the revision that was found the first time may be compacted by
        // now.
        let live = open().await?;
        // Keys can be put back from a snapshot whose list of members is corrupt.
        let is_other = matches!(selection::shares_member(std::slice::from_ref(&store), &live).await, Ok(Some(false)));
        let effects = Problems::of(ProblemId::OtherCluster, is_other.then(|| selection::describe_other(&live)));
        let (cluster_id, cluster_revision, endpoint) =
            (live.cluster_id(), live.revision(), live.endpoint().to_string());
        let mut live = KeySource::from_cluster(live);
        let mut warnings = list_problems(&store, progress)?;
        warnings.extend(Box::pin(find_unmatched(&mut stored, &mut live, first, options, progress)).await?);
        let mut plan = Self {
            store,
            selection: None,
            snapshot_revision: revision,
            access: options.access.clone(),
            start: first.start().to_vec(),
            cluster_id,
            cluster_revision,
            endpoint,
            changes: Vec::new(),
            held: Vec::new(),
            old_leases: HashSet::new(),
            grants: HashMap::new(),
            counts: PutBackPlanCounts::default(),
            warnings,
            effects,
        };
        let mut comparer = KeySpaceComparer::new(live, stored, false).followed_by(ranges.into_iter().skip(1));
        let mut leased = Vec::new();
        let walk = async {
            while let Some(differences) = comparer.next_differences(progress).await? {
                for difference in differences {
                    if deletion.as_mut().map_or(Ok(true), |deletion| deletion.selects(&difference, progress))? {
                        leased.extend(plan.add(difference, options));
                    }
                }
            }
            Ok::<_, Error>(())
        };
        timed!("planning the changes", Box::pin(walk).await)?;
        plan.counts.unchanged += comparer.counts_so_far().same;
        let moved_locks =
            if leased.is_empty() { Vec::new() } else { Box::pin(plan.add_leased(leased, options)).await? };
        if let Some(deletion) = deletion {
            let counts = comparer.counts_so_far();
            plan.counts.extra = counts.removed;
            plan.counts.unchanged += counts.value + counts.lease + counts.rewritten;
            // The deletion can be the one that has emptied the cluster.
            plan.warnings = plan.warnings.rename(ProblemId::EmptiedCluster, ProblemId::ClusterReset);
            plan.warnings.push_each(ProblemId::NotReverted, deletion.warning(revision));
        } else if plan.changes.iter().any(|change| calico::is_ipam_key(&change.key)) {
            plan.effects.push(ProblemId::CalicoRollback, calico::ROLLBACK_WARNING);
        }
        let old = OldData { place: format!("at {}", plan.endpoint), moved_locks, ..OldData::default() };
        plan.warnings =
            options.accepted.check(risks::find(plan.warnings, &NewData::default(), &[old], &Effect::Keys))?;
        Ok(plan)
    }

    /// Returns the snapshot that has the values.
    pub fn snapshot(&self) -> &Arc<SnapshotReader> {
        &self.store
    }

    /// Returns the versions that `keys` would get. Keys without one are left out.
    pub fn read<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, progress: &dyn Progress) -> Result<Vec<KeyVersion>> {
        let (mut found, mut selected, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for key in keys {
            match self.selection.as_ref().and_then(|selection| selection.find(key)) {
                Some(wanted) => selected.push(wanted),
                None => others.push(key),
            }
        }
        if let Some(selection) = &self.selection {
            found.extend(selection.read(&selected, progress, identity)?.into_iter().flatten());
        }
        found.extend(self.store.get_keys(others.into_iter(), Some(self.snapshot_revision), progress)?);
        Ok(found)
    }

    /// Opens the cluster for reading, at its newest revision.
    ///
    /// # Errors
    /// Those of [`ClusterKeyReader::open`]. [`Error::InvalidArgument`] if the endpoint now belongs to another cluster.
    pub async fn read_cluster(&self) -> Result<ClusterKeyReader> {
        let reader = ClusterKeyReader::open(&self.access, &self.start, None, None).await?;
        self.check_cluster(reader.endpoint(), reader.cluster_id())?;
        Ok(reader)
    }

    fn check_cluster(&self, endpoint: &EndpointUrl, found: u64) -> Result<()> {
        let planned = self.cluster_id;
        if found == planned {
            return Ok(());
        }
        let message = format!("{endpoint} belongs to cluster {found:x}, but the plan was made for cluster {planned:x}");
        Err(Error::invalid_argument(message))
    }

    /// Adds the change that a key needs if it differs between the cluster (A) and the snapshot (B). Only counts the key
    /// if it needs no change. Returns the change instead if it depends on a lease.
    fn add(&mut self, difference: KeyDifference, options: &PutBackOptions) -> Option<Leased> {
        let KeyDifference { key, change, a: live, b: stored, .. } = difference;
        let (mod_revision, lease) = live.map_or((0, 0), |live| (live.mod_revision, live.lease));
        let size = stored.map_or(0, |stored| stored.size);
        let action = match change {
            KeyChangeKind::Added => PlannedChangeKind::Create,
            KeyChangeKind::Value if !options.only_missing => PlannedChangeKind::Update,
            KeyChangeKind::Removed if options.delete_extra => PlannedChangeKind::Delete,
            KeyChangeKind::Removed => {
                self.counts.extra += 1;
                return None;
            }
            KeyChangeKind::Value | KeyChangeKind::Lease | KeyChangeKind::Rewritten => {
                self.counts.unchanged += 1;
                return None;
            }
        };
        let (change, old) =
            (PlannedChange { key, action, mod_revision, size, lease }, stored.map_or(0, |one| one.lease));
        if old != 0 || lease != 0 {
            return Some(Leased { change, old });
        }
        self.push(change);
        None
    }

    /// Adds the changes that their leases and the options allow. Returns the keys that would go back to an earlier holder.
    async fn add_leased(&mut self, changes: Vec<Leased>, options: &PutBackOptions) -> Result<Vec<String>> {
        let mut moved = Vec::new();
        let leases = Leases::ask(&changes, std::slice::from_ref(&self.store), &self.read_cluster().await?).await?;
        let [mut held, mut expiring, mut skipped, mut granted] = <[Named; 4]>::default();
        for one in changes {
            let (key, old) = (&one.change.key, one.old);
            match leases.require(&one) {
                Ok(lease) => {
                    self.old_leases.extend((old != 0).then_some(lease));
                    self.push(PlannedChange { lease, ..one.change });
                }
                // A value that has never had a holder hands no lock over, and is written under the present lease.
                Err(holder @ Obstacle::Held(_)) if old == 0 && one.change.action == PlannedChangeKind::Update => {
                    expiring.add(key, holder);
                    self.push(one.change);
                }
                Err(Obstacle::Held(_)) if one.change.is_put() => {
                    moved.push(key.escape_ascii().to_string());
                    self.push(one.change);
                }
                Err(Obstacle::Held(_)) if options.accepted.has(ProblemId::LockMoved) => self.push(one.change),
                Err(holder @ Obstacle::Held(_)) => {
                    held.add(key, holder);
                    self.fail(one.change);
                }
                // The lease gets its old id, so that a client that moves to this cluster can go on renewing it.
                Err(obstacle) if options.force => {
                    granted.add(key, obstacle);
                    self.old_leases.insert(old);
                    self.grants.insert(old, leases.stored_ttl(old));
                    self.push(PlannedChange { lease: old, ..one.change });
                }
                Err(obstacle) => {
                    skipped.add(key, obstacle);
                    if options.filter.keys.contains(key) {
                        self.fail(one.change);
                    }
                }
            }
        }
        self.changes.sort_by(|a, b| a.key.cmp(&b.key));
        (self.counts.held, self.counts.leased) = (held.count, skipped.count);
        let effects = [
            held.describe(|count, keys| {
                format!(
                    "other clients hold {count} now, such as {keys}. Such keys are not deleted. {} deletes them \
                     anyway, which can give a lock two holders",
                    accept_option([ProblemId::LockMoved])
                )
            }),
            expiring.describe(|_, keys| {
                format!("keys without a lease in the snapshot have one now, and will end with it, such as {keys}")
            }),
            skipped.describe(|count, keys| {
                format!(
                    "left out {count} that had a lease, such as {keys}. For a migration, {FORCE} writes such keys with \
                     their old leases, and they expire unless a client renews those"
                )
            }),
            granted.describe(|count, keys| {
                format!(
                    "old leases are granted again for {count}, such as {keys}. They expire unless a client renews them"
                )
            }),
        ];
        self.effects.push_each(ProblemId::LeasesChanged, effects.into_iter().flatten());
        Ok(moved)
    }

    /// Leaves a change out, so that the put-back fails.
    fn fail(&mut self, PlannedChange { key, action, mod_revision, .. }: PlannedChange) {
        self.held.push(KeyConflict { key, action, planned: mod_revision, found: mod_revision });
    }

    fn push(&mut self, change: PlannedChange) {
        match change.action {
            PlannedChangeKind::Create => self.counts.create += 1,
            PlannedChangeKind::Update => self.counts.update += 1,
            PlannedChangeKind::Delete => self.counts.delete += 1,
        }
        if change.is_put() {
            self.counts.bytes += change.key.len() as u64 + change.size;
        }
        self.changes.push(change);
    }
}

/// Returns a problem for each prefix or key that chooses nothing to write, and nothing to delete. Both sources begin with
/// `first`.
async fn find_unmatched(
    stored: &mut KeySource,
    live: &mut KeySource,
    first: &KeyRange,
    options: &PutBackOptions,
    progress: &dyn Progress,
) -> Result<Problems> {
    let mut wanted = Vec::new();
    for prefix in options.given_prefixes.iter().filter(|prefix| !prefix.is_empty()) {
        wanted.push((PREFIX, prefix, KeyRange::with_prefix(prefix)));
    }
    wanted.extend(options.filter.keys.iter().map(|key| (EXACT_KEY, key, KeyRange::single_key(key))));
    let mut unmatched = Problems::default();
    for (option, name, range) in wanted {
        if stored.has_key(&range, first, progress).await?
            || (options.delete_extra && live.has_key(&range, first, progress).await?)
        {
            continue;
        }
        let message = format!(
            "{} matches no key of the snapshot at revision {}, so it puts nothing back; check its spelling with 'keys', \
             or choose an earlier time",
            option.text(&name.escape_ascii().to_string()),
            stored.revision()
        );
        unmatched.push(ProblemId::PrefixUnmatched, message);
    }
    Ok(unmatched)
}

/// Keys with the same obstacle, of which a warning names the first.
#[derive(Default)]
struct Named {
    count: u64,
    first: Vec<String>,
}

impl Named {
    fn add(&mut self, key: &[u8], obstacle: Obstacle) {
        self.count += 1;
        if self.first.len() < MAX_NAMED {
            self.first.push(format!("{} ({})", key.escape_ascii(), obstacle.describe()));
        }
    }

    fn describe(&self, format: impl FnOnce(String, String) -> String) -> Option<String> {
        let count = format!("{} {}", self.count, if self.count == 1 { "key" } else { "keys" });
        (self.count > 0).then(|| format(count, self.first.join(", ")))
    }
}

/// Refuses a repository with recorded changes after `backup`. Its newest data would put the mistake back, and the backup
/// alone would overwrite the good writes since then.
fn ask_for_time(backup: &StoredBackup, source: &str) -> Error {
    Error::invalid_argument(format!(
        "the repository has recorded changes after its newest backup, so its newest data can contain the mistake. Find \
         the time of the mistake with \"dcos-etcdctl log {source}\", and pass an earlier time with {AT}. Or pass {} for \
         the backup of {}, or {} for the newest data",
        AT.text(&backup.name),
        format_rfc3339(backup.created_at),
        AT.text("now"),
    ))
}

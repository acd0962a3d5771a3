//! Plans a put-back of single keys, each from its own revision, for `revert`.
//!
//! A key is written only if the cluster still has the version that the mistake has left.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::leases::{Leased, Leases};
use super::{Live, Obstacle, PlannedChange, PlannedChangeKind, PutBackPlan, PutBackPlanCounts};
use crate::base::error::{Error, Result};
use crate::base::option::ALLOW_OTHER_CLUSTER;
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::client::{ClusterAccess, ClusterKeyReader};
use crate::commands::log::{Span, Touch, Versions};
use crate::snapshot::read::{SnapshotReader, VersionDigest};
use crate::snapshot::schema::KeyVersion;

/// The state in which a key must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// It does not exist.
    Absent,
    /// It has the stored version of this revision.
    Stored(i64),
    /// It has this `mod_revision`.
    Written(i64),
    /// None: the data shows a later change.
    Nothing,
    /// Any state, because the key returns to a backup whatever has happened since.
    Anything,
}

/// A key that should get an earlier value.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The key.
    pub key: Vec<u8>,
    /// The revision with the value. If the key did not exist then, it was created.
    pub revision: i64,
    /// Any other state is a conflict.
    pub expected: Expected,
    /// The revision of the last deletion in the span.
    pub deletion: Option<i64>,
}

impl Wanted {
    /// Returns what takes back the changes of a key, or only its last deletion.
    pub fn of(span: &Span, key: Vec<u8>, touch: Touch, only_deleted: bool) -> Option<Self> {
        if span.is_state {
            let expected = if only_deleted { Expected::Absent } else { Expected::Anything };
            return Some(Self { key, revision: span.last, expected, deletion: None });
        }
        let revision = if only_deleted { touch.deletion? - 1 } else { span.before(touch) };
        let expected = match (touch.is_deleted(), touch.is_recreated) {
            (true, false) => Expected::Absent,
            (false, _) if !only_deleted => Expected::Stored(touch.last),
            _ => Expected::Nothing,
        };
        // A revert of a part of the span must not stand in the way of one that undoes all of it.
        let expected = touch.rewritten.filter(|_| !only_deleted && !touch.is_new).map_or(expected, Expected::Written);
        Some(Self { key, revision, expected, deletion: touch.deletion })
    }

    /// Returns the live keys that the filter of a [`Span::of_state`] chooses. Only they show what was created since.
    pub async fn list_live(span: &Span, access: &ClusterAccess) -> Result<Vec<Self>> {
        let mut found = Vec::new();
        for range in span.filter.to_ranges() {
            let mut cluster = ClusterKeyReader::open(access, range.start(), range.end_key(), None).await?;
            while let page = cluster.next_page(None).await?
                && !page.is_empty()
            {
                found.extend(page.into_iter().filter_map(|live| Self::of(span, live.key, Touch::default(), false)));
            }
        }
        Ok(found)
    }
}

/// Why a wanted key is not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exemption {
    /// It has its earlier value.
    Unchanged,
    /// It was changed again later.
    Changed,
    /// It was deleted later.
    Deleted,
    /// It was created, and is kept.
    Created,
    /// It had a lease, and its program has written or deleted it since.
    Renewed,
    /// It is missing, and its lease at the deletion was not the one from before the span, or is unknown.
    Passed,
    /// It had no lease, and this one holds it now.
    Taken(i64),
    /// The span has overwritten it with this other lease, and the key still has that value.
    Overwritten(i64),
    /// A lease forbids the change.
    Leased(Obstacle),
}

/// The keys of a put-back.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Selection {
    /// Has their values.
    pub versions: Arc<Versions>,
    /// Sorted by key.
    pub keys: Vec<Wanted>,
    /// The keys that were chosen by their whole names.
    pub named: HashSet<Vec<u8>>,
    /// True if created keys are deleted.
    pub delete_created: bool,
    /// True if a key that the span has overwritten with another lease gets its old value. It keeps the new lease.
    pub force: bool,
    /// True if the cluster may be another one than that of the data.
    pub allow_other_cluster: bool,
    /// See [`Span::is_moving`].
    pub is_moving: bool,
    /// True if the changes since the wanted values are unknown, and so is the last holder of a deleted lock.
    pub is_state: bool,
    /// Makes the value of a key from its live version. If it returns `None`, the key gets its earlier value.
    pub edit: fn(&KeyVersion) -> Option<Vec<u8>>,
    /// The results of `edit`. [`PutBackPlan::of_selection`] adds them.
    pub edited: HashMap<Vec<u8>, KeyVersion>,
}

/// The versions of a key: the one that it gets, the one that the mistake has left, and the one in the cluster.
#[derive(Clone, Copy)]
struct Sides {
    old: Option<VersionDigest>,
    left: Option<VersionDigest>,
    live: Option<VersionDigest>,
}

impl Selection {
    pub(super) fn find(&self, key: &[u8]) -> Option<&Wanted> {
        self.keys.get(self.keys.binary_search_by(|one| one.key.as_slice().cmp(key)).ok()?)
    }

    /// Converts the version that each key gets.
    pub(super) fn read<T: Clone>(
        &self,
        keys: &[&Wanted],
        progress: &dyn Progress,
        convert: impl Fn(KeyVersion) -> T,
    ) -> Result<Vec<Option<T>>> {
        let wanted: Vec<_> = keys.iter().map(|one| (one.key.as_slice(), one.revision)).collect();
        let stored = keys.iter().zip(self.versions.get_all(&wanted, progress, &convert)?);
        Ok(stored.map(|(one, stored)| self.edited.get(&one.key).cloned().map(&convert).or(stored)).collect())
    }

    /// Returns what is to be compared for each key. `live` has their versions in the cluster.
    fn compare(&self, live: &[Option<VersionDigest>], progress: &dyn Progress) -> Result<Vec<Sides>> {
        let digest = |version: KeyVersion| VersionDigest::from(&version);
        let old = self.read(&Vec::from_iter(&self.keys), progress, digest)?;
        let left_at = |one: &Wanted, live: Option<VersionDigest>| match one.expected {
            Expected::Stored(revision) => live.map(|_| revision),
            _ => None,
        };
        let pairs = || self.keys.iter().zip(live);
        let wanted = pairs().filter_map(|(one, live)| Some((one.key.as_slice(), left_at(one, *live)?)));
        let mut left = self.versions.get_all(&wanted.collect::<Vec<_>>(), progress, digest)?.into_iter();
        let join = |((one, live), old): ((_, &Option<_>), _)| Sides {
            old,
            left: left_at(one, *live).and_then(|_| left.next()?),
            live: *live,
        };
        Ok(pairs().zip(old).map(join).collect())
    }

    /// Returns whether a key has the value again that it had before its wanted one, as after a `revert`.
    fn has_returned(&self, wanted: &Wanted, live: VersionDigest, progress: &dyn Progress) -> Result<bool> {
        let Some(old) = self.versions.get(&wanted.key, wanted.revision, progress)? else { return Ok(false) };
        let (reader, before) = (self.versions.open(wanted.revision, progress)?, Some(old.mod_revision - 1));
        let earlier = reader.resolve_revision(before).ok().map(|_| reader.get_key(&wanted.key, before, progress));
        Ok(earlier.transpose()?.flatten().is_some_and(|earlier| VersionDigest::from(&earlier).hash == live.hash))
    }

    /// Returns the change that a key needs. Returns `None` for a key that neither existed before nor is left.
    fn decide(
        &self,
        wanted: &Wanted,
        Sides { old, left, live }: Sides,
        progress: &dyn Progress,
    ) -> Result<Option<std::result::Result<Leased, Exemption>>> {
        let read = |revision| self.versions.get(&wanted.key, revision, progress);
        let is_expected = match (wanted.expected, live) {
            (Expected::Absent, None) | (Expected::Anything, _) => true,
            (Expected::Written(revision), Some(live)) => live.mod_revision == revision,
            (Expected::Stored(_), Some(live)) => {
                left.is_some_and(|left| (left.mod_revision, left.hash) == (live.mod_revision, live.hash))
            }
            _ => false,
        };
        let (old_lease, lease) = (old.map_or(0, |old| old.lease), live.map_or(0, |live| live.lease));
        let (has_gained_lease, has_lost_lease) =
            (old_lease == 0 && lease != 0, old_lease != 0 && lease == 0 && is_expected);
        let change = |action, lease| {
            let (mod_revision, size) = (live.map_or(0, |live| live.mod_revision), old.map_or(0, |old| old.size));
            Ok(Leased {
                change: PlannedChange { key: wanted.key.clone(), action, mod_revision, size, lease },
                old: old_lease,
            })
        };
        let last_lease =
            || Ok::<_, Error>(wanted.deletion.map(|at| read(at - 1)).transpose()?.flatten().map(|last| last.lease));
        Ok(Some(match (old, live) {
            (None, _) if !matches!(wanted.expected, Expected::Stored(_) | Expected::Anything) => return Ok(None),
            (None, None) => Err(Exemption::Unchanged),
            (None, Some(_)) if !self.delete_created => Err(Exemption::Created),
            (Some(old), Some(live)) if old.hash == live.hash && !has_gained_lease && !has_lost_lease => {
                Err(Exemption::Unchanged)
            }
            (Some(_), None) if old_lease != 0 && !is_expected => Err(Exemption::Renewed),
            (Some(_), None) if old_lease != 0 && last_lease()?.is_some_and(|last| last != old_lease) => {
                Err(Exemption::Passed)
            }
            (Some(_), Some(_)) if old_lease != 0 && lease != 0 && lease != old_lease => {
                // A lock is free before it gets a new holder. A client that sets a time to live just overwrites.
                if wanted.deletion.is_some() || !is_expected {
                    Err(Exemption::Leased(Obstacle::Held(lease)))
                } else if self.force {
                    change(PlannedChangeKind::Update, lease).map(|update| Leased { old: lease, ..update })
                } else {
                    Err(Exemption::Overwritten(lease))
                }
            }
            (Some(_), Some(_)) if old_lease != 0 && lease != 0 && !is_expected => Err(Exemption::Renewed),
            (_, Some(_)) if !is_expected => Err(Exemption::Changed),
            (_, None) if !is_expected => Err(Exemption::Deleted),
            (None, Some(_)) => change(PlannedChangeKind::Delete, lease),
            (Some(_), None) => change(PlannedChangeKind::Create, 0),
            // A lease that came with the mistake would delete the key. With the same value, no holder is displaced.
            (Some(old), Some(live)) if old.hash == live.hash => change(PlannedChangeKind::Update, 0),
            (Some(_), Some(_)) if has_gained_lease => Err(Exemption::Taken(lease)),
            (Some(_), Some(_)) => change(PlannedChangeKind::Update, lease),
        }))
    }
}

impl PutBackPlan {
    /// Compares the selected keys with the cluster. Nothing is written. Also returns the keys that stay as they
    /// are, and the number of those whose change looks like the work of a `revert`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for another cluster, and the errors of reading both sides.
    pub async fn of_selection(
        mut selection: Selection,
        access: &ClusterAccess,
        progress: &dyn Progress,
    ) -> Result<(Self, Vec<(Vec<u8>, Exemption)>, u64)> {
        let start = selection.keys.first().map_or_default(|one| one.key.clone());
        let cluster = ClusterKeyReader::open(access, &start, None, None).await?;
        selection.versions.prepare(selection.keys.iter().map(|one| one.revision), progress)?;
        let snapshot_revision = selection.keys.iter().map(|one| one.revision).min().unwrap_or(1);
        let store = selection.versions.open(snapshot_revision, progress)?;
        for reader in selection.versions.readers() {
            reader.check_trailer(progress)?;
        }
        let warning = check_members(&selection.versions.readers(), &cluster, selection.allow_other_cluster).await?;
        let mut plan = Self {
            store,
            selection: None,
            snapshot_revision,
            access: access.clone(),
            start,
            cluster_id: cluster.cluster_id(),
            cluster_revision: cluster.revision(),
            endpoint: cluster.endpoint().to_string(),
            changes: Vec::new(),
            held: Vec::new(),
            old_leases: HashSet::new(),
            grants: HashMap::new(),
            counts: PutBackPlanCounts::default(),
            warnings: Problems::of(ProblemId::OtherCluster, warning),
            effects: Problems::default(),
        };
        let keys: Vec<_> = selection.keys.iter().map(|one| one.key.as_slice()).collect();
        let mut digests = vec![None; keys.len()];
        let keep = |entry: &KeyVersion| {
            if let Some(digest) =
                keys.binary_search(&entry.key.as_slice()).ok().and_then(|place| digests.get_mut(place))
            {
                *digest = Some(VersionDigest::from(entry));
                if let Some(value) = (selection.edit)(entry) {
                    selection.edited.insert(entry.key.clone(), KeyVersion { value, ..entry.clone() });
                }
            }
        };
        Live::new(&plan, progress).get(&keys, keep).await?;
        let (mut exempt, mut leased, mut returned) = (Vec::new(), Vec::new(), 0);
        for (wanted, sides) in selection.keys.iter().zip(selection.compare(&digests, progress)?) {
            let decision = selection.decide(wanted, sides, progress)?;
            if let (Some(Ok(_)), Some(live), true) = (&decision, sides.live, selection.is_moving) {
                returned += u64::from(selection.has_returned(wanted, live, progress)?);
            }
            match decision {
                Some(Ok(one)) if one.old == 0 && one.change.lease == 0 => plan.push(one.change),
                Some(Ok(one)) => leased.push(one),
                Some(Err(exemption)) => exempt.push((wanted.key.clone(), exemption)),
                None => {}
            }
        }
        let granted = Leases::ask(&leased, &selection.versions.readers(), &cluster).await?;
        for one in leased {
            let is_unforced = selection.is_state && !selection.force;
            let is_held = one.old != 0 && one.change.lease != 0;
            match granted.choose(&one) {
                // The value is the present state of a running program, such as its role.
                Ok(_) if is_unforced && is_held && !selection.named.contains(&one.change.key) => {
                    exempt.push((one.change.key, Exemption::Renewed));
                }
                Ok(_) if is_unforced && one.change.action == PlannedChangeKind::Create => {
                    exempt.push((one.change.key, Exemption::Passed));
                }
                Ok(lease) => plan.push(PlannedChange { lease, ..one.change }),
                Err(obstacle) => exempt.push((one.change.key, Exemption::Leased(obstacle))),
            }
        }
        plan.changes.sort_by(|a, b| a.key.cmp(&b.key));
        plan.selection = Some(selection);
        let addresses = Box::pin(plan.warn_about_addresses(progress)).await?;
        plan.effects.extend(addresses);
        Ok((plan, exempt, returned))
    }
}

/// Returns whether the cluster has a member id in common with the data, or `None` if one of them shows no members.
pub(super) async fn shares_member(readers: &[Arc<SnapshotReader>], cluster: &ClusterKeyReader) -> Result<Option<bool>> {
    let mut stored = Vec::new();
    for reader in readers {
        stored.extend(reader.members()?.into_iter().map(|member| member.id));
    }
    let live = cluster.member_ids().await;
    Ok((!stored.is_empty() && !live.is_empty()).then(|| live.iter().any(|id| stored.contains(id))))
}

pub(super) fn describe_other(cluster: &ClusterKeyReader) -> String {
    format!("{} is not the cluster that the backup was taken from: all member ids differ", cluster.endpoint())
}

/// Refuses a cluster that has no member id in common with the data. Returns a warning if this is unknown or allowed.
async fn check_members(
    readers: &[Arc<SnapshotReader>],
    cluster: &ClusterKeyReader,
    is_allowed: bool,
) -> Result<Option<String>> {
    let (endpoint, fault) = (cluster.endpoint(), describe_other(cluster));
    match shares_member(readers, cluster).await? {
        None => {
            Ok(Some(format!("it was not checked that {endpoint} is the cluster of the data: no members are known")))
        }
        Some(true) => Ok(None),
        Some(false) if is_allowed => Ok(Some(fault)),
        Some(false) => Err(Error::invalid_argument(format!(
            "{fault}. If you mean it, as after a restore, pass {ALLOW_OTHER_CLUSTER}"
        ))),
    }
}

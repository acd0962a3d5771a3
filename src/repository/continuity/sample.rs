//! Describes the keys of a backup without their names and values, and compares later data with that description.
//!
//! etcd never changes its past. A later state of the same data can lack keys and have newer versions. But each of its
//! versions up to the sampled revision was already there. Any other version *contradicts* the sample, and proves that the
//! cluster has taken another course. Deletions and writes can't cause a contradiction, however many there are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::creations::Creations;
use crate::snapshot::file::hash_key;
use crate::snapshot::verify::HashedEntry;

/// Number of the oldest keys in a sample. They are the most likely to stay.
const OLDEST: usize = 16;

/// Number of the last written keys in a sample, and of the last created ones. They show a short rollback.
const NEWEST: usize = 16;

/// Number of further keys, which are spread evenly.
const SPREAD: usize = 32;

/// Least number of keys whose values are summed up. The tag of a single value could tell `true` from `false`.
const MIN_SUMMED: usize = 16;

/// A number of keys from which no conclusion can be drawn.
pub const FEW_KEYS: u64 = 10;

/// The hashes of the keys that the API server, k3s and RKE2 write for themselves. They stay when all data is deleted.
static BOOKKEEPING: LazyLock<[u64; 5]> = LazyLock::new(|| {
    [
        "compact_rev_key",
        "k3s/apiaddresses",
        "k3s/etcd/learnerProgress",
        "rke2/apiaddresses",
        "rke2/etcd/learnerProgress",
    ]
    .map(|name| hash_key(name.as_bytes()))
});

/// A sample of the keys of a backup.
///
/// A key is *lasting* if it has no lease and is no bookkeeping. The sample of a Kubernetes cluster describes its objects, so
/// that other keys can't hide their loss. The [census](super::census) covers all keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeySample {
    /// The exact revision of the backup.
    pub(super) revision: i64,
    pub(super) is_kubernetes: bool,
    /// The number of all lasting keys.
    pub(super) lasting: u32,
    /// The sum of their tags. It stays the same if the keys are deleted and written again.
    tag_sum: u64,
    /// It shows if a start script has filled a wiped cluster with the same names, but with new secrets.
    values: Option<ValueSum>,
    creations: Creations,
    /// In the order of their last writes. The last written key of the backup is always among them.
    keys: Vec<SampledKey>,
}

/// One byte for the values of all lasting keys that were last written up to a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ValueSum {
    keys: usize,
    sum: u8,
}

impl ValueSum {
    /// Bookkeeping is part of the sum. All releases must add up the same keys, or they would see a contradiction.
    fn of(live: &[HashedEntry], is_kubernetes: bool, revision: i64) -> Self {
        let summed = live.iter().filter(|key| !key.is_leased && (key.is_of_kubernetes || !is_kubernetes));
        summed.filter(|key| key.modified <= revision).fold(Self { keys: 0, sum: 0 }, |Self { keys, sum }, key| Self {
            keys: keys + 1,
            // A plain sum would lose bits: the same change in each value flips the same bits of each checksum.
            sum: sum.rotate_left(1).wrapping_add(key.value_tag),
        })
    }
}

/// A key in a sample. A manifest has its fields as one line of numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
struct SampledKey {
    id: KeyId,
    /// The revision of its last write, and the position in that transaction.
    written: (i64, u32),
    /// The number of keys whose last write is between that of the previous sampled key and that of this one.
    skipped: usize,
    is_lasting: bool,
}

/// Identifies a key for as long as it exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyId {
    pub(super) created: i64,
    /// One byte of the hash of the name. One in 256 names has the same tag, so it can't confirm a guess.
    pub(super) tag: u8,
}

impl KeyId {
    pub(super) fn of(key: &HashedEntry) -> Self {
        let [tag, ..] = key.key_hash.to_be_bytes();
        Self { created: key.created, tag }
    }
}

/// What has become of the lasting keys of a sample.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) is_contradicted: bool,
    /// The number of lasting keys now.
    pub(super) lasting: u64,
    /// How many of them were created up to the revision of the sample.
    pub(super) survivors: u64,
    /// True if the lasting keys seem to have the same names as before.
    pub(super) has_same_names: bool,
    /// Whether each sampled key still exists, oldest first.
    found: Vec<bool>,
    /// The number of sampled keys that are not younger than the youngest survivor.
    reached: usize,
}

impl Comparison {
    /// Returns whether any sampled key still exists.
    pub(super) fn has_any(&self) -> bool {
        self.found.contains(&true)
    }

    /// Returns whether any of the oldest keys still exists.
    pub(super) fn has_any_oldest(&self) -> bool {
        self.count_found(OLDEST) > 0
    }

    /// Returns whether the data can be an earlier state of the sampled data: up to its youngest survivor, it has three
    /// quarters of the keys. Two Kubernetes clusters can share half of theirs, because both begin with the same defaults.
    pub(super) fn is_earlier_state(&self) -> bool {
        self.has_any() && self.count_found(self.reached) * 4 >= self.reached * 3
    }

    /// Returns whether two thirds of all sampled keys still exist.
    pub(super) fn has_most(&self) -> bool {
        self.count_found(usize::MAX) * 3 >= self.found.len() * 2
    }

    fn count_found(&self, oldest: usize) -> usize {
        self.found.iter().take(oldest).filter(|is_found| **is_found).count()
    }
}

impl KeySample {
    /// Samples the live keys of a backup, which are in the order of their last writes.
    pub(super) fn take(live: &[HashedEntry], revision: i64) -> Self {
        let [objects, all] = [true, false].map(|only| live.iter().filter(|key| is_lasting(key, only)).count() as u64);
        // Any application can have a few keys below `/registry/`.
        let is_kubernetes = objects >= FEW_KEYS || objects * 2 > all;
        let lasting = || live.iter().enumerate().filter(|(_, key)| is_lasting(key, is_kubernetes));
        let count = lasting().count();
        let mut chosen = BTreeMap::from_iter(live.iter().enumerate().next_back());
        chosen.extend(first_by(lasting(), OLDEST, |key| key.created));
        chosen.extend(first_by(lasting().rev(), NEWEST, |key| Reverse(key.created)));
        chosen.extend(lasting().rev().take(NEWEST));
        chosen.extend(lasting().step_by(count.div_ceil(SPREAD).max(1)));
        let creations = Creations::new(live.iter().map(KeyId::of));
        let (mut keys, mut next_index) = (Vec::new(), 0);
        for (index, key) in chosen {
            let (id, written, is_lasting) = (KeyId::of(key), (key.modified, key.sub), is_lasting(key, is_kubernetes));
            keys.push(SampledKey { id, written, skipped: index - next_index, is_lasting });
            next_index = index + 1;
        }
        let tag_sum = sum_tags(lasting().map(|(_, key)| key));
        let values = (count >= MIN_SUMMED).then(|| ValueSum::of(live, is_kubernetes, revision));
        Self {
            revision,
            is_kubernetes,
            lasting: count.try_into().unwrap_or(u32::MAX),
            tag_sum,
            values,
            creations,
            keys,
        }
    }

    /// Returns the number of all live keys, with or without a lease.
    pub(super) fn key_count(&self) -> u64 {
        self.keys.iter().fold(self.keys.len(), |count, key| count.saturating_add(key.skipped)) as u64
    }

    /// Compares the live keys of a later backup with this sample.
    pub(super) fn compare(&self, live: &[HashedEntry]) -> Comparison {
        let ids: BTreeSet<_> = self.keys.iter().map(|key| key.id).collect();
        let existing: BTreeSet<_> = live.iter().map(KeyId::of).filter(|id| ids.contains(id)).collect();
        let has_unknown_key =
            live.iter().any(|key| key.created <= self.revision && self.creations.lacks(KeyId::of(key)));
        let lasting = || live.iter().filter(|key| is_lasting(key, self.is_kubernetes));
        let survivors = || lasting().map(|key| key.created).filter(|created| *created <= self.revision);
        let sampled: BTreeSet<_> = self.keys.iter().filter(|key| key.is_lasting).map(|key| key.id).collect();
        let (count, youngest) = (lasting().count() as u64, survivors().max());
        let values = ValueSum::of(live, self.is_kubernetes, self.revision);
        let has_unknown_value = self.values.is_some_and(|old| old.keys == values.keys && old.sum != values.sum);
        Comparison {
            is_contradicted: has_unknown_key || has_unknown_value || self.has_unknown_write(live),
            lasting: count,
            survivors: survivors().count() as u64,
            has_same_names: count > 0 && count == u64::from(self.lasting) && sum_tags(lasting()) == self.tag_sum,
            found: sampled.iter().map(|id| existing.contains(id)).collect(),
            reached: sampled.iter().filter(|id| Some(id.created) <= youngest).count(),
        }
    }

    /// Returns whether a key was last written at a revision at which the sampled data has no such write.
    fn has_unknown_write(&self, mut live: &[HashedEntry]) -> bool {
        for sampled in &self.keys {
            let (skipped, rest) = live.split_at(live.partition_point(|key| (key.modified, key.sub) < sampled.written));
            let (same, rest) = rest.split_at(rest.partition_point(|key| (key.modified, key.sub) == sampled.written));
            if skipped.len() > sampled.skipped || same.iter().any(|key| KeyId::of(key) != sampled.id) {
                return true;
            }
            live = rest;
        }
        live.first().is_some_and(|key| key.modified <= self.revision)
    }
}

pub(super) fn is_lasting(key: &HashedEntry, only_objects: bool) -> bool {
    !key.is_leased && (key.is_of_kubernetes || !only_objects) && !BOOKKEEPING.contains(&key.key_hash)
}

fn sum_tags<'a>(keys: impl Iterator<Item = &'a HashedEntry>) -> u64 {
    keys.map(|key| u64::from(KeyId::of(key).tag)).sum()
}

/// Returns the `count` numbered keys with the lowest rank, without a copy of all keys.
fn first_by<'a, R: Ord>(
    keys: impl Iterator<Item = (usize, &'a HashedEntry)>,
    count: usize,
    rank: impl Fn(&HashedEntry) -> R,
) -> Vec<(usize, &'a HashedEntry)> {
    let mut found: Vec<(usize, &HashedEntry)> = Vec::new();
    for (index, key) in keys {
        found.insert(found.partition_point(|(_, other)| rank(other) <= rank(key)), (index, key));
        found.truncate(count);
    }
    found
}

impl From<SampledKey> for String {
    fn from(SampledKey { id, written: (modified, sub), skipped, is_lasting }: SampledKey) -> Self {
        format!("{} {} {modified} {sub} {skipped} {}", id.created, id.tag, u8::from(is_lasting))
    }
}

impl TryFrom<String> for SampledKey {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let mut numbers = text.split(' ');
        let mut next = || numbers.next().unwrap_or_default();
        Ok(Self {
            id: KeyId { created: next().parse()?, tag: next().parse()? },
            written: (next().parse()?, next().parse()?),
            skipped: next().parse()?,
            is_lasting: next().parse::<u8>()? != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the live keys after writes of a name and a kind: 0 deletes, and 1 adds a lease. Each revision has two writes.
    fn apply(writes: &[(u8, u8)]) -> Vec<HashedEntry> {
        let mut live: Vec<HashedEntry> = Vec::new();
        for (number, (name, kind)) in (4_u32..).zip(writes) {
            let (key_hash, modified, sub) = (hash_key(&[*name]), i64::from(number / 2), number % 2);
            let old = live.iter().position(|key| key.key_hash == key_hash).map(|index| live.remove(index));
            let (created, is_leased) = (old.map_or(modified, |old| old.created), *kind == 1);
            let is_put = *kind != 0;
            let entry = HashedEntry {
                key_hash,
                created,
                modified,
                sub,
                value_tag: *kind,
                is_put,
                is_leased,
                is_of_kubernetes: false,
            };
            live.extend(is_put.then_some(entry));
        }
        live
    }

    proptest! {
        #[test]
        fn later_writes_never_contradict_a_stored_sample(
            writes in prop::collection::vec((any::<u8>(), 0..5_u8), 400..600),
            revisions in 0..200_u8,
        ) {
            let sample = KeySample::take(&apply(&writes[..usize::from(revisions) * 2]), 1 + i64::from(revisions));
            let stored: KeySample = serde_json::from_str(&serde_json::to_string(&sample).unwrap()).unwrap();

            prop_assert_eq!(&stored, &sample);
            prop_assert!(!stored.compare(&apply(&writes)).is_contradicted);
        }
    }

    #[test]
    fn one_old_version_of_any_key_contradicts() {
        let created: Vec<_> = (0..200).map(|name| (name, 2)).collect();
        for name in 0..200 {
            let sample = KeySample::take(&apply(&[&created[..], &[(name, 2); 2]].concat()), 102);

            assert!(sample.compare(&apply(&created)).is_contradicted, "{name}");
        }
    }
}

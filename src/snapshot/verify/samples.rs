//! Keeps some values that are encrypted at rest while a database passes, so that a backup can try its keys on them.
//!
//! Pages arrive in any order, and only the end of the database shows which values are live. So the oldest and the newest
//! values of each key are kept. These can all be dead, so some from in between are kept too.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;

use super::needs::{label, print_label};
use crate::snapshot::file::hash_key;
use crate::snapshot::schema::{Encrypted, KeyValue};

/// Maximum number of values in a [`Selection`].
const MAX_COUNT: usize = 64;
/// Maximum size of a [`Selection`] in bytes, unless it has only one value.
const MAX_SIZE: usize = 2 << 20;
/// Maximum number of keys with samples.
const MAX_KEYS: usize = 32;

/// An entry of bucket `key` with an encrypted value.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) etcd_key: Vec<u8>,
    pub(super) value: Vec<u8>,
    revision: i64,
    /// Tells the entry from a copy on a free page, whose overflow pages may have been reused.
    crc: u32,
}

/// The samples with the lowest ranks.
#[derive(Debug, Default)]
struct Selection {
    samples: BTreeMap<u128, Arc<Sample>>,
    size: usize,
    /// The lowest rank that was dropped.
    limit: Option<u128>,
}

impl Selection {
    fn add(&mut self, rank: u128, sample: Arc<Sample>) {
        self.size += sample.value.len();
        self.size -= self.samples.insert(rank, sample).map_or(0, |same| same.value.len());
        while self.samples.len() > if self.size > MAX_SIZE { 1 } else { MAX_COUNT } {
            let Some((rank, dropped)) = self.samples.pop_last() else { break };
            self.size -= dropped.value.len();
            self.limit = Some(rank);
        }
    }
}

/// The samples of the keys that a configuration names.
#[derive(Debug, Default)]
pub(super) struct Samples {
    /// The start of the values that are wanted.
    prefixes: Vec<Vec<u8>>,
    /// For each [`label`], the oldest values, the newest ones, and those with the lowest checksums.
    keys: Vec<(Vec<u8>, [Selection; 3])>,
    /// For the hash of each etcd key with a sample, the checksum of its last entry in the tree.
    last_crcs: HashMap<u64, Option<u32>>,
}

impl Samples {
    /// `labels` have the form `PROVIDER:VERSION:NAME`.
    pub(super) fn new(labels: &[String]) -> Self {
        let prefixes = labels.iter().map(|label| [Encrypted::PREFIX, label.as_bytes(), b":"].concat()).collect();
        Self { prefixes, ..Self::default() }
    }

    /// Considers an entry whose value has the [`label`] `name`. `message` is its `KeyValue`.
    pub(super) fn offer(&mut self, name: &[u8], revision: i64, crc: u32, message: &[u8]) {
        let Some(selections) = self.selections(name, message) else { return };
        let age = u128::from(revision.cast_unsigned()) << 32 | u128::from(crc);
        let mut sample = None;
        let [oldest, newest, between] = selections;
        for (selection, rank) in [(oldest, age), (newest, !age), (between, u128::from(crc))] {
            if matches!(selection.limit, Some(limit) if rank >= limit) {
                continue;
            }
            let copy = sample.get_or_insert_with(|| {
                let (key, value) = KeyValue::parse_message(message).map_or_default(|kv| (kv.key, kv.value));
                Arc::new(Sample { etcd_key: key.to_vec(), value: value.to_vec(), revision, crc })
            });
            selection.add(rank, Arc::clone(copy));
        }
    }

    fn selections(&mut self, name: &[u8], message: &[u8]) -> Option<&mut [Selection; 3]> {
        let position = self.keys.iter().position(|(known, _)| known == name).unwrap_or(self.keys.len());
        if position == self.keys.len() && position < MAX_KEYS {
            let value = KeyValue::parse_message(message).ok()?.value;
            self.prefixes.iter().find(|prefix| value.starts_with(prefix))?;
            self.keys.push((label(value).to_vec(), Default::default()));
        }
        self.keys.get_mut(position).map(|(_, selections)| selections)
    }

    /// Ends the offers. Then all entries of the tree must be passed to [`Self::follow`].
    pub(super) fn close(&mut self) {
        let selections = self.keys.iter().flat_map(|(_, selections)| selections);
        let samples = selections.flat_map(|selection| selection.samples.values());
        self.last_crcs = samples.map(|sample| (hash_key(&sample.etcd_key), None)).collect();
    }

    /// Notes the next entry of the tree, in the order of revisions.
    pub(super) fn follow(&mut self, key_hash: u64, crc: u32) {
        if let Some(last) = self.last_crcs.get_mut(&key_hash) {
            *last = Some(crc);
        }
    }

    /// Returns whether `opens` accepts the oldest and the newest live sample of a key of
    /// [`Needs::encryption_keys`](super::Needs::encryption_keys), or `None` if the key has no samples.
    ///
    /// If all samples are dead, one is enough, because those from free pages can be garbage.
    pub(super) fn try_key(&self, name: &str, opens: impl Fn(&Sample) -> bool) -> Option<bool> {
        let (_, selections) = self.keys.iter().find(|(label, _)| print_label(label) == name)?;
        let all = || selections.iter().flat_map(|selection| selection.samples.values());
        let live = || all().filter(|sample| self.last_crcs.get(&hash_key(&sample.etcd_key)) == Some(&Some(sample.crc)));
        let ends = live().min_by_key(|sample| sample.revision).zip(live().max_by_key(|sample| sample.revision));
        Some(ends.map_or_else(|| all().any(|sample| opens(sample)), |(oldest, newest)| opens(oldest) && opens(newest)))
    }
}

//! Remembers at which revisions the oldest and the newest keys of a backup were created.
//!
//! After a wipe or a rollback, a cluster creates other keys at these revisions. That still shows when it has passed its old
//! revision, and has compacted its history.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::sample::KeyId;

/// Numbers of the oldest and of the newest keys that are remembered.
const OLDEST: usize = 128;
const NEWEST: usize = 384;

/// The keys set at most an eighth of these bits. So each other key has a chance of 7 in 8 to be noticed.
const BITS: usize = 4096;

/// A bitmap with one bit for each remembered key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Creations {
    /// The revisions between the oldest and the newest keys.
    skipped: Range<i64>,
    /// In hex, so that a manifest needs only one line.
    bits: String,
}

impl Creations {
    pub(super) fn new(keys: impl Iterator<Item = KeyId> + Clone) -> Self {
        let mut revisions: Vec<_> = keys.clone().map(|key| key.created).collect();
        let first_new = revisions.len().saturating_sub(NEWEST);
        let mut nth = |index| *revisions.select_nth_unstable(index).1;
        let skipped = if first_new > OLDEST { nth(OLDEST)..nth(first_new) } else { 0..0 };
        let mut digits = [0; BITS / 4];
        for (index, bit) in keys.filter(|key| !skipped.contains(&key.created)).map(locate) {
            digits.get_mut(index).into_iter().for_each(|digit| *digit |= bit);
        }
        Self { skipped, bits: digits.into_iter().filter_map(|digit| char::from_digit(digit, 16)).collect() }
    }

    /// Returns true if the backup has certainly not had this key.
    pub(super) fn lacks(&self, key: KeyId) -> bool {
        let (index, bit) = locate(key);
        let digit = self.bits.as_bytes().get(index).and_then(|digit| char::from(*digit).to_digit(16));
        !self.skipped.contains(&key.created) && digit.is_some_and(|digit| digit & bit == 0)
    }
}

/// Returns the hex digit of a key, and its bit in that digit.
fn locate(key: KeyId) -> (usize, u32) {
    let position = crc32c::crc32c_append(crc32c::crc32c(&key.created.to_le_bytes()), &[key.tag]) as usize % BITS;
    (position / 4, 1 << (position % 4))
}

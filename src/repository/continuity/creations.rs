//! Remembers at which revisions some keys of a backup were created.
//!
//! After a wipe or a rollback, a cluster creates other keys at these revisions. That still shows when it has passed its old
//! revision, and has compacted its history.

use std::num::NonZeroU64;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::sample::KeyId;

/// About so many of the oldest keys, of the newest ones, and of those in between are remembered.
const OLDEST: usize = 96;
const NEWEST: usize = 320;
const BETWEEN: usize = 96;

/// The keys set about an eighth of these bits. So each other key has a chance of 7 in 8 to be noticed.
const BITS: usize = 4096;

/// A bitmap with one bit for each remembered key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Creations {
    /// The revisions between the oldest and the newest keys. Only the multiples of `step` among them are remembered.
    middle: Range<i64>,
    step: NonZeroU64,
    /// In hex, so that a manifest needs only one line.
    bits: String,
}

impl Creations {
    pub(super) fn new(keys: impl Iterator<Item = KeyId> + Clone) -> Self {
        let mut revisions: Vec<_> = keys.clone().map(|key| key.created).collect();
        let first_new = revisions.len().saturating_sub(NEWEST);
        let mut nth = |index| *revisions.select_nth_unstable(index).1;
        let middle = if first_new > OLDEST { nth(OLDEST).saturating_add(1)..nth(first_new) } else { 0..0 };
        let step = NonZeroU64::MIN.saturating_add((first_new.saturating_sub(OLDEST) / BETWEEN) as u64);
        let empty = Self { middle, step, bits: String::new() };
        let mut digits = [0; BITS / 4];
        for (index, bit) in keys.filter(|key| empty.covers(*key)).map(locate) {
            digits.get_mut(index).into_iter().for_each(|digit| *digit |= bit);
        }
        Self { bits: digits.into_iter().filter_map(|digit| char::from_digit(digit, 16)).collect(), ..empty }
    }

    /// Returns true if the backup has certainly not had this key.
    pub(super) fn lacks(&self, key: KeyId) -> bool {
        let (index, bit) = locate(key);
        let digit = self.bits.as_bytes().get(index).and_then(|digit| char::from(*digit).to_digit(16));
        self.covers(key) && digit.is_some_and(|digit| digit & bit == 0)
    }

    fn covers(&self, key: KeyId) -> bool {
        !self.middle.contains(&key.created) || key.created.unsigned_abs() % self.step == 0
    }
}

/// Returns the hex digit of a key, and its bit in that digit.
fn locate(key: KeyId) -> (usize, u32) {
    let position = crc32c::crc32c_append(crc32c::crc32c(&key.created.to_le_bytes()), &[key.tag]) as usize % BITS;
    (position / 4, 1 << (position % 4))
}

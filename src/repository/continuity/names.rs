//! Tells keys that were deleted and written again from keys that are gone. Both have lost their creation revision.

use serde::{Deserialize, Serialize};

use super::sample::{KeyId, is_lasting};
use crate::base::hex::hex;
use crate::snapshot::verify::HashedEntry;

/// For each [tag](KeyId::tag), the number of lasting keys that have it, modulo 256 and in hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Names(String);

impl Names {
    pub(super) fn take(live: &[HashedEntry]) -> Self {
        let mut counts = [0_u8; 256];
        for key in live.iter().filter(|key| is_lasting(key, false)) {
            if let Some(count) = counts.get_mut(usize::from(KeyId::of(key).tag)) {
                *count = count.wrapping_add(1);
            }
        }
        Self(hex(&counts))
    }

    /// Returns whether `later` has all these names. It has `added` more keys, and `recreated` old ones have gone.
    pub(super) fn remain_in(&self, later: &Self, added: u64, recreated: u64) -> bool {
        // Many new names would fill the places of the missing ones by chance.
        let is_telling = added <= recreated && added.saturating_mul(added) <= recreated.saturating_mul(64);
        // A count that has fallen wraps around, and so raises the sum.
        let gains = self.counts().zip(later.counts()).map(|(old, new)| Some(u64::from(new?.wrapping_sub(old?))));
        is_telling && self.0.len() == later.0.len() && gains.sum::<Option<u64>>() == Some(added)
    }

    fn counts(&self) -> impl Iterator<Item = Option<u8>> {
        self.0.as_bytes().chunks(2).map(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok())
    }
}

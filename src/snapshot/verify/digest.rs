//! Reduces an entry of bucket `key` to what its check needs, so that the entries of a whole database fit into memory.

use std::cell::RefCell;

use bbolt::{Digester, EntryRef};

use super::crc::combine_crcs;
use super::needs::label;
use super::samples::Samples;
use crate::snapshot::calico;
use crate::snapshot::file::hash_key;
use crate::snapshot::schema::proto::{append_varint, split_varint};
use crate::snapshot::schema::{KeyValue, Malformed, RevisionKey};

/// What the rules need of the value of an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct ValueFacts<'a> {
    pub(super) key_hash: u64,
    pub(super) lease: i64,
    /// How far `mod_revision` is ahead of the revision under which a put is stored. It is 0 in a correct entry.
    pub(super) lead: i64,
    /// The number of revisions between the creation of the key and this put.
    pub(super) age: i64,
    pub(super) is_valid: bool,
    pub(super) has_empty_key: bool,
    pub(super) is_of_kubernetes: bool,
    pub(super) is_ipam: bool,
    /// True for the key in which k3s and RKE2 keep their certificates, encrypted with the server token.
    pub(super) is_bootstrap: bool,
    /// The [`label`] of the key that has encrypted the value.
    pub(super) label: &'a [u8],
    /// The key, if it has a lease. An outline has it only with [`RevisionDigester::keeps_leased_keys`].
    pub(super) leased_key: &'a [u8],
    /// The CRC-32C of the value of a `leased_key` that can be a lock. The leased keys of Kubernetes are only Events and
    /// addresses, and those of Calico are reports.
    pub(super) lock_crc: Option<u32>,
}

impl<'a> ValueFacts<'a> {
    /// Reads the facts from a value or from its digest. `hash` is applied to the key in a value.
    pub(super) fn read(at: RevisionKey, entry: &EntryRef<'a>, hash: impl Fn(&[u8]) -> u64) -> Result<Self, Malformed> {
        match Digest::of(entry) {
            None => Self::parse(at, entry.value, hash),
            Some(Digest { facts, .. }) if facts.is_valid => Ok(facts),
            Some(_) => Err(format!("the value of revision {} is no valid KeyValue", at.revision.main)),
        }
    }

    fn parse(at: RevisionKey, value: &'a [u8], hash: impl Fn(&[u8]) -> u64) -> Result<Self, Malformed> {
        let kv = KeyValue::parse_message(value)?;
        // Two kinds of entries have no `mod_revision` and are correct: deletions, and the entry with an empty value
        // that `--bump-revision` adds.
        let has_mod_revision = !at.tombstone && !value.is_empty();
        let label = label(kv.value);
        let can_be_lock = kv.lease != 0 && !kv.is_of_kubernetes() && label.is_empty() && !calico::is_own_key(kv.key);
        Ok(Self {
            key_hash: hash(kv.key),
            lease: kv.lease,
            lead: if has_mod_revision { kv.mod_revision.saturating_sub(at.revision.main) } else { 0 },
            age: if has_mod_revision { at.revision.main.wrapping_sub(kv.create_revision) } else { 0 },
            is_valid: true,
            has_empty_key: kv.key.is_empty(),
            is_of_kubernetes: kv.is_of_kubernetes(),
            is_ipam: calico::is_ipam_key(kv.key),
            is_bootstrap: kv.key.starts_with(b"/bootstrap/"),
            label,
            leased_key: if kv.lease == 0 { &[] } else { kv.key },
            lock_crc: can_be_lock.then(|| crc32c::crc32c(kv.value)),
        })
    }
}

/// What an outline has in place of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Digest<'a> {
    pub(super) facts: ValueFacts<'a>,
    /// CRC-32C of the key and the value of the entry.
    pub(super) crc: u32,
    /// Length of the key and the value in bytes.
    pub(super) len: u32,
}

impl<'a> Digest<'a> {
    /// Returns `None` if the entry has its real value.
    pub(super) fn of(entry: &EntryRef<'a>) -> Option<Self> {
        Self::decode(entry.is_digest.then_some(entry.value)?)
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (key_hash, rest) = bytes.split_first_chunk()?;
        let (crc, rest) = rest.split_first_chunk()?;
        let (&flags, rest) = rest.split_first()?;
        let (len, rest) = split_varint(rest).ok()?;
        let (lease, rest) = split_varint(rest).ok()?;
        let (lead, rest) = split_varint(rest).ok()?;
        let (age, rest) = split_varint(rest).ok()?;
        let (label_len, rest) = split_varint(rest).ok()?;
        let (label, rest) = rest.split_at_checked(label_len.try_into().ok()?)?;
        let [has_lock_crc, is_valid, has_empty_key, is_of_kubernetes, is_ipam, is_bootstrap] =
            [32, 16, 8, 4, 2, 1].map(|bit| flags & bit != 0);
        let (lock_crc, leased_key) = rest.split_at_checked(if has_lock_crc { 4 } else { 0 })?;
        let lock_crc = lock_crc.try_into().ok().map(u32::from_le_bytes);
        let key_hash = u64::from_le_bytes(*key_hash);
        let [lease, lead, age] = [lease, lead, age].map(u64::cast_signed);
        let facts = ValueFacts {
            key_hash,
            lease,
            lead,
            age,
            is_valid,
            has_empty_key,
            is_of_kubernetes,
            is_ipam,
            is_bootstrap,
            label,
            leased_key,
            lock_crc,
        };
        Some(Self { facts, crc: u32::from_le_bytes(*crc), len: len.try_into().ok()? })
    }

    /// Appends the encoded digest. Most of its numbers are 0, so they are varints.
    fn append_to(self, out: &mut Vec<u8>) {
        let ValueFacts {
            key_hash,
            lease,
            lead,
            age,
            is_valid,
            has_empty_key,
            is_of_kubernetes,
            is_ipam,
            is_bootstrap,
            label,
            leased_key,
            lock_crc,
        } = self.facts;
        let flags = [lock_crc.is_some(), is_valid, has_empty_key, is_of_kubernetes, is_ipam, is_bootstrap];
        out.extend(key_hash.to_le_bytes());
        out.extend(self.crc.to_le_bytes());
        out.push(flags.into_iter().fold(0, |bits, flag| bits << 1 | u8::from(flag)));
        let [lease, lead, age] = [lease, lead, age].map(i64::cast_unsigned);
        for number in [self.len.into(), lease, lead, age, label.len() as u64] {
            append_varint(out, number);
        }
        out.extend(label);
        out.extend(lock_crc.into_iter().flat_map(u32::to_le_bytes));
        out.extend(leased_key);
    }

    /// Returns what `crc` becomes if the key and the value of the entry are appended to its data.
    pub(super) fn extend_crc(self, crc: u32) -> u32 {
        combine_crcs(crc, self.crc, self.len as usize)
    }
}

/// Returns the CRC-32C of the key and the value of an entry.
pub(crate) fn crc_of(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}

/// Replaces the values on pages of revisions. It hashes keys as the key revision table of an archive does, so that this
/// table can be written from an outline.
#[derive(Debug, Default)]
pub(super) struct RevisionDigester {
    /// True if the names of the keys with a lease are kept, which takes more memory.
    pub(super) keeps_leased_keys: bool,
    /// `Some` if encrypted values are kept.
    pub(super) samples: Option<RefCell<Samples>>,
}

impl Digester for RevisionDigester {
    fn selects(&self, first_key: &[u8]) -> bool {
        RevisionKey::parse(first_key).is_ok()
    }

    fn digest(&self, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let parsed =
            RevisionKey::parse(key).and_then(|at| Ok((at.revision.main, ValueFacts::parse(at, value, hash_key)?)));
        let ((revision, mut facts), crc) = (parsed.unwrap_or_default(), crc_of(key, value));
        if let Some(samples) = &self.samples
            && !facts.label.is_empty()
        {
            samples.borrow_mut().offer(facts.label, revision, crc, value);
        }
        if !self.keeps_leased_keys {
            (facts.leased_key, facts.lock_crc) = (&[], None);
        }
        Digest { facts, crc, len: u32::try_from(key.len() + value.len()).unwrap_or(u32::MAX) }.append_to(out);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_digest_is_read_as_it_was_written(
            (key_hash, lease, lead, age, crc, len) in any::<(u64, i64, i64, i64, u32, u32)>(),
            [is_valid, has_empty_key, is_of_kubernetes, is_ipam, is_bootstrap] in any::<[bool; 5]>(),
            (label, leased_key, lock_crc) in any::<(Vec<u8>, Vec<u8>, Option<u32>)>(),
        ) {
            let facts = ValueFacts {
                key_hash, lease, lead, age, is_valid, has_empty_key, is_of_kubernetes, is_ipam, is_bootstrap,
                label: &label, leased_key: &leased_key, lock_crc,
            };
            let (digest, mut value) = (Digest { facts, crc, len }, Vec::new());

            digest.append_to(&mut value);

            prop_assert_eq!(Digest::decode(&value), Some(digest));
        }
    }
}

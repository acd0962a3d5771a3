//! Ranges of keys, and the index in which they are searched. The index has all keys of a snapshot with their revisions.
//! It is used like etcd's treeIndex, but has no generations.

use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::OnceLock;

use bbolt::Defect;
use hashbrown::{DefaultHashBuilder, HashTable};

use crate::snapshot::schema::{Revision, RevisionKey};

/// The smallest key that a client can write. In etcd's API, this key as `range_end` means that the range has no end.
const NUL: &[u8] = b"\0";

/// Entry number that marks the end of a linked list of entries.
const NO_ENTRY: u32 = u32::MAX;
/// Bit in the stored size of a value that marks a deletion. The bit is free, because values in bbolt are shorter than
/// 2^31 bytes.
const TOMBSTONE: u32 = 1 << 31;

/// Range of keys from `start` (included) to `end` (excluded).
///
/// As in etcd's API, the end `\0` means that the range has no end. Unlike in etcd's API, a missing end means the same.
///
/// A range that is built from user input never contains the empty key. Clients can't write this key: only a
/// restore with `--bump-revision` creates an entry with an empty key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl KeyRange {
    /// Returns a range that contains only `key`. The range is empty if `key` is empty.
    pub fn single_key(key: &[u8]) -> Self {
        Self::nonempty_keys(key.to_vec(), Some([key, NUL].concat()))
    }

    /// Returns the range of the keys that begin with `prefix`. An empty prefix selects all keys.
    pub fn with_prefix(prefix: &[u8]) -> Self {
        let end = prefix.iter().rposition(|byte| *byte < u8::MAX).and_then(|last| {
            let mut end = prefix.get(..=last)?.to_vec();
            let byte = end.last_mut()?;
            *byte = byte.saturating_add(1);
            Some(end)
        });
        Self::nonempty_keys(prefix.to_vec(), end)
    }

    /// Returns the range from `start` to `end`, which are the fields `key` and `range_end` of an etcd request. The
    /// range has no end if `end` is a single NUL byte or `None`.
    pub fn between(start: &[u8], end: Option<&[u8]>) -> Self {
        Self::nonempty_keys(start.to_vec(), end.filter(|end| *end != NUL).map(<[u8]>::to_vec))
    }

    fn nonempty_keys(start: Vec<u8>, end: Option<Vec<u8>>) -> Self {
        Self { start: if start.is_empty() { NUL.to_vec() } else { start }, end }
    }

    /// Returns the range of all keys, including the empty key.
    pub(super) fn full() -> Self {
        Self { start: Vec::new(), end: None }
    }

    /// Returns whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_slice() && self.end.as_ref().is_none_or(|end| key < end.as_slice())
    }

    /// Returns the first key of the range. It is included.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// Returns the key at which the range ends, or `None` if the range has no end. The key is excluded.
    pub fn end_key(&self) -> Option<&[u8]> {
        self.end.as_deref()
    }
}

/// Index of every key in a snapshot, with its revisions.
///
/// The index stores the entries of each key as a linked list that starts with the newest entry, because most reads need
/// only this entry. An entry is identified by its number in bucket `key`, counted from 0.
#[derive(Debug, Default)]
pub struct KeyIndex {
    /// All keys, concatenated in the order in which they first occur in the file.
    key_bytes: Vec<u8>,
    /// Offset in `key_bytes` at which each key ends.
    key_ends: Vec<u64>,
    /// Number of the newest entry of each key.
    newest: Vec<u32>,
    /// Ids of all keys, sorted by key. The list is created when it is first needed.
    sorted_ids: OnceLock<Vec<u32>>,
    /// Length of the prefix that all keys of the snapshot have in common.
    common_prefix_len: usize,
    /// Main revision of each entry.
    main_revisions: Vec<i64>,
    /// Sub-revision of each entry.
    sub_revisions: Vec<u32>,
    /// For each entry, the number of the previous entry of the same key.
    previous: Vec<u32>,
    /// For each entry, the size of its value in bytes and the [`TOMBSTONE`] bit.
    value_sizes: Vec<u32>,
}

/// Number of a key in a [`KeyIndex`], counted from 0. The keys are numbered in the order in which they first occur in
/// the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyId(u32);

/// Number of an entry in bucket `key`, counted from 0. Entries are ordered by revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryNumber(u32);

impl EntryNumber {
    pub(super) fn index(self) -> u64 {
        self.0.into()
    }
}

impl KeyIndex {
    /// Returns the number of entries in bucket `key`: all stored versions and deletions of all keys.
    pub(super) fn entry_count(&self) -> u64 {
        self.main_revisions.len() as u64
    }

    /// Returns the oldest stored main revision, or `None` if the snapshot has no revisions.
    pub(super) fn oldest_revision(&self) -> Option<i64> {
        self.main_revisions.first().copied()
    }

    pub(super) fn key_by_id(&self, id: KeyId) -> &[u8] {
        let at = id.0 as usize;
        let end = self.key_ends.get(at).copied().unwrap_or_default();
        let start = at.checked_sub(1).and_then(|before| self.key_ends.get(before)).copied().unwrap_or_default();
        self.key_bytes
            .get(usize::try_from(start).unwrap_or_default()..usize::try_from(end).unwrap_or_default())
            .unwrap_or_default()
    }

    /// Returns the positions of the keys of `range` in the sorted list of all keys.
    pub(super) fn positions(&self, range: &KeyRange) -> Range<usize> {
        let sorted_ids = self.sorted_ids();
        let start = sorted_ids.partition_point(|id| self.key_by_id(KeyId(*id)) < range.start());
        let end = range
            .end_key()
            .map_or(sorted_ids.len(), |end| sorted_ids.partition_point(|id| self.key_by_id(KeyId(*id)) < end));
        start..end.max(start)
    }

    /// Returns the id of the key at this position in the sorted list of all keys.
    pub(super) fn key_id_at(&self, position_in_key_order: usize) -> Option<KeyId> {
        self.sorted_ids().get(position_in_key_order).copied().map(KeyId)
    }

    /// Returns the id of `key` if it is in the index. Returns `None` for the empty key, because clients can't write it:
    /// only a restore with `--bump-revision` creates an entry with an empty key.
    pub(super) fn find_key_id(&self, key: &[u8]) -> Option<KeyId> {
        if key.is_empty() {
            return None;
        }
        let found = self.sorted_ids().binary_search_by(|id| self.key_by_id(KeyId(*id)).cmp(key)).ok()?;
        self.key_id_at(found)
    }

    /// Returns the key of an entry in bucket `key`: its revision, and whether the entry is a deletion.
    pub(super) fn revision_key(&self, entry: EntryNumber) -> RevisionKey {
        let sub = self.sub_revisions.get(entry.0 as usize).copied().unwrap_or_default().into();
        let revision = Revision { main: self.main_revision(entry), sub };
        RevisionKey { revision, tombstone: self.packed_size(entry) & TOMBSTONE != 0 }
    }

    /// Returns the keys of all entries in bucket `key`, in their order.
    pub(super) fn revision_keys(&self) -> impl Iterator<Item = RevisionKey> + '_ {
        (0..).zip(&self.main_revisions).map(|(entry, _)| self.revision_key(EntryNumber(entry)))
    }

    /// Returns the size of the value of an entry in bytes.
    pub(super) fn value_size(&self, entry: EntryNumber) -> u32 {
        self.packed_size(entry) & !TOMBSTONE
    }

    fn packed_size(&self, entry: EntryNumber) -> u32 {
        self.value_sizes.get(entry.0 as usize).copied().unwrap_or_default()
    }

    /// Returns the numbers of all entries of a key, newest entry first.
    pub(super) fn versions(&self, id: KeyId) -> impl Iterator<Item = EntryNumber> + '_ {
        let newest = self.newest.get(id.0 as usize).copied().unwrap_or(NO_ENTRY);
        let previous =
            |entry: &u32| self.previous.get(*entry as usize).copied().filter(|previous| *previous != NO_ENTRY);
        std::iter::successors(Some(newest).filter(|entry| *entry != NO_ENTRY), previous).map(EntryNumber)
    }

    /// Returns the entry that contains the value of the key at `revision`, or `None` if the key did not exist at that
    /// revision.
    pub(super) fn live_entry(&self, id: KeyId, revision: i64) -> Option<EntryNumber> {
        let entry = self.versions(id).find(|entry| self.main_revision(*entry) <= revision)?;
        (self.packed_size(entry) & TOMBSTONE == 0).then_some(entry)
    }

    fn main_revision(&self, entry: EntryNumber) -> i64 {
        self.main_revisions.get(entry.0 as usize).copied().unwrap_or(i64::MAX)
    }

    /// Returns one entry for each key of `range` that was live at `revision`: the entry with the value of the key at
    /// that revision.
    pub(super) fn live_entries(&self, revision: i64, range: &KeyRange) -> EntrySet {
        let mut entries = EntrySet { words: vec![0; self.main_revisions.len().div_ceil(64)] };
        for (id, _) in (0..).map(KeyId).zip(&self.key_ends).filter(|(id, _)| range.contains(self.key_by_id(*id))) {
            if let Some(entry) = self.live_entry(id, revision) {
                entries.insert(entry);
            }
        }
        entries
    }

    fn sorted_ids(&self) -> &Vec<u32> {
        self.sorted_ids.get_or_init(|| {
            // To sort faster, each key id is paired with the first 8 bytes of its key after the common prefix of all
            // keys. These bytes usually differ, so whole keys are rarely compared.
            let head = |id: u32| {
                let rest = self.key_by_id(KeyId(id)).get(self.common_prefix_len..).unwrap_or_default();
                let mut head = [0; 8];
                head.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
                u64::from_be_bytes(head)
            };
            let keys = u32::try_from(self.key_ends.len()).unwrap_or(NO_ENTRY);
            let mut sorted: Vec<(u64, u32)> = (0..keys).map(|id| (head(id), id)).collect();
            sorted.sort_unstable_by(|(head, id), (other, second)| {
                head.cmp(other).then_with(|| self.key_by_id(KeyId(*id)).cmp(self.key_by_id(KeyId(*second))))
            });
            sorted.into_iter().map(|(_, id)| id).collect()
        })
    }
}

/// Set of entry numbers, stored as one bit for each entry.
#[derive(Debug)]
pub(super) struct EntrySet {
    words: Vec<u64>,
}

impl EntrySet {
    fn insert(&mut self, entry: EntryNumber) {
        if let Some(word) = self.words.get_mut(entry.0 as usize / 64) {
            *word |= 1 << (entry.0 % 64);
        }
    }

    pub(super) fn contains(&self, entry_number: u64) -> bool {
        let word =
            usize::try_from(entry_number / 64).ok().and_then(|word| self.words.get(word)).copied().unwrap_or_default();
        word & 1 << (entry_number % 64) != 0
    }

    pub(super) fn has_entries(&self) -> bool {
        self.words.iter().any(|word| *word != 0)
    }
}

/// Builds a [`KeyIndex`] from the entries of bucket `key`.
#[derive(Debug, Default)]
pub(super) struct KeyIndexBuilder {
    index: KeyIndex,
    /// Hash table of the key ids. The keys are hashed with a random seed, so that a crafted file can't cause
    /// collisions.
    ids: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl KeyIndexBuilder {
    /// Adds the next entry of bucket `key`. Entries must be added in file order, which is not checked. Returns a defect
    /// only if the index can't hold the entry.
    pub(super) fn push(
        &mut self,
        key: &[u8],
        revision: Revision,
        is_tombstone: bool,
        value_size: usize,
    ) -> Result<(), Defect> {
        let too_many = || {
            let message =
                format!("the snapshot has more than {NO_ENTRY} revisions or keys, which an index can not hold");
            Defect::new("index-size", message)
        };
        let entry = u32::try_from(self.index.main_revisions.len())
            .ok()
            .filter(|entry| *entry != NO_ENTRY)
            .ok_or_else(too_many)?;
        let sub = u32::try_from(revision.sub).map_err(|_| too_many())?;
        let size = u32::try_from(value_size).ok().filter(|size| size & TOMBSTONE == 0).ok_or_else(too_many)?;
        let id = self.intern(key).ok_or_else(too_many)?;
        let index = &mut self.index;
        let newest = index.newest.get_mut(id as usize).ok_or_else(too_many)?;
        index.previous.push(std::mem::replace(newest, entry));
        index.main_revisions.push(revision.main);
        index.sub_revisions.push(sub);
        index.value_sizes.push(if is_tombstone { size | TOMBSTONE } else { size });
        Ok(())
    }

    /// Returns the finished index of all added entries.
    pub(super) fn finish(self) -> KeyIndex {
        let mut index = self.index;
        index.key_bytes.shrink_to_fit();
        index.key_ends.shrink_to_fit();
        index.newest.shrink_to_fit();
        index.main_revisions.shrink_to_fit();
        index.sub_revisions.shrink_to_fit();
        index.previous.shrink_to_fit();
        index.value_sizes.shrink_to_fit();
        index
    }

    /// Returns the id of `key`. Adds the key if it is new. Returns `None` if the index can't hold more keys.
    fn intern(&mut self, key: &[u8]) -> Option<u32> {
        let Self { index, ids, hasher } = self;
        if let Some(id) = ids.find(hasher.hash_one(key), |id| index.key_by_id(KeyId(*id)) == key) {
            return Some(*id);
        }
        let id = u32::try_from(index.key_ends.len()).ok()?;
        let first = index.key_by_id(KeyId(0));
        let common = first.iter().zip(key).take_while(|(one, other)| one == other).count();
        index.common_prefix_len = if id == 0 { key.len() } else { index.common_prefix_len.min(common) };
        index.key_bytes.extend_from_slice(key);
        index.key_ends.push(index.key_bytes.len() as u64);
        index.newest.push(NO_ENTRY);
        ids.insert_unique(hasher.hash_one(key), id, |id| hasher.hash_one(index.key_by_id(KeyId(*id))));
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_contains_only_keys_with_the_prefix() {
        for (prefix, inside, outside) in [
            (&b"/a"[..], &[&b"/a"[..], b"/a\0", b"/a\xff\xff"][..], &[&b"/"[..], b"/b", b"/A"][..]),
            (b"a\xff", &[b"a\xff", b"a\xff\xff"], &[b"a\xfe", b"b"]),
            (b"\xff\xff", &[b"\xff\xff", b"\xff\xff\xff"], &[b"\xff", b"\xff\xfe"]),
            (b"", &[b"\0", b"a", b"\xff"], &[b""]),
        ] {
            let range = KeyRange::with_prefix(prefix);
            assert!(inside.iter().all(|key| range.contains(key)), "{prefix:?}");
            assert!(!outside.iter().any(|key| range.contains(key)), "{prefix:?}");
        }
    }

    #[test]
    fn nul_as_the_end_means_no_end() {
        let range = KeyRange::between(b"b", Some(b"\0"));

        assert!(range.contains(b"b") && range.contains(b"\xff\xff") && !range.contains(b"a"));
        assert_eq!(KeyRange::between(b"b", None), range);
        assert!(!KeyRange::between(b"b", Some(b"b")).contains(b"b"));
        assert!(!KeyRange::between(b"b", Some(b"a")).contains(b"a"));
    }

    #[test]
    fn no_range_contains_the_empty_key() {
        for range in [KeyRange::with_prefix(b""), KeyRange::between(b"", None), KeyRange::single_key(b"")] {
            assert!(!range.contains(b""));
        }
        assert!(!KeyRange::single_key(b"").contains(b"\0"));
    }

    #[test]
    fn range_of_one_key_contains_only_that_key() {
        let range = KeyRange::single_key(b"a");

        assert!(range.contains(b"a") && !range.contains(b"a\0") && !range.contains(b"b"));
    }

    fn index(changes: &[(&[u8], i64, i64, bool)]) -> KeyIndex {
        let mut builder = KeyIndexBuilder::default();
        for &(key, main, sub, tombstone) in changes {
            builder.push(key, Revision { main, sub }, tombstone, 3).unwrap();
        }
        builder.finish()
    }

    fn live(index: &KeyIndex, revision: i64) -> Vec<(&[u8], i64)> {
        let ids = (0..).map_while(|position| index.key_id_at(position));
        ids.filter_map(|id| {
            let entry = index.live_entry(id, revision)?;
            Some((index.key_by_id(id), index.revision_key(entry).revision.main))
        })
        .collect()
    }

    #[test]
    fn finds_the_live_keys_of_each_revision() {
        let index = index(&[
            (b"b", 2, 0, false),
            (b"a", 3, 0, false),
            (b"b", 3, 1, false),
            (b"b", 5, 0, true),
            (b"b", 7, 0, false),
        ]);

        assert_eq!(live(&index, 1), []);
        assert_eq!(live(&index, 2), [(&b"b"[..], 2)]);
        assert_eq!(live(&index, 4), [(&b"a"[..], 3), (b"b", 3)]);
        assert_eq!(live(&index, 5), [(&b"a"[..], 3)]);
        assert_eq!(live(&index, i64::MAX), [(&b"a"[..], 3), (b"b", 7)]);
        assert_eq!(index.entry_count(), 5);
    }

    #[test]
    fn finds_the_positions_of_a_range() {
        let index = index(&[(b"c", 2, 0, false), (b"", 3, 0, false), (b"a", 4, 0, false), (b"b", 5, 0, false)]);

        assert_eq!(index.positions(&KeyRange::with_prefix(b"")), 1..4);
        assert_eq!(index.positions(&KeyRange::between(b"b", None)), 2..4);
        assert_eq!(index.positions(&KeyRange::between(b"b", Some(b"c"))), 2..3);
        assert_eq!(index.positions(&KeyRange::between(b"c", Some(b"a"))), 3..3);
        assert_eq!(index.find_key_id(b"b").map(|id| index.key_by_id(id)), Some(&b"b"[..]));
        assert_eq!(index.find_key_id(b"bb"), None);
    }

    #[test]
    fn live_entries_are_the_newest_ones() {
        let index = index(&[(b"a", 2, 0, false), (b"b", 3, 0, false), (b"a", 4, 0, false), (b"b", 5, 0, true)]);

        let entries = index.live_entries(5, &KeyRange::with_prefix(b""));

        assert_eq!((0..5).filter(|entry| entries.contains(*entry)).collect::<Vec<_>>(), [2]);
        assert!(!index.live_entries(1, &KeyRange::with_prefix(b"")).has_entries());
        assert!(index.live_entries(4, &KeyRange::single_key(b"b")).contains(1));
    }
}

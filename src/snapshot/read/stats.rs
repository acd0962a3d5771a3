//! Computes statistics of the keys in a snapshot: number and size of keys by prefix, the largest values, and the keys
//! with the most versions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::index::KeyRange;
use super::store::SnapshotReader;
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::schema::RevisionKey;

/// Character that separates the directories in a key, if the key is read like a path.
const SEPARATOR: u8 = b'/';

/// Statistics of a group of keys, such as all keys with the same prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
pub struct KeyGroupStats {
    /// Number of live keys.
    pub keys: u64,
    /// Total size of the live keys in bytes, without their values.
    pub key_bytes: u64,
    /// Total size of the values of the live keys in bytes.
    pub value_bytes: u64,
    /// Number of stored key versions, including old versions of deleted keys. Deletions are not included.
    pub versions: u64,
    /// Number of stored deletions.
    pub tombstones: u64,
    /// Total size of the values of all stored key versions in bytes.
    pub version_bytes: u64,
}

/// A key with a large value, or with many stored versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopKey {
    /// Name of the key.
    pub key: Vec<u8>,
    /// Size of the value in bytes, or number of stored versions. The meaning depends on the list that contains the key.
    pub number: u64,
}

/// Statistics of the changes in a span of revisions, for example the revisions 100 to 199.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
pub struct RevisionSpanStats {
    /// First revision of the span.
    pub first: i64,
    /// Last revision of the span, which is included.
    pub last: i64,
    /// Number of key versions that were stored in the span, without deletions.
    pub versions: u64,
    /// Number of stored deletions.
    pub tombstones: u64,
    /// Total size of the values that were stored in the span, in bytes.
    pub version_bytes: u64,
}

/// Statistics of the keys in a snapshot at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySpaceStats {
    /// Revision at which the live keys are counted.
    pub revision: i64,
    /// Statistics of all keys.
    pub total: KeyGroupStats,
    /// Prefix and statistics of each group of keys, sorted by prefix.
    pub groups: Vec<(Vec<u8>, KeyGroupStats)>,
    /// Keys with the largest values, largest value first.
    pub largest: Vec<TopKey>,
    /// Keys with the most stored versions, most versions first.
    pub most_rewritten: Vec<TopKey>,
    /// Number and size of the changes over time, from the oldest stored revision to `revision`. All spans cover the
    /// same number of revisions, except for the last span.
    pub spans: Vec<RevisionSpanStats>,
}

impl KeyGroupStats {
    fn add_stats(&mut self, other: &Self) {
        self.keys += other.keys;
        self.key_bytes += other.key_bytes;
        self.value_bytes += other.value_bytes;
        self.versions += other.versions;
        self.tombstones += other.tombstones;
        self.version_bytes += other.version_bytes;
    }
}

impl SnapshotReader {
    /// Computes statistics of the keys of `ranges`, which must not overlap, at `revision`. The sizes come from the
    /// index, so no values are read.
    ///
    /// The keys are grouped by their first `prefix_depth` directories. The lists of the largest values and of the most
    /// versions have at most `top_count` keys. The changes are counted in at most `max_revision_spans` spans.
    ///
    /// # Errors
    /// The errors of [`SnapshotReader::resolve_revision`] and [`SnapshotReader::ensure_index`].
    pub fn stats(
        &self,
        ranges: &[KeyRange],
        revision: Option<i64>,
        prefix_depth: usize,
        top_count: usize,
        max_revision_spans: usize,
        progress: &dyn Progress,
    ) -> Result<KeySpaceStats> {
        let revision = self.resolve_revision(revision)?;
        let index = self.ensure_index(progress)?;
        let mut total = KeyGroupStats::default();
        let mut groups = BTreeMap::<&[u8], KeyGroupStats>::new();
        let first_revision = index.oldest_revision().unwrap_or(revision).min(revision);
        let mut spans = SpanCounter::new(first_revision, revision, max_revision_spans);
        let (mut largest, mut most_versions) = (TopKeyCollector::new(top_count), TopKeyCollector::new(top_count));
        let positions = ranges.iter().flat_map(|range| index.positions(range));
        for id in positions.filter_map(|position| index.key_id_at(position)) {
            let key = index.key_by_id(id);
            let mut one = KeyGroupStats::default();
            for entry in index.versions(id) {
                let (at, value_bytes) = (index.revision_key(entry), u64::from(index.value_size(entry)));
                if at.revision.main > revision {
                    continue;
                }
                if one.versions + one.tombstones == 0 && !at.tombstone {
                    one.keys = 1;
                    one.key_bytes = key.len() as u64;
                    one.value_bytes = value_bytes;
                    largest.offer(value_bytes, key);
                }
                one.versions += u64::from(!at.tombstone);
                one.tombstones += u64::from(at.tombstone);
                one.version_bytes += value_bytes;
                spans.count_change(at, value_bytes);
            }
            if one.versions + one.tombstones == 0 {
                continue;
            }
            most_versions.offer(one.versions, key);
            total.add_stats(&one);
            groups.entry(leading_dirs(key, prefix_depth)).or_default().add_stats(&one);
        }
        let groups = groups.into_iter().map(|(prefix, group)| (prefix.to_vec(), group)).collect();
        Ok(KeySpaceStats {
            revision,
            total,
            groups,
            largest: largest.into_sorted(),
            most_rewritten: most_versions.into_sorted(),
            spans: spans.counted,
        })
    }
}

/// Counts the changes in each span of revisions.
struct SpanCounter {
    first: i64,
    width: i64,
    counted: Vec<RevisionSpanStats>,
}

impl SpanCounter {
    /// Divides the revisions from `first_revision` to `last_revision` into at most `max_spans` spans of equal length.
    /// The last span can be shorter.
    fn new(first_revision: i64, last_revision: i64, max_spans: usize) -> Self {
        let revisions = last_revision.saturating_sub(first_revision).saturating_add(1).max(1);
        let max_spans = i64::try_from(max_spans).unwrap_or(i64::MAX).clamp(0, revisions);
        let width = revisions.checked_div(max_spans).map_or(1, |width| width + i64::from(revisions % max_spans != 0));
        let count = if max_spans == 0 { 0 } else { (revisions - 1) / width + 1 };
        let span = |number: i64| RevisionSpanStats {
            first: first_revision + number * width,
            last: last_revision.min((first_revision + number * width).saturating_add(width - 1)),
            ..RevisionSpanStats::default()
        };
        Self { first: first_revision, width, counted: (0..count).map(span).collect() }
    }

    fn count_change(&mut self, revision_key: RevisionKey, value_bytes: u64) {
        let number =
            usize::try_from(revision_key.revision.main.saturating_sub(self.first) / self.width).unwrap_or(usize::MAX);
        if let Some(span) = self.counted.get_mut(number) {
            span.versions += u64::from(!revision_key.tombstone);
            span.tombstones += u64::from(revision_key.tombstone);
            span.version_bytes += value_bytes;
        }
    }
}

/// Returns the first `max_directories` directories of `key`, if the key is read like a path. For example, the first 2
/// directories of `/a/b/c` are `/a/b/`.
fn leading_dirs(key: &[u8], max_directories: usize) -> &[u8] {
    let separators = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == SEPARATOR).map(|(at, _)| at);
    let end = separators.take(max_directories).last().map_or(0, |at| at + 1);
    let leading = usize::from(max_directories > 0 && end == 0 && key.first() == Some(&SEPARATOR));
    key.get(..end.max(leading)).unwrap_or_default()
}

/// Collects the keys with the greatest numbers. If two numbers are equal, the smaller key is preferred.
struct TopKeyCollector<'a> {
    limit: usize,
    heap: BinaryHeap<(Reverse<u64>, &'a [u8])>,
}

impl<'a> TopKeyCollector<'a> {
    fn new(max_keys: usize) -> Self {
        Self { limit: max_keys, heap: BinaryHeap::new() }
    }

    fn offer(&mut self, size_or_count: u64, key: &'a [u8]) {
        self.heap.push((Reverse(size_or_count), key));
        if self.heap.len() > self.limit {
            self.heap.pop();
        }
    }

    fn into_sorted(self) -> Vec<TopKey> {
        let sorted = self.heap.into_sorted_vec();
        sorted.into_iter().map(|(Reverse(number), key)| TopKey { key: key.to_vec(), number }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_prefix_has_at_most_depth_parts() {
        for (key, depth, expected) in [
            (&b"/a/b/c"[..], 1, &b"/a/"[..]),
            (b"/a/b/c", 2, b"/a/b/"),
            (b"/a/b/c", 3, b"/a/b/"),
            (b"/a", 1, b"/"),
            (b"a/b/c", 1, b"a/"),
            (b"a/b/c", 2, b"a/b/"),
            (b"plain", 1, b""),
            (b"/a/b", 0, b""),
            (b"//b", 1, b"//"),
            (b"a/", 1, b"a/"),
        ] {
            assert_eq!(leading_dirs(key, depth), expected, "{} at {depth}", String::from_utf8_lossy(key));
        }
    }

    #[test]
    fn spans_cover_every_revision_once() {
        for (first, last, most) in [(1, 10, 3), (1, 10, 10), (5, 5, 4), (1, 3, 10), (2, 21, 6), (7, i64::MAX, 10)] {
            let spans = SpanCounter::new(first, last, most).counted;

            assert!(!spans.is_empty() && spans.len() <= most, "{first} to {last} in {most}");
            assert_eq!((spans[0].first, spans[spans.len() - 1].last), (first, last));
            assert!(spans.windows(2).all(|pair| pair[0].last + 1 == pair[1].first));
            assert!(spans.iter().all(|span| span.first <= span.last));
        }
        assert_eq!(SpanCounter::new(1, 10, 0).counted, []);
    }

    #[test]
    fn keeps_the_greatest_numbers_and_the_first_of_equal_ones() {
        let mut best = TopKeyCollector::new(2);
        for (number, key) in [(1, &b"a"[..]), (5, b"d"), (5, b"c"), (2, b"b"), (5, b"e")] {
            best.offer(number, key);
        }

        let found: Vec<_> = best.into_sorted().into_iter().map(|top| (top.number, top.key)).collect();
        assert_eq!(found, [(5, b"c".to_vec()), (5, b"d".to_vec())]);
    }
}

//! Sets of key ranges: the permissions of a user, and the keys that a WAL refers to.

use crate::snapshot::read::KeyRange;

/// Returns the keys that the fields `key` and `range_end` of a request select.
pub(in crate::member) fn key_range(key: &[u8], end: &[u8]) -> KeyRange {
    if end.is_empty() { KeyRange::single_key(key) } else { KeyRange::between(key, Some(end)) }
}

/// Sorted ranges with gaps between them.
#[derive(Debug, Default)]
pub(super) struct RangeSet(Vec<KeyRange>);

impl FromIterator<KeyRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| range.contains(range.start())).collect();
        ranges.sort_unstable_by(|a, b| a.start().cmp(b.start()));
        ranges.dedup_by(|next, last| {
            let touches = last.end_key().is_none_or(|end| next.start() <= end);
            if touches && !reaches(last, next) {
                *last = KeyRange::between(last.start(), next.end_key());
            }
            touches
        });
        Self(ranges)
    }
}

impl RangeSet {
    fn find(&self, key: &[u8]) -> Option<&KeyRange> {
        let last = self.0.partition_point(|range| range.start() <= key).checked_sub(1)?;
        self.0.get(last).filter(|range| range.contains(key))
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    /// Returns whether the set has all keys of a range. The start counts even if the range is empty.
    pub(super) fn covers(&self, range: &KeyRange) -> bool {
        self.find(range.start()).is_some_and(|found| reaches(found, range))
    }
}

/// Returns whether `range` ends at or after the end of `other`.
fn reaches(range: &KeyRange, other: &KeyRange) -> bool {
    range.end_key().is_none_or(|end| other.end_key().is_some_and(|other| other <= end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_ranges_that_touch() {
        let range = |(key, end): (&str, &str)| key_range(key.as_bytes(), end.as_bytes());
        let ranges = [("c", "e"), ("a", "c"), ("b", ""), ("g", ""), ("k", "h"), ("x", "\0"), ("y", "z")];
        let set: RangeSet = ranges.into_iter().map(range).collect();

        for covered in [("a", "e"), ("g", ""), ("d", "a"), ("z", "\0")] {
            assert!(set.covers(&range(covered)), "{covered:?}");
        }
        for other in [("a", "f"), ("e", ""), ("g", "h"), ("k", ""), ("f", "a"), ("a", "\0")] {
            assert!(!set.covers(&range(other)), "{other:?}");
        }
    }
}

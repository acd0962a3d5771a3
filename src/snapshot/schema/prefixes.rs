//! Groups keys by their first two folders, for the counts in a report.

use std::collections::BTreeMap;

use super::folder;

/// Number of prefixes that are counted apart. The keys of further ones count for the empty prefix.
const MAX_PREFIXES: usize = 20;

/// The prefixes that were seen so far. The position 0 stands for the empty one.
#[derive(Debug)]
pub struct Prefixes(Vec<Vec<u8>>);

impl Default for Prefixes {
    fn default() -> Self {
        Self(vec![Vec::new()])
    }
}

impl Prefixes {
    /// Returns the position of the prefix of `key`.
    pub fn position(&mut self, key: &[u8]) -> usize {
        let prefix = folder(key, 0, 2);
        match self.0.iter().position(|known| known == prefix) {
            Some(position) => position,
            None if self.0.len() > MAX_PREFIXES => 0,
            None => {
                self.0.push(prefix.to_vec());
                self.0.len() - 1
            }
        }
    }

    /// Returns how often each prefix occurs among `positions`. The prefixes are escaped text.
    pub fn count(&self, positions: impl IntoIterator<Item = usize>) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::<_, u64>::new();
        for prefix in positions.into_iter().filter_map(|position| self.0.get(position)) {
            *counts.entry(prefix).or_default() += 1;
        }
        counts.into_iter().map(|(prefix, count)| (prefix.escape_ascii().to_string(), count)).collect()
    }
}

//! Parses the version of an etcd server, and detects releases with known bugs.

/// Version of an etcd server, such as `3.5.30`. Suffixes such as `-rc.1` are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EtcdVersion {
    /// Major version, for example 3 in `3.5.30`.
    pub major: u32,
    /// Minor version, for example 5 in `3.5.30`.
    pub minor: u32,
    /// Patch version, for example 30 in `3.5.30`.
    pub patch: u32,
}

impl EtcdVersion {
    /// Parses an etcd version such as `3.5.30` or `3.5.30-custom`. The suffix is ignored. Returns `None` if `text` is
    /// not a version.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.split(['-', '+']).next()?;
        let mut numbers = text.split('.').map(|number| number.parse::<u32>().ok());
        let version = Self { major: numbers.next()??, minor: numbers.next()??, patch: numbers.next()?? };
        numbers.next().is_none().then_some(version)
    }

    /// Returns whether a watch of old revisions can lack deletions, if one of the revisions was just compacted (etcd
    /// issues 18089 and 19179).
    pub fn loses_deletions(self) -> bool {
        match (self.major, self.minor) {
            (3, 4) => self.patch < 36,
            (3, 5) => self.patch < 18,
            line => line < (3, 4),
        }
    }

    /// Returns whether a crash during a defragmentation applies entries twice, so that the members differ (etcd pull
    /// request 14685).
    pub fn has_defrag_bug(self) -> bool {
        (self.major, self.minor) == (3, 5) && self.patch < 6
    }

    /// Returns whether a defragmentation adds to the `db.tmp` that an interrupted one has left, which brings deleted keys
    /// back (etcd pull request 11613).
    pub fn reuses_defrag_file(self) -> bool {
        (self.major, self.minor) == (3, 4) && self.patch < 4
    }

    /// Returns whether the etcd release has the data loss bug of etcd 3.5.0, 3.5.1 and 3.5.2.
    ///
    /// With the bug, an etcd server that is killed under load can lose writes, or its data can differ from the other
    /// members. The etcd project advises against these releases.
    pub fn has_data_loss_bug(self) -> bool {
        self.major == 3 && self.minor == 5 && self.patch <= 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_releases_with_the_data_loss_bug() {
        for (text, loses) in [
            ("3.4.23", false),
            ("3.5.0", true),
            ("3.5.2", true),
            ("3.5.1-custom", true),
            ("3.5.3", false),
            ("3.6.0", false),
        ] {
            assert_eq!(loses, EtcdVersion::parse(text).unwrap().has_data_loss_bug(), "{text}");
        }
        for text in ["", "3.5", "3.5.1.2", "three"] {
            assert_eq!(None, EtcdVersion::parse(text), "{text}");
        }
    }
}

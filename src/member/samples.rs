//! Picks a few changes of a database, by which two members can be compared without reading all of their data.
//!
//! A stored change is never altered. So after the same compaction, two databases of one history have the same samples,
//! as far as both reach.

use std::ops::ControlFlow;

use bbolt::{Bucket, Database, ReadAt, ReadError};

use crate::snapshot::schema::{Revision, RevisionKey};

/// The main revision of a put, and the CRC of what it has stored.
type Sample = (i64, u32);

/// Returns the first put from each of the revisions 2, 4, 8 and so on. Deletions are left out, because the releases of
/// etcd differ in which ones a compaction keeps.
pub(super) fn read_samples<R: ReadAt>(database: &Database<R>, key_bucket: &Bucket) -> Result<Vec<Sample>, ReadError> {
    let mut samples: Vec<Sample> = Vec::new();
    for main in (1..i64::BITS - 1).map(|exponent| 1 << exponent) {
        if samples.last().is_some_and(|(revision, _)| *revision >= main) {
            continue;
        }
        let mut found = None;
        database.for_each_entry_from(key_bucket, &Revision { main, sub: 0 }.to_bytes(), &mut |entry| {
            let put = RevisionKey::parse(entry.key).ok().filter(|at| !at.tombstone);
            found = put.map(|at| (at.revision.main, crc32c::crc32c(entry.value)));
            if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let Some(sample) = found else { break };
        samples.push(sample);
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bbolt::{EntryMap, build_database};

    use super::*;
    use crate::snapshot::schema::buckets;

    #[test]
    fn takes_the_first_put_from_each_power_of_two_once() {
        let at = |main, tombstone| RevisionKey { revision: Revision { main, sub: 0 }, tombstone }.to_bytes();
        let changes = [(3, false), (4, true), (5, false), (6, false), (70, false), (200, true)];
        let entries: EntryMap =
            changes.into_iter().map(|(main, tombstone)| (at(main, tombstone), b"123456789".to_vec())).collect();
        let bytes = build_database(4096, &BTreeMap::from([(buckets::KEY.to_vec(), entries)])).unwrap();
        let database = Database::open(bytes).unwrap();

        let samples = read_samples(&database, &database.bucket(buckets::KEY).unwrap().unwrap()).unwrap();

        assert_eq!([3, 5, 70].map(|revision| (revision, 0xe306_9283)), samples[..]);
    }
}

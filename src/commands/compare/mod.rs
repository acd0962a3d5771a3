//! Finds the differences between two snapshots or live clusters.

mod growth;
mod keys;

use std::sync::Arc;

pub use growth::{FindKind, Growth};
pub use keys::{KeyChangeKind, KeyDiffCounts, KeyDifference, KeySource, KeySpaceComparer};

use super::open::{Input, Opened, read_metadata};
use crate::base::error::{Error, Result};
use crate::base::option::{Choice, PREFIX};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::risk::Accepted;
use crate::base::timing::timed;
use crate::client::{ClusterAccess, ClusterKeyReader, ClusterMetadata};
use crate::snapshot::read::{KeyRange, SnapshotReader};

/// One side of a comparison.
#[derive(Debug)]
pub enum Side {
    /// A snapshot, or a moment of a repository.
    Snapshot(Input),
    /// A running cluster.
    Cluster(ClusterAccess),
}

/// Options of [`compare`].
#[derive(Debug, Clone)]
pub struct CompareOptions {
    /// Prefixes of the compared keys, sorted. None begins with another one. An empty prefix selects all keys.
    pub prefixes: Vec<Vec<u8>>,
    /// The prefixes as they were given, even those inside another one. Each must match a key of A or B.
    pub given_prefixes: Vec<Vec<u8>>,
    /// The risks that do not stop the comparison.
    pub accepted: Accepted,
    /// Revision at which A is read. `None` is the newest one.
    pub revision_a: Option<i64>,
    /// Revision at which B is read. `None` is the newest one.
    pub revision_b: Option<i64>,
    /// True if the differences contain the values.
    pub with_values: bool,
    /// True if members, leases, users, roles, alarms and versions are read too. This happens only without a prefix, and
    /// if both sides are read at their newest revision.
    pub with_metadata: bool,
    /// True if a key that was written again with the same value and lease counts as the same.
    pub ignore_rewritten: bool,
    /// Maximum number of differences that are passed on. The others are only counted.
    pub max_differences: usize,
    /// Groups the objects of Kubernetes in [`Comparison::growth`].
    pub find_kind: FindKind,
}

/// Summary of a comparison.
#[derive(Debug)]
pub struct Comparison {
    /// Revision at which A was read.
    pub revision_a: i64,
    /// Revision at which B was read.
    pub revision_b: i64,
    /// Numbers of keys for each kind of difference.
    pub counts: KeyDiffCounts,
    /// The sums of all differences by prefix.
    pub growth: Vec<Growth>,
    /// Metadata of A and B, see [`CompareOptions::with_metadata`].
    pub metadata: Option<(ClusterMetadata, ClusterMetadata)>,
    /// Warnings about the opened files.
    pub warnings: Problems,
}

/// Compares the keys of `a` and `b`, and passes the differences to `found` in batches, in key order.
pub async fn compare(
    a: Side,
    b: Side,
    options: &CompareOptions,
    progress: &dyn Progress,
    mut found: impl FnMut(Vec<KeyDifference>) -> Result<()>,
) -> Result<Comparison> {
    let mut ranges = options.prefixes.iter().map(|prefix| KeyRange::with_prefix(prefix));
    let range = &ranges.next().unwrap_or_else(|| KeyRange::with_prefix(b""));
    // Clusters are contacted first, because opening a file can take minutes.
    let newest_a = a.probe(range, options.revision_a).await?;
    let newest_b = b.probe(range, options.revision_b).await?;
    let mut warnings = Problems::default();
    let a = timed!("opening A", a.open(options.revision_a, Choice::A, &mut warnings, progress))?;
    let b = timed!("opening B", b.open(options.revision_b, Choice::B, &mut warnings, progress))?;
    let with_metadata = options.with_metadata
        && options.prefixes.iter().all(Vec::is_empty)
        && a.is_newest(newest_a)
        && b.is_newest(newest_b);
    // A cluster is read last. Its revision could be compacted while the index of a snapshot is built.
    let is_a_live = matches!(a, OpenSide::Cluster(..));
    let a = Box::pin(async { timed!("reading A", a.read(range, with_metadata, progress).await) });
    let b = Box::pin(async { timed!("reading B", b.read(range, with_metadata, progress).await) });
    let ((mut a, metadata_a), (mut b, metadata_b)) = if is_a_live {
        let b = b.await?;
        (a.await?, b)
    } else {
        (a.await?, b.await?)
    };
    let mut risks = Problems::default();
    for prefix in options.given_prefixes.iter().filter(|prefix| !prefix.is_empty()) {
        let wanted = &KeyRange::with_prefix(prefix);
        if !(a.has_key(wanted, range, progress).await? || b.has_key(wanted, range, progress).await?) {
            let given = PREFIX.text(&prefix.escape_ascii().to_string());
            let message = format!("{given} matches no key of A or B, so it compares nothing; check its spelling");
            risks.extend([Problem::risk(ProblemId::PrefixUnmatched, message)]);
        }
    }
    warnings.extend(options.accepted.check(risks)?);
    let mut comparer = KeySpaceComparer::new(a, b, options.with_values).followed_by(ranges);
    let (mut remaining, mut tally) = (options.max_differences, growth::Tally::new(options.find_kind));
    let walk = async {
        while let Some(mut batch) = comparer.next_differences(progress).await? {
            batch.retain(|difference| !options.ignore_rewritten || difference.change != KeyChangeKind::Rewritten);
            for difference in &batch {
                tally.add(difference);
            }
            batch.truncate(remaining);
            remaining -= batch.len();
            if !batch.is_empty() {
                found(batch)?;
            }
        }
        Ok::<_, Error>(())
    };
    timed!("comparing the keys", Box::pin(walk).await)?;
    let mut counts = comparer.counts_so_far();
    if options.ignore_rewritten {
        counts.same += counts.rewritten;
        counts.rewritten = 0;
    }
    let (revision_a, revision_b) = comparer.revisions();
    Ok(Comparison {
        revision_a,
        revision_b,
        counts,
        growth: tally.finish(),
        metadata: metadata_a.zip(metadata_b),
        warnings,
    })
}

impl Side {
    /// Checks that the keys of a cluster can be read, and returns its newest revision. Returns `None` for a snapshot.
    async fn probe(&self, range: &KeyRange, revision: Option<i64>) -> Result<Option<i64>> {
        let Self::Cluster(access) = self else { return Ok(None) };
        let keys = ClusterKeyReader::open(access, range.start(), range.end_key(), revision).await?;
        Ok(Some(keys.newest_revision()))
    }

    fn open(
        self,
        revision: Option<i64>,
        choice: Choice,
        warnings: &mut Problems,
        progress: &dyn Progress,
    ) -> Result<OpenSide> {
        match self {
            Self::Snapshot(input) => {
                let Opened { reader, revision, warnings: found, .. } = input.open(revision, choice, progress)?;
                warnings.extend(found);
                Ok(OpenSide::Snapshot(reader, revision))
            }
            Self::Cluster(access) => Ok(OpenSide::Cluster(access, revision)),
        }
    }
}

/// A side whose file is open, with the revision at which it is read.
enum OpenSide {
    Snapshot(Arc<SnapshotReader>, Option<i64>),
    Cluster(ClusterAccess, Option<i64>),
}

impl OpenSide {
    /// Returns whether the side is read at its newest revision. `probed` is the result of [`Side::probe`].
    fn is_newest(&self, probed: Option<i64>) -> bool {
        match self {
            Self::Snapshot(reader, revision) => revision.is_none_or(|revision| revision == reader.current_revision()),
            Self::Cluster(_, revision) => revision.is_none() || *revision == probed,
        }
    }

    async fn read(
        self,
        range: &KeyRange,
        with_metadata: bool,
        progress: &dyn Progress,
    ) -> Result<(KeySource, Option<ClusterMetadata>)> {
        match self {
            Self::Snapshot(reader, revision) => {
                let mut metadata = with_metadata.then(|| read_metadata(&reader)).transpose()?;
                if let Some(metadata) = &mut metadata {
                    metadata.leases =
                        reader.leases(progress)?.iter().map(|held| (held.lease.id, held.lease.ttl)).collect();
                }
                Ok((KeySource::from_snapshot(reader, range, revision, progress)?, metadata))
            }
            Self::Cluster(access, revision) => {
                let keys = ClusterKeyReader::open(&access, range.start(), range.end_key(), revision).await?;
                let metadata = if with_metadata { Some(keys.metadata().await?) } else { None };
                Ok((KeySource::from_cluster(keys), metadata))
            }
        }
    }
}

//! The Python function `compare_key_spaces`, which finds the differences between two snapshots or clusters.

use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::ClusterAccessFromPython;
use super::snapshot::{
    LazySnapshotReader, OpenSnapshotAtRevision, SnapshotInputFromPython, read_metadata_without_leases,
};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::client::{ClusterAccess, ClusterKeyReader, ClusterMetadata};
use crate::commands::compare::{KeyChangeKind, KeyDiffCounts, KeySource, KeySpaceComparer};
use crate::snapshot::read::KeyRange;

/// A snapshot or a cluster, as Python passes it to a comparison.
#[derive(FromPyObject)]
pub(super) enum SnapshotOrClusterFromPython<'py> {
    Snapshot(SnapshotInputFromPython<'py>),
    Cluster(ClusterAccessFromPython),
}

/// One side of a comparison: a snapshot or a cluster, and the revision at which its keys are read.
struct ComparisonSide {
    source: SnapshotOrCluster,
    /// Revision at which the keys are read, or `None` for the newest revision.
    revision: Option<i64>,
    /// The flag that sets `revision`.
    flag: &'static str,
    /// Newest revision of the snapshot or cluster when it was first opened, or 0 until then. Only
    /// `is_at_newest_revision` uses it, because a cluster may have a newer revision by the time its keys are read.
    newest_revision: i64,
}

enum SnapshotOrCluster {
    Snapshot(LazySnapshotReader),
    Cluster(ClusterAccess),
}

struct ComparisonOptions {
    range: KeyRange,
    /// The ranges that are compared after `range`.
    later_ranges: Vec<KeyRange>,
    with_values: bool,
    /// True if members, leases, users, roles, alarms and versions are compared, too. This happens only if both sides
    /// are read at their newest revision.
    with_metadata: bool,
    ignore_rewritten: bool,
    max_differences: usize,
}

/// Summary of a comparison. The individual differences are sent to Python separately, as events.
#[derive(IntoPyObject)]
struct ComparisonSummary {
    revision_a: i64,
    revision_b: i64,
    counts: KeyDiffCounts,
    metadata: Option<(ClusterMetadata, ClusterMetadata)>,
    warnings: Vec<String>,
}

/// Creates a task that compares the keys of `a` and `b`. The task sends the differences in events called `found`.
#[pyfunction]
#[pyo3(signature = (
    a, b, *, prefixes, revision_a, revision_b, with_values, with_metadata, ignore_rewritten, max_differences
))]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
pub(super) fn compare_key_spaces(
    py: Python<'_>,
    a: SnapshotOrClusterFromPython<'_>,
    b: SnapshotOrClusterFromPython<'_>,
    prefixes: Vec<Vec<u8>>,
    revision_a: Option<i64>,
    revision_b: Option<i64>,
    with_values: bool,
    with_metadata: bool,
    ignore_rewritten: bool,
    max_differences: usize,
) -> PyResult<PyStartableTask> {
    let mut ranges = prefixes.iter().map(|prefix| KeyRange::with_prefix(prefix));
    let options = ComparisonOptions {
        range: ranges.next().unwrap_or_else(|| KeyRange::with_prefix(b"")),
        later_ranges: ranges.collect(),
        with_values,
        // With a prefix, metadata such as leases, users and roles is not compared.
        with_metadata: with_metadata && prefixes.iter().all(Vec::is_empty),
        ignore_rewritten,
        max_differences,
    };
    let sides = (a.at_revision(py, revision_a, "--revision-a")?, b.at_revision(py, revision_b, "--revision-b")?);
    let work = |reporter: Arc<TaskReporter>| async move {
        compare_sides_and_send_differences(sides, &options, &reporter).await
    };
    Ok(PyStartableTask::from_async_function(Duration::ZERO, work))
}

async fn compare_sides_and_send_differences(
    (mut a, mut b): (ComparisonSide, ComparisonSide),
    options: &ComparisonOptions,
    reporter: &TaskReporter,
) -> Result<ComparisonSummary> {
    // Any cluster is contacted before any snapshot file is opened, because opening can take minutes and connection
    // problems should be reported immediately.
    a.store_newest_revision_if_cluster(&options.range).await?;
    b.store_newest_revision_if_cluster(&options.range).await?;
    let mut warnings = a.open_snapshot_file_if_any(reporter)?;
    warnings.extend(b.open_snapshot_file_if_any(reporter)?);
    let with_metadata = options.with_metadata && a.is_at_newest_revision() && b.is_at_newest_revision();
    // The cluster is read after the snapshot, because building the index of a snapshot can take minutes. During
    // this time, the revision of the cluster could be compacted.
    let ((a, metadata_a), (b, metadata_b)) = if matches!(a.source, SnapshotOrCluster::Cluster(_)) {
        let b = b.open_key_source_and_metadata(&options.range, with_metadata, reporter).await?;
        (a.open_key_source_and_metadata(&options.range, with_metadata, reporter).await?, b)
    } else {
        let a = a.open_key_source_and_metadata(&options.range, with_metadata, reporter).await?;
        (a, b.open_key_source_and_metadata(&options.range, with_metadata, reporter).await?)
    };
    let mut comparer = KeySpaceComparer::new(a, b, options.with_values).followed_by(options.later_ranges.clone());
    let mut remaining = options.max_differences;
    while let Some(mut found) = comparer.next_differences(reporter).await? {
        found.retain(|found| !options.ignore_rewritten || found.change != KeyChangeKind::Rewritten);
        found.truncate(remaining);
        remaining -= found.len();
        if !found.is_empty() {
            reporter.send_event_with_optional_pause("found", (found,))?;
        }
    }
    let mut counts = comparer.counts_so_far();
    if options.ignore_rewritten {
        counts.same += counts.rewritten;
        counts.rewritten = 0;
    }
    let (revision_a, revision_b) = comparer.revisions_of_a_and_b();
    Ok(ComparisonSummary { revision_a, revision_b, counts, metadata: metadata_a.zip(metadata_b), warnings })
}

impl SnapshotOrClusterFromPython<'_> {
    fn at_revision(self, py: Python<'_>, revision: Option<i64>, flag: &'static str) -> PyResult<ComparisonSide> {
        let source = match self {
            Self::Snapshot(snapshot) => SnapshotOrCluster::Snapshot(snapshot.into_lazy_reader(py)?),
            Self::Cluster(access) => SnapshotOrCluster::Cluster(access.into_cluster_access()?),
        };
        Ok(ComparisonSide { source, revision, flag, newest_revision: 0 })
    }
}

impl ComparisonSide {
    /// Checks that the user can read the keys of a cluster, and stores its newest revision. Does nothing for a
    /// snapshot.
    async fn store_newest_revision_if_cluster(&mut self, range: &KeyRange) -> Result<()> {
        if let SnapshotOrCluster::Cluster(access) = &self.source {
            let keys = ClusterKeyReader::open(access, range.start(), range.end_key(), self.revision).await?;
            self.newest_revision = keys.newest_revision_at_open();
        }
        Ok(())
    }

    /// Opens a snapshot file, stores its newest revision, and returns the warnings about the file. Does nothing for a
    /// cluster.
    fn open_snapshot_file_if_any(&mut self, progress: &dyn Progress) -> Result<Vec<String>> {
        let SnapshotOrCluster::Snapshot(source) = &mut self.source else { return Ok(Vec::new()) };
        let OpenSnapshotAtRevision { reader, revision, new_warnings } =
            source.get_or_open_snapshot(self.revision, self.flag, progress)?;
        (self.revision, self.newest_revision) = (revision, reader.current_revision());
        Ok(new_warnings)
    }

    fn is_at_newest_revision(&self) -> bool {
        self.revision.is_none_or(|revision| revision == self.newest_revision)
    }

    async fn open_key_source_and_metadata(
        &mut self,
        range: &KeyRange,
        with_metadata: bool,
        progress: &dyn Progress,
    ) -> Result<(KeySource, Option<ClusterMetadata>)> {
        match &mut self.source {
            SnapshotOrCluster::Snapshot(source) => {
                let store = source.get_or_open_snapshot(self.revision, self.flag, progress)?.reader;
                let mut metadata = with_metadata.then(|| read_metadata_without_leases(&store)).transpose()?;
                if let Some(metadata) = &mut metadata {
                    metadata.leases =
                        store.leases(progress)?.iter().map(|held| (held.lease.id, held.lease.ttl)).collect();
                }
                Ok((KeySource::from_snapshot(store, range, self.revision, progress)?, metadata))
            }
            SnapshotOrCluster::Cluster(access) => {
                let keys = ClusterKeyReader::open(access, range.start(), range.end_key(), self.revision).await?;
                let metadata = if with_metadata { Some(keys.read_cluster_metadata().await?) } else { None };
                Ok((KeySource::from_cluster(keys), metadata))
            }
        }
    }
}

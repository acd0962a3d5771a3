//! The Python function `compare_key_spaces`, which finds the differences between two snapshots or clusters.

use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;

use super::access::PyAccess;
use super::json_lines::PyDifferences;
use super::read::{PySnapshotInput, SnapshotArgument};
use super::work::{PyStartableTask, TaskReporter};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::base::risk::Accepted;
use crate::client::ClusterAccess;
use crate::commands::compare::{CompareOptions, Side, compare};
use crate::kubernetes::ObjectKey;

/// A snapshot or a cluster, as Python passes it to a comparison.
#[derive(FromPyObject)]
pub(super) enum PySide<'py> {
    Snapshot(PySnapshotInput<'py>),
    Cluster(PyAccess),
}

/// A [`PySide`] that a task can own.
enum SideArgument {
    Snapshot(SnapshotArgument),
    Cluster(ClusterAccess),
}

impl PySide<'_> {
    fn into_argument(self, py: Python<'_>) -> PyResult<SideArgument> {
        Ok(match self {
            Self::Snapshot(snapshot) => SideArgument::Snapshot(snapshot.into_argument(py)?),
            Self::Cluster(access) => SideArgument::Cluster(access.into_access()?),
        })
    }
}

impl SideArgument {
    fn parse(self, progress: &dyn Progress) -> Result<Side> {
        match self {
            Self::Snapshot(snapshot) => snapshot.parse(progress).map(Side::Snapshot),
            Self::Cluster(access) => Ok(Side::Cluster(access)),
        }
    }
}

/// Creates a task that compares the keys of `a` and `b`. The task sends the differences in events called `found`.
#[pyfunction]
#[pyo3(signature = (
    a, b, *, prefixes, given_prefixes, accept, revision_a, revision_b, with_values, with_metadata, ignore_rewritten,
    max_differences
))]
#[expect(clippy::too_many_arguments, reason = "each by its name")]
pub(super) fn compare_key_spaces(
    py: Python<'_>,
    a: PySide<'_>,
    b: PySide<'_>,
    prefixes: Vec<Vec<u8>>,
    given_prefixes: Vec<Vec<u8>>,
    accept: Vec<String>,
    revision_a: Option<i64>,
    revision_b: Option<i64>,
    with_values: bool,
    with_metadata: bool,
    ignore_rewritten: bool,
    max_differences: usize,
) -> PyResult<PyStartableTask> {
    let options = CompareOptions {
        prefixes,
        given_prefixes,
        accepted: Accepted::parse(accept)?,
        revision_a,
        revision_b,
        with_values,
        with_metadata,
        ignore_rewritten,
        max_differences,
        find_kind: ObjectKey::find_kind,
    };
    let (a, b) = (a.into_argument(py)?, b.into_argument(py)?);
    let work = |reporter: Arc<TaskReporter>| async move {
        let send = |found| reporter.emit("found", (PyDifferences(found),));
        compare(a.parse(&*reporter)?, b.parse(&*reporter)?, &options, &*reporter, send).await
    };
    Ok(PyStartableTask::with_runtime(Duration::ZERO, work))
}

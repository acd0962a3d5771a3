//! Converts the results of the Rust core to Python objects.
//!
//! Each result implements [`IntoPyObject`], so tasks and functions return it unchanged. Most results become a `dict`
//! with the fields of a class in `dcos_etcd.models`.

use std::path::PathBuf;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use pythonize::pythonize;
use serde::Serialize;

use crate::base::clock::format_rfc3339;
use crate::base::facts::{Alarm, HashKv, Member, MemberList};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::client::{ClusterMetadata, MemberProbe, PeerProbe, Space};
use crate::commands::backup::{BackupPlan, BackupReport};
use crate::commands::check::Check;
use crate::commands::compare::{Comparison, Growth, KeyDiffCounts, KeyDifference};
use crate::commands::copy::CopyReport;
use crate::commands::diagnose::Diagnosis;
use crate::commands::drill::DrillPlan;
use crate::commands::export::ExportReport;
use crate::commands::files::BackupFiles;
use crate::commands::list::Listing;
use crate::commands::overview::Overview;
use crate::commands::prune::{PruneDecision, PruneReport};
use crate::commands::put_back::{KeyConflict, PlannedChange, PutBackPlanCounts, PutBackReport};
use crate::commands::record::RecordingReport;
use crate::commands::restore::RestoreReport;
use crate::commands::verify::{Verification, VerifiedBackup};
use crate::member::{MemberInspection, MemberLockHolder};
use crate::repository::timeline::{Coverage, DamagedFile, Gap, HistorySpan, Range, Span};
use crate::repository::{DrillResult, Logins, StoredBackup};
use crate::snapshot::read::{KeySpaceHash, KeySpaceStats, LeaseWithKeys, RevisionSpanStats, TopKey, VersionDigest};
use crate::snapshot::schema::{KeyVersion, Lease, StoredPermission, StoredRole, StoredUser};
use crate::snapshot::verify::{StatusReport, VerifyReport};

/// Creates a Python `dict`, for example `dict!(py, size: 7, name: "a")`.
macro_rules! dict {
    ($py:ident $(, $name:ident: $value:expr)* $(,)?) => {{
        let dict = pyo3::types::PyDict::new($py);
        $(dict.set_item(stringify!($name), $value)?;)*
        dict
    }};
}
pub(super) use dict;

/// Implements [`IntoPyObject`] for a type with the given conversion, or for a list of types with [`fill_dict`].
macro_rules! into_python {
    ($type:ty, |$py:ident, $value:ident| $conversion:expr) => {
        impl<'py> IntoPyObject<'py> for $type {
            type Target = PyAny;
            type Output = Bound<'py, PyAny>;
            type Error = PyErr;

            fn into_pyobject(self, $py: Python<'py>) -> PyResult<Self::Output> {
                let $value = self;
                $conversion.into_bound_py_any($py)
            }
        }
    };
    ($($type:ty),*) => {
        $(into_python!($type, |py, report| fill_dict(&report, dict!(py))?);)*
    };
}

/// Adds the serialized fields of `report` to `other_fields`, and returns this `dict`.
///
/// Paths must be in `other_fields`, because serde refuses those that are not valid UTF-8.
pub(super) fn fill_dict<'py>(
    report: &impl Serialize,
    other_fields: Bound<'py, PyDict>,
) -> PyResult<Bound<'py, PyDict>> {
    other_fields.update(pythonize(other_fields.py(), report)?.cast()?)?;
    Ok(other_fields)
}

// Results for snapshot files and data directories.

into_python!(RecordingReport, Space);
into_python!(BackupPlan, |py, plan| fill_dict(&plan, PyDict::new(py))?);
into_python!(BackupReport, |py, report| fill_dict(&report, dict!(py, path: report.path.as_os_str()))?);
into_python!(VerifyReport, |py, report| fill_dict(&report, dict!(py, path: report.path.as_os_str()))?);
into_python!(StatusReport, |py, found| fill_dict(&found.status, dict!(py, problems: found.warnings))?);
into_python!(RestoreReport, |py, report| {
    let (path, data_dir, wal_dir) = (report.path.as_os_str(), report.data_dir.as_os_str(), report.wal_dir.as_os_str());
    fill_dict(&report, dict!(py, path: path, data_dir: data_dir, wal_dir: wal_dir, replaced: &report.replaced))?
});
into_python!(ExportReport, |py, report| {
    fill_dict(&report, dict!(py, path: report.path.as_os_str(), source: report.data.source.as_os_str()))?
});
into_python!(BackupFiles, |py, found| {
    let (files, missed) = (pythonize(py, &found.included.saved)?, &found.included.missed);
    dict!(py, path: found.path.as_os_str(), files: files, missed: missed, problems: found.warnings)
});
into_python!(MemberInspection, |py, found| {
    let (data_dir, wal_dir) = (found.data_dir.as_os_str(), found.wal_dir.as_os_str());
    let in_use = found.in_use.as_ref().map(MemberLockHolder::describe);
    fill_dict(&found, dict!(py, data_dir: data_dir, wal_dir: wal_dir, in_use: in_use))?
});

// Results for repositories.

into_python!(CopyReport, DamagedFile, Gap, HistorySpan, Range, Span, Problem);
// A mark has no ids.
into_python!(DrillResult, |py, result| {
    fill_dict(&result, dict!(py, problems: Problems::of(ProblemId::DrillIncomplete, result.notes.clone())))?
});
into_python!(Problems, |py, problems| pythonize(py, &problems)?);
into_python!(Listing, |py, listing| {
    dict!(
        py,
        repository: listing.repository.into_os_string(),
        restorable_until: listing.restorable_until.map(format_rfc3339),
        last_drill: listing.last_drill,
        snapshots: listing.snapshots,
        drills: listing.drills,
        histories: listing.histories,
        spans: listing.spans,
        changes_saved_until: listing.changes_saved_until.map(format_rfc3339),
        restorable: listing.restorable,
        gaps: listing.gaps,
        damaged: listing.damaged,
        failed_drills: listing.failed_drills,
        unchecked_files: listing.unchecked_files,
        locked_files: listing.locked_files,
        others: listing.others,
        problems: listing.warnings,
    )
});
into_python!(Check, |py, check| {
    let alerts = check.alarms.iter().map(|alarm| Problem::alert(alarm.id, &alarm.message));
    dict!(
        py,
        repository: check.repository.into_os_string(),
        restorable_until: check.restorable_until.map(format_rfc3339),
        healthy: check.alarms.is_empty(),
        problems: alerts.chain(check.warnings).collect::<Problems>(),
        backups: check.backups,
        total_size: check.total_size,
        newest: check.newest,
        last_drill: check.last_drill,
        changes_saved_until: check.changes_saved_until.map(format_rfc3339),
        not_checked: check.not_checked,
        acceptable: check.acceptable.iter().map(ToString::to_string).collect::<Vec<_>>(),
    )
});
into_python!(Overview, |py, overview| {
    let to_row = |(path, result): (PathBuf, crate::Result<Check>)| match result {
        Err(error) => Ok(dict!(py, path: path.into_os_string(), error: PyErr::from(error).into_value(py))),
        Ok(mut check) => {
            let Coverage { backup_times, restorable, gaps, drills } = std::mem::take(&mut check.coverage);
            let times: Vec<_> = backup_times.into_iter().map(format_rfc3339).collect();
            let row = dict!(py, path: path.into_os_string(), check: check, restorable: restorable, gaps: gaps);
            row.update(dict!(py, _backup_times: times, _drills: drills).as_mapping()).map(|()| row)
        }
    };
    let rows = overview.checks.into_iter().map(to_row).collect::<PyResult<Vec<_>>>()?;
    (rows, overview.skipped.into_iter().map(PathBuf::into_os_string).collect::<Vec<_>>(), overview.is_single)
});
into_python!(DrillPlan, |py, plan| {
    dict!(
        py,
        path: plan.location.to_path().into_os_string(),
        backup: plan.backup,
        at: plan.at.map(format_rfc3339),
        revision: plan.revision,
        data_time: plan.data_time.map(format_rfc3339),
        likely_revision: plan.likely_revision,
        is_recorded: plan.is_recorded,
        is_foreign: plan.is_foreign,
        failure: plan.failure,
        problems: plan.warnings,
    )
});
into_python!(StoredBackup, |py, backup| fill_dict(
    &backup,
    dict!(py, path: backup.location.to_path().into_os_string())
)?);
into_python!(VerifiedBackup, |py, result| {
    let VerifiedBackup { backup, checked, failure, corrupt } = result;
    dict!(py, backup: backup, checked: pythonize(py, &checked)?, failure: failure, corrupt: corrupt)
});
into_python!(
    Verification,
    |py, report| dict!(py, backups: report.backups, failures: report.failures, problems: report.warnings)
);
into_python!(PruneDecision, |py, decision| dict!(py, backup: decision.backup, keep: decision.keep));
into_python!(PruneReport, |py, report| {
    let PruneReport { decisions, incomplete, change_files, change_names, dry_run, warnings } = report;
    let fields = dict!(py, decisions: decisions, incomplete: incomplete, change_files: change_files, dry_run: dry_run);
    fields.set_item("_change_names", change_names)?;
    fields.set_item("problems", warnings)?;
    fields
});

// Members, alarms, leases, users and roles.

into_python!(Alarm, Diagnosis, HashKv, Member, MemberList, MemberProbe, PeerProbe);
into_python!(LeaseWithKeys, |py, found| {
    dict!(py, id: found.lease.id, ttl: found.lease.ttl, remaining_ttl: found.lease.remaining_ttl, keys: found.keys)
});
into_python!(StoredUser, |py, user| {
    let no_password = user.options.is_some_and(|options| options.no_password);
    dict!(py, name: String::from_utf8_lossy(&user.name), roles: user.roles, no_password: no_password)
});
into_python!(StoredRole, |py, role| {
    dict!(py, name: String::from_utf8_lossy(&role.name), permissions: role.permissions)
});
into_python!(StoredPermission, |py, permission| {
    dict!(py, kind: permission.type_name(), key: permission.key, range_end: permission.range_end)
});
into_python!(
    Logins,
    |py, logins| dict!(py, path: logins.path.into_os_string(), users: logins.users, roles: logins.roles)
);

into_python!(ClusterMetadata, |py, metadata| {
    // The keys and the remaining time of a lease are left out, because they differ between a snapshot and a cluster.
    let to_lease = |(id, ttl)| LeaseWithKeys { lease: Lease { id, ttl, remaining_ttl: 0 }, keys: Vec::new() };
    dict!(
        py,
        members: metadata.members,
        alarms: metadata.alarms,
        leases: metadata.leases.into_iter().map(to_lease).collect::<Vec<_>>(),
        users: metadata.users,
        roles: metadata.roles,
        storage_version: metadata.storage_version,
        cluster_version: metadata.cluster_version,
        auth_enabled: metadata.auth_enabled,
    )
});

// Keys and their statistics. A key with its value becomes a tuple with the fields of the Python class `Entry`.

into_python!(KeySpaceHash, RevisionSpanStats);
into_python!(KeyVersion, |py, row| (row.key, row.value, row.create_revision, row.mod_revision, row.version, row.lease));
into_python!(TopKey, |py, top| (top.key, top.number));
into_python!(KeySpaceStats, |py, stats| {
    let to_dict = |(prefix, group): (Vec<u8>, _)| fill_dict(&group, dict!(py, prefix: prefix));
    dict!(
        py,
        revision: stats.revision,
        total: to_dict((Vec::new(), stats.total))?,
        prefixes: stats.groups.into_iter().map(to_dict).collect::<PyResult<Vec<_>>>()?,
        largest: stats.largest,
        most_rewritten: stats.most_rewritten,
        spans: stats.spans,
    )
});

// Results of comparisons and put-backs.

into_python!(KeyDiffCounts, PutBackPlanCounts);
into_python!(Comparison, |py, comparison| {
    let Comparison { revision_a, revision_b, counts, growth, metadata, warnings } = comparison;
    dict!(
        py,
        revision_a: revision_a,
        revision_b: revision_b,
        counts: counts,
        growth: growth,
        metadata: metadata,
        problems: warnings,
    )
});
into_python!(Growth, |py, growth| {
    let Growth { prefix, kind, added, removed, changed, size_change } = growth;
    dict!(py, prefix: prefix, kind: kind, added: added, removed: removed, changed: changed, size_change: size_change)
});
into_python!(KeyDifference, |py, difference| {
    let to_entry = |found: VersionDigest, value: Option<Vec<u8>>| {
        let VersionDigest { create_revision, mod_revision, version, lease, .. } = found;
        (&difference.key, value.unwrap_or_default(), create_revision, mod_revision, version, lease)
    };
    dict!(
        py,
        key: &difference.key,
        change: difference.change.name(),
        a: difference.a.map(|found| to_entry(found, difference.value_a)),
        b: difference.b.map(|found| to_entry(found, difference.value_b)),
        size_a: difference.a.map(|found| found.size),
        size_b: difference.b.map(|found| found.size),
    )
});
into_python!(PlannedChange, |py, change| {
    let PlannedChange { key, action, size, mod_revision, .. } = change;
    dict!(py, key: key, action: action.name(), size: size, mod_revision: mod_revision)
});
into_python!(KeyConflict, |py, conflict| {
    let KeyConflict { key, action, planned, found } = conflict;
    dict!(py, key: key, action: action.name(), planned: planned, found: found)
});
into_python!(PutBackReport, |py, report| fill_dict(&report, dict!(py, conflicts: report.conflicts.clone()))?);

//! Defines and builds the [`RestoreReport`]: steps, changes of the content, and warnings.

use std::path::PathBuf;

use serde::Serialize;

use crate::base::hex::hex_id;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::size::format_size;
use crate::repository::Source;
use crate::repository::changes::BuiltDatabaseFacts;
use crate::snapshot::file::Salvage;
use crate::snapshot::raft::snap;
use crate::snapshot::schema::{DEFAULT_QUOTA, Revision, StoredMember};
use crate::snapshot::verify::Needs;

use super::inputs::RestoreInputs;
use super::leased::LeasedKeys;
use super::member_warnings::warn_about_members;
use super::old_revisions::warn_about_unread;
use super::options::{RewriteOptions, quote_prefixes};
use super::plan::RestorePlan;
use super::rewrite::RewriteOutcome;

/// Describes a member of the new cluster in the report of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewMember {
    /// Member id in hex, as etcd prints it.
    pub id: String,
    /// Name of the member in `--initial-cluster`.
    pub name: String,
    /// Peer URLs of the member, sorted.
    pub peer_urls: Vec<String>,
}

impl From<&StoredMember> for NewMember {
    fn from(member: &StoredMember) -> Self {
        Self { id: hex_id(member.id), name: member.name.clone(), peer_urls: member.peer_urls.clone() }
    }
}

/// Report of a restore. If `dry_run` is true, the restore was only simulated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreReport {
    /// Path of the snapshot, as the caller wrote it. If the snapshot was in the old data directory, it has moved, and a
    /// warning names its new path.
    #[serde(skip)]
    pub path: PathBuf,
    /// Path of the new data directory.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// Path of the new WAL directory.
    #[serde(skip)]
    pub wal_dir: PathBuf,
    /// Name of the restored member.
    pub name: String,
    /// Member id of the restored member, in hex.
    pub member_id: String,
    /// Id of the new cluster, in hex.
    pub cluster_id: String,
    /// Token of the new cluster. The cluster id and the member ids are calculated from it.
    pub initial_cluster_token: String,
    /// All members of the new cluster, sorted by id.
    pub members: Vec<NewMember>,
    /// Revision of the snapshot, even if `--revision` restores an earlier one. It can be higher than the revision of
    /// the last key, for example after a compaction.
    pub revision: i64,
    /// Revision of the restored member after `--bump-revision`, or `None` without this option.
    pub bumped_revision: Option<i64>,
    /// Number of members of the old cluster. The restore replaces them with the new members.
    pub snapshot_members: u64,
    /// Size of the snapshot's database in bytes.
    pub database_size: u64,
    /// SHA-256 of the snapshot's database, in hex. Members that were restored from the same snapshot have the same
    /// value.
    pub sha256: String,
    /// Describes the database if options such as `--prefix` changed its content. `None` means that the database of the
    /// snapshot was copied.
    pub rewritten: Option<NewDatabaseReport>,
    /// Path to which the old data directory was renamed. `None` if there was no old data directory, or if it was
    /// deleted completely or partly.
    #[serde(skip)]
    pub replaced: Option<PathBuf>,
    /// True if the restore was only simulated (`--dry-run`).
    pub dry_run: bool,
    /// Descriptions of all steps of the restore, in order.
    pub steps: Vec<String>,
    /// Descriptions of the steps that changed the restored content, for example dropped keys or a higher revision.
    pub changes: Vec<String>,
    /// Warnings about the restored data or the old data directory. The restore is successful in spite of them.
    #[serde(rename = "problems")]
    pub warnings: Problems,
    /// True if recorded changes were added to a backup. Then `path` is the repository.
    pub has_recorded_changes: bool,
    /// The time that chooses the same history for the other members, together with the revision.
    pub history_at: Option<String>,
    /// A time at which the cluster had the restored data, if one is known.
    pub data_time: Option<String>,
    /// `Some` if the data was saved from a damaged member.
    pub salvage: Option<Salvage>,
    /// The restored keys that have a lease, by prefix.
    pub leased_keys: Vec<LeasedKeys>,
    /// What a restored cluster needs besides the data.
    pub needs: Needs,
}

/// Describes the database that a restore has rebuilt, for example because of `--prefix`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewDatabaseReport {
    /// Revision of the new database, before `--bump-revision`.
    pub revision: i64,
    /// Number of live keys.
    pub keys: u64,
    /// Number of puts and deletions in the new database, including old versions of keys.
    pub versions: u64,
    /// Number of puts and deletions in the snapshot that are not in the new database.
    pub versions_dropped: u64,
    /// Size of the new database in bytes.
    pub database_size: u64,
}

impl NewDatabaseReport {
    fn new(revision: i64, outcome: &RewriteOutcome) -> Self {
        let counts = &outcome.counts;
        Self {
            revision,
            keys: outcome.live_key_count(),
            versions: counts.key_versions_written,
            versions_dropped: counts.dropped_later + counts.dropped_excluded + counts.old_versions_dropped,
            database_size: outcome.size,
        }
    }
}

/// Builds the report of the restore `plan`. `rewritten` describes the new database, or is `None` if the database of the
/// snapshot was copied.
pub(super) fn build_report(
    plan: &RestorePlan<'_>,
    rewritten: Option<&RewriteOutcome>,
    warnings: Problems,
) -> RestoreReport {
    let RestorePlan { options, snapshot, membership, .. } = plan;
    let verified = snapshot.report();
    let is_whole_file =
        matches!(plan.source, Source::File { .. }) && plan.revision == snapshot.contents().current_revision();
    RestoreReport {
        path: plan.source.path(),
        data_dir: options.data_dir.clone(),
        wal_dir: options.wal_path(),
        name: options.bootstrap.name.clone(),
        member_id: hex_id(membership.local_id),
        cluster_id: hex_id(membership.cluster_id),
        initial_cluster_token: plan.cluster_token.clone(),
        members: membership.members.iter().map(NewMember::from).collect(),
        revision: snapshot.contents().current_revision(),
        bumped_revision: plan.bumped_revision,
        snapshot_members: snapshot.contents().members,
        database_size: verified.database_size,
        sha256: verified.sha256,
        rewritten: rewritten.map(|outcome| NewDatabaseReport::new(plan.revision, outcome)),
        replaced: None,
        dry_run: options.dry_run,
        steps: describe_steps(plan, rewritten),
        changes: list_changes(plan, rewritten),
        warnings,
        has_recorded_changes: plan.built.is_some(),
        history_at: None,
        data_time: verified.manifest.filter(|_| is_whole_file).map(|manifest| manifest.created_at),
        salvage: snapshot.salvage().cloned(),
        leased_keys: plan.leased.counts.clone(),
        needs: plan.content().needs(rewritten),
    }
}

/// Returns all warnings about a plan. `inputs` is `None` for an export, which has no member.
pub(super) fn list_warnings(
    plan: &RestorePlan<'_>,
    inputs: Option<&RestoreInputs<'_>>,
    rewritten: Option<&RewriteOutcome>,
) -> Problems {
    let snapshot = plan.snapshot;
    let mut warnings = snapshot.warn_about_file().and(plan.content().warnings(rewritten));
    warnings.extend(plan.content().rollback_warning(rewritten));
    warnings.extend(inputs.into_iter().flat_map(|inputs| warn_about_members(plan, inputs)));
    warnings.push_each(ProblemId::RevisionUnchecked, inputs.and_then(|inputs| warn_about_unread(plan, inputs)));
    warnings.extend(warn_about_quota(rewritten.map_or(snapshot.database_size(), |outcome| outcome.size)));
    warnings.extend(warn_about_changes(plan.source, plan.built, &plan.options.rewrite));
    warnings
}

/// Describes how the data differs from that of the snapshot.
pub(super) fn list_changes(plan: &RestorePlan<'_>, rewritten: Option<&RewriteOutcome>) -> Vec<String> {
    describe_origin(plan.source).into_iter().chain(describe_changes(plan, rewritten)).collect()
}

/// Returns warnings about the recorded changes that were added to a backup.
pub(super) fn warn_about_changes(
    source: &Source,
    built: Option<&BuiltDatabaseFacts>,
    options: &RewriteOptions,
) -> Problems {
    let (Source::BackupWithChanges(composite), Some(built)) = (source, built) else { return Problems::default() };
    built.warnings(options.removals.drop_leases).and(composite.unproven_warning(built))
}

/// Returns a warning if the database is too large for etcd's default quota. The new cluster would then reject all
/// writes until a higher quota is set.
pub(super) fn warn_about_quota(database_size: u64) -> Option<Problem> {
    let quota = DEFAULT_QUOTA.cast_unsigned();
    (database_size > quota).then(|| {
        let message = format!(
            "the database has {}, and etcd rejects writes above its default quota of {}: start every member with a \
             larger --quota-backend-bytes, as before",
            format_size(database_size),
            format_size(quota)
        );
        Problem::new(ProblemId::QuotaExceeded, message)
    })
}

fn describe_steps(plan: &RestorePlan<'_>, rewritten: Option<&RewriteOutcome>) -> Vec<String> {
    let RestorePlan { source, options, snapshot, ref membership, .. } = *plan;
    let snap_dir = options.data_dir.join("member").join("snap");
    let (snap_name, _) = snap::encode_snap(membership);
    let file = match source {
        Source::File { .. } | Source::Backup { .. } => snapshot,
        Source::BackupWithChanges(composite) => &composite.backup,
    };
    let mut steps = vec![format!(
        "verify {}: {} of database, sha256 {}, revision {}",
        file.path().display(),
        format_size(file.database_size()),
        file.database_sha256(),
        file.contents().current_revision()
    )];
    steps.extend(describe_origin(source));
    steps.extend(plan.built.map(BuiltDatabaseFacts::hash_step));
    steps.push(format!(
        "write {}: replace the {} members of the snapshot by the {} new ones",
        snap_dir.join("db").display(),
        snapshot.contents().members,
        membership.members.len()
    ));
    steps.extend(describe_changes(plan, rewritten));
    steps.extend(rewritten.map(describe_written));
    steps.push(format!("write {}", snap_dir.join(snap_name).display()));
    steps.push(format!(
        "write the WAL in {}: member {:x} of cluster {:x}",
        options.wal_path().display(),
        membership.local_id,
        membership.cluster_id
    ));
    steps.push(format!("verify and sync the new files, and move them to {}", options.data_dir.display()));
    steps
}

/// Says how the data of a revision was made from a backup, and which data is not that of the revision.
fn describe_origin(source: &Source) -> Option<String> {
    let origin = match source {
        Source::Backup { stored, revision: Some(revision), .. } => {
            format!("read revision {revision} from {}, which was taken at revision {}", stored.name, stored.revision)
        }
        Source::BackupWithChanges(composite) => {
            format!("add the recorded changes after {} up to revision {}", composite.stored.name, composite.revision)
        }
        _ => return None,
    };
    Some(format!(
        "{origin}; users and roles are those of this backup; alarms are removed and members are replaced, as in every \
         restore"
    ))
}

/// Describes the steps of the restore that change the restored content, for example "drop all leases".
fn describe_changes(plan: &RestorePlan<'_>, rewritten: Option<&RewriteOutcome>) -> Vec<String> {
    let (rewrite, before) = (&plan.options.rewrite, plan.snapshot.contents());
    let mut changes = rewritten.map_or_else(Vec::new, |outcome| describe_dropped(rewrite, outcome));
    if rewrite.removals.disable_auth {
        let was = if before.auth_enabled { "users and roles stay" } else { "it was not enabled" };
        changes.push(format!("disable authentication ({was})"));
    }
    if let Some(Revision { main, .. }) = before.pending_compaction() {
        changes.push(format!(
            "mark the compaction at revision {main} as finished: it removed the last entry, and without the mark \
             older etcd versions would start at a lower revision"
        ));
    }
    if let Some(to) = plan.bumped_revision {
        changes.push(format!("raise the revision to {to}, and mark everything up to it as compacted"));
    }
    changes
}

/// Returns the steps of the restore report about dropped keys, dropped revisions and removed leases.
fn describe_dropped(options: &RewriteOptions, outcome: &RewriteOutcome) -> Vec<String> {
    let counts = &outcome.counts;
    let mut steps = Vec::new();
    if let Some(revision) = options.revision {
        steps.push(format!("go back to revision {revision} (dropped versions: {})", counts.dropped_later));
    }
    if options.has_key_filter() {
        let mut which = Vec::new();
        if !options.prefixes.is_empty() {
            which.push(format!("keep keys that begin with {}", quote_prefixes(&options.prefixes)));
        }
        if !options.exclude_prefixes.is_empty() {
            which.push(format!("drop keys that begin with {}", quote_prefixes(&options.exclude_prefixes)));
        }
        steps.push(format!("{} (dropped versions: {})", which.join(", "), counts.dropped_excluded));
    }
    if counts.old_versions_dropped > 0 {
        steps.push(format!("drop old versions of keys (dropped versions: {})", counts.old_versions_dropped));
    }
    if options.removals.drop_leases {
        steps.push(format!(
            "drop all leases (leases: {}, versions with a lease: {})",
            counts.leases_dropped, counts.unleased
        ));
    } else if counts.unleased > 0 {
        steps.push(format!("detach the keys whose lease is missing (versions: {})", counts.unleased));
    }
    steps
}

/// Returns the step of the restore report about the content and the size of the new database.
fn describe_written(outcome: &RewriteOutcome) -> String {
    let (versions, keys, size) =
        (outcome.counts.key_versions_written, outcome.live_key_count(), format_size(outcome.size));
    format!("write a new database of {size} with {versions} versions and {keys} live keys")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_above_default_quota() {
        assert_eq!(warn_about_quota(2 << 30), None);
        let warning = warn_about_quota(3 << 30).unwrap().message;
        assert!(
            warning.starts_with("the database has 3.2 GB, and etcd rejects writes above its default quota of 2.1 GB")
        );
    }
}

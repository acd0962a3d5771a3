//! Builds the [`RestoreReport`]: steps, changes of the content, and warnings.

use crate::hex::hex_id;
use crate::raft::snap;
use crate::schema::{DEFAULT_QUOTA, Revision};
use crate::size::format_size;

use super::options::{ClusterMemberInRestoreReport, NonEmptyDataDirPolicy, RestoreReport};
use super::plan::RestorePlan;
use super::rewrite::{self, NewDatabaseReport, RewriteOutcome};

/// Builds the report of the restore `plan`. `rewritten` describes the new database, or is `None` if the database of the
/// snapshot was copied.
pub(super) fn build_restore_report(plan: &RestorePlan<'_>, rewritten: Option<&RewriteOutcome>) -> RestoreReport {
    let RestorePlan { path, options, snapshot, membership, .. } = plan;
    let verified = snapshot.report();
    let content_warnings = snapshot.contents().warnings();
    let mut warnings = verified.warnings;
    warnings.retain(|warning| !content_warnings.contains(warning));
    warnings.extend(rewrite::collect_content_warnings(&options.rewrite, snapshot.contents(), rewritten));
    warnings.extend(warn_if_revision_bump_too_small(plan));
    warnings.extend(warn_if_above_default_quota(rewritten.map_or(verified.database_size, |outcome| outcome.size)));
    RestoreReport {
        path: path.to_path_buf(),
        data_dir: options.data_dir.clone(),
        wal_dir: options.wal_dir_or_default(),
        name: options.bootstrap.name.clone(),
        member_id: hex_id(membership.local_id),
        cluster_id: hex_id(membership.cluster_id),
        initial_cluster_token: plan.cluster_token.clone(),
        members: membership.members.iter().map(ClusterMemberInRestoreReport::from).collect(),
        revision: snapshot.contents().current_revision(),
        bumped_revision: plan.bumped_revision,
        snapshot_members: snapshot.contents().members,
        database_size: verified.database_size,
        sha256: verified.sha256,
        rewritten: rewritten.map(|outcome| NewDatabaseReport::new(plan.revision, outcome)),
        replaced: None,
        dry_run: options.dry_run,
        steps: describe_restore_steps(plan, rewritten),
        changes: describe_content_changes(plan, rewritten),
        warnings,
    }
}

/// Returns a warning if the revision after `--bump-revision` is not higher than the revision of the snapshot. Clients
/// of the old cluster have seen the revision of the snapshot, and would not notice that the restored data is older.
fn warn_if_revision_bump_too_small(plan: &RestorePlan<'_>) -> Option<String> {
    let seen = plan.snapshot.contents().current_revision();
    let to = plan.bumped_revision.filter(|to| *to <= seen)?;
    let least = seen.saturating_sub(plan.revision);
    Some(format!(
        "--bump-revision raises the revision from {} to {to}, but clients have seen revision {seen}: they won't \
         notice that the data is older. Use a value above {least}, such as 1000000000",
        plan.revision
    ))
}

/// Returns a warning if the database is too large for etcd's default quota. The new cluster would then reject all
/// writes until a higher quota is set.
fn warn_if_above_default_quota(database_size: u64) -> Option<String> {
    let quota = DEFAULT_QUOTA.cast_unsigned();
    (database_size > quota).then(|| {
        format!(
            "the database has {}, and etcd rejects writes above its default quota of {}: start every member with a \
             larger --quota-backend-bytes, as before",
            format_size(database_size),
            format_size(quota)
        )
    })
}

fn describe_restore_steps(plan: &RestorePlan<'_>, rewritten: Option<&RewriteOutcome>) -> Vec<String> {
    let RestorePlan { path, inputs, options, snapshot, ref membership, .. } = *plan;
    let snap_dir = options.data_dir.join("member").join("snap");
    let (snap_name, _) = snap::encode_restored_snap_name_and_contents(membership);
    let (file_path, file) = inputs.changes.map_or((path, snapshot), |changes| (changes.backup_path, changes.backup));
    let mut steps = vec![
        format!(
            "verify {}: {} of database, sha256 {}, revision {}",
            file_path.display(),
            format_size(file.database_size()),
            file.database_sha256(),
            file.contents().current_revision()
        ),
        format!(
            "write {}: replace the {} members of the snapshot by the {} new ones",
            snap_dir.join("db").display(),
            snapshot.contents().members,
            membership.members.len()
        ),
    ];
    steps.extend(describe_content_changes(plan, rewritten));
    steps.extend(rewritten.map(rewrite::describe_written_database));
    steps.push(format!("write {}", snap_dir.join(snap_name).display()));
    steps.push(format!(
        "write the WAL in {}: member {:x} of cluster {:x}",
        options.wal_dir_or_default().display(),
        membership.local_id,
        membership.cluster_id
    ));
    steps.push(format!("verify and sync the new files, and move them to {}", options.data_dir.display()));
    if options.existing != NonEmptyDataDirPolicy::Refuse && options.dry_run {
        steps.push("keep an existing data directory as DIR.old-DATE, or delete it with --discard-old".to_owned());
    }
    steps
}

/// Describes the steps of the restore that change the restored content, for example "drop all leases".
fn describe_content_changes(plan: &RestorePlan<'_>, rewritten: Option<&RewriteOutcome>) -> Vec<String> {
    let (rewrite, before) = (&plan.options.rewrite, plan.snapshot.contents());
    let mut changes = rewritten.map_or_else(Vec::new, |outcome| rewrite::describe_dropped_content(rewrite, outcome));
    changes.extend(rewrite::describe_disable_auth_if_requested(rewrite, before));
    if let Some(Revision { main, .. }) = before.unfinished_compaction_above_last_revision() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_above_default_quota() {
        assert_eq!(warn_if_above_default_quota(2 << 30), None);
        let warning = warn_if_above_default_quota(3 << 30).unwrap();
        assert!(
            warning.starts_with("the database has 3.2 GB, and etcd rejects writes above its default quota of 2.1 GB")
        );
    }
}

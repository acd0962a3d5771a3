//! Applies the options that select or change the content of a snapshot, and warns about the result.

use std::fs::File;
use std::path::{Path, PathBuf};

use bbolt::{DatabasePatch, Defect, FileSource, ReadAt};

use super::leased::Leased;
use super::options::{RewriteOptions, quote_prefix};
use super::rewrite::{self, EmptyPrefix, RewriteInputs, RewriteOutcome};
use crate::base::error::{Error, Result};
use crate::base::option::{EXCLUDE_PREFIX, PREFIX};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::size::format_size;
use crate::snapshot::calico;
use crate::snapshot::extend::read_bucket;
use crate::snapshot::schema::buckets;
use crate::snapshot::verify::{DatabaseSummary, Needs, VerifiedSnapshot};
use crate::storage::disk::while_syncing;

/// The part of a snapshot that is restored. It is the same for all members.
pub(super) struct Content<'a, R: ReadAt = FileSource> {
    pub(super) snapshot: &'a VerifiedSnapshot<R>,
    /// Path of the source in messages.
    pub(super) path: PathBuf,
    pub(super) options: &'a RewriteOptions,
    /// The restored revision.
    pub(super) revision: i64,
    /// True if the revision is raised, and all restored revisions are marked as compacted.
    pub(super) is_bumped: bool,
    pub(super) leased: &'a Leased,
}

impl Content<'_> {
    /// Writes a new database into `empty_file`, reads it back, and syncs the file. `reject` gets the defects of the
    /// written database.
    pub(super) fn rewrite(
        &self,
        changes: &DatabasePatch,
        empty_file: &File,
        path_in_errors: &Path,
        reject: &dyn Fn(Vec<Defect>) -> Result<()>,
        progress: &dyn Progress,
    ) -> Result<RewriteOutcome> {
        let (options, changes) = (self.options, &mut changes.clone());
        if !self.leased.ended.is_empty() {
            changes
                .replace
                .insert(buckets::LEASE.to_vec(), self.leased.add_ended(read_bucket(self.snapshot, buckets::LEASE)?));
        }
        let inputs = RewriteInputs {
            database: self.snapshot.database(),
            hash: self.snapshot.contents().hash,
            from: &self.path,
            rewrite: options,
            revision: self.revision,
            is_history_compacted: self.is_bumped,
            missing_leases: &self.leased.missing,
            changes,
            to: path_in_errors,
        };
        let written = rewrite::write_new_database(&inputs, empty_file, progress)?;
        let (read, synced) =
            while_syncing(empty_file, || rewrite::read_back(empty_file, written, options, path_in_errors, progress));
        let (outcome, defects) = read?;
        synced.map_err(Error::io("writing", path_in_errors))?;
        reject(defects)?;
        Ok(outcome)
    }
}

impl<R: ReadAt> Content<'_, R> {
    /// Returns a problem for each `--prefix` that keeps no live key, and each `--exclude-prefix` that leaves out nothing.
    fn check_prefixes(&self, outcome: &RewriteOutcome) -> Problems {
        let place = format!("{} at revision {}", self.path.display(), self.revision);
        let kept = outcome.empty_prefixes.iter().map(|EmptyPrefix { prefix, versions }| {
            let found = if *versions > 0 { "only deleted keys" } else { "no live key" };
            format!("{PREFIX} {} matches {found} of {place}, so it keeps nothing", quote_prefix(prefix))
        });
        let excluded = self.options.exclude_prefixes.iter().zip(&outcome.counts.by_exclusion);
        let excluded = excluded.filter(|(_, versions)| **versions == 0).map(|(prefix, _)| {
            format!("{EXCLUDE_PREFIX} {} matches no key of {place}, so it leaves out nothing", quote_prefix(prefix))
        });
        let advise = |problem| format!("{problem}. A prefix has no wildcards, and 'dcos-etcdctl keys' lists the keys");
        Problems::of(ProblemId::PrefixUnmatched, kept.chain(excluded).map(advise))
    }

    /// Returns the warning for data that is older than that of the cluster which it replaces.
    pub(super) fn rollback_warning(&self, outcome: Option<&RewriteOutcome>) -> Option<Problem> {
        let restored = outcome.map_or(self.snapshot.contents(), |outcome| &outcome.contents);
        restored.has_ipam_keys.then(|| Problem::new(ProblemId::CalicoRollback, calico::ROLLBACK_WARNING))
    }

    /// Returns what the restored cluster needs besides its data.
    pub(super) fn needs(&self, outcome: Option<&RewriteOutcome>) -> Needs {
        let mut needs = outcome.map_or(self.snapshot.contents(), |outcome| &outcome.contents).needs.clone();
        needs.root_login &= !self.options.removals.disable_auth;
        needs
    }

    /// Returns warnings about the restored content, for example about an alarm.
    pub(super) fn warnings(&self, outcome: Option<&RewriteOutcome>) -> Problems {
        let (options, revision) = (self.options, self.revision);
        let mut contents = self.snapshot.contents().clone();
        contents.auth_enabled &= !options.removals.disable_auth;
        let Some(outcome) = outcome else { return contents.warnings() };
        let mut warnings = self.check_prefixes(outcome);
        contents.keys_with_missing_lease = outcome.contents.keys_with_missing_lease;
        contents.leases_unchecked = outcome.contents.leases_unchecked;
        contents.leases = outcome.contents.leases;
        contents.overlong_leases = outcome.contents.overlong_leases;
        contents.wrong_mod_revisions = outcome.contents.wrong_mod_revisions;
        if outcome.live_key_count() > 0 {
            (contents.total_key, contents.has_live_empty_key) = (outcome.live_key_count(), false);
        }
        if self.is_bumped && options.compact && take_nospace(&mut contents) {
            // The usual advice for this alarm is to pass this flag.
            warnings.push(
                ProblemId::StoredAlarm,
                format!(
                    "alarm NOSPACE is active in the snapshot; a restore removes it. The live keys need {}: if this is \
                 close to the quota, start etcd with a larger --quota-backend-bytes",
                    format_size(outcome.size)
                ),
            );
        }
        warnings.extend(contents.warnings());
        warnings.push_each(ProblemId::LeasesChanged, self.leased.warning());
        let chooses = options.revision.is_some() || !options.exclude_prefixes.is_empty();
        if chooses && options.prefixes.is_empty() && outcome.live_key_count() == 0 {
            let message = format!("no live key is restored: the options match none at revision {revision}");
            warnings.push(ProblemId::NoKeys, message);
        }
        warnings
    }
}

/// Removes the alarms `NOSPACE`. Returns whether there was one.
fn take_nospace(contents: &mut DatabaseSummary) -> bool {
    contents.alarms.extract_if(.., |alarm| alarm.type_name() == "NOSPACE").count() > 0
}

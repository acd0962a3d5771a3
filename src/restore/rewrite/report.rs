//! Describes a new database for the restore report: steps, changes and warnings.

use std::path::Path;

use serde::Serialize;

use crate::error::{Error, Result};
use crate::size::format_size;
use crate::snapshot::DatabaseSummary;

use super::database_rewriter::{IncludedPrefixWithoutLiveKeys, RewriteOutcome};
use super::selection::RewriteOptions;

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
    pub(in crate::restore) fn new(revision: i64, outcome: &RewriteOutcome) -> Self {
        Self {
            revision,
            keys: outcome.live_key_count(),
            versions: outcome.contents.revisions,
            versions_dropped: outcome.counts.later_versions_dropped + outcome.counts.excluded_versions_dropped,
            database_size: outcome.size,
        }
    }
}

/// Returns an error if `--prefix` is given and the new database has no live key, because the prefixes were probably
/// mistyped.
///
/// Returns `Ok` anyway if the prefixes kept every key, or if the snapshot has no live key and `--revision` is not given.
pub(in crate::restore) fn fail_if_no_live_key_matches(
    snapshot_path: &Path,
    options: &RewriteOptions,
    snapshot_contents: &DatabaseSummary,
    outcome: &RewriteOutcome,
) -> Result<()> {
    let is_empty = outcome.counts.excluded_versions_dropped == 0
        || (options.revision.is_none() && snapshot_contents.total_key == 0);
    if options.prefixes.is_empty() || outcome.live_key_count() > 0 || is_empty {
        return Ok(());
    }
    let excluded = match &options.exclude_prefixes[..] {
        [] => String::new(),
        some => format!(" and --exclude-prefix {}", quote_prefixes_and_join_with_or(some)),
    };
    Err(Error::invalid_argument(format!(
        "--prefix {}{excluded} matches no live key of {} at revision {}; 'dcos-etcdctl keys' lists the keys",
        quote_prefixes_and_join_with_or(&options.prefixes),
        snapshot_path.display(),
        options.revision.unwrap_or_else(|| snapshot_contents.current_revision())
    )))
}

/// Returns the steps of the restore report about dropped keys, dropped revisions and removed leases.
pub(in crate::restore) fn describe_dropped_content(options: &RewriteOptions, outcome: &RewriteOutcome) -> Vec<String> {
    let counts = &outcome.counts;
    let mut steps = Vec::new();
    if let Some(revision) = options.revision {
        steps.push(format!("go back to revision {revision} (dropped versions: {})", counts.later_versions_dropped));
    }
    if options.has_key_filter() {
        let mut which = Vec::new();
        if !options.prefixes.is_empty() {
            which.push(format!("keep keys that begin with {}", quote_prefixes_and_join_with_or(&options.prefixes)));
        }
        if !options.exclude_prefixes.is_empty() {
            which.push(format!(
                "drop keys that begin with {}",
                quote_prefixes_and_join_with_or(&options.exclude_prefixes)
            ));
        }
        steps.push(format!("{} (dropped versions: {})", which.join(", "), counts.excluded_versions_dropped));
    }
    if options.removals.drop_leases {
        steps.push(format!(
            "drop all leases (leases: {}, versions with a lease: {})",
            counts.leases_dropped, counts.versions_written_without_lease
        ));
    }
    steps
}

/// Returns the step of the restore report about the content and the size of the new database.
pub(in crate::restore) fn describe_written_database(outcome: &RewriteOutcome) -> String {
    let (versions, keys, size) = (outcome.contents.revisions, outcome.live_key_count(), format_size(outcome.size));
    format!("write a new database of {size} with {versions} versions and {keys} live keys")
}

/// Returns the step of the restore report for `--disable-auth`, or `None` if this option is not given.
pub(in crate::restore) fn describe_disable_auth_if_requested(
    options: &RewriteOptions,
    snapshot_contents: &DatabaseSummary,
) -> Option<String> {
    let was = if snapshot_contents.auth_enabled { "users and roles stay" } else { "it was not enabled" };
    options.removals.disable_auth.then(|| format!("disable authentication ({was})"))
}

/// Returns warnings about the restored content, for example about a prefix that matches no key.
pub(in crate::restore) fn collect_content_warnings(
    options: &RewriteOptions,
    snapshot_contents: &DatabaseSummary,
    outcome: Option<&RewriteOutcome>,
) -> Vec<String> {
    let mut contents = snapshot_contents.clone();
    contents.auth_enabled &= !options.removals.disable_auth;
    let Some(outcome) = outcome else { return contents.warnings() };
    contents.keys_with_missing_lease = outcome.contents.keys_with_missing_lease;
    contents.leases_unchecked = outcome.contents.leases_unchecked;
    contents.leases = outcome.contents.leases;
    contents.overlong_leases = outcome.contents.overlong_leases;
    contents.wrong_mod_revisions = outcome.contents.wrong_mod_revisions;
    let mut warnings = contents.warnings();
    let revision = options.revision.unwrap_or_else(|| snapshot_contents.current_revision());
    for IncludedPrefixWithoutLiveKeys { prefix, versions } in &outcome.prefixes_without_live_keys {
        let prefix = quote_prefix(prefix);
        warnings.push(match versions {
            0 => format!("--prefix {prefix} matches no key"),
            _ => format!(
                "--prefix {prefix} matches only keys that are deleted at revision {revision}: their {versions} old \
                 versions are restored"
            ),
        });
    }
    let chooses = options.revision.is_some() || !options.exclude_prefixes.is_empty();
    if chooses && options.prefixes.is_empty() && outcome.live_key_count() == 0 {
        warnings.push(format!("no live key is restored: the options match none at revision {revision}"));
    }
    warnings
}

fn quote_prefixes_and_join_with_or(prefixes: &[Vec<u8>]) -> String {
    let shown: Vec<_> = prefixes.iter().map(|prefix| quote_prefix(prefix)).collect();
    shown.join(" or ")
}

/// Returns the prefix in quotes. Bytes that aren't UTF-8 are escaped.
fn quote_prefix(prefix: &[u8]) -> String {
    match std::str::from_utf8(prefix) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("b\"{}\"", prefix.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_prefixes() {
        assert_eq!(quote_prefixes_and_join_with_or(&[b"/a".to_vec(), b"\n\xff".to_vec()]), r#""/a" or b"\n\xff""#);
    }
}

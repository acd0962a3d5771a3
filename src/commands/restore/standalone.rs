//! Writes the database of a restore into a file that belongs to no member.

use std::fs::File;
use std::io::Seek;
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::database::Database;
use super::free_space::check_space;
use super::from::options_for;
use super::leased::LeasedKeys;
use super::options::{Bump, RestoreOptions};
use super::plan::RestorePlan;
use super::report::list_changes;
use super::review::review;
use super::rewrite::RewriteOutcome;
use crate::base::error::{Error, Result};
use crate::base::option::Choice;
use crate::base::problem::Problems;
use crate::base::progress::Progress;
use crate::repository::{Findings, Policy, Request, Selection, Source, choose};
use crate::snapshot::file::{Manifest, Salvage};
use crate::storage::Location;

/// Describes the database.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Standalone {
    /// The snapshot, or the repository if recorded changes were added.
    #[serde(skip)]
    pub source: PathBuf,
    /// The snapshot, or the backup to which recorded changes were added.
    #[serde(skip)]
    pub backup: PathBuf,
    /// The manifest of the backup.
    #[serde(skip)]
    pub manifest: Option<Manifest>,
    /// Revision of the data, before it is raised.
    pub revision: i64,
    /// Revision after `--bump-revision`.
    pub bumped_revision: Option<i64>,
    /// Number of live keys.
    pub keys: u64,
    /// How the data differs from that of the source.
    pub changes: Vec<String>,
    /// Warnings about the choice of the data, and about its content.
    #[serde(rename = "problems")]
    pub warnings: Problems,
    /// `Some` if the data was saved from a damaged member.
    pub salvage: Option<Salvage>,
    /// The keys that have a lease, by prefix.
    pub leased_keys: Vec<LeasedKeys>,
}

/// Writes the data that a restore with these options would have, without members. `target` is a file and its
/// directory, or `None` for a dry run. Errors name `options.data_dir`.
pub fn write_standalone(
    location: &Location,
    target: Option<(&File, &Path)>,
    options: &RestoreOptions,
    progress: &dyn Progress,
) -> Result<Standalone> {
    options.validate()?;
    let selection = Selection { at: options.at, revision: options.rewrite.revision, choice: Choice::WRITTEN };
    let policy = Policy::Member { raises_revision: options.bump != Bump::Off, verb: "pass", peers: None };
    let request =
        Request { location, selection, identities: &options.identities, policy, salvage: options.salvage.as_ref() };
    let consume = |source, found: Findings<'_>| write(&source, found, target, &options_for(&source, options), progress);
    Ok(choose(request, progress, consume)?.value)
}

fn write(
    source: &Source,
    found: Findings<'_>,
    target: Option<(&File, &Path)>,
    options: &RestoreOptions,
    progress: &dyn Progress,
) -> Result<Standalone> {
    if let Some((mut file, dir)) = target {
        // Another backup may have been tried before.
        file.set_len(0).and_then(|()| file.rewind()).map_err(Error::io("writing", &options.data_dir))?;
        if let Source::File { file, .. } | Source::Backup { file, .. } = source
            && !options.rewrite.needs_new_database()
        {
            check_space(&[(dir, file.min_snapshot_len())])?;
        }
    }
    let database = match target {
        Some((file, _)) if !options.rewrite.needs_new_database() => Database::copy(source, options, file, progress)?,
        _ => Database::open(source, options, progress)?,
    };
    if let Some(options) = options.with_repair(database.snapshot.contents()) {
        drop(database);
        return write(source, found, target, &options, progress);
    }
    let mut plan = RestorePlan::new(source, options, &database, None, found.highest)?;
    plan.drop_members();
    let outcome = match target {
        Some((file, _)) => plan.write_database(file, &options.data_dir, progress),
        None => plan.simulate(progress),
    };
    let (snapshot, outcome) = (&database.snapshot, database.snapshot.confirm(outcome)?);
    Ok(Standalone {
        source: source.path(),
        backup: source.file_path(),
        manifest: source.manifest(snapshot).cloned(),
        revision: plan.revision,
        bumped_revision: plan.bumped_revision,
        keys: outcome.as_ref().map_or(snapshot.contents().client_key_count(), RewriteOutcome::live_key_count),
        changes: list_changes(&plan, outcome.as_ref()),
        warnings: review(&plan, None, outcome.as_ref(), found, progress)?,
        salvage: snapshot.salvage().cloned(),
        leased_keys: plan.leased.counts.clone(),
    })
}

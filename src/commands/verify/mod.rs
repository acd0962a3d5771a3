//! Checks a snapshot file, or the newest data of a repository.

mod stored;

pub use self::stored::{StoredOptions, Verification, VerifiedBackup, verify_stored};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::base::timing::timed;
use crate::member::{advise_salvage, open_snapshot, warn_about_start};
use crate::repository::{Chosen, Expected, Policy, Repository, Request, Selection, Source, choose, newest_archive};
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::verify::{self, StatusReport, VerifyOptions, VerifyReport, with_temp_file};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs all checks of [`verify::verify`]. In a repository, the later changes are added to the backup, as in a restore.
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    let mut report = check(location, options, progress).map_err(|error| advise_salvage(error, location))?;
    if let Some(path) = location.as_local() {
        report.warnings.extend(warn_about_start(path, progress)?);
    }
    Ok(report)
}

fn check(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    let archive = newest_archive(location, &options.identities, progress)?;
    let expected = Expected::read(&archive.location);
    let verified = match (verify_file(&archive.location, expected.as_ref(), options, progress), expected) {
        // A flipped bit in the header of an encrypted file looks like a wrong key.
        (Err(error @ Error::NoKey { .. }), Some(expected)) if !options.identities.is_empty() => {
            expected.check_bytes(progress).and(Err(error))
        }
        (verified, _) => verified,
    };
    let mut report = verified.map_err(|error| archive.explain(error))?;
    if Repository::detect(location).is_none() || archive.location == *location {
        report.warnings.extend(archive.warnings);
        return Ok(report);
    }
    let added = read_newest(location, &options.identities, progress, |source| match source {
        Source::BackupWithChanges(_) => {
            let reader = source.into_reader(false, progress)?;
            Ok((reader.current_revision(), Some((reader.current_revision(), reader.warnings().to_vec()))))
        }
        _ => Ok((report.status.revision, None)),
    })?;
    if let Some((revision, warnings)) = added.value {
        report.incr_revision = Some(revision);
        report.warnings.extend(warnings);
    }
    report.warnings.extend(added.warnings);
    Ok(report)
}

/// Passes the newest data to `consume`, see [`choose`].
fn read_newest<T>(
    location: &Location,
    identities: &Identities,
    progress: &dyn Progress,
    consume: impl Fn(Source) -> Result<(i64, T)>,
) -> Result<Chosen<T>> {
    let request =
        Request { location, selection: Selection::default(), identities, policy: Policy::Check, salvage: None };
    choose(request, progress, |source, _| consume(source))
}

/// Runs all checks on one file, and compares it with what its repository says.
fn verify_file(
    location: &Location,
    expected: Option<&Expected>,
    options: &VerifyOptions,
    progress: &dyn Progress,
) -> Result<VerifyReport> {
    let file = open_snapshot(location, &options.identities, progress)?;
    let report =
        timed!(format_args!("verifying {location}"), verify::file_report(&file, options.skip_hash_check, progress))?;
    if let Some(expected) = expected {
        expected.check_manifest(report.manifest.as_ref())?;
        expected.check_sha256(&report.sha256)?;
    }
    Ok(report)
}

/// Returns the values that `etcdutl snapshot status` prints, see [`verify::snapshot_status`].
pub fn status(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<StatusReport> {
    let chosen = read_newest(location, identities, progress, |source| {
        let report = match source {
            Source::File { file, .. } | Source::Backup { file, .. } => {
                timed!(format_args!("reading {location}"), verify::file_status(&file, progress))?
            }
            Source::BackupWithChanges(composite) => with_temp_file(composite.backup.path(), |file, _| {
                let facts = composite.write(file, false, progress)?;
                let built = SnapshotFile::from_file(file, composite.backup.path(), &Identities::default())?;
                let warnings = Vec::from_iter(composite.unproven_warning(&facts));
                Ok(StatusReport { warnings, ..verify::file_status(&built, progress)? })
            })?,
        };
        Ok((report.status.revision, report))
    })?;
    let mut report = chosen.value;
    report.warnings.extend(chosen.warnings);
    Ok(report)
}

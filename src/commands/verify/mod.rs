//! Checks a snapshot file, or the newest data of a repository.

mod stored;

pub use self::stored::{StoredOptions, Verification, VerifiedBackup, verify_stored};
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::Progress;
use crate::base::timing::timed;
use crate::member::{advise_salvage, open_snapshot, warn_about_start};
use crate::repository::{Expected, Findings, Policy, Repository, Request, Selection, Source, choose, newest_archive};
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::verify::{self, StatusReport, VerifyOptions, VerifyReport, with_temp_file};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs all checks of [`verify::verify`]. In a repository, the later changes are added to the backup, as in a restore.
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    let mut report = check(location, options, progress).map_err(|error| advise_salvage(error, location))?;
    if let Some(path) = location.as_local() {
        report.warnings.push_each(ProblemId::FileDamaged, warn_about_start(path, progress)?);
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
    let (revision, warnings) = read_newest(location, &options.identities, progress, |source, found| match source {
        Source::BackupWithChanges(_) => {
            let reader = source.into_reader(false, progress)?;
            let revision = reader.current_revision();
            Ok((Some(revision), reader.warnings().clone().and((found.problems)(revision))))
        }
        _ => Ok((None, (found.problems)(report.status.revision))),
    })?;
    report.incr_revision = revision;
    report.warnings.extend(warnings);
    Ok(report)
}

/// Passes the newest data to `consume`, see [`choose`].
fn read_newest<T>(
    location: &Location,
    identities: &Identities,
    progress: &dyn Progress,
    consume: impl Fn(Source, Findings<'_>) -> Result<T>,
) -> Result<T> {
    let request =
        Request { location, selection: Selection::default(), identities, policy: Policy::Check, salvage: None };
    Ok(choose(request, progress, consume)?.value)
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
    read_newest(location, identities, progress, |source, found| {
        let mut report = match source {
            Source::File { file, .. } | Source::Backup { file, .. } => {
                timed!(format_args!("reading {location}"), verify::file_status(&file, progress))?
            }
            Source::BackupWithChanges(composite) => with_temp_file(composite.backup.path(), |file, _| {
                let facts = composite.write(file, false, progress)?;
                let built = SnapshotFile::from_file(file, composite.backup.path(), &Identities::default())?;
                let warnings = Problems::from_iter(composite.unproven_warning(&facts));
                Ok(StatusReport { warnings, ..verify::file_status(&built, progress)? })
            })?,
        };
        report.warnings.extend((found.problems)(report.status.revision));
        Ok(report)
    })
}

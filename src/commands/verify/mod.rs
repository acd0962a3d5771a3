//! Checks a snapshot file, or the newest backup of a repository.

mod stored;

pub use self::stored::{StoredOptions, Verification, VerifiedBackup, verify_stored};
use crate::base::error::{Error, Result};
use crate::base::progress::Progress;
use crate::base::timing::timed;
use crate::member::{advise_salvage, open_snapshot, warn_about_start};
use crate::repository::{Expected, Selection, newest_archive, open_reader};
use crate::snapshot::verify::{self, StatusReport, VerifyOptions, VerifyReport};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs all checks of [`verify::verify`]. Gardener's `Incr` files after the backup are added to it, as in a restore.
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
    let mut warnings = archive.warnings;
    if archive.last_incr.is_some() {
        let (reader, revision) = open_reader(location, Selection::default(), false, &options.identities, progress)?;
        report.incr_revision = Some(revision.unwrap_or(reader.current_revision()));
        warnings = reader.warnings().to_vec();
    }
    report.warnings.extend(warnings);
    Ok(report)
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
    let archive = newest_archive(location, identities, progress)?;
    let path = &archive.location;
    let mut report = open_snapshot(path, identities, progress)
        .and_then(|file| timed!(format_args!("reading {path}"), verify::file_status(&file, progress)))
        .map_err(|error| archive.explain(error))?;
    report.warnings.extend(archive.warnings);
    report.warnings.extend(archive.last_incr.map(|last| {
        format!("these values are those of {path}. A restore adds the Incr files after it, up to revision {last}")
    }));
    Ok(report)
}

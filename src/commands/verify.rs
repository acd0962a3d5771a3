//! Checks a snapshot file, or the newest backup of a repository.

use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::base::timing::timed;
use crate::repository::newest_archive;
use crate::snapshot::verify::{self, StatusAndWarnings, VerifyOptions, VerifyReport};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs all checks of [`verify::verify`].
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    let archive = newest_archive(location, progress)?;
    timed!(format_args!("verifying {archive}"), verify::verify(&archive, options, progress))
}

/// Returns the values that `etcdutl snapshot status` prints, see [`verify::check_database_and_get_status`].
pub fn status(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<StatusAndWarnings> {
    let archive = newest_archive(location, progress)?;
    timed!(format_args!("reading {archive}"), verify::check_database_and_get_status(&archive, identities, progress))
}

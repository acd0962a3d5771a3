//! Checks a snapshot file, or the newest backup of a repository.

use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::repository::newest_archive;
use crate::snapshot::verify::{self, StatusAndWarnings, VerifyOptions, VerifyReport};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs all checks of [`verify::verify`].
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    verify::verify(&newest_archive(location, progress)?, options, progress)
}

/// Returns the values that `etcdutl snapshot status` prints, see [`verify::check_database_and_get_status`].
pub fn status(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<StatusAndWarnings> {
    verify::check_database_and_get_status(&newest_archive(location, progress)?, identities, progress)
}

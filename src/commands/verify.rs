//! Checks a snapshot file, or the newest backup of a repository.

use super::open::find_newest;
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::verify::{self, StatusAndWarnings, VerifyOptions, VerifyReport};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs all checks of [`verify::verify`].
pub fn verify(location: &Location, options: &VerifyOptions, progress: &dyn Progress) -> Result<VerifyReport> {
    let snapshot = find_newest(location, &options.identities, progress)?;
    verify::verify(&snapshot.location, options, progress)
}

/// Returns the values that `etcdutl snapshot status` prints, see [`verify::check_database_and_get_status`].
pub fn status(location: &Location, identities: &Identities, progress: &dyn Progress) -> Result<StatusAndWarnings> {
    let snapshot = find_newest(location, identities, progress)?;
    verify::check_database_and_get_status(&snapshot.location, identities, progress)
}

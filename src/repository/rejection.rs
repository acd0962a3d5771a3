//! Logs the files of a repository that can't be used.

use crate::base::error::Error;

/// Logs a warning if `error` rejects a file. The texts of the error are left out, because they can quote the file.
pub(crate) fn log_rejection(error: &Error) {
    match error {
        Error::Corrupt { path, defects } => {
            let code = defects.first().map_or("", |defect| defect.code);
            log::warn!("rejected {}: it has the defect {code}", path.display());
        }
        Error::NotASnapshot { path, .. } => log::warn!("rejected {}: it is not a snapshot", path.display()),
        Error::NoKey { path, .. } => log::debug!("no private key fits {}", path.display()),
        _ => {}
    }
}

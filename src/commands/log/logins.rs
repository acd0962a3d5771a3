//! Reads the users and roles from before and after a span, for `revert`.

use super::Span;
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::repository::{Logins, StoredBackup};

impl Span {
    /// Returns the users and roles of the last backup before the span, or else of the oldest data. Returns `None` if
    /// the cluster has never had any.
    ///
    /// The data that has the span's keys is not enough: it is often the backup that the recorder has taken because a
    /// user was deleted.
    pub fn logins_before(&self, progress: &dyn Progress) -> Result<Option<Logins>> {
        let own = Logins::read(&*self.versions.open(self.last, progress)?, self.path.clone())?;
        if own.is_unused() {
            return Ok(None);
        }
        // After a restore, a later backup can have a lower revision.
        let is_before = |backup: &&StoredBackup| {
            backup.revision < self.first && self.bounds.0.time.is_none_or(|time| backup.created_at <= time / 1000)
        };
        let backups = Logins::list_backups(&self.location)?;
        let backup = backups.iter().rfind(is_before).or(backups.first());
        backup.map_or(Ok(own), |backup| Logins::of_backup(backup, &self.identities, progress)).map(Some)
    }

    /// Returns the users and roles of the newest backup, if it was taken after the span.
    pub fn logins_after(&self, progress: &dyn Progress) -> Result<Option<Logins>> {
        let newest = Logins::list_backups(&self.location)?.pop().filter(|backup| backup.revision >= self.last);
        newest.map(|backup| Logins::of_backup(&backup, &self.identities, progress)).transpose()
    }
}

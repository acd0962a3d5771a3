//! Reads what the name of another tool's backup does not say.

use crate::base::error::{Error, Result};
use crate::base::progress::{NoProgress, Progress};
use crate::repository::survey::is_refusal;
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::schema::StoredMember;
use crate::snapshot::verify::{VerifiedSnapshot, check_archive};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Size in bytes up to which an archive is read to its end, to find out whether it contains a snapshot.
const MAX_SEARCHED_LEN: u64 = 1 << 20;

/// Whether a file is a snapshot, as far as its start shows.
#[derive(Debug)]
pub(super) enum Guess {
    /// It is one, but it can be damaged.
    Snapshot { is_encrypted: bool },
    /// It is encrypted, it can't be read, or it is a large archive that may have any files.
    Possible { is_encrypted: bool },
    /// It is not, for this reason.
    Other(String),
}

/// Looks at the start of a file.
///
/// # Errors
/// [`Error::Io`] if the store fails.
pub(super) fn guess(location: &Location, size: u64, identities: &Identities) -> Result<Guess> {
    let mut opened = SnapshotFile::open(location, &Identities::default());
    let is_encrypted = matches!(opened, Err(Error::NoKey { .. }));
    if is_encrypted && !identities.is_empty() {
        opened = SnapshotFile::open(location, identities);
    }
    let is_sure = opened.and_then(|file| {
        // The length is 0 for an archive that must be searched.
        if file.min_snapshot_len() > 0 {
            return Ok(true);
        }
        if size > MAX_SEARCHED_LEN {
            return Ok(false);
        }
        check_archive(&file, &NoProgress).map(|()| true)
    });
    match is_sure {
        Ok(true) => Ok(Guess::Snapshot { is_encrypted }),
        Err(Error::NotASnapshot { reason, .. }) => Ok(Guess::Other(reason)),
        Err(error @ (Error::Io { .. } | Error::Interrupted)) if !is_refusal(&error) => Err(error),
        _ => Ok(Guess::Possible { is_encrypted }),
    }
}

/// The facts that the manifest of our own backups has, from the database of another tool's backup.
#[derive(Debug, Clone)]
pub struct Contents {
    /// The last revision.
    pub revision: i64,
    /// True if the history is compacted up to the last revision.
    pub is_compacted: bool,
    /// The members of the cluster. A database does not contain the id of its cluster.
    pub members: Vec<StoredMember>,
}

impl Contents {
    /// Reads a backup. Unless it is a plain file on this machine, it is unpacked into a temporary file.
    pub(in crate::repository) fn read(
        location: &Location,
        identities: &Identities,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let reader = SnapshotReader::open_snapshot(location, identities, progress)?;
        let revision = reader.current_revision();
        Ok(Self {
            revision,
            is_compacted: reader.compact_revision() == Some(revision),
            members: reader.members().unwrap_or_default(),
        })
    }

    /// Returns whether two backups have no member in common. A restored member has a new id, but its old address.
    pub fn is_other_cluster(&self, other: &Self) -> bool {
        let is_common = |a: &StoredMember| {
            other.members.iter().any(|b| a.id == b.id || a.peer_urls.iter().any(|url| b.peer_urls.contains(url)))
        };
        !self.members.is_empty() && !other.members.is_empty() && !self.members.iter().any(is_common)
    }
}

/// Looks for damage in a backup: in all of it, or only as far as this needs few reads. Returns true if a hash
/// proves that it is whole.
pub(in crate::repository) fn check(
    location: &Location,
    is_whole: bool,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<bool> {
    let file = SnapshotFile::open(location, identities)?;
    if is_whole {
        match VerifiedSnapshot::from_file(&file, false, progress) {
            // A copy of a member's database never has a hash.
            Err(Error::MissingHash { .. }) => VerifiedSnapshot::from_file(&file, true, progress).map(|_| false),
            verified => verified.map(|_| true),
        }
    } else if file.plain_file().is_some() {
        SnapshotReader::from_snapshot_file(file, progress).map(|_| false)
    } else {
        Ok(false)
    }
}

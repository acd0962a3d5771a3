//! Opens the data that a reading command is given: a snapshot file, or a moment of a repository.

use std::sync::Arc;

use crate::base::error::Result;
use crate::base::facts::{Alarm, Member};
use crate::base::option::Choice;
use crate::base::problem::Problems;
use crate::base::progress::Progress;
use crate::client::ClusterMetadata;
use crate::repository::{OpenData, Policy, Request, Selection, StoredBackup, read};
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::schema::StoredAlarm;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The snapshot that a command reads.
#[derive(Debug, Clone)]
pub enum Input {
    /// A snapshot that the caller has opened.
    Open(Arc<SnapshotReader>),
    /// A snapshot file or a repository.
    Stored {
        /// The file or the repository.
        location: Location,
        /// See [`Selection::at`].
        at: Option<u64>,
        /// True if versions are kept that the cluster has compacted after the backup.
        keep_history: bool,
        /// Private keys for encrypted files.
        identities: Identities,
    },
}

/// An open snapshot, and the revision at which its keys are read.
#[derive(Debug)]
pub struct Opened {
    /// The snapshot.
    pub reader: Arc<SnapshotReader>,
    /// `None` for the newest revision.
    pub revision: Option<i64>,
    /// Warnings about the file. Empty for [`Input::Open`], whose caller has already got them.
    pub warnings: Problems,
    /// The backup of a repository, if recorded changes were added to it.
    pub continued: Option<StoredBackup>,
}

impl Input {
    /// Opens the snapshot. In a repository, `revision` can be any recorded revision. See [`Selection::choice`].
    ///
    /// # Errors
    /// Those of [`read`].
    pub fn open(self, revision: Option<i64>, choice: Choice, progress: &dyn Progress) -> Result<Opened> {
        match self {
            Self::Open(reader) => Ok(Opened { reader, revision, warnings: Problems::default(), continued: None }),
            Self::Stored { location, at, keep_history, identities } => {
                let selection = Selection { at, revision, choice };
                let (location, identities) = (&location, &identities);
                let request = Request { location, selection, identities, policy: Policy::Read, salvage: None };
                let OpenData { reader, revision, backup, has_changes } = read(request, keep_history, progress)?;
                let (warnings, continued) = (reader.warnings().clone(), backup.filter(|_| has_changes));
                Ok(Opened { reader: Arc::new(reader), revision, warnings, continued })
            }
        }
    }
}

/// Reads the members, alarms, users, roles and versions of a snapshot. The leases are left out, because finding their
/// keys takes long.
pub fn read_metadata(reader: &SnapshotReader) -> Result<ClusterMetadata> {
    let to_alarm = |alarm: StoredAlarm| Alarm { member_id: alarm.member_id, name: alarm.type_name().to_owned() };
    Ok(ClusterMetadata {
        members: reader.members()?.into_iter().map(Member::from).collect(),
        alarms: reader.alarms()?.into_iter().map(to_alarm).collect(),
        leases: Vec::new(),
        users: reader.users()?,
        roles: reader.roles()?,
        storage_version: reader.meta().storage_version.clone(),
        cluster_version: reader.cluster_version()?,
        auth_enabled: Some(reader.is_auth_enabled()?),
    })
}

//! Defines each lasting danger once: its id, its sentence, and the [`Sighting`] by which it is accepted.
//!
//! The timeline finds dangers in the stored backups. A backup finds its own, because a dry run, a single file and a key that
//! may only write have no timeline.

use super::inventory::Gap;
use super::{Sighting, StoredBackup};
use crate::base::option::{IDENTITY, INCLUDE, RECIPIENT, command};
use crate::base::problem::{Problem, ProblemId};
use crate::storage::Location;

/// A backup that is kept because of a danger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// Its name.
    pub name: String,
    /// Its Unix time.
    pub created_at: u64,
}

impl From<&StoredBackup> for Held {
    fn from(backup: &StoredBackup) -> Self {
        Self { name: backup.name.clone(), created_at: backup.created_at }
    }
}

/// The facts of a [state](crate::base::problem::Class::State).
#[derive(Debug, Clone)]
pub enum Danger {
    /// Later backups lack included files.
    FilesDropped {
        /// The last backup that has them.
        held: Held,
        /// What they lack.
        gap: Gap,
        /// False if the files are probably those of another master.
        is_same_job: bool,
        /// Where the backups are.
        repository: Location,
    },
    /// The included encryption configuration can't open some values.
    KeyMissing {
        /// The name of the backup, or the path of a single file.
        backup: String,
        /// The name of the key.
        key: String,
        /// The Unix time since which it has been lacking.
        since: u64,
        /// The name of a kept backup that has the key.
        held: Option<String>,
    },
    /// Plaintext backups follow an encrypted one, although nobody has asked for that.
    NotEncrypted {
        /// The Unix time of the encrypted backup.
        since: u64,
        /// The name of the first plaintext backup.
        first: String,
        /// The name of the last one.
        last: String,
    },
    /// The original of this copy was wiped, or has got a backup with a false time.
    OriginalTampered {
        /// The last backup that was copied before.
        held: Held,
        /// The backup that shows it. It is older than `held` if its time is false.
        suspect: Held,
    },
    /// New backups lack an earlier recipient. A wrong public key makes all of them useless.
    RecipientDropped {
        /// The last backup for the old key.
        held: Held,
        /// The fingerprints of the new recipients.
        current: Vec<String>,
        /// Those of the old ones that are not among them.
        dropped: Vec<String>,
    },
    /// The member has sent a database that lacks writes.
    WritesLost {
        /// The name of the backup, or the path of a single file.
        backup: String,
        /// One of the lost revisions.
        revision: i64,
    },
}

impl Danger {
    fn id(&self) -> ProblemId {
        match self {
            Self::FilesDropped { .. } => ProblemId::FilesDropped,
            Self::KeyMissing { .. } => ProblemId::KeyMissing,
            Self::NotEncrypted { .. } => ProblemId::NotEncrypted,
            Self::OriginalTampered { .. } => ProblemId::OriginalTampered,
            Self::RecipientDropped { .. } => ProblemId::RecipientDropped,
            Self::WritesLost { .. } => ProblemId::WritesLost,
        }
    }

    /// Returns what an operator accepts. Repositories store it, so its subject and its time must never change.
    pub fn sighting(&self) -> Sighting {
        let id = self.id().name();
        match self {
            Self::FilesDropped { held, .. } | Self::OriginalTampered { held, .. } => {
                Sighting::new(id, &held.name, held.created_at)
            }
            Self::RecipientDropped { held, .. } => Self::change_of_key(held),
            Self::KeyMissing { key, since, .. } => Sighting::new(id, key, *since),
            Self::NotEncrypted { since, .. } => Self::end_of_encryption(*since),
            // Each later backup shows the same loss, so only the revision tells a new one.
            Self::WritesLost { revision, .. } => Sighting::new(id, &revision.to_string(), 0),
        }
    }

    /// Returns the sighting of other recipients after the backup `held`.
    pub(super) fn change_of_key(held: &Held) -> Sighting {
        Sighting::new(ProblemId::RecipientDropped.name(), &held.name, held.created_at)
    }

    /// Returns the sighting of plaintext after the encrypted backup with this Unix time.
    pub(super) fn end_of_encryption(since: u64) -> Sighting {
        Sighting::new(ProblemId::NotEncrypted.name(), "", since)
    }

    /// Returns the danger and its fix.
    pub fn warning(&self) -> Problem {
        let is_serious =
            !matches!(self, Self::FilesDropped { gap, is_same_job, .. } if !(*is_same_job && gap.is_serious()));
        Problem::new(self.id(), self.describe()).fails_if(is_serious).about(self.sighting())
    }

    /// Returns the beginning of the sentence that says when to accept the danger.
    pub fn condition(&self) -> String {
        match self {
            Self::FilesDropped { .. } => "To keep it, and go on without these files".to_owned(),
            Self::KeyMissing { .. } => "If these values are lost or not needed".to_owned(),
            Self::NotEncrypted { .. } => "If you mean to keep it".to_owned(),
            Self::OriginalTampered { .. } => "Once the cluster and the copy have the right data".to_owned(),
            Self::RecipientDropped { .. } => {
                format!("If you have, and a check with {IDENTITY} shows that your private key opens the new backups")
            }
            Self::WritesLost { .. } => "If no member has better data".to_owned(),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::FilesDropped { held: Held { name, .. }, gap, repository, .. } => format!(
                "{name} is the last backup with {}, so 'prune' keeps it. To see which, run 'dcos-etcdctl files' on it and \
                 on the newest backup, and then correct {INCLUDE}. If you no longer need its files, release it with '{}'",
                gap.describe_files().unwrap_or_default(),
                command(format_args!("unpin {} {name}", repository.quoted()))
            ),
            Self::KeyMissing { backup, key, held, .. } => {
                let held = held.as_ref().map(|held| format!(" The backup {held} has the key, and is kept."));
                format!(
                    "the encryption configuration in the backup {backup} can't open the values of the key {key}: it lacks \
                     that key, has another secret for it, or is invalid. After a total loss, they would be unreadable.{} \
                     Put the key back into that file, or give {INCLUDE} the file that the API server uses",
                    held.unwrap_or_default()
                )
            }
            Self::NotEncrypted { first, last, .. } => {
                let backups = if first == last {
                    format!("backup {first} is")
                } else {
                    format!("backups from {first} to {last} are")
                };
                format!(
                    "the {backups} not encrypted, but older ones are: anybody who can read the repository gets all secrets \
                     of the cluster. Give each backup job its {RECIPIENT}, back up again, and delete the plaintext from the \
                     folder snapshots/"
                )
            }
            Self::OriginalTampered { held, suspect } if suspect.created_at < held.created_at => format!(
                "the original has got the backup {} after the much newer {}, so its time may be false, and the copy is not \
                 pruned. Unless you have added that backup, find out who has, and delete its files in both repositories",
                suspect.name, held.name
            ),
            Self::OriginalTampered { held, suspect } => format!(
                "the original has lost the backup {0}, and its backup {1} does not continue that one. It may have been \
                 wiped, so the copy is not pruned. If the cluster has lost its data too, a restore from the copy offers \
                 {0} and the changes after it",
                held.name, suspect.name
            ),
            Self::RecipientDropped { held, current, dropped } => format!(
                "the recipients have changed: new backups are encrypted for {}, and no longer for {}. {} is kept, because \
                 it is the last backup for the old key. Unless you have replaced that key, correct {RECIPIENT}",
                current.join(", "),
                dropped.join(", "),
                held.name
            ),
            Self::WritesLost { backup, revision } => format!(
                "the database in the backup {backup} has lost writes, such as revision {revision}, so keys may be missing \
                 or out of date. The disk of its member may have dropped them. Back up from another member, and rebuild \
                 this one with 'dcos-etcdctl replace-member'"
            ),
        }
    }
}

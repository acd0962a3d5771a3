//! The warnings of `backup`, the job, `record`, `check` and `prune`, and the table that decides who learns of each.
//!
//! A warning can't be made without an id, so its author has to choose a [`Class`], and whether it fails a run.

use std::fmt;

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

/// Who learns of a warning. Events and states reach the metrics. All of them fail a strict job or check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Class {
    /// Only people read it, because a healthy job can have it, or because a failure or an alert reports its cause.
    Note,
    /// Something has happened once. The next run of the job reports it, whichever command has seen it first.
    Event,
    /// A danger is still there. Each run finds it again, and reports it until it is gone or accepted.
    State,
}

macro_rules! warning_ids {
    ($($class:ident fails: $fails:literal { $($variant:ident = $name:literal,)* })*) => {
        /// The stable name of a warning. `docs/errors.md` describes each one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum WarningId {
            $($(#[doc = $name] $variant,)*)*
        }

        impl WarningId {
            /// The whole table.
            pub const ALL: &[Self] = &[$($(Self::$variant,)*)*];

            /// Returns the name in reports and metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $($(Self::$variant => $name,)*)*
                }
            }

            /// Returns who learns of the warning.
            pub fn class(self) -> Class {
                match self {
                    $($(Self::$variant)|* => Class::$class,)*
                }
            }

            /// Returns whether the warning fails a run that is not strict. [`Warning::fails_if`] makes exceptions.
            pub fn fails(self) -> bool {
                match self {
                    $($(Self::$variant => $fails,)*)*
                }
            }
        }
    };
}

// A warning fails a run if the cluster may not come back from the backups, and a healthy job never has it.
warning_ids! {
    State fails: true {
        FilesDropped = "files-dropped",
        KeyMissing = "key-missing",
        NotEncrypted = "not-encrypted",
        OriginalTampered = "original-tampered",
        RecipientDropped = "recipient-dropped",
        RecipientSkipped = "recipient-skipped",
        SettingsRejected = "settings-rejected",
        WritesLost = "writes-lost",
    }
    Event fails: true {
        BackupCorrupt = "backup-corrupt",
        EtcdAlarm = "etcd-alarm",
        KeysReplaced = "keys-replaced",
        MemberCorrupt = "member-corrupt",
        MemberSplit = "member-split",
        SnapshotBehind = "snapshot-behind",
    }
    Event fails: false {
        BeforeRestore = "before-restore",
        ClusterNotChecked = "cluster-not-checked",
        HoldNotStored = "hold-not-stored",
        KeyNotIncluded = "key-not-included",
        KeysDeleted = "keys-deleted",
        MarkNotStored = "mark-not-stored",
        NotCompared = "not-compared",
    }
    Note fails: false {
        BackupFailed = "backup-failed",
        BackupFromFuture = "backup-from-future",
        ChangesDamaged = "changes-damaged",
        ChangesKept = "changes-kept",
        ClusterReset = "cluster-reset",
        DatabaseUnchecked = "database-unchecked",
        DownloadRepeated = "download-repeated",
        DrillIncomplete = "drill-incomplete",
        EndpointSkipped = "endpoint-skipped",
        EtcdOutdated = "etcd-outdated",
        FileName = "file-name",
        FileSkipped = "file-skipped",
        FilesUnlisted = "files-unlisted",
        FreeListBroken = "free-list-broken",
        HashMissing = "hash-missing",
        IncludeFailed = "include-failed",
        KeyElsewhere = "key-elsewhere",
        ListingDenied = "listing-denied",
        ManifestIncomplete = "manifest-incomplete",
        MemberError = "member-error",
        MembersStale = "members-stale",
        MonitorNotReached = "monitor-not-reached",
        NoKeys = "no-keys",
        NoQuorum = "no-quorum",
        OtherBackups = "other-backups",
        RecordingInterrupted = "recording-interrupted",
        SecondCluster = "second-cluster",
        SettingDoubtful = "setting-doubtful",
        SettingIgnored = "setting-ignored",
        ShorterPolicy = "shorter-policy",
        Store = "store",
        YoungKeysDeleted = "young-keys-deleted",
    }
}

impl WarningId {
    /// Returns `None` for a name that this release lacks.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|id| id.name() == name)
    }
}

/// One warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Its row in the table.
    pub id: WarningId,
    /// The problem, and what to do.
    pub message: String,
    /// True if it fails a run that is not strict.
    pub fails: bool,
}

impl Warning {
    /// Creates a warning.
    pub fn new(id: WarningId, message: impl Into<String>) -> Self {
        Self { id, message: message.into(), fails: id.fails() }
    }

    /// Lets the warning fail only a strict run, unless its cause `is_serious`.
    #[must_use]
    pub fn fails_if(self, is_serious: bool) -> Self {
        Self { fails: self.fails && is_serious, ..self }
    }

    fn is_note(&self) -> bool {
        self.id.class() == Class::Note
    }
}

/// Writes the warning for a log. The id of a note is left out, because no monitor shows it.
impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_note() { f.write_str(&self.message) } else { write!(f, "{} [{}]", self.message, self.id.name()) }
    }
}

/// Writes the fields of the Python class `Problem`.
impl Serialize for Warning {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Warning", 4)?;
        fields.serialize_field("id", self.id.name())?;
        fields.serialize_field("severity", if self.is_note() { "note" } else { "warning" })?;
        fields.serialize_field("message", &self.message)?;
        fields.serialize_field("fails", &self.fails)?;
        fields.end()
    }
}

/// The warnings of a report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Warnings(Vec<Warning>);

impl Warnings {
    /// Adds a warning.
    pub fn push(&mut self, id: WarningId, message: impl Into<String>) {
        self.0.push(Warning::new(id, message));
    }

    /// Adds a warning for each message.
    pub fn push_each(&mut self, id: WarningId, messages: impl IntoIterator<Item = String>) {
        self.0.extend(messages.into_iter().map(|message| Warning::new(id, message)));
    }

    /// Removes the warnings with an id.
    pub fn remove(&mut self, id: WarningId) {
        self.0.retain(|warning| warning.id != id);
    }

    /// Returns the warnings in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = &Warning> {
        self.0.iter()
    }

    /// Returns the messages of all warnings, for tests.
    #[cfg(not(private_modules))]
    pub fn messages(&self) -> Vec<&str> {
        self.iter().map(|warning| warning.message.as_str()).collect()
    }
}

impl Extend<Warning> for Warnings {
    fn extend<T: IntoIterator<Item = Warning>>(&mut self, warnings: T) {
        self.0.extend(warnings);
    }
}

impl FromIterator<Warning> for Warnings {
    fn from_iter<T: IntoIterator<Item = Warning>>(warnings: T) -> Self {
        Self(Vec::from_iter(warnings))
    }
}

impl IntoIterator for Warnings {
    type Item = Warning;
    type IntoIter = std::vec::IntoIter<Warning>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// Writes the one field from which a report in Python derives its lists of warnings.
impl Serialize for Warnings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Warnings", 1)?;
        fields.serialize_field("_problems", &self.0)?;
        fields.end()
    }
}

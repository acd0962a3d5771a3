//! The id and the class of each problem. `docs/errors.md` describes them.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// What a problem does where it is found. A command that only mentions a failure, an alert or a risk makes it a note.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Class {
    /// Only people read it, because a healthy cluster can have it, or because another problem reports its cause.
    Note,
    /// Something has happened once. The next run of the job reports it, whichever command has seen it first.
    Event,
    /// A danger is still there. Each run finds it again, and reports it until it is gone or accepted.
    State,
    /// A step of the job has failed.
    Failure,
    /// `check` fails.
    Alert,
    /// The command stops or fails, unless `--accept` has the id.
    Risk,
}

macro_rules! problem_ids {
    ($($class:ident, fails: $fails:literal, takes_accept: $accept:literal { $($variant:ident = $name:literal,)* })*) => {
        /// The stable name of a problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemId {
            $($(#[doc = $name] $variant,)*)*
        }

        impl ProblemId {
            /// The whole table.
            pub const ALL: &[Self] = &[$($(Self::$variant,)*)*];

            /// Returns the name in reports and metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $($(Self::$variant => $name,)*)*
                }
            }

            /// Returns what the problem does.
            pub fn class(self) -> Class {
                match self {
                    $($(Self::$variant)|* => Class::$class,)*
                }
            }

            /// Returns whether the problem fails a run that is not strict. A single problem can be an exception.
            pub fn fails(self) -> bool {
                match self {
                    $($(Self::$variant)|* => $fails,)*
                }
            }

            /// Returns whether the name is a code of `--accept`.
            pub fn takes_accept(self) -> bool {
                match self {
                    $($(Self::$variant)|* => $accept,)*
                }
            }
        }
    };
}

problem_ids! {
    // These fail a run if the cluster may not come back from the backups, and a healthy job never has them.
    State, fails: true, takes_accept: false {
        FilesDropped = "files-dropped",
        KeyMissing = "key-missing",
        NotEncrypted = "not-encrypted",
        OriginalTampered = "original-tampered",
        RecipientDropped = "recipient-dropped",
        RecipientSkipped = "recipient-skipped",
        SettingsRejected = "settings-rejected",
        WritesLost = "writes-lost",
    }
    Event, fails: true, takes_accept: false {
        BackupCorrupt = "backup-corrupt",
        EtcdAlarm = "etcd-alarm",
        KeysReplaced = "keys-replaced",
        MemberCorrupt = "member-corrupt",
        MemberSplit = "member-split",
        SnapshotBehind = "snapshot-behind",
    }
    Event, fails: false, takes_accept: false {
        BeforeRestore = "before-restore",
        ClusterNotChecked = "cluster-not-checked",
        HoldNotStored = "hold-not-stored",
        KeyNotIncluded = "key-not-included",
        KeysDeleted = "keys-deleted",
        MarkNotStored = "mark-not-stored",
        NotCompared = "not-compared",
    }
    Failure, fails: true, takes_accept: false {
        BackupFailed = "backup-failed",
        CheckFailed = "check-failed",
        ConfirmFailed = "confirm-failed",
        CopyFailed = "copy-failed",
        DrillFailed = "drill-failed",
        IncludeFailed = "include-failed",
        JobFailed = "job-failed",
        MetricsFailed = "metrics-failed",
        PruneFailed = "prune-failed",
        RecordFailed = "record-failed",
        RepositoryFailed = "repository-failed",
    }
    Alert, fails: true, takes_accept: false {
        BackupFromFuture = "backup-from-future",
        BackupIncomplete = "backup-incomplete",
        BackupNotRestorable = "backup-not-restorable",
        BackupTooOld = "backup-too-old",
        BackupUnchecked = "backup-unchecked",
        BackupUnreadable = "backup-unreadable",
        BackupWrongKey = "backup-wrong-key",
        ChangesDamaged = "changes-damaged",
        ChangesFromFuture = "changes-from-future",
        ChangesMissing = "changes-missing",
        ChangesNotRecorded = "changes-not-recorded",
        ChangesNotRestorable = "changes-not-restorable",
        ChangesWithoutBackup = "changes-without-backup",
        ClusterReset = "cluster-reset",
        DrillTooOld = "drill-too-old",
        NoBackup = "no-backup",
        RestoreRefused = "restore-refused",
    }
    // It also stops a write.
    Alert, fails: true, takes_accept: true {
        SecondCluster = "second-cluster",
    }
    // About the data, and about what it replaces.
    Risk, fails: true, takes_accept: true {
        AddressesFreed = "addresses-freed",
        AuthChanged = "auth-changed",
        AuthOff = "auth-off",
        DataDoubtful = "data-doubtful",
        DataElsewhere = "data-elsewhere",
        EmptiedCluster = "emptied-cluster",
        KeysDropped = "keys-dropped",
        LeavesPeers = "leaves-peers",
        LockMoved = "lock-moved",
        OtherCluster = "other-cluster",
        OtherData = "other-data",
        PrefixUnmatched = "prefix-unmatched",
        SalvageInexact = "salvage-inexact",
        ShorterPolicy = "shorter-policy",
        WalElsewhere = "wal-elsewhere",
        WalUnread = "wal-unread",
    }
    // About the hosts of a recovery.
    Risk, fails: true, takes_accept: true {
        OldDataUnprotected = "old-data-unprotected",
        OtherHistory = "other-history",
        OtherTarget = "other-target",
        OwnMemberLeftOut = "own-member-left-out",
        StopHook = "stop-hook",
        SurvivorBehind = "survivor-behind",
        UntestedEngine = "untested-engine",
    }
    // About the Kubernetes objects of a put-back.
    Risk, fails: true, takes_accept: true {
        AllocationTable = "allocation-table",
        BeingDeleted = "being-deleted",
        Damaged = "damaged",
        Encryption = "encryption",
        LeaseHolder = "lease-holder",
        LiveField = "live-field",
        NoDefinition = "no-definition",
        NoNamespace = "no-namespace",
        NoOwner = "no-owner",
        ObjectsLeft = "objects-left",
        ServerAddress = "server-address",
        Unchecked = "unchecked",
        UnknownVersion = "unknown-version",
        VolumeDeleted = "volume-deleted",
    }
    // Something that was asked for has not happened.
    Risk, fails: true, takes_accept: true {
        DrillSkipped = "drill-skipped",
        NoQuorum = "no-quorum",
        RevisionNotRaised = "revision-not-raised",
        Unproven = "unproven",
    }
    // Of a backup, the job and a repository.
    Note, fails: false, takes_accept: false {
        ChangesKept = "changes-kept",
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
        KeyElsewhere = "key-elsewhere",
        ListingDenied = "listing-denied",
        ManifestIncomplete = "manifest-incomplete",
        MemberError = "member-error",
        MembersStale = "members-stale",
        MonitorNotReached = "monitor-not-reached",
        NoKeys = "no-keys",
        OtherBackups = "other-backups",
        RecordingInterrupted = "recording-interrupted",
        SettingDoubtful = "setting-doubtful",
        SettingIgnored = "setting-ignored",
        Store = "store",
        YoungKeysDeleted = "young-keys-deleted",
    }
    // Of the data that a command reads.
    Note, fails: false, takes_accept: false {
        AuthEnabled = "auth-enabled",
        AuthUnrecorded = "auth-unrecorded",
        BackupBad = "backup-bad",
        ChangesUnproven = "changes-unproven",
        ChoiceUnchecked = "choice-unchecked",
        DataLeftOut = "data-left-out",
        DatabaseUnusual = "database-unusual",
        FileDamaged = "file-damaged",
        HashUnchecked = "hash-unchecked",
        LeaseMissing = "lease-missing",
        MemberFiles = "member-files",
        OtherDatabases = "other-databases",
        OtherTimeline = "other-timeline",
        Salvaged = "salvaged",
        StoredAlarm = "stored-alarm",
        TemporaryCopy = "temporary-copy",
        TimeUncertain = "time-uncertain",
        WalReplayed = "wal-replayed",
    }
    // Of a restore, a recovery, a replacement and a defragmentation.
    Note, fails: false, takes_accept: false {
        CalicoRollback = "calico-rollback",
        ChoiceNotFixed = "choice-not-fixed",
        ClusterRunning = "cluster-running",
        DockerNetwork = "docker-network",
        FileAccess = "file-access",
        FilesLeftOut = "files-left-out",
        LeasesChanged = "leases-changed",
        LocksUnknown = "locks-unknown",
        MemberLeftOut = "member-left-out",
        MemberMismatch = "member-mismatch",
        MemberPaused = "member-paused",
        OldData = "old-data",
        QuotaExceeded = "quota-exceeded",
        RecoveryUnfinished = "recovery-unfinished",
        RevisionUnchecked = "revision-unchecked",
        ServicesStopped = "services-stopped",
        UndoLimited = "undo-limited",
        V2Keys = "v2-keys",
        WritesGivenUp = "writes-given-up",
    }
    // Of a put-back, a revert and a comparison.
    Note, fails: false, takes_accept: false {
        AddressTaken = "address-taken",
        Controllers = "controllers",
        Deleted = "deleted",
        DeletionStopped = "deletion-stopped",
        EarlierRevert = "earlier-revert",
        KeyConflict = "key-conflict",
        Lease = "lease",
        LoginsChanged = "logins-changed",
        MembersHidden = "members-hidden",
        NodePort = "node-port",
        NotReverted = "not-reverted",
        ObjectDiffers = "object-differs",
        OtherUid = "other-uid",
        Rotation = "rotation",
        WriteUnanswered = "write-unanswered",
    }
}

impl ProblemId {
    /// Returns `None` for a name that this release lacks.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|id| id.name() == name)
    }
}

impl Serialize for ProblemId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ProblemId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::parse(&name).ok_or_else(|| de::Error::custom(format!("no problem has the id {name:?}")))
    }
}

//! The id, the class and the meaning of each problem. `docs/reference/ids.md` is generated from this table.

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
    ($($class:ident, fails: $fails:literal, takes_accept: $accept:literal {
        $($(#[$meaning:meta])+ $variant:ident = $name:literal,)*
    })*) => {
        /// The stable name of a problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemId {
            $($($(#[$meaning])+ $variant,)*)*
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
        /// A held backup has an included file or an encryption configuration that no later one has. If only some files
        /// of an included folder are gone, it fails only a strict run.
        FilesDropped = "files-dropped",
        /// The included encryption configuration lacks a key that the data needs, has another secret for it, or is
        /// invalid. Each key has its own warning.
        KeyMissing = "key-missing",
        /// A plaintext backup follows encrypted ones, and was not made with `--no-encryption`.
        NotEncrypted = "not-encrypted",
        /// The original of this copy was wiped, or has got a backup with a false time. `prune` deletes nothing.
        OriginalTampered = "original-tampered",
        /// New backups lack an earlier recipient.
        RecipientDropped = "recipient-dropped",
        /// A key in `--recipients-file` can't encrypt, so it does not open the backup. Remove the key, and restart the
        /// job if it is a service.
        RecipientSkipped = "recipient-skipped",
        /// A line of `--env-file` would lose a setting. The backup is saved, and a service keeps its old settings.
        SettingsRejected = "settings-rejected",
        /// The member's database has lost writes.
        WritesLost = "writes-lost",
    }
    Event, fails: true, takes_accept: false {
        /// `prune` has found a corrupt backup, and has kept an older one.
        BackupCorrupt = "backup-corrupt",
        /// etcd has an alarm, such as `CORRUPT` or `NOSPACE`. Only `CORRUPT` fails a run that is not strict.
        EtcdAlarm = "etcd-alarm",
        /// Nearly all long-lived keys were deleted since the previous backup, and others were written. That backup is
        /// now held. If an application has only published its keys again, nothing is to do.
        KeysReplaced = "keys-replaced",
        /// A member sent a corrupt database, so the backup is from another one. Later members are not read.
        MemberCorrupt = "member-corrupt",
        /// An endpoint is in another cluster, or has started a cluster of its own.
        MemberSplit = "member-split",
        /// The snapshot ends before the revision that the endpoint reported. Behind a proxy, a short lag fails only a
        /// strict run.
        SnapshotBehind = "snapshot-behind",
    }
    Event, fails: false, takes_accept: false {
        /// The cluster was restored since the previous backup, which is now held.
        BeforeRestore = "before-restore",
        /// The repository could not be read to compare the cluster with the earlier backups.
        ClusterNotChecked = "cluster-not-checked",
        /// An older backup must be held, but its mark could not be written.
        HoldNotStored = "hold-not-stored",
        /// This is the first backup whose data needs a key for encryption at rest, and no included file is a
        /// configuration. The previous backup is now held.
        KeyNotIncluded = "key-not-included",
        /// Many keys were deleted since the previous backup, which is now held.
        KeysDeleted = "keys-deleted",
        /// A small file could not be written: the end of an alert, a new timeline, or the mark of a corrupt backup.
        MarkNotStored = "mark-not-stored",
        /// The previous backup could not be read for the comparison, and is now held.
        NotCompared = "not-compared",
    }
    Failure, fails: true, takes_accept: false {
        /// No backup was saved, its member had no quorum or the alarm `CORRUPT`, or its database is corrupt or could
        /// not be checked.
        BackupFailed = "backup-failed",
        /// The repository could not be checked.
        CheckFailed = "check-failed",
        /// The stored archive can't be read back, or has changed.
        ConfirmFailed = "confirm-failed",
        /// `copy` could not bring the copy up to date.
        CopyFailed = "copy-failed",
        /// The test restore of `copy --drill` has failed, or was not possible.
        DrillFailed = "drill-failed",
        /// The data is saved, but a path of `--include` is not.
        IncludeFailed = "include-failed",
        /// The steps after a recorder's backup have crashed, or its `on_report` has raised an exception. The recording
        /// goes on. Or a step of a service hangs, and its result is 15 minutes overdue.
        JobFailed = "job-failed",
        /// `--textfile` could not be written.
        MetricsFailed = "metrics-failed",
        /// Old backups could not be deleted.
        PruneFailed = "prune-failed",
        /// A recorder has not saved the changes of the last minute. Its log names the cause: etcd or the store.
        RecordFailed = "record-failed",
        /// The store of a service has been unavailable for a minute; or its previous backup has vanished, and no other
        /// job has pruned it; or the repository can't be listed.
        RepositoryFailed = "repository-failed",
    }
    Alert, fails: true, takes_accept: false {
        /// The time of the newest backup is in the future.
        BackupFromFuture = "backup-from-future",
        /// A backup's archive or manifest is incomplete, the newest backup's archive is missing, or a pinned backup has
        /// disappeared.
        BackupIncomplete = "backup-incomplete",
        /// A backup failed its last `drill`, was found corrupt, or does not match its manifest.
        BackupNotRestorable = "backup-not-restorable",
        /// The newest saved data is older than `--max-age`. Recorded changes count for only 24 hours after the last
        /// full backup.
        BackupTooOld = "backup-too-old",
        /// The database in the newest backup could not be checked, for example because it is of etcd 3.8, and no
        /// `drill` has tested it.
        BackupUnchecked = "backup-unchecked",
        /// A backup can't be read.
        BackupUnreadable = "backup-unreadable",
        /// No key of `--identity` opens the newest backup.
        BackupWrongKey = "backup-wrong-key",
        /// A change file is empty, truncated, modified or unreadable.
        ChangesDamaged = "changes-damaged",
        /// The newest changes have a time in the future.
        ChangesFromFuture = "changes-from-future",
        /// A change file that `record` saved is missing, for example because a copy of the repository is incomplete.
        ChangesMissing = "changes-missing",
        /// The recording is at least ten minutes behind. If you have stopped `record` on purpose, use
        /// `check --accept`.
        ChangesNotRecorded = "changes-not-recorded",
        /// The `drill` of a recorded revision failed. The alert ends when that revision passes a drill or is pruned, or
        /// when you accept it.
        ChangesNotRestorable = "changes-not-restorable",
        /// The newest recorded changes can't be restored, because their backup or a change file is missing.
        ChangesWithoutBackup = "changes-without-backup",
        /// The cluster was wiped, emptied, replaced or rolled back, so it may have lost its data.
        ClusterReset = "cluster-reset",
        /// No `drill` has passed within `--max-drill-age`. Drills of another tool's backups never count.
        DrillTooOld = "drill-too-old",
        /// There is no good backup.
        NoBackup = "no-backup",
        /// A restore of the newest data would stop for a reason that no other alert gives, for example because the
        /// files of two repositories were merged by hand. In a copy, the next run of `copy` settles that.
        RestoreRefused = "restore-refused",
    }
    // It also stops a write.
    Alert, fails: true, takes_accept: true {
        /// Two clusters have written the newest 16 backups while both ran, or another tool's directory has backups of
        /// two clusters. A command that writes also stops at this id, because the data may be that of a clone. Once
        /// only one cluster is left, accept the alert with `check --accept`.
        SecondCluster = "second-cluster",
    }
    // About the data, and about what it replaces.
    Risk, fails: true, takes_accept: true {
        /// In `revert`: Calico has given out addresses since, which would be free again.
        AddressesFreed = "addresses-freed",
        /// In `restore` and `recover`: a user, a password or a right would return that has been revoked since. Repeat
        /// these changes before you let clients in.
        AuthChanged = "auth-changed",
        /// In `restore` and `recover`: the old data or a later backup has authentication enabled, but the restored data
        /// has not. Every client could read and write all keys.
        AuthOff = "auth-off",
        /// The data is from a member that had the alarm `CORRUPT`, that has lost writes, or whose WAL is corrupt.
        /// `verify` and `drill` fail too. Use an earlier backup, or another member.
        DataDoubtful = "data-doubtful",
        /// In `restore`: `--replace` finds no member in `--data-dir`, but one in a directory nearby. etcd would start
        /// without the restored data.
        DataElsewhere = "data-elsewhere",
        /// The data is from after the cluster had lost its keys. Choose an earlier time.
        EmptiedCluster = "emptied-cluster",
        /// In `restore` and `recover`: `--prefix` drops all other keys of the old data. To keep them, use `put-back`.
        KeysDropped = "keys-dropped",
        /// In `restore`: the backup or the old member has peers, but `--initial-cluster` is missing, or `--name` is
        /// that of a peer. A trial in a new directory needs no peers.
        LeavesPeers = "leaves-peers",
        /// In `restore`, `recover` and `put-back`: a key with a lease, such as a leader lock, has changed hands since
        /// the backup. Its previous holder would get it back. Pause the application, and exclude its keys.
        LockMoved = "lock-moved",
        /// In `restore` and `recover`: the old data has keys, and is of another cluster than the backup. Check the
        /// backup's path and the target. If you refresh staging from production, accept this once: the members remember
        /// where their data came from.
        OtherCluster = "other-cluster",
        /// Other data fits as well or better: a newer file beside the repository, recorded changes that would be left
        /// out, or the same revision in another timeline. Or `--at` lies more than a minute after the end of a
        /// recording.
        OtherData = "other-data",
        /// One `--prefix`, `--exclude-prefix` or `--exact-key` matches no key. This also stops `diff`. If the command
        /// would delete keys there, these count as a match.
        PrefixUnmatched = "prefix-unmatched",
        /// Salvaged keys may be missing or wrong. Check the result, or use a backup.
        SalvageInexact = "salvage-inexact",
        /// In `prune`: the rules would delete backups that an earlier policy keeps. `prune` does not stop, but keeps
        /// them.
        ShorterPolicy = "shorter-policy",
        /// In `restore`: etcd's settings have another `wal-dir`, or they are unknown and the old data lacks its current WAL.
        /// Accept this only if etcd will read the WAL where the restore writes it.
        WalElsewhere = "wal-elsewhere",
        /// The source is a data directory whose WAL is missing or can't be added, or a `member/snap/db` that lacks
        /// committed writes of its WAL. The last writes may be lost.
        WalUnread = "wal-unread",
    }
    // About the hosts of a recovery.
    Risk, fails: true, takes_accept: true {
        /// In `recover`: the old data has to stay inside the data directory, which Bitnami's start script can empty. If
        /// you may need the undo, copy the volumes first.
        OldDataUnprotected = "old-data-unprotected",
        /// In `recover`: you chose the best survivor, but another member has diverged from it and has writes of its
        /// own.
        OtherHistory = "other-history",
        /// In `recover`: `ETCDCTL_ENDPOINTS` in your shell names another running cluster.
        OtherTarget = "other-target",
        /// In `recover`: this host runs an etcd member that is not in the plan.
        OwnMemberLeftOut = "own-member-left-out",
        /// In `recover`: the pod's `preStop` hook may remove each member that stops, as in Bitnami's chart before
        /// version 11. The hook of Milvus's chart does nothing.
        StopHook = "stop-hook",
        /// In `recover`: another member has newer writes than the one in `--from-member`. Or the members have diverged,
        /// and yours was wiped or is in the minority.
        SurvivorBehind = "survivor-behind",
        /// In `recover`: the containers run on neither Docker nor containerd.
        UntestedEngine = "untested-engine",
    }
    // About the Kubernetes objects of a put-back.
    Risk, fails: true, takes_accept: true {
        /// Stops `put-back` on Kubernetes from deleting a table of allocated Service IPs or node ports under `ranges/`,
        /// or restoring an old table that marks a used IP or port as free.
        AllocationTable = "allocation-table",
        /// Stops `put-back` on Kubernetes at a value with a `deletionTimestamp`.
        BeingDeleted = "being-deleted",
        /// Stops `put-back` on Kubernetes at a value that can't be decoded.
        Damaged = "damaged",
        /// Stops `put-back` on Kubernetes at a value that the API server may be unable to read.
        Encryption = "encryption",
        /// Stops `put-back` on Kubernetes from taking a Lease away from its current holder.
        LeaseHolder = "lease-holder",
        /// Stops `put-back` on Kubernetes from overwriting a volume's policy `Retain`, larger size or binding, or a
        /// Node's `podCIDR`, `providerID` or machine labels.
        LiveField = "live-field",
        /// Stops `put-back` on Kubernetes at an object whose CRD is missing or being deleted, and is not put back with
        /// it.
        NoDefinition = "no-definition",
        /// Stops `put-back` on Kubernetes at an object whose namespace is missing or being deleted, and is not put back
        /// with it.
        NoNamespace = "no-namespace",
        /// Stops `put-back` on Kubernetes from overwriting a live object with a version whose owners no longer exist,
        /// because the garbage collector would then delete it.
        NoOwner = "no-owner",
        /// Stops `put-back` on Kubernetes from deleting a namespace or a CRD with `--delete-extra` while its objects
        /// remain.
        ObjectsLeft = "objects-left",
        /// Stops `put-back` on Kubernetes from restoring the address of a stopped API server under `masterleases/`.
        ServerAddress = "server-address",
        /// Stops `put-back` on Kubernetes if etcd denies a read that its checks need, or if it would overwrite an
        /// encrypted volume, PVC or Node without `--encryption-config`.
        Unchecked = "unchecked",
        /// Stops `put-back` on Kubernetes at a custom resource whose API version its CRD no longer lists, or an old CRD
        /// that lacks a version in which the cluster has stored objects.
        UnknownVersion = "unknown-version",
        /// Stops `put-back` on Kubernetes from overwriting a newer PVC, or restoring a PersistentVolume with the
        /// reclaim policy `Delete` or `Recycle` whose PVC is gone.
        VolumeDeleted = "volume-deleted",
    }
    // Something that was asked for has not happened.
    Risk, fails: true, takes_accept: true {
        /// In `copy --drill`: the copy is encrypted, and there is no private key to test it.
        DrillSkipped = "drill-skipped",
        /// In `backup FILE`: the file is saved, but its member had no quorum, so it may lack the last writes. With the
        /// alarm `CORRUPT`, the code is `data-doubtful`.
        NoQuorum = "no-quorum",
        /// In `recover --undo` and `replace-member`: clients have seen a higher revision than the cluster then has, so those
        /// that watch keys would miss changes.
        RevisionNotRaised = "revision-not-raised",
        /// In `drill` and `copy --drill`: values that are encrypted at rest could not be tested.
        Unproven = "unproven",
    }
    // Of a backup, the job and a repository.
    Note, fails: false, takes_accept: false {
        /// `prune` keeps change files that it would otherwise delete.
        ChangesKept = "changes-kept",
        /// The database could not be checked.
        DatabaseUnchecked = "database-unchecked",
        /// The download broke off, and began again.
        DownloadRepeated = "download-repeated",
        /// A drill has left out a check, or its result was not stored.
        DrillIncomplete = "drill-incomplete",
        /// A member can't be used.
        EndpointSkipped = "endpoint-skipped",
        /// This release of etcd can lose data when a server is killed, is older than the data, or is unknown.
        EtcdOutdated = "etcd-outdated",
        /// The file's name suggests something else than what is written.
        FileName = "file-name",
        /// An entry below an included path, or an older backup, was left out.
        FileSkipped = "file-skipped",
        /// The repository has files that don't count as backups.
        FilesUnlisted = "files-unlisted",
        /// The database's list of free pages is wrong.
        FreeListBroken = "free-list-broken",
        /// `prune` can't check an encrypted backup, because it has no stored hash.
        HashMissing = "hash-missing",
        /// The data needs a key for encryption at rest that the backup does not include in one configuration.
        KeyElsewhere = "key-elsewhere",
        /// The access key may not list or read the repository.
        ListingDenied = "listing-denied",
        /// The manifest lacks a detail about the cluster.
        ManifestIncomplete = "manifest-incomplete",
        /// A member reports an error, or does not answer.
        MemberError = "member-error",
        /// The database has other members than the cluster reports.
        MembersStale = "members-stale",
        /// A ping was not delivered, or the metrics of an error were not written.
        MonitorNotReached = "monitor-not-reached",
        /// The database has no keys.
        NoKeys = "no-keys",
        /// `prune` leaves the backups of other tools alone.
        OtherBackups = "other-backups",
        /// The recorder has lost its member, or is stopping without it.
        RecordingInterrupted = "recording-interrupted",
        /// A setting is risky, or may not do what you mean.
        SettingDoubtful = "setting-doubtful",
        /// A flag or a variable has no effect.
        SettingIgnored = "setting-ignored",
        /// A remark about the disk or the object store.
        Store = "store",
        /// Many recently created keys were deleted.
        YoungKeysDeleted = "young-keys-deleted",
    }
    // Of the data that a command reads.
    Note, fails: false, takes_accept: false {
        /// The restored cluster has authentication enabled.
        AuthEnabled = "auth-enabled",
        /// Users and roles are those of the backup, because their changes are not recorded.
        AuthUnrecorded = "auth-unrecorded",
        /// The chosen backup is marked as bad, or a bad one was passed over.
        BackupBad = "backup-bad",
        /// It is not certain that all recorded changes are there.
        ChangesUnproven = "changes-unproven",
        /// The repository could not be read to check the choice of the data.
        ChoiceUnchecked = "choice-unchecked",
        /// The result lacks some data of its source, such as old versions.
        DataLeftOut = "data-left-out",
        /// The database has something that etcd tolerates, but does not write.
        DatabaseUnusual = "database-unusual",
        /// A part of the file is corrupt, but the data is whole.
        FileDamaged = "file-damaged",
        /// A hash was not compared.
        HashUnchecked = "hash-unchecked",
        /// Keys refer to a lease that no longer exists.
        LeaseMissing = "lease-missing",
        /// The source is a member's database or data directory, and no snapshot.
        MemberFiles = "member-files",
        /// The source has further databases, which were not read.
        OtherDatabases = "other-databases",
        /// The data is from a timeline that the cluster has left.
        OtherTimeline = "other-timeline",
        /// The data was salvaged.
        Salvaged = "salvaged",
        /// The database has an alarm, which a restore clears.
        StoredAlarm = "stored-alarm",
        /// The file had to be unpacked first.
        TemporaryCopy = "temporary-copy",
        /// The time of the data is not exact.
        TimeUncertain = "time-uncertain",
        /// Writes were added from the WAL.
        WalReplayed = "wal-replayed",
    }
    // Of a restore, a recovery, a replacement and a defragmentation.
    Note, fails: false, takes_accept: false {
        /// Calico may give out an address a second time.
        CalicoRollback = "calico-rollback",
        /// The same flags can give the other members other data.
        ChoiceNotFixed = "choice-not-fixed",
        /// A cluster or a member still serves, which the command does not repair or stop.
        ClusterRunning = "cluster-running",
        /// DC/OS loses the Docker network of Calico.
        DockerNetwork = "docker-network",
        /// The owner, the permissions or the free space of the member's files need a look.
        FileAccess = "file-access",
        /// Included files are missing, or are not part of the result.
        FilesLeftOut = "files-left-out",
        /// Keys with a lease are left out, lose their lease, or expire later.
        LeasesChanged = "leases-changed",
        /// No member shows who holds the locks of the backup now.
        LocksUnknown = "locks-unknown",
        /// A member is skipped, removed, or not part of the new cluster.
        MemberLeftOut = "member-left-out",
        /// The new members differ from etcd's settings or from the backup.
        MemberMismatch = "member-mismatch",
        /// A defragmentation can pause the cluster.
        MemberPaused = "member-paused",
        /// Where the old data is kept, or what to do with it.
        OldData = "old-data",
        /// The database is close to its quota, or above it.
        QuotaExceeded = "quota-exceeded",
        /// An earlier recovery has not ended.
        RecoveryUnfinished = "recovery-unfinished",
        /// The repository could not be read for the revisions that clients have seen.
        RevisionUnchecked = "revision-unchecked",
        /// Services that depend on etcd must be started or restarted.
        ServicesStopped = "services-stopped",
        /// An undo does not bring everything back.
        UndoLimited = "undo-limited",
        /// Keys of the v2 API are dropped.
        V2Keys = "v2-keys",
        /// Writes stay only in the old data.
        WritesGivenUp = "writes-given-up",
    }
    // Of a put-back, a revert and a comparison.
    Note, fails: false, takes_accept: false {
        /// Another Service has the IP address by now.
        AddressTaken = "address-taken",
        /// Controllers may change the objects again.
        Controllers = "controllers",
        /// A deletion of Kubernetes objects bypasses their finalizers and dependents.
        Deleted = "deleted",
        /// A deletion in progress was stopped, and its controller may still delete objects.
        DeletionStopped = "deletion-stopped",
        /// The span has the writes of an earlier revert, or no note of this one was saved.
        EarlierRevert = "earlier-revert",
        /// An object was changed after the plan.
        KeyConflict = "key-conflict",
        /// An object has a lease, or loses it.
        Lease = "lease",
        /// Users or roles were deleted, or could not be compared.
        LoginsChanged = "logins-changed",
        /// A proxy hides the members, so they were not compared.
        MembersHidden = "members-hidden",
        /// Another Service has the node port by now.
        NodePort = "node-port",
        /// Something is not undone, or a selector matches nothing.
        NotReverted = "not-reverted",
        /// An object is back, but differs from before.
        ObjectDiffers = "object-differs",
        /// An object replaces one with another UID.
        OtherUid = "other-uid",
        /// The keys for encryption at rest have changed since the backup.
        Rotation = "rotation",
        /// A write got no answer, and may still be executed.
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

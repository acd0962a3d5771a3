//! Checks and counts the entries of an etcd database while its pages are read.

use std::ops::ControlFlow;
use std::path::Path;

use bbolt::{
    BatchRejectedError, Database, DatabaseVisitor, Defect, EntryAccumulator, EntryRef, PageCounts, ReadAt, ReadError,
};

use crate::base::error::{BareDefect, Error, OVER_LIMIT, Result};
use crate::base::option::{BUMP_REVISION, COMPACT, DROP_LEASES};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::{Progress, check_database};
use crate::snapshot::schema::{
    Lease, MetaBucketContents, Revision, RevisionKey, StoredAlarm, StoredMember, StoredRole, StoredUser, buckets,
    parse_member_id, parse_u64,
};

use super::crc::combine_crcs;
use super::digest::{Digest, ValueFacts};
use super::live_key_counter::{HashedKeyOperation, LiveKeyCounter, MAX_LEASES, OperationHasher};
use super::needs::Needs;
use super::newest::NewestVersions;

/// Maximum number of defects of a database that are listed. Further defects are only counted.
const MAX_DEFECTS: usize = 10_000;

/// Maximum number of operations (puts and deletions) that a [`BatchChecker`] collects. It limits the memory that the
/// check of a database needs.
const MAX_OPERATIONS: usize = 32 << 10;

/// Warning about a snapshot without live keys.
pub const NO_KEYS_WARNING: &str = "the snapshot has no keys, so a restore gives an empty cluster. Check that it is from the right cluster. Keys of \
     etcd's old v2 API are in no snapshot";

/// What every advice of `--drop-leases` ends with.
pub const PERMANENT: &str = "All locks and leader keys then stay for ever, so delete those after the start";

/// Counts and metadata of the entries in an etcd database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct DatabaseSummary {
    /// CRC-32C of all buckets, the same value as [`SnapshotStatus::hash`](super::SnapshotStatus::hash).
    pub hash: u32,
    /// CRC-32C of the name and the entries of bucket `key`.
    pub key_hash: u32,
    /// Main revision of the first entry that is a deletion, or replaces an earlier entry.
    pub first_overwrite: Option<i64>,
    /// Main revision of the last key of bucket `key`, 0 if the bucket is empty.
    pub last_revision: i64,
    /// Highest main revision before the last key that bucket `key` lacks, or has only in part. 0 if there is none.
    pub last_missing: i64,
    /// Number of live user keys.
    pub total_key: u64,
    /// True if `total_key` includes the empty key, which `--bump-revision` writes and clients can't see.
    pub has_live_empty_key: bool,
    /// True if a version of a key passes [`is_ipam_key`](crate::snapshot::calico::is_ipam_key).
    pub has_ipam_keys: bool,
    /// Number of entries in bucket `key`: versions of keys, and deletions.
    pub revisions: u64,
    /// Content of the bucket `meta`.
    pub meta: MetaBucketContents,
    /// Number of entries in bucket `members`.
    pub members: u64,
    /// Active alarms that are stored in bucket `alarm`.
    pub alarms: Vec<StoredAlarm>,
    /// Number of stored leases.
    pub leases: u64,
    /// Number of leases with a longer TTL than etcd allows. etcd may delete their keys too early.
    pub overlong_leases: u64,
    /// True if authentication is enabled.
    pub auth_enabled: bool,
    /// Number of live keys whose lease is missing from the database. etcd logs these keys when a server starts, and
    /// never deletes them.
    pub keys_with_missing_lease: u64,
    /// True if the keys were not checked for missing leases, because the database has too many leases. Then
    /// `keys_with_missing_lease` is 0.
    pub leases_unchecked: bool,
    /// Number of key versions whose field `mod_revision` differs from the revision under which they are stored.
    pub wrong_mod_revisions: u64,
    /// True if a downgrade of the cluster was in progress.
    pub downgrade: bool,
    /// What a restored cluster needs besides this database.
    pub needs: Needs,
}

/// What the copies of one revision and one compaction must have in common, whichever etcd has written them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredKeys {
    /// CRC-32C of the entries that are live at the last compaction, or are later. Unlike etcd's `HashKV`, it does not
    /// depend on later writes, so the check of the pages can compute it.
    pub hash: u32,
    /// Number of live keys that clients can read.
    pub count: u64,
}

impl DatabaseSummary {
    /// Returns the revision that a server has after it starts with this database.
    pub fn current_revision(&self) -> i64 {
        self.meta.start_revision(self.last_revision)
    }

    /// Returns the highest revision that is missing, although no compaction has removed it. Either a restore has left
    /// out keys, or the database has lost writes.
    pub fn last_gap(&self) -> Option<i64> {
        (self.last_missing > self.meta.compact_revision().unwrap_or_default()).then_some(self.last_missing)
    }

    /// Returns the number of live keys that clients can read.
    pub fn client_key_count(&self) -> u64 {
        self.total_key.saturating_sub(self.has_live_empty_key.into())
    }

    /// Returns the hash and the number of the keys, unless the bucket has entries that its last compaction should remove.
    pub fn stored_keys(&self) -> Option<StoredKeys> {
        let compacted = self.meta.compact_revision().unwrap_or_default();
        let is_compact = self.first_overwrite.is_none_or(|first| first > compacted);
        is_compact.then(|| StoredKeys { hash: self.key_hash, count: self.client_key_count() })
    }

    /// Returns the revision of an unfinished compaction that has already removed the last entry of bucket `key`. The
    /// revision of such a compaction is higher than all revisions that remain in the bucket.
    ///
    /// A compaction removes entries in order of their revisions, and finally marks itself as finished. So a compaction
    /// that has removed the last entry has nothing left to remove, and only the mark is missing.
    pub fn pending_compaction(&self) -> Option<Revision> {
        self.meta.scheduled_compact.filter(|to| to.main > self.meta.min_start_revision(self.last_revision))
    }

    /// Returns warnings about the database that an operator should read before a restore.
    pub fn warnings(&self) -> Problems {
        let mut warnings =
            Problems::of(ProblemId::NoKeys, (self.client_key_count() == 0).then(|| NO_KEYS_WARNING.to_owned()));
        for alarm in &self.alarms {
            let (alarm_type, id) = (alarm.type_name(), alarm.member_id);
            let advice = match alarm_type {
                "NOSPACE" => &format!(
                    ". To get space, restore with {COMPACT}, which drops \
                     free pages and old versions of keys. If live keys fill the quota, start etcd with a larger \
                     --quota-backend-bytes"
                ),
                _ => "",
            };
            let message =
                format!("alarm {alarm_type} of member {id:x} is active in the snapshot; a restore removes it{advice}");
            warnings.push(ProblemId::StoredAlarm, message);
        }
        if self.auth_enabled {
            let message = "authentication is enabled in the snapshot and stays enabled after a restore";
            warnings.push(ProblemId::AuthEnabled, message);
        }
        if let keys @ 1.. = self.keys_with_missing_lease {
            let message = format!(
                "{keys} live keys refer to missing leases. They never expire, and `etcdctl put --ignore-lease` on one \
                 of them crashes every member, again at each restart. A restore detaches these keys from their \
                 leases, unless it has {}",
                BUMP_REVISION.number(0)
            );
            warnings.push(ProblemId::LeaseMissing, message);
        }
        warnings.push_each(ProblemId::DatabaseUnusual, self.list_oddities());
        warnings
    }

    /// Describes what no ordinary cluster has in its database.
    fn list_oddities(&self) -> Vec<String> {
        let mut oddities = Vec::new();
        if self.leases_unchecked {
            let leases = self.leases;
            oddities.push(format!(
                "the snapshot has {leases} leases, more than the limit of {MAX_LEASES}, so keys were not checked for \
                 missing leases"
            ));
        }
        if let leases @ 1.. = self.overlong_leases {
            oddities.push(format!(
                "{leases} leases have a longer TTL than etcd allows, and etcd may delete their keys immediately. \
                 Restore with {DROP_LEASES} to keep the keys. {PERMANENT}"
            ));
        }
        if let versions @ 1.. = self.wrong_mod_revisions {
            oddities.push(format!(
                "{versions} key versions have a mod_revision that differs from the revision they are stored under"
            ));
        }
        if self.downgrade {
            oddities.push("the snapshot contains a downgrade job; a restore removes it".to_owned());
        }
        oddities
    }
}

impl DatabaseSummary {
    /// Reads the whole database. Returns the summary of its content, the page counts, and the defects. If there are
    /// more than 10,000 defects, the last one in the list says how many are left out.
    ///
    /// # Errors
    /// The errors of `check_database`.
    pub fn read<R: ReadAt>(database: &Database<R>, progress: &dyn Progress) -> Result<(Self, PageCounts, Vec<Defect>)> {
        Self::read_in_parts(database, None, &|| Ok(()), progress)
    }

    /// Does the same as [`DatabaseSummary::read`], and fills `newest`. Calls `between_parts` before each report of
    /// progress.
    pub(crate) fn read_in_parts<R: ReadAt>(
        database: &Database<R>,
        newest: Option<&mut NewestVersions>,
        between_parts: &(dyn Fn() -> Result<()> + Sync),
        progress: &dyn Progress,
    ) -> Result<(Self, PageCounts, Vec<Defect>)> {
        let lease_ids = match read_lease_ids(database) {
            Ok(lease_ids) => lease_ids,
            // The check of all pages reports the damage.
            Err(ReadError::Damaged(_)) => None,
            Err(ReadError::Io(error)) => return Err(Error::io("reading", Path::new("database"))(error)),
        };
        let mut checker = EntryChecker::new(LiveKeyCounter::new(lease_ids), newest);
        let page_usage = check_database(database, &mut checker, between_parts, progress)?;
        let (contents, defects) = checker.finish();
        Ok((contents, page_usage, defects))
    }
}

/// Creates the defect for a missing bucket `expected_name` when a bucket with the similar name `found_name` exists.
pub(crate) fn misnamed_bucket(expected_name: &[u8], found_name: &[u8]) -> Defect {
    let message = format!(
        "bucket `{}` is missing, and there is a bucket `{}` whose name seems to be a corrupt copy",
        String::from_utf8_lossy(expected_name),
        found_name.escape_ascii()
    );
    Defect::new("bucket-name", message)
}

/// Visitor that checks all entries, and collects the [`DatabaseSummary`] and the defects.
#[derive(Debug)]
struct EntryChecker<'a> {
    contents: DatabaseSummary,
    /// Name of the current bucket. Empty if etcd does not use a bucket with this name.
    bucket_name: &'static [u8],
    /// CRC-32C and length of the name of the current bucket, and of its entries so far.
    bucket_crc: (u32, usize),
    /// Names of the etcd buckets that exist.
    found_buckets: Vec<&'static [u8]>,
    /// Buckets whose name seems to be damaged: the name that etcd uses, and the name in the database.
    misnamed_buckets: Vec<(&'static [u8], Vec<u8>)>,
    key_bucket: KeyBucketChecker,
    counter: LiveKeyCounter,
    newest: Option<&'a mut NewestVersions>,
    defects: Vec<Defect>,
    omitted_defects: u64,
}

impl<'a> EntryChecker<'a> {
    fn new(counter: LiveKeyCounter, newest: Option<&'a mut NewestVersions>) -> Self {
        Self {
            contents: DatabaseSummary::default(),
            bucket_name: b"",
            bucket_crc: (0, 0),
            found_buckets: Vec::new(),
            misnamed_buckets: Vec::new(),
            key_bucket: KeyBucketChecker::default(),
            counter,
            newest,
            defects: Vec::new(),
            omitted_defects: 0,
        }
    }

    fn leave_bucket(&mut self) {
        let (crc, len) = std::mem::take(&mut self.bucket_crc);
        self.contents.hash = combine_crcs(self.contents.hash, crc, len);
        if self.bucket_name == buckets::KEY {
            self.contents.key_hash = crc;
        }
    }

    fn apply(&mut self, revision: i64, operation: HashedKeyOperation) {
        let count = self.counter.live_key_count();
        self.counter.apply(operation);
        if let Some(newest) = &mut self.newest {
            self.counter.locate(newest, revision, operation);
        }
        if self.counter.live_key_count() <= count {
            self.contents.first_overwrite.get_or_insert(revision);
        }
    }

    /// Adds the defects that are known only after all entries were checked. Returns the summary and the defects.
    fn finish(mut self) -> (DatabaseSummary, Vec<Defect>) {
        self.leave_bucket();
        for name in [buckets::KEY, buckets::META] {
            if !self.found_buckets.contains(&name) {
                let name = String::from_utf8_lossy(name);
                let message = format!("bucket `{name}` is missing: this is a bbolt database, but not one of etcd");
                self.visit_defect(Defect::new("bucket-missing", message));
            }
        }
        for (expected, name) in std::mem::take(&mut self.misnamed_buckets) {
            if !self.found_buckets.contains(&expected) {
                self.visit_defect(misnamed_bucket(expected, &name));
            }
        }
        if self.omitted_defects > 0 {
            let message = format!("{} more defects are not listed", self.omitted_defects);
            self.defects.push(Defect::new("more-defects", message));
        }
        self.contents.last_revision = self.key_bucket.last.map_or(0, |last| last.main);
        let before_first =
            self.key_bucket.first.map_or(0, |first| missing_between(Revision { main: 1, sub: 0 }, first));
        self.contents.last_missing = self.key_bucket.last_missing.max(before_first);
        self.contents.revisions = self.key_bucket.revisions;
        self.contents.wrong_mod_revisions = self.key_bucket.wrong_mod_revisions;
        self.contents.has_live_empty_key = self.key_bucket.is_empty_key_live.unwrap_or_default();
        self.contents.has_ipam_keys = self.key_bucket.has_ipam_keys;
        self.contents.total_key = self.counter.live_key_count();
        self.contents.keys_with_missing_lease = self.counter.missing_leases();
        self.contents.leases_unchecked = self.contents.leases > MAX_LEASES as u64;
        self.contents.needs = Needs {
            encryption_keys: self.counter.encryption_keys(),
            kubernetes_pki: self.counter.has_kubernetes_keys(),
            server_token: self.key_bucket.has_bootstrap_key && self.counter.has_kubernetes_keys(),
            root_login: self.contents.auth_enabled,
        };
        (self.contents, self.defects)
    }

    fn add(&mut self, element: &EntryRef<'_>) -> std::result::Result<(), BareDefect> {
        let EntryRef { key, value, .. } = *element;
        let contents = &mut self.contents;
        let bad = |code: &'static str| move |message: String| (code, message);
        match self.bucket_name {
            buckets::KEY => {
                let (revision, operation) = self.key_bucket.add(element, self.counter.hasher())?;
                self.apply(revision, operation);
            }
            // The other buckets reject a revision by its key alone, or have no rules.
            buckets::META | buckets::AUTH | buckets::CLUSTER if element.is_digest => {
                return Err((OVER_LIMIT, "a bucket other than `key` has revisions".to_owned()));
            }
            buckets::META => contents.meta.set_field(key, value).map_err(bad("meta-malformed"))?,
            buckets::LEASE => {
                let lease = Lease::parse(key, value).map_err(bad("lease-malformed"))?;
                contents.leases += 1;
                contents.overlong_leases += u64::from(lease.is_ttl_too_long());
            }
            buckets::MEMBERS => {
                StoredMember::parse(key, value).map_err(bad("member-malformed"))?;
                contents.members += 1;
            }
            buckets::MEMBERS_REMOVED => {
                parse_member_id(key).map_err(bad("member-malformed"))?;
            }
            buckets::ALARM => {
                contents.alarms.push(StoredAlarm::parse(key).map_err(bad("alarm-malformed"))?);
            }
            buckets::AUTH_USERS => {
                StoredUser::parse(key, value).map_err(bad("user-malformed"))?;
            }
            buckets::AUTH_ROLES => {
                StoredRole::parse(key, value).map_err(bad("role-malformed"))?;
            }
            buckets::AUTH => match key {
                buckets::AUTH_ENABLED => contents.auth_enabled = value == [1],
                buckets::AUTH_REVISION => {
                    parse_u64(value).map_err(bad("auth-malformed"))?;
                }
                _ => {}
            },
            buckets::CLUSTER => {
                if key == buckets::CLUSTER_VERSION && std::str::from_utf8(value).is_err() {
                    return Err(("cluster-malformed", "clusterVersion is not UTF-8".to_owned()));
                }
                // A finished or cancelled downgrade leaves `{"target-version":"","enabled":false}` in the bucket
                // `cluster`.
                contents.downgrade |=
                    key == buckets::CLUSTER_DOWNGRADE && value.windows(14).any(|text| text == br#""enabled":true"#);
            }
            _ => {}
        }
        Ok(())
    }
}

impl DatabaseVisitor for EntryChecker<'_> {
    type Accumulator = BatchChecker;

    fn enter_bucket(&mut self, name: &[u8]) {
        self.leave_bucket();
        self.hash_entries(name);
        let known_name = buckets::ALL.into_iter().find(|expected| *expected == name);
        self.bucket_name = known_name.unwrap_or_default();
        match known_name {
            Some(expected) => self.found_buckets.push(expected),
            // Only a few damaged bucket names are stored, because a damaged file can contain any number of buckets.
            None if self.misnamed_buckets.len() < buckets::ALL.len() => {
                self.misnamed_buckets.extend(buckets::similar_bucket(name).map(|expected| (expected, name.to_vec())));
            }
            None => {}
        }
    }

    fn visit_entry(&mut self, element: EntryRef<'_>) {
        if let Some(digest) = Digest::of(&element) {
            let (crc, len) = self.bucket_crc;
            self.bucket_crc = (digest.extend_crc(crc), len + digest.len as usize);
        }
        if let Err((code, message)) = self.add(&element) {
            self.visit_defect(Defect::new(code, message).on_page(element.page).at_offset(element.offset));
        }
    }

    fn hash_entries(&mut self, keys_and_values: &[u8]) {
        let (crc, len) = self.bucket_crc;
        self.bucket_crc = (crc32c::crc32c_append(crc, keys_and_values), len + keys_and_values.len());
    }

    fn visit_nested(&mut self, element: EntryRef<'_>) {
        let message = "there is a bucket inside a bucket, which etcd never creates".to_owned();
        self.visit_defect(Defect::new("bucket-nested", message).on_page(element.page).at_offset(element.offset));
    }

    fn visit_defect(&mut self, defect: Defect) {
        if self.defects.len() < MAX_DEFECTS {
            self.defects.push(defect);
        } else {
            self.omitted_defects += 1;
        }
    }

    fn accumulator(&self) -> Option<BatchChecker> {
        (self.bucket_name == buckets::KEY).then(|| BatchChecker {
            hasher: self.counter.hasher().clone(),
            key_bucket: KeyBucketChecker::default(),
            crc: 0,
            len: 0,
            operations: Vec::new(),
        })
    }

    fn merge(&mut self, accumulator: BatchChecker) -> std::result::Result<(), BatchRejectedError> {
        let KeyBucketChecker {
            first: Some(first),
            last,
            last_missing,
            revisions,
            wrong_mod_revisions,
            is_empty_key_live,
            has_ipam_keys,
            has_bootstrap_key,
        } = accumulator.key_bucket
        else {
            return Ok(());
        };
        if self.key_bucket.last == Some(first) {
            return Err(BatchRejectedError);
        }
        self.key_bucket.advance(first);
        self.key_bucket.last = last;
        self.key_bucket.last_missing = self.key_bucket.last_missing.max(last_missing);
        self.key_bucket.revisions += revisions;
        self.key_bucket.is_empty_key_live = is_empty_key_live.or(self.key_bucket.is_empty_key_live);
        self.key_bucket.has_ipam_keys |= has_ipam_keys;
        self.key_bucket.has_bootstrap_key |= has_bootstrap_key;
        self.key_bucket.wrong_mod_revisions += wrong_mod_revisions;
        let (crc, len) = self.bucket_crc;
        self.bucket_crc = (combine_crcs(crc, accumulator.crc, accumulator.len), len + accumulator.len);
        accumulator.operations.into_iter().for_each(|(revision, operation)| self.apply(revision, operation));
        Ok(())
    }
}

/// Checks and counts consecutive entries of bucket `key` on a worker thread. If an entry is invalid, the accumulator is
/// discarded. [`EntryChecker`] then receives its entries one by one, and finds the defects.
#[derive(Debug)]
struct BatchChecker {
    hasher: OperationHasher,
    key_bucket: KeyBucketChecker,
    crc: u32,
    len: usize,
    operations: Vec<(i64, HashedKeyOperation)>,
}

impl EntryAccumulator for BatchChecker {
    fn add_entry(&mut self, element: EntryRef<'_>) -> std::result::Result<(), BatchRejectedError> {
        if self.operations.len() >= MAX_OPERATIONS {
            return Err(BatchRejectedError);
        }
        if let Some(digest) = Digest::of(&element) {
            self.crc = digest.extend_crc(self.crc);
            self.len += digest.len as usize;
        }
        let operation = self.key_bucket.add(&element, &self.hasher);
        self.operations.push(operation.map_err(|_| BatchRejectedError)?);
        Ok(())
    }

    fn hash_entries(&mut self, keys_and_values: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, keys_and_values);
        self.len += keys_and_values.len();
    }
}

/// Checks and counts consecutive entries of bucket `key`.
#[derive(Debug, Default)]
struct KeyBucketChecker {
    first: Option<Revision>,
    last: Option<Revision>,
    /// The highest main revision that is missing between `first` and `last`, or 0.
    last_missing: i64,
    revisions: u64,
    wrong_mod_revisions: u64,
    /// True if the last entry of the empty key is a put. `None` if this key has no entry.
    is_empty_key_live: Option<bool>,
    has_ipam_keys: bool,
    has_bootstrap_key: bool,
}

impl KeyBucketChecker {
    /// Notes the revision of the next entry. Returns that of the previous one.
    fn advance(&mut self, revision: Revision) -> Option<Revision> {
        self.first.get_or_insert(revision);
        let previous = self.last.replace(revision)?;
        self.last_missing = self.last_missing.max(missing_between(previous, revision));
        Some(previous)
    }

    /// Checks and counts the next entry. Returns its main revision, and its put or deletion for the [`LiveKeyCounter`].
    fn add(
        &mut self,
        element: &EntryRef<'_>,
        hasher: &OperationHasher,
    ) -> std::result::Result<(i64, HashedKeyOperation), BareDefect> {
        let at @ RevisionKey { revision, tombstone } =
            RevisionKey::parse(element.key).map_err(|error| ("revision-malformed", error))?;
        let Revision { main, sub } = revision;
        self.revisions += 1;
        if self.advance(revision) == Some(revision) {
            return Err(("revision-twice", format!("revision {main}_{sub} is both a put and a deletion")));
        }
        let facts =
            ValueFacts::read(at, element, |key| hasher.hash(key)).map_err(|error| ("value-malformed", error))?;
        // A `mod_revision` that is greater than the revision in the database key makes etcd panic, because a watcher
        // continues after the last `mod_revision` that it received (mvcc `watcher_group.go: chooseAll`). Deletions are
        // not affected, because etcd takes their revision from the database key.
        if facts.lead > 0 {
            let mod_revision = main + facts.lead;
            let message =
                format!("mod_revision {mod_revision} is ahead of revision {main}_{sub}, under which it is stored");
            return Err(("revision-ahead", message));
        }
        self.wrong_mod_revisions += u64::from(facts.lead != 0);
        if facts.has_empty_key {
            self.is_empty_key_live = Some(!tombstone);
        }
        self.has_ipam_keys |= facts.is_ipam;
        self.has_bootstrap_key |= facts.is_bootstrap;
        Ok((main, hasher.classify(&facts, tombstone)))
    }
}

/// Returns the highest main revision of which a change is missing between two entries, or 0.
fn missing_between(previous: Revision, next: Revision) -> i64 {
    match next.sub {
        0 if next.main.saturating_sub(previous.main) > 1 => next.main - 1,
        1.. if previous != (Revision { sub: next.sub - 1, ..next }) => next.main,
        _ => 0,
    }
}

/// Returns the ids of the leases in the database. Returns `None` if the database has more than [`MAX_LEASES`] leases.
fn read_lease_ids<R: ReadAt>(database: &Database<R>) -> std::result::Result<Option<Vec<i64>>, ReadError> {
    let Some(bucket) = database.bucket(buckets::LEASE)? else { return Ok(Some(Vec::new())) };
    let mut leases = Vec::new();
    database.for_each_entry(&bucket, &mut |element| {
        leases.extend(element.key.try_into().map(i64::from_be_bytes));
        if leases.len() > MAX_LEASES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((leases.len() <= MAX_LEASES).then_some(leases))
}

//! Reads the keys of a running cluster at one revision, page by page.

use std::collections::{BTreeMap, BTreeSet};

use etcd_client::GetOptions;
use etcd_client::proto::PbKeyValue;
use futures::future::try_join_all;

use super::access::{ClusterAccess, EndpointUrl};
use super::connect::Connection;
use super::failure::{FailureKind, RequestFailure};
use super::requests::{ClusterMetadata, SMALLEST_KEY, connect_any};
use crate::base::error::{Error, Result};
use crate::snapshot::schema::KeyVersion;

/// Intended size of a page of keys in bytes, including the values.
const TARGET_PAGE_BYTES: usize = 8 << 20;
/// Number of keys in the first page. The number is small, because the size of the keys is not known yet.
const FIRST_PAGE_KEYS: i64 = 64;
/// Maximum number of keys in a page. The size of the next keys is estimated from the keys in the last page. The maximum
/// limits the size of a page if this estimate is far too low.
const MAX_PAGE_KEYS: i64 = 16384;
/// The default of etcd's `--max-txn-ops`. If a server has a lower limit, smaller transactions are sent.
pub(crate) const MAX_TXN_OPS: usize = 128;
/// Maximum number of reading transactions that are sent together.
const MAX_TRANSACTIONS: usize = 8;

/// Reads the keys of a range in key order, one page at a time. All pages show the keys at the same revision.
///
/// The first read is linearizable and needs a leader. After that, pages are serializable reads from the same member,
/// which need no leader. This member already has the requested revision.
///
/// Behind a proxy, the pages are linearizable reads too. A proxy can send a serializable read to a member that lags
/// behind, or answer it from a cache that is older than a restore of the cluster.
#[derive(Clone)]
pub struct ClusterKeyReader {
    connection: Connection,
    revision: i64,
    newest_revision: i64,
    is_revision_given: bool,
    start: Vec<u8>,
    next: Option<Vec<u8>>,
    end: Vec<u8>,
    limit: i64,
    /// The number of keys in a transaction of [`Self::take_keys`].
    single_keys: usize,
    /// The number of these transactions that are sent together. It grows while their answers fit into a page.
    transactions: usize,
    is_behind_proxy: bool,
}

impl ClusterKeyReader {
    /// Starts to read the keys from `start` to `end` at `revision`. If `revision` is `None`, the newest revision is
    /// used. If `start` is empty, the range starts at the first key. The key `end` is not included. If `end` is `None`,
    /// the range has no end.
    ///
    /// The reader uses the first endpoint that answers without an error, for all pages.
    ///
    /// # Errors
    /// `Compacted`, `FutureRevision`, `Denied`, `Unavailable`.
    pub async fn open(access: &ClusterAccess, start: &[u8], end: Option<&[u8]>, revision: Option<i64>) -> Result<Self> {
        if let Some(revision) = revision.filter(|revision| *revision <= 0) {
            return Err(Error::invalid_argument(format!("revision {revision} is not valid: the first revision is 1")));
        }
        let start = if start.is_empty() { SMALLEST_KEY } else { start };
        let (connection, newest_revision) = connect_any(access, start).await?;
        let (is_revision_given, revision) = (revision.is_some(), revision.unwrap_or(newest_revision));
        if revision > newest_revision {
            return Err(Error::FutureRevision { revision, current_revision: newest_revision });
        }
        // etcd treats a range end of one NUL byte as "no end".
        let end = end.map_or_else(|| SMALLEST_KEY.to_vec(), <[u8]>::to_vec);
        let is_behind_proxy = connection.local_member_list().await.is_ok_and(|list| list.is_from_proxy());
        Ok(Self {
            newest_revision,
            is_revision_given,
            start: start.to_vec(),
            next: Some(start.to_vec()),
            end,
            is_behind_proxy,
            ..Self::of_member(connection, revision)
        })
    }

    /// Starts to read all keys that one member has at `revision`. This needs no leader, and works on a learner.
    pub fn of_member(connection: Connection, revision: i64) -> Self {
        Self {
            connection,
            revision,
            newest_revision: revision,
            is_revision_given: true,
            start: SMALLEST_KEY.to_vec(),
            next: Some(SMALLEST_KEY.to_vec()),
            end: SMALLEST_KEY.to_vec(),
            limit: FIRST_PAGE_KEYS,
            single_keys: MAX_TXN_OPS,
            transactions: 1,
            is_behind_proxy: false,
        }
    }

    /// Continues with the keys from `start` to `end`, as in [`Self::open`], at the same revision and member.
    pub fn switch_range(&mut self, start: &[u8], end: Option<&[u8]>) {
        self.start = if start.is_empty() { SMALLEST_KEY } else { start }.to_vec();
        self.next = Some(self.start.clone());
        self.end = end.unwrap_or(SMALLEST_KEY).to_vec();
        // The size of the keys in this range is not known.
        self.limit = FIRST_PAGE_KEYS;
    }

    /// Returns the revision at which this reader reads the keys.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the revision that the cluster had when this reader was opened.
    pub fn newest_revision(&self) -> i64 {
        self.newest_revision
    }

    /// Returns the id of the cluster that the keys come from.
    pub fn cluster_id(&self) -> u64 {
        self.connection.cluster_id()
    }

    /// Returns the endpoint that the keys come from.
    pub fn endpoint(&self) -> &EndpointUrl {
        self.connection.endpoint()
    }

    /// Reads the current members, alarms, leases, users, roles and storage version of the cluster. They come from the
    /// member that also returns the keys.
    ///
    /// # Errors
    /// `Denied` if the cluster uses authentication and the user does not have the role root. `Refused`, `Unavailable`.
    pub async fn metadata(&self) -> Result<ClusterMetadata> {
        self.connection.metadata().await.map_err(|failure| failure.into_error(self.endpoint()))
    }

    /// Returns the names of the users and those of the roles.
    ///
    /// # Errors
    /// Those of [`Self::metadata`].
    pub async fn logins(&self) -> Result<(Vec<String>, Vec<String>)> {
        let users = self.connection.user_names().await.map_err(|failure| failure.into_error(self.endpoint()))?;
        let roles = self.connection.role_names().await.map_err(|failure| failure.into_error(self.endpoint()))?;
        Ok((users, roles))
    }

    /// See [`Connection::granted_ttls`].
    pub async fn granted_ttls(&self, lease_ids: &BTreeSet<i64>) -> BTreeMap<i64, i64> {
        self.connection.granted_ttls(lease_ids).await
    }

    /// Returns the ids of the members, or none if the endpoint is a proxy or does not list them.
    pub async fn member_ids(&self) -> Vec<u64> {
        let list = self.connection.local_member_list().await.ok().filter(|list| !list.is_from_proxy());
        list.into_iter().flat_map(|list| list.members).map(|member| member.id).collect()
    }

    /// Returns the maximum number of keys in the next page.
    pub fn page_limit(&self) -> usize {
        usize::try_from(self.limit).unwrap_or(1)
    }

    /// Reads the next page of keys. An empty page means that there are no more keys.
    ///
    /// `page_end_hint` is a key at which the page may end. If possible, the caller should pass a key that is about
    /// [`Self::page_limit`] keys after the last page. Without a hint, etcd counts all remaining keys of the range for
    /// every page (`Revisions` in etcd's `server/storage/mvcc/index.go`). The total time would then grow with the
    /// square of the number of keys.
    ///
    /// # Errors
    /// `Compacted` if the given revision was compacted. `Refused` if the newest revision was compacted during the read,
    /// or if the answer is not valid. `Denied`, `Unavailable`.
    pub async fn next_page(&mut self, page_end_hint: Option<&[u8]>) -> Result<Vec<KeyVersion>> {
        while let Some(start) = self.next.clone() {
            let is_inside = |page_end_hint: &&[u8]| {
                *page_end_hint > start.as_slice() && (self.end == SMALLEST_KEY || **page_end_hint < *self.end)
            };
            let page_end_hint = page_end_hint.filter(is_inside);
            let options = self.options().with_range(page_end_hint.unwrap_or(&self.end)).with_limit(self.limit);
            let page = match self.connection.range("Range", &start, options).await {
                Ok(page) => page.0,
                Err(failure) if failure.is_oversized() && self.limit > 1 => {
                    self.limit /= 2;
                    continue;
                }
                // The member that answered the first read has the revision, so another member has answered now.
                Err(failure) if failure.is_future_revision() && !self.is_behind_proxy => {
                    self.is_behind_proxy = true;
                    continue;
                }
                Err(failure) => return Err(self.explain(failure).await),
            };
            let keys: Vec<KeyVersion> = page.kvs.into_iter().map(KeyVersion::from).collect();
            self.check_order(&keys, &start)?;
            let after_last = keys.last().filter(|_| page.more).map(|last| [&last.key, SMALLEST_KEY].concat());
            self.next = after_last.or_else(|| page_end_hint.map(<[u8]>::to_vec));
            if keys.is_empty() && self.next.is_some() {
                continue;
            }
            let fitting = keys.len().saturating_mul(TARGET_PAGE_BYTES) / count_bytes(&keys).max(1);
            self.limit = i64::try_from(fitting).unwrap_or(MAX_PAGE_KEYS).clamp(1, MAX_PAGE_KEYS);
            return Ok(keys);
        }
        Ok(Vec::new())
    }

    /// Reads some of the first `keys`, and removes these. Returns those that exist. It ends the present range.
    ///
    /// A range around the keys could have some that the user may not read. A server refuses a transaction for many
    /// reasons: its limits, a proxy, a full database. So it gets smaller ones, and at last a plain read.
    ///
    /// # Errors
    /// Those of [`Self::next_page`].
    pub async fn take_keys(&mut self, keys: &mut &[&[u8]]) -> Result<Vec<KeyVersion>> {
        while self.single_keys > 1
            && let (batch @ [_, _, ..], rest) = keys.split_at((self.transactions * self.single_keys).min(keys.len()))
        {
            let options = self.options();
            let reads = batch.chunks(self.single_keys).map(|chunk| self.connection.get_all(chunk, &options));
            match try_join_all(reads).await {
                Ok(answers) => {
                    *keys = rest;
                    let found: Vec<_> = answers.into_iter().flatten().map(KeyVersion::from).collect();
                    let fitting = self.transactions * TARGET_PAGE_BYTES / count_bytes(&found).max(1);
                    self.transactions = fitting.clamp(1, MAX_TRANSACTIONS.min(2 * self.transactions));
                    return Ok(found);
                }
                Err(failure) if matches!(failure.kind, FailureKind::Unreachable | FailureKind::TimedOut) => {
                    return Err(failure.into_error(self.endpoint()));
                }
                Err(_) => (self.single_keys, self.transactions) = (self.single_keys.min(batch.len()) / 2, 1),
            }
        }
        let Some(key) = keys.split_off_first() else { return Ok(Vec::new()) };
        self.switch_range(key, Some(&[key, SMALLEST_KEY].concat()));
        self.next_page(None).await
    }

    fn options(&self) -> GetOptions {
        let options = GetOptions::new().with_revision(self.revision);
        if self.is_behind_proxy { options } else { options.with_serializable() }
    }

    /// Checks that the keys of a page are sorted, and that no key is before `page_start`. A server that repeats pages
    /// would otherwise cause an endless loop.
    fn check_order(&self, page_keys: &[KeyVersion], page_start: &[u8]) -> Result<()> {
        let begins_after_last = page_keys.first().is_none_or(|first| first.key.as_slice() >= page_start);
        if begins_after_last && page_keys.is_sorted_by(|one, next| one.key < next.key) {
            return Ok(());
        }
        let page_start = page_start.escape_ascii();
        let message = format!(
            "the answer contains keys before \"{page_start}\" or in the wrong order, so it does not come from etcd; \
             check whether a proxy in front of etcd changes or caches answers"
        );
        Err(Error::Refused { endpoint: self.endpoint().to_string(), message })
    }

    /// Converts the failure of a key page request to an [`Error`]. If the requested revision was compacted, the
    /// revision of the last compaction is requested from the server, and is part of the error.
    async fn explain(&self, failure: RequestFailure) -> Error {
        if failure.is_compacted()
            && let Ok(Some(compact_revision)) = self.connection.probe_compaction(&self.start, self.revision).await
        {
            let revision = self.revision;
            if self.is_revision_given {
                return Error::Compacted { revision, compact_revision };
            }
            let message = format!(
                "the cluster was compacted to revision {compact_revision} while its keys were read at revision \
                 {revision}: run the command again"
            );
            return Error::Refused { endpoint: self.endpoint().to_string(), message };
        }
        failure.into_error(self.endpoint())
    }
}

fn count_bytes(keys: &[KeyVersion]) -> usize {
    keys.iter().map(|one| one.key.len() + one.value.len()).sum()
}

impl From<PbKeyValue> for KeyVersion {
    fn from(key_value: PbKeyValue) -> Self {
        Self {
            key: key_value.key,
            value: key_value.value,
            create_revision: key_value.create_revision,
            mod_revision: key_value.mod_revision,
            version: key_value.version,
            lease: key_value.lease,
        }
    }
}

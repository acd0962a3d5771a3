//! Reads cluster data from a snapshot: members, leases, alarms, users, roles and the cluster version. The functions of
//! this module do not need the index of all keys.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;

use bbolt::Defect;

use super::store::{EntryReadProgress, SnapshotReader};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::schema::{
    KeyBucketEntry, Lease, StoredAlarm, StoredMember, StoredRole, StoredUser, Votes, buckets, parse_u64,
};

/// A lease, and the keys that are attached to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseWithKeys {
    /// The lease as it is stored in the snapshot.
    pub lease: Lease,
    /// Sorted keys that etcd attaches to the lease when a server starts with this snapshot.
    pub keys: Vec<Vec<u8>>,
}

impl SnapshotReader {
    /// Returns the members of the cluster that are stored in the snapshot.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for a malformed member.
    pub fn members(&self) -> Result<Vec<StoredMember>> {
        let mut members = self.parse_bucket(buckets::MEMBERS, "member-malformed", StoredMember::parse)?;
        Votes::from_meta(self.meta()).mark(&mut members);
        Ok(members)
    }

    /// Returns the active alarms that are stored in the snapshot.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for a malformed alarm.
    pub fn alarms(&self) -> Result<Vec<StoredAlarm>> {
        self.parse_bucket(buckets::ALARM, "alarm-malformed", |key, _| StoredAlarm::parse(key))
    }

    /// Returns the etcd users in the snapshot, ordered by name.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for a malformed user.
    pub fn users(&self) -> Result<Vec<StoredUser>> {
        self.parse_bucket(buckets::AUTH_USERS, "user-malformed", StoredUser::parse)
    }

    /// Returns the etcd roles in the snapshot, ordered by name.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for a malformed role.
    pub fn roles(&self) -> Result<Vec<StoredRole>> {
        self.parse_bucket(buckets::AUTH_ROLES, "role-malformed", StoredRole::parse)
    }

    /// Returns whether authentication is enabled in the snapshot.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for damaged pages.
    pub fn is_auth_enabled(&self) -> Result<bool> {
        Ok(self.read_value(buckets::AUTH, buckets::AUTH_ENABLED)?.is_some_and(|value| value == [1]))
    }

    /// Returns the number that grows with each change of a user or a role. It begins with 1, and is 0 if it is missing.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for damaged pages.
    pub fn auth_revision(&self) -> Result<u64> {
        let stored = self.read_value(buckets::AUTH, buckets::AUTH_REVISION)?;
        Ok(stored.and_then(|value| parse_u64(&value).ok()).unwrap_or_default())
    }

    /// Returns the cluster version in the snapshot, such as `3.6.0`, or `None` if the snapshot contains none.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) for damaged pages.
    pub fn cluster_version(&self) -> Result<Option<String>> {
        let version = self.read_value(buckets::CLUSTER, buckets::CLUSTER_VERSION)?;
        Ok(version.map(|version| String::from_utf8_lossy(&version).into_owned()))
    }

    /// Returns the leases in the snapshot, ordered by id.
    pub fn stored_leases(&self) -> Result<Vec<Lease>> {
        self.parse_bucket(buckets::LEASE, "lease-malformed", Lease::parse)
    }

    /// Returns the leases in the snapshot ordered by id, each with its keys. The whole bucket `key` is read, and all
    /// keys that have a lease are kept in memory.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) with page and offset;
    /// [`Error::Interrupted`](crate::Error::Interrupted).
    pub fn leases(&self, progress: &dyn Progress) -> Result<Vec<LeaseWithKeys>> {
        let stored = self.stored_leases()?;
        let mut key_leases = HashMap::<Vec<u8>, i64>::new();
        let mut read_progress = EntryReadProgress::new(self, progress);
        if !stored.is_empty() {
            self.visit_entries(self.key_bucket(), &mut |element| {
                read_progress.advance(&element)?;
                let KeyBucketEntry { at, kv } = self.parse_entry(&element)?;
                if at.tombstone || kv.lease == 0 {
                    key_leases.remove(kv.key);
                } else {
                    key_leases.insert(kv.key.to_vec(), kv.lease);
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        let mut keys = BTreeMap::<i64, BTreeSet<Vec<u8>>>::new();
        for (key, lease) in key_leases {
            keys.entry(lease).or_default().insert(key);
        }
        let mut keys_of = |lease: &Lease| keys.remove(&lease.id).unwrap_or_default().into_iter().collect();
        Ok(stored.into_iter().map(|lease| LeaseWithKeys { lease, keys: keys_of(&lease) }).collect())
    }

    /// Returns the value of `key` in the bucket `bucket_name`, or `None` if the key or the bucket does not exist.
    fn read_value(&self, bucket_name: &[u8], key: &[u8]) -> Result<Option<Vec<u8>>> {
        let entries = self.parse_bucket(bucket_name, "", |key, value| Ok((key.to_vec(), value.to_vec())))?;
        Ok(entries.into_iter().find(|(found, _)| found == key).map(|(_, value)| value))
    }

    /// Parses all entries of the bucket `bucket_name`. The result is empty if the bucket does not exist. If an entry is
    /// malformed, the defect in the error has the code `defect_code`.
    fn parse_bucket<T>(
        &self,
        bucket_name: &[u8],
        defect_code: &'static str,
        parse_entry: impl Fn(&[u8], &[u8]) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        let mut found = Vec::new();
        let Some(bucket) = self.find_bucket(bucket_name)? else { return Ok(found) };
        self.visit_entries(&bucket, &mut |element| {
            let malformed = |message| self.entry_error(&element, Defect::new(defect_code, message));
            found.push(parse_entry(element.key, element.value).map_err(malformed)?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }
}

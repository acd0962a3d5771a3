//! Writes keys to a running cluster, but only if they have not changed since they were read.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::proto::PbTxnOpResponse;
use etcd_client::{Compare, CompareOp, DeleteOptions, GetOptions, KvClient, LeaseGrantOptions, PutOptions, Txn, TxnOp};
use tokio::time::sleep;

use super::access::{ClusterAccess, EndpointUrl};
use super::connect::Connection;
use super::failure::{RequestFailure, RequestResult};
use super::requests::connect_any;
use crate::base::error::Result;
use crate::snapshot::schema::KeyVersion;

/// Maximum number of attempts to connect again, before a read or write is given up.
const MAX_RETRIES: u32 = 3;
/// Time to wait before a failed request is sent again. After a leader has failed, the election of a new one takes one
/// or two seconds.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Change of one key: a new value, or a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteAction {
    /// Sets the value and the lease of the key. The lease id 0 means no lease.
    ///
    /// The request always contains the lease id, even if the lease does not change. etcd then rejects the request if
    /// the lease does not exist (`checkRequestPut` in `server/etcdserver/apply`). With the option `ignore_lease`, etcd
    /// skips this check. If the lease does not exist, every member panics (`storeTxnWrite.put` in
    /// `server/storage/mvcc`). The members panic again after each restart, because the request is in the raft log.
    Put {
        /// New value of the key.
        value: Vec<u8>,
        /// Id of the lease that the key is attached to, or 0 for no lease.
        lease: i64,
    },
    /// Deletes the key.
    Delete,
}

/// Change of a key that is only executed if the key still has the expected revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionalWrite {
    /// Key that is changed.
    pub key: Vec<u8>,
    /// Revision that the last change of the key must have. 0 means that the key must not exist.
    pub mod_revision: i64,
    /// Change that is executed if the key has the expected revision.
    pub write: WriteAction,
}

/// Result of a transaction that depends on the revisions of its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// The conditions were met, and all changes were executed.
    Written,
    /// No change was executed, because at least one key has a different revision. The map contains the current
    /// `mod_revision` of each existing key of the transaction.
    ConditionFailed(BTreeMap<Vec<u8>, i64>),
}

/// Writes keys to a running cluster. If a member fails, the writer connects again, to the first endpoint that answers
/// without an error.
pub struct ClusterWriter {
    access: ClusterAccess,
    /// A key that the user may read. It is read to test a new connection.
    readable_key: Vec<u8>,
    connection: Connection,
    unanswered: Vec<EndpointUrl>,
}

impl ClusterWriter {
    /// Connects to the first endpoint that answers a read of `readable_key`, which can be any key that the user may
    /// read.
    ///
    /// # Errors
    /// `Denied`, `Unavailable`.
    pub async fn open(access: &ClusterAccess, readable_key: &[u8]) -> Result<Self> {
        let (connection, _) = connect_any(access, readable_key).await?;
        let (access, readable_key) = (access.clone(), readable_key.to_vec());
        Ok(Self { access, readable_key, connection, unanswered: Vec::new() })
    }

    /// Returns the id of the cluster that receives the writes.
    pub fn cluster_id(&self) -> u64 {
        self.connection.cluster_id()
    }

    /// Returns the endpoint that receives the writes.
    pub fn endpoint(&self) -> &EndpointUrl {
        self.connection.endpoint()
    }

    /// Returns the endpoints at which the outcome of the last [`commit`](Self::commit) call is unknown, in the order of
    /// the attempts. These endpoints gave no answer, or an error such as "request timed out".
    ///
    /// They may still execute the transaction later, if all its conditions are met at that time. A condition on an
    /// existing revision is never met again after the key has changed. A condition that a key must not exist can be met
    /// again after the key is deleted.
    pub fn unanswered(&self) -> &[EndpointUrl] {
        &self.unanswered
    }

    /// Executes all changes in one transaction. If a key has a different revision than expected, no change is executed.
    ///
    /// If a request gets no answer, it is sent again. The server may have executed the first request. The second
    /// request then returns [`TransactionOutcome::ConditionFailed`], because the keys have changed. The server may also
    /// execute the first request later, see [`unanswered`](Self::unanswered).
    ///
    /// # Errors
    /// The failure of the last attempt.
    pub async fn commit(&mut self, writes: &[ConditionalWrite]) -> RequestResult<TransactionOutcome> {
        self.unanswered.clear();
        let mut tries = 0;
        loop {
            let outcome = self.send(writes).await;
            let Err(failure) = &outcome else { return outcome };
            if failure.has_unknown_outcome() {
                self.unanswered.push(self.connection.endpoint().clone());
            }
            if !Box::pin(self.try_reconnect(failure, &mut tries)).await {
                return outcome;
            }
        }
    }

    /// Reads the current value of a key. The read is linearizable.
    ///
    /// # Errors
    /// The failure of the last attempt.
    pub async fn read_key(&mut self, key: &[u8]) -> RequestResult<Option<KeyVersion>> {
        let mut tries = 0;
        loop {
            let failure = match self.connection.range("Range", key, GetOptions::new()).await {
                Ok(answer) => return Ok(answer.0.kvs.into_iter().next().map(KeyVersion::from)),
                Err(failure) => failure,
            };
            if !Box::pin(self.try_reconnect(&failure, &mut tries)).await {
                return Err(failure);
            }
        }
    }

    /// Grants a lease with this id, and a time to live in seconds.
    ///
    /// # Errors
    /// The failure of the last attempt. etcd rejects the id of a living lease.
    pub async fn grant(&mut self, id: i64, ttl: i64) -> RequestResult<()> {
        let mut tries = 0;
        loop {
            let mut client = self.connection.client.lease_client();
            let request = async { client.grant(ttl, Some(LeaseGrantOptions::new().with_id(id))).await.map(drop) };
            let Err(failure) = self.connection.send_request("LeaseGrant", request).await else { return Ok(()) };
            if !Box::pin(self.try_reconnect(&failure, &mut tries)).await {
                return Err(failure);
            }
        }
    }

    /// Connects to the first endpoint that answers, if `failure` is transient. Returns true if the caller can now send
    /// the failed request again, over the new connection.
    async fn try_reconnect(&mut self, failure: &RequestFailure, retry_count: &mut u32) -> bool {
        if !failure.is_transient() {
            return false;
        }
        while *retry_count < MAX_RETRIES {
            *retry_count += 1;
            log::warn!("{}: {failure}; retry {retry_count} of {MAX_RETRIES}", self.connection.endpoint());
            sleep(RETRY_PAUSE).await;
            if let Ok((connection, _)) = connect_any(&self.access, &self.readable_key).await
                && connection.expected_cluster_id == self.connection.expected_cluster_id
            {
                self.connection = connection;
                return true;
            }
        }
        false
    }

    async fn send(&self, writes: &[ConditionalWrite]) -> RequestResult<TransactionOutcome> {
        let (mut conditions, mut operations, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        for ConditionalWrite { key, mod_revision, write } in writes {
            conditions.push(Compare::mod_revision(key.clone(), CompareOp::Equal, *mod_revision));
            reads.push(TxnOp::get(key.clone(), Some(GetOptions::new().with_keys_only())));
            operations.push(match write {
                WriteAction::Put { value, lease } => {
                    let lease = (*lease != 0).then(|| PutOptions::new().with_lease(*lease));
                    TxnOp::put(key.clone(), value.clone(), lease)
                }
                WriteAction::Delete => TxnOp::delete(key.clone(), Some(DeleteOptions::new())),
            });
        }
        let txn = Txn::new().when(conditions).and_then(operations).or_else(reads);
        let request = |mut client: KvClient| {
            let txn = txn.clone();
            async move { client.txn(txn).await }
        };
        let answer = self.connection.send_kv("Txn", request).await?.0;
        if answer.succeeded {
            return Ok(TransactionOutcome::Written);
        }
        let mut found = BTreeMap::new();
        for response in answer.responses {
            if let Some(PbTxnOpResponse::ResponseRange(range)) = response.response {
                found.extend(range.kvs.into_iter().map(|one| (one.key, one.mod_revision)));
            }
        }
        Ok(TransactionOutcome::ConditionFailed(found))
    }
}

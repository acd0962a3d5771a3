//! Receives a snapshot from etcd's `Maintenance.Snapshot` stream, and checks that the snapshot is complete.
//!
//! Each message of the stream contains bytes of the database, and the number of database bytes that are still missing.
//! So the first message shows the size of the database. After the database, the server sends the SHA-256 hash of the
//! database, and ends the stream.

use std::time::Duration;

use etcd_client::SnapshotStreaming;
use tokio::time::{Instant, timeout, timeout_at};

use super::connect::Connection;
use super::failure::RequestFailure;
use crate::base::error::{Error, Result};
use crate::base::size::format_size;

/// Length of the SHA-256 hash at the end of the stream in bytes.
const HASH_LEN: u64 = 32;

/// The size of every bbolt database is a multiple of 512 bytes. etcd uses this rule to detect whether a snapshot file
/// ends with a hash.
const SIZE_UNIT: u64 = 512;

/// Maximum number of consecutive empty messages. A server that fails to read its own database sends empty messages
/// forever, and no error.
const MAX_EMPTY_MESSAGES: u32 = 16;

/// Maximum stall timeout. With a longer timeout, the calculation of the end time could overflow.
const MAX_STALL_TIMEOUT: Duration = Duration::from_hours(24 * 365 * 100);

/// An open `Maintenance.Snapshot` stream.
pub struct SnapshotStream {
    endpoint: String,
    messages: SnapshotStreaming,
    stall_timeout: Duration,
    storage_version: String,
    database_len: u64,
    received_bytes: u64,
    /// Bytes of the first message, until [`SnapshotStream::next_chunk`] returns them.
    first_chunk: Option<Vec<u8>>,
}

/// Reason why a snapshot stream could not be opened. The caller can still try a different endpoint.
#[derive(Debug)]
pub enum SnapshotOpenError {
    /// The server rejected the request, or could not be reached.
    Failed(RequestFailure),
    /// The server accepted the request, but the first message of the stream did not arrive or is not valid.
    Broken(Error),
}

impl SnapshotStream {
    /// Requests a snapshot from a member, and waits for the first message.
    ///
    /// `stall_timeout` is the maximum time without a received byte. It also applies to later calls of
    /// [`next_chunk`](Self::next_chunk). Time that the caller spends between two calls does not count.
    ///
    /// # Errors
    /// Returns the reason why this endpoint sends no snapshot.
    pub async fn open(
        connection: &Connection,
        stall_timeout: Duration,
    ) -> std::result::Result<Self, SnapshotOpenError> {
        let endpoint = connection.endpoint().to_string();
        let stall_timeout = stall_timeout.min(MAX_STALL_TIMEOUT);
        // etcd checks the user after it has sent the response headers. So "permission denied" arrives instead of the
        // first message, and not as an error of the request.
        let first_message = async {
            let opened = connection.client.maintenance_client().snapshot().await;
            let mut messages = connection.note_result(opened)?;
            let first = messages.message().await.map_err(|error| connection.explain(&error))?;
            Ok((messages, first))
        };
        let Ok(answer) = timeout(stall_timeout, first_message).await else {
            let after = stall_timeout;
            return Err(SnapshotOpenError::Broken(Error::Stalled { endpoint, after, received: 0, expected: None }));
        };
        let (messages, first) = answer.map_err(SnapshotOpenError::Failed)?;
        let broken = |reason: &str| {
            let (endpoint, reason) = (endpoint.clone(), reason.to_owned());
            SnapshotOpenError::Broken(Error::SnapshotTransfer { endpoint, received: 0, reason })
        };
        let Some(first) = first else { return Err(broken("it ended before the first message")) };
        let (version, blob, remaining_bytes) = (first.0.version, first.0.blob, first.0.remaining_bytes);
        let received_bytes = blob.len() as u64;
        let database_len = received_bytes
            .checked_add(remaining_bytes)
            .filter(|len| *len > 0 && len.is_multiple_of(SIZE_UNIT))
            .ok_or_else(|| broken("the server announced a size that no database has"))?;
        let first_chunk = Some(blob);
        Ok(Self {
            endpoint,
            messages,
            stall_timeout,
            storage_version: version,
            database_len,
            received_bytes,
            first_chunk,
        })
    }

    /// Returns the size of the database in bytes. The server announces the size in the first message.
    pub fn database_len(&self) -> u64 {
        self.database_len
    }

    /// Returns the size of the whole stream in bytes, which is the size of the database and its hash.
    pub fn expected_len(&self) -> u64 {
        self.database_len + HASH_LEN
    }

    /// Returns the number of bytes that the stream has received until now.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Returns the version of the database format, for example `3.6.0`. Servers before etcd 3.6 do not send it.
    pub fn storage_version(&self) -> Option<&str> {
        Some(self.storage_version.as_str()).filter(|version| !version.is_empty())
    }

    /// Returns the next bytes of the snapshot, or `None` if all bytes were received. The snapshot is the database,
    /// followed by its SHA-256 hash. The caller must verify the hash.
    ///
    /// # Errors
    /// `Stalled` if no byte was received within the stall timeout. `SnapshotTransfer` if the connection broke, or if
    /// the server sent more or fewer bytes than it announced.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>> {
        if let Some(first_chunk) = self.first_chunk.take() {
            return Ok(Some(first_chunk));
        }
        let stall_end = Instant::now() + self.stall_timeout;
        for _ in 0..MAX_EMPTY_MESSAGES {
            let message = match timeout_at(stall_end, self.messages.message()).await {
                Ok(Ok(Some(message))) => message.0,
                Ok(Ok(None)) if self.received_bytes == self.expected_len() => return Ok(None),
                Ok(Ok(None)) => {
                    let total = format_size(self.expected_len());
                    return Err(self.broken(format!("it ended before all {total} were received")));
                }
                Ok(Err(error)) => return Err(self.broken(describe_error(&error))),
                Err(_) => {
                    return Err(Error::Stalled {
                        endpoint: self.endpoint.clone(),
                        after: self.stall_timeout,
                        received: self.received_bytes,
                        expected: Some(self.expected_len()),
                    });
                }
            };
            self.advance(message.blob.len() as u64, message.remaining_bytes)?;
            if !message.blob.is_empty() {
                return Ok(Some(message.blob));
            }
        }
        Err(self.broken(format!(
            "{MAX_EMPTY_MESSAGES} messages in a row were empty; the server can't read its own database, see its log"
        )))
    }

    /// Adds the size of a message to `received_bytes`. Fails if the message announces a wrong number of remaining
    /// bytes.
    fn advance(&mut self, message_bytes: u64, announced_remaining_bytes: u64) -> Result<()> {
        self.received_bytes += message_bytes;
        let (received, database_len) = (self.received_bytes, self.database_len);
        if received > self.expected_len() {
            return Err(self.broken(format!(
                "{received} bytes were received, but only {database_len} bytes of database and {HASH_LEN} bytes of \
                 hash were announced"
            )));
        }
        let remaining = database_len.saturating_sub(received);
        if announced_remaining_bytes != remaining {
            return Err(self.broken(format!(
                "the server announced {announced_remaining_bytes} remaining bytes, but {remaining} bytes remain"
            )));
        }
        Ok(())
    }

    fn broken(&self, reason: String) -> Error {
        Error::SnapshotTransfer { endpoint: self.endpoint.clone(), received: self.received_bytes, reason }
    }
}

/// Describes why an open snapshot stream broke.
fn describe_error(error: &etcd_client::Error) -> String {
    match error {
        etcd_client::Error::GRpcStatus(status) if !status.message().is_empty() => {
            format!("the server or the connection failed: {}", status.message())
        }
        etcd_client::Error::GRpcStatus(status) => format!("the server failed with gRPC code {:?}", status.code()),
        other => format!("the connection failed: {other}"),
    }
}

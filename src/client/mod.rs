//! Sends requests to etcd members, and receives snapshots from them.
//!
//! A [`Connection`] uses exactly one endpoint. With a client that uses several endpoints, the status could come from
//! one member and the snapshot from a different member. Every request has a time limit, and every [`RequestFailure`]
//! contains advice for the user.

mod access;
mod auth;
pub mod certificate;
mod connect;
mod failure;
mod keys;
pub(crate) mod kms;
mod link;
mod membership;
mod metrics;
mod peer;
mod probe;
mod requests;
mod snapshot_stream;
mod tls;
mod transaction;
mod transport;
mod upkeep;
mod watch;

pub use access::{ClusterAccess, EndpointUrl, TlsOptions};
pub use connect::{Connection, EndpointConnector};
pub use failure::{FailureKind, RequestFailure, RequestResult};
pub use keys::ClusterKeyReader;
pub(crate) use keys::MAX_TXN_OPS;
pub use link::MemberLink;
pub use membership::{MemberChange, change_members};
pub(crate) use metrics::peer_metrics;
pub use peer::{PeerProbe, Reach, probe_peer};
pub(crate) use peer::{is_loopback_alias, open_port};
pub use probe::{MemberProbe, probe_member};
pub use requests::{ClusterMetadata, count_keys, hash_kv, member_list};
pub use snapshot_stream::{SnapshotOpenError, SnapshotStream};
pub use transaction::{ClusterWriter, ConditionalWrite, TransactionOutcome, WriteAction};
pub use upkeep::{Space, Upkeep, largest_prefixes, live_size, read_space, request_upkeep};
pub use watch::{KeySpaceWatch, ReceivedChange, ReceivedRevision, WatchMessage};

pub(crate) use connect::all_failed;

//! Protobuf messages in the WAL and the `.snap` file.
//!
//! etcd 3.4 to 3.6 write every required field, even if the value is 0. etcd 3.7 omits fields with the value 0, and a
//! missing field gets the value 0 when it is read.
//!
//! Source: etcd `server/storage/wal/walpb/record.proto`, `snappb/snap.proto`, `raftpb/raft.proto` (raft v3.6.0) and
//! `api/etcdserverpb/raft_internal.proto`.

use prost::Message;

use super::requests;
use crate::base::budget::Budget;
use crate::snapshot::schema::proto::{decode, messages};

/// One record of a WAL (`walpb.Record`).
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WalRecord {
    /// Type of the data, for example [`WalRecord::ENTRY`].
    #[prost(uint64, required, tag = "1")]
    pub(crate) record_type: u64,
    /// CRC-32C of the data of all records up to this one.
    #[prost(uint64, required, tag = "2")]
    pub(crate) crc: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub(crate) data: Option<Vec<u8>>,
}

impl WalRecord {
    /// Type of a WAL record that contains a [`WalMetadata`].
    pub(crate) const METADATA: u64 = 1;
    /// Type of a WAL record that contains a [`RaftEntry`].
    pub(crate) const ENTRY: u64 = 2;
    /// Type of a WAL record that contains a [`HardState`].
    pub(crate) const STATE: u64 = 3;
    /// Type of the first WAL record in each segment. The record contains only the CRC of the previous segments.
    pub(crate) const CRC: u64 = 4;
    /// Type of a WAL record that contains a [`WalSnapshotRecord`].
    pub(crate) const SNAPSHOT: u64 = 5;
}

/// Ids of the member and the cluster that wrote a WAL (`etcdserverpb.Metadata`).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WalMetadata {
    /// Member id.
    #[prost(uint64, required, tag = "1")]
    pub node_id: u64,
    /// Cluster id.
    #[prost(uint64, required, tag = "2")]
    pub cluster_id: u64,
}

/// The raft state that a member must write to disk before it answers other members (`raftpb.HardState`).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HardState {
    /// Current raft term.
    #[prost(uint64, required, tag = "1")]
    pub term: u64,
    /// Id of the member that this member voted for in the current term; 0 if it did not vote.
    #[prost(uint64, required, tag = "2")]
    pub vote: u64,
    /// Highest committed raft index.
    #[prost(uint64, required, tag = "3")]
    pub commit: u64,
}

/// An entry of the raft log (`raftpb.Entry`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RaftEntry {
    /// Type of the data: [`RaftEntry::NORMAL`] or [`RaftEntry::CONF_CHANGE`].
    #[prost(uint64, required, tag = "1")]
    pub entry_type: u64,
    /// Raft term in which the entry was proposed.
    #[prost(uint64, required, tag = "2")]
    pub term: u64,
    /// Raft index of the entry. The first entry of a log has index 1.
    #[prost(uint64, required, tag = "3")]
    pub index: u64,
    /// Data of the entry. The data is empty in the first entry that a new leader writes.
    #[prost(bytes = "vec", tag = "4")]
    pub data: Vec<u8>,
}

impl RaftEntry {
    /// Entry type of a client request.
    pub const NORMAL: u64 = 0;
    /// Entry type of a membership change. The data of the entry is a [`ConfChange`].
    pub const CONF_CHANGE: u64 = 1;

    /// Returns true if the entry is a request that can change keys, leases, users or roles. Such a request raises the
    /// revision by at most 1.
    pub fn is_write(&self) -> bool {
        self.entry_type == Self::NORMAL && requests::is_write(&self.data)
    }
}

/// A change of the cluster membership (`raftpb.ConfChange`). It is the data of a raft entry.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ConfChange {
    /// Id of the request that changed the membership; 0 in a restored log.
    #[prost(uint64, required, tag = "1")]
    pub id: u64,
    /// Type of the change, for example [`ConfChange::ADD_NODE`].
    #[prost(uint64, required, tag = "2")]
    pub change_type: u64,
    /// Id of the member that is added, changed or removed.
    #[prost(uint64, required, tag = "3")]
    pub node_id: u64,
    /// The member as JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub context: Vec<u8>,
}

impl ConfChange {
    /// Type of a change that adds a voter or promotes a learner.
    pub const ADD_NODE: u64 = 0;
    /// Type of a change that removes a member.
    pub const REMOVE_NODE: u64 = 1;
    /// Type of a change that replaces the attributes of a member, for example its peer URLs.
    pub const UPDATE_NODE: u64 = 2;
    /// Type of a change that adds a learner.
    pub const ADD_LEARNER_NODE: u64 = 3;
}

/// The voters and learners of a cluster (`raftpb.ConfState`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ConfState {
    /// Ids of the voters.
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    /// Ids of the learners.
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
    /// Ids of the old voters, while raft replaces the old voters by new ones (joint consensus).
    #[prost(uint64, repeated, packed = "false", tag = "3")]
    pub voters_outgoing: Vec<u64>,
    /// Ids of the voters that become learners when the joint consensus ends.
    #[prost(uint64, repeated, packed = "false", tag = "4")]
    pub learners_next: Vec<u64>,
    /// True if raft ends the joint consensus by itself, without another membership change.
    #[prost(bool, required, tag = "5")]
    pub auto_leave: bool,
}

impl ConfState {
    /// Returns a raft configuration with voters and no learners.
    pub fn from_voters(voter_ids: Vec<u64>) -> Self {
        Self { voters: voter_ids, ..Self::default() }
    }
}

/// Decodes a message that has a [`ConfState`] in its field `number`. Each byte there can be the id of a member.
pub(super) fn decode_with_ids<T: Message + Default>(bytes: &[u8], number: u32) -> Result<T, String> {
    Budget::default().add(messages(bytes, number).map(<[u8]>::len).sum()).map_err(|excess| excess.to_string())?;
    decode(bytes)
}

/// WAL record which says that a snapshot exists for a raft index (`walpb.Snapshot`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WalSnapshotRecord {
    /// Raft index of the snapshot.
    #[prost(uint64, required, tag = "1")]
    pub index: u64,
    /// Raft term of the snapshot.
    #[prost(uint64, required, tag = "2")]
    pub term: u64,
    /// Voters and learners at the raft index of the snapshot. `None` if etcd 3.4 wrote the record.
    #[prost(message, optional, tag = "3")]
    pub conf_state: Option<ConfState>,
}

/// Content of a `.snap` file: an encoded [`RaftSnapshot`] and its CRC (`snappb.Snapshot`).
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct SnapFile {
    /// CRC-32C of the encoded [`RaftSnapshot`].
    #[prost(uint64, required, tag = "1")]
    pub(super) crc: u64,
    #[prost(bytes = "vec", required, tag = "2")]
    pub(super) snapshot: Vec<u8>,
}

/// A raft snapshot of etcd's v2 store (`raftpb.Snapshot`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RaftSnapshot {
    /// The v2 store as JSON.
    #[prost(bytes = "vec", required, tag = "1")]
    pub data: Vec<u8>,
    /// Raft index, term, voters and learners of the snapshot.
    #[prost(message, required, tag = "2")]
    pub metadata: SnapshotMetadata,
}

/// Raft index, term, voters and learners of a snapshot (`raftpb.SnapshotMetadata`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotMetadata {
    /// Voters and learners at the raft index of the snapshot.
    #[prost(message, required, tag = "1")]
    pub conf_state: ConfState,
    /// Raft index of the snapshot.
    #[prost(uint64, required, tag = "2")]
    pub index: u64,
    /// Raft term of the snapshot.
    #[prost(uint64, required, tag = "3")]
    pub term: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hex::hex;

    #[test]
    fn encodes_zero_fields() {
        assert_eq!(hex(&WalMetadata::default().encode_to_vec()), "08001000");
        assert_eq!(hex(&HardState::default().encode_to_vec()), "080010001800");
        assert_eq!(hex(&WalSnapshotRecord::default().encode_to_vec()), "08001000");
        assert_eq!(hex(&ConfState::default().encode_to_vec()), "2800");
        assert_eq!(hex(&SnapshotMetadata::default().encode_to_vec()), "0a02280010001800");
        assert_eq!(
            hex(&RaftEntry { entry_type: 1, term: 1, index: 2, data: Vec::new() }.encode_to_vec()),
            "080110011802"
        );
        assert_eq!(hex(&WalRecord { record_type: 4, crc: 0, data: None }.encode_to_vec()), "08041000");
    }

    #[test]
    fn decodes_messages_without_zero_fields() {
        assert_eq!(WalSnapshotRecord::decode(&[][..]), Ok(WalSnapshotRecord::default()));
        let change = ConfChange::decode(&b"\x10\x00\x18\x05"[..]).unwrap();
        assert_eq!((change.id, change.change_type, change.node_id), (0, ConfChange::ADD_NODE, 5));
    }

    #[test]
    fn decodes_packed_voters() {
        let message = b"\x0a\x03\x05\x96\x01\x08\x07";
        assert_eq!(ConfState::decode(&message[..]), Ok(ConfState::from_voters(vec![5, 150, 7])));
    }
}

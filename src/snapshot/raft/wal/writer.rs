//! Writes the WAL of a restored member.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use prost::Message;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::frame::{SEGMENT_SIZE, WalEncoder, first_segment_name};
use crate::base::error::{Error, Result};
use crate::snapshot::raft::membership::InitialMembership;
use crate::snapshot::raft::messages::{
    ConfChange, ConfState, HardState, RaftEntry, SnapshotMetadata, WalMetadata, WalRecord, WalSnapshotRecord,
};
use crate::storage::disk::sync_dir;

/// Raft term of all records that a restore writes.
pub const RESTORED_TERM: u64 = 1;

/// Returns all records in the WAL of a restored member. The bytes are identical to those that `etcdutl` 3.5 and 3.6
/// write.
///
/// The WAL contains one entry for each member, which adds the member to the cluster. All entries are committed, and a
/// snapshot record follows them. In the file, the rest of the segment up to [`SEGMENT_SIZE`] contains zeros.
pub fn encode_wal(membership: &InitialMembership) -> Vec<u8> {
    let mut segment = begin_segment(WalMetadata { node_id: membership.local_id, cluster_id: membership.cluster_id });
    for (index, member) in (1..).zip(&membership.members) {
        let change = ConfChange {
            id: 0,
            change_type: ConfChange::ADD_NODE,
            node_id: member.id,
            context: member.to_json().into_bytes(),
        };
        let data = change.encode_to_vec();
        let entry = RaftEntry { entry_type: RaftEntry::CONF_CHANGE, term: RESTORED_TERM, index, data };
        segment.push_record(WalRecord::ENTRY, &entry.encode_to_vec());
    }
    let vote = membership.members.first().map_or(0, |member| member.id);
    let state = HardState { term: RESTORED_TERM, vote, commit: membership.last_index() };
    segment.push_record(WalRecord::STATE, &state.encode_to_vec());
    let snapshot = WalSnapshotRecord {
        index: membership.last_index(),
        term: RESTORED_TERM,
        conf_state: Some(ConfState::from_voters(membership.member_ids())),
    };
    segment.push_record(WalRecord::SNAPSHOT, &snapshot.encode_to_vec());
    segment.take()
}

fn begin_segment(metadata: WalMetadata) -> WalEncoder {
    let mut segment = WalEncoder::default();
    segment.push_crc();
    segment.push_record(WalRecord::METADATA, &metadata.encode_to_vec());
    // This snapshot record has index 0. If there is no usable `.snap` file, etcd starts to read the WAL here.
    segment.push_record(WalRecord::SNAPSHOT, &WalSnapshotRecord::default().encode_to_vec());
    segment
}

/// Writes the WAL of a restored member into the existing directory `dir`, and syncs the file and the directory. The
/// disk space for the whole segment is allocated, like in etcd.
///
/// # Errors
/// [`Error::Io`] if the segment exists or the disk is full.
pub fn write_wal(dir: &Path, membership: &InitialMembership) -> Result<()> {
    write_segment(dir, &encode_wal(membership))
}

/// Writes a WAL that has the ids and no entry, like [`write_wal`]. With `start`, it is that of a member which has
/// received this snapshot.
pub fn write_join_wal(dir: &Path, metadata: WalMetadata, start: Option<&SnapshotMetadata>) -> Result<()> {
    let mut segment = begin_segment(metadata);
    if let Some(SnapshotMetadata { conf_state, index, term }) = start.cloned() {
        let snapshot = WalSnapshotRecord { index, term, conf_state: Some(conf_state) };
        segment.push_record(WalRecord::SNAPSHOT, &snapshot.encode_to_vec());
        segment.push_record(WalRecord::STATE, &HardState { term, vote: 0, commit: index }.encode_to_vec());
    }
    write_segment(dir, &segment.take())
}

fn write_segment(dir: &Path, records: &[u8]) -> Result<()> {
    let path = dir.join(first_segment_name());
    let write = || -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        allocate(&file)?;
        file.write_all(records)?;
        file.sync_all()
    };
    write().map_err(Error::io("writing", &path))?;
    sync_dir(dir)
}

/// Allocates the disk space of a whole WAL segment. If the file system doesn't support allocation, only the file size
/// is set.
fn allocate(file: &File) -> io::Result<()> {
    loop {
        return match fallocate(file, FallocateFlags::empty(), 0, SEGMENT_SIZE) {
            Ok(()) => Ok(()),
            Err(Errno::INTR) => continue,
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(SEGMENT_SIZE),
            Err(errno) => Err(errno.into()),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use sha2::{Digest, Sha256};

    use super::*;
    use crate::base::hex::hex;
    use crate::snapshot::raft::fixture::create_three_member_cluster;

    #[test]
    fn encodes_the_same_records_as_etcdutl() {
        let records = encode_wal(&create_three_member_cluster());
        assert_eq!(records.len(), 536);
        let m2 = b"{\"id\":2344172226528442202,\"peerURLs\":[\"http://127.0.0.1:42902\"],\"name\":\"m2\"}";
        let expected = [
            (0, "0400000000000084", "08041000".to_owned()),
            (16, "1f00000000000081", "080110dc8193da021a1508b9bdf8a2f4febafa2b10d882dcc5f9aeaee09501".to_owned()),
            (56, "0e00000000000082", "080510f7b3a7c0051a0408001000".to_owned()),
            (
                80,
                "6d00000000000083",
                "080210c28fe1791a64080110011801225c0800100018daeec1b485878bc420224c".to_owned() + &hex(m2),
            ),
            (
                200,
                "6e00000000000082",
                "080210d49ac7f2061a64080110011802225c0800100018b9bdf8a2f4febafa2b224c7b226964223a".to_owned(),
            ),
            (
                320,
                "7000000000000000",
                "080210a8ecebf00e1a66080110011803225e08001000188489fcef9eefc5e0d801224d7b226964223a".to_owned(),
            ),
            (440, "1800000000000000", "080310e791cef5021a0e080110daeec1b485878bc4201803".to_owned()),
            (
                472,
                "3100000000000087",
                "080510ce88dadc0a1a27080310011a2108daeec1b485878bc42008b9bdf8a2f4febafa2b088489fcef9eefc5e0d8012800"
                    .to_owned(),
            ),
        ];
        for (offset, word, record) in expected {
            let start = hex(&records[offset..]);
            assert!(start.starts_with(&format!("{word}{record}")), "record at {offset}: {start}");
        }
        let sha256: [u8; 32] = Sha256::digest(&records).into();
        assert_eq!(hex(&sha256), "3a82214d3b7f95e36ce63b294b442954220e27e75b15572043badaf261b1c051");
    }

    #[test]
    fn writes_the_same_segment_file_as_etcdutl() {
        let dir = tempfile::tempdir().unwrap();
        write_wal(dir.path(), &create_three_member_cluster()).unwrap();
        let path = dir.path().join("0000000000000000-0000000000000000.wal");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let sha256: [u8; 32] = Sha256::digest(std::fs::read(&path).unwrap()).into();
        assert_eq!(hex(&sha256), "4333b3fc7ce840a65bf7b13e2a53af15ffce39cf462a5d1c6f423d254f8f4bae");
    }

    #[test]
    fn does_not_overwrite_an_existing_segment() {
        let dir = tempfile::tempdir().unwrap();
        write_wal(dir.path(), &create_three_member_cluster()).unwrap();
        let error = write_wal(dir.path(), &create_three_member_cluster()).unwrap_err();
        assert!(matches!(error, Error::Io { action: "writing", .. }), "{error}");
    }

    #[test]
    fn reports_a_full_disk() {
        // `/dev/full` doesn't support allocation, and every write to it fails.
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        assert!(allocate(&full).is_err());
    }
}

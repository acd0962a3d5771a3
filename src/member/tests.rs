//! Tests of [`verify_member_files`] with a valid restored directory and with changes in each of its files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bbolt::{EntryMap, build_database};
use tempfile::TempDir;

use super::verify_member_files;
use crate::base::hex::hex_id;
use crate::snapshot::raft::fixture::{create_test_config, create_three_member_cluster};
use crate::snapshot::raft::{InitialMembership, derive_membership, snap, wal};
use crate::snapshot::schema::{buckets, conf_state_json};

type BucketMap = BTreeMap<Vec<u8>, EntryMap>;

/// Changes one thing in the buckets of a valid database.
type BucketDamage = fn(&mut BucketMap);

/// The data directory of m1, restored for a cluster with three members.
struct RestoredDirectory {
    dir: TempDir,
    membership: InitialMembership,
}

impl RestoredDirectory {
    fn new() -> Self {
        let restored = Self { dir: TempDir::new().unwrap(), membership: create_three_member_cluster() };
        fs::create_dir_all(restored.data_dir().join("member/snap")).unwrap();
        fs::create_dir_all(restored.wal_dir()).unwrap();
        restored.write_database(&good_buckets(&restored.membership));
        snap::write_snap(&restored.data_dir().join("member/snap"), &restored.membership).unwrap();
        wal::write_wal(&restored.wal_dir(), &restored.membership).unwrap();
        restored
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.path().join("m1.etcd")
    }

    fn wal_dir(&self) -> PathBuf {
        self.data_dir().join("member/wal")
    }

    fn files(&self) -> [PathBuf; 3] {
        let snap_dir = self.data_dir().join("member/snap");
        let snap = snap_dir.join("0000000000000001-0000000000000003.snap");
        [snap_dir.join("db"), snap, self.wal_dir().join(wal::first_segment_name())]
    }

    fn write_database(&self, buckets: &BucketMap) {
        fs::write(&self.files()[0], build_database(4096, buckets).unwrap()).unwrap();
    }

    fn codes_with_wal_dir(&self, wal_dir: &Path) -> Vec<&'static str> {
        let defects = verify_member_files(&self.data_dir(), wal_dir, &self.membership).unwrap();
        defects.iter().map(|defect| defect.code).collect()
    }

    fn codes(&self) -> Vec<&'static str> {
        self.codes_with_wal_dir(&self.wal_dir())
    }
}

fn good_buckets(membership: &InitialMembership) -> BucketMap {
    let meta = [
        (buckets::META_CONSISTENT_INDEX, membership.last_index().to_be_bytes().to_vec()),
        (buckets::META_TERM, 1_u64.to_be_bytes().to_vec()),
        (buckets::META_CONF_STATE, conf_state_json(&membership.member_ids()).into_bytes()),
    ];
    let members = membership.members.iter().map(|member| (hex_id(member.id).into_bytes(), member.to_json().into()));
    let key = [(b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0".to_vec(), b"\x0a\x01a\x10\x02\x18\x02\x20\x01".to_vec())];
    BTreeMap::from([
        (buckets::META.to_vec(), meta.map(|(key, value)| (key.to_vec(), value)).into()),
        (buckets::MEMBERS.to_vec(), members.collect()),
        (buckets::MEMBERS_REMOVED.to_vec(), EntryMap::new()),
        (buckets::KEY.to_vec(), key.into()),
    ])
}

#[test]
fn accepts_a_restored_directory() {
    assert_eq!(RestoredDirectory::new().codes(), [""; 0]);
}

#[test]
fn accepts_a_wal_in_a_separate_directory_only_without_a_second_wal() {
    let restored = RestoredDirectory::new();
    let wal_dir = restored.dir.path().join("wal");
    fs::rename(restored.wal_dir(), &wal_dir).unwrap();
    assert_eq!(restored.codes_with_wal_dir(&wal_dir), [""; 0]);
    // etcd would use a WAL in the default place when it starts without --wal-dir.
    fs::create_dir(restored.wal_dir()).unwrap();
    assert_eq!(restored.codes_with_wal_dir(&wal_dir), ["data-dir-entry"]);
}

#[test]
fn reports_missing_and_unexpected_files() {
    for missing in 0..3 {
        let restored = RestoredDirectory::new();
        fs::remove_file(&restored.files()[missing]).unwrap();
        assert_eq!(restored.codes(), ["file-missing"]);
    }
    let restored = RestoredDirectory::new();
    for name in ["proxy", "member/other", "member/snap/0000000000000002.snap.db", "member/wal/0.tmp"] {
        fs::write(restored.data_dir().join(name), b"").unwrap();
    }
    assert_eq!(restored.codes(), ["data-dir-entry"; 4]);
}

#[test]
#[ignore = "slow"]
fn finds_every_changed_byte_in_the_wal_and_the_snap_file() {
    let restored = RestoredDirectory::new();
    let [_, snap, segment] = restored.files();
    for (path, offsets) in [(&snap, vec![0, 4000, 7569, 7570]), (&segment, vec![0, 130, 535, 536, 70_000, 63_999_999])]
    {
        for offset in offsets {
            let original = fs::read(path).unwrap();
            File::options().write(true).open(path).unwrap().write_all_at(b"!", offset).unwrap();
            assert_eq!(restored.codes(), ["restored-file"], "{offset}");
            fs::write(path, original).unwrap();
        }
    }
    assert_eq!(restored.codes(), [""; 0]);
}

#[test]
fn finds_files_of_another_member_or_cluster() {
    let mut restored = RestoredDirectory::new();
    restored.membership.local_id = restored.membership.members[0].id;
    assert_eq!(restored.codes(), ["restored-file"]);
    let cluster = "m1=http://127.0.0.1:42901,m2=http://127.0.0.1:42902,m3=http://127.0.0.1:42999";
    restored.membership = derive_membership(&create_test_config("m1", cluster, "http://127.0.0.1:42901")).unwrap();
    assert_eq!(restored.codes(), ["restored-file", "restored-file", "restored-membership"]);
}

#[test]
fn finds_a_damaged_database() {
    let restored = RestoredDirectory::new();
    let database = &restored.files()[0];
    let original = fs::read(database).unwrap();
    for bytes in [Vec::new(), vec![0; 8192], original[..8192].to_vec()] {
        fs::write(database, bytes).unwrap();
        assert!(!restored.codes().is_empty());
    }
}

#[test]
fn finds_buckets_that_contradict_the_membership() {
    fn set_entry(buckets: &mut BucketMap, bucket: &[u8], key: &[u8], value: &[u8]) {
        buckets.entry(bucket.to_vec()).or_default().insert(key.to_vec(), value.to_vec());
    }
    let damage: [BucketDamage; 10] = [
        |all| set_entry(all, b"meta", b"consistent_index", &4_u64.to_be_bytes()),
        |all| drop(all.get_mut(&b"meta"[..]).unwrap().remove(&b"consistent_index"[..])),
        |all| set_entry(all, b"meta", b"term", &2_u64.to_be_bytes()),
        |all| set_entry(all, b"meta", b"storageVersion", b"3.6.0"),
        |all| set_entry(all, b"meta", b"confState", conf_state_json(&[7]).as_bytes()),
        |all| drop(all.get_mut(&b"members"[..]).unwrap().pop_last()),
        |all| set_entry(all, b"members", b"1f", b"{}"),
        |all| drop(all.remove(buckets::MEMBERS)),
        |all| set_entry(all, b"members_removed", b"1f", b"removed"),
        |all| set_entry(all, b"cluster", b"clusterVersion", b"3.6.0"),
    ];
    for (number, damage) in damage.into_iter().enumerate() {
        let restored = RestoredDirectory::new();
        let mut buckets = good_buckets(&restored.membership);
        damage(&mut buckets);
        restored.write_database(&buckets);
        assert_eq!(restored.codes(), ["restored-membership"], "{number}");
    }
}

//! Reads and writes the `.snap` file: a raft snapshot of etcd's v2 store, which contains the members of the cluster.
//!
//! etcd 3.4 and 3.5 read the members from the `.snap` file when they start. etcd 3.6 only checks the file, and etcd 3.7
//! doesn't read it.
//!
//! Damaged files are safe to read: the functions never panic, and accept at most 128 nested levels of JSON. The memory
//! use is at most a constant multiple of the file size.
//!
//! Source: etcd `server/etcdserver/api/snap/snapshotter.go`, and `store.go: Save`, `node.go`, `event_queue.go` and
//! `stats.go` in `server/etcdserver/api/v2store`.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use bbolt::Defect;
use chrono::DateTime;
use prost::Message;
use serde::Deserialize;

use super::membership::InitialMembership;
use super::messages::{ConfState, RaftSnapshot, SnapFile, SnapshotMetadata, decode_with_ids};
use super::names::parse_name;
use super::v2::V2Keys;
use super::wal::RESTORED_TERM;
use crate::base::budget::Budget;
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::snapshot::schema::{StoredMember, parse_member_id, to_go_json};
use crate::storage::disk::sync_dir;

/// Maximum size of a `.snap` file in bytes. For comparison, the file of a cluster with a hundred members has about 100
/// KiB.
pub const MAX_SNAP_LEN: u64 = 64 << 20;

/// Maximum number of events in the event history of etcd's v2 store. The JSON must contain this number of array
/// elements, or etcd crashes at the next event.
const EVENT_CAPACITY: usize = 1_000;

/// The decoded contents of a `.snap` file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapFileContents {
    /// Raft index, term, voters and learners of the snapshot.
    pub metadata: SnapshotMetadata,
    /// Members in the v2 store, sorted by id. Only a member that has started has a name.
    pub members: Vec<StoredMember>,
    /// Ids of removed members, in ascending order.
    pub removed: Vec<u64>,
    /// The keys of the v2 API.
    pub keys: V2Keys,
    /// Data in the v2 store that prevents the start of etcd 3.6.
    pub defects: Vec<Defect>,
}

/// Returns the name of the `.snap` file for a raft term and index.
pub fn snap_file_name(raft_term: u64, raft_index: u64) -> String {
    format!("{raft_term:016x}-{raft_index:016x}.snap")
}

/// Returns the file name and the content of the `.snap` file that a restore writes. Both are identical to those of etcd
/// 3.4 and 3.5.
pub fn encode_snap(membership: &InitialMembership) -> (String, Vec<u8>) {
    let index = membership.last_index();
    let conf_state = ConfState::from_voters(membership.member_ids());
    let metadata = SnapshotMetadata { conf_state, index, term: RESTORED_TERM };
    encode_file(metadata, &V2Cluster { members: &membership.members, ..V2Cluster::default() })
}

/// What the v2 store has about a cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct V2Cluster<'a> {
    /// The members, sorted by id, because etcd 3.4 and 3.5 write them in this order.
    pub members: &'a [StoredMember],
    /// The ids of the removed members.
    pub removed: &'a [u64],
    /// The version of the cluster. A new cluster has none.
    pub version: Option<&'a str>,
}

fn encode_file(metadata: SnapshotMetadata, cluster: &V2Cluster<'_>) -> (String, Vec<u8>) {
    let name = snap_file_name(metadata.term, metadata.index);
    let snapshot = RaftSnapshot { data: encode_v2_store(cluster).into_bytes(), metadata }.encode_to_vec();
    (name, SnapFile { crc: crc32c::crc32c(&snapshot).into(), snapshot }.encode_to_vec())
}

/// Writes the `.snap` file of a restored member into the existing directory `dir`, and syncs the file and the
/// directory.
///
/// # Errors
/// [`Error::Io`] if the file exists or can't be written.
pub fn write_snap(dir: &Path, membership: &InitialMembership) -> Result<()> {
    write_file(dir, encode_snap(membership))
}

/// Writes the `.snap` file of a member that joins a running cluster, like [`write_snap`].
pub fn write_join_snap(dir: &Path, metadata: SnapshotMetadata, cluster: &V2Cluster<'_>) -> Result<()> {
    write_file(dir, encode_file(metadata, cluster))
}

fn write_file(dir: &Path, (name, bytes): (String, Vec<u8>)) -> Result<()> {
    let path = dir.join(name);
    let write = || -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(&bytes)?;
        file.sync_all()
    };
    write().map_err(Error::io("writing", &path))?;
    sync_dir(dir)
}

/// Returns the v2 store as JSON. For a new cluster, it has the same bytes as that of etcd 3.4 and 3.5.
fn encode_v2_store(&V2Cluster { members, removed, version }: &V2Cluster<'_>) -> String {
    let mut events = Vec::new();
    // `nodes` is a sorted map, because Go's JSON encoder sorts the keys of a map.
    let mut nodes = BTreeMap::new();
    for (index, member) in (1..).zip(members) {
        let id = hex_id(member.id);
        let path = format!("/0/members/{id}");
        let learner = if member.is_learner { ",\"isLearner\":true" } else { "" };
        let value = to_go_json(&format!("{{\"peerURLs\":{}{learner}}}", to_go_json(&member.peer_urls)));
        let mut children = vec![encode_v2_child(&path, "raftAttributes", index, &value, "null")];
        // A member publishes these when it starts.
        if !member.client_urls.is_empty() {
            let (name, urls) = (to_go_json(&member.name), to_go_json(&member.client_urls));
            let value = to_go_json(&format!("{{\"name\":{name},\"clientURLs\":{urls}}}"));
            children.push(encode_v2_child(&path, "attributes", index, &value, "null"));
        }
        let children = format!("{{{}}}", children.join(","));
        nodes.insert(format!("\"{id}\":"), encode_v2_node(&path, index, "\"\"", &children));
        events.push(format!(
            r#"{{"action":"create","node":{{"key":"{path}/raftAttributes","value":{value},"modifiedIndex":{index},"createdIndex":{index}}}}}"#
        ));
    }
    let nodes: Vec<String> = nodes.into_iter().map(|(name, node)| name + &node).collect();
    let directory =
        |name, nodes: &[String]| encode_v2_child("/0", name, 1, "\"\"", &format!("{{{}}}", nodes.join(",")));
    let mut children = vec![directory("members", &nodes)];
    if !removed.is_empty() {
        let encode = |id: &u64| encode_v2_child("/0/removed_members", &hex_id(*id), 1, "\"\"", "null");
        children.push(directory("removed_members", &removed.iter().map(encode).collect::<Vec<_>>()));
    }
    children.extend(version.map(|version| encode_v2_child("/0", "version", 1, &to_go_json(&version), "null")));
    let cluster_node = encode_v2_node("/0", 0, "\"\"", &format!("{{{}}}", children.join(",")));
    let user_node = encode_v2_node("/1", 0, "\"\"", "{}");
    let root = encode_v2_node("/", 0, "\"\"", &format!("{{\"0\":{cluster_node},\"1\":{user_node}}}"));
    let count = members.len();
    let size = count.min(EVENT_CAPACITY);
    let next = size % EVENT_CAPACITY;
    events.resize(EVENT_CAPACITY, "null".to_owned());
    let events = events.join(",");
    format!(
        "{{\"Root\":{root},\
         \"WatcherHub\":{{\"EventHistory\":{{\"Queue\":{{\"Events\":[{events}],\
         \"Size\":{size},\"Front\":0,\"Back\":{next},\"Capacity\":{EVENT_CAPACITY}}},\
         \"StartIndex\":1,\"LastIndex\":{size}}}}},\"CurrentIndex\":{count},\
         \"Stats\":{{\"getsSuccess\":0,\"getsFail\":0,\"setsSuccess\":0,\"setsFail\":0,\
         \"deleteSuccess\":0,\"deleteFail\":0,\"updateSuccess\":0,\"updateFail\":0,\
         \"createSuccess\":{count},\"createFail\":0,\"compareAndSwapSuccess\":0,\"compareAndSwapFail\":0,\
         \"compareAndDeleteSuccess\":0,\"compareAndDeleteFail\":0,\"expireCount\":0,\"watchers\":0}},\
         \"CurrentVersion\":2}}"
    )
}

/// Returns the name and the node of a child of `parent`, as a field of a JSON object.
fn encode_v2_child(parent: &str, name: &str, index: u64, value_json: &str, children_json: &str) -> String {
    format!("\"{name}\":{}", encode_v2_node(&format!("{parent}/{name}"), index, value_json, children_json))
}

/// Returns a node of the v2 store as JSON. `value_json` and `children_json` are the JSON of two fields of the node.
fn encode_v2_node(path: &str, index: u64, value_json: &str, children_json: &str) -> String {
    format!(
        "{{\"Path\":\"{path}\",\"CreatedIndex\":{index},\"ModifiedIndex\":{index},\
         \"ExpireTime\":\"0001-01-01T00:00:00Z\",\"Value\":{value_json},\"Children\":{children_json}}}"
    )
}

/// Decodes and checks a `.snap` file.
///
/// # Errors
/// The defect that makes the file unusable. etcd would rename such a file to `.broken`.
pub fn parse_snap(bytes: &[u8]) -> std::result::Result<SnapFileContents, Defect> {
    let malformed = |error: String| Defect::new("snap-record", error);
    let file = SnapFile::decode(bytes).map_err(|error| malformed(error.to_string()))?;
    if file.crc == 0 || file.snapshot.is_empty() {
        return Err(Defect::new("snap-empty", "empty snapshot"));
    }
    let computed = u64::from(crc32c::crc32c(&file.snapshot));
    if file.crc != computed {
        let message = format!("crc mismatch: recorded {:08x}, computed {computed:08x}", file.crc);
        return Err(Defect::new("snap-crc-mismatch", message));
    }
    let snapshot: RaftSnapshot = decode_with_ids(&file.snapshot, 2).map_err(malformed)?;
    parse_v2_store(&snapshot.data, snapshot.metadata).map_err(|error| malformed(format!("v2 store: {error}")))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct V2Store {
    root: V2Node,
}

/// A node in the v2 store: a directory with child nodes, or a key with a value.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct V2Node {
    value: String,
    expire_time: Option<String>,
    children: Option<BTreeMap<String, V2Node>>,
}

impl V2Node {
    /// Takes the subdirectory `subdir_name` out of this directory of the v2 store in memory, and returns the nodes in
    /// the subdirectory by name. The result is empty if the subdirectory does not exist.
    fn take_subdir(&mut self, subdir_name: &str) -> BTreeMap<String, Self> {
        let subdir = self.children.as_mut().and_then(|children| children.remove(subdir_name));
        subdir.and_then(|subdir| subdir.children).unwrap_or_default()
    }

    /// Adds this node, which is at `path`, and all nodes below it to `keys`.
    fn collect(self, path: &str, keys: &mut V2Keys) {
        let expiration =
            self.expire_time.and_then(|time| DateTime::parse_from_rfc3339(&time).ok()?.timestamp_nanos_opt());
        let value = self.children.is_none().then(|| self.value.into_bytes());
        keys.insert(path.into(), value, expiration.unwrap_or_default());
        for (name, child) in self.children.into_iter().flatten() {
            if !keys.is_full() {
                child.collect(&format!("{path}/{name}"), keys);
            }
        }
    }

    fn has_values(&self) -> bool {
        !self.value.is_empty() || self.children.iter().flatten().any(|(_, child)| child.has_values())
    }
}

/// Reads the members from the JSON of a v2 store. `metadata` is the metadata of the `.snap` file.
fn parse_v2_store(store_json: &[u8], metadata: SnapshotMetadata) -> std::result::Result<SnapFileContents, String> {
    let V2Store { mut root } = Budget::for_file().parse_json(store_json).map_err(|error| error.to_string())?;
    let mut contents = SnapFileContents { metadata, ..SnapFileContents::default() };
    let mut cluster = V2Node { children: Some(root.take_subdir("0")), ..V2Node::default() };
    for (id, mut node) in cluster.take_subdir("members") {
        let attributes = node.children.as_mut().and_then(|children| children.remove("raftAttributes"));
        let attributes = attributes.ok_or("a member has no raftAttributes")?.value;
        let member: StoredMember =
            Budget::default().parse_json(attributes.as_bytes()).map_err(|error| format!("raftAttributes: {error}"))?;
        let published = node.children.and_then(|mut children| children.remove("attributes"));
        let name = published.and_then(|node| parse_name(node.value.as_bytes())).unwrap_or_default();
        contents.members.push(StoredMember { id: parse_member_id(id.as_bytes())?, name, ..member });
    }
    for id in cluster.take_subdir("removed_members").into_keys() {
        contents.removed.push(parse_member_id(id.as_bytes())?);
    }
    contents.members.sort_unstable_by_key(|member| member.id);
    contents.removed.sort_unstable();
    if root.has_values() {
        let message = "v2 store: contains keys of users, and etcd 3.6 refuses to start with them";
        contents.defects.push(Defect::new("snap-v2-content", message));
    }
    for (name, node) in root.take_subdir("1") {
        node.collect(&format!("/1/{name}"), &mut contents.keys);
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use proptest::prelude::*;
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::base::hex::hex;
    use crate::snapshot::raft::fixture::{create_single_member_config, create_three_member_cluster};
    use crate::snapshot::raft::membership::derive_membership;

    /// Encodes a `.snap` file with this v2 store and a correct checksum.
    fn encode_snap_file(store: &[u8], metadata: SnapshotMetadata) -> Vec<u8> {
        let snapshot = RaftSnapshot { data: store.to_vec(), metadata }.encode_to_vec();
        SnapFile { crc: crc32c::crc32c(&snapshot).into(), snapshot }.encode_to_vec()
    }

    #[test]
    fn encodes_the_same_file_as_etcd() {
        let (name, bytes) = encode_snap(&create_three_member_cluster());
        assert_eq!(name, "0000000000000001-0000000000000003.snap");
        assert_eq!(bytes.len(), 7570);
        assert!(hex(&bytes).starts_with("08cddac5c40e12893b0add3a"));
        let metadata = "0a2108daeec1b485878bc42008b9bdf8a2f4febafa2b088489fcef9eefc5e0d801280010031801";
        assert!(hex(&bytes).ends_with(metadata));
        let sha256: [u8; 32] = Sha256::digest(&bytes).into();
        assert_eq!(hex(&sha256), "01e31fa2f592cc495637dd8333f134214f650e9edd63bd8b019549cb3e36b1e9");
    }

    #[test]
    fn encodes_the_same_v2_store_as_etcd() {
        let single = derive_membership(&create_single_member_config()).unwrap();
        let expected = r#"{"Root":{"Path":"/","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{
 "0":{"Path":"/0","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{
  "members":{"Path":"/0/members","CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{
   "22e81eaacabed8c3":{"Path":"/0/members/22e81eaacabed8c3","CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{
    "raftAttributes":{"Path":"/0/members/22e81eaacabed8c3/raftAttributes","CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z",
     "Value":"{\"peerURLs\":[\"http://127.0.0.1:42700\"]}","Children":null}}}}}}},
 "1":{"Path":"/1","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{}}}},
"WatcherHub":{"EventHistory":{"Queue":{"Events":[{"action":"create","node":{"key":"/0/members/22e81eaacabed8c3/raftAttributes",
 "value":"{\"peerURLs\":[\"http://127.0.0.1:42700\"]}","modifiedIndex":1,"createdIndex":1}},NULLS],
 "Size":1,"Front":0,"Back":1,"Capacity":1000},"StartIndex":1,"LastIndex":1}},
"CurrentIndex":1,
"Stats":{"getsSuccess":0,"getsFail":0,"setsSuccess":0,"setsFail":0,"deleteSuccess":0,"deleteFail":0,"updateSuccess":0,"updateFail":0,
 "createSuccess":1,"createFail":0,"compareAndSwapSuccess":0,"compareAndSwapFail":0,"compareAndDeleteSuccess":0,"compareAndDeleteFail":0,
 "expireCount":0,"watchers":0},
"CurrentVersion":2}"#;
        let expected: String = expected.lines().map(str::trim_start).collect();
        let nulls = vec!["null"; 999].join(",");
        assert_eq!(encode_new_store(&single.members), expected.replace("NULLS", &nulls));
    }

    fn encode_new_store(members: &[StoredMember]) -> String {
        encode_v2_store(&V2Cluster { members, ..V2Cluster::default() })
    }

    #[test]
    fn reads_back_a_written_file() {
        let membership = create_three_member_cluster();
        let dir = tempfile::tempdir().unwrap();
        write_snap(dir.path(), &membership).unwrap();
        let path = dir.path().join("0000000000000001-0000000000000003.snap");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let snap = parse_snap(&std::fs::read(&path).unwrap()).unwrap();
        assert_eq!((snap.metadata.term, snap.metadata.index), (1, 3));
        assert_eq!(snap.metadata.conf_state, ConfState::from_voters(membership.member_ids()));
        let expected = membership.members.iter().map(|member| StoredMember { name: String::new(), ..member.clone() });
        assert_eq!(snap.members, expected.collect::<Vec<_>>());
        assert_eq!((snap.removed, snap.defects), (Vec::new(), Vec::new()));
        assert!(write_snap(dir.path(), &membership).is_err());
    }

    #[test]
    fn event_history_always_has_the_same_capacity() {
        let members = (1..=1001).map(|id| StoredMember { id, ..StoredMember::default() }).collect::<Vec<_>>();
        let json = encode_new_store(&members);
        let store: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(store["WatcherHub"]["EventHistory"]["Queue"]["Events"].as_array().unwrap().len(), 1000);
        assert_eq!(parse_v2_store(json.as_bytes(), SnapshotMetadata::default()).unwrap().members, members);
    }

    #[test]
    fn reads_learners_and_removed_members_of_a_running_server() {
        let json = r#"{"Root":{"Path":"/","Children":{"0":{"Path":"/0","Children":{
            "version":{"Path":"/0/version","Value":"3.5.0","Children":null},
            "removed_members":{"Path":"/0/removed_members","Children":{
                "2a":{"Path":"/0/removed_members/2a","Value":"removed","Children":null}}},
            "members":{"Path":"/0/members","Children":{"1f":{"Path":"/0/members/1f","Children":{
                "attributes":{"Path":"/0/members/1f/attributes","Value":"{\"name\":\"m\"}","Children":null},
                "raftAttributes":{"Path":"/0/members/1f/raftAttributes",
                    "Value":"{\"peerURLs\":[\"u\"],\"isLearner\":true}","Children":null}}}}}}}}},
            "CurrentIndex":1,"CurrentVersion":2}"#;
        let snap = parse_snap(&encode_snap_file(json.as_bytes(), SnapshotMetadata::default())).unwrap();
        let peer_urls = vec!["u".to_owned()];
        let expected = StoredMember { id: 0x1f, name: "m".into(), peer_urls, is_learner: true, client_urls: vec![] };
        assert_eq!(snap.members, [expected]);
        assert_eq!((snap.removed, snap.defects), (vec![0x2a], Vec::new()));
    }

    #[test]
    fn rejects_files_that_etcd_renames_to_broken() {
        let valid = encode_snap(&create_three_member_cluster()).1;
        let code = |bytes: &[u8]| parse_snap(bytes).unwrap_err().code;
        assert_eq!(code(&[]), "snap-empty");
        assert_eq!(code(b"\x08\x00\x12\x01x"), "snap-empty");
        assert_eq!(code(&valid[..7000]), "snap-record");
        assert_eq!(code(&SnapFile { crc: 5, snapshot: b"\x0a\x01x".to_vec() }.encode_to_vec()), "snap-crc-mismatch");
        assert_eq!(code(&encode_snap_file(b"x", SnapshotMetadata::default())), "snap-record");
        let json = format!("{{\"Root\":{}", "{\"Children\":{\"a\":".repeat(100_000));
        assert!(parse_v2_store(json.as_bytes(), SnapshotMetadata::default()).unwrap_err().contains("recursion limit"));
    }

    #[test]
    fn rejects_every_flipped_bit() {
        let valid = encode_snap(&create_three_member_cluster()).1;
        for bit in 0..valid.len() * 8 {
            let mut bytes = valid.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(parse_snap(&bytes).is_err(), "bit {bit} passed");
        }
    }

    #[test]
    fn rejects_malformed_members_and_finds_user_data() {
        let json = encode_new_store(&create_three_member_cluster().members);
        for (from, to) in [
            ("\"20882c385690775a\":{\"Path\"", "\"x0882c385690775a\":{\"Path\""),
            ("\"raftAttributes\":{\"Path\"", "\"attributes\":{\"Path\""),
            ("\"Value\":\"{\\\"peer", "\"Value\":\"\\\"peer"),
        ] {
            assert!(json.contains(from), "{from}");
            assert!(
                parse_v2_store(json.replacen(from, to, 1).as_bytes(), SnapshotMetadata::default()).is_err(),
                "{to}"
            );
        }
        let user_data = json.replacen("\"Value\":\"\",\"Children\":{}", "\"Value\":\"x\",\"Children\":{}", 1);
        assert_eq!(
            parse_v2_store(user_data.as_bytes(), SnapshotMetadata::default()).unwrap().defects[0].code,
            "snap-v2-content"
        );
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = parse_snap(&bytes);
            let _ = parse_snap(&encode_snap_file(&bytes, SnapshotMetadata::default()));
        }
    }
}

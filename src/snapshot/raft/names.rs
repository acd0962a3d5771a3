//! Finds the names of members in the raft files. `member add` stores none: a member publishes its name at each start.
//!
//! Source: `publish` and `publishV3` in etcd's `server/etcdserver/server.go`.

use prost::Message;

use super::messages::RaftEntry;
use super::v2;
use crate::base::budget::Budget;
use crate::snapshot::schema::proto::{decode, messages};
use crate::snapshot::schema::{StoredMember, parse_member_id};

/// The field of `InternalRaftRequest` that has a [`Publication`].
const PUBLICATION: u32 = 1301;

/// `membershippb.ClusterMemberAttrSetRequest`, which etcd 3.6 and later send.
#[derive(Message)]
struct Publication {
    #[prost(uint64, tag = "1")]
    member_id: u64,
    #[prost(message, required, tag = "2")]
    attributes: Attributes,
}

#[derive(Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
}

/// Returns the id and the name of the member that publishes them in this entry.
pub(crate) fn find_published(entry: &RaftEntry) -> Option<(u64, String)> {
    if let Some(field) = messages(&entry.data, PUBLICATION).next() {
        let Publication { member_id, attributes } = decode(field).ok()?;
        return Some((member_id, attributes.name));
    }
    let request = v2::Request::parse(entry)?;
    let id = request.path.strip_prefix(b"/0/members/")?.strip_suffix(b"/attributes")?;
    Some((parse_member_id(id).ok()?, parse_name(&request.value)?))
}

/// Returns the name in the `attributes` of a member in the v2 store.
pub(super) fn parse_name(attributes_json: &[u8]) -> Option<String> {
    Budget::default().parse_json::<StoredMember>(attributes_json).ok().map(|member| member.name)
}

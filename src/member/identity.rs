//! Decides whether two sets of data are of the same cluster.
//!
//! Each restore gives the cluster and its members new ids, and can give them new names and addresses. So it leaves a note
//! with the identity of its source in the new member. etcd ignores that file.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{MemberInspection, RecordedMember};
use crate::base::error::{Error, Result};
use crate::base::facts::Member;
use crate::base::hex::hex_id;
use crate::storage::disk::open_trusted;

/// A longer file is no note.
const MAX_NOTE_LEN: u64 = 1 << 20;

/// The name and the addresses of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Empty if the member has never started.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
}

impl From<&Member> for Peer {
    fn from(member: &Member) -> Self {
        Self { name: member.name.clone(), peer_urls: member.peer_urls.clone() }
    }
}

impl From<&RecordedMember> for Peer {
    fn from(member: &RecordedMember) -> Self {
        Self { name: member.name.clone(), peer_urls: member.peer_urls.clone() }
    }
}

/// The ids and the members of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The ids of the cluster and of its members, in hex.
    pub ids: Vec<String>,
    /// The members.
    pub members: Vec<Peer>,
}

impl Identity {
    /// The path of the note in a data directory.
    pub const NOTE: &str = "member/restored-from.json";

    /// Returns the identity of a snapshot. Only a manifest has the id of the cluster.
    pub fn new(cluster_id: Option<&str>, members: &[Member]) -> Self {
        let ids = cluster_id.map(str::to_owned).into_iter().chain(members.iter().map(|member| hex_id(member.id)));
        Self { ids: ids.collect(), members: members.iter().map(Peer::from).collect() }
    }

    /// Returns the identity of a member's files.
    pub fn of_member(member: &MemberInspection) -> Self {
        let members = if member.log_members.is_empty() { &member.members } else { &member.log_members };
        let ids = member.cluster_id.iter().chain(members.iter().map(|one| &one.id));
        Self { ids: ids.cloned().collect(), members: members.iter().map(Peer::from).collect() }
    }

    /// Returns whether the two have a cluster or a member in common.
    pub fn shares_id(&self, other: &Self) -> bool {
        self.ids.iter().any(|id| other.ids.contains(id))
    }

    /// Returns whether the two have a member with the same name and address, as after a restore in place.
    pub fn shares_place(&self, other: &Self) -> bool {
        let is_same = |a: &Peer, b: &Peer| a.name == b.name && a.peer_urls.iter().any(|url| b.peer_urls.contains(url));
        self.members.iter().any(|a| other.members.iter().any(|b| is_same(a, b)))
    }

    /// Returns the identity of the data from which a member was restored. It is empty without a readable note.
    pub fn read_note(data_dir: &Path) -> Self {
        let read = || serde_json::from_reader(open_trusted(&data_dir.join(Self::NOTE)).ok()?.take(MAX_NOTE_LEN)).ok();
        read().unwrap_or_default()
    }

    /// Writes the note into a new data directory.
    pub fn write_note(&self, data_dir: &Path) -> Result<()> {
        let path = data_dir.join(Self::NOTE);
        let write = || {
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.sync_all()
        };
        write().map_err(Error::io("writing", &path))
    }
}

//! Follows the keys of the v2 API, to find out whether any are left. They are only in the raft files, so every restore
//! drops them.
//!
//! The indexes of the v2 store are not followed. A deletion with the condition `prevIndex` counts as rejected, because a
//! needless warning does less harm than a missing one.
//!
//! Source: etcd 3.5 `server/etcdserver/apply_v2.go`, and `Request` in `api/etcdserverpb/etcdserver.proto`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::messages::RaftEntry;
use crate::snapshot::schema::proto::{decode, messages};

/// Maximum number of bytes for the requests of a WAL, and for the paths of a `.snap` file.
const MAX_MEMORY: usize = 64 << 20;

/// `etcdserverpb.Request`. Times are Unix nanoseconds.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) value: Vec<u8>,
    #[prost(bool, tag = "5")]
    is_dir: bool,
    #[prost(bytes = "vec", tag = "6")]
    prev_value: Vec<u8>,
    #[prost(uint64, tag = "7")]
    prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expiration: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
    #[prost(int64, tag = "15")]
    time: i64,
    #[prost(bool, tag = "17")]
    is_refresh: bool,
}

impl Request {
    /// Returns the v2 request in a raft entry.
    pub(super) fn parse(entry: &RaftEntry) -> Option<Self> {
        // Field 2 is the method of a bare request, or the request inside of an `InternalRaftRequest`.
        let field = messages(&entry.data, 2).next().filter(|_| entry.entry_type == RaftEntry::NORMAL)?;
        let is_bare = field.iter().all(u8::is_ascii_uppercase);
        decode(if is_bare { &entry.data } else { field }).ok()
    }

    fn can_change_user_keys(&self) -> bool {
        let is_of_user = self.path.starts_with(b"/1/") || (self.method == "POST" && self.path == b"/1");
        self.method == "SYNC" || (is_of_user && self.method != "QGET")
    }
}

/// The v2 requests of a WAL, by raft index.
#[derive(Default)]
pub(crate) struct V2Log {
    requests: Vec<(u64, Request)>,
    size: usize,
    /// The requests up to this index were dropped to limit the memory.
    dropped_index: u64,
}

impl V2Log {
    /// Adds the next entry of the WAL, and forgets the entries that it replaces.
    pub(crate) fn add(&mut self, entry: &RaftEntry) {
        self.requests.truncate(self.requests.partition_point(|(index, _)| *index < entry.index));
        let Some(request) = Request::parse(entry).filter(Request::can_change_user_keys) else { return };
        self.requests.push((entry.index, request));
        self.size += size_of::<Request>() + entry.data.len();
        if self.size > MAX_MEMORY {
            *self = Self { dropped_index: entry.index, ..Self::default() };
        }
    }

    /// Returns whether a key is left after the requests that follow the `.snap` file with `keys` and `snap_index`.
    pub(crate) fn leaves_keys(self, mut keys: V2Keys, snap_index: u64) -> bool {
        if self.dropped_index > snap_index || keys.is_full() {
            return true;
        }
        for (_, request) in self.requests.into_iter().filter(|(index, _)| *index > snap_index) {
            keys.apply(request);
        }
        keys.nodes.values().any(|node| node.value.is_some())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Node {
    /// `None` for a directory.
    value: Option<Vec<u8>>,
    /// Unix nanoseconds, or 0 without a TTL.
    expiration: i64,
}

/// The keys and directories of users in a v2 store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct V2Keys {
    nodes: BTreeMap<Vec<u8>, Node>,
    /// Expirations with their paths. A pair is outdated if the node has got another TTL since.
    expirations: BTreeSet<(i64, Vec<u8>)>,
    path_bytes: usize,
    /// Number of keys that were created with POST, which names a key after the index of the store.
    posted: u64,
}

impl V2Keys {
    /// Sets a key, or a directory if `value` is `None`.
    pub(super) fn insert(&mut self, path: Vec<u8>, value: Option<Vec<u8>>, expiration: i64) {
        self.path_bytes += path.len();
        if expiration > 0 {
            self.expirations.insert((expiration, path.clone()));
        }
        self.nodes.insert(path, Node { value, expiration });
    }

    /// Returns whether the paths have used up their memory.
    pub(super) fn is_full(&self) -> bool {
        self.path_bytes > MAX_MEMORY
    }

    fn apply(&mut self, request: Request) {
        let Request { mut path, expiration, .. } = request;
        let old = self.nodes.get(&path);
        let old_value = old.and_then(|node| node.value.as_ref());
        let has_children = self.below(&path).next().is_some();
        let exists = old.is_some() || has_children;
        let is_accepted = (request.prev_value.is_empty() || old_value == Some(&request.prev_value))
            && (request.prev_index == 0 || exists);
        let value = (!request.is_dir).then_some(request.value);
        match request.method.as_str() {
            "SYNC" => self.expire(request.time),
            "POST" => {
                self.posted += 1;
                path.extend(format!("//{}", self.posted).bytes());
                self.insert(path, value, expiration);
            }
            "PUT" if is_accepted && request.prev_exist.is_none_or(|expected| expected == exists) => {
                let is_on_dir = exists && old_value.is_none();
                // Only an update can change a directory, and only its TTL.
                if !is_on_dir || request.prev_exist.is_some() {
                    let value = if request.is_refresh || is_on_dir { old_value.cloned() } else { value };
                    self.insert(path, value, expiration);
                }
            }
            "DELETE" if is_accepted && request.prev_index == 0 && (request.is_recursive || !has_children) => {
                self.remove(&path);
            }
            _ => {}
        }
    }

    fn expire(&mut self, time: i64) {
        while self.expirations.first().is_some_and(|(expiration, _)| *expiration <= time)
            && let Some((expiration, path)) = self.expirations.pop_first()
        {
            if self.nodes.get(&path).is_some_and(|node| node.expiration == expiration) {
                self.remove(&path);
            }
        }
    }

    fn below(&self, dir: &[u8]) -> impl Iterator<Item = &Vec<u8>> {
        // `0` is the byte after `/`.
        self.nodes.range([dir, b"/"].concat()..[dir, b"0"].concat()).map(|(path, _)| path)
    }

    fn remove(&mut self, path: &[u8]) {
        let children: Vec<_> = self.below(path).cloned().collect();
        for child in &children {
            self.nodes.remove(child);
        }
        self.nodes.remove(path);
    }
}

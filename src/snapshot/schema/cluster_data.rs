//! Members, leases, alarms, users and roles in an etcd database.

use prost::Message;
use serde::{Deserialize, Serialize};

use super::Malformed;
use crate::base::budget::Budget;
use crate::base::facts::Member;

/// Maximum time to live of a lease in etcd, in seconds (`MaxLeaseTTL` in `lessor.go`).
///
/// A lease with a longer time to live would expire immediately, because the time overflows etcd's 64-bit number of
/// nanoseconds.
const MAX_TTL: i64 = 9_000_000_000;

/// An etcd member with the JSON fields that etcd stores in bucket `members` and in the raft log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredMember {
    /// Id of the etcd member.
    pub id: u64,
    /// Peer URLs of the etcd member, which the other members use.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// True if the etcd member is a learner (a member without a vote).
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    pub is_learner: bool,
    /// Name of the etcd member. Empty if the member has never started.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Client URLs of the etcd member. Empty if the member has never started.
    #[serde(rename = "clientURLs", skip_serializing_if = "Vec::is_empty")]
    pub client_urls: Vec<String>,
}

impl StoredMember {
    /// Parses a member in bucket `members`. The key must be the member id.
    ///
    /// The bucket's flag for learners is ignored, because only [`Votes`](super::Votes) is reliable.
    pub fn parse(member_id_key: &[u8], member_json: &[u8]) -> Result<Self, Malformed> {
        let id = parse_member_id(member_id_key)?;
        let member: Self =
            Budget::default().parse_json(member_json).map_err(|error| format!("invalid member JSON: {error}"))?;
        if member.id != id {
            return Err(format!("member {:x} is stored under the key {id:x}", member.id));
        }
        Ok(Self { is_learner: false, ..member })
    }

    /// Returns the member as JSON, with the same bytes as etcd writes.
    pub fn to_json(&self) -> String {
        to_go_json(self)
    }
}

impl From<StoredMember> for Member {
    fn from(StoredMember { id, name, peer_urls, client_urls, is_learner }: StoredMember) -> Self {
        Self { id, name, peer_urls, client_urls, is_learner }
    }
}

/// Returns `value` as JSON, with the same escapes as Go's `encoding/json`.
pub fn to_go_json(value: &impl Serialize) -> String {
    let escapes =
        [("&", "\\u0026"), ("<", "\\u003c"), (">", "\\u003e"), ("\u{2028}", "\\u2028"), ("\u{2029}", "\\u2029")];
    let json = serde_json::to_string(value).unwrap_or_default();
    escapes.iter().fold(json, |json, (from, to)| json.replace(from, to))
}

/// Parses a member id in hex. Member ids are the keys of the buckets `members` and `members_removed`.
pub fn parse_member_id(member_id_hex: &[u8]) -> Result<u64, Malformed> {
    std::str::from_utf8(member_id_hex)
        .ok()
        .filter(|text| text.len() <= 16)
        .and_then(|text| u64::from_str_radix(text, 16).ok())
        .ok_or_else(|| "the key is not a member id in hex".to_owned())
}

/// A lease in an etcd database (`leasepb.Lease`). When etcd restarts, the countdown of each lease starts again.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lease {
    /// Id of the lease.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Time to live that the client requested for the lease, in seconds.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// Remaining time to live of the lease at the last checkpoint, in seconds. 0 if the lease has no checkpoint.
    #[prost(int64, tag = "3")]
    pub remaining_ttl: i64,
}

/// Time to live in seconds that a restored lease gets if its own one is unknown.
pub const UNKNOWN_LEASE_TTL: i64 = 60;

/// Returns whether a key is a place in the queue of a lock or an election. etcd's clients name it after its lease.
pub fn is_lock_key(key: &[u8], lease: i64) -> bool {
    key.ends_with(format!("/{lease:x}").as_bytes())
}

impl Lease {
    /// Parses a lease in bucket `lease`. The key must be the lease id as a big-endian number.
    pub fn parse(lease_id_key: &[u8], lease_message: &[u8]) -> Result<Self, Malformed> {
        let lease: Self = decode_message("Lease", lease_message)?;
        if lease_id_key == lease.id.to_be_bytes() {
            Ok(lease)
        } else {
            Err(format!("lease {:x} has a wrong key", lease.id))
        }
    }

    /// Returns whether the time to live of the lease is longer than etcd allows.
    pub fn is_ttl_too_long(self) -> bool {
        self.ttl.max(self.remaining_ttl) > MAX_TTL
    }
}

/// An active alarm in an etcd database (`etcdserverpb.AlarmMember`).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StoredAlarm {
    /// Id of the affected member.
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    /// Number of the alarm type in etcd: 1 is NOSPACE, 2 is CORRUPT.
    #[prost(int32, tag = "2")]
    pub alarm_type: i32,
}

impl StoredAlarm {
    /// Parses a key in bucket `alarm`. The key contains the whole alarm, and the value is empty.
    pub fn parse(key: &[u8]) -> Result<Self, Malformed> {
        decode_message("AlarmMember", key)
    }

    /// Returns the name of the alarm type, for example `NOSPACE`.
    pub fn type_name(&self) -> &'static str {
        match self.alarm_type {
            0 => "NONE",
            1 => "NOSPACE",
            2 => "CORRUPT",
            _ => "UNKNOWN",
        }
    }
}

/// An etcd user (`authpb.User`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredUser {
    /// Name of the user.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// bcrypt hash of the user's password. Empty if the user logs in only with a certificate.
    #[prost(bytes = "vec", tag = "2")]
    pub password: Vec<u8>,
    /// Names of the user's roles.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
    /// Options of the user. `None` if etcd 3.3 or older created the user.
    #[prost(message, optional, tag = "4")]
    pub options: Option<StoredUserOptions>,
}

/// Options of an etcd user (`authpb.UserAddOptions`).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StoredUserOptions {
    /// True if the user has no password and logs in only with a certificate.
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

impl StoredUser {
    /// Parses a user in bucket `authUsers`. The key must be the name of the user.
    ///
    /// A malformed user is an error, because etcd panics when it reads such a user.
    pub fn parse(key: &[u8], value: &[u8]) -> Result<Self, Malformed> {
        let user: Self = decode_message("User", value)?;
        if user.name == key { Ok(user) } else { Err("the key of a User is not its name".to_owned()) }
    }
}

/// An etcd role (`authpb.Role`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredRole {
    /// Name of the role.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// Permissions of the role. Each permission is for one key or one key range.
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<StoredPermission>,
}

/// Permission of an etcd role to read or write a key or a key range (`authpb.Permission`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredPermission {
    /// Number of the permission type in etcd: 0 is READ, 1 is WRITE, 2 is READWRITE.
    #[prost(int32, tag = "1")]
    pub permission_type: i32,
    /// Key of the permission, or the first key of the key range.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// End of the key range, not included. Empty for a single key. A single NUL byte means a range without an end.
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}

impl StoredRole {
    /// Parses a role in bucket `authRoles`. The key must be the name of the role.
    pub fn parse(key: &[u8], value: &[u8]) -> Result<Self, Malformed> {
        let role: Self = decode_message("Role", value)?;
        if role.name == key { Ok(role) } else { Err("the key of a Role is not its name".to_owned()) }
    }
}

impl StoredPermission {
    /// Returns the name of the permission type, for example `READWRITE`.
    pub fn type_name(&self) -> &'static str {
        match self.permission_type {
            0 => "READ",
            1 => "WRITE",
            2 => "READWRITE",
            _ => "UNKNOWN",
        }
    }
}

fn decode_message<T: Message + Default>(message_name: &str, bytes: &[u8]) -> Result<T, Malformed> {
    super::proto::decode(bytes).map_err(|error| format!("{message_name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_member_with_another_key_than_its_id() {
        let json = br#"{"id":3167415885184769721,"peerURLs":["http://127.0.0.1:42901"],"name":"m1"}"#;

        let member = StoredMember::parse(b"2bf4ebf7445e1eb9", json).unwrap();

        assert_eq!(("m1", false), (member.name.as_str(), member.is_learner));
        assert!(StoredMember::parse(b"2bf4ebf7445e1eb8", json).unwrap_err().contains("stored under"));
        assert!(StoredMember::parse(b"zz", json).unwrap_err().contains("hex"));
        assert!(StoredMember::parse(b"2bf4ebf7445e1eb9", b"{").unwrap_err().contains("JSON"));
        assert_eq!(member.to_json().as_bytes(), json);
    }

    #[test]
    fn encodes_members_like_etcd() {
        let member = StoredMember { id: 1, name: "a<b>".to_owned(), ..StoredMember::default() };
        assert_eq!(member.to_json(), r#"{"id":1,"peerURLs":[],"name":"a\u003cb\u003e"}"#);
        let learner = StoredMember { is_learner: true, peer_urls: vec!["u&v\u{2028}".to_owned()], ..member };
        assert_eq!(
            learner.to_json(),
            r#"{"id":1,"peerURLs":["u\u0026v\u2028"],"isLearner":true,"name":"a\u003cb\u003e"}"#
        );
    }

    #[test]
    fn rejects_a_lease_with_another_key_than_its_id() {
        let value = b"\x08\x07\x10\x3c";

        assert_eq!(Lease { id: 7, ttl: 60, remaining_ttl: 0 }, Lease::parse(&7_i64.to_be_bytes(), value).unwrap());
        assert!(Lease::parse(&8_i64.to_be_bytes(), value).unwrap_err().contains("wrong key"));
        assert!(Lease::parse(b"short", value).unwrap_err().contains("wrong key"));
    }

    #[test]
    fn finds_leases_with_a_too_long_ttl() {
        let granted = Lease { id: 7, ttl: MAX_TTL, remaining_ttl: MAX_TTL };

        assert!(!granted.is_ttl_too_long());
        assert!(Lease { ttl: MAX_TTL + 1, ..granted }.is_ttl_too_long());
        assert!(Lease { remaining_ttl: i64::MAX, ..granted }.is_ttl_too_long());
    }

    #[test]
    fn uses_only_the_low_32_bits_of_enum_numbers() {
        // The enum numbers in these messages are 2^32 + 1 and 2^33 + 2. Go ignores the high bits, too.
        let alarm = StoredAlarm::parse(b"\x08\x05\x10\x81\x80\x80\x80\x10").unwrap();
        let role = StoredRole::parse(b"r", b"\x0a\x01r\x12\x09\x08\x82\x80\x80\x80\x20\x12\x01k").unwrap();

        assert_eq!((5, "NOSPACE"), (alarm.member_id, alarm.type_name()));
        assert_eq!("READWRITE", role.permissions[0].type_name());
    }

    #[test]
    fn rejects_users_and_roles_with_another_key_than_their_name() {
        for check in
            [|value| StoredUser::parse(b"root", value).map(drop), |value| StoredRole::parse(b"root", value).map(drop)]
        {
            assert!(check(b"\x0a\x04root").is_ok());
            assert!(check(b"\x0a\x04toor").is_err());
            assert!(check(b"\x0a\x09root").is_err());
        }
    }

    #[test]
    fn rejects_roles_and_members_with_too_many_elements() {
        let role = StoredRole::parse(b"", &b"\x12\x00".repeat(1_000_001));
        let member = format!(r#"{{"id":1,"peerURLs":[{}""]}}"#, r#""","#.repeat(1_000_000));

        assert_eq!(role.unwrap_err(), "Role: it has more than 1000000 elements");
        assert!(StoredMember::parse(b"1", member.as_bytes()).unwrap_err().contains("more than 1000000 elements"));
    }

    #[test]
    fn parses_users_and_roles() {
        let message = b"\x0a\x01a\x12\x02pw\x1a\x01r\x1a\x01s\x22\x02\x08\x01";
        let user = StoredUser::parse(b"a", message).unwrap();
        assert_eq!((user.password, user.roles), (b"pw".to_vec(), vec!["r".to_owned(), "s".to_owned()]));
        assert_eq!(user.options, Some(StoredUserOptions { no_password: true }));
        assert!(StoredUser::parse(b"a", b"\x0a\x01a\x1a\x01\xff").is_err(), "etcd 3.7 rejects such a role");

        let message = b"\x0a\x01r\x12\x08\x08\x02\x12\x01k\x1a\x01l\x12\x03\x12\x01m";
        let role = StoredRole::parse(b"r", message).unwrap();
        let permission = |permission_type, key: &[u8], range_end: &[u8]| StoredPermission {
            permission_type,
            key: key.to_vec(),
            range_end: range_end.to_vec(),
        };
        assert_eq!(role.permissions, [permission(2, b"k", b"l"), permission(0, b"m", b"")]);
    }
}

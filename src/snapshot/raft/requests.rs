//! The requests of clients in the raft log (`etcdserverpb.InternalRaftRequest`), with the fields that decide a change.
//!
//! Source: etcd `api/etcdserverpb/raft_internal.proto` and `rpc.proto`.

use prost::{Message, Oneof};

use crate::base::budget::Budget;
use crate::snapshot::schema::proto::{FieldValue, count_fields, decode, messages, parse_fields};
use crate::snapshot::schema::{Lease, Malformed};

const ID: u32 = 1;
const HEADER: u32 = 100;
const ALARM: u32 = 10;

/// A request, and who has sent it.
#[derive(Clone, PartialEq)]
pub(crate) struct Request {
    pub(crate) header: Header,
    pub(crate) body: Body,
}

/// What a request asks for.
#[derive(Clone, PartialEq)]
pub(crate) enum Body {
    /// Changes nothing that a restore keeps: a read, a login, the URLs of a member, or a request of the v2 API.
    Other,
    Put(Put),
    Delete(Delete),
    Txn(Txn),
    Compaction(i64),
    Grant(Lease),
    Revoke(i64),
    Checkpoints(Vec<Checkpoint>),
    Alarm(Alarm),
    Auth(AuthAction, AuthTarget),
    ClusterVersion(String),
}

/// The kinds of requests that change users, roles or authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthAction {
    Enable,
    Disable,
    AddUser,
    DeleteUser,
    ChangePassword,
    GrantRole,
    RevokeRole,
    AddRole,
    DeleteRole,
    GrantPermission,
    RevokePermission,
}

impl AuthAction {
    fn from_field(number: u32) -> Option<Self> {
        Some(match number {
            1000 => Self::Enable,
            1011 => Self::Disable,
            1100 => Self::AddUser,
            1101 => Self::DeleteUser,
            1103 => Self::ChangePassword,
            1104 => Self::GrantRole,
            1105 => Self::RevokeRole,
            1200 => Self::AddRole,
            1201 => Self::DeleteRole,
            1203 => Self::GrantPermission,
            1204 => Self::RevokePermission,
            _ => return None,
        })
    }
}

impl Request {
    /// Parses the data of a normal raft entry. A request of an unknown kind is an error.
    pub(crate) fn parse(data: &[u8]) -> Result<Self, Malformed> {
        let (mut header, mut body) = (Header::default(), None);
        for field in parse_fields(data) {
            match field.map_err(|error| error.to_string())? {
                (ID, _) => {}
                // etcd 3.4 also writes requests of the v2 API without a wrapper. Their second field is the method.
                (2, _) => return Ok(Self { header, body: Body::Other }),
                (HEADER, FieldValue::Bytes(bytes)) => header = decode(bytes)?,
                (number, FieldValue::Bytes(bytes)) if body.is_none() => body = Some(Body::parse(number, bytes)?),
                (number, _) => return Err(format!("unexpected field {number}")),
            }
        }
        // A new leader writes an entry without data.
        let body = body.or(data.is_empty().then_some(Body::Other)).ok_or("it asks for nothing")?;
        Ok(Self { header, body })
    }
}

impl Body {
    fn parse(number: u32, bytes: &[u8]) -> Result<Self, Malformed> {
        Ok(match number {
            3 | 1012 | 1013 | 1102 | 1106 | 1107 | 1202 | 1301 | 1302 | 9900 => Self::Other,
            4 => Self::Put(decode(bytes)?),
            5 => Self::Delete(decode(bytes)?),
            6 => Self::Txn(Txn::parse(bytes)?),
            // prost reads a number or a string as a message with this one field.
            7 => Self::Compaction(decode(bytes)?),
            8 => decode(bytes).map(|Grant { ttl, id }| Self::Grant(Lease { id, ttl, remaining_ttl: 0 }))?,
            9 => Self::Revoke(decode(bytes)?),
            ALARM => Self::Alarm(decode(bytes)?),
            11 => Self::Checkpoints(decode::<Checkpoints>(bytes)?.checkpoints),
            1300 => Self::ClusterVersion(decode(bytes)?),
            _ => Self::Auth(AuthAction::from_field(number).ok_or(format!("unknown type {number}"))?, decode(bytes)?),
        })
    }
}

/// Returns the number of the field with the body of a request.
fn body_field(data: &[u8]) -> Option<u32> {
    parse_fields(data).flatten().map(|(number, _)| number).find(|number| ![ID, HEADER].contains(number))
}

/// Returns whether a request can change keys, leases, users or roles.
pub(super) fn is_write(data: &[u8]) -> bool {
    body_field(data).is_some_and(|number| matches!(number, 4..=6 | 8 | 9) || AuthAction::from_field(number).is_some())
}

/// Returns whether a request is about an alarm.
pub(crate) fn is_alarm(data: &[u8]) -> bool {
    body_field(data) == Some(ALARM)
}

/// `RequestHeader`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    /// The first two bytes are the last two of the id of the member that has answered the client.
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) user: Vec<u8>,
    /// Revision of the users and roles when the client's token was checked. 0 without a user.
    #[prost(uint64, tag = "3")]
    pub(crate) auth_revision: u64,
}

/// `RangeRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Range {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) end: Vec<u8>,
    #[prost(int64, tag = "4")]
    pub(crate) revision: i64,
}

/// `PutRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Put {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(crate) lease: i64,
    #[prost(bool, tag = "4")]
    pub(crate) prev_kv: bool,
    #[prost(bool, tag = "5")]
    pub(crate) ignore_value: bool,
    #[prost(bool, tag = "6")]
    pub(crate) ignore_lease: bool,
}

/// `DeleteRangeRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Delete {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) end: Vec<u8>,
    #[prost(bool, tag = "3")]
    pub(crate) prev_kv: bool,
}

/// `TxnRequest`. prost limits its nesting to 100 messages.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Txn {
    #[prost(message, repeated, tag = "1")]
    pub(crate) compares: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<RequestOp>,
}

impl Txn {
    /// Parses a transaction. The nested ones count for its budget.
    fn parse(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut pending, mut budget) = (vec![bytes], Budget::default());
        while let Some(txn) = pending.pop() {
            count_fields(txn, &mut budget)?;
            for op in messages(txn, 2).chain(messages(txn, 3)) {
                count_fields(op, &mut budget)?;
                pending.extend(messages(op, 4));
            }
        }
        decode(bytes)
    }

    /// Returns the operations for a result of the comparisons.
    pub(crate) fn branch(&self, succeeded: bool) -> impl Iterator<Item = &Op> {
        if succeeded { &self.success } else { &self.failure }.iter().filter_map(|op| op.op.as_ref())
    }

    /// Returns the operations of both branches.
    pub(crate) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.branch(true).chain(self.branch(false))
    }
}

#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(oneof = "Op", tags = "1, 2, 3, 4")]
    op: Option<Op>,
}

/// An operation of a transaction.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Op {
    #[prost(message, tag = "1")]
    Range(Range),
    #[prost(message, tag = "2")]
    Put(Put),
    #[prost(message, tag = "3")]
    Delete(Delete),
    #[prost(message, tag = "4")]
    Txn(Txn),
}

/// `Compare`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Compare {
    /// 0 is equal, 1 greater, 2 less, and 3 not equal.
    #[prost(int32, tag = "1")]
    pub(crate) result: i32,
    /// 0 is the version, 1 the create revision, 2 the mod revision, 3 the value, and 4 the lease.
    #[prost(int32, tag = "2")]
    pub(crate) target: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) key: Vec<u8>,
    // A request has at most one of these five operands. The missing ones count as 0 or empty, as in etcd.
    #[prost(int64, tag = "4")]
    pub(crate) version: i64,
    #[prost(int64, tag = "5")]
    pub(crate) create_revision: i64,
    #[prost(int64, tag = "6")]
    pub(crate) mod_revision: i64,
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) value: Vec<u8>,
    #[prost(int64, tag = "8")]
    pub(crate) lease: i64,
    #[prost(bytes = "vec", tag = "64")]
    pub(crate) end: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Grant {
    #[prost(int64, tag = "1")]
    ttl: i64,
    #[prost(int64, tag = "2")]
    id: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Checkpoints {
    #[prost(message, repeated, tag = "1")]
    checkpoints: Vec<Checkpoint>,
}

/// `LeaseCheckpoint`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Checkpoint {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) remaining_ttl: i64,
}

/// `AlarmRequest`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Alarm {
    #[prost(int32, tag = "1")]
    pub(crate) action: i32,
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(int32, tag = "3")]
    pub(crate) kind: i32,
}

impl Alarm {
    pub(crate) const ACTIVATE: i32 = 1;
    pub(crate) const DEACTIVATE: i32 = 2;
    pub(crate) const NOSPACE: i32 = 1;
    pub(crate) const CORRUPT: i32 = 2;
}

/// The first fields of all requests about users and roles. They can contain a password.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AuthTarget {
    /// The user or the role that is changed.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) name: Vec<u8>,
    /// The role that a user gets or loses, or the first key of a permission that a role loses.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) object: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::schema::proto::append_bytes;

    #[test]
    fn nested_transactions_share_one_budget() {
        let wrap = |content: Vec<u8>, number| {
            let mut message = Vec::new();
            append_bytes(&mut message, number, &content);
            message
        };
        let nested = |compares| wrap(wrap(b"\x0a\x00".repeat(compares), 4), 2);
        let parse = |compares| Request::parse(&wrap(nested(compares).repeat(100), 6)).err();

        assert_eq!(parse(128), None);
        assert_eq!(parse(10_000).as_deref(), Some("it has more than 1000000 elements"));
    }
}

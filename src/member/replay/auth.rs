//! Checks the permissions of a request. etcd does this when it applies the request, so denied ones are in the log too.

use std::collections::BTreeMap;

use super::Verdict;
use super::keys::Keys;
use super::ranges::{RangeSet, key_range};
use super::rules::Release;
use crate::base::error::Result;
use crate::snapshot::extend::read_bucket;
use crate::snapshot::raft::requests::{AuthAction, AuthTarget, Body, Delete, Header, Op, Put, Request, Txn};
use crate::snapshot::schema::{StoredRole, StoredUser, buckets, parse_u64};
use crate::snapshot::verify::VerifiedSnapshot;

const ROOT: &[u8] = b"root";

/// The users and roles of a database. A replay never changes them.
pub(super) struct Auth {
    is_enabled: bool,
    revision: u64,
    users: BTreeMap<Vec<u8>, User>,
    roles: BTreeMap<Vec<u8>, StoredRole>,
}

struct User {
    roles: Vec<String>,
    readable: RangeSet,
    writable: RangeSet,
}

impl User {
    fn new(stored: StoredUser, roles: &BTreeMap<Vec<u8>, StoredRole>) -> Self {
        let ranges = |kind: &str| {
            let roles = stored.roles.iter().filter_map(|name| roles.get(name.as_bytes()));
            // etcd sorts the empty key last, so a permission that begins with it has no keys.
            let permissions = roles.flat_map(|role| &role.permissions).filter(|one| !one.key.is_empty());
            let permissions = permissions.filter(|one| [kind, "READWRITE"].contains(&one.type_name()));
            permissions.map(|one| key_range(&one.key, &one.range_end)).collect()
        };
        Self { readable: ranges("READ"), writable: ranges("WRITE"), roles: stored.roles }
    }

    fn has_role(&self, name: &[u8]) -> bool {
        self.roles.iter().any(|role| role.as_bytes() == name)
    }
}

impl Auth {
    /// Reads the users and roles. The verification has shown that all of them can be parsed.
    pub(super) fn read(database: &VerifiedSnapshot) -> Result<Self> {
        let roles = read_bucket(database, buckets::AUTH_ROLES)?.into_iter();
        let roles = roles.filter_map(|(name, value)| Some((name.clone(), StoredRole::parse(&name, &value).ok()?)));
        let roles = roles.collect();
        let users = read_bucket(database, buckets::AUTH_USERS)?.into_iter();
        let users = users.filter_map(|(name, value)| StoredUser::parse(&name, &value).ok());
        let users = users.map(|user| (user.name.clone(), User::new(user, &roles))).collect();
        let revision = read_bucket(database, buckets::AUTH)?.remove(buckets::AUTH_REVISION);
        let revision = revision.and_then(|value| parse_u64(&value).ok()).unwrap_or(1);
        Ok(Self { is_enabled: database.contents().auth_enabled, revision, users, roles })
    }

    /// Checks the permissions for a request. Without `with_reads`, the reads directly in a transaction need none.
    pub(super) fn check(&self, request: &Request, keys: &Keys<'_>, release: Release, with_reads: bool) -> Verdict {
        if !self.is_enabled {
            return Verdict::Accepted;
        }
        let Header { user, auth_revision, .. } = &request.header;
        let user = self.users.get(user);
        let check = Check {
            user: user.filter(|_| *auth_revision >= self.revision.max(1)),
            is_root: user.is_some_and(|user| user.has_role(ROOT)),
            keys,
            may_be_lax: release < Release::V3_7,
        };
        match &request.body {
            Body::Put(put) => check.write(&put.key, &[]).max(check.put_options(put)),
            Body::Delete(delete) => check.delete(delete),
            Body::Txn(txn) => check.txn(txn, with_reads),
            Body::Revoke(id) => check.lease(*id),
            Body::Auth(..) => Verdict::accept_if(check.is_root),
            _ => Verdict::Accepted,
        }
    }

    /// Returns whether the sender of a request may use only some keys.
    pub(super) fn limits(&self, request: &Request) -> bool {
        self.is_enabled && !self.users.get(&request.header.user).is_some_and(|user| user.has_role(ROOT))
    }

    /// Returns false if a request certainly leaves the users and roles as they are. etcd 3.4 does not store the index of
    /// such a request, so it can remain after the database even after a restart.
    pub(super) fn may_change(&self, action: AuthAction, AuthTarget { name, object }: &AuthTarget) -> bool {
        let (user, role) = (self.users.get(name), self.roles.get(name));
        match action {
            AuthAction::Enable => !self.is_enabled && self.users.get(ROOT).is_some_and(|root| root.has_role(ROOT)),
            AuthAction::Disable => self.is_enabled,
            AuthAction::AddUser => user.is_none(),
            AuthAction::DeleteUser | AuthAction::ChangePassword => user.is_some(),
            AuthAction::GrantRole => {
                user.is_some_and(|user| !user.has_role(object)) && (object == ROOT || self.roles.contains_key(object))
            }
            AuthAction::RevokeRole => user.is_some_and(|user| user.has_role(object)),
            AuthAction::AddRole => role.is_none(),
            AuthAction::DeleteRole | AuthAction::GrantPermission => role.is_some(),
            AuthAction::RevokePermission => {
                role.is_some_and(|role| role.permissions.iter().any(|one| one.key == *object))
            }
        }
    }
}

/// The permissions of the sender of one request.
struct Check<'a> {
    /// `None` if the user is unknown, or if users or roles were changed after the token was checked.
    user: Option<&'a User>,
    /// True if the user has the role root, even with an old token.
    is_root: bool,
    keys: &'a Keys<'a>,
    /// True if the line has releases that check less in transactions.
    may_be_lax: bool,
}

impl Check<'_> {
    fn read(&self, key: &[u8], end: &[u8]) -> Verdict {
        self.user.map_or(Verdict::Rejected, |user| self.range(&user.readable, key, end))
    }

    fn write(&self, key: &[u8], end: &[u8]) -> Verdict {
        self.user.map_or(Verdict::Rejected, |user| self.range(&user.writable, key, end))
    }

    fn range(&self, permitted: &RangeSet, key: &[u8], end: &[u8]) -> Verdict {
        let range = key_range(key, end);
        if self.is_root {
            Verdict::Accepted
        } else if permitted.covers(&range) && !range.contains(range.start()) {
            // For a range without keys, the result depends on the shape of etcd's tree of permissions.
            Verdict::Unknown
        } else {
            Verdict::accept_if(permitted.covers(&range))
        }
    }

    fn lease(&self, id: i64) -> Verdict {
        match (self.is_root, self.user) {
            (true, Some(_)) => Verdict::Accepted,
            // Newer releases accept root even with an old token.
            (true, None) if !self.may_be_lax => Verdict::Accepted,
            _ => Verdict::all(self.keys.of_lease(id).map(|key| self.write(key, &[]))).unless_skipped(self.is_root),
        }
    }

    fn put_options(&self, put: &Put) -> Verdict {
        self.lease(put.lease).max(if put.prev_kv { self.read(&put.key, &[]) } else { Verdict::Accepted })
    }

    fn delete(&self, Delete { key, end, prev_kv }: &Delete) -> Verdict {
        self.write(key, end).max(if *prev_kv { self.read(key, end) } else { Verdict::Accepted })
    }

    /// Checks both branches of a transaction.
    fn txn(&self, txn: &Txn, with_reads: bool) -> Verdict {
        let compares = txn.compares.iter().map(|compare| self.read(&compare.key, &compare.end));
        Verdict::all(compares.chain(txn.ops().map(|op| match op {
            Op::Range(range) if with_reads => self.read(&range.key, &range.end),
            Op::Range(_) => Verdict::Accepted,
            Op::Put(put) => self.write(&put.key, &[]).max(self.put_options(put).unless_skipped(self.may_be_lax)),
            Op::Delete(delete) => self.delete(delete),
            Op::Txn(nested) => self.txn(nested, true).unless_skipped(self.may_be_lax),
        })))
    }
}

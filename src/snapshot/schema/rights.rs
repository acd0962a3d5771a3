//! Compares the users and roles of two databases. Their changes have no revision, so only the two states show them.

use std::collections::{BTreeMap, BTreeSet};

use bbolt::{Database, ReadAt, ReadError};
use serde::{Deserialize, Serialize};

use super::{StoredPermission, StoredRole, StoredUser, buckets, parse_u64};

/// The role that may do everything, whatever its permissions are.
const ROOT: &str = "root";
const READ_WRITE: i32 = 2;

/// Who may log in, and what each user may do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rights {
    /// True if authentication is enabled.
    pub is_enabled: bool,
    /// Grows by one with each change of a user or a role.
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, BTreeSet<Grant>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct User {
    /// A hash of the salted hash, so that no password can be guessed from it.
    password: String,
    roles: BTreeSet<String>,
}

/// A permission for the keys from `start` to before `end`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Grant {
    kind: i32,
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl From<StoredPermission> for Grant {
    fn from(StoredPermission { permission_type: kind, key: start, range_end }: StoredPermission) -> Self {
        let end = match &range_end[..] {
            [] => Some([&start[..], &[0]].concat()),
            [0] => None,
            _ => Some(range_end),
        };
        Self { kind, start, end }
    }
}

impl Grant {
    fn covers(&self, other: &Self) -> bool {
        let reaches_end = self.end.as_ref().is_none_or(|end| other.end.as_ref().is_some_and(|other| other <= end));
        [other.kind, READ_WRITE].contains(&self.kind) && self.start <= other.start && reaches_end
    }
}

impl Rights {
    /// Reads the rights. Malformed users and roles are left out.
    pub fn read(database: &Database<impl ReadAt>) -> Result<Self, ReadError> {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let state: BTreeMap<_, _> = buckets::bucket_entries(database, buckets::AUTH)?.into_iter().collect();
        let users = buckets::bucket_entries(database, buckets::AUTH_USERS)?.into_iter().filter_map(|(key, value)| {
            let StoredUser { password, roles, .. } = StoredUser::parse(&key, &value).ok()?;
            Some((
                text(&key),
                User { password: blake3::hash(&password).to_string(), roles: BTreeSet::from_iter(roles) },
            ))
        });
        let roles = buckets::bucket_entries(database, buckets::AUTH_ROLES)?.into_iter().filter_map(|(key, value)| {
            Some((text(&key), StoredRole::parse(&key, &value).ok()?.permissions.into_iter().map(Grant::from).collect()))
        });
        Ok(Self {
            is_enabled: state.get(buckets::AUTH_ENABLED).is_some_and(|value| value == &[1]),
            revision: state.get(buckets::AUTH_REVISION).and_then(|value| parse_u64(value).ok()).unwrap_or_default(),
            users: users.collect(),
            roles: roles.collect(),
        })
    }

    /// Names each login and each right that these rights have, and that was revoked until `later`.
    pub fn list_revoked(&self, later: &Self) -> Vec<String> {
        if later.revision <= self.revision {
            return Vec::new();
        }
        // Each member of etcd 3.4 salts a password by itself. So other hashes alone prove no change.
        let may_have_new_passwords = later.revision - self.revision > self.count_additions(later);
        let find = |(name, user): (&String, &User)| match later.users.get(name) {
            None => Some(format!("the deleted user {name:?}")),
            Some(now) if may_have_new_passwords && now.password != user.password => {
                Some(format!("the old password of {name:?}"))
            }
            Some(now) => self.has_more(user, later, now).then(|| format!("revoked rights of {name:?}")),
        };
        self.users.iter().filter_map(find).collect()
    }

    /// Returns whether `user` may do something that `now` may not do with the rights `later`.
    fn has_more(&self, user: &User, later: &Self, now: &User) -> bool {
        let is_lost = |grant| !later.grants_of(now).any(|kept| kept.covers(grant));
        !now.roles.contains(ROOT) && (user.roles.contains(ROOT) || self.grants_of(user).any(is_lost))
    }

    fn grants_of<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a Grant> {
        user.roles.iter().filter_map(|role| self.roles.get(role)).flatten()
    }

    /// Returns the number of changes that were at least needed to add what only `later` has.
    fn count_additions(&self, later: &Self) -> u64 {
        let users =
            later.users.iter().map(|(name, user)| count_new(self.users.get(name).map(|old| &old.roles), &user.roles));
        let roles = later.roles.iter().map(|(name, grants)| count_new(self.roles.get(name), grants));
        users.chain(roles).sum::<usize>() as u64
    }
}

/// Counts the new entries of a user or a role, and one more if it is new itself.
fn count_new<T: Ord>(old: Option<&BTreeSet<T>>, new: &BTreeSet<T>) -> usize {
    old.map_or(new.len() + 1, |old| new.difference(old).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The user `app` has one role with one permission.
    fn rights(revision: u64, password: &str, (permission_type, key, range_end): (i32, &str, &str)) -> Rights {
        let grant = Grant::from(StoredPermission { permission_type, key: key.into(), range_end: range_end.into() });
        let user = User { password: password.to_owned(), roles: ["role".to_owned()].into() };
        let (users, roles) = ([("app".to_owned(), user)].into(), [("role".to_owned(), [grant].into())].into());
        Rights { is_enabled: true, revision, users, roles }
    }

    #[test]
    fn only_a_narrower_permission_is_revoked() {
        let before = rights(5, "a", (0, "/app/", "/app0"));
        for (grant, is_revoked) in [
            ((2, "/app/", "/app0"), false),
            ((0, "/", "\0"), false),
            ((1, "/app/", "/app0"), true),
            ((0, "/app/", ""), true),
            ((0, "/app/a", "/app0"), true),
        ] {
            assert_eq!(!before.list_revoked(&rights(7, "a", grant)).is_empty(), is_revoked, "{grant:?}");
        }
    }

    #[test]
    fn another_salt_is_no_new_password() {
        let (before, mut later) = (rights(5, "a", (0, "/a", "")), rights(6, "b", (0, "/a", "")));
        assert_eq!(before.list_revoked(&later), [r#"the old password of "app""#]);
        later.users.insert("new".to_owned(), User { password: String::new(), roles: BTreeSet::new() });
        assert!(before.list_revoked(&later).is_empty());
    }

    #[test]
    fn earlier_rights_revoke_nothing() {
        let earlier = Rights { revision: 2, ..Rights::default() };
        assert!(rights(5, "a", (0, "/a", "")).list_revoked(&earlier).is_empty());
    }
}

//! Decides which members of a database are learners.
//!
//! etcd 3.5.1 to 3.5.19 never write the promotion of a learner to the bucket `members`, and later releases inherit those
//! entries. A recovery that believed them would leave voters out. So that bucket gives only names and addresses, and
//! raft's own record, `confState` in the bucket `meta`, gives the votes. etcd 3.4 has no such record.

use bbolt::{Database, ReadAt, ReadError};
use serde::Deserialize;

use super::{MetaBucketContents, StoredMember, buckets};
use crate::base::budget::Budget;

/// The voters and learners of raft (`raftpb.ConfState`). A member can be in neither list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Votes {
    voters: Vec<u64>,
    learners: Vec<u64>,
}

impl Votes {
    /// Returns empty lists if `confState` is missing or malformed.
    pub fn from_meta(meta: &MetaBucketContents) -> Self {
        meta.conf_state.as_ref().and_then(|json| Budget::default().parse_json(json.as_bytes()).ok()).unwrap_or_default()
    }

    /// Returns whether raft counts the vote of this member.
    pub fn is_voter(&self, id: u64) -> bool {
        self.voters.contains(&id)
    }

    /// Marks the learners among members from the bucket `members`.
    pub fn mark(&self, members: &mut [StoredMember]) {
        for member in members {
            member.is_learner = self.learners.contains(&member.id);
        }
    }
}

/// Reads the members of a database with their votes, sorted by id. Malformed entries are left out.
pub fn read_members<R: ReadAt>(database: &Database<R>) -> Result<Vec<StoredMember>, ReadError> {
    let entries = buckets::bucket_entries(database, buckets::MEMBERS)?;
    let mut members: Vec<_> = entries.iter().filter_map(|(id, json)| StoredMember::parse(id, json).ok()).collect();
    members.sort_by_key(|member| member.id);
    // A corrupt bucket `meta` must not hide who the members are.
    let meta = match MetaBucketContents::read_valid(database) {
        Err(error @ ReadError::Io(_)) => return Err(error),
        meta => meta.unwrap_or_default(),
    };
    Votes::from_meta(&meta).mark(&mut members);
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_learners(conf_state: Option<&str>) -> Vec<u64> {
        let parse = |id: u64| {
            let json = format!(r#"{{"id":{id},"isLearner":true}}"#);
            StoredMember::parse(id.to_string().as_bytes(), json.as_bytes()).unwrap()
        };
        let mut members = [1, 2, 3].map(parse);
        let meta = MetaBucketContents { conf_state: conf_state.map(str::to_owned), ..MetaBucketContents::default() };
        Votes::from_meta(&meta).mark(&mut members);
        members.iter().filter(|member| member.is_learner).map(|member| member.id).collect()
    }

    #[test]
    fn only_raft_names_learners() {
        assert_eq!(list_learners(Some(r#"{"voters":[1],"learners":[3],"auto_leave":false}"#)), [3]);
        for conf_state in [Some(r#"{"voters":[1,2,3],"auto_leave":false}"#), Some("{"), None] {
            assert!(list_learners(conf_state).is_empty(), "{conf_state:?}");
        }
    }
}

//! Reads what the data of a member shows about its past, before that data is replaced.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Identity;
use crate::base::error::Result;
use crate::base::progress::NoProgress;
use crate::snapshot::calico;
use crate::snapshot::read::{KeyRange, RevisionScan, SnapshotReader};
use crate::snapshot::schema::Rights;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// The default means that nothing is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traces {
    /// The users and roles.
    pub rights: Rights,
    /// The data from which the member was restored.
    pub restored_from: Identity,
    /// True if the member has only the keys that a new DC/OS master writes by itself.
    pub is_new_master: bool,
}

impl Traces {
    /// Reads a few pages of the database. Data that can't be read shows nothing, and must not prevent its replacement.
    pub fn read(data_dir: &Path) -> Self {
        let database = Location::local(data_dir.join("member/snap/db"));
        let reader = SnapshotReader::open_snapshot(&database, &Identities::default(), &NoProgress).ok().map(Arc::new);
        Self {
            rights: reader.as_ref().and_then(|reader| reader.rights().ok()).unwrap_or_default(),
            restored_from: Identity::read_note(data_dir),
            is_new_master: reader.is_some_and(|reader| is_new_master(reader).unwrap_or(false)),
        }
    }
}

/// The search ends at the first other key, so it is short for a cluster that is in use.
fn is_new_master(reader: Arc<SnapshotReader>) -> Result<bool> {
    let mut has_only_set_up = false;
    RevisionScan::all(reader, KeyRange::with_prefix(b"")).visit(&NoProgress, &mut |entry| {
        has_only_set_up = calico::is_set_up_key(entry.kv.key);
        if has_only_set_up { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(has_only_set_up)
}

//! Decides whether etcd had found the data in a snapshot to be wrong. The file itself is intact then.

use std::path::Path;

use crate::base::problem::{Problem, ProblemId};
use crate::snapshot::file::{Manifest, Origin};
use crate::snapshot::schema::StoredAlarm;

/// The subject of each problem about this alarm.
pub(crate) const CORRUPT: &str = "CORRUPT";

/// Returns the id of the member that has sent a snapshot, or whose files were read.
pub(crate) fn find_member_id(manifest: Option<&Manifest>, origin: &Origin) -> Option<u64> {
    let sender = manifest.and_then(|manifest| u64::from_str_radix(&manifest.member_id, 16).ok());
    sender.or(origin.member_id).filter(|id| *id != 0)
}

/// Returns a problem unless each alarm `CORRUPT` names another member than the one that had the data.
///
/// All members store all alarms. If no majority has the same data, etcd sets the alarm for the id 0.
pub(crate) fn find_corrupt_member(path: &Path, alarms: &[StoredAlarm], member_id: Option<u64>) -> Option<Problem> {
    let may_be_own = |alarm: &&StoredAlarm| member_id.is_none_or(|id| [0, id].contains(&alarm.member_id));
    alarms.iter().filter(may_be_own).find(|alarm| alarm.type_name() == CORRUPT)?;
    let message = format!(
        "{} {} from a member with the alarm CORRUPT, so its data may be wrong. Use an older backup, or the data of \
         another member; 'dcos-etcdctl diff' compares them",
        path.display(),
        if member_id.is_some() { "is" } else { "can be" }
    );
    Some(Problem::new(ProblemId::DataDoubtful, message).about(CORRUPT))
}

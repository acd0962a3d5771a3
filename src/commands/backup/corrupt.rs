//! Reports a member whose database is corrupt.

use bbolt::Defect;

use super::BackupReport;
use super::candidates::SenderCandidate;
use super::sender::SenderChoice;
use crate::base::clock::now_seconds;
use crate::base::error::{Error, summarize_defects};
use crate::base::hex::hex_id;
use crate::base::option::SALVAGE;
use crate::base::problem::ProblemId;
use crate::client::{FailureKind, RequestFailure};
use crate::repository::history::Decision;
use crate::repository::{DrillResult, Repository, backup_name};
use crate::snapshot::file::Manifest;

/// Returns the name of the member that sends a snapshot, with its endpoint.
pub(super) fn name_sender(manifest: &Manifest) -> String {
    match manifest.members.iter().find(|member| hex_id(member.id) == manifest.member_id) {
        Some(member) => format!("member {} at {}", member.label(), manifest.endpoint),
        None => format!("the member at {}", manifest.endpoint),
    }
}

fn describe(member: &str, defects: &[Defect]) -> String {
    format!("the database of {member} is corrupt: {}", summarize_defects(defects))
}

/// Lets the next attempt prefer any other member. Returns the warning for the case that one of them is intact.
pub(super) fn reject(
    choice: &mut SenderChoice,
    sender: SenderCandidate,
    history: Option<Decision>,
    member: &str,
    defects: &[Defect],
) -> String {
    let message = describe(member, defects);
    let warning = format!(
        "{message}. This backup is from another member. The corrupt one may crash, or fail to restart: rebuild it with \
         'dcos-etcdctl replace-member'"
    );
    let failure = RequestFailure { kind: FailureKind::ServerError, message };
    choice.broken.push((sender.connection.endpoint().to_string(), failure));
    if choice.last_resort.is_none() {
        (choice.last_resort, choice.last_resort_history) = (Some(sender), history);
    }
    warning
}

/// Marks a backup with defects as bad, also for the releases that don't read the verdict in its manifest.
pub(super) fn mark(repository: &Repository, report: &mut BackupReport, defects: &[Defect]) {
    let failure = describe(&name_sender(&report.manifest), defects);
    let mark = DrillResult::mark(backup_name(&report.path), now_seconds(), failure);
    if let Err(error) = repository.add_drill_result(&mark) {
        report.warnings.push(ProblemId::MarkNotStored, format!("the corrupt backup was not marked as bad: {error}"));
    }
}

/// Returns the error for a corrupt snapshot that was saved, because no member has sent a better one.
pub(super) fn error(report: &BackupReport, defects: Vec<Defect>) -> Error {
    let others = report.skipped.iter().map(|skipped| format!("; {}: {}", skipped.endpoint, skipped.reason));
    let advice = format!(
        "The damage is in the database of {}, and no other endpoint sent an intact one{}. The file is kept, and may be \
         the last copy: save it where no job deletes it. 'restore' reads it with {SALVAGE}. Do not restart that \
         member. If the cluster has other members, back up from one of them",
        name_sender(&report.manifest),
        others.collect::<Vec<_>>().concat()
    );
    Error::Corrupt { path: report.path.clone(), defects }.with_advice(&advice)
}

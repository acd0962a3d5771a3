//! Tests of a recorder that need no etcd server.

use tokio::runtime::Builder;

use super::*;
use crate::backup::BackupOptions;
use crate::client::{ClusterAccess, ReceivedChange};
use crate::progress::CancelAtOnce;

/// Lets a recorder receive the old revision 6, and then stops it while no server answers. `prepare` is called first.
fn stop_after_old_revision(prepare: fn(&mut Recorder)) -> Result<RecordingReport> {
    let repository = tempfile::tempdir().unwrap();
    let backup = BackupOptions {
        access: ClusterAccess::new(vec!["http://127.0.0.1:1".to_owned()]),
        stall_timeout: Duration::from_mins(1),
        max_rate: None,
        as_database: false,
        recipients: Vec::new(),
        allow_other_cluster: false,
    };
    let options = RecordingOptions { backup, max_delay: TICK, backup_interval: Duration::from_hours(6) };
    let progress = Arc::new(DelayedCancellation::new(Arc::new(CancelAtOnce), Box::new(|| ())));
    let mut recorder = Recorder::start(repository.path(), &options, progress, Arc::new(|_| ())).unwrap();
    recorder.has_started = true;
    let position = HistoryPosition::start_new_history("a1".to_owned(), 5, 0, GapReason::RecorderStarted);
    recorder.position.insert(position).has_backup = true;
    let late = LateRevisions { first: 6, last: 6, written_after: 0 };
    recorder.before_watch = RevisionsToCatchUp { late, can_lack_deletions: false };
    prepare(&mut recorder);
    let changes = vec![ReceivedChange { is_deletion: false, lease: 0, stored_value: b"value".to_vec() }];
    assert!(recorder.handle_received_revision(&ReceivedRevision { revision: 6, changes }).is_ok());
    Builder::new_current_thread().enable_all().build().unwrap().block_on(recorder.record_until_cancelled())
}

#[test]
fn saves_old_revisions_when_it_stops() {
    assert_eq!(stop_after_old_revision(|_| ()).unwrap().last_revision, 6);
}

#[test]
fn fails_if_it_discards_unchecked_revisions_when_it_stops() {
    let error =
        stop_after_old_revision(|recorder| recorder.before_watch.can_lack_deletions = true).unwrap_err().to_string();
    assert!(error.contains("the last received changes were not saved"), "{error}");
}

#[test]
fn fails_if_it_stops_before_a_new_history_has_a_backup() {
    let stopped = stop_after_old_revision(|recorder| recorder.position.as_mut().unwrap().has_backup = false);
    let error = stopped.unwrap_err().to_string();
    assert!(error.contains("there is no backup after the last gap"), "{error}");
}

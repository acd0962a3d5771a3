//! Tests of a recorder that need no etcd server.

use tokio::runtime::Builder;

use super::*;
use crate::base::progress::CancelAtOnce;
use crate::client::ClusterAccess;
use crate::commands::backup::BackupOptions;
use crate::commands::record::RecordingReport;
use crate::commands::record::builder::tests::{at, put};

pub(in crate::commands::record) fn options() -> RecordingOptions {
    let backup = BackupOptions {
        access: ClusterAccess::new(vec!["http://127.0.0.1:1".to_owned()]),
        stall_timeout: Duration::from_mins(1),
        max_rate: None,
        format: None,
        recipients: Vec::new(),
        include: Vec::new(),
        read_config: |_| None,
        no_encryption: false,
        allow_other_cluster: false,
        pin: None,
    };
    RecordingOptions { backup, max_delay: TICK, backup_interval: Duration::from_hours(6), has_job: false }
}

/// Lets a recorder receive the old revision 6, which is the newest one, and stops it. `prepare` is called first.
fn stop_after_old_revision(prepare: fn(&mut Recorder)) -> Result<RecordingReport> {
    let repository = tempfile::tempdir().unwrap();
    let progress = Arc::new(DelayedCancellation::new(Arc::new(CancelAtOnce), Box::new(|| ())));
    let location = Location::local(repository.path());
    let mut recorder = Recorder::start(&location, &options(), progress, Arc::new(|_, _| ()), Arc::new(|_| ())).unwrap();
    (recorder.has_started, recorder.gap, recorder.final_revision) = (true, None, Some(6));
    recorder.builder.position = Position::start("a1".to_owned(), 5, 5, 0, GapReason::RecorderStarted);
    recorder.mark_backed_up(5);
    recorder.builder.start_watch(6, 0, false);
    prepare(&mut recorder);
    recorder.builder.add(&put(6, b"key", 0), at(0)).unwrap();
    Builder::new_current_thread().enable_all().build().unwrap().block_on(recorder.run())
}

#[test]
fn saves_old_revisions_when_it_stops() {
    assert_eq!(stop_after_old_revision(|_| ()).unwrap().last_revision, 6);
}

/// Checks that the stop fails, with the given saved revision and a reason that contains `expected`.
fn assert_unsaved(prepare: fn(&mut Recorder), saved: i64, expected: &str) {
    let error = stop_after_old_revision(prepare).unwrap_err();
    let Error::UnsavedChanges { saved_revision, reason, .. } = error else { panic!("{error}") };
    assert!(reason.contains(expected), "{reason}");
    assert_eq!(saved_revision, Some(saved), "{reason}");
}

#[test]
fn fails_if_it_discards_unchecked_revisions_when_it_stops() {
    assert_unsaved(|recorder| _ = recorder.builder.start_watch(6, 0, true), 5, "were discarded");
}

#[test]
fn fails_if_it_stops_before_a_new_recording_has_a_backup() {
    let begin_recording = |recorder: &mut Recorder| {
        recorder.builder.number += 1;
        recorder.builder.position.has_backup = false;
        recorder.backups.failure = Some("disk full".to_owned());
    };
    assert_unsaved(begin_recording, 5, "there is no backup after the last gap (disk full)");
}

#[test]
fn fails_if_it_stops_after_it_has_found_a_gap() {
    let find_gap = |recorder: &mut Recorder| recorder.gap = Some(Gap::new(GapReason::Compacted, "why"));
    assert_unsaved(find_gap, 6, "there is no backup after the last gap (why)");
}

#[test]
fn fails_if_it_stops_behind_the_cluster() {
    let expected = "the cluster is at revision 9, but only the revisions up to 6 were received";
    assert_unsaved(|recorder| recorder.final_revision = Some(9), 6, expected);
}

#[test]
fn fails_if_the_repository_refuses_the_last_file() {
    let refuse_writes = |recorder: &mut Recorder| {
        std::fs::write(recorder.location.to_path().join("changes"), "").unwrap();
        recorder.max_stop_time = TICK;
    };
    assert_unsaved(refuse_writes, 5, "the changes up to revision 6 were received, but not written");
}

//! Tests of filling change files.

use super::*;
use crate::client::ReceivedChange;
use crate::snapshot::schema::KeyValue;

/// Returns a builder of a new recording that watches from revision 6 on, in a cluster at revision `newest`.
fn start(newest: i64) -> FileBuilder {
    let mut builder = FileBuilder::new(Position::start("a1".into(), 5, newest, 0, GapReason::Compacted), 1, false);
    assert_eq!(builder.start_watch(newest, 1000, false), 6);
    builder
}

pub(in crate::commands::record) fn put(revision: i64, key: &[u8], lease: i64) -> ReceivedRevision {
    let mut stored_value = Vec::new();
    KeyValue { key, lease, ..KeyValue::default() }.encode(&mut stored_value);
    ReceivedRevision { revision, changes: vec![ReceivedChange { is_deletion: false, lease, stored_value }] }
}

fn delete(revision: i64, key: &[u8]) -> ReceivedRevision {
    let mut received = put(revision, key, 0);
    received.changes[0].is_deletion = true;
    received
}

pub(in crate::commands::record) fn at(unix_millis: u64) -> Moment {
    Moment { instant: Instant::now(), unix_millis }
}

fn add_all(builder: &mut FileBuilder, revisions: impl IntoIterator<Item = ReceivedRevision>) {
    revisions.into_iter().for_each(|received| builder.add(&received, at(1000)).unwrap());
}

fn seal(builder: &mut FileBuilder) {
    builder.seal(Answers { compaction: Some(0), ..Answers::default() }).unwrap();
}

fn pop_file(builder: &mut FileBuilder) -> UnwrittenFile {
    let Some(Output::File(file)) = builder.pop_ready() else { panic!("no file is ready") };
    *file
}

/// Writes a file with the given revisions. Returns the leases that were asked for.
fn ask(builder: &mut FileBuilder, revisions: impl IntoIterator<Item = ReceivedRevision>) -> Vec<i64> {
    add_all(builder, revisions);
    seal(builder);
    let asked = builder.wanted_leases();
    builder.add_ttls(&asked, asked.iter().map(|lease| (*lease, 60)).collect());
    pop_file(builder).file.header.leases.into_keys().collect()
}

#[test]
fn links_files_and_seals_them_after_the_delay() {
    let (mut builder, now, delay) = (start(5), at(1000), Duration::from_secs(2));
    builder.add(&put(6, b"a", 0), now).unwrap();
    builder.add(&put(7, b"a", 0), at(2500)).unwrap();
    assert!(!builder.is_due(now.instant + delay / 2, delay));
    assert!(builder.is_due(now.instant + delay, delay));
    builder.seal(Answers { compaction: Some(4), ..Answers::default() }).unwrap();
    add_all(&mut builder, [put(8, b"a", 0)]);
    builder.seal(Answers::default()).unwrap();

    let [first, second] = [(); 2].map(|()| pop_file(&mut builder));

    assert_eq!((first.name.first_arrival, first.name.last_arrival, first.name.last_revision), (1, 2, 7));
    assert_eq!([first.name.previous_id, second.name.previous_id], [GapReason::Compacted.into(), first.name.id]);
    assert_eq!(second.file.header.compactions, first.file.header.compactions);
    assert_eq!([first, second].map(|one| one.file.header.has_all_compactions), [true, false]);
}

#[test]
fn begins_after_the_last_hole_before_its_backup() {
    for (received, first_revision) in [(&[6, 8, 10, 11][..], 10), (&[6, 7, 11], 11), (&[11], 11)] {
        let mut builder = start(10);
        for revision in received {
            assert!(builder.pop_ready().is_none());
            add_all(&mut builder, [put(*revision, b"a", 0)]);
            if *revision != 10 {
                seal(&mut builder);
            }
        }

        let name = pop_file(&mut builder).name;
        assert_eq!((name.first_revision, name.previous_id), (first_revision, GapReason::Compacted.into()));
    }
}

#[test]
fn ends_at_a_hole_after_its_backup() {
    let gap = start(10).add(&put(12, b"a", 0), at(1000)).unwrap_err();

    assert_eq!(gap.reason, GapReason::ServerSkippedRevisions);
}

#[test]
fn ends_if_a_recorded_revision_differs_or_is_missing() {
    for (again, is_same) in [(put(6, b"a", 0), true), (put(6, b"b", 0), false), (put(7, b"a", 0), false)] {
        let mut builder = start(5);
        ask(&mut builder, [put(6, b"a", 0), put(7, b"a", 0)]);
        builder.position.compaction.revision = 5;
        assert_eq!(builder.start_watch(7, 2000, false), 6);

        let reason = builder.add(&again, at(2000)).err().map(|gap| gap.reason);

        assert_eq!(reason, (!is_same).then_some(GapReason::ClusterRestored));
    }
}

#[test]
fn discards_old_revisions_that_can_lack_deletions() {
    for (compaction, expected) in
        [(None, Err(Discarded::Unchecked)), (Some(6), Err(Discarded::Compacted)), (Some(5), Ok(()))]
    {
        let mut builder = start(5);
        builder.start_watch(6, 1000, true);
        add_all(&mut builder, [put(6, b"a", 0)]);

        assert_eq!(builder.seal(Answers { compaction, ..Answers::default() }), expected);
        assert_eq!(builder.position.last_revision, if expected.is_ok() { 6 } else { 5 });
    }
}

#[test]
fn marks_revisions_after_a_stall_as_late() {
    let mut builder = start(5);
    builder.add(&put(6, b"a", 0), at(4000)).unwrap();
    builder.add(&put(7, b"a", 0), at(4001)).unwrap();
    seal(&mut builder);

    assert_eq!(pop_file(&mut builder).file.header.late, [LateRevisions { first: 7, last: 7, written_after: 1000 }]);
}

#[test]
fn stores_that_the_clock_was_set_back() {
    let mut builder = start(5);
    builder.add(&put(6, b"a", 0), at(3000)).unwrap();
    builder.add(&put(7, b"a", 0), at(500)).unwrap();
    builder.start_watch(8, 600, false);
    add_all(&mut builder, [put(6, b"a", 0), put(7, b"a", 0), put(8, b"a", 0)]);
    seal(&mut builder);

    let header = pop_file(&mut builder).file.header;

    assert_eq!(header.arrivals, [(6, 3000), (7, 500), (8, 1000)]);
    assert!(header.late.iter().any(|late| (late.first..=late.last).contains(&8) && late.written_after <= 550));
}

#[test]
fn asks_for_a_lease_again_only_if_it_may_have_been_revoked() {
    let mut builder = start(5);
    assert_eq!(ask(&mut builder, [put(6, b"a", 1), put(7, b"b", 2), put(8, b"c", 3)]), [1, 2, 3]);
    assert_eq!(ask(&mut builder, [put(9, b"a", 1), put(10, b"d", 1), delete(11, b"d")]), [0; 0]);
    assert_eq!(ask(&mut builder, [delete(12, b"b"), put(13, b"c", 0)]), [0; 0]);
    assert_eq!(ask(&mut builder, [put(14, b"e", 1), put(15, b"f", 2), put(16, b"g", 3)]), [2, 3]);
}

#[test]
fn fills_the_next_file_while_one_waits_for_its_leases() {
    let mut builder = start(5);
    builder.position.has_backup = true;
    add_all(&mut builder, [put(6, b"a", 1), put(7, b"b", 2)]);
    seal(&mut builder);
    builder.add_status();
    add_all(&mut builder, [put(8, b"c", 3)]);
    assert!(builder.pop_ready().is_none());

    // The second request fails.
    builder.add_ttls(&builder.wanted_leases(), [(1, 60)].into());

    assert_eq!(pop_file(&mut builder).file.header.leases, [(1, 60)].into());
    assert!(matches!(builder.pop_ready(), Some(Output::Status(_))));
    assert_eq!(ask(&mut builder, []), [2, 3]);
}

#[test]
fn limits_the_files_that_wait_for_leases() {
    let mut builder = start(5);
    for revision in 6..=10 {
        assert!(builder.pop_ready().is_none());
        add_all(&mut builder, [put(revision, &revision.to_be_bytes(), revision)]);
        seal(&mut builder);
    }

    assert_eq!(pop_file(&mut builder).name.last_revision, 6);
    assert_eq!(builder.wanted_leases(), [6, 7].into());
}

use super::entry::{Entry, EntryMaker};
use super::lookahead::Lookahead;
use super::runs::Runs;
use super::{Change, Group, KeyFilter, Kind, Stamp};
use crate::snapshot::schema::KeyValue;

/// Feeds revisions to [`Runs`], one every 10 ms.
struct Story {
    entries: EntryMaker,
    lookahead: Lookahead,
    runs: Runs,
    stamp: Stamp,
}

impl Story {
    fn new(limit: usize) -> Self {
        Self {
            entries: EntryMaker::default(),
            lookahead: Lookahead::default(),
            runs: Runs::new(KeyFilter::default(), limit),
            stamp: Stamp { revision: 1, time: Some(0), ..Stamp::default() },
        }
    }

    fn wait(&mut self, millis: u64) {
        self.stamp.time = self.stamp.time.map(|time| time + millis);
    }

    fn write(&mut self, keys: &[&str], is_deletion: bool, lease: i64) {
        self.stamp.revision += 1;
        self.wait(10);
        for key in keys {
            let (version, create_revision) = if is_deletion { (0, 0) } else { (1, self.stamp.revision) };
            let kv = KeyValue { key: key.as_bytes(), version, create_revision, lease, ..KeyValue::default() };
            let change = Change { stamp: self.stamp, kv, is_deletion, is_wanted: true, is_own: false };
            self.lookahead.add(self.entries.make(&change, None), &mut |entries, _| add_all(&mut self.runs, entries));
        }
    }

    fn put(&mut self, key: &str) {
        self.write(&[key], false, 0);
    }

    fn delete(&mut self, keys: &[&str]) {
        self.write(keys, true, 0);
    }

    fn finish(mut self) -> Vec<Group> {
        self.lookahead.finish(&mut |entries, _| add_all(&mut self.runs, entries));
        self.runs.finish()
    }

    fn deletions(self) -> Vec<(Kind, String, u64)> {
        let describe = |group: Group| (group.kind, String::from_utf8(group.prefix).unwrap(), group.deleted);
        self.finish().into_iter().filter(|group| group.deleted > 0).map(describe).collect()
    }
}

fn add_all(runs: &mut Runs, entries: &[Entry]) {
    for entry in entries {
        runs.add(entry);
    }
}

fn deletion(prefix: &str, count: u64) -> (Kind, String, u64) {
    (Kind::Deletion, prefix.to_owned(), count)
}

#[test]
fn a_deletion_ends_at_a_pause_a_new_key_and_a_range() {
    let mut story = Story::new(50);
    story.delete(&["/team/a/1"]);
    story.put("/other/x");
    story.delete(&["/team/b/1"]);
    story.wait(11_000);
    story.delete(&["/team/c"]);
    story.put("/team/d");
    story.delete(&["/team/d"]);
    story.delete(&["/team/e/1", "/team/e/2"]);
    story.delete(&["/team/e/3", "/team/e/4"]);
    story.delete(&["/team/f/1", "/team/f/2"]);

    let expected = [("/team/", 2), ("/team/c", 1), ("/team/d", 1), ("/team/e/", 4), ("/team/f/", 2)];
    assert_eq!(story.deletions(), expected.map(|(prefix, count)| deletion(prefix, count)));
}

#[test]
fn a_queue_and_leases_do_not_hide_a_deletion_next_to_them() {
    let mut story = Story::new(50);
    for number in 0..1000 {
        let (job, lock) = (format!("/app/jobs/{number}"), format!("/app/locks/{number}"));
        story.put(&job);
        story.write(&[&lock], false, 7);
        story.delete(&[&job]);
        story.delete(&[&lock]);
        if (500..530).contains(&number) {
            story.delete(&[&format!("/app/config/{}", number - 500)]);
        }
    }

    let noise = [(Kind::Transient, "/app/jobs/".to_owned(), 1000), (Kind::Leased, "/app/locks/".to_owned(), 1000)];
    assert_eq!(story.deletions(), [&noise[..], &[deletion("/app/config/", 30)]].concat());
}

#[test]
fn summing_up_keeps_all_counts_the_largest_deletion_and_a_rare_write() {
    let mut story = Story::new(20);
    story.delete(&["/big/1", "/big/2", "/big/3"]);
    story.put("/config/rare");
    for number in 0..10_000 {
        story.put(&format!("/users/{number}/name"));
        story.delete(&[&format!("/old/{number}/a"), &format!("/old/{number}/b")]);
    }

    let groups = story.finish();

    assert!(groups.len() <= 20, "{}", groups.len());
    assert_eq!(groups.iter().map(|group| group.created).sum::<u64>(), 10_001);
    assert_eq!(groups.iter().map(|group| group.deleted).sum::<u64>(), 20_003);
    assert_eq!((&groups[0].prefix[..], groups[0].is_finding()), (&b"/big/"[..], true));
    assert_eq!(groups[1].prefix, b"/config/rare");
    assert_eq!(groups.last().unwrap().prefix, b"/old/9999/");
}

//! Judges and groups the changes on a second thread, while the first one decompresses and labels the next ones.
//!
//! Judging takes about as long as reading, because it looks up each key in tables that are larger than the CPU's cache.

use std::mem;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;

use super::entry::Entry;
use super::lookahead::Lookahead;
use super::notes::Undone;
use super::operations::Operations;
use super::routine::Routine;
use super::runs::Runs;
use super::{Log, LogOptions};
use crate::base::error::{Error, Result};

/// Number of changes that are passed to the thread at once.
const BATCH_LEN: usize = 1024;

/// Number of batches that can wait for the thread.
const MAX_QUEUED_BATCHES: usize = 8;

/// Returns a log with the groups and the plain operations of the changes that `scan` passes to its argument.
pub(super) fn group_changes(
    options: &LogOptions,
    undone: Undone,
    scan: impl FnOnce(&mut dyn FnMut(Entry)) -> Result<()>,
) -> Result<Log> {
    thread::scope(|scope| {
        let (queue, batches) = sync_channel::<Vec<Entry>>(MAX_QUEUED_BATCHES);
        let grouping = thread::Builder::new()
            .name("dcos-etcd-group".to_owned())
            .spawn_scoped(scope, move || group(batches.into_iter().flatten(), options, undone))
            .map_err(Error::io("starting a thread for", Path::new("the log")))?;
        let mut batch = Vec::with_capacity(BATCH_LEN);
        // Sending fails only after a panic of the thread, which `join` returns.
        let scanned = scan(&mut |entry| {
            batch.push(entry);
            if batch.len() == BATCH_LEN {
                let _ = queue.send(mem::replace(&mut batch, Vec::with_capacity(BATCH_LEN)));
            }
        });
        let _ = queue.send(batch);
        drop(queue);
        let log = grouping.join().unwrap_or_else(|panic| resume_unwind(panic));
        scanned.map(|()| log)
    })
}

fn group(entries: impl Iterator<Item = Entry>, options: &LogOptions, undone: Undone) -> Log {
    let mut runs = Runs::new(options.filter.clone(), options.limit);
    let mut operations = Operations::new(options, undone);
    let mut sink = |judged: &[Entry], routine: &Routine| {
        judged.iter().filter(|entry| entry.is_deletion() || !options.only_deleted).for_each(|entry| runs.add(entry));
        operations.add(judged, routine);
    };
    let mut lookahead = Lookahead::default();
    entries.for_each(|entry| lookahead.add(entry, &mut sink));
    lookahead.finish(&mut sink);
    Log { groups: runs.finish(), plain: operations.finish(), unknown: lookahead.unknown, ..Log::default() }
}

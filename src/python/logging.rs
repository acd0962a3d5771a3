//! Keeps the records of the crate `log` until Python passes them to its module `logging`.
//!
//! Any thread can add a record to the queue of the process. The running tasks then send the event `log`, and the Python
//! code that waits for one of them empties the queue. So no thread of the core runs Python code.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{SystemTime, UNIX_EPOCH};

use log::{Level, LevelFilter, Log, Metadata, Record};
use pyo3::prelude::*;

use super::work::TaskReporter;
use crate::base::per_process::PerProcess;

/// Number of records that wait at most, for example while the event loop is blocked. Later ones are only counted.
const CAPACITY: usize = 10_000;

/// A record for Python: the name of the logger, the level, the Unix time, the message, the source file and its line.
type Entry = (String, u8, f64, String, &'static str, u32);

#[derive(Default)]
struct Queue {
    entries: VecDeque<Entry>,
    dropped: usize,
    tasks: Vec<Weak<TaskReporter>>,
}

/// A forked child gets its own queue, because the inherited one has the records of the parent.
static QUEUE: PerProcess<Mutex<Queue>> = PerProcess::new();

fn queue() -> MutexGuard<'static, Queue> {
    let Ok(queue) = QUEUE.get_or_try_init(|| Ok::<_, Infallible>(Mutex::default()));
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the last part of the logger's name for a module of this crate, such as `restore`.
///
/// Other crates have no logger, because their records can contain headers, URLs and the data of requests.
fn topic(module: &str) -> Option<&str> {
    module.strip_prefix("dcos_etcd::")?.split("::").find(|part| !matches!(*part, "commands" | "snapshot"))
}

fn python_level(level: Level) -> u8 {
    match level {
        Level::Error => 40,
        Level::Warn => 30,
        Level::Info => 20,
        Level::Debug | Level::Trace => 10,
    }
}

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

struct Logger;

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        topic(metadata.target()).is_some()
    }

    fn log(&self, record: &Record<'_>) {
        let Some(topic) = topic(record.target()) else { return };
        let child = if record.target().ends_with("::timing") { ".timing" } else { "" };
        let (name, message) = (format!("dcos_etcd.{topic}{child}"), record.args().to_string());
        let (file, line) = (record.file_static().unwrap_or_default(), record.line().unwrap_or_default());
        let mut queue = queue();
        if queue.entries.len() >= CAPACITY {
            queue.dropped += 1;
            return;
        }
        queue.entries.push_back((name, python_level(record.level()), now(), message, file, line));
        let tasks = queue.tasks.clone();
        drop(queue);
        tasks.iter().filter_map(Weak::upgrade).for_each(|task| task.emit_nowait("log", ()));
    }

    fn flush(&self) {}
}

/// Makes a task send the event `log` after each new record, until the task ends.
pub(super) fn subscribe(task: &Arc<TaskReporter>) {
    let tasks = &mut queue().tasks;
    tasks.retain(|task| task.strong_count() > 0);
    tasks.push(Arc::downgrade(task));
}

/// Sets the lowest level of Python's `logging` for which the core makes records.
#[pyfunction]
pub(super) fn set_log_level(level: i64) {
    // Only the first call succeeds, and the logger is always the same.
    let _ = log::set_logger(&Logger);
    let most_detailed = Level::iter().take_while(|one| i64::from(python_level(*one)) >= level).last();
    log::set_max_level(most_detailed.map_or(LevelFilter::Off, |one| one.to_level_filter().min(LevelFilter::Debug)));
}

/// Removes the oldest record from the queue, and returns it.
#[pyfunction]
pub(super) fn next_log_record() -> Option<Entry> {
    let mut queue = queue();
    queue.entries.pop_front().or_else(|| {
        let dropped = mem::take(&mut queue.dropped);
        (dropped > 0).then(|| {
            let message = format!("{dropped} records were dropped, because the log was not read in time");
            ("dcos_etcd".to_owned(), python_level(Level::Warn), now(), message, file!(), line!())
        })
    })
}

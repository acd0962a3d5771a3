//! Sends the events of a running task to Python, and cancels the task if Python requests it.
//!
//! A task never runs Python code. It sends events such as `progress` through a queue, and the Python code that waits
//! for the task calls the handler of each event. So no handler runs on the thread of a task.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::error::{Error, Result};
use crate::progress::{Progress, ProgressStage};
use crate::threads::CancelFlag;

/// Time between two progress events of a stage, and between two checks whether a task was cancelled. It is short enough
/// for a fast reaction to Ctrl-C.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A value that a task passes to Python: its result, or the tuple of arguments for the handler of an event. The task
/// does not have the GIL, so the thread that receives the value converts it.
pub(super) trait ValueForPython: Send + 'static {
    fn into_python_object(self: Box<Self>, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

impl<T: for<'py> IntoPyObject<'py> + Send + 'static> ValueForPython for T {
    fn into_python_object(self: Box<Self>, py: Python<'_>) -> PyResult<Py<PyAny>> {
        (*self).into_py_any(py)
    }
}

/// An event of a running task, for a handler in Python.
pub(super) struct TaskEvent {
    pub(super) handler_name: &'static str,
    pub(super) arguments: Box<dyn ValueForPython>,
    /// Dropping this sender signals to the waiting task that the Python handler has returned. Nothing is ever sent
    /// through the channel.
    pub(super) unhandled: Sender<()>,
}

/// Sends the events of a task, and reports whether the task was cancelled.
pub(super) struct TaskReporter {
    events: Sender<TaskEvent>,
    is_cancelled: CancelFlag,
    /// True if the task pauses while the handler of an event runs.
    pauses_for_event_handlers: bool,
    last_progress: Mutex<Option<(ProgressStage, Instant)>>,
}

impl TaskReporter {
    /// Creates a reporter and the queue of its events.
    pub(super) fn new(is_cancelled: CancelFlag, pauses_for_event_handlers: bool) -> (Self, Receiver<TaskEvent>) {
        let (events, queue) = channel();
        (Self { events, is_cancelled, pauses_for_event_handlers, last_progress: Mutex::default() }, queue)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Lets Python call a hook of a restore, and waits until it has returned. `handler_name` is `before_move` or
    /// `after_move`.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the hook has raised an exception, or if the task was cancelled.
    pub(super) fn call_move_hook(&self, handler_name: &'static str) -> Result<()> {
        self.send_event(handler_name, (), true)
    }

    /// Sends an event to its handler in Python. If `pauses_for_event_handlers` is set, waits until the handler has
    /// returned.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the task is cancelled.
    pub(super) fn send_event_with_optional_pause(
        &self,
        handler_name: &'static str,
        arguments: impl ValueForPython,
    ) -> Result<()> {
        self.send_event(handler_name, arguments, self.pauses_for_event_handlers)
    }

    /// Sends an event to its handler in Python, and does not wait for the handler. The event is lost if the task was
    /// cancelled.
    pub(super) fn send_event_without_pause(&self, handler_name: &'static str, arguments: impl ValueForPython) {
        let _ = self.send_event(handler_name, arguments, false);
    }

    /// Sends an event to its handler in Python. With `waits_for_handler`, waits until the handler has returned.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the task is cancelled.
    fn send_event(
        &self,
        handler_name: &'static str,
        arguments: impl ValueForPython,
        waits_for_handler: bool,
    ) -> Result<()> {
        let (unhandled, handled) = channel();
        let event = TaskEvent { handler_name, arguments: Box::new(arguments), unhandled };
        // Sending fails if Python has deleted the task. The task is then treated as cancelled.
        if self.is_cancelled() || self.events.send(event).is_err() {
            return Err(Error::Interrupted);
        }
        if !waits_for_handler {
            return Ok(());
        }
        while !self.is_cancelled() && handled.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {}
        if self.is_cancelled() { Err(Error::Interrupted) } else { Ok(()) }
    }
}

impl Progress for TaskReporter {
    fn should_continue_after_report(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> bool {
        // An event is sent for the first and the last report of a stage, and once every `POLL_INTERVAL`.
        let mut last_progress = self.last_progress.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent =
            |(last_stage, sent_at): (ProgressStage, Instant)| last_stage == stage && sent_at.elapsed() < POLL_INTERVAL;
        if total_bytes != Some(done_bytes) && last_progress.is_some_and(is_recent) {
            return !self.is_cancelled();
        }
        *last_progress = Some((stage, Instant::now()));
        drop(last_progress);
        self.send_event_with_optional_pause("progress", (stage.stage_name(), done_bytes, total_bytes)).is_ok()
    }
}

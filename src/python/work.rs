//! The Python class `StartableTask`, which is a task of the Rust core.
//!
//! A task runs on its own thread, without the GIL, and never runs Python code. It sends events such as `progress`
//! through a queue. The Python code that waits for the task calls [`PyStartableTask::next_event`], and calls the handler
//! of each event. Between the events, a coroutine awaits [`PyStartableTask::changed`].

use std::mem;
use std::panic::resume_unwind;
use std::path::Path;
use std::pin::pin;
use std::process;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::sync::MutexExt;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{interval, timeout};

use super::error::thread_error;
use super::location::{PyVariables, PyVisit, with_variables};
use super::logging;
use crate::base::error::{Error, Result};
use crate::base::progress::{Progress, ProgressStage};
use crate::base::threads::{CancelFlag, check_thread_limit, set_cancel_flag, spawn_named};

/// Time between two progress events of a stage, and between two checks whether a task was cancelled. It is short enough
/// for a fast reaction to Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time that [`PyStartableTask::next_event`] sleeps if a task has sent its last event but its thread is still ending.
/// Without the pause, the caller's polling loop would use a whole processor core.
const THREAD_END_PAUSE: Duration = Duration::from_micros(200);

type TaskResult = Result<Box<dyn PyValue>>;
/// Function that does the work of a task.
type TaskFunction = Box<dyn FnOnce(Arc<TaskReporter>) -> TaskResult + Send>;

enum TaskState {
    Unstarted(TaskFunction),
    Running {
        thread: JoinHandle<TaskResult>,
        /// The process that has the thread.
        pid: u32,
    },
    /// The thread of the task has ended, and its result was taken.
    Ended,
}

/// A Python object for a task of the Rust core. The task never starts by itself: it begins its work only when Python
/// calls [`start`](PyStartableTask::start). Most functions of the module `_core` return such a task.
#[pyclass(name = "StartableTask", module = "dcos_etcd._core", frozen)]
pub(super) struct PyStartableTask {
    state: Mutex<TaskState>,
    is_cancelled: CancelFlag,
    is_complete: AtomicBool,
    events: Mutex<TaskEventQueue>,
    /// True when the work has ended. Each event also counts as a change of this channel.
    has_ended: watch::Sender<bool>,
    /// Remembers which changes were made before the last call of [`PyStartableTask::changed`].
    seen: Mutex<watch::Receiver<bool>>,
}

/// Runs the requests of tasks, on the thread of each. Its connections stay open until it is dropped.
pub(super) struct TaskRuntime(Option<Runtime>);

impl TaskRuntime {
    pub(super) fn new() -> Result<Self> {
        let runtime = check_thread_limit().and_then(|()| Builder::new_current_thread().enable_all().build());
        Ok(Self(Some(runtime.map_err(Error::io("connecting to", Path::new("etcd")))?)))
    }

    /// Waits for `work`. After a cancellation, it may continue for `cleanup_time`.
    pub(super) fn run<T>(
        &self,
        reporter: &TaskReporter,
        cleanup_time: Duration,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.0.as_ref().ok_or(Error::Interrupted)?.block_on(run_cancellable(reporter, cleanup_time, work))
    }
}

impl Drop for TaskRuntime {
    /// The runtime ends in the background, because it would otherwise wait for DNS requests that get no answer.
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Announces the end of a task when it is dropped, so also after a panic.
struct EndGuard(watch::Sender<bool>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

#[derive(Default)]
struct TaskEventQueue {
    events: Option<Receiver<TaskEvent>>,
    /// Sender from the event that Python is handling now. The next call of [`PyStartableTask::next_event`] drops the
    /// sender, and so signals to the task that the event was handled.
    unhandled: Option<Sender<()>>,
}

impl PyStartableTask {
    /// Creates a task that reads and writes files. `work` must report progress regularly, so that the task can be
    /// cancelled.
    pub(super) fn blocking<T: PyValue>(work: impl FnOnce(&TaskReporter) -> Result<T> + Send + 'static) -> Self {
        Self::new(move |reporter| work(&reporter))
    }

    /// Creates a task that sends requests to servers. A cancelled task may continue for `cleanup_time`, for example to
    /// delete temporary files.
    pub(super) fn with_runtime<T: PyValue, F: Future<Output = Result<T>>>(
        cleanup_time: Duration,
        work: impl FnOnce(Arc<TaskReporter>) -> F + Send + 'static,
    ) -> Self {
        // Each task has its own Tokio runtime. So a task can pause while an event handler in Python starts and awaits
        // other tasks.
        Self::new(move |reporter| TaskRuntime::new()?.run(&reporter, cleanup_time, work(Arc::clone(&reporter))))
    }

    fn new<T: PyValue>(work: impl FnOnce(Arc<TaskReporter>) -> Result<T> + Send + 'static) -> Self {
        let function: TaskFunction = Box::new(move |reporter| {
            logging::subscribe(&reporter);
            Ok(Box::new(work(reporter)?))
        });
        let (has_ended, seen) = watch::channel(false);
        Self {
            state: Mutex::new(TaskState::Unstarted(function)),
            is_cancelled: Arc::default(),
            is_complete: AtomicBool::new(false),
            events: Mutex::default(),
            has_ended,
            seen: Mutex::new(seen),
        }
    }

    fn lock_state(&self) -> MutexGuard<'_, TaskState> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*state, TaskState::Running { pid, .. } if pid != process::id()) {
            // A forked child does not have the thread, so it must neither join nor detach it.
            mem::forget(mem::replace(&mut *state, TaskState::Ended));
        }
        state
    }

    /// Waits until the task has sent an event or has ended, counted from the previous call.
    pub(super) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changes = seen.clone();
        seen.mark_unchanged();
        async move { changes.changed().await.unwrap_or_default() }
    }

    /// Waits until the thread of the task has ended, and returns the result. Returns `None` if there is no thread,
    /// because the task was not started or its result was already returned. After this call, an unstarted task can no
    /// longer be started.
    fn join_thread(&self, py: Python<'_>) -> Option<TaskResult> {
        let TaskState::Running { thread, .. } = mem::replace(&mut *self.lock_state(), TaskState::Ended) else {
            return None;
        };
        let result = py.detach(|| thread.join()).unwrap_or_else(|panic| resume_unwind(panic));
        self.is_complete.store(result.is_ok(), Ordering::Relaxed);
        Some(result)
    }
}

#[pymethods]
impl PyStartableTask {
    /// Starts the task on a new thread. With `pauses`, the task waits while Python handles one of its events. Its
    /// stores use `variables` instead of the environment, and the clients of `visit`.
    #[pyo3(signature = (*, pauses, variables = None, visit = None))]
    fn start(
        &self,
        py: Python<'_>,
        pauses: bool,
        variables: Option<PyVariables>,
        visit: Option<PyVisit>,
    ) -> PyResult<()> {
        let mut state = self.lock_state();
        let TaskState::Unstarted(function) = mem::replace(&mut *state, TaskState::Ended) else {
            return Err(PyRuntimeError::new_err("this task was already started"));
        };
        let (reporter, events) = TaskReporter::new(Arc::clone(&self.is_cancelled), self.has_ended.clone(), pauses);
        self.events.lock().unwrap_or_else(PoisonError::into_inner).events = Some(events);
        let cancel_flag = Arc::clone(&self.is_cancelled);
        let end = EndGuard(self.has_ended.clone());
        let thread = spawn_named("dcos-etcd-work", move || {
            let _end = end;
            set_cancel_flag(cancel_flag);
            visit.inspect(|visit| visit.0.join());
            with_variables(variables.as_ref(), || function(Arc::new(reporter)))
        });
        let started = thread.map(|thread| *state = TaskState::Running { thread, pid: process::id() });
        drop(state);
        started.map_err(|error| thread_error(py, &error))
    }

    fn is_running(&self) -> bool {
        matches!(&*self.lock_state(), TaskState::Running { .. }) && !*self.has_ended.borrow()
    }

    /// Returns the name of the handler and the arguments of the next event, or `None` if there is no event. Python must
    /// handle an event before it calls this function again.
    ///
    /// With `wait_briefly`, the function waits at most 50 ms for an event. The time is short, so that Python can run
    /// signal handlers. Without `wait_briefly`, the function does not wait.
    #[pyo3(signature = (*, wait_briefly))]
    fn next_event(&self, py: Python<'_>, wait_briefly: bool) -> PyResult<Option<(&'static str, Py<PyAny>)>> {
        // The lock is taken with `lock_py_attached`, which releases the GIL while it waits. Otherwise, two threads that
        // call this function could block each other.
        let mut queue = self.events.lock_py_attached(py).unwrap_or_else(PoisonError::into_inner);
        queue.unhandled = None;
        let Some(events) = &mut queue.events else { return Ok(None) };
        let max_wait = if wait_briefly { POLL_INTERVAL } else { Duration::ZERO };
        let event = py.detach(move || {
            let event = events.recv_timeout(max_wait);
            // `recv_timeout` does not wait if the task has dropped its sender. Without a pause, the caller would keep a
            // CPU busy until the thread has ended.
            if wait_briefly && matches!(event, Err(RecvTimeoutError::Disconnected)) {
                sleep(THREAD_END_PAUSE);
            }
            event
        });
        let Ok(event) = event else { return Ok(None) };
        queue.unhandled = Some(event.unhandled);
        // Creating a Python object can start the garbage collector, which runs Python code. So no lock may be held.
        drop(queue);
        Ok(Some((event.handler_name, event.arguments.into_object(py)?)))
    }

    /// Cancels the task. A cancelled task may continue for a short time, for example to delete temporary files.
    fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Cancels the task and waits until it has ended. Returns true if the task succeeded in spite of the cancellation.
    fn shut_down(&self, py: Python<'_>) -> bool {
        self.cancel();
        drop(self.join_thread(py));
        self.is_complete.load(Ordering::Relaxed)
    }

    /// Waits until the task has ended, and returns its result.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let result = self.join_thread(py).ok_or_else(|| PyRuntimeError::new_err("this task has no result"))?;
        result?.into_object(py)
    }
}

/// Runs `work` until it ends or is cancelled. Cancelled work may continue for `cleanup_time`, for example to delete
/// temporary files.
async fn run_cancellable<T>(
    reporter: &TaskReporter,
    cleanup_time: Duration,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut work = pin!(work);
    let mut ticks = interval(POLL_INTERVAL);
    while !reporter.is_cancelled() {
        tokio::select! {
            result = &mut work => return result,
            _ = ticks.tick() => {}
        }
    }
    timeout(cleanup_time, work).await.unwrap_or(Err(Error::Interrupted))
}

/// A value that a task passes to Python: its result, or the tuple of arguments for the handler of an event. The task
/// does not have the GIL, so the thread that receives the value converts it.
pub(super) trait PyValue: Send + 'static {
    fn into_object(self: Box<Self>, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

impl<T: for<'py> IntoPyObject<'py> + Send + 'static> PyValue for T {
    fn into_object(self: Box<Self>, py: Python<'_>) -> PyResult<Py<PyAny>> {
        (*self).into_py_any(py)
    }
}

/// An event of a running task, for a handler in Python.
struct TaskEvent {
    handler_name: &'static str,
    arguments: Box<dyn PyValue>,
    /// Dropping this sender signals to the waiting task that the Python handler has returned. Nothing is ever sent
    /// through the channel.
    unhandled: Sender<()>,
}

/// Sends the events of a task, and reports whether the task was cancelled.
pub(super) struct TaskReporter {
    events: Sender<TaskEvent>,
    /// Wakes the coroutine that awaits the task.
    changes: watch::Sender<bool>,
    is_cancelled: CancelFlag,
    /// True if the task pauses while the handler of an event runs.
    pauses: bool,
    last_progress: Mutex<Option<(ProgressStage, Instant)>>,
}

impl TaskReporter {
    /// Creates a reporter and the queue of its events.
    fn new(is_cancelled: CancelFlag, changes: watch::Sender<bool>, pauses: bool) -> (Self, Receiver<TaskEvent>) {
        let (events, queue) = channel();
        (Self { events, changes, is_cancelled, pauses, last_progress: Mutex::default() }, queue)
    }

    fn is_cancelled(&self) -> bool {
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

    /// Sends an event to its handler in Python. If `pauses` is set, waits until the handler has returned.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the task is cancelled.
    pub(super) fn emit(&self, handler_name: &'static str, arguments: impl PyValue) -> Result<()> {
        self.send_event(handler_name, arguments, self.pauses)
    }

    /// Sends an event to its handler in Python, and does not wait for the handler. The event is lost if the task was
    /// cancelled.
    pub(super) fn emit_nowait(&self, handler_name: &'static str, arguments: impl PyValue) {
        let _ = self.send_event(handler_name, arguments, false);
    }

    /// Sends an event to its handler in Python. With `waits_for_handler`, waits until the handler has returned.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the task is cancelled.
    fn send_event(&self, handler_name: &'static str, arguments: impl PyValue, waits_for_handler: bool) -> Result<()> {
        let (unhandled, handled) = channel();
        let event = TaskEvent { handler_name, arguments: Box::new(arguments), unhandled };
        // Sending fails if Python has deleted the task. The task is then treated as cancelled.
        if self.is_cancelled() || self.events.send(event).is_err() {
            return Err(Error::Interrupted);
        }
        self.changes.send_modify(|_| ());
        if !waits_for_handler {
            return Ok(());
        }
        while !self.is_cancelled() && handled.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {}
        if self.is_cancelled() { Err(Error::Interrupted) } else { Ok(()) }
    }
}

impl Progress for TaskReporter {
    fn proceed(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> bool {
        // An event is sent for the first and the last report of a stage, and once every `POLL_INTERVAL`.
        let mut last_progress = self.last_progress.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent =
            |(last_stage, sent_at): (ProgressStage, Instant)| last_stage == stage && sent_at.elapsed() < POLL_INTERVAL;
        if total_bytes != Some(done_bytes) && last_progress.is_some_and(is_recent) {
            return !self.is_cancelled();
        }
        *last_progress = Some((stage, Instant::now()));
        drop(last_progress);
        self.emit("progress", (stage.name(), done_bytes, total_bytes)).is_ok()
    }
}

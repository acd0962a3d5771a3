//! Wakes an asyncio event loop when a task has sent an event or has ended.
//!
//! `pyo3-async-runtimes` turns the wait for a task into an asyncio future. Only the wait is such a future: the crate
//! cancels a future by dropping it, and a cancelled task must still clean up.
//!
//! The crate's Tokio runtime is global, so a forked child would inherit it without its threads. Here each awaited call
//! has a [`PyBridge`] with one thread instead. No other thread of the core runs Python code.

use std::any::Any;
use std::cell::RefCell;
use std::iter::once;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::task::{Context, Wake, Waker};

use futures::channel::oneshot;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use pyo3_async_runtimes::TaskLocals;
use pyo3_async_runtimes::generic::{ContextExt, JoinError, Runtime, future_into_py_with_locals};

use super::error::thread_error;
use super::work::PyStartableTask;
use crate::base::threads::spawn_named;

/// Keeps the bridges out of an interpreter that ends. Such an interpreter stops each thread that asks for the GIL, and
/// this aborts the process if the thread has Rust code on its stack.
#[pyclass(name = "Gate", module = "dcos_etcd._core", frozen)]
#[derive(Clone, Default)]
pub(super) struct PyGate {
    /// Each thread inside the gate holds a read lock.
    is_closed: Arc<RwLock<bool>>,
}

impl PyGate {
    /// Runs `function`, or returns `None` if the gate is closed or closing. It never waits: the caller may hold the GIL.
    fn pass<T>(&self, function: impl FnOnce() -> T) -> Option<T> {
        let is_closed = self.is_closed.try_read().ok()?;
        (!*is_closed).then(function)
    }
}

#[pymethods]
impl PyGate {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    /// Calls `function` while the gate is open, and does nothing afterwards.
    #[pyo3(signature = (function, /, *arguments))]
    fn call(&self, function: &Bound<'_, PyAny>, arguments: &Bound<'_, PyTuple>) -> PyResult<()> {
        self.pass(|| function.call1(arguments)).transpose().map(drop)
    }

    /// Closes the gate, and waits until all threads have left it.
    fn close(&self, py: Python<'_>) {
        py.detach(|| *self.is_closed.write().unwrap_or_else(PoisonError::into_inner) = true);
    }
}

/// The thread that completes the asyncio futures of one call. It ends when the bridge is closed and no wait is left.
#[pyclass(name = "Bridge", module = "dcos_etcd._core", frozen)]
pub(super) struct PyBridge {
    gate: PyGate,
    queue: Mutex<Option<Queue>>,
}

#[pymethods]
impl PyBridge {
    #[new]
    fn new(py: Python<'_>, gate: &PyGate) -> PyResult<Self> {
        let (queue, jobs) = channel();
        let thread_gate = gate.clone();
        spawn_named("dcos-etcd-wake", move || run_jobs(&jobs, &thread_gate))
            .map_err(|error| thread_error(py, &error))?;
        Ok(Self { gate: gate.clone(), queue: Mutex::new(Some(queue)) })
    }

    /// Returns a future of `event_loop` for [`PyStartableTask::changed`], or `None` if the gate is closed.
    fn wait<'py>(&self, task: &PyStartableTask, event_loop: Bound<'py, PyAny>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let queue = queue.ok_or_else(|| PyRuntimeError::new_err("this bridge is closed"))?;
        let (py, locals) = (event_loop.py(), TaskLocals::new(event_loop));
        let convert = || future_into_py_with_locals::<Executor, _, ()>(py, locals, task.changed().map(Ok));
        self.gate.pass(|| with_queue(queue, convert)).transpose()
    }

    fn close(&self) {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// The jobs of a bridge that are ready to be polled.
type Queue = Sender<Arc<Job>>;

thread_local! {
    /// The queue for new jobs. [`Runtime::spawn`] has no argument for it.
    static QUEUE: RefCell<Option<Queue>> = const { RefCell::new(None) };
}

fn with_queue<T>(queue: Queue, function: impl FnOnce() -> T) -> T {
    let outer = QUEUE.replace(Some(queue));
    let result = function();
    QUEUE.set(outer);
    result
}

/// Polls the jobs with the GIL, because they own Python objects. Without it, PyO3 would drop these under a global lock,
/// which a `fork` could copy while it is held.
fn run_jobs(jobs: &Receiver<Arc<Job>>, gate: &PyGate) {
    for first in jobs {
        gate.pass(|| Python::try_attach(|_| once(first).chain(jobs.try_iter()).for_each(Job::poll)));
    }
}

/// A future that `pyo3-async-runtimes` has spawned.
struct Job {
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    queue: Queue,
}

impl Job {
    fn poll(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut slot = self.future.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(future) = slot.as_mut() else { return };
        if with_queue(self.queue.clone(), || future.poll_unpin(&mut Context::from_waker(&waker))).is_ready() {
            *slot = None;
        }
    }
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        // The thread of the bridge receives as long as any job exists.
        let _ = self.queue.send(Arc::clone(&self));
    }
}

/// Runs the futures of `pyo3-async-runtimes` on the thread of the current bridge.
struct Executor;

impl Runtime for Executor {
    type JoinError = Dropped;
    type JoinHandle = BoxFuture<'static, Result<(), Dropped>>;

    fn spawn<F: Future<Output = ()> + Send + 'static>(future: F) -> Self::JoinHandle {
        let (done, joined) = oneshot::channel();
        let future = future.map(|()| done.send(()).unwrap_or_default()).boxed();
        if let Some(queue) = QUEUE.with_borrow(Clone::clone) {
            Arc::new(Job { future: Mutex::new(Some(future)), queue }).wake();
        }
        joined.map_err(|_| Dropped).boxed()
    }

    fn spawn_blocking<F: FnOnce() + Send + 'static>(function: F) -> Self::JoinHandle {
        // The crate only blocks for the GIL, and a job already has it.
        Self::spawn(async { function() })
    }
}

/// [`PyBridge::wait`] passes the event loop itself, so no job needs task-local data.
impl ContextExt for Executor {
    fn scope<F: Future<Output = R> + Send + 'static, R>(_: TaskLocals, future: F) -> BoxFuture<'static, R> {
        future.boxed()
    }

    fn get_task_locals() -> Option<TaskLocals> {
        None
    }
}

/// A job was dropped before its end.
struct Dropped;

impl JoinError for Dropped {
    fn is_panic(&self) -> bool {
        false
    }

    fn into_panic(self) -> Box<dyn Any + Send> {
        Box::new(self)
    }
}

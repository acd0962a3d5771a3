"""Runs tasks, for blocking functions and for coroutines.

Each function of the API checks its arguments and returns a `Task`. The decorator `make_blocking` turns it into a
function that runs the task and blocks the calling thread. `dcos_etcd.aio` awaits the same task.

A task of the Rust core runs on its own thread and never calls Python code. It sends events, and the code that waits
for the task calls their handlers.
"""

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from dataclasses import field
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, get_args
lazy import asyncio
lazy import inspect

from dcos_etcd._base.errors import present
from dcos_etcd._base.model import model
from dcos_etcd._base.notes import is_inner_call
from dcos_etcd._base.settings import SETTINGS, VISIT, Settings
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import ProgressArgument
from dcos_etcd._calls.callbacks import call_async, wrap_callbacks
from dcos_etcd._calls.defaults import applying_settings
from dcos_etcd._calls.progress import open_progress
from dcos_etcd._calls.results import log_warnings
from dcos_etcd._calls.signatures import Described, blame_argument, check_arguments, read_signature
from dcos_etcd._calls.waiting import CALLER, Caller, wait_for
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models._convert import build_model
lazy from dcos_etcd._calls.bridge import Bridge

if TYPE_CHECKING:
    from dcos_etcd import _core
    from dcos_etcd._core_types import Data

EventHandler = Callable[[str, tuple[Any, ...]], None]


class Task[R](ABC):
    """Work that was not started yet. It has ended when one of these methods returns or raises an exception."""

    @abstractmethod
    def run(self) -> R:
        """Do the work, and block the calling thread."""

    @abstractmethod
    async def run_async(self) -> R:
        """Do the work without blocking the event loop. A coroutine that is closed only cancels it."""


@model(kw_only=False)
class StartableTask[R](Task[R]):
    """A task of the Rust core that was not started yet.

    Attributes:
        core_task: The task of the Rust core.
        build_result: Converts the data that the core returns to the result for the caller.
        progress: The argument `progress` of the caller.
        handlers: The handler for each event other than `progress`, by event name. `None` ignores the event.
        completion_note: Says what the task has created. It is added to an exception that is raised after the task is
            complete, for example by a signal.
        ends_by_cancellation: True if a cancellation is the normal end of the task, which then saves its work. If this
            fails, the error of the task replaces the exception that has cancelled it.
        companion: Returns a context that is open for as long as the task runs.
        settings: Those of the call that has created it.
    """

    core_task: _core.StartableTask[object]
    build_result: Callable[[Any], R]
    progress: ProgressArgument = None
    handlers: Mapping[str, Callable[..., object] | None] = field(default_factory=dict[str, Any])
    completion_note: str | None = None
    ends_by_cancellation: bool = False
    companion: Callable[[], AbstractContextManager[None]] = nullcontext
    settings: Settings = field(default_factory=SETTINGS.get)

    if TYPE_CHECKING:
        # The fields can't express that `build_result` must accept the result of `core_task`.
        def __init__[Raw](
            self,
            core_task: _core.StartableTask[Raw],
            build_result: Callable[[Raw], R],
            progress: ProgressArgument = None,
            handlers: Mapping[str, Callable[..., object] | None] = ...,
            *,
            completion_note: str | None = None,
            ends_by_cancellation: bool = False,
        ) -> None: ...

    def run(self) -> R:
        __tracebackhide__ = True
        return run_task(self)

    async def run_async(self) -> R:
        if sys.is_finalizing():
            return self.run()  # no other thread can wake the loop any more
        core_task = self.core_task
        with closing(Bridge(core_task)) as bridge, self.open_handler() as dispatch:
            try:
                core_task.start(pauses=False, variables=self.settings.store_variables, visit=VISIT.get())
                is_running = True
                while is_running:
                    is_running = core_task.is_running()
                    while event := core_task.next_event(wait_briefly=False):
                        await call_async(dispatch, *event)
                        await asyncio.sleep(0)
                    if is_running:
                        await bridge.wait()
                return self.build_result(core_task.wait())
            except GeneratorExit:
                # A coroutine that is closed can't await anything, so it does not wait for the end of the task.
                core_task.cancel()
                raise
            except BaseException as error:
                core_task.cancel()
                while core_task.is_running() and not sys.is_finalizing():
                    # A second cancellation does not end the wait: the task first deletes its temporary files.
                    with suppress(asyncio.CancelledError):
                        await bridge.wait()
                self.abort(error)
                raise

    @contextmanager
    def open_handler(self) -> Generator[EventHandler]:
        """Yield the function that handles all events of `core_task`. At the end, the progress bar is removed."""
        with log.forwarding() as forward_log, open_progress(self.progress) as callback, self.companion():
            handlers: dict[str, Callable[..., object] | None] = {"progress": callback, **self.handlers}

            def dispatch(event_name: str, arguments: tuple[Any, ...]) -> None:
                forward_log()
                handler = handlers.get(event_name)
                if handler is not None:
                    handler(*arguments)

            yield dispatch

    def abort(self, error: BaseException) -> None:
        """Cancel the task and wait for its end. If it was already complete, add `completion_note` to the error."""
        if self.ends_by_cancellation:
            self._raise_failure(error)
        if self.core_task.shut_down() and self.completion_note is not None:
            error.add_note(self.completion_note)
            vars(error)["_is_after_completion"] = True

    def _raise_failure(self, cause: BaseException) -> None:
        self.core_task.cancel()
        while self.core_task.is_running():
            # A second signal can't shorten the wait, and its exception would hide the result.
            with suppress(KeyboardInterrupt, SystemExit):
                while self.core_task.is_running():
                    self.core_task.next_event(wait_briefly=True)
        try:
            self.core_task.wait()
        except (EtcdError, OSError) as failure:
            raise failure from cause
        except RuntimeError:
            pass  # the task has no result: it was never started, or `cause` is its error


class FollowedTask[R](Task[R]):
    """A task, and a short blocking step that gets its result or its error. A cancelled task has no such step.

    A text that the step returns becomes a note of the error.
    """

    def __init__(self, task: Task[R], follow: Callable[[R | Exception], str | None]) -> None:
        self.task, self.follow = task, follow

    def run(self) -> R:
        __tracebackhide__ = True
        try:
            result = self.task.run()
        except Exception as error:
            self._annotate(error)
            raise
        self.follow(result)
        return result

    async def run_async(self) -> R:
        try:
            result = await self.task.run_async()
        except Exception as error:
            await BlockingTask(partial(self._annotate, error)).run_async()
            raise
        await BlockingTask(partial(self.follow, result)).run_async()
        return result

    def _annotate(self, error: Exception) -> None:
        if note := self.follow(error):
            error.add_note(note)


class BlockingTask[R](Task[R]):
    """Short work in Python. A cancellation ends it at its next wait."""

    def __init__(self, work: Callable[[], R]) -> None:
        self.work = work

    def run(self) -> R:
        __tracebackhide__ = True
        return self.work()

    async def run_async(self) -> R:
        def work() -> R:
            CALLER.set(caller)
            return self.work()

        caller = Caller()
        running = asyncio.ensure_future(asyncio.to_thread(work))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            caller.is_cancelled = True
            while not running.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([running])
            running.exception()  # asyncio would log an error that nobody has read
            raise


def is_after_completion(error: BaseException) -> bool:
    """Return whether an exception has the `completion_note` of a task."""
    return hasattr(error, "_is_after_completion")


def run_task[R](task: StartableTask[R]) -> R:
    """Run a task, and block the calling thread until the task has ended."""
    core_task = task.core_task

    def has_ended(_seconds: float) -> bool:
        # Python runs signal handlers, for example for Ctrl-C, between two calls of `next_event`.
        if core_task.is_running() and (event := core_task.next_event(wait_briefly=True)):
            dispatch(*event)
        return not core_task.is_running()

    with task.open_handler() as dispatch:
        try:
            core_task.start(pauses=True, variables=task.settings.store_variables, visit=VISIT.get())
            wait_for(has_ended)
            return task.build_result(core_task.wait())
        except BaseException as error:
            task.abort(error)
            raise


def model_task[R](
    model: type[R], core_task: _core.StartableTask[Data[R]], progress: ProgressArgument = None
) -> StartableTask[R]:
    """Return a task whose result is converted to a model."""
    return StartableTask(core_task, partial(build_model, model), progress)


def run_quietly[R](result_type: type[R], core_task: _core.StartableTask[Data[R]]) -> R:
    """Run a task without progress, block the calling thread, and convert the result to the given type."""
    return run_task(model_task(result_type, core_task))


def run_raw[Raw](core_task: _core.StartableTask[Raw], progress: ProgressArgument = None) -> Raw:
    """Run a task, block the calling thread, and return the result as the core gives it."""
    return run_task(StartableTask(core_task, lambda result: result, progress))


def hide_frames[**P, R](function: Callable[P, R], *, has_settings: bool = False) -> Callable[P, R]:
    """Return a public function: it has `check_arguments`, and the traceback of an expected error ends at its caller.

    The warnings of its result are logged. A caller in this package, such as the command line, reports them itself.
    """
    checked = check_arguments(function)

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        is_inner = is_inner_call()
        try:
            if has_settings:
                with applying_settings(function, args, kwargs, is_inner=is_inner) as (listed, completed):
                    result = checked(*listed, **completed)
            else:
                result = checked(*args, **kwargs)
        except (EtcdError, OSError) as error:
            present(error)
            raise  # this adds no frame, and a notebook would show the last one
        if not is_inner:
            log_warnings(result)
        return result

    return call


def make_blocking[**P, R](function: Callable[P, Task[R]]) -> Callable[P, R]:
    """Turn a function that returns a task into a function that runs the task and returns its result."""
    create_task = function

    def describe() -> inspect.Signature:
        """Callers get a `Diagnosis`, and no `StartableTask[Diagnosis]`."""
        signature = read_signature(create_task)
        [result] = get_args(signature.return_annotation)
        return signature.replace(return_annotation=result)

    function = check_arguments(wrap_callbacks(Described(create_task, describe)))

    @wraps(function)
    def blocking(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        task = function(*args, **kwargs)
        try:
            return task.run()
        except (TypeError, AttributeError) as error:
            blame_argument(error, function, args, kwargs)
            raise

    return wraps(function)(hide_frames(blocking, has_settings=True))


def task_factory[**P, R](blocking_function: Callable[P, R]) -> Callable[P, StartableTask[R]]:
    """Return the function that `make_blocking` has wrapped. It creates the task, but does not run it."""
    function: Callable[P, StartableTask[R]] = blocking_function.__wrapped__  # type: ignore[attr-defined] # set by `wraps`
    return function

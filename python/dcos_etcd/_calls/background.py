"""Runs a task on another thread during a `with` block."""

import atexit
import threading
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import replace

from dcos_etcd._base.errors import present
from dcos_etcd._base.settings import using_settings
from dcos_etcd._calls.tasks import StartableTask, run_task


class _TaskThread:
    """A thread that runs a task.

    Attributes:
        error: The exception with which the task has ended, or `None`.
        settled: Set when the task sends the event `started`, and when the task ends.
    """

    def __init__(self, task: StartableTask[None]) -> None:
        self.error: BaseException | None = None
        self.settled = threading.Event()
        self._on_start = task.handlers["started"]
        self._task = replace(task, handlers={**task.handlers, "started": self._note_start})
        # If the `with` block never ends, an `atexit` handler stops the thread. It must be a daemon thread, because
        # Python waits for all other threads before it calls `atexit` handlers.
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        atexit.register(self._stop_at_exit)

    def _run(self) -> None:
        try:
            with using_settings(self._task.settings):
                run_task(self._task)
        except BaseException as error:  # noqa: BLE001 - the `with` block raises it
            self.error = error
            if isinstance(error, OSError):
                present(error)
        finally:
            self.settled.set()

    def _note_start(self) -> None:
        if self._on_start is not None:
            self._on_start()
        self.settled.set()

    def stop(self) -> None:
        """Cancel the task, and wait until it has ended."""
        self._task.core_task.cancel()
        self._thread.join()
        atexit.unregister(self._stop_at_exit)

    def _stop_at_exit(self) -> None:
        """Stop the task, and raise its exception, which Python then prints."""
        self._task.core_task.cancel()
        self._thread.join()
        if self.error is not None:
            raise self.error


@contextmanager
def in_background(task: StartableTask[None]) -> Generator[None]:
    """Run a task on another thread during a `with` block.

    The block begins after the task has sent the event `started`. Leaving the block cancels the task, and raises the
    task's exception if it has failed. If the block fails too, the block's exception is raised, with a note on the task.
    """
    thread = _TaskThread(task)
    try:
        thread.settled.wait()
        if thread.error is None:
            yield
    except BaseException as error:
        thread.stop()
        if thread.error is not None:
            error.add_note(f"the task in the background has failed too: {type(thread.error).__name__}: {thread.error}")
        raise
    thread.stop()
    if thread.error is not None:
        raise thread.error

"""Shows the state of a job in the textfile and the ping. A service does so on threads that don't wait for its steps."""

import threading
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import copy_context
from functools import partial

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls import log
from dcos_etcd._calls.results import log_problem
from dcos_etcd._calls.steps import Steps
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._calls.waiting import CALLER, Caller, CancelledError
from dcos_etcd._commands.job import state
from dcos_etcd._commands.job.failures import describe_failure
from dcos_etcd._commands.job.settings import JobSettings, split_address
from dcos_etcd._commands.job.state import JobState, Result
from dcos_etcd._commands.metrics import format_metrics, write_textfile
from dcos_etcd._commands.ping import send_result
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import FailedStep, JobReport
lazy from dcos_etcd._commands.job.server import listen

# The pauses between two looks at the state, between two writes of the textfile, and between two requests to the store.
LOOK_SECONDS, TEXTFILE_SECONDS, PROBE_SECONDS = 1.0, 5.0, 15.0


class Probe:
    """Asks a store whether it still answers. A run that hangs on it can't say so, and the next run can be hours away.

    Attributes:
        store: The repository, or `None` while it is not to be asked.
        archive: The file name of a backup that it is known to have.
    """

    def __init__(self, job_state: JobState, step: str, subject: str) -> None:
        self.store: _core.Store | None = None
        self.archive: str | None = None
        self._state, self._step, self._subject = job_state, step, subject
        self._due: float | None = None

    def ask(self) -> None:
        if (store := self.store) is not None:
            if self._due is None:
                self._due = clock.monotonic() + state.GRACE_SECONDS
                self._expect(self._due, "it does not answer")
            try:
                run_raw(_core.probe_repository(store, self.archive))
            except (EtcdError, OSError) as error:
                self._expect(self._due, describe_failure(self._step, error).message)
                return
        self._due = None
        self._state.settle(self._subject)

    def _expect(self, due: float, cause: str) -> None:
        failure = FailedStep(step=self._step, message=f"{self._subject} has been unavailable for a minute: {cause}")
        self._state.expect(self._subject, due - clock.monotonic(), failure)


class Monitor:
    """The outputs of one job.

    Attributes:
        own_probe: Asks the store of the job's repository.
        source_probe: Asks the store of the original, while a copy runs.
        on_return: Is called on another thread when overdue work has been done. The last result may be outdated then.
    """

    def __init__(self, job_state: JobState, settings: JobSettings) -> None:
        self._state, self._settings = job_state, settings
        self.own_probe = Probe(job_state, "repository", "the repository")
        self.source_probe = Probe(job_state, "copy", "the original")
        self.on_return: Callable[[], None] = lambda: None
        self._textfile_lock, self._ping_lock = threading.Lock(), threading.Lock()
        self._written: str | None = None
        self._pinged: tuple[int, frozenset[str]] = (0, frozenset())
        self._overdue: set[str] = set()

    def publish(self, result: Result) -> Result:
        """Make `result` the last one, and return it. If the textfile can't be written, it gets a failed step."""
        with self._textfile_lock:
            try:
                self._written = None
                self._write(result)
            except (EtcdError, OSError) as error:
                result = result._replace(report=result.report._add_failure(describe_failure("metrics", error)))
            self._state.result = result
        return result

    def ping(self) -> None:
        """Send the state, unless it was sent since the last run, and has the same problems as then."""
        with self._ping_lock:
            result = self._state.result
            if (reading := self._state.read(result)) is None:
                return
            current = (result.runs if result else 0, frozenset(error.id for error in reading.report._errors()))
            if current != self._pinged:
                self._pinged = current
                failure = reading.report._describe_failure()
                Steps(partial(send_result, url=self._settings.ping_url, failure=failure)).run()

    @contextmanager
    def watching(self) -> Generator[None]:
        """Keep all outputs current during a `with` block, and answer at `metrics_address`."""
        with ExitStack() as stack:
            if (address := self._settings.metrics_address) is not None:
                stack.enter_context(listen(split_address(address), self._format_metrics, self._list_problems))
            if self._settings.has_monitor:
                # Each has a thread, because each can hang: on a ping service, on a disk, or on a store.
                stack.enter_context(_repeating(self._look, LOOK_SECONDS))
                stack.enter_context(_repeating(self._renew_textfile, TEXTFILE_SECONDS))
                stack.enter_context(_repeating(self.own_probe.ask, PROBE_SECONDS))
                stack.enter_context(_repeating(self.source_probe.ask, PROBE_SECONDS))
            yield

    def _format_metrics(self, result: Result | None = None) -> str:
        return format_metrics(filter(None, [self._state.read(result)]))

    def _list_problems(self) -> list[str]:
        """Return why the service is not healthy. They are ids, because a message can quote a key."""
        if (reading := self._state.read()) is None:
            return ["no-result-yet"]
        return list(dict.fromkeys(error.id for error in reading.report._errors()))

    def _write(self, result: Result | None) -> None:
        if self._settings.textfile is not None and (metrics := self._format_metrics(result)) not in ("", self._written):
            write_textfile(clean_local_path("textfile", self._settings.textfile), metrics)
            self._written = metrics

    def _renew_textfile(self) -> None:
        # The next result reports a textfile that can't be written.
        with self._textfile_lock, suppress(EtcdError, OSError):
            self._write(None)

    def _look(self) -> None:
        overdue = {failure.step: failure for failure in self._state.list_overdue()}
        for step in overdue.keys() - self._overdue:
            [problem] = JobReport(failed_steps=(overdue[step],)).all_problems
            log_problem("job", problem, is_error=True)
        for step in self._overdue - overdue.keys():
            log.info("job", f"{step}-failed has ended")
            self.on_return()
        self._overdue = set(overdue)
        self.ping()


@contextmanager
def _repeating(work: Callable[[], None], seconds: float) -> Generator[None]:
    """Call `work` on a thread after each pause. The end of the `with` block cancels it."""
    caller, has_ended = Caller(), threading.Event()

    def repeat() -> None:
        CALLER.set(caller)
        with suppress(CancelledError):
            while not has_ended.wait(seconds):
                work()

    thread = threading.Thread(target=copy_context().run, args=(repeat,), name="dcos-etcd monitor", daemon=True)
    thread.start()
    try:
        yield
    finally:
        caller.is_cancelled = True
        has_ended.set()
        thread.join()

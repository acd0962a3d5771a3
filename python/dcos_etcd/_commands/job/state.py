"""The one state of a job, which `/healthz`, `/metrics`, the textfile and the ping all show.

It is the last result, and the work that is overdue at the moment of asking. So it changes even while the job's own
thread hangs on the store.
"""

import threading
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

from dcos_etcd._base import clock
from dcos_etcd._commands.metrics import Reading
from dcos_etcd.models import FailedStep, JobReport

GRACE_SECONDS = 60.0
"""The time for which etcd or the store may be away without an alert, so that a restart pages nobody."""

# The alerts that only say that something is long ago. With any other, saved changes may not be restorable.
_AGE_ALERTS = frozenset({"backup-too-old", "changes-not-recorded", "drill-too-old"})


class Result(NamedTuple):
    """A report of the job.

    Attributes:
        path: The repository.
        report: The steps of the last run, with the last check.
        checked_at: The Unix time of that check.
        runs: The number of runs so far. A check between two runs does not count.
    """

    path: str
    report: JobReport
    checked_at: float
    runs: int


class _Deadline(NamedTuple):
    at: float
    failure: FailedStep


class JobState:
    """Any thread can change it and read it.

    Attributes:
        result: The last result, or `None` before the first one.
    """

    def __init__(self, path: str, *, is_copy: bool) -> None:
        self.result: Result | None = None
        self._is_copy = is_copy
        self._start = Result(path, JobReport(), clock.unix_time(), 0)
        self._saved_until: datetime | None = None
        self._deadlines: dict[str, _Deadline] = {}
        self._lock = threading.Lock()

    def expect(self, work: str, seconds: float, failure: FailedStep) -> None:
        """Let `failure` count from `seconds` on, until `settle` or this method is called for the same `work`."""
        with self._lock:
            self._deadlines[work] = _Deadline(clock.monotonic() + seconds, failure)

    def settle(self, work: str) -> None:
        with self._lock:
            self._deadlines.pop(work, None)

    def note_saved(self, unix_time: float) -> None:
        """Note that a recorder has saved all changes until this time, and that they have a backup."""
        self._saved_until = datetime.fromtimestamp(int(unix_time), UTC)

    def list_overdue(self) -> tuple[FailedStep, ...]:
        with self._lock:
            return tuple(one.failure for one in self._deadlines.values() if clock.monotonic() >= one.at)

    def read(self, result: Result | None = None) -> Reading | None:
        """Return the state now, with the last result or with this one. Return `None` if nothing is known yet."""
        result, overdue = result or self.result, self.list_overdue()
        if result is None and not overdue:
            return None
        path, report, checked_at, _ = result or self._start
        report = replace(report, failed_steps=(*overdue, *report.failed_steps))
        reading = Reading.of_report(
            path, report, checked_at, role="copy" if self._is_copy or report._is_copy() else None
        )
        if (saved := self._saved_until) is None:
            return reading
        check, restorable = report.check, reading.restorable_until
        if restorable is not None and check is not None and _AGE_ALERTS.issuperset(one.id for one in check.alarms):
            restorable = max(restorable, saved)
        return reading._replace(changes_saved_until=saved, restorable_until=restorable)

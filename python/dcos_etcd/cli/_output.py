"""Exit statuses, and functions that print messages to stderr."""

import os
import stat
import sys
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from pathlib import Path
from typing import NamedTuple, TextIO

from dcos_etcd._base.errors import find_file_hint
from dcos_etcd._base.notes import get_notes
from dcos_etcd._base.output.commands import (
    PROGRAM,
    quote,
)
from dcos_etcd._base.output.formats import escape_text
from dcos_etcd.cli._terminal import terminal_width
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._base.bugs import describe_bug
lazy from dcos_etcd._base.output.prose import wrap_prose
lazy from dcos_etcd._base.output.text import colorize
lazy from dcos_etcd.cli._json import format_outcome

DONE = 0
FAILED = 1
USAGE = 2
INTERRUPTED = 130  # 128 + SIGINT
BROKEN_PIPE = 141  # 128 + SIGPIPE

# These notes only say that a path could not be used, as the error itself does.
_OBVIOUS_ACTIONS = (
    "while accessing", "while backing up to", "while creating", "while creating a file in", "while listing",
    "while opening", "while opening directory", "while reading directory",
)  # fmt: skip

IS_QUIET = ContextVar("IS_QUIET", default=False)
"""True if the running command prints no report and no progress (`--quiet`)."""

IS_DEBUG = ContextVar("IS_DEBUG", default=False)
"""True if a bug is printed with its traceback (`--debug`)."""


class UsageError(Exception):
    """An invalid command line or environment variable. The program exits with status 2."""

    error_id = "usage"

    def __init__(self, message: str, hint: str | None = None) -> None:
        super().__init__(message)
        self.hint = hint


@contextmanager
def as_usage_error() -> Generator[None]:
    """Report an invalid setting as a mistake in the command line."""
    try:
        yield
    except InvalidArgumentError as error:
        raise UsageError(error.message, error._shell_hint) from None


class Failure(NamedTuple):
    """An error that was printed. `cause` is the exception, or the class that stands for it, and gives the id."""

    cause: BaseException | type[BaseException]
    message: str
    hint: str | None = None


FailedReport = Callable[[str, str], dict[str, object]]


class Outcome:
    """What a command leaves for the end of its JSON output, when the exit status is known.

    Attributes:
        is_json: True until the end of the JSON output is printed. False if the output has another format.
        has_archive: True if stdout is reserved for an archive, so that JSON goes to stderr.
        reports: The reports.
        failure: The last error.
        skipped: What `--dry-run` has left out.
        note: What the command has done, for an error while the reports are printed.
        failed_report: As in `Spec`.
        job_failure: The problems that a single run of the job has reported, or `None` if it has not failed.
        after_report: The work that follows the output and the ping, such as storing that an event was reported.
    """

    def __init__(self) -> None:
        self.is_json = self.has_archive = False
        self.reports: list[object] = []
        self.failure: Failure | None = None
        self.skipped: list[str] = []
        self.note: str | None = None
        self.failed_report: FailedReport | None = None
        self.job_failure: str | None = None
        self.after_report: list[Callable[[], None]] = []


OUTCOME: ContextVar[Outcome] = ContextVar("OUTCOME")


def current_outcome() -> Outcome:
    return OUTCOME.get(None) or Outcome()


def print_json(report: object) -> None:
    """Print a report as a line of JSON when the command ends, with the key `ok`."""
    current_outcome().reports.append(report)


def end_output(status: int) -> None:
    """Print the end of the JSON output, once, and flush stdout."""
    outcome = current_outcome()
    if outcome.is_json:
        outcome.is_json = False
        with failure_note(outcome.note) if outcome.note else nullcontext():
            parts = (outcome.reports, outcome.failure, outcome.skipped, outcome.failed_report)
            for line in format_outcome(*parts, is_ok=status == DONE):
                (write_line if outcome.has_archive else print)(line)
    if sys.stdout is not None:
        sys.stdout.flush()


def would(action: str) -> None:
    """Say what `--dry-run` leaves out: on stderr, and in the key `would` of the JSON report."""
    current_outcome().skipped.append(action)
    if not IS_QUIET.get():
        print_stderr("dry run", f"would {action}")


def describe_error(error: BaseException) -> tuple[str, str | None] | None:
    """Return the message and the hint that the command line prints for an error.

    Return `None` for an unexpected exception, which is a bug.
    """
    if isinstance(error, UsageError):
        return str(error), error.hint
    if isinstance(error, EtcdError):
        # An error about a revision of a repository has its own advice.
        return error.message, None if error._reason else error._shell_hint
    if isinstance(error, OSError) and error.strerror:
        notes = "".join(map(_format_note, get_notes(error)))
        prefix = "" if error.filename is None else f"{os.fsdecode(error.filename)}: "
        return f"{prefix}{error.strerror}{notes}", getattr(error, "_shell_hint", find_file_hint(error))
    return None


def _format_note(note: str) -> str:
    """Format a note of a file error. The core words its failed action so that the path could follow."""
    if note in _OBVIOUS_ACTIONS:
        return ""
    lacks_object = note.startswith("while ") and note.endswith((" in", " of", " to", " for"))
    return f" ({note} it)" if lacks_object else f" ({note})"


def report_error(error: BaseException) -> int:
    """Print an error and its hint to stderr, and return the exit status."""
    message_and_hint = describe_error(error)
    if message_and_hint is None:
        _print_bug(error)
        return FAILED
    print_error(error, *message_and_hint)
    return USAGE if isinstance(error, (UsageError, InvalidArgumentError)) else FAILED


def _print_bug(error: BaseException) -> None:
    hint = f"please report it, with the output of '{PROGRAM} --version'"
    if IS_DEBUG.get():
        sys.excepthook(type(error), error, error.__traceback__)
    else:
        hint += "; --debug shows the traceback"
    print_error(error, describe_bug(error), hint)


def print_error(cause: BaseException | type[BaseException], message: str, hint: str | None = None) -> None:
    """Print an error and its hint to stderr, and keep them for the JSON output."""
    current_outcome().failure = Failure(cause, message, hint)
    print_stderr("error", message)
    if hint:
        print_stderr("hint", hint)


def print_stderr(label: str, message: str) -> None:
    """Write a message to stderr after a label, such as `error`. `--quiet` hides none: it can be about lost data."""
    write_line(format_message(label, message, terminal_width(sys.stderr)))


def format_message(label: str, message: str, width: int | None = None) -> str:
    """Return a message as one line for scripts and logs, or wrapped for a terminal of this width."""
    prefix = "hint: " if label == "hint" else f"{PROGRAM}: {label}: "
    # Spaces are kept, because they can be part of a quoted name.
    text = escape_text(" ".join(filter(None, map(str.strip, message.split("\n")))))
    if width is None:
        return prefix + text
    wrapped = wrap_prose(prefix, text, width, indent=2)
    return colorize(wrapped, "warning") if label == "warning" else wrapped


def write_line(line: str) -> None:
    """Write a line to stderr, if this is possible."""
    if sys.stderr is None:
        return
    try:
        print(line, file=sys.stderr, flush=True)
    except OSError:
        # stderr can't be written, for example because its disk is full. The exit status still shows whether the command
        # failed.
        silence(sys.stderr)


def print_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        print_stderr("warning", warning)


def print_messages(problems: Iterable[Problem]) -> None:
    """Print problems as `warnings` has them, without the ids that only the monitors of a job need."""
    print_warnings(problem.message for problem in problems)


def print_problems(problems: Iterable[Problem]) -> None:
    print_warnings(map(str, problems))


def print_warning(warning_id: str, message: str) -> None:
    """Print a new warning, whose id is in the table of the core."""
    print_problems([make_problem(warning_id, message)])


def warn_about_mode(private_key_path: str) -> None:
    """Print a warning if every user can read a private key. Read access for the group of the file is not checked."""
    try:
        mode = Path(private_key_path).stat().st_mode
    except OSError:  # the error is reported later, when the file is opened
        return
    if stat.S_ISREG(mode) and mode & stat.S_IROTH:
        advice = f"run: chmod o-r {quote(private_key_path)}"
        print_warning("setting-doubtful", f"every user can read the private key {private_key_path}; {advice}")


def print_quiet_failure(reason: str) -> None:
    """Print the reason for exit status 1 as an error if `--quiet` hides the report that would show it."""
    if IS_QUIET.get():
        print_stderr("error", reason)


@contextmanager
def failure_note(note: str) -> Generator[None]:
    """Add a note to any exception in the `with` block, such as "the archive x.tar.gz is complete"."""
    try:
        yield
    except BaseException as error:
        error.add_note(note)
        raise
    current_outcome().note = note


def set_hint(error: EtcdError | OSError, hint: str) -> None:
    """Give an error a hint that depends on the command line. Its class, and so its id and exit status, stay."""
    vars(error)["_shell_hint"] = hint


def silence(stream: TextIO) -> None:
    """Redirect a stream to /dev/null, so that Python does not report its buffered data as an error at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())

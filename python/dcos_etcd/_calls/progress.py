"""Converts the argument `progress` of the API functions to a callback for the Rust core.

`True` shows the progress as one line of text in a terminal or a notebook. A function is called with `Progress` objects.
"""

import os
import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Any, Literal
lazy import inspect
lazy import shutil

from dcos_etcd._base import clock
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._calls.arguments import ProgressArgument
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Progress

Stage = Literal["receive", "read", "check", "write", "sync"]
CoreCallback = Callable[[Stage, int, int | None], object]

_LABELS = {"receive": "receiving", "read": "reading", "check": "checking", "write": "writing", "sync": "syncing"}
_BAR_LENGTH = 20
# The progress line appears only after this number of seconds. Most calls are faster, and a line that disappears at once
# would only distract.
_DELAY_SECONDS = 0.5

_has_line = False


@contextmanager
def open_progress(progress: ProgressArgument) -> Generator[CoreCallback | None]:
    """Yield the callback for the Rust core, or `None` if the progress is not shown or reported.

    A progress line is shown only in a notebook, or if stderr is a terminal. It is removed at the end.
    """
    if progress is None or progress is False:
        yield None
    elif progress is True:
        with open_line() as show_text:
            yield None if show_text is None else _line_callback(show_text)
    else:
        check_callback(progress)
        yield lambda stage, done, total: progress(Progress(stage=stage, done=done, total=total))


@contextmanager
def forward_progress(progress: ProgressArgument) -> Generator[Callable[[Progress], object]]:
    """Yield a function that shows or reports the `Progress` of tasks which run on another thread."""
    with open_progress(progress) as callback:
        yield lambda event: callback and callback(event.stage, event.done, event.total)


def check_callback(progress: object) -> None:
    if inspect.iscoroutinefunction(progress):
        raise InvalidArgumentError("progress: a coroutine function can't be used; pass a plain function")
    if not callable(progress):
        raise InvalidArgumentError(f"progress: {progress!r} is neither a bool nor callable")


@contextmanager
def open_line() -> Generator[Callable[[str], object] | None]:
    """Yield a function that replaces the text of a line in a notebook or terminal, or `None` if there is neither."""
    ipython: Any = sys.modules.get("IPython")
    shell = ipython.get_ipython() if ipython else None
    if getattr(shell, "kernel", None) is not None:
        line = import_module("IPython.display").display({"text/plain": ""}, raw=True, display_id=True)
        try:
            yield lambda text: line.update({"text/plain": text}, raw=True)
        finally:
            # In a notebook, an empty HTML output replaces the progress line. So a saved notebook does not contain it.
            line.update({"text/html": "", "text/plain": ""}, raw=True)
    # `sys.stderr` is `None` if the process was started without standard error, for example as a daemon.
    elif sys.stderr is not None and sys.stderr.isatty() and os.environ.get("TERM") not in ("dumb", "unknown"):
        is_removed = False

        def show_text(text: str) -> None:
            # `diff` removes the line before its work ends, to print the differences.
            if not is_removed:
                _redraw(text)

        try:
            yield show_text
        finally:
            is_removed = True
            clear_progress_line()
    else:
        yield None


def clear_progress_line() -> None:
    """Remove the progress line from the terminal, so that other text can follow. The next progress shows it again."""
    if _has_line:
        _redraw("")


def _redraw(text: str) -> None:
    global _has_line  # noqa: PLW0603 - a process has one stderr
    _has_line = bool(text)
    shortened = text[: shutil.get_terminal_size().columns - 1]
    # A backup must not fail because its terminal was closed.
    with suppress(OSError):
        sys.stderr.write(f"\r\x1b[K{shortened}")
        sys.stderr.flush()


def _line_callback(show_text: Callable[[str], object]) -> CoreCallback:
    start_times: dict[str, float] = {}

    def show_progress(stage: Stage, done_bytes: int, total_bytes: int | None) -> None:
        now = clock.monotonic()
        elapsed_seconds = now - start_times.setdefault(stage, now)
        if now - min(start_times.values()) < _DELAY_SECONDS:
            return
        show_text(f"{_LABELS.get(stage, stage)} {_format_bar(done_bytes, total_bytes, elapsed_seconds)}")

    return show_progress


def _format_bar(done_bytes: int, total_bytes: int | None, elapsed_seconds: float) -> str:
    """Format the progress as a bar with the size, the speed and the remaining time, as far as they are known."""
    bytes_per_second = done_bytes / elapsed_seconds if elapsed_seconds else 0.0
    speed = f", {format_size(int(bytes_per_second))}/s" if bytes_per_second else ""
    if not total_bytes:
        return f"{format_size(done_bytes)}{speed}"
    bar = "#" * (_BAR_LENGTH * done_bytes // total_bytes)
    remaining = f", {(total_bytes - done_bytes) / bytes_per_second:.0f} s left" if bytes_per_second else ""
    return f"[{bar:-<{_BAR_LENGTH}}] {format_size(done_bytes)} of {format_size(total_bytes)}{speed}{remaining}"

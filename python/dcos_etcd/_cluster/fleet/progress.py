"""Shows the progress of all machines of a recovery in one line."""

from collections.abc import Callable, Generator
from contextlib import contextmanager
from typing import TypeAlias

from dcos_etcd._calls.progress import check_callback, open_line
from dcos_etcd.models import RecoveryProgress

ProgressArgument: TypeAlias = bool | Callable[[RecoveryProgress], object] | None


@contextmanager
def open_progress(progress: ProgressArgument) -> Generator[Callable[[RecoveryProgress], object]]:
    """Yield the function that gets each event. `True` draws a line in a terminal or a notebook."""
    if progress is not None and not isinstance(progress, bool):
        check_callback(progress)
        yield progress
    elif progress:
        with open_line() as show_text:
            yield _ignore if show_text is None else _line_callback(show_text)
    else:
        yield _ignore


def _ignore(_event: RecoveryProgress) -> None:
    pass


def _line_callback(show_text: Callable[[str], object]) -> Callable[[RecoveryProgress], None]:
    texts: dict[str | None, str] = {}

    def show(event: RecoveryProgress) -> None:
        texts.pop(None, None)
        part = f" {100 * event.done // event.total}%" if event.total else ""
        obstacle = f", but {event.obstacle}" if event.obstacle else ""
        texts[event.host] = f"{event.host or 'backup'}: {event.step}{part}{obstacle}"
        show_text(" | ".join(texts.values()))

    return show

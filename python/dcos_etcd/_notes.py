"""Adds notes to exceptions, also in Python 3.10, whose exceptions have no method `add_note`."""


def add_note(error: BaseException, note: str) -> None:
    """Add a note to an exception. Python 3.11 and later print it below the message."""
    existing: list[str] = error.__dict__.setdefault("__notes__", [])
    existing.append(note)


def get_notes(error: BaseException) -> tuple[str, ...]:
    return tuple(getattr(error, "__notes__", ()))

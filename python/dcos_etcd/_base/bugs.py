"""Describes an unexpected exception in one line."""

import traceback

from dcos_etcd._base.notes import get_notes


def describe_bug(error: BaseException) -> str:
    """Return a message with the type of the exception, and the last line of this package that it passed.

    That is enough for a report, even if the bug can't be reproduced. The text of the exception is left out, because it
    can be long, and can contain keys or passwords. Its notes stay, because they say what the command has already done.
    """
    place = ""
    for frame, line in traceback.walk_tb(error.__traceback__):
        module = str(frame.f_globals.get("__name__"))
        if module.startswith("dcos_etcd."):
            place = f" in {module}, line {line}"
    return "; ".join((f"this is a bug in dcos-etcd: unexpected {type(error).__name__}{place}", *get_notes(error)))

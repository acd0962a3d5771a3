"""Formats the end of the output of `-w json`: the reports with their verdict `ok`, or an object for the error."""

import re
from collections.abc import Callable, Mapping, Sequence
from errno import EDQUOT, ENOSPC
from itertools import takewhile
from typing import Any

from dcos_etcd import exceptions
from dcos_etcd._base.output.formats import dump_json, to_json_value

_Failure = tuple[BaseException | type[BaseException], str, str | None]

_FORMAT_FLAG = re.compile(r"(?:-[wo]=?|--write-out=|--output=)(.+)")
_FORMAT_FLAGS = ("-w", "-o", "--write-out", "--output")

OTHER_IDS: dict[type[BaseException], str] = {
    FileNotFoundError: "file-not-found",
    PermissionError: "permission-denied",
    OSError: "io",
    KeyboardInterrupt: "interrupted",
    SystemExit: "terminated",
}
"""The ids of built-in exceptions. The first class that fits counts."""


def asks_for_json(arguments: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Return whether a command line that can't be parsed chooses JSON."""
    words = list(takewhile("--".__ne__, arguments))
    chosen = environment.get("ETCDCTL_WRITE_OUT", "")
    for before, word in zip(["", *words], words, strict=False):
        if re.fullmatch("--json(=[1tT].*)?", word):
            chosen = "json"
        elif before in _FORMAT_FLAGS:
            chosen = word
        elif found := _FORMAT_FLAG.fullmatch(word):
            chosen = found[1]
    return chosen.lower() == "json"


def error_id(error: type[BaseException]) -> str:
    """Return the id of an exception class. That of `dcos_etcd.exceptions` is its public name, which never changes."""
    name = next((one.__name__ for one in error.__mro__ if one.__module__ == exceptions.__name__), None)
    if name is not None:
        words = re.findall("[A-Z][a-z]*", name.removesuffix("Error"))
        return "failed" if name == "EtcdError" else "-".join(words).lower()
    default: str = getattr(error, "error_id", "internal")
    return next((text for base, text in OTHER_IDS.items() if issubclass(error, base)), default)


def format_outcome(
    reports: Sequence[object],
    failure: _Failure | None,
    skipped: Sequence[str],
    failed_report: Callable[[str, str], dict[str, object]] | None,
    *,
    is_ok: bool,
) -> list[str]:
    """Return the reports with `ok`. An error is a key of the last report, and is its own object only without one."""
    documents = [{**to_json_value(report), "ok": is_ok} for report in reports]
    if not is_ok and (failure or not documents):
        error = _describe(*failure or (exceptions.EtcdError, "the command has failed", None))
        if documents:
            documents[-1]["error"] = error
        else:
            verdict = failed_report(error["id"], error["message"]) if failed_report else {}
            documents = [{"ok": False, "error": error, **to_json_value(verdict)}]
    if skipped and documents:
        documents[-1]["would"] = skipped
    return list(map(dump_json, documents))


def _describe(cause: BaseException | type[BaseException], message: str, hint: str | None) -> dict[str, Any]:
    if isinstance(cause, type):
        return {"id": error_id(cause), "message": message, "hint": hint}
    # `diff` replaces the hint of an error by raising a usage error from it.
    if error_id(type(cause)) == "usage" and isinstance(cause.__cause__, exceptions.EtcdError):
        cause = cause.__cause__
    if isinstance(cause, exceptions.RiskError):
        return {**_describe(type(cause), message, hint), "risks": to_json_value(cause.risks)}
    is_full = isinstance(cause, OSError) and cause.errno in (ENOSPC, EDQUOT)
    return _describe(exceptions.NoDiskSpaceError if is_full else type(cause), message, hint)

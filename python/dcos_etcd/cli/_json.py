"""Formats the end of the output of `-w json`: the reports with their verdict `ok`, or an object for the error."""

import re
from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile
from typing import Any

from dcos_etcd import exceptions
from dcos_etcd._base.errors import error_id
from dcos_etcd._base.output.formats import dump_json, to_json_value

_Failure = tuple[BaseException | type[BaseException], str, str | None]

_FORMAT_FLAG = re.compile(r"(?:-[wo]=?|--write-out=|--output=)(.+)")
_FORMAT_FLAGS = ("-w", "-o", "--write-out", "--output")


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
    # `diff` replaces the hint of an error by raising a usage error from it.
    if error_id(cause) == "usage" and isinstance(earlier := getattr(cause, "__cause__", None), exceptions.EtcdError):
        cause = earlier
    risks = {"risks": to_json_value(cause.risks)} if isinstance(cause, exceptions.RiskError) else {}
    return {"id": error_id(cause), "message": message, "hint": hint, **risks}

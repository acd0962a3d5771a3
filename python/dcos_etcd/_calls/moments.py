"""Converts the arguments `at` and `revision`, which choose the data of one point in time."""

import re
from dataclasses import replace
from datetime import UTC, date, datetime, time, timedelta
from typing import Literal, TypeAlias

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import option
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    StrPath,
    check_revision,
    check_text,
    core_path,
    parse_argument,
    read_identities,
)
from dcos_etcd._calls.quantities import UnknownFormError
from dcos_etcd._calls.tasks import StartableTask
from dcos_etcd._calls.times import TypedTime, is_newest, parse_time, time_ago
from dcos_etcd._calls.zones import doubt_zone
from dcos_etcd.exceptions import InvalidArgumentError
lazy from dcos_etcd.models import StoredBackup

Time: TypeAlias = datetime | date | timedelta | str | None
Revision: TypeAlias = int | Literal["latest"] | None
Revisions: TypeAlias = int | tuple[int, int | None] | str
Source: TypeAlias = str | tuple[str, str, str]
Window: TypeAlias = tuple[int | None, int | None, int | None, int | None]


@model(kw_only=False)
class Moment:
    """The data that the core reads from a snapshot or a repository.

    Attributes:
        at: The time in full seconds since 1970, or `_core.LATEST` for the newest recorded data.
        revision: The revision.
        is_relative: True if the same argument means another time later, as `2h` does.
        backup: The name of a backup, and the error message for the case that the repository does not list it.
        is_history: True if `at` is no time, and stands for a timeline.
    """

    at: int | None = None
    revision: int | None = None
    is_relative: bool = False
    backup: tuple[str, str] | None = None
    is_history: bool = False

    def source(self, path: StrPath) -> Source:
        """Return the snapshot or repository for a task of the core."""
        return core_path(path) if self.backup is None else (core_path(path), *self.backup)


def locate(source: Source, identity: IdentityFiles | _core.Identities = None) -> StartableTask[str]:
    """Find the path or URL of a source. It differs from the given one for the name of a backup."""
    return StartableTask(_core.locate_source(source, identities=read_identities(identity)), str)


def choose_moment(
    at: Time, revision: Revision, suffix: str = "", *, name: str = "at", only_reads: bool = False
) -> Moment:
    """Check `at` and `revision`. In messages, `suffix` follows their names, as in `at_a`, and `at` is `name`.

    Outside UTC, a time needs a zone, unless the command `only_reads`.
    """
    number = None if revision is None or is_newest(revision) else check_revision(revision, f"revision{suffix}")
    if isinstance(at, str) and at.isascii() and (history := _core.parse_history(at.strip())) is not None:
        return Moment(history, number, is_history=True)
    if isinstance(at, str):
        text = at
        try:
            at = parse_time(text)
        except UnknownFormError as error:
            check_text(f"{name}{suffix}", text)
            refusal = f"{option(name + suffix)}: {error}, or the name of a backup in the repository, or of a timeline"
            return Moment(revision=number, backup=(text.strip(), refusal))
        except ValueError as error:
            raise InvalidArgumentError(f"{name}{suffix}: {error}") from None
    elif isinstance(at, timedelta):
        at = time_ago(abs(at.total_seconds()))
    if at is None or is_newest(at):
        is_latest = number is None and (at is not None or revision is not None)
        return Moment(_core.LATEST if is_latest else None, number)
    return replace(_place(name + suffix, at, only_reads=only_reads), revision=number)


def _place(name: str, at: object, *, only_reads: bool) -> Moment:
    # If the class was defined under freezegun, `isinstance` is true for every `datetime`.
    if type(at) is TypedTime:
        seconds, doubt, is_relative = max(0, int(at.timestamp())), at.doubt, at.is_relative
    elif isinstance(at, date):
        (seconds, doubt), is_relative = _to_seconds(name, at), False
    else:
        raise _refuse_type(name, at)
    if doubt and not only_reads:
        raise InvalidArgumentError(f"{option(name)}: {doubt}")
    if doubt:
        local = datetime.fromtimestamp(seconds, UTC).astimezone()
        log.notice("call", f"a time without a zone counts as local time ({local.tzname()}): {local.isoformat()}")
    return Moment(seconds, is_relative=is_relative)


def _to_seconds(name: str, at: date) -> tuple[int, str | None]:
    """Convert a time object, and say why it is ambiguous. Without a zone, it may be from `now` or from `utcnow`."""
    try:
        plain = _to_plain(at)
        seconds = max(0, int(plain.timestamp()))
        doubt = doubt_zone(str(at), plain, plain) if plain.utcoffset() is None else None
    except OverflowError, ValueError, TypeError, OSError:
        raise InvalidArgumentError(f"{name}: {at} is out of range") from None
    return seconds, doubt and f"{doubt}. Pass that as text, or a datetime with tzinfo"


def _refuse_type(name: str, value: object) -> InvalidArgumentError:
    advice = 'pass a datetime, a timedelta, or text such as "2h ago"'
    if isinstance(value, StoredBackup):
        advice = f"for the data of this backup, pass {name}=backup.name"
    return InvalidArgumentError(f"{name}: {type(value).__name__} is not a time; {advice}")


def choose_time(name: str, time: Time, *, only_reads: bool) -> Moment:
    """Check an argument such as `since`, which has the forms of `at` except for the name of a backup."""
    if not isinstance(time, str | date | timedelta | None):
        raise InvalidArgumentError(
            f'{name}: {type(time).__name__} is not a time; pass a datetime, or text such as "2h"'
        )
    parsed = parse_argument(name, parse_time, time) if isinstance(time, str) else time
    return choose_moment(parsed, None, name=name, only_reads=only_reads)


def choose_window(since: Time, until: Time, revisions: Revisions | None, *, only_reads: bool) -> Window:
    """Check the arguments that choose changes."""
    earliest = choose_time("since", since, only_reads=only_reads)
    latest = choose_time("until", until, only_reads=only_reads)
    start, end = int(datetime.now(UTC).timestamp()) if earliest.at == _core.LATEST else earliest.at, latest.at
    if start is not None and end is not None and start > end:
        raise InvalidArgumentError(f"{option('since')} is later than {option('until')}; swap them")
    first, last = (None, None) if revisions is None else check_revisions("revisions", revisions)
    return start, end, first, last


def check_revisions(name: str, revisions: Revisions) -> tuple[int, int | None]:
    """Return the first and the last revision of `38`, `(38, 45)` or `"38-45"`. `"38-"` has no last one."""
    bounds: tuple[object, ...] = tuple(revisions) if isinstance(revisions, (tuple, list)) else (revisions, revisions)
    if isinstance(revisions, str):
        found = re.fullmatch(r"\s*([0-9]{1,30})(?:(?:-|\.\.)([0-9]{0,30}))?\s*", revisions)
        bounds = (found[1], found[1] if found[2] is None else found[2] or None) if found else ()
    if len(bounds) != 2:  # noqa: PLR2004 - a pair
        raise InvalidArgumentError(f"{name}: {revisions!r} is neither one revision nor a range such as 38-45")
    first, last = check_revision(bounds[0], name), None if bounds[1] is None else check_revision(bounds[1], name)
    if last is not None and last < first:
        raise InvalidArgumentError(f"{name}: the range ends before it begins; write {last}-{first}")
    return first, last


def _to_plain(at: date) -> datetime:
    """Return a plain `datetime` in full seconds, also for a `date` or a `Timestamp` of pandas."""
    if not isinstance(at, datetime):
        return datetime.combine(at, time())
    return datetime(at.year, at.month, at.day, at.hour, at.minute, at.second, tzinfo=at.tzinfo, fold=at.fold)

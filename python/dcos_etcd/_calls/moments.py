"""Converts the arguments `at` and `revision`, which choose the data of one moment."""

from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Literal, TypeAlias

from dcos_etcd import _core
from dcos_etcd._calls.arguments import check_revision
from dcos_etcd.exceptions import InvalidArgumentError

Time: TypeAlias = datetime | Literal["now"] | None
Revision: TypeAlias = int | Literal["latest"] | None


class AssumedUtc(datetime):
    """A time in UTC that was typed without a time zone on the command line."""


class TimeAgo(datetime):
    """A time that was typed as an age, such as `2h`, on the command line."""


@dataclass(frozen=True)
class Moment:
    """The data that the core reads from a snapshot or a repository.

    Attributes:
        at: The time in full seconds since 1970, or `_core.LATEST` for the newest recorded data.
        revision: The revision.
        warnings: How a time without a zone was read.
    """

    at: int | None = None
    revision: int | None = None
    warnings: tuple[str, ...] = ()


def choose_moment(at: Time, revision: Revision, suffix: str = "") -> Moment:
    """Check `at` and `revision`. In messages, `suffix` follows their names, as in `at_a`."""
    number = None if revision is None or revision == "latest" else check_revision(revision, f"revision{suffix}")
    if at is None or at == "now":
        is_latest = number is None and (at is not None or revision is not None)
        return Moment(_core.LATEST if is_latest else None, number)
    if not isinstance(at, datetime):
        raise InvalidArgumentError(f'at{suffix}: {at!r} is neither a datetime nor "now"')
    try:
        return Moment(max(0, int(at.timestamp())), number, _zone_notes(at))
    except (OverflowError, ValueError):
        raise InvalidArgumentError(f"at{suffix}: {at} is out of range") from None


def _zone_notes(time: datetime) -> tuple[str, ...]:
    """Say how a time without a zone was read: as UTC on the command line, and as local time in Python."""
    is_utc = isinstance(time, AssumedUtc)
    if time.utcoffset() is not None and not is_utc:
        return ()
    local = time.astimezone()
    given, in_utc = (f"{one:%Y-%m-%d %H:%M:%S}" for one in (time, time.astimezone(timezone.utc)))
    if not is_utc:
        reading = f"local time ({local:%Z}), which is {in_utc} UTC" if local.utcoffset() else "local time, which is UTC"
    elif local.utcoffset():
        reading = f"UTC, which is {local:%Y-%m-%d %H:%M:%S %Z} here"
        meant = time.replace(tzinfo=None).astimezone()
        reading += f"; for the local time, write {meant.isoformat()}"
    else:
        reading = "UTC"
    return (f"{given} has no time zone, and was read as {reading}",)

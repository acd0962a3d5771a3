"""Finds the moment that a time on the clock of a zone means. Errors are `ValueError`, as in `quantities`."""

import re
import sys
import time
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from pathlib import Path
lazy from zoneinfo import ZoneInfo

from dcos_etcd._calls.quantities import UnknownFormError

LOCAL = "local"
"""The name for the zone of this machine."""

SYSTEM_ZONES = Path("/usr/share/zoneinfo")

_ZONE_NAME = re.compile(r"[\w+-]+(/[\w+-]+)+", re.ASCII)

_UTC_NAMES = ("Z", "UT", "UTC", "GMT")

# Hours east of UTC, for the abbreviations that the time zone database uses today.
HOURS: dict[str, tuple[float, ...]] = {
    "WET": (0,), "WEST": (1,), "BST": (1,), "CET": (1,), "CEST": (2,), "EET": (2,), "EEST": (3,), "MSK": (3,),
    "WAT": (1,), "CAT": (2,), "SAST": (2,), "EAT": (3,), "IDT": (3,), "PKT": (5,), "WIB": (7,), "WITA": (8,),
    "WIT": (9,), "HKT": (8,), "JST": (9,), "KST": (9,), "AWST": (8,), "ACST": (9.5,), "ACDT": (10.5,), "AEST": (10,),
    "AEDT": (11,), "NZST": (12,), "NZDT": (13,), "NST": (-3.5,), "NDT": (-2.5,), "AST": (-4,), "ADT": (-3,),
    "EST": (-5,), "EDT": (-4,), "MST": (-7,), "MDT": (-6,), "PDT": (-7,), "AKST": (-9,), "AKDT": (-8,), "HST": (-10,),
    "CST": (-6, -5, 8), "CDT": (-5, -4), "PST": (-8, 8), "IST": (1, 2, 5.5),
}  # fmt: skip

OFFSET = r"[+-](?:[0-9]{4}|[0-9]{1,2}(?::[0-9]{2}(?::00)?)?)"
"""The pattern of an offset from UTC, such as `+01:00`, `+0100` or `+1`."""


def is_known(name: str) -> bool:
    """Return whether a word is meant as a time zone."""
    return "/" in name or name.upper() in (LOCAL.upper(), *_UTC_NAMES, *HOURS, *map(str.upper, time.tzname))


def contradicts(name: str, offset: str) -> bool:
    """Return whether the word after an offset names another zone, as in `+0100 UTC`, or is no zone."""
    if name.isalpha() and name.upper() not in _UTC_NAMES:
        return name.islower()
    return _find(name) != _find(offset)


def today(name: str, now: datetime) -> date:
    """Return the date that the calendars of a zone show."""
    is_local = name.upper() not in _UTC_NAMES and name.isalpha() and name.upper() in map(str.upper, time.tzname)
    return now.astimezone(None if is_local else _find(name)).date()


def _find(name: str) -> tzinfo | None:
    """Return the zone of an offset, an abbreviation or a name such as `Europe/Berlin`, or `None` for the local zone.

    An abbreviation that the local zone uses is not considered here, see `place`.
    """
    if name.lower() == LOCAL:
        return None
    if name.upper() in _UTC_NAMES:
        return UTC
    if re.fullmatch(OFFSET, name):
        digits = "".join(name[1:].split(":")[:2])
        hours, minutes = (int(digits[:-2]), int(digits[-2:])) if digits[2:] else (int(digits), 0)
        if hours > 14 or minutes > 59:  # noqa: PLR2004 - the limits of real zones
            raise ValueError(f"no time zone has the offset {name}; write one such as +01:00")
        return timezone(timedelta(hours=hours, minutes=minutes) * (-1 if name[0] == "-" else 1))
    if "/" in name:
        return _load(name)
    zones = [timezone(timedelta(hours=hours)) for hours in HOURS.get(name.upper(), ())]
    if len(zones) == 1:
        return zones[0]
    if zones:
        offsets = " or ".join(str(zone).removeprefix("UTC") for zone in zones)
        raise ValueError(f"several time zones are called {name}; write {offsets} in its place")
    raise UnknownFormError(
        f"the time zone {name} is unknown; write an offset such as +01:00, or a name such as Europe/Berlin"
    )


def _load(name: str) -> tzinfo:
    """Read a zone by its name. Python's own zones come before the machine's, which CentOS 7 no longer updates.

    `ZoneInfo` alone is not enough: a moved Python, as in the bundle, searches only the directory that it was built for.
    """
    for spelling in (name, name.title()) if _ZONE_NAME.fullmatch(name) else ():
        with suppress(KeyError, ValueError, OSError):
            return ZoneInfo(spelling)
        for directory in (Path(sys.base_prefix, "share/zoneinfo"), SYSTEM_ZONES):
            with suppress(ValueError, OSError), (directory / spelling).open("rb") as file:
                return ZoneInfo.from_file(file, key=spelling)
    raise ValueError(f"this machine has no time zone {name}; check the name, or write an offset such as +01:00")


def place(wall: datetime, name: str) -> datetime:
    """Return the moment at which the clocks of a zone show the naive time `wall`."""
    if name.upper() not in _UTC_NAMES and name.isalpha():
        # The abbreviation of the local zone also decides between the two times at the end of summer time.
        named = [one for one in readings(wall, None) if (one.tzname() or "").upper() == name.upper()]
        if len(named) == 1:
            return named[0]
    zone = _find(name)
    times = readings(wall, zone)
    if len(times) == 1:
        return times[0]
    problem = "occurs twice" if times else "does not exist"
    where = "here" if zone is None else f"in {name}"
    raise ValueError(f"{wall} {problem} {where}, because the clocks were changed; write {_spell(wall, zone)}")


def doubt_zone(given: str, wall: datetime, local: datetime) -> str | None:
    """Return why a time without a zone is ambiguous, unless it is the same moment in UTC and here.

    People mean their own clock, but servers and this program print UTC. `wall` is the naive time if UTC was meant, and
    `local` if the local zone was meant. They differ for a time without a date, because each zone has its own today.
    """
    if _folds(local, None) == _folds(wall, UTC):
        return None
    return (
        f"{given} has no time zone, and this machine does not use UTC; write {_spell(local, None)} for the local "
        f"time, or {wall.isoformat()}Z for UTC"
    )


def _spell(wall: datetime, zone: tzinfo | None) -> str:
    """Write a naive time with the offset of a zone, or with both offsets if the clocks were changed at that time."""
    offsets = [datetime.fromtimestamp(seconds, UTC).astimezone(zone).utcoffset() for seconds in _folds(wall, zone)]
    return " or ".join(wall.replace(tzinfo=timezone(offset or timedelta())).isoformat() for offset in offsets)


def readings(wall: datetime, zone: tzinfo | None) -> list[datetime]:
    """Return all moments at which the clocks of a zone show `wall`: none or two if they were changed at that time."""
    times = (datetime.fromtimestamp(seconds, UTC).astimezone(zone) for seconds in _folds(wall, zone))
    return [one for one in times if one.replace(tzinfo=None) == wall]


def _folds(wall: datetime, zone: tzinfo | None) -> list[float]:
    return sorted({wall.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1)})

"""Parses a time as people type it and as programs print it; see docs/values.md.

The whole text must match one form, and nothing is guessed: a wrong moment would restore the wrong data. Neither
`fromisoformat` nor `strptime` is used, because they depend on the version of Python and on the locale. Errors are
`ValueError`, as in `quantities`.
"""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from typing import Literal

from dcos_etcd._calls import zones
from dcos_etcd._calls.quantities import UnknownFormError, parse_duration, tidy

_MONTHS = (
    "january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
    "december",
)  # fmt: skip
_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MAX_LEN = 200

_WEEKDAY = rf"(?:(?P<weekday>{'|'.join(f'{name}|{name[:3]}' for name in _WEEKDAYS)})\.?,? )?"
_MONTH = rf"(?P<month>{'|'.join(f'{name}|{name[:3]}' for name in _MONTHS)}|sept)\.?"
_DAY = r"(?P<day>\d\d?)(?:st|nd|rd|th|\.)?"
_YEAR = r"(?P<year>\d{4})"
_NAMED_DAY = r"(?P<named>today|yesterday)"
# The zone `America/Lima` does not begin with the word `am`.
_HALF = r"(?: ?(?P<half>[ap])\.?m(?![a-z]*/)\.?)"
# An hour alone is a time only before `am` or `pm`.
_CLOCK = rf"(?P<hour>\d\d?)(?::(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,]\d+)?)?|(?= ?[ap]\.?m)){_HALF}?"
_DIGITS = r"(?P<hour>\d\d)(?:(?P<minute>\d\d)(?:(?P<second>\d\d)(?:[.,]\d+)?)?)?"
_NAME = r"(?![ap]m\b)[a-z]{2,5}|z|[a-z]+(?:/[\w+-]+){1,2}"
# Go and JavaScript print an offset, and then a name for it.
_ZONE = rf"(?: ?(?:(?:utc|gmt)?(?P<offset>{zones.OFFSET})(?: (?P<label>[a-z]{{3,5}}|[+-]\d+)| ?[(\[][\w /+-]+[)\]])?|(?P<zone>{_NAME})))?"  # noqa: E501
_AT = r",? (?:at )?"
_ISO_DATE = rf"{_YEAR}(?P<mark>[-/.]?)(?P<month>\d\d|(?<!\d)\d(?!\d))(?P=mark)(?P<day>\d\d|(?<!\d)\d(?!\d))"
_ISO_DATES = (_ISO_DATE, rf"{_YEAR}-?w(?P<week>\d\d)-?(?P<day>[1-7])")
_WORD_DATES = (rf"{_MONTH} {_DAY}", rf"{_DAY}[ /-]{_MONTH}")
_FORMS = (
    *(rf"{day}(?:[t_/@,-]|{_AT}){clock}{_ZONE}" for day in _ISO_DATES for clock in (_CLOCK, _DIGITS)),
    rf"(?=\d{{14}}(?!\d)){_ISO_DATE}{_DIGITS}{_ZONE}",
    *(rf"{day}(?: (?P<zone>{_NAME}))?" for day in (*_ISO_DATES, _NAMED_DAY)),
    *(rf"{day}(?:,?[ /-]{_YEAR})?(?:(?:{_AT}|:){_CLOCK})?(?:(?<=:\d\d)|(?![+-])){_ZONE}" for day in _WORD_DATES),
    *(rf"{day} {_CLOCK}{_ZONE} {_YEAR}" for day in _WORD_DATES),
    rf"{_MONTH} {_DAY} {_CLOCK} {_YEAR}{_ZONE}",
    rf"(?:{_NAMED_DAY}{_AT})?{_CLOCK}{_ZONE}",
    rf"{_CLOCK} {_NAMED_DAY}{_ZONE}",
    rf"[iwef](?P<month>\d\d)(?P<day>\d\d) {_CLOCK}{_ZONE}",  # klog
)

# Lines of logs, and other text around a time. The first group is the time.
_LINES = (
    r"(\S+ \S+) [CEWNIDT] \| .*",  # etcd 3.4
    r"([IWEF]\d{4} [\d:.]+) \d+ \S+:\d+\].*",  # klog
    r"(.+?\d(?:Z| [A-Z]+)?) [\w.-]+ [\w.@()-]+\[\d+\]:.*",  # journalctl
    r"(\S+\.\d{3}Z) (?:[A-Z]+ \[|dcos-etcdctl: ).*",  # --verbose, and record
    r'(?:.*[{,] ?)?"ts": ?"?([^",}]+).*',  # etcd
    r"(?:.*\bsince )?(.+); [\w. ]+ ago",  # systemctl
    r"(.+) m=[+-][\d.]+",  # Go
    r"\[(.+)\]",
)


class TypedTime(datetime):
    """A time in UTC, in full seconds, that was given as text or as an age.

    Attributes:
        is_relative: True if the same text means another moment later.
        doubt: Why the text is ambiguous without a zone. The time is then that of the local zone.
    """

    is_relative: bool = False
    doubt: str | None = None


def is_newest(value: object) -> bool:
    """Return whether a time or a revision is the word for the newest recorded data."""
    return isinstance(value, str) and tidy(value).lower() in ("now", "latest")


def parse_time(text: str, now: datetime | None = None) -> TypedTime | Literal["now"]:
    """Convert a time or an age. A time in the future is refused, because its zone is often not the meant one."""
    now = now or datetime.now(UTC)
    words = tidy(text)
    if is_newest(words):
        return "now"
    if words.lower() == "yesterday":
        return _typed(now - timedelta(days=1), is_relative=True)
    words = _cut_line(words)
    found = _read_unix(words) or _read_calendar(words, now)
    if found is None:
        return time_ago(_read_age(text, words), now)
    if found > now:
        advice = "Give the time in UTC, or with a time zone such as 2026-12-17T07:00:00+01:00"
        if found.is_relative and words[0].isdigit() and ":" in words[:3]:
            advice = f"For the day before, write 'yesterday {words}'"
        raise ValueError(f"{_stamp(found)} is in the future; it is now {_stamp(now)}. {advice}")
    return found


def time_ago(seconds: float, now: datetime | None = None) -> TypedTime | Literal["now"]:
    """Return the time so many seconds ago, but not before 1970."""
    now = (now or datetime.now(UTC)).replace(microsecond=0)
    return _typed(now - timedelta(seconds=min(seconds, now.timestamp())), is_relative=True) if seconds else "now"


def _typed(moment: datetime, *, is_relative: bool = False) -> TypedTime:
    utc = moment.astimezone(UTC).replace(microsecond=0)
    typed = TypedTime.combine(utc, utc.timetz())
    typed.is_relative = is_relative
    return typed


def _stamp(moment: datetime) -> str:
    return moment.astimezone(UTC).isoformat(timespec="seconds").replace("+00:00", "Z")


def _cut_line(words: str) -> str:
    """Return the time in a line of a log, or else the text itself."""
    start = words[: 2 * _MAX_LEN]
    found = next(filter(None, (re.fullmatch(line, start, re.ASCII) for line in _LINES)), None)
    return (found[1] if found else words).removesuffix(",")


def _read_unix(words: str) -> TypedTime | None:
    """Read seconds since 1970. Without `@`, the number must be from 2014 to 2033, so that it is no date or revision."""
    if found := re.fullmatch(r"@(\d{1,11})(?:[.,]\d+)?|(1[4-9]\d{8})(?:[.,]\d+|(?:\d{3}){1,3})?", words, re.ASCII):
        return _typed(_EPOCH + timedelta(seconds=int(found[1] or found[2])))
    if re.fullmatch(r"1\.[4-9]\d{8,}e\+09", words, re.ASCII):  # the log of etcdctl
        return _read_unix(words.replace(".", "")[:10])
    return None


def _read_age(text: str, words: str) -> float:
    found = re.fullmatch(r"(?i)(?:now ?)?- ?(.+)|(.+) ago|([^:]+)", words)
    with suppress(UnknownFormError):
        return parse_duration(next(filter(None, found.groups())) if found else "")
    if re.match(r"\d\d?([/.-])\d\d?\1\d\d(?:\d\d)?(?:$|,? )", words):
        raise ValueError(f"the order of day and month in {text!r} is not certain; write the year first: 2026-12-17")
    if ends := re.fullmatch(r"(\S+Z) (?:to |- |\.\. )?(\S+Z)(?: .*)?", words):
        raise ValueError(f"{text!r} is a range; write one time, such as {ends[1]} or {ends[2]}")
    what = "a time, but may be a revision" if words.isdecimal() else "a time"
    raise UnknownFormError(f"{text!r} is not {what}; write 2026-12-17T06:00:00Z, or 2h for two hours ago")


def _read_calendar(words: str, now: datetime) -> TypedTime | None:
    """Read a date, a time of the day, or both. Return `None` if the text has another form."""
    matches = (re.fullmatch(_WEEKDAY + form, words, re.ASCII | re.IGNORECASE) for form in _FORMS)
    found = next(filter(None, matches), None) if len(words) <= _MAX_LEN else None
    if found is None:
        return None
    fields = {name: value for name, value in found.groupdict().items() if value}
    zone = fields.get("offset") or fields.get("zone")
    if "zone" in fields and "hour" not in fields and not zones.is_known(fields["zone"]):
        return None
    if "label" in fields and zones.contradicts(fields["label"], fields["offset"]):
        raise ValueError(f"{words!r} has two different time zones; remove {fields['offset']} or {fields['label']}")
    wall = _wall(words, fields, zones.today(zone or "UTC", now))
    local = wall if zone else _wall(words, fields, zones.today(zones.LOCAL, now))
    doubt = None if zone else zones.doubt_zone(repr(words), wall, local)
    if doubt and len(zones.readings(local, None)) != 1:  # the clocks were changed in that hour
        raise ValueError(doubt)
    moment = zones.place(local, zones.LOCAL) if doubt else zones.place(wall, zone or "UTC")
    typed = _typed(moment, is_relative="year" not in fields)
    typed.doubt = doubt
    return typed


def _wall(words: str, fields: dict[str, str], today: date) -> datetime:
    """Return the naive time that the fields of a form name."""
    try:
        wall = datetime.combine(_date(fields, today), _clock(fields))
    except ValueError:
        raise ValueError(f"{words!r} is not in the calendar or on the clock; check its numbers") from None
    if wall.year < _EPOCH.year:
        raise ValueError(f"{words!r} is before 1970; check the year")
    if wall.date() > date.max - timedelta(days=3):  # in another zone, this can be the year 10000
        raise ValueError(f"{words!r} is out of range; check the year")
    weekday = _WEEKDAYS[wall.weekday()]
    if not weekday.startswith(fields.get("weekday", "").lower()):
        raise ValueError(f"{words!r} does not fit {wall.date()}, which is a {weekday.title()}; write the meant date")
    return wall


def _date(fields: dict[str, str], today: date) -> date:
    if "day" not in fields:
        return today - timedelta(days=fields.get("named", "").lower() == "yesterday")
    day = int(fields["day"])
    if "week" in fields:
        return date.fromisocalendar(int(fields["year"]), int(fields["week"]), day)
    name = fields["month"].lower()
    month = int(name) if name.isdigit() else [one[:3] for one in _MONTHS].index(name[:3]) + 1
    if "year" in fields:
        return date(int(fields["year"]), month, day)
    # In January, December is the last one. But tomorrow is a mistake, and not a day of last year.
    latest = today + timedelta(days=30)
    return date(latest.year - ((month, day) > (latest.month, latest.day)), month, day)


def _clock(fields: dict[str, str]) -> time:
    hour, minute, second = (int(fields.get(name, 0)) for name in ("hour", "minute", "second"))
    if "half" in fields:
        hour = (12, *range(1, 12)).index(hour) + (12 if fields["half"].lower() == "p" else 0)
    return time(hour, minute, second)

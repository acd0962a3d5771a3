"""Parses durations, rates, sizes and whole numbers as people type them; see docs/values.md.

Each parser raises `ValueError` with the cause and a fix. The caller adds the name of the flag or argument.
"""

import re

MAX_SECONDS = 3e9
"""About 95 years. A longer limit means the same, but does not fit into all clocks and timers."""

_HOUR, _DAY = 3600.0, 86400.0
_SECONDS_PER_UNIT = {
    name: seconds
    for seconds, names in (
        (1e-9, "ns nsec nanosecond nanoseconds"),
        (1e-6, "us \u00b5s \u03bcs usec microsecond microseconds"),
        (1e-3, "ms msec millisecond milliseconds"),
        (1.0, "s sec secs second seconds"),
        (60.0, "m min mins minute minutes"),
        (_HOUR, "h hr hrs hour hours"),
        (_DAY, "d day days"),
        (7 * _DAY, "w wk wks week weeks"),
    )
    for name in names.split()
}
_CALENDAR_UNITS = ("mo", "month", "months", "y", "yr", "yrs", "year", "years")
_NUMBER = r"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)"
_GROUPED = r"[1-9][0-9]{0,2}(?P<mark>[, _'])[0-9]{3}(?:(?P=mark)[0-9]{3})*"
_DURATION_PART = rf"({_NUMBER}) ?([A-Za-z\u00b5\u03bc]+)"
_MAX_LEN = 200

_QUOTES = ('""', "''", "``", "\u201c\u201d", "\u2018\u2019", "\u201e\u201c", "\u00ab\u00bb")
_TYPOGRAPHY = {
    **dict.fromkeys((0x200B, 0x200E, 0x200F, 0xFEFF)),
    **dict.fromkeys((0x2010, 0x2011, 0x2013, 0x2212), "-"),
}

_TRUE = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_FALSE = frozenset({"0", "f", "F", "FALSE", "false", "False"})


class UnknownFormError(ValueError):
    """The text has none of the known forms. A plain `ValueError` means a known form with a wrong or unclear value."""


def tidy(text: str) -> str:
    """Remove what a copy from a document adds: quotes, invisible marks, and other kinds of spaces and hyphens."""
    text = " ".join(text.translate(_TYPOGRAPHY).split())
    return text[1:-1].strip() if text[:1] + text[-1:] in _QUOTES else text


def parse_duration(text: str) -> float:
    """Convert a duration such as `1m30s`, `2 days` or `PT5M` to seconds, from 0 to `MAX_SECONDS`."""
    words = _spell_units(tidy(text))
    if words == "0":
        return 0.0
    is_list = len(words) <= _MAX_LEN and re.fullmatch(rf"(?:{_DURATION_PART} ?)+", words)
    parts: list[tuple[str, str]] = re.findall(_DURATION_PART, words) if is_list else []
    if not parts or any(unit.lower() not in (*_SECONDS_PER_UNIT, *_CALENDAR_UNITS) for _, unit in parts):
        raise _explain_duration(text, words)
    for number, unit in parts:
        if unit == "M":
            raise ValueError(f"{text!r} can mean minutes or months; write {number}min, or days such as 30d")
        if unit.lower() in _CALENDAR_UNITS:
            raise ValueError(f"{text!r} is not exact, because months and years differ; write days, such as 30d or 365d")
    return min(sum(float(number) * _SECONDS_PER_UNIT[unit.lower()] for number, unit in parts), MAX_SECONDS)


def parse_window(text: str) -> float:
    """Convert a duration that decides which backups are deleted.

    In restic, whose flags have the same names, `6m` is six months. So `m` counts as minutes only after hours or before
    seconds, as in `1h30m`.
    """
    seconds = parse_duration(text)
    parts = re.findall(_DURATION_PART, _spell_units(tidy(text)))
    sizes = [None, *(_SECONDS_PER_UNIT[unit.lower()] for _, unit in parts), None]
    for before, (number, unit), after in zip(sizes, parts, sizes[2:], strict=False):
        if unit == "m" and float(number) and before != _HOUR and after != 1:
            raise ValueError(
                f"{number}m can mean minutes or months; write {number}min for minutes, or {float(number) * 30:.0f}d "
                "for months"
            )
    return seconds


def _spell_units(text: str) -> str:
    """Rewrite ISO 8601, the text of a `timedelta` and English lists as numbers with units."""
    if iso := re.fullmatch(r"P([0-9.YMWD]*)(?:T([0-9.HMS]+))?", text):
        return iso[1].replace("M", "mo") + (iso[2] or "").lower().replace("m", "min")
    text = re.sub(r"(?<![0-9:])([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)$", r"\1h\2m\3s", text)
    text = re.sub(r"(?i)^(?:an?|one) (?=[a-z])", "1 ", text)
    return re.sub(r"(?i)(?<=[a-z])(?:,? and |, ?)(?=[0-9])", " ", text)


def _explain_duration(text: str, words: str) -> ValueError:
    if re.fullmatch(_NUMBER, words):
        return UnknownFormError(f"{text!r} has no unit; write {words}s, {words}min, {words}h or {words}d")
    if re.fullmatch(r"[0-9]+,[0-9]+ ?[A-Za-z]+", words):
        return _comma_error(text, words)
    return UnknownFormError(f"{text!r} is not a duration; write 500ms, 5s, 1m30s, 2h, 7d or 1w")


def _comma_error(text: str, words: str) -> ValueError:
    return ValueError(
        f"the comma in {text!r} is ambiguous; write {words.replace(',', '.')} or {words.replace(',', '')}"
    )


def parse_rate(text: str) -> int:
    """Convert a rate such as `20 MiB/s`, `1.5G` or `800k` to bytes per second. `k` is 1000 and `Ki` is 1024."""
    words = tidy(text)
    found = re.fullmatch(
        rf"(?P<number>{_NUMBER}|{_GROUPED}|[0-9]+,[0-9]+) ?(?:(?P<prefix>[kmgt])(?P<binary>i)?)? ?"
        r"(?P<unit>b|bytes?|bits?)?(?P<per>ps| ?/ ?s(?:ec|econd)?| per second)?",
        words,
        re.ASCII | re.IGNORECASE,
    )
    if not found:
        raise UnknownFormError(f"{text!r} is not a rate; write 20MiB, 1.5G or 500000 (bytes per second)")
    number, prefix, unit = found["number"], found["prefix"] or "", found["unit"] or ""
    if number.count(",") == 1 and (prefix or not found["mark"]):
        raise _comma_error(text, words)
    # In `20mb` the case says nothing. `20Mb` and `20mbps` are bits in some programs, and bytes in others.
    if unit == "b" and (prefix.isupper() or found["per"] == "ps"):
        start = f"{number}{prefix.upper()}{'i' if found['binary'] else ''}"
        raise ValueError(f"{text!r} can mean bytes or bits; write {start}B or {start}bit")
    factor = (1024 if found["binary"] else 1000) ** " kmgt".index(prefix.lower() or " ")
    total = float(number.replace(found["mark"] or " ", "")) * factor / (8 if unit.lower().startswith("bit") else 1)
    if not 1 <= total < 1 << 64:
        raise ValueError(f"{text!r} is not a valid rate; it must be at least 1 byte per second and less than 2^64")
    return int(total)


def parse_size(text: str) -> int:
    """Convert a size such as `100 MiB`, `1.5G` or `0` to bytes."""
    try:
        return 0 if tidy(text) == "0" else parse_rate(text)
    except UnknownFormError:
        raise UnknownFormError(f"{text!r} is not a size; write 100MiB, 1.5G or 500000 (bytes)") from None


def parse_integer(text: str) -> int:
    """Convert a whole number, whose digits can be in groups of three, as in `1,000,000`."""
    words = tidy(text)
    if found := re.fullmatch(_GROUPED, words):
        words = words.replace(found["mark"], "")
    try:
        return int(words)
    except ValueError:
        raise UnknownFormError(f"{text!r} is not a whole number; write only digits, such as 1000") from None


def parse_bool(text: str) -> bool:
    """Convert `true`, `T`, `1` and the other spellings of Go's boolean flags to a boolean."""
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise ValueError(f"{text!r} is neither true nor false")

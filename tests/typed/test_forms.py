"""Tests the value of each form of a time, a duration, a rate and a number."""

import os
import re
import subprocess
import sys
import zoneinfo
from datetime import UTC, date, datetime, timedelta
from pathlib import Path

import pytest

from dcos_etcd import InvalidArgumentError
from dcos_etcd._calls import zones
from dcos_etcd._calls.moments import choose_moment
from dcos_etcd._calls.quantities import MAX_SECONDS, parse_duration, parse_integer, parse_rate
from dcos_etcd._calls.times import parse_time
from support.paths import ROOT

pytestmark = pytest.mark.usefixtures("zone")

NOW = datetime(2026, 12, 17, 12, tzinfo=UTC)
BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
LONDON = "GMT0BST,M3.5.0/1,M10.5.0"
needs_tzdata = pytest.mark.skipif(not Path("/usr/share/zoneinfo/Europe/Berlin").exists(), reason="tzdata is missing")


def read(text, now=NOW):
    time = parse_time(text, now)
    assert time == "now" or time.doubt is None
    return time if time == "now" else f"{time:%Y-%m-%dT%H:%M:%SZ}"


def list_advised(text):
    try:
        doubt = parse_time(text, NOW).doubt
    except ValueError as error:  # not even a reader can take a local time that occurs twice
        doubt = str(error)
    assert "has no time zone" in doubt
    return re.findall(r"2026-\S+(?:Z|\+\d\d:00)", doubt)


@needs_tzdata
@pytest.mark.parametrize(
    ("page", "heading", "parse", "convert"),
    [
        ("values.md", "Times", read, str),
        ("development/edge-cases.md", "Further forms of time", read, str),
        ("values.md", "Durations", parse_duration, float),
        ("values.md", "Sizes and rates", parse_rate, int),
    ],
)
def test_the_forms_of_the_manual_have_their_values(page, heading, parse, convert):
    section = (ROOT / "docs" / page).read_text(encoding="utf-8").split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    rows = re.findall(r"(?m)^\| (`.+?`) \| `(.+?)` \|", section)

    assert len(rows) == section.count("\n| `") > 0
    for forms, value in rows:
        for text in re.findall(r"`(.+?)`", forms):
            for spelling in (text, f' "{text}"\r\n', text.replace(" ", "\u00a0"), f"\u201c{text}\u201d"):
                assert parse(spelling) == convert(value), spelling


@pytest.mark.parametrize("local", ["UTC0", BERLIN, "IST-5:30"])
def test_a_time_with_a_zone_is_the_same_everywhere(zone, local):
    zone(local)
    for text in (
        *("2026-12-07t06:05:04z", "2026-12-07T06:05:04.999999999Z", "2026-12-07 06:05:04 utc", "20261207060504Z"),
        *(
            "2026-12-07/07:05:04+01:00:00",
            "2026-12-07T07:05:04+01",
            "20261207T070504+0100",
            "2026-12-07T00:35:04-05:30",
            "2026-W50-1T06:05:04Z",
        ),
        *("2026-12-07 07:05:04 UTC+1", "2026\u201112\u201107 01:05:04 \u221205:00", "2026/12/7 6:05:04 GMT"),
        *("Mon Dec  7 06:05:04 UTC 2026", "Mon Dec  7 03:05:04 PM JST 2026", "Mon Dec  7 09:05:04 +03 2026"),
        *("Mon  7 Dec 06:05:04 GMT 2026", "Mon Dec 7 07:05:04 2026 +0100", "Sun, 06 Dec 2026 22:05:04 -0800"),
        *("Mon Dec 07 2026 07:05:04 GMT+0100 (Central European Standard Time)", "[07/Dec/2026:06:05:04 +0000]"),
        *("Monday, December 7th, 2026 at 6:05:04\u202fa.m. UTC", "Mon Dec  7 12:05:04 AM -06 2026"),
        *("2026-12-07 09:05:04.1 +0300 +03", "2026-12-07 14:05:04 +0800 CST", "Dec  7 07:05:04 CET"),
        *("1796623504", "1796623504999", "1796623504999999", "1.7966235049e+09", "@1796623504.9"),
        "Active: active (running) since Mon 2026-12-07 06:05:04 UTC; 1 week 3 days ago",
        '{"level":"info","ts":"2026-12-07T07:05:04.5+0100","caller":"etcdmain/etcd.go:73","msg":"' + "x" * 999 + '"}',
        "2026-12-07T07:05:04+0100 master-1 etcd[812]: ready to serve client requests",
        "Mon 2026-12-07 07:05:04 CET master-1 systemd[1]: Started etcd.",
        "2026-12-07T06:05:04.123Z INFO [backup] the snapshot has revision 7",
        "2026-12-07T06:05:04.123Z dcos-etcdctl: record: recording from revision 7",
    ):
        assert read(text) == "2026-12-07T06:05:04Z", text


@pytest.mark.parametrize("local", ["UTC0", BERLIN, "CST6", "CST-8", "IST-5:30", "<-03>3"])
def test_reads_what_date_prints(zone, local):
    zone(local)
    forms = ("+%a %b %e %T %Z %Y", "+%a %d %b %Y %r %Z", "+%a %b %e %r %Z %Y", "-R", "-Iseconds", "+%s", "+%F %T%z")
    # In Berlin, the last two have the same time on the clock.
    for seconds in (1782864000, 1796644800, 1792888200, 1792891800):
        for form in forms:
            command = ["date", "-d", f"@{seconds}", form]
            text = subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C"})
            assert parse_time(text, NOW).timestamp() == seconds, text


@pytest.mark.parametrize(
    "text",
    [
        *("2026-12-17_06:05", "20261217T0605", "2026-12-17 06:05:00.1 I | etcdserver: ready"),
        *("Dec 17 06:05:00.123456", "Dec 17 06:05:00 master-1 etcd[812]: ready"),
        *("06:05", "6:05 am", "today 06:05", "E1217 06:05:00.123456       1 status.go:71] apiserver received an error"),
    ],
)
def test_a_time_needs_a_zone_unless_the_machine_uses_utc(zone, text):
    assert read(text) == "2026-12-17T06:05:00Z"

    zone(BERLIN)
    assert list(map(read, list_advised(text))) == ["2026-12-17T05:05:00Z", "2026-12-17T06:05:00Z"]


@pytest.mark.parametrize(
    ("local", "text", "advised"),
    [
        (BERLIN, "2026-07-01T06", ["2026-07-01T06:00:00+02:00", "2026-07-01T06:00:00Z"]),
        (BERLIN, "2026-12-07", ["2026-12-07T00:00:00+01:00", "2026-12-07T00:00:00Z"]),
        (
            BERLIN,
            "2026-10-25 02:30",
            ["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00", "2026-10-25T02:30:00Z"],
        ),
        ("NZDT-13", "today", ["2026-12-18T00:00:00+13:00", "2026-12-17T00:00:00Z"]),
        (LONDON, "2026-07-01 06:00", ["2026-07-01T06:00:00+01:00", "2026-07-01T06:00:00Z"]),
    ],
)
def test_the_advice_has_the_offset_of_that_date(zone, local, text, advised):
    zone(local)
    assert list_advised(text) == advised


def test_a_time_needs_no_zone_while_the_local_clock_shows_utc(zone):
    zone(LONDON)
    assert read("2026-12-07 06:00") == "2026-12-07T06:00:00Z"


def test_days_and_years_are_those_of_the_zone(zone):
    zone("NZDT-13")
    assert read("today local") == "2026-12-17T11:00:00Z"
    assert read("yesterday 14:00 local") == read("yesterday 14:00 NZDT") == "2026-12-17T01:00:00Z"
    assert read("yesterday 14:00 UTC") == "2026-12-16T14:00:00Z"
    assert read("Dec 31 23:00 UTC", NOW + timedelta(days=20)) == "2026-12-31T23:00:00Z"


@needs_tzdata
def test_a_moved_python_reads_its_own_zones_and_then_those_of_the_machine(tmp_path, monkeypatch):
    def install(directory, name, like):
        (tmp_path / directory / "Test").mkdir(parents=True, exist_ok=True)
        (tmp_path / directory / "Test" / name).symlink_to(f"/usr/share/zoneinfo/{like}")

    install("python/share/zoneinfo", "Both", like="Asia/Tokyo")
    install("machine", "Both", like="Europe/Berlin")
    install("machine", "Local", like="Europe/Berlin")
    monkeypatch.setattr(zones, "SYSTEM_ZONES", tmp_path / "machine")
    monkeypatch.setattr(sys, "base_prefix", str(tmp_path / "python"))

    assert read("2026-12-07 12:00 Test/Both") == "2026-12-07T03:00:00Z"
    assert read("2026-12-07 12:00 test/local") == "2026-12-07T11:00:00Z"


@needs_tzdata
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("01/02/2026", "order of day and month"),
        ("01.02.2026 06:00", "order of day and month"),
        ("2026-12-07 06:00 CST", "write -06:00 or -05:00 or +08:00"),
        ("Mon Dec  7 06:00:00 IST 2026", "several time zones are called IST"),
        ("2026-12-07 06:00 XYZ", "the time zone XYZ is unknown"),
        ("2026-12-07 06:00 Europe/Paradise", "has no time zone Europe/Paradise"),
        ("2026-12-07 06:00 America/Argentina", "has no time zone America/Argentina"),
        ("2026-12-07 06:00 +0100 UTC", "two different time zones"),
        ("2026-12-07 06:00 +25:00", "no time zone has the offset"),
        ("2026-03-29 02:30 Europe/Berlin", "does not exist in Europe/Berlin"),
        ("2026-03-29 02:30 local", "does not exist here"),
        ("2026-10-25 02:30 local", "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"),
        ("Tue 2026-12-07 06:00 UTC", "which is a Monday"),
        ("2026-02-30", "not in the calendar"),
        ("13:00 pm UTC", "not in the calendar"),
        ("0001-01-01T00:00:00+14:00", "before 1970"),
        ("9999-12-31T23:59:59-14:00", "out of range"),
        ("14:00 UTC", "write 'yesterday 14:00 UTC'"),
        ("Dec 18 06:00 UTC", "2026-12-18T06:00:00Z is in the future"),
        ("Jan 2 06:00 UTC", "2027-01-02T06:00:00Z is in the future"),
        ("2026-12-07T06:00:00Z  2026-12-07T07:00:00Z  5 to 9", "is a range"),
        ("1 month ago", "write days"),
        ("1000000022", "may be a revision"),
        *(
            (text, "is not a time")
            for text in ("", "in 5 minutes", "+5m", "2026-12-07+01:00", "2026-12-07T06:00Z - 2h")
        ),
    ],
)
def test_refuses_a_time_that_is_not_certain(zone, text, message):
    zone(BERLIN)
    with pytest.raises(ValueError, match=re.escape(message)):
        read(text)


@needs_tzdata
def test_each_zone_of_the_time_zone_database_is_read():
    for name in (name for name in zoneinfo.available_timezones() if "/" in name):
        expected = f"{datetime(2026, 12, 7, 18, tzinfo=zoneinfo.ZoneInfo(name)).astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        assert read(f"2026-12-07 18:00 {name}") == read(f"2026-12-07 6 pm {name}") == expected


@needs_tzdata
def test_the_abbreviations_have_the_offsets_of_the_time_zone_database():
    found = {name: set() for name in zones.HOURS}
    for zone in map(zoneinfo.ZoneInfo, zoneinfo.available_timezones()):
        for time in (datetime(2025, month, 1, tzinfo=zone) for month in (1, 7)):
            found.get(time.tzname(), set()).add(time.utcoffset() / timedelta(hours=1))

    assert found == {name: set(hours) for name, hours in zones.HOURS.items()}


def test_marks_each_time_that_moves():
    for at in ("2h", "5 minutes ago", "yesterday", "today", "yesterday 00:00", "00:00", timedelta(hours=2)):
        assert choose_moment(at, None).is_relative, at
    for at in ("2020-12-07", "@1600000000", date(2020, 12, 7)):
        assert not choose_moment(at, None).is_relative, at


def test_an_object_needs_a_zone_unless_the_machine_uses_utc(zone):
    pandas = pytest.importorskip("pandas")
    midnight = datetime(2020, 12, 7, tzinfo=UTC)
    naive = (date(2020, 12, 7), midnight.replace(tzinfo=None), pandas.Timestamp("2020-12-07 00:00:00.000000001"))
    assert {choose_moment(at, None).at for at in naive} == {midnight.timestamp()}

    zone(BERLIN)
    for at in naive:
        with pytest.raises(InvalidArgumentError, match=r"2020-12-07T00:00:00\+01:00 .* 2020-12-07T00:00:00Z"):
            choose_moment(at, None)
    assert choose_moment(pandas.Timestamp(midnight), None) == choose_moment(midnight, None)
    with pytest.raises(InvalidArgumentError, match="at: NaT"):
        choose_moment(pandas.NaT, None)


def test_reads_quantities():
    durations = {"2 Days, 1:00:00": 176400, "an hour": 3600, "P1W": 604800, "5 s": 5, "9" * 99 + "d": MAX_SECONDS}
    assert {text: parse_duration(text) for text in durations} == durations
    rates = {"20m": 20_000_000, "1.5 gib / sec": 3 << 29, "2MBps": 2_000_000, "1,000,000 B/s": 1_000_000, "5 bytes": 5}
    assert {text: parse_rate(text) for text in rates} == rates
    assert {parse_integer(text) for text in ("12345", "12,345", "12_345", "12\u202f345", "'12345' ")} == {12345}


@pytest.mark.parametrize(
    ("parse", "text", "message"),
    [
        (parse_duration, "5", "has no unit; write 5s"),
        (parse_duration, "1M", "minutes or months"),
        (parse_duration, "P1M", "write days"),
        (parse_duration, "1,5h", "write 1.5h or 15h"),
        (parse_duration, "1:30", "is not a duration"),
        (parse_duration, "1 5h", "is not a duration"),
        (parse_rate, "1,5", "write 1.5 or 15"),
        (parse_rate, "1,500M", "write 1.500M or 1500M"),
        (parse_rate, "20Mb", "write 20MB or 20Mbit"),
        (parse_rate, "20mbps", "bytes or bits"),
        (parse_rate, "20MB/min", "is not a rate"),
        (parse_rate, "9" * 400, "less than 2^64"),
        (parse_integer, "1.500", "is not a whole number"),
        (parse_integer, "1,5", "is not a whole number"),
    ],
)
def test_refuses_a_quantity_that_is_not_certain(parse, text, message):
    with pytest.raises(ValueError, match=re.escape(message)):
        parse(text)

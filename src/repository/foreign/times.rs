//! Finds the time in the name of a file, as `date` formats write it.

use std::ops::Range;

use chrono::{Local, Month, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta};

/// The Unix times that a number in a name can be: from 2013, when etcd appeared, to 2099.
const UNIX_TIMES: Range<u64> = 1_356_998_400..4_102_444_800;

const YEARS: Range<u32> = 2013..2100;

/// A time as a name has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stamp {
    /// A number of seconds since 1970.
    Unix(u64),
    /// A time of day, and the seconds by which its zone is ahead of UTC if the name has a zone.
    Clock(NaiveDateTime, Option<i64>),
    /// A day.
    Day(NaiveDate),
}

impl Stamp {
    /// Returns the Unix time in seconds. Without a zone, this is in the zone of this machine.
    pub(super) fn seconds(self) -> u64 {
        let seconds = match self {
            Self::Unix(seconds) => return seconds,
            Self::Clock(time, Some(offset)) => time.and_utc().timestamp() - offset,
            Self::Clock(time, None) => local_seconds(time),
            Self::Day(day) => local_seconds(day.and_time(NaiveTime::MIN)),
        };
        seconds.try_into().unwrap_or_default()
    }
}

/// Of a time that occurs twice when the clocks go back, the later one is taken, so that `--at` never gets later data.
fn local_seconds(time: NaiveDateTime) -> i64 {
    let convert = |time: NaiveDateTime| {
        let found = time.and_local_timezone(Local).map(|time| time.timestamp());
        found.earliest().max(found.latest())
    };
    // The hour that is skipped in spring can be in the names of a machine in another zone.
    let skipped = || convert(time + TimeDelta::hours(1));
    convert(time).or_else(skipped).unwrap_or(time.and_utc().timestamp())
}

/// Returns the first time in a name, and its position.
pub(super) fn find(name: &str) -> Option<(Stamp, Range<usize>)> {
    find_all(name).next()
}

/// Returns all times in a name. They can overlap: in `20240115-2026-01-02`, the second year also looks like a clock.
pub(super) fn find_all(name: &str) -> impl DoubleEndedIterator<Item = (Stamp, Range<usize>)> {
    let bytes = name.as_bytes();
    let is_digit = |position: usize| bytes.get(position).is_some_and(u8::is_ascii_digit);
    let starts = (0..bytes.len()).filter(move |start| is_digit(*start) && !start.checked_sub(1).is_some_and(is_digit));
    starts.filter_map(|start| {
        let text = Text(bytes.get(start..)?);
        let (stamp, rest) = text.calendar().or_else(|| text.unix())?;
        let position = start..bytes.len() - rest.0.len();
        (!has_year_last(name.get(..start)?, name.get(position.clone())?)).then_some((stamp, position))
    })
}

/// Returns the time in a name that is most likely that of the backup: the latest one up to `limit`, or else the earliest.
/// A date in the name of a machine or a cluster is earlier, and other long numbers are usually far in the future.
pub(super) fn choose(name: &str, limit: u64) -> Option<(Stamp, Range<usize>)> {
    let possible = find_all(name).filter(|(stamp, _)| stamp.seconds() <= limit);
    let latest = possible.max_by_key(|(stamp, _)| (stamp.seconds(), !matches!(stamp, Stamp::Day(_))));
    latest.or_else(|| find_all(name).min_by_key(|(stamp, _)| stamp.seconds()))
}

/// Returns whether `found` is the year of a date such as `02-01-2026`, and a clock that only looks like a month and a day.
fn has_year_last(before: &str, found: &str) -> bool {
    let is_part = |word: &str| {
        word.len() == 2 && word.parse::<u8>().is_ok_and(|number| (1..=31).contains(&number))
            || word.parse::<Month>().is_ok()
    };
    let mut words = before.rsplit(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let follows_day = words.by_ref().take(2).filter(|word| is_part(word)).count() == 2;
    // A third number belongs to an IP address, or to another date. With a whole date and a clock, the text is too long
    // for a clock alone.
    let is_taken = words.next().and_then(|word| word.parse().ok()).is_some_and(|n| n < 256 || YEARS.contains(&n));
    let is_whole = found.bytes().filter(u8::is_ascii_digit).count() >= 12;
    follows_day && !is_taken && !is_whole && Text(found.as_bytes()).digits() == 4
}

/// The rest of a name. Each method returns what it has read, and the text after it.
#[derive(Clone, Copy)]
struct Text<'a>(&'a [u8]);

impl Text<'_> {
    fn number(self, len: usize) -> Option<(u32, Self)> {
        let (digits, rest) = self.0.split_at_checked(len)?;
        let add = |sum: u32, byte: &u8| sum.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?);
        Some((digits.iter().try_fold(0, add)?, Self(rest)))
    }

    fn one_of(self, bytes: &[u8]) -> Option<(u8, Self)> {
        self.0.split_first().filter(|(first, _)| bytes.contains(first)).map(|(first, rest)| (*first, Self(rest)))
    }

    fn skip(self, bytes: &[u8]) -> Self {
        self.one_of(bytes).map_or(self, |(_, rest)| rest)
    }

    fn digits(self) -> usize {
        self.0.iter().take_while(|byte| byte.is_ascii_digit()).count()
    }

    /// Returns whether a number follows that is the start of an IP address or of a version.
    fn is_dotted(self) -> bool {
        let rest = self.skip(b"-_.");
        rest.0.get(rest.digits()..).and_then(|rest| Self(rest).one_of(b".")).is_some_and(|(_, rest)| rest.digits() > 0)
    }

    /// Reads seconds, milliseconds, microseconds or nanoseconds.
    fn unix(self) -> Option<(Stamp, Self)> {
        let (digits, rest) = self.0.split_at_checked(self.digits())?;
        let seconds = std::str::from_utf8(digits.get(..10)?).ok()?.parse().ok()?;
        let is_time = matches!(digits.len(), 10 | 13 | 16 | 19) && UNIX_TIMES.contains(&seconds);
        is_time.then_some((Stamp::Unix(seconds), Self(rest)))
    }

    fn calendar(self) -> Option<(Stamp, Self)> {
        const SEPARATORS: &[u8] = b"-_./";
        let (year, rest) = self.number(4).filter(|(year, _)| YEARS.contains(year))?;
        let separator = |text: Self| text.one_of(SEPARATORS).map(|(byte, _)| byte);
        let (first, (month, rest)) = (separator(rest), rest.skip(SEPARATORS).number(2)?);
        let (second, (day, rest)) = (separator(rest), rest.skip(SEPARATORS).number(2)?);
        // In `2026-0304`, a clock follows the year.
        if first != second && ![first, second].contains(&Some(b'/')) {
            return None;
        }
        let day = NaiveDate::from_ymd_opt(year.cast_signed(), month, day)?;
        let Some((time, after)) = rest.skip(b"-_./ @").skip(b"Tt-_").clock(!rest.is_dotted()) else {
            return (rest.digits() == 0).then_some((Stamp::Day(day), rest));
        };
        let (offset, end) = after.zone(rest.one_of(b"T").is_some()).unzip();
        Some((Stamp::Clock(day.and_time(time), offset), end.unwrap_or(after)))
    }

    fn clock(self, may_be_hour: bool) -> Option<(NaiveTime, Self)> {
        let (hour, rest) = self.number(2)?;
        let separator = rest.one_of(b":-_.h/").map(|(byte, _)| if byte == b'h' { b'm' } else { byte });
        let minute = rest.skip(b":-_.h/").number(2);
        if minute.is_none() && !may_be_hour {
            return None;
        }
        let second = minute.and_then(|(_, rest)| match separator {
            Some(separator) => rest.one_of(&[separator])?.1.number(2).filter(|(_, rest)| rest.digits() == 0),
            None => rest.number(2),
        });
        let mut rest = second.or(minute).map_or(rest, |(_, rest)| rest);
        if let Some((_, fraction)) = rest.one_of(b".,_").filter(|(_, next)| second.is_some() && next.digits() >= 3) {
            rest = Self(fraction.0.get(fraction.digits()..)?);
        }
        let half = rest
            .skip(b"-_ ")
            .0
            .split_at_checked(2)
            .filter(|(_, after)| !after.first().is_some_and(u8::is_ascii_alphabetic));
        let (hour, rest) = match half.filter(|_| (1..=12).contains(&hour)) {
            Some((b"AM" | b"am", after)) => (hour % 12, Self(after)),
            Some((b"PM" | b"pm", after)) => (hour % 12 + 12, Self(after)),
            _ => (hour, rest),
        };
        let [minute, second] = [minute, second].map(|part| part.map_or(0, |(number, _)| number));
        NaiveTime::from_hms_opt(hour, minute, second).filter(|_| rest.digits() == 0).map(|time| (time, rest))
    }

    /// A minus sign begins an offset only in ISO 8601. In other names it is a separator.
    fn zone(self, is_iso: bool) -> Option<(i64, Self)> {
        let named = [&b"UTC"[..], b"utc", b"GMT"].into_iter().find_map(|name| self.skip(b"-_ ").0.strip_prefix(name));
        if let Some(rest) = named.map(Self).or_else(|| Some(self.one_of(b"Zz")?.1)) {
            return (!rest.0.first().is_some_and(u8::is_ascii_alphabetic)).then_some((0, rest));
        }
        let (sign, rest) = self.one_of(if is_iso { b"+-" } else { b"+" })?;
        let (hours, rest) = rest.number(2)?;
        let (minutes, rest) = rest.skip(b":-_").number(2).or((sign == b'+').then_some((0, rest)))?;
        let seconds = i64::from(hours * 3600 + minutes * 60);
        let is_offset = hours <= 14 && matches!(minutes, 0 | 30 | 45) && rest.digits() == 0;
        is_offset.then_some((if sign == b'-' { -seconds } else { seconds }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_times_as_date_writes_them() {
        let describe = |name: &str| {
            let (stamp, position) = find(name)?;
            let time = match stamp {
                Stamp::Clock(time, None) => format!("{time} local"),
                Stamp::Day(day) => day.to_string(),
                _ => crate::base::clock::format_rfc3339(stamp.seconds()),
            };
            Some(format!("{time} {}*{}", &name[..position.start], &name[position.end..]))
        };
        for (name, expected) in [
            ("etcd-20260102-0304.db", "2026-01-02 03:04:00 local etcd-*.db"),
            ("etcd20260102030405.db", "2026-01-02 03:04:05 local etcd*.db"),
            ("2026010203.db", "2026-01-02 03:00:00 local *.db"),
            ("n1_2026-01-02_03-04-05.db.gz", "2026-01-02 03:04:05 local n1_*.db.gz"),
            ("2026-01-02_03h04.db", "2026-01-02 03:04:00 local *.db"),
            ("2026-01-02 03:04:05 UTC.db", "2026-01-02T03:04:05Z *.db"),
            ("20260102-030405-0100.db", "2026-01-02 03:04:05 local *-0100.db"),
            ("20260102-0304-10.0.0.1.db", "2026-01-02 03:04:00 local *-10.0.0.1.db"),
            ("20260102-10.0.0.1.db", "2026-01-02 *-10.0.0.1.db"),
            ("2026/01/02/0304.db", "2026-01-02 03:04:00 local *.db"),
            ("a-2026-01-02T03:04:05+02:00.snap", "2026-01-02T01:04:05Z a-*.snap"),
            ("a-2026-01-02T03:04:05.123456-0530.snap", "2026-01-02T08:34:05Z a-*.snap"),
            ("2026-01-02T03:04:05Z-000009", "2026-01-02T03:04:05Z *-000009"),
            ("k0s_backup_2026-01-02T03_04_05_000Z.tar.gz", "2026-01-02T03:04:05Z k0s_backup_*.tar.gz"),
            ("etcd-2026-01-02.db", "2026-01-02 etcd-*.db"),
            ("etcd-20260102-1.db", "2026-01-02 etcd-*-1.db"),
            ("node-10-0-0-1-1767323045.zip", "2026-01-02T03:04:05Z node-10-0-0-1-*.zip"),
            ("2026-01-02_03-04PM.db", "2026-01-02 15:04:00 local *.db"),
            ("2026-01-02_12-04-05_am.db", "2026-01-02 00:04:05 local *.db"),
            ("2026-01-02_03-04-pmx.db", "2026-01-02 03:04:00 local *-pmx.db"),
            ("ip-10-0-11-12-2026-01-02.db", "2026-01-02 ip-10-0-11-12-*.db"),
            ("a-01-02-2026-01-02T03:04:05Z.snap", "2026-01-02T03:04:05Z a-01-02-*.snap"),
            ("1767323045123.db", "2026-01-02T03:04:05Z *.db"),
        ] {
            assert_eq!(describe(name).as_deref(), Some(expected));
        }
        for name in [
            "etcd.db",
            "02-01-2026.db",
            "2026-13-02.db",
            "v3.5.21.db",
            "120260102.db",
            "0000000002.snap",
            "ü2",
            "02012026-0304",
            "2026-0304.db",
            "Jan-02-2026-03-04",
        ] {
            assert_eq!(describe(name), None, "{name}");
        }
    }
}

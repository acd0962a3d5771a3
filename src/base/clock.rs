//! Returns the current Unix time, and converts Unix times to text and back.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, NaiveDateTime, SecondsFormat};

/// Returns the current Unix time in seconds. Returns 0 if the system clock is set to a time before 1970.
pub fn now_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns the current Unix time in milliseconds. Returns 0 if the system clock is set to a time before 1970.
pub fn now_millis() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Formats a Unix time as text, for example `2026-11-22T23:00:00Z` (RFC 3339).
pub fn format_rfc3339(unix_seconds: u64) -> String {
    let time = DateTime::from_timestamp(unix_seconds.cast_signed(), 0).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// Formats a Unix time for use in a file name, for example `20261122T230000Z`.
pub fn format_stamp(unix_seconds: u64) -> String {
    format_rfc3339(unix_seconds).replace(['-', ':'], "")
}

/// Parses a time from a file name, for example `20261122T230000Z`. Returns `None` for other texts and for times before
/// 1970.
pub fn parse_stamp(text: &str) -> Option<u64> {
    NaiveDateTime::parse_from_str(text, "%Y%m%dT%H%M%SZ").ok()?.and_utc().timestamp().try_into().ok()
}

/// Formats an age in seconds in its largest unit, for example `3 hours`.
pub fn format_age(seconds: u64) -> String {
    let unit = [("day", 86_400), ("hour", 3600), ("minute", 60)].into_iter().find(|(_, len)| seconds >= *len);
    match unit {
        Some((name, len)) => format!("{} {name}{}", seconds / len, if seconds / len == 1 { "" } else { "s" }),
        None if seconds == 0 => "now".to_owned(),
        None => format!("{seconds} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_leap_days_and_century_years() {
        // The expected texts come from `date -u -d @N +%FT%TZ`.
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_799, "2000-02-29T23:59:59Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_709_164_800, "2024-02-29T00:00:00Z"),
            (1_735_689_599, "2024-12-31T23:59:59Z"),
            (1_795_388_400, "2026-11-22T23:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (253_402_300_799, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(format_rfc3339(seconds), text);
        }
        assert_eq!(format_stamp(1_795_388_400), "20261122T230000Z");
        assert_eq!(parse_stamp("20261122T230000Z"), Some(1_795_388_400));
    }
}

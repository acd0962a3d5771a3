//! Formats sizes for messages.

/// The units from 1 kB on, with their sizes in bytes.
const UNITS: [(u64, &str); 6] = [
    (1_000, "kB"),
    (1_000_000, "MB"),
    (1_000_000_000, "GB"),
    (1_000_000_000_000, "TB"),
    (1_000_000_000_000_000, "PB"),
    (1_000_000_000_000_000_000, "EB"),
];

/// Formats a size like etcdutl, for example `20 kB` or `1.5 MB`. Negative sizes are formatted as `0 B`.
pub(crate) fn format_size(byte_count: impl TryInto<u64>) -> String {
    let byte_count: u64 = byte_count.try_into().unwrap_or_default();
    let Some((unit_size, unit)) = UNITS.into_iter().rfind(|(unit_size, _)| *unit_size <= byte_count) else {
        return format!("{byte_count} B");
    };
    let rounded_tenths = byte_count.saturating_add(unit_size / 20) / (unit_size / 10);
    let tenths = u32::try_from(rounded_tenths).unwrap_or(u32::MAX);
    let decimals = usize::from(tenths < 100);
    format!("{:.decimals$} {unit}", f64::from(tenths) / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_sizes_like_etcdutl() {
        for (size, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (9949, "9.9 kB"),
            (20480, "20 kB"),
            (1_500_000, "1.5 MB"),
            (12_500_000, "12 MB"),
            (82_854_982, "83 MB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(format_size(size), text);
        }
        assert_eq!(format_size(-1), "0 B");
    }
}

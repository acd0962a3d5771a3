//! Replaces each value in the manifest by boundary values, also in the table of blocks. The archive must be rejected or
//! contain the same database.

use bbolt::ReadAt;

use super::super::layout::BLOCK_LEN;
use super::*;

const STRINGS: [&str; 7] = ["\"\"", "\"\\u0000\"", "\"9999-99-99T99:99:99Z\"", "null", "{}", "0", "[[[["];
const NUMBERS: [&str; 13] = [
    "0",
    "1",
    "-1",
    "10",
    "11",
    "1048577",
    "4294967296",
    "9223372036854775807",
    "18446744073709551615",
    "1e999",
    "null",
    "\"0\"",
    "0.5",
];

#[test]
#[ignore = "slow"]
fn checks_all_manifest_values() {
    let snapshot = snapshot(BLOCK_LEN + 4096);
    let expected = &snapshot[..BLOCK_LEN + 4096];
    for codec in BOTH {
        let bytes = archive_with_some_key_revisions(codec, &snapshot);
        let text = read_manifest_text(codec, &bytes);
        assert!(extract_bytes(&replace_manifest(codec, &bytes, &text)).unwrap().1 == expected);
        let (mut same, mut refused) = (0, 0);
        for (start, token) in find_json_values(&text) {
            let hostile: &[&str] = if token.starts_with('"') { &STRINGS } else { &NUMBERS };
            for value in hostile {
                let forged = [&text[..start], value, &text[start + token.len()..]].concat();
                let forged = replace_manifest(codec, &bytes, &forged);
                let Ok((_, database)) = extract_bytes(&forged) else {
                    refused += 1;
                    continue;
                };
                same += 1;
                assert!(database == expected, "{value} at {start} of {text}");
                let random = open_bytes(&forged).unwrap().random_access().unwrap();
                let mut found = vec![0; usize::try_from(random.len()).unwrap()];
                random.read_exact_at(&mut found, 0).unwrap();
                assert!(found == expected, "{value} at {start} of {text}");
            }
        }
        assert!(same > 20 && refused > 50, "{same} {refused}");
    }
}

/// Returns the numbers and strings of a JSON text with their positions.
fn find_json_values(text: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c == '"' || c.is_ascii_digit()) {
        let start = text.len() - rest.len() + at;
        let tail = &text[start..];
        let len = match tail.strip_prefix('"') {
            Some(inside) => inside.find('"').unwrap() + 2,
            None => tail.find(|c: char| !c.is_ascii_digit()).unwrap(),
        };
        found.push((start, &tail[..len]));
        rest = &tail[len..];
    }
    found
}

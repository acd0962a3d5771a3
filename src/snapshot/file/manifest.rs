//! Reads and writes `manifest.json`. The manifest describes the origin, the size and the hash of a snapshot.

use std::io;

use bbolt::Defect;
use chrono::{DateTime, Datelike};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::included::{Included, IncludedSummary};
use crate::base::budget::Budget;
use crate::base::facts::Member;

/// Newest version of the manifest format. This release writes this version, and reads it and all older versions.
pub const FORMAT_VERSION: u32 = 2;

/// Maximum size of a manifest in bytes. Even a snapshot of 500 GiB has a smaller manifest.
pub(super) const MAX_LEN: u64 = 64 << 20;

/// The content of `manifest.json` without the table of blocks: the origin, the size and the hash of the snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// Version of the manifest format, see [`FORMAT_VERSION`].
    pub format_version: u32,
    /// Time at which the backup started to receive the snapshot, in UTC, for example `2026-11-22T23:00:00Z`.
    pub created_at: String,
    /// Name and version of the program that wrote the archive, such as `dcos-etcd 0.1.0`.
    pub tool: String,
    /// Endpoint of the etcd server that sent the snapshot, as the user wrote it.
    pub endpoint: String,
    /// Id of the etcd cluster in hex.
    pub cluster_id: String,
    /// Id of the etcd member that sent the snapshot, in hex. Empty if the id is unknown.
    pub member_id: String,
    /// Version of the etcd server that sent the snapshot. Empty if the version is unknown.
    pub etcd_version: String,
    /// Storage version in the database, for example `3.6.0`. Empty before etcd 3.6.
    pub storage_version: String,
    /// Revision of the etcd member when the backup started. The snapshot has this revision or a later one. 0 if the
    /// revision is unknown.
    pub revision: i64,
    /// Raft term of the etcd member when the backup started.
    pub raft_term: u64,
    /// Raft index of the etcd member when the backup started. 0 if the index is unknown.
    pub raft_index: u64,
    /// Members of the etcd cluster when the backup started.
    pub members: Vec<Member>,
    /// Length of the database in bytes, without the SHA-256 that etcd appends.
    pub size: u64,
    /// SHA-256 of the database in hex.
    pub sha256: String,
    /// What the backup has found in the database. Releases up to 0.4.0 stored none, and neither does an export.
    pub check: Option<DatabaseCheck>,
    /// `None` if the backup was not asked to include files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub included: Option<IncludedSummary>,
}

/// The result of the check that a backup makes of all pages and entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseCheck {
    /// Whether the database can be restored.
    pub verdict: Verdict,
    /// The exact revision of the database. `None` if it is corrupt or unchecked.
    pub revision: Option<i64>,
    /// The number of live keys. `None` if the database is corrupt or unchecked.
    pub key_count: Option<u64>,
}

/// Whether a database can be restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// It has no defect.
    Valid,
    /// Only its list of free pages is broken, so a restore needs `--compact`.
    NeedsCompact,
    /// Only a salvage can read it.
    Corrupt,
    /// It exceeds a limit of the check, or a later release has stored a verdict that this one lacks.
    #[default]
    #[serde(other)]
    Unchecked,
}

impl Manifest {
    /// Returns the manifest of a database that this program has made, and no server has sent.
    pub fn made(created_at: String, revision: i64, members: Vec<Member>, size: u64, sha256: String) -> Self {
        let (endpoint, cluster_id, member_id, etcd_version, storage_version, raft_term, raft_index) =
            Default::default();
        Self {
            format_version: FORMAT_VERSION,
            created_at,
            tool: concat!("dcos-etcd ", env!("CARGO_PKG_VERSION")).to_owned(),
            endpoint,
            cluster_id,
            member_id,
            etcd_version,
            storage_version,
            revision,
            raft_term,
            raft_index,
            members,
            size,
            sha256,
            check: None,
            included: None,
        }
    }
}

/// Table in the manifest with the file offset of each compressed block, and the hash of its uncompressed content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BlockTable {
    /// Length of the snapshot in bytes, including the SHA-256 at its end.
    pub(super) snapshot_size: u64,
    /// Length of the key revision table (`key_revisions.bin`) in bytes. 0 if the archive has no such table.
    #[serde(default)]
    pub(super) key_revisions_size: u64,
    /// Uncompressed length of a block in bytes. Two blocks of each tar entry can be shorter: the first block, which has
    /// only the tar header, and the last block.
    pub(super) size: u64,
    /// File offsets of all blocks, followed by the file offset of the compressed manifest.
    pub(super) offsets: Vec<u64>,
    /// BLAKE3 of each uncompressed block, as hexadecimal text.
    pub(super) blake3: Vec<String>,
}

/// Only the field `format_version` of `manifest.json`.
#[derive(Deserialize)]
struct ManifestVersion {
    format_version: u32,
}

/// Only the field `blocks` of `manifest.json`.
#[derive(Deserialize)]
struct ManifestBlocksOnly {
    blocks: BlockTable,
}

/// Converts a manifest and its block table to JSON. The block table is on one line, because it can have thousands of
/// numbers.
pub(super) fn render_manifest(
    manifest: &Manifest,
    block_table: &BlockTable,
    included: &Included,
) -> io::Result<Vec<u8>> {
    let mut text = serde_json::to_string_pretty(manifest)?;
    text.truncate(text.len() - "\n}".len());
    if manifest.included.is_some() {
        text.push_str(",\n  \"files\": ");
        text.push_str(&serde_json::to_string(included)?);
    }
    text.push_str(",\n  \"blocks\": ");
    text.push_str(&serde_json::to_string(block_table)?);
    text.push_str("\n}\n");
    Ok(text.into_bytes())
}

/// Parses `manifest.json`. Unknown fields are ignored, because a later release may add fields without a new format
/// version.
pub(super) fn parse_manifest(bytes: &[u8]) -> Result<Manifest, Defect> {
    let ManifestVersion { format_version } = parse_json(bytes)?;
    if !(1..=FORMAT_VERSION).contains(&format_version) {
        let message = format!(
            "manifest.json has format version {format_version}, but this release reads only up to {FORMAT_VERSION}"
        );
        return Err(Defect::new("manifest-version", message));
    }
    let manifest: Manifest = parse_json(bytes)?;
    if !is_utc_time(&manifest.created_at) {
        let message = format!(
            "created_at in manifest.json is {:?}, not a time such as 2026-11-22T23:00:00Z",
            manifest.created_at
        );
        return Err(Defect::new("manifest-time", message));
    }
    Ok(manifest)
}

/// Parses the block table in `manifest.json`.
pub(super) fn parse_block_table(bytes: &[u8]) -> Result<BlockTable, Defect> {
    parse_json(bytes).map(|ManifestBlocksOnly { blocks }| blocks)
}

pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Defect> {
    Budget::for_file()
        .parse_json(bytes)
        .map_err(|error| Defect::new("manifest-syntax", format!("manifest.json is not valid: {error}")))
}

/// Returns whether `text` is a UTC time such as `2026-11-22T23:00:00Z`. Up to six decimal places are allowed, as in
/// Python's `datetime`.
fn is_utc_time(text: &str) -> bool {
    let is_valid = |time: DateTime<_>| time.year() > 0 && time.timestamp_subsec_micros() < 1_000_000;
    DateTime::parse_from_rfc3339(text).is_ok_and(is_valid)
        && text.as_bytes().get(10) == Some(&b'T')
        && text.ends_with('Z')
        && text.len() <= "2026-11-22T23:00:00.123456Z".len()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn example_manifest() -> Manifest {
        Manifest {
            format_version: FORMAT_VERSION,
            created_at: "2026-11-22T23:00:00Z".into(),
            tool: "dcos-etcd 0.1.0".into(),
            endpoint: "https://10.0.0.1:2379".into(),
            cluster_id: "cdf818194e3a8c32".into(),
            member_id: "8e9e05c52164694d".into(),
            etcd_version: "3.5.30".into(),
            storage_version: String::new(),
            revision: 42,
            raft_term: 3,
            raft_index: u64::MAX,
            members: vec![Member {
                id: 0x8e9e_05c5_2164_694d,
                name: "}\n".into(),
                peer_urls: vec!["https://10.0.0.1:2380".into()],
                client_urls: vec![],
                is_learner: false,
            }],
            size: 1 << 40,
            sha256: "00".repeat(32),
            check: None,
            included: None,
        }
    }

    #[test]
    fn parses_a_rendered_manifest() {
        let offsets = vec![10, 500, u64::MAX];
        let blocks = BlockTable {
            snapshot_size: 7,
            key_revisions_size: 16,
            size: 1 << 20,
            offsets,
            blake3: vec!["00".repeat(32)],
        };
        let text = render_manifest(&example_manifest(), &blocks, &Included::default()).unwrap();
        assert!(text.ends_with(b"}\n"));
        assert_eq!(example_manifest(), parse_manifest(&text).unwrap());
        assert_eq!(blocks, parse_block_table(&text).unwrap());
    }

    #[test]
    fn rejects_unknown_versions_but_not_fields() {
        let text = String::from_utf8(serde_json::to_vec(&example_manifest()).unwrap()).unwrap();
        let later = text.replacen('{', "{\"mood\": [1, {}],", 1);
        assert_eq!(example_manifest(), parse_manifest(later.as_bytes()).unwrap());

        for (version, accepted) in [("0", false), ("1", true), ("2", true), ("3", false)] {
            let other = text.replacen("\"format_version\":2", &format!("\"format_version\":{version}"), 1);
            assert_eq!(accepted, parse_manifest(other.as_bytes()).is_ok(), "{version}");
        }
    }

    #[test]
    fn accepts_valid_creation_times() {
        for text in
            ["2026-11-22T23:00:00Z", "2024-02-29T00:00:00Z", "2000-02-29T23:59:59.5Z", "9999-12-31T23:59:59.123456Z"]
        {
            assert!(is_utc_time(text), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_creation_times() {
        let text = String::from_utf8(serde_json::to_vec(&example_manifest()).unwrap()).unwrap();
        for time in [
            "",
            "yesterday",
            "2026-11-22T23:00:00",
            "2026-11-22 23:00:00Z",
            "2026-11-22T23:00:00+01:00Z",
            "2026-02-29T00:00:00Z",
            "1900-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-00-01T00:00:00Z",
            "2026-04-31T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-06-30T23:59:60Z",
            "2026-01-01t00:00:00Z",
            "2026-1-1T00:00:00Z",
            "0000-01-01T00:00:00Z",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00.1234567Z",
            "2026-01-01T00:00:0\u{e9}Z",
        ] {
            let other = text.replacen("2026-11-22T23:00:00Z", time, 1);
            assert_eq!("manifest-time", parse_manifest(other.as_bytes()).unwrap_err().code, "{time}");
        }
    }

    #[test]
    fn rejects_text_without_manifest() {
        let nested = [vec![b'['; 100_000], vec![b']'; 100_000]].concat();
        for bytes in [b"".as_slice(), b"{}", b"[]", b"{\"format_version\": 1}", b"\xff", &nested] {
            assert_eq!("manifest-syntax", parse_manifest(bytes).unwrap_err().code);
        }
    }
}

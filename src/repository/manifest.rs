//! Writes and reads the manifest next to an archive.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Map, Value};

use super::Repository;
use super::catalog::{backup_name, manifest_name};
use super::continuity::Continuity;
use super::history::HistoryEntry;
use super::inventory::{Files, Inventory};
use crate::base::error::{Error, Result};
use crate::base::facts::Member;
use crate::snapshot::file::{DatabaseCheck, IncludedSummary, Manifest};
use crate::storage::Dir;

/// Content of the manifest file next to an archive.
#[derive(Serialize)]
pub struct NewManifest<'a> {
    /// Size of the archive in bytes.
    pub archive_size: u64,
    /// BLAKE3 of the stored bytes in hex.
    pub archive_blake3: &'a str,
    /// See [`StoredBackup::without_quorum`](super::StoredBackup::without_quorum).
    pub without_quorum: bool,
    /// True if the member had the alarm `CORRUPT`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub corrupt_member: bool,
    /// The manifest in the archive.
    #[serde(flatten)]
    pub manifest: &'a Manifest,
    /// The history of the cluster, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<&'a HistoryEntry>,
    /// The fingerprints of the public keys for which the archive is encrypted.
    pub recipients: &'a [String],
    /// What has happened to the data since the previous backup, if the keys were compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuity: Option<&'a Continuity>,
    /// The included files, without their names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inventory: Option<&'a Inventory>,
}

/// A stored [`NewManifest`]. A field that is missing or malformed has its default, so that it costs no other one. A reader
/// that can't do without a field calls `demand`.
#[derive(Debug, Default)]
pub struct StoredManifest {
    pub(super) archive_size: u64,
    pub(super) hashes: Hashes,
    pub(super) without_quorum: bool,
    pub(super) corrupt_member: bool,
    pub(super) cluster_id: String,
    pub(super) member_id: String,
    pub(super) members: Vec<Member>,
    pub(super) revision: Option<i64>,
    /// 0 if it is unknown.
    pub(super) raft_index: u64,
    pub(super) raft_term: u64,
    pub(super) check: Option<DatabaseCheck>,
    pub(super) included: Option<IncludedSummary>,
    pub(super) history: Option<Box<HistoryEntry>>,
    /// `None` for releases up to 0.4.0.
    pub(super) recipients: Option<Vec<String>>,
    pub(super) continuity: Option<Box<Continuity>>,
    pub(super) inventory: Option<Box<Inventory>>,
    flaws: Flaws,
}

/// The hashes of a backup. A missing one is empty.
#[derive(Debug, Clone, Default)]
pub(super) struct Hashes {
    /// SHA-256 of the database.
    pub(super) sha256: String,
    /// BLAKE3 of the stored bytes. Releases up to 0.3.0 stored none.
    pub(super) archive_blake3: String,
}

/// The fields that could not be read.
#[derive(Debug, Default)]
struct Flaws {
    missing: Vec<&'static str>,
    malformed: Option<&'static str>,
}

impl Flaws {
    fn take<T: DeserializeOwned + Default>(&mut self, fields: &mut Map<String, Value>, name: &'static str) -> T {
        match fields.remove(name).map(serde_json::from_value) {
            Some(Ok(value)) => return value,
            Some(Err(_)) => self.malformed = Some(name),
            None => self.missing.push(name),
        }
        T::default()
    }
}

impl StoredManifest {
    fn parse(mut fields: Map<String, Value>) -> Self {
        let (fields, mut flaws) = (&mut fields, Flaws::default());
        // A backup must stay usable if a later release has stored these in another form.
        let mut ignored = Flaws::default();
        Self {
            continuity: ignored.take(fields, "continuity"),
            corrupt_member: ignored.take(fields, "corrupt_member"),
            inventory: ignored.take(fields, "inventory"),
            archive_size: flaws.take(fields, "archive_size"),
            hashes: Hashes {
                sha256: flaws.take(fields, "sha256"),
                archive_blake3: flaws.take(fields, "archive_blake3"),
            },
            without_quorum: flaws.take(fields, "without_quorum"),
            cluster_id: flaws.take(fields, "cluster_id"),
            member_id: flaws.take(fields, "member_id"),
            members: flaws.take(fields, "members"),
            revision: flaws.take(fields, "revision"),
            raft_index: flaws.take(fields, "raft_index"),
            raft_term: flaws.take(fields, "raft_term"),
            check: flaws.take(fields, "check"),
            included: flaws.take(fields, "included"),
            history: flaws.take(fields, "history"),
            recipients: flaws.take(fields, "recipients"),
            flaws,
        }
    }

    /// Reads the manifest of the backup `name`. Returns `None` if there is none, and the inner error if it is no JSON object.
    pub(super) fn read(dir: &Dir, name: &str) -> Result<Option<serde_json::Result<Self>>> {
        Ok(dir.read_json(&manifest_name(name))?.map(|fields| fields.map(Self::parse)))
    }

    /// Returns `None` if the text is no JSON object.
    #[cfg(feature = "client")]
    pub(super) fn from_json(text: &[u8]) -> Option<Self> {
        crate::base::budget::Budget::for_file().parse_json(text).ok().map(Self::parse)
    }

    /// Fails if one of the fields `names` is missing, or if any field is malformed.
    pub(super) fn demand(self, names: &[&str]) -> serde_json::Result<Self> {
        if let Some(name) = self.flaws.malformed {
            return Err(serde_json::Error::custom(format!("the field `{name}` is not valid")));
        }
        let missing = self.flaws.missing.iter().copied().find(|name| names.contains(name));
        missing.map_or(Ok(self), |name| Err(serde_json::Error::missing_field(name)))
    }

    pub(super) fn files(&self) -> Files<'_> {
        Files { summary: self.included, inventory: self.inventory.as_deref(), member_id: &self.member_id }
    }
}

impl Repository {
    /// See [`StoredManifest::read`].
    pub(super) fn read_manifest(&self, name: &str) -> Result<Option<serde_json::Result<StoredManifest>>> {
        StoredManifest::read(&self.snapshots, name)
    }

    /// Returns the inventory of the backup with this name, if it has one that can be read.
    pub fn read_inventory(&self, name: &str) -> Option<Inventory> {
        self.read_manifest(name).ok()??.ok()?.inventory.map(|inventory| *inventory)
    }

    /// Writes the manifest of a backup whose archive is complete. The backup is listed from now on.
    ///
    /// # Errors
    /// [`Error::Io`], also if the store returns another manifest than was sent. Then the manifest is deleted.
    pub fn add_manifest(&self, archive_path: &Path, manifest: &NewManifest<'_>) -> Result<()> {
        let text =
            serde_json::to_vec_pretty(manifest).map_err(|error| Error::io("describing", archive_path)(error.into()))?;
        let name = manifest_name(&backup_name(archive_path));
        self.snapshots.create(&name, &text)?;
        // A manifest that can't be read is accepted, because the store has confirmed the write.
        let differs = |stored: Vec<u8>| stored != text && self.snapshots.confirm_len(&name, stored.len()).is_ok();
        if self.snapshots.read(&name).is_ok_and(differs) {
            // If the deletion fails, `check` reports a manifest that is not valid.
            let _ = self.snapshots.delete(&name);
            let message =
                "the store has other data than was sent; try again, and check the server if this happens again";
            return Err(Error::io("checking", &self.snapshots.join(&name).to_path())(io::Error::other(message)));
        }
        Ok(())
    }
}

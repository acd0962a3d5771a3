//! The stored hashes of encrypted change files, with which these are checked without the private key.
//!
//! Earlier releases accept neither a longer name nor bytes after the encrypted content. So each hash is a file of its own.
//! It has another directory, so that the listing of the changes does not grow.

use serde::{Deserialize, Serialize};

use super::compression::corrupt_error;
use super::{ChangeFileName, ChangeLog};
use crate::base::error::{Error, Result};
use crate::storage::{Location, SMALL_FILE_LEN};

/// Directory of the hashes in a repository.
pub(in crate::repository) const HASH_DIR: &str = "hashes";

#[derive(PartialEq, Serialize, Deserialize)]
struct StoredHash {
    /// BLAKE3 of the stored bytes in hex.
    blake3: String,
    /// CRC-32C of that text. Without it, a corrupt hash would condemn an intact change file.
    crc32c: u32,
}

impl StoredHash {
    fn new(blake3: String) -> Self {
        Self { crc32c: crc32c::crc32c(blake3.as_bytes()), blake3 }
    }
}

pub(in crate::repository) fn hash_name(name: &ChangeFileName) -> String {
    format!("{name}.json")
}

/// Returns the hash in such a file, unless the file is corrupt.
pub(in crate::repository) fn parse_hash(text: &[u8]) -> Option<String> {
    let stored = serde_json::from_slice::<StoredHash>(text).ok()?;
    (stored == StoredHash::new(stored.blake3.clone())).then_some(stored.blake3)
}

impl ChangeLog {
    /// Stores the hash of a change file. The file must be complete, because another attempt would encrypt it differently.
    pub fn write_hash(&self, name: &ChangeFileName, hash: &blake3::Hash) -> Result<()> {
        let text = serde_json::to_vec(&StoredHash::new(hash.to_string()));
        let text = text.map_err(|error| Error::io("describing", &self.path_of(name))(error.into()))?;
        self.hashes.create(&hash_name(name), &text)
    }

    /// Describes the files that [`Self::check_hash`] reads, for [`Location::fetch_ahead`].
    pub(in crate::repository) fn locate_with_hash(&self, name: &ChangeFileName) -> [(Location, u64); 2] {
        [(self.hashes.join(&hash_name(name)), SMALL_FILE_LEN), self.locate(name)]
    }

    /// Compares a change file with its stored hash. Returns false if there is no valid hash, or if the file is gone.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if they differ; [`Error::Io`], also if the hash is missing.
    pub fn check_hash(&self, name: &ChangeFileName) -> Result<bool> {
        let Some(hash) = parse_hash(&self.hashes.read(&hash_name(name))?) else { return Ok(false) };
        let Some(content) = self.dir.try_read(&self.stored_name(name))? else { return Ok(false) };
        self.compare_hash(name, &content, &hash).map(|()| true)
    }

    pub(super) fn compare_hash(&self, name: &ChangeFileName, content: &[u8], hash: &str) -> Result<()> {
        if blake3::hash(content).to_string() == hash {
            return Ok(());
        }
        self.dir.confirm_len(&self.stored_name(name), content.len())?;
        let reason = format!(
            "it differs from the file that the recorder wrote (if you have encrypted it again, keep it, and delete only \
             its hash in {HASH_DIR}/)"
        );
        Err(corrupt_error(&self.path_of(name), reason))
    }

    /// Deletes the hashes of deleted files. A hash that stays does no harm, and older policies grant no rights for it.
    pub(super) fn delete_hashes(&self, names: &[ChangeFileName]) {
        if let Err(error) = self.hashes.delete_all(names.iter().filter(|name| name.is_encrypted).map(hash_name)) {
            log::info!("the hashes of deleted change files are kept: {error}");
        }
    }
}

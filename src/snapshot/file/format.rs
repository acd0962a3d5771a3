//! The format of a snapshot file: a tar archive or a database, compressed or not.

use std::path::Path;

use super::codec::Codec;
use crate::base::error::{Error, Result};

/// Compression of a snapshot file, and whether the file is a tar archive. For an encrypted file, this is the format of
/// the decrypted content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotFileFormat {
    /// Compression of the whole file.
    pub codec: Codec,
    /// True for a tar archive, and false for a database file.
    pub is_tar: bool,
}

fn lowercase_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}

impl SnapshotFileFormat {
    /// Format of an uncompressed database file.
    pub const DATABASE: Self = Self { codec: Codec::None, is_tar: false };

    /// Chooses the format of a new file by its extension, for example `.tar.zst`. Any other name selects a gzip archive,
    /// as with the old DC/OS tool.
    pub fn from_path(path: &Path) -> Self {
        let name = lowercase_name(path);
        let extension = name.rsplit_once('.').unwrap_or_default().1;
        Self::from_extension(extension).unwrap_or(Self { codec: Codec::Gzip, is_tar: true })
    }

    /// Returns the format of a backup whose last extension is, for example, `zst`.
    pub fn from_extension(extension: &str) -> Option<Self> {
        match extension {
            "gz" | "tgz" => Some(Self { codec: Codec::Gzip, is_tar: true }),
            "zst" | "tzst" => Some(Self { codec: Codec::Zstd, is_tar: true }),
            "tar" => Some(Self { codec: Codec::None, is_tar: true }),
            "db" => Some(Self::DATABASE),
            _ => None,
        }
    }

    /// Returns the format that a backup can have for an extension such as `tar.gz`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for all other texts.
    pub fn from_kind(kind: &str) -> Result<Self> {
        let format = Self::from_path(Path::new(&format!(".{kind}")));
        if format.extension() != kind {
            return Err(Error::invalid_argument(format!("kind: {kind:?} is not tar.zst, tar.gz, tar or db")));
        }
        Ok(format)
    }

    /// Returns a warning if the extension of `path` is that of a format which a backup never has, such as `.zip`.
    pub fn warn_about_name(self, path: &Path) -> Option<String> {
        const OTHER_FORMATS: [&str; 29] = [
            "7z", "asc", "br", "bz2", "csv", "db.gz", "db.zst", "enc", "gpg", "json", "lz", "lz4", "lzma", "lzo",
            "pgp", "rar", "s2", "snap", "sql", "sqlite", "tbz", "tbz2", "txt", "txz", "xz", "yaml", "yml", "z", "zip",
        ];
        let name = lowercase_name(path);
        let promised = OTHER_FORMATS.iter().find(|extension| name.ends_with(&format!(".{extension}")))?;
        let kind = self.extension();
        Some(format!(
            "the name ends with .{promised}, but the file is a .{kind} file: dcos-etcdctl reads it, but programs for \
             .{promised} files do not. Use a name that ends with .{kind}"
        ))
    }

    /// Returns the usual file extension of the format, for example `tar.gz`.
    pub fn extension(self) -> &'static str {
        let (_, tar, database) = self.codec.names();
        if self.is_tar { tar } else { database }
    }

    /// Returns whether new files of this format get a list of their blocks, so that a reader can use single blocks.
    pub fn is_indexed(self) -> bool {
        self.is_tar && matches!(self.codec, Codec::Gzip | Codec::Zstd)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_the_format_by_the_extension() {
        for (name, extension) in [
            ("a.tar.gz", "tar.gz"),
            ("a.TGZ", "tar.gz"),
            ("a.b.tar.zst", "tar.zst"),
            ("a.tzst", "tar.zst"),
            ("a.tar", "tar"),
            ("a.db", "db"),
            ("backup", "tar.gz"),
            ("some.db/backup", "tar.gz"),
            ("db", "tar.gz"),
            ("a.gz", "tar.gz"),
            ("a.zst", "tar.zst"),
            ("backup-10.0.0.1", "tar.gz"),
        ] {
            let format = SnapshotFileFormat::from_path(Path::new(name));
            assert_eq!(format.extension(), extension, "{name}");
            assert_eq!(format.warn_about_name(Path::new(name)), None);
            assert_eq!(SnapshotFileFormat::from_kind(extension).unwrap(), format);
        }
        for (name, promised) in [("a.ZIP", ".zip"), ("a.db.gz", ".db.gz"), ("a.tar.xz", ".xz")] {
            let warning = SnapshotFileFormat::from_path(Path::new(name)).warn_about_name(Path::new(name)).unwrap();
            assert!(warning.contains(&format!("ends with {promised}, but the file is a .tar.gz file")), "{warning}");
        }
        assert!(SnapshotFileFormat::from_kind("db.gz").is_err());
    }
}

//! Encrypts and decrypts files with the crate `age`, in the format of the program `age`: <https://c2sp.org/age>.
//!
//! A backup needs only public keys, which `age` calls recipients. Each reader needs a file with one of the private
//! keys, which `age` calls identities. Errors and debug output never contain a private key. Nothing here asks for a
//! passphrase or starts a plugin.

mod armor;
mod cursor;
mod keys;
mod source;
#[cfg(test)]
mod tests;

pub(crate) use cursor::seek_target;
pub use keys::{Identities, Recipients};
pub use source::DecryptedSource;

use std::io::{self, BufWriter, IntoInnerError, Write};

use age::stream::StreamWriter;
#[cfg(feature = "client")]
use {
    crate::base::error::{Error, Result},
    crate::base::option::{NO_ENCRYPTION, RECIPIENT},
    std::path::{Path, PathBuf},
};

/// File name extension of encrypted files, without the dot.
pub const EXTENSION: &str = "age";

/// First bytes of an encrypted file without armor.
const MAGIC: &[u8] = b"age-encryption.org/v1\n";

/// Maximum length of a header in bytes. The crate has no limit.
const MAX_HEADER_LEN: usize = 64 << 10;

/// Returns whether a file that begins with `start` is encrypted, with or without armor.
pub fn is_encrypted(start: &[u8]) -> bool {
    start.starts_with(MAGIC) || armor::find(start.get(..armor::PROBE_LEN).unwrap_or(start)).is_some()
}

/// Returns a path without the extension of encrypted files.
#[cfg(feature = "client")]
pub fn strip_age(path: &Path) -> PathBuf {
    if path.extension().is_some_and(|extension| extension == EXTENSION) {
        path.with_extension("")
    } else {
        path.to_owned()
    }
}

/// Returns [`strip_age`] of the path of a new file.
///
/// # Errors
/// `InvalidArgument` if the name of an encrypted file does not end with `.age`, or if that of another file does.
#[cfg(feature = "client")]
pub fn check_name(path: &Path, is_encrypted: bool) -> Result<PathBuf> {
    let plain_path = strip_age(path);
    let message = match (plain_path != path, is_encrypted) {
        (true, false) => &format!(
            "the name ends with .age, but the file would not be encrypted; give a public key: {}",
            RECIPIENT.text("age1...")
        ),
        (false, true) => &format!(
            "the name of an encrypted file must end with .age, for example backup.tar.zst.age; to store plaintext \
             although a variable has a public key, pass {NO_ENCRYPTION}"
        ),
        _ => return Ok(plain_path),
    };
    Err(Error::invalid_argument(format!("{}: {message}", path.display())))
}

/// Writes a file that is encrypted if it has recipients.
pub enum MaybeEncrypted<W: Write> {
    /// There are no recipients.
    Plain(W),
    /// There are recipients.
    Encrypted(StreamWriter<BufWriter<W>>),
}

impl<W: Write> MaybeEncrypted<W> {
    /// Starts a new file. If there are recipients, writes the header of the encryption.
    pub fn new(out: W, recipients: &Recipients) -> io::Result<Self> {
        if recipients.is_empty() {
            return Ok(Self::Plain(out));
        }
        // The crate writes the header in tiny pieces, and would lose the kind of an error. So the header is buffered.
        let out = BufWriter::with_capacity(MAX_HEADER_LEN, out);
        recipients.encryptor().map_err(io::Error::other)?.wrap_output(out).map(Self::Encrypted)
    }

    /// Writes the end of the file, and returns the output.
    pub fn finish(self) -> io::Result<W> {
        match self {
            Self::Plain(out) => Ok(out),
            Self::Encrypted(stream) => stream.finish()?.into_inner().map_err(IntoInnerError::into_error),
        }
    }
}

impl<W: Write> Write for MaybeEncrypted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(out) => out.write(bytes),
            Self::Encrypted(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(out) => out.flush(),
            Self::Encrypted(stream) => stream.flush(),
        }
    }
}

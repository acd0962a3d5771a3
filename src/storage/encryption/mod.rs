//! Encrypts and decrypts backup files in the format of the program `age`, version 1: <https://c2sp.org/age>.
//!
//! A backup needs only public keys, which `age` calls recipients. Each reader needs a file with one of the private
//! keys, which `age` calls identities. Errors and debug output never contain a private key.
//!
//! An encrypted file starts with a header. For each recipient, the header contains the random file key, encrypted for
//! this recipient. The content follows in chunks of 64 KiB, and each chunk can be decrypted alone.
//!
//! The content starts with a random number, from which its key is derived. Each chunk is encrypted with its number and
//! with a flag for the last chunk. So a file with missing or exchanged chunks can't be decrypted.
//!
//! Only X25519 keys are supported, which `age-keygen` creates. The crate `age` supports more kinds of keys, but needs
//! 80 other crates. The algorithms are those of the crates `ring` and `curve25519-dalek`.

mod keys;
#[cfg(test)]
mod tests;

pub use keys::{Identities, Recipients};

use std::io::{self, Write};
use std::mem;
use std::path::Path;
use std::sync::Arc;

use bbolt::{Defect, ReadAt};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{self, SystemRandom};

use self::keys::{FIRST_LINE, FileKey, HeaderError, read_header, write_header};
use crate::base::error::{Error, Result, convert_read_error};

/// File name extension of encrypted files, without the dot.
pub const EXTENSION: &str = "age";

/// Length of each chunk in bytes. Only the last chunk can be shorter.
const CHUNK_LEN: usize = 64 << 10;
/// Length in bytes of an encrypted chunk, which has a checksum at its end.
const ENCRYPTED_CHUNK_LEN: usize = CHUNK_LEN + CHECKSUM_LEN;
const CHECKSUM_LEN: usize = 16;

/// Length in bytes of the random number before the first chunk.
const SALT_LEN: usize = 16;

/// Maximum length of a header in bytes, which is enough for [`MAX_RECIPIENTS`](keys::MAX_RECIPIENTS) keys.
const MAX_HEADER_LEN: u64 = 64 << 10;

/// Writes a file that is encrypted if it has recipients.
pub struct OptionallyEncryptedWriter<W: Write> {
    out: W,
    /// `None` if the file is not encrypted.
    cipher: Option<LessSafeKey>,
    chunk: Vec<u8>,
    chunk_number: u64,
}

impl<W: Write> OptionallyEncryptedWriter<W> {
    /// Starts a new file. If there are recipients, writes the header of the encryption. Otherwise the file is not
    /// encrypted.
    pub fn start_output_file(mut out: W, recipients: &Recipients) -> io::Result<Self> {
        let mut cipher = None;
        if !recipients.is_empty() {
            let start = create_header_and_cipher(recipients);
            let (header, salt, new_cipher) = start.map_err(|_| io::Error::other("the file can't be encrypted"))?;
            out.write_all(header.as_bytes())?;
            out.write_all(&salt)?;
            cipher = Some(new_cipher);
        }
        Ok(Self { out, cipher, chunk: Vec::new(), chunk_number: 0 })
    }

    /// Writes the end of the file, and returns the output.
    pub fn finish_file(mut self) -> io::Result<W> {
        self.write_chunk(true)?;
        Ok(self.out)
    }

    fn write_chunk(&mut self, is_last: bool) -> io::Result<()> {
        if let Some(cipher) = &self.cipher {
            let nonce = build_chunk_nonce(self.chunk_number, is_last);
            let encrypted =
                nonce.and_then(|nonce| cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut self.chunk));
            encrypted.map_err(|_| io::Error::other("the file can't be encrypted"))?;
            self.out.write_all(&self.chunk)?;
            self.chunk.clear();
            self.chunk_number += 1;
        }
        Ok(())
    }
}

impl<W: Write> Write for OptionallyEncryptedWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.cipher.is_none() {
            return self.out.write(bytes);
        }
        // A full chunk is written only when more bytes follow, because the last chunk is encrypted with another flag.
        if self.chunk.len() == CHUNK_LEN && !bytes.is_empty() {
            self.write_chunk(false)?;
        }
        let count = bytes.len().min(CHUNK_LEN - self.chunk.len());
        self.chunk.extend_from_slice(bytes.get(..count).unwrap_or_default());
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn create_header_and_cipher(
    recipients: &Recipients,
) -> std::result::Result<(String, [u8; SALT_LEN], LessSafeKey), Unspecified> {
    let random = SystemRandom::new();
    let file_key: FileKey = rand::generate(&random)?.expose();
    let salt = rand::generate(&random)?.expose();
    Ok((write_header(file_key, recipients, &random)?, salt, derive_content_cipher(file_key, salt)?))
}

/// Derives a 32-byte key from `secret` with HKDF-SHA-256.
fn derive_key(secret: &[u8], salt: &[u8], purpose: &str) -> std::result::Result<[u8; 32], Unspecified> {
    let mut key = [0; 32];
    let pseudorandom_key = Salt::new(HKDF_SHA256, salt).extract(secret);
    pseudorandom_key.expand(&[purpose.as_bytes()], HKDF_SHA256)?.fill(&mut key)?;
    Ok(key)
}

/// Derives a key for ChaCha20-Poly1305 from `secret`.
fn derive_cipher(secret: &[u8], salt: &[u8], purpose: &str) -> std::result::Result<LessSafeKey, Unspecified> {
    UnboundKey::new(&CHACHA20_POLY1305, &derive_key(secret, salt, purpose)?).map(LessSafeKey::new)
}

fn derive_content_cipher(file_key: FileKey, salt: [u8; SALT_LEN]) -> std::result::Result<LessSafeKey, Unspecified> {
    derive_cipher(&file_key, &salt, "payload")
}

/// Returns the nonce of a chunk: its number in 11 bytes, and a flag for the last chunk.
fn build_chunk_nonce(chunk_number: u64, is_last: bool) -> std::result::Result<Nonce, Unspecified> {
    let number_and_flag = ((u128::from(chunk_number) << 8) | u128::from(is_last)).to_be_bytes();
    Nonce::try_assume_unique_for_key(number_and_flag.get(4..).unwrap_or_default())
}

/// The decrypted content of an encrypted file. A read decrypts only the chunks that it needs, and several threads can
/// read at the same time.
pub struct DecryptedSource {
    encrypted: Arc<dyn ReadAt>,
    cipher: LessSafeKey,
    /// Offset of the first chunk in the encrypted file.
    first_chunk_offset: u64,
    /// Length of the decrypted content in bytes.
    len: u64,
}

impl DecryptedSource {
    /// Opens the file `source` if it is encrypted. Returns `None` for all other files. `path` is used in error
    /// messages.
    ///
    /// # Errors
    /// [`Error::NoKey`] if no private key fits; [`Error::Corrupt`] if the start or the end is damaged;
    /// [`Error::Io`].
    pub fn open_if_encrypted(path: &Path, source: &Arc<dyn ReadAt>, identities: &Identities) -> Result<Option<Self>> {
        let mut start = vec![0; usize::try_from(source.len().min(MAX_HEADER_LEN)).unwrap_or_default()];
        let first_line_len = FIRST_LINE.len().min(start.len());
        let (first_line, rest) = start.split_at_mut(first_line_len);
        source.read_exact_at(first_line, 0).map_err(Error::io("reading", path))?;
        if first_line != FIRST_LINE.as_bytes() {
            return Ok(None);
        }
        source.read_exact_at(rest, first_line_len as u64).map_err(Error::io("reading", path))?;
        let damaged = || Error::Corrupt { path: path.to_owned(), defects: vec![new_damage_defect(0)] };
        let (file_key, header_len) = read_header(&start, identities).map_err(|error| match error {
            HeaderError::NoMatchingKey => explain_missing_key(path, identities),
            HeaderError::Damaged => damaged(),
        })?;
        let salt = start.get(header_len..).and_then(<[u8]>::first_chunk).ok_or_else(damaged)?;
        let cipher = derive_content_cipher(file_key, *salt).map_err(|_| damaged())?;
        let first_chunk_offset = (header_len + SALT_LEN) as u64;
        let encrypted_len = source.len() - first_chunk_offset;
        let checksums_len = encrypted_len.div_ceil(ENCRYPTED_CHUNK_LEN as u64) * CHECKSUM_LEN as u64;
        let len = encrypted_len.checked_sub(checksums_len).filter(|_| checksums_len > 0).ok_or_else(damaged)?;
        let opened = Self { encrypted: Arc::clone(source), cipher, first_chunk_offset, len };
        // The last chunk shows whether the file is complete.
        let last_byte = len.saturating_sub(1);
        opened
            .read_exact_at(&mut vec![0; usize::from(len > 0)], last_byte)
            .map_err(|error| convert_read_error(error, path))?;
        Ok(Some(opened))
    }
}

impl ReadAt for DecryptedSource {
    fn len(&self) -> u64 {
        self.len
    }

    fn clone_with_read_ahead(&self) -> Option<Arc<dyn ReadAt>> {
        let encrypted = self.encrypted.clone_with_read_ahead()?;
        Some(Arc::new(Self { encrypted, cipher: self.cipher.clone(), ..*self }))
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(buf.len() as u64).filter(|end| *end <= self.len);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let (first_chunk, end_chunk) = (offset / CHUNK_LEN as u64, end.div_ceil(CHUNK_LEN as u64));
        // All chunks are read at once, because an object store needs one request for each read.
        let chunk_offset =
            |number: u64| (self.first_chunk_offset + number * ENCRYPTED_CHUNK_LEN as u64).min(self.encrypted.len());
        let start = chunk_offset(first_chunk);
        let encrypted_len = chunk_offset(end_chunk).saturating_sub(start);
        let mut chunks = vec![0; usize::try_from(encrypted_len).map_err(io::Error::other)?];
        self.encrypted.read_exact_at(&mut chunks, start)?;

        let mut skipped = usize::try_from(offset % CHUNK_LEN as u64).unwrap_or_default();
        let mut rest = buf;
        for (number, chunk) in (first_chunk..).zip(chunks.chunks_mut(ENCRYPTED_CHUNK_LEN)) {
            let is_last = (number + 1) * CHUNK_LEN as u64 >= self.len;
            let nonce = build_chunk_nonce(number, is_last);
            let decrypted = nonce.and_then(|nonce| self.cipher.open_in_place(nonce, Aad::empty(), chunk));
            let decrypted = decrypted.map_err(|_| new_damage_defect(chunk_offset(number)))?;
            let found = decrypted.get(mem::take(&mut skipped)..).unwrap_or_default();
            let (now, later) = rest.split_at_mut(found.len().min(rest.len()));
            now.copy_from_slice(found.get(..now.len()).unwrap_or_default());
            rest = later;
        }
        Ok(())
    }
}

fn explain_missing_key(path: &Path, identities: &Identities) -> Error {
    let (file, path) = (path.to_owned(), path.display());
    let message = if identities.is_empty() {
        format!("{path} is encrypted; give the file with the private key: --identity FILE")
    } else {
        format!("{path} is encrypted for other keys; give the file with a matching private key: --identity FILE")
    };
    Error::NoKey { path: file, message }
}

fn new_damage_defect(offset: u64) -> Defect {
    Defect::new("encryption", "the encrypted file is damaged or truncated").at_offset(offset)
}

//! Public and private keys, and the header of an encrypted file, which contains the file key for each recipient.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use curve25519_dalek::MontgomeryPoint;
use ring::aead::{Aad, NONCE_LEN, Nonce};
use ring::error::Unspecified;
use ring::hmac::{self, HMAC_SHA256};
use ring::rand::{self, SecureRandom};

use super::{derive_cipher, derive_key};
use crate::base::error::{Error, Result};
use crate::storage::disk::read_key_file;

/// Prefix of public keys, before the separator `1`.
const PUBLIC_KEY_PREFIX: &str = "age";
/// Prefix of private keys, before the separator `1`.
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// Maximum number of public keys for one file. With more keys, its header would be too long for the reader.
pub(super) const MAX_RECIPIENTS: usize = 600;

/// Purpose of the key that encrypts a file key.
const FILE_KEY_PURPOSE: &str = "age-encryption.org/v1/X25519";

/// First line of each encrypted file.
pub(super) const FIRST_LINE: &str = "age-encryption.org/v1\n";
/// Start of the line before each encrypted file key. The rest of the line is the sender's public key.
const RECIPIENT_LINE_START: &str = "-> X25519 ";
/// Start of the last line. The rest of the line is the checksum of the header.
const LAST_LINE_START: &str = "---";

/// Random key of one file. All other keys of the file are derived from it.
pub(super) type FileKey = [u8; 16];

/// Public keys for which a file is encrypted. Without public keys, the file is not encrypted.
#[derive(Debug, Clone, Default)]
pub struct Recipients(pub(super) Vec<[u8; 32]>);

impl Recipients {
    /// Returns whether there is no public key, so that files are not encrypted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the texts of the public keys in a file that has one in each line.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::InvalidArgument`] if the file is too large, is no text, or has no key.
    pub fn read_file(path: &Path) -> Result<Vec<String>> {
        let invalid = |reason: &str| Error::invalid_argument(format!("--recipients-file: {} {reason}", path.display()));
        let content = read_key_file(path).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => invalid(&format!("is {error}")),
            _ => Error::io("reading --recipients-file", path)(error),
        })?;
        let text =
            str::from_utf8(&content).map_err(|_| invalid("is not a text file with one public key in each line"))?;
        let keys: Vec<_> = key_lines(text).map(str::to_owned).collect();
        if keys.is_empty() { Err(invalid("contains no public key")) } else { Ok(keys) }
    }

    /// Parses public keys such as `age1...`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for the first invalid key, and for more than 600 keys.
    pub fn parse_public_keys(public_keys: &[String]) -> Result<Self> {
        if public_keys.len() > MAX_RECIPIENTS {
            return Err(Error::invalid_argument(format!(
                "--recipient: more than {MAX_RECIPIENTS} keys are not supported"
            )));
        }
        let parse = |text: &String| {
            parse_key(text, PUBLIC_KEY_PREFIX).ok_or_else(|| {
                // Show the text only if it begins like a public key. Any other text could be a private key.
                let shown = if text.starts_with(PUBLIC_KEY_PREFIX) { text } else { "the text" };
                let message = "is not a public key of age-keygen, which has 62 characters and starts with age1";
                Error::invalid_argument(format!("--recipient: {shown} {message}"))
            })
        };
        public_keys.iter().map(parse).collect::<Result<_>>().map(Self)
    }
}

/// Returns the lines of a file with keys, without empty lines and comments.
fn key_lines(content: &str) -> impl Iterator<Item = &str> {
    content.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Private keys that decrypt files. The default is no key.
#[derive(Clone, Default)]
pub struct Identities(pub(super) Arc<[[u8; 32]]>);

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identities").finish_non_exhaustive()
    }
}

impl FromIterator<Self> for Identities {
    fn from_iter<T: IntoIterator<Item = Self>>(files: T) -> Self {
        Self(files.into_iter().flat_map(|file| file.0.to_vec()).collect())
    }
}

impl Identities {
    /// Reads the private keys in a file that `age-keygen` has written.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::InvalidArgument`] if the file has no private key, if it has an invalid line, or if a
    /// private key was passed in place of the path.
    pub fn read_file(path: &Path) -> Result<Self> {
        // A private key that is passed as the path is rejected first, because later error messages would print it.
        if path.to_string_lossy().contains(PRIVATE_KEY_PREFIX) {
            return Err(Error::invalid_argument(
                "--identity: this is a private key and not a path; write the key to a file, and give its path",
            ));
        }
        let content = read_key_file(path).map_err(Error::io("reading --identity", path))?;
        str::from_utf8(&content).ok().and_then(Self::parse_lines).ok_or_else(|| {
            let message = "is not a file with private keys, as age-keygen writes it";
            Error::invalid_argument(format!("--identity: {} {message}", path.display()))
        })
    }

    fn parse_lines(content: &str) -> Option<Self> {
        let keys: Vec<_> = key_lines(content).map(|line| parse_key(line, PRIVATE_KEY_PREFIX)).collect::<Option<_>>()?;
        (!keys.is_empty()).then(|| Self(keys.into()))
    }

    /// Returns whether there is no private key.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Decrypts a file key that [`encrypt_file_key`] has encrypted. Returns `None` if no private key fits.
    fn decrypt_file_key(&self, sender_key: [u8; 32], encrypted_file_key: &[u8]) -> Option<FileKey> {
        self.0.iter().find_map(|private_key| {
            let recipient = MontgomeryPoint::mul_base_clamped(*private_key).to_bytes();
            let shared_secret = MontgomeryPoint(sender_key).mul_clamped(*private_key).to_bytes();
            let cipher = derive_file_key_cipher(shared_secret, sender_key, recipient).ok()?;
            let mut buffer = encrypted_file_key.to_vec();
            let file_key = cipher.open_in_place(zero_nonce(), Aad::empty(), &mut buffer).ok()?;
            FileKey::try_from(&*file_key).ok()
        })
    }
}

/// Encrypts a file key for a public key. Returns the sender key and the encrypted file key. The sender key is the
/// public key of a new random key pair. The recipient needs it for decryption.
fn encrypt_file_key(
    file_key: FileKey,
    recipient: [u8; 32],
    random: &dyn SecureRandom,
) -> std::result::Result<([u8; 32], Vec<u8>), Unspecified> {
    let private_key: [u8; 32] = rand::generate(random)?.expose();
    let sender_key = MontgomeryPoint::mul_base_clamped(private_key).to_bytes();
    let shared_secret = MontgomeryPoint(recipient).mul_clamped(private_key).to_bytes();
    let cipher = derive_file_key_cipher(shared_secret, sender_key, recipient)?;
    let mut encrypted = file_key.to_vec();
    cipher.seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut encrypted)?;
    Ok((sender_key, encrypted))
}

fn derive_file_key_cipher(
    shared_secret: [u8; 32],
    sender_key: [u8; 32],
    recipient: [u8; 32],
) -> std::result::Result<ring::aead::LessSafeKey, Unspecified> {
    // Only an invalid public key gives a shared secret of zero. The file key could then be decrypted without a private
    // key.
    if shared_secret == [0; 32] {
        return Err(Unspecified);
    }
    derive_cipher(&shared_secret, &[sender_key, recipient].concat(), FILE_KEY_PURPOSE)
}

/// Returns the nonce for the only message that is encrypted with a key.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Parses a key in the format Bech32.
fn parse_key(text: &str, prefix: &str) -> Option<[u8; 32]> {
    if !text.starts_with(prefix) {
        return None;
    }
    let (found_prefix, key) = bech32::decode(text).ok()?;
    key.try_into().ok().filter(|_| found_prefix.as_str() == prefix)
}

/// Reason why a header can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeaderError {
    /// No private key fits.
    NoMatchingKey,
    /// The header is damaged.
    Damaged,
}

/// Creates the header of a new file.
pub(super) fn write_header(
    file_key: FileKey,
    recipients: &Recipients,
    random: &dyn SecureRandom,
) -> std::result::Result<String, Unspecified> {
    let mut header = FIRST_LINE.to_owned();
    for recipient in &recipients.0 {
        let (sender_key, encrypted_file_key) = encrypt_file_key(file_key, *recipient, random)?;
        let (sender_key, encrypted_file_key) = (BASE64.encode(sender_key), BASE64.encode(encrypted_file_key));
        header.extend([RECIPIENT_LINE_START, &sender_key, "\n", &encrypted_file_key, "\n"]);
    }
    header += LAST_LINE_START;
    let checksum = hmac::sign(&derive_checksum_key(file_key)?, header.as_bytes());
    header.extend([" ", &BASE64.encode(checksum), "\n"]);
    Ok(header)
}

/// Decrypts the file key in a header, and checks the header. Returns the file key and the length of the header.
///
/// `file_start` is the start of the file, and must contain the whole header.
pub(super) fn read_header(
    file_start: &[u8],
    identities: &Identities,
) -> std::result::Result<(FileKey, usize), HeaderError> {
    let last_line_start = format!("\n{LAST_LINE_START} ");
    let last_line = file_start.windows(last_line_start.len()).position(|bytes| bytes == last_line_start.as_bytes());
    let checked_len = last_line.ok_or(HeaderError::Damaged)? + "\n".len() + LAST_LINE_START.len();
    let (checked, rest) = file_start.split_at_checked(checked_len).ok_or(HeaderError::Damaged)?;
    let lines = str::from_utf8(checked).map_err(|_| HeaderError::Damaged)?.lines();

    // Other kinds of recipients are skipped. Their lines can't start like those of X25519 keys.
    let file_key = lines.clone().zip(lines.skip(1)).find_map(|(line, next_line)| {
        let sender_key = BASE64.decode(line.strip_prefix(RECIPIENT_LINE_START)?).ok()?;
        identities.decrypt_file_key(sender_key.try_into().ok()?, &BASE64.decode(next_line).ok()?)
    });
    let file_key = file_key.ok_or(HeaderError::NoMatchingKey)?;

    let checksum = rest.strip_prefix(b" ").and_then(|rest| rest.split(|byte| *byte == b'\n').next());
    let checksum = checksum.ok_or(HeaderError::Damaged)?;
    let decoded_checksum = BASE64.decode(checksum).map_err(|_| HeaderError::Damaged)?;
    let is_correct = derive_checksum_key(file_key).and_then(|key| hmac::verify(&key, checked, &decoded_checksum));
    is_correct.map_err(|_| HeaderError::Damaged)?;
    Ok((file_key, checked_len + " ".len() + checksum.len() + "\n".len()))
}

fn derive_checksum_key(file_key: FileKey) -> std::result::Result<hmac::Key, Unspecified> {
    derive_key(&file_key, &[], "header").map(|key| hmac::Key::new(HMAC_SHA256, &key))
}

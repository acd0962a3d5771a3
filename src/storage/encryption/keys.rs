//! Reads public and private keys, and explains those that are not supported.

#![expect(deprecated, reason = "the crate prefers post-quantum keys, but users choose their keys")]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io, panic};

use age::secrecy::zeroize::Zeroizing;
use age::ssh::{ParseRecipientKeyError, UnsupportedKey};
use age::{EncryptError, Encryptor, pq, ssh, x25519};
use aws_lc_rs::digest::{SHA256, digest};

use super::{MAGIC, MAX_HEADER_LEN, armor};
use crate::base::error::{Error, Result};
use crate::base::hex::hex;
use crate::base::option::{IDENTITY, RECIPIENT, RECIPIENTS_FILE, either};
use crate::base::text;
use crate::storage::disk::read_key_file;

/// Maximum number of public keys for one file.
pub(super) const MAX_RECIPIENTS: usize = 600;

/// Room in a header for the filler of random length that the crate adds to each file.
const FILLER_LEN: usize = 1 << 10;

static HAS_PRIVATE_KEY: AtomicBool = AtomicBool::new(false);

const PLUGIN_PREFIX: &str = "AGE-PLUGIN-";
const PEM_START: &str = "-----BEGIN";

/// Number of bytes of a SHA-256 that make a fingerprint.
const FINGERPRINT_LEN: usize = 8;

/// A public key. Its text is the same however the user has written it, and has no comment.
trait PublicKey: age::Recipient + fmt::Display + Send + Sync {}

impl<T: age::Recipient + fmt::Display + Send + Sync> PublicKey for T {}

type Recipient = Arc<dyn PublicKey>;
type Identity = Arc<dyn age::Identity + Send + Sync>;

/// Public keys for which a file is encrypted. Without public keys, the file is not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(Vec<Recipient>);

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Recipients").field(&self.0.len()).finish()
    }
}

impl Recipients {
    /// Returns whether there is no public key, so that files are not encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the start of the SHA-256 of each public key, in hex.
    pub fn fingerprints(&self) -> Vec<String> {
        let hashes = self.0.iter().map(|key| digest(&SHA256, key.to_string().as_bytes()));
        hashes.map(|hash| hex(hash.as_ref().get(..FINGERPRINT_LEN).unwrap_or_default())).collect()
    }

    /// Returns the texts of the public keys in a file that has one in each line, and warnings.
    ///
    /// Like `age -R`, it skips SSH keys that can't encrypt, because lists such as `authorized_keys` often have some.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::InvalidArgument`] if the file is too large, has no usable key, or has an invalid line.
    pub fn read_file(path: &Path) -> Result<(Vec<String>, Vec<String>)> {
        refuse_secret(RECIPIENTS_FILE, path, "give a file with public keys")?;
        let invalid = |reason: &str| Error::invalid_argument(format!("{RECIPIENTS_FILE}: {} {reason}", path.display()));
        // The file can have private keys by mistake.
        let text = read_text(path).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => invalid(&format!("is {error}")),
            _ => Error::io(either("reading --recipients-file", "reading `recipients_file`"), path)(error),
        })?;
        let (mut keys, mut skipped) = (Vec::new(), Vec::new());
        for (number, line) in key_lines(&text) {
            let unusable = |reason| invalid(&format!("has an unusable key in line {number}: {reason}"));
            match parse_recipient(line) {
                Ok(_) => keys.push(line.to_owned()),
                Err(_) if line.contains(|c: char| c.is_control() && c != '\t') => {
                    let reason =
                        format!("is not a text file with one public key in each line: line {number} is binary");
                    return Err(invalid(&reason));
                }
                Err(reason) if is_unsupported_ssh(line) => skipped.push(unusable(reason)),
                Err(reason) => return Err(unusable(reason)),
            }
            // One key more than the limit is enough for the error of `parse`.
            if keys.len() > MAX_RECIPIENTS {
                break;
            }
        }
        if keys.is_empty() {
            return Err(skipped.into_iter().next().unwrap_or_else(|| invalid("contains no public key")));
        }
        Ok((keys, skipped.iter().map(|error| format!("{error}. This key is skipped, and can't decrypt")).collect()))
    }

    /// Parses public keys such as `age1...`, `age1pq1...`, `ssh-ed25519 ...` and `ssh-rsa ...`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for the first invalid key, and for keys that can't be in one header.
    pub fn parse(public_keys: &[String]) -> Result<Self> {
        let invalid = |reason: String| Error::invalid_argument(format!("{RECIPIENT}: {reason}"));
        if public_keys.len() > MAX_RECIPIENTS {
            return Err(invalid(format!("more than {MAX_RECIPIENTS} keys are not supported")));
        }
        let parsed = public_keys.iter().map(|text| parse_recipient(bare(text)).map_err(invalid));
        let recipients = Self(parsed.collect::<Result<_>>()?);
        if !recipients.is_empty() {
            recipients.try_header().map_err(|reason| invalid(reason.to_owned()))?;
        }
        Ok(recipients)
    }

    pub(super) fn encryptor(&self) -> std::result::Result<Encryptor, EncryptError> {
        Encryptor::with_recipients(self.0.iter().map(|key| &**key as _))
    }

    /// Encrypts an empty file, so that no backup starts with keys that fail later or give an unreadable file.
    fn try_header(&self) -> std::result::Result<(), &'static str> {
        // The crate panics at the few numbers that are no valid X25519 key, such as zero.
        let encryptor = panic::catch_unwind(panic::AssertUnwindSafe(|| self.encryptor()));
        let encryptor = match encryptor {
            Ok(Ok(encryptor)) => encryptor,
            Ok(Err(EncryptError::IncompatibleRecipients { .. })) => {
                return Err("post-quantum keys (age1pq1...) can't be mixed with other keys; give only one kind");
            }
            _ => return Err("a key has no private key; create another one with age-keygen"),
        };
        let mut room = vec![0; MAX_HEADER_LEN - FILLER_LEN];
        let written = encryptor.wrap_output(room.as_mut_slice());
        written.map(drop).map_err(|_| "these keys need a header of more than 64 KiB; give fewer keys")
    }
}

/// Parses a public key. The error is a sentence for the user.
fn parse_recipient(text: &str) -> std::result::Result<Recipient, String> {
    // `age-keygen` prints its key with this label.
    let text = text.strip_prefix("Public key:").map_or(text, bare);
    if let Ok(key) = text.parse::<x25519::Recipient>() {
        return Ok(Arc::new(key));
    }
    if let Ok(key) = text.parse::<pq::Recipient>() {
        return Ok(Arc::new(key));
    }
    if is_secret(text) && !text.starts_with("age1") {
        return Err(
            "the text is not a public key, but a private one; 'age-keygen -y FILE' or 'ssh-keygen -y -f FILE' prints \
             its public key"
                .to_owned(),
        );
    }
    if text.starts_with("---- BEGIN SSH2 PUBLIC KEY") {
        return Err("this is the format of PuTTY; give the line that 'ssh-keygen -i -f FILE' prints".to_owned());
    }
    // The parser for SSH keys would ignore all keys after the first.
    if text.contains(['\n', '\r']) {
        return Err(format!("the text has several lines; give each key separately, or use {RECIPIENTS_FILE}"));
    }
    if text.starts_with("age1") && text.contains('#') {
        return Err(
            "a comment follows the public key. In an environment file, the text after # is part of the value: move the \
             comment to a line of its own"
                .to_owned(),
        );
    }
    let reason = match text.parse::<ssh::Recipient>() {
        Ok(key) => return Ok(Arc::new(key)),
        Err(ParseRecipientKeyError::RsaModulusTooSmall) => "an RSA key needs at least 2048 bits".to_owned(),
        Err(ParseRecipientKeyError::RsaModulusTooLarge) => "this RSA key has too many bits".to_owned(),
        Err(ParseRecipientKeyError::Unsupported(kind)) => unsupported_ssh(&kind),
        Err(_) => explain_recipient(text),
    };
    Err(format!("{reason}; give a public key of age-keygen (age1...), or one of SSH (ssh-ed25519 or ssh-rsa)"))
}

/// Returns whether a text is a well-formed SSH key whose type or size is not supported.
fn is_unsupported_ssh(text: &str) -> bool {
    match text.parse::<ssh::Recipient>() {
        // The crate also calls a mistyped key of these types unsupported.
        Err(ParseRecipientKeyError::Unsupported(kind)) => kind != "ssh-ed25519" && kind != "ssh-rsa",
        Err(ParseRecipientKeyError::RsaModulusTooSmall | ParseRecipientKeyError::RsaModulusTooLarge) => true,
        _ => false,
    }
}

/// Says what a text is that the crate does not accept as a public key.
fn explain_recipient(text: &str) -> String {
    // Only the start of a public key is shown. Any other text could be a private key.
    let start: String = text.chars().take_while(|c| c.is_ascii_lowercase() || c.is_ascii_digit()).take(64).collect();
    let Some(rest) = start.strip_prefix("age1") else { return "the text is not a public key".to_owned() };
    // The name of a kind ends with a 1. The data of a key has none, unless it is mistyped.
    match rest.split_once('1').filter(|_| text.len() != 62) {
        Some(("pq", _)) => "the post-quantum key (age1pq1...) is mistyped or incomplete".to_owned(),
        // The crate writes these in a newer format than the plugins for age 1.3 read.
        Some((kind @ ("tag" | "tagpq"), _)) => format!("tagged hardware keys (age1{kind}1...) are not supported"),
        Some((name, _)) => format!("keys of the plugin age-plugin-{name} are not supported"),
        None => format!("{start} is not a public key"),
    }
}

fn unsupported_ssh(kind: &str) -> String {
    format!("SSH keys of the type {:.40} are not supported", kind.escape_default().to_string())
}

/// Reads a file with keys in any encoding.
fn read_text(path: &Path) -> io::Result<Zeroizing<String>> {
    Ok(Zeroizing::new(text::decode(&Zeroizing::new(read_key_file(path)?))))
}

/// Returns the numbered lines of a file with keys, without empty lines and comments.
fn key_lines(content: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = content.lines().flat_map(|line| line.trim_end_matches('\r').split('\r'));
    let keys = lines.map(|line| bare(line.split_once(" #").or(line.split_once("\t#")).map_or(line, |(key, _)| key)));
    (1..).zip(keys).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Returns a key without the white space, quotes and invisible marks around it. `\x1a` ends a file of DOS.
fn bare(line: &str) -> &str {
    line.trim_matches(|c: char| {
        c.is_whitespace() || "\"'`\u{2018}\u{2019}\u{201c}\u{201d}\u{200b}\u{feff}\x1a".contains(c)
    })
}

fn is_secret(text: &str) -> bool {
    ["AGE-SECRET-KEY-", PLUGIN_PREFIX, "PRIVATE KEY-----"].iter().any(|mark| text.contains(mark))
}

/// Fails if a private key was passed in place of a path, because later messages would print it.
fn refuse_secret(option: impl std::fmt::Display, path: &Path, advice: &str) -> Result<()> {
    if is_secret(&path.to_string_lossy()) {
        return Err(Error::invalid_argument(format!("{option}: this is a private key and not a path; {advice}")));
    }
    Ok(())
}

/// Private keys that decrypt files. The default is no key.
#[derive(Clone, Default)]
pub struct Identities {
    keys: Arc<[Identity]>,
    /// Whether these keys, or a clone of them, have opened a file.
    has_decrypted: Arc<AtomicBool>,
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identities").finish_non_exhaustive()
    }
}

impl FromIterator<Self> for Identities {
    fn from_iter<T: IntoIterator<Item = Self>>(files: T) -> Self {
        Self { keys: files.into_iter().flat_map(|file| file.keys.to_vec()).collect(), ..Self::default() }
    }
}

impl Identities {
    /// Reads the private keys in a file that `age-keygen` or `ssh-keygen` has written.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::InvalidArgument`] if the file has no usable private key, if it has an invalid line, or
    /// if a private key was passed in place of the path.
    pub fn read_file(path: &Path) -> Result<Self> {
        refuse_secret(IDENTITY, path, "write the key to a file, and give its path")?;
        let text = read_text(path).map_err(Error::io(either("reading --identity", "reading the identity"), path))?;
        let first = key_lines(&text).next().map_or("", |(_, line)| line);
        let keys = if text.as_bytes().starts_with(MAGIC) || armor::find(first.as_bytes()).is_some() {
            Err(format!("is itself encrypted; pass it decrypted{}", either(": --identity <(age --decrypt FILE)", "")))
        } else if first.starts_with("PuTTY-User-Key-File") {
            Err("is a key of PuTTY; give a converted copy: puttygen FILE -O private-openssh -o COPY".to_owned())
        } else if first.starts_with(PEM_START) {
            parse_ssh_identity(&text).map(|key| vec![key])
        } else {
            parse_identities(&text)
        };
        HAS_PRIVATE_KEY.store(true, Ordering::SeqCst);
        keys.map(|keys| Self { keys: keys.into(), ..Self::default() })
            .map_err(|reason| Error::invalid_argument(format!("{IDENTITY}: {} {reason}", path.display())))
    }

    /// Returns whether there is no private key.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns whether this process has read any private key, and so may hold decrypted data.
    pub fn any_read() -> bool {
        HAS_PRIVATE_KEY.load(Ordering::SeqCst)
    }

    /// Returns whether these keys have opened a file.
    pub fn has_decrypted(&self) -> bool {
        self.has_decrypted.load(Ordering::SeqCst)
    }

    pub(super) fn note_use(&self) {
        self.has_decrypted.store(true, Ordering::SeqCst);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &dyn age::Identity> {
        self.keys.iter().map(|key| &**key as _)
    }
}

/// Parses a file of `age-keygen`. Keys of plugins are skipped. The error follows the name of the file in a message.
fn parse_identities(text: &str) -> std::result::Result<Vec<Identity>, String> {
    let invalid = "is not a file with private keys, as age-keygen or ssh-keygen writes it";
    let (mut keys, mut has_plugin) = (Vec::<Identity>::new(), false);
    for (number, line) in key_lines(text) {
        if let Ok(key) = line.parse::<x25519::Identity>() {
            keys.push(Arc::new(key));
        } else if let Ok(key) = line.parse::<pq::Identity>() {
            keys.push(Arc::new(key));
        } else if line.starts_with(PLUGIN_PREFIX) {
            has_plugin = true;
        } else {
            let kind = if parse_recipient(line).is_ok() { "a public key" } else { "no key" };
            return Err(format!("{invalid}: line {number} is {kind}"));
        }
    }
    match (keys.is_empty(), has_plugin) {
        (false, _) => Ok(keys),
        (true, false) => Err(format!("{invalid}: it is empty, or has only comments")),
        (true, true) => Err("has only keys of a plugin, which are not supported; decrypt the backup first: \
                             age --decrypt --identity KEY --output COPY BACKUP"
            .to_owned()),
    }
}

/// Parses a file of `ssh-keygen`. The error follows the name of the file in a message.
fn parse_ssh_identity(text: &str) -> std::result::Result<Identity, String> {
    // The crate parses the text again after each line. The largest RSA keys have 13 KiB.
    const MAX_LEN: usize = 32 << 10;
    const PASSPHRASE: &str = "is an SSH key with a passphrase; give a copy without one";
    let mut plain = Zeroizing::new(Vec::with_capacity(MAX_LEN));
    plain.extend(key_lines(text).flat_map(|(_, line)| line.bytes().chain(*b"\n")).take(MAX_LEN));
    let problem = match ssh::Identity::from_buffer(plain.as_slice(), None) {
        // The crate needs the empty line after these headers.
        Err(_) if text.contains("Proc-Type: 4,ENCRYPTED") => PASSPHRASE,
        Ok(key @ ssh::Identity::Unencrypted(_)) => return Ok(Arc::new(key)),
        Ok(ssh::Identity::Unsupported(UnsupportedKey::Type(kind) | UnsupportedKey::Hardware(kind))) => {
            return Err(format!("can't decrypt: {}; give a key of ssh-ed25519 or ssh-rsa", unsupported_ssh(&kind)));
        }
        Ok(_) => PASSPHRASE,
        Err(_) => "is not a private key in the format of OpenSSH; if it is an SSH key, give a converted copy",
    };
    Err(format!("{problem}: cp FILE COPY && ssh-keygen -p -N '' -f COPY"))
}

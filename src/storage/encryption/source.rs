//! Random access to the content of an encrypted file.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use age::stream::StreamReader;
use age::{DecryptError, Decryptor};
use bbolt::ReadAt;

use super::cursor::{Cursor, classify, damage};
use super::{Identities, MAGIC, MAX_HEADER_LEN, armor};
use crate::base::error::{Error, Result, read_error};
use crate::base::option::IDENTITY;

/// Maximum number of lines in a header. The crate parses the header again after each line.
const MAX_HEADER_LINES: usize = 2048;

/// Number of bytes that the crate decrypts at once, and their length in the file. They only size the reads.
const CHUNK_LEN: u64 = 64 << 10;
const STORED_CHUNK_LEN: usize = (64 << 10) + 16;

/// Names in a header for the kinds of keys that [`Identities`] can have.
const SUPPORTED_TAGS: [&str; 4] = ["X25519", "mlkem768x25519", "ssh-ed25519", "ssh-rsa"];

/// The decrypted content of an encrypted file. A read decrypts only the chunks that it needs, and several threads can
/// read at the same time.
pub struct DecryptedSource {
    encrypted: Arc<dyn ReadAt>,
    identities: Identities,
    /// Length of the decrypted content in bytes.
    len: u64,
    /// Readers that no thread uses now. A read takes one, or opens another.
    idle: Mutex<Vec<Reader>>,
}

impl DecryptedSource {
    /// Opens the file `source` if it is encrypted. Returns `None` for all other files. `path` is used in error
    /// messages.
    ///
    /// # Errors
    /// [`Error::NoKey`] if no private key fits; [`Error::Corrupt`] if the start or the end is damaged;
    /// [`Error::Io`].
    pub fn try_open(path: &Path, source: &Arc<dyn ReadAt>, identities: &Identities) -> Result<Option<Self>> {
        let read_start = |len: usize| {
            let mut start = vec![0; usize::try_from(source.len()).map_or(len, |all| all.min(len))];
            source.read_exact_at(&mut start, 0).map(|()| start).map_err(|error| read_error(error, path))
        };
        let start = read_start(armor::PROBE_LEN)?;
        let encrypted = if start.starts_with(MAGIC) {
            check_header(path, &read_start(MAX_HEADER_LEN + 1)?, identities)?;
            Arc::clone(source)
        } else if let Some(offset) = armor::find(&start) {
            armor::decode(path, source, offset, |start| check_header(path, start, identities))?
        } else {
            return Ok(None);
        };
        let (reader, len) = Reader::open(&encrypted, identities).map_err(|error| read_error(error, path))?;
        identities.note_use();
        Ok(Some(Self { encrypted, identities: identities.clone(), len, idle: Mutex::new(vec![reader]) }))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Reader>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ReadAt for DecryptedSource {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_ahead(&self) -> Option<Arc<dyn ReadAt>> {
        let encrypted = self.encrypted.read_ahead()?;
        Some(Arc::new(Self { encrypted, identities: self.identities.clone(), len: self.len, idle: Mutex::default() }))
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(buf.len() as u64).filter(|end| *end <= self.len);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        if buf.is_empty() {
            return Ok(());
        }
        let idle = self.idle().pop();
        let mut reader = match idle {
            Some(reader) => reader,
            None => Reader::open(&self.encrypted, &self.identities)?.0,
        };
        // All chunks are fetched at once, because an object store needs one request for each read.
        let chunks = usize::try_from(end.div_ceil(CHUNK_LEN) - offset / CHUNK_LEN).map_err(io::Error::other)?;
        reader.fetch_len.store(chunks * STORED_CHUNK_LEN, Ordering::Relaxed);
        let read = reader.stream.seek(SeekFrom::Start(offset)).and_then(|_| reader.stream.read_exact(buf));
        // A reader that has failed is not used again.
        read.map_err(|error| classify(error, offset))?;
        self.idle().push(reader);
        Ok(())
    }
}

/// Decrypts for one thread at a time.
struct Reader {
    stream: StreamReader<Cursor>,
    fetch_len: Arc<AtomicUsize>,
}

impl Reader {
    /// Opens a file that has passed [`check_header`]. Also returns the length of the content, which the last chunk of
    /// the file authenticates.
    fn open(encrypted: &Arc<dyn ReadAt>, identities: &Identities) -> io::Result<(Self, u64)> {
        let fetch_len = Arc::new(AtomicUsize::new(STORED_CHUNK_LEN));
        let cursor = Cursor::new(Arc::clone(encrypted), 0, Arc::clone(&fetch_len));
        let stream = Decryptor::new_buffered(cursor).and_then(|decryptor| decryptor.decrypt(identities.iter()));
        let mut stream = stream.map_err(|error| match error {
            DecryptError::Io(error) => classify(error, 0),
            _ => damage(0).into(),
        })?;
        let len = stream.seek(SeekFrom::End(0)).map_err(|error| classify(error, encrypted.len()))?;
        Ok((Self { stream, fetch_len }, len))
    }
}

/// Checks that the header in `start` is intact and within the limits, and that one of the `identities` fits. `start`
/// is the whole file, or longer than [`MAX_HEADER_LEN`].
fn check_header(path: &Path, start: &[u8], identities: &Identities) -> Result<()> {
    let damaged = || Error::Corrupt { path: path.to_owned(), defects: vec![damage(0)] };
    let no_key = |reason: &str| Error::NoKey { path: path.to_owned(), message: format!("{} {reason}", path.display()) };
    let lines = start.split_inclusive(|byte| *byte == b'\n').take(MAX_HEADER_LINES);
    let allowed_len = lines.map(<[u8]>::len).sum::<usize>().min(MAX_HEADER_LEN);

    let decryptor = match Decryptor::new_buffered(start.get(..allowed_len).unwrap_or_default()) {
        Ok(decryptor) => decryptor,
        Err(DecryptError::Io(_)) if allowed_len < start.len() => {
            return Err(no_key(
                "is encrypted for too many keys; decrypt it first: age --decrypt --identity KEY --output COPY FILE",
            ));
        }
        Err(_) => return Err(damaged()),
    };
    let reason = if decryptor.is_scrypt() {
        "is encrypted with a passphrase; decrypt it first: age --decrypt --output COPY FILE"
    } else if SUPPORTED_TAGS.iter().all(|tag| decryptor.has_recipient_stanza_tag(tag) != Some(true)) {
        "is encrypted for a plugin of age or a hardware key; decrypt it first: \
         age --decrypt --identity KEY --output COPY FILE"
    } else if identities.is_empty() {
        &format!("is encrypted; give the file with the private key: {}", IDENTITY.text("FILE"))
    } else {
        &format!("is encrypted for other keys; give the file with a matching private key: {}", IDENTITY.text("FILE"))
    };
    match decryptor.decrypt(identities.iter()) {
        Ok(_) => Ok(()),
        Err(DecryptError::NoMatchingKeys) => Err(no_key(reason)),
        Err(_) => Err(damaged()),
    }
}

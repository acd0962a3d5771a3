//! The changes that can be recognized by the first bytes of a file, and the advice for each.

use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::super::codec::Codec;
use super::super::tar_header::has_tar_magic;
use super::has_signature;
use super::text::{is_text, leading_len, quote};
use crate::base::advice::shell_word;
use crate::base::text::decode;
use crate::storage::disk::open_trusted;
use crate::storage::encryption::is_encrypted;

/// Advice for a change that loses data.
const COPY_AGAIN: &str = "Copy the original again as binary data, for example with scp or 'kubectl cp'";

/// Advice for a file that has the answer of a server instead of the snapshot.
const FETCH_AGAIN: &str = "Check the address and the login, and download it again, for example with 'curl -fL'";

/// Number of characters of base64 or hex that are decoded. They must contain a tar header.
const PROBE_LEN: usize = 2048;

/// What has happened to a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cause {
    /// Each line feed has become CRLF.
    Crlf,
    /// The bytes were taken for text, and saved as UTF-16.
    Utf16,
    /// The bytes were taken for text in another charset, and saved as UTF-8.
    Utf8 { is_latin1: bool },
    /// The bytes that are not valid UTF-8 were replaced by U+FFFD.
    Replaced,
    /// The file is encoded as text.
    Encoded { encoding: Encoding, is_utf16: bool },
    /// The file has a web page, XML or JSON.
    Answer { language: &'static str, title: Option<String> },
    /// The file has keys as JSON, from `get` or `keys` of this program or from `etcdctl get`.
    Keys,
    /// The file has the pointer that Git LFS stores in a repository.
    LfsPointer,
    /// The file has the messages of `etcdctl snapshot save`.
    Messages,
}

/// A way to write bytes as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Base64,
    Hex,
    /// The output of `xxd`, with offsets.
    HexDump,
}

impl Cause {
    pub(super) fn detect(head: &[u8]) -> Option<Self> {
        if head.starts_with(b"\xff\xfe") || head.starts_with(b"\xfe\xff") {
            let text = decode(head);
            let encoded = Encoding::detect(&text).map(|encoding| Self::Encoded { encoding, is_utf16: true });
            return encoded.or_else(|| Self::of_text(&text)).or(Some(Self::Utf16));
        }
        if is_text(head) {
            let text = decode(head);
            let encoded = Encoding::detect(&text).map(|encoding| Self::Encoded { encoding, is_utf16: false });
            return encoded.or_else(|| Self::of_text(&text));
        }
        let content = head.get(leading_len(head)..)?;
        Self::of_utf8(content).or_else(|| (has_signature(content) && count_crlf(content)? > 0).then_some(Self::Crlf))
    }

    fn of_text(text: &str) -> Option<Self> {
        let text = text.trim_start();
        let element = |name| Some(quote(text.split_once(name)?.1.split_once('<')?.0.as_bytes()));
        let start = text.chars().take(PROBE_LEN).collect::<String>().to_ascii_lowercase();
        if text.starts_with("version https://git-lfs.") {
            Some(Self::LfsPointer)
        } else if text.starts_with('{') && text.contains("\"mod_revision\"") {
            Some(Self::Keys)
        } else if text.contains("Snapshot saved at") {
            Some(Self::Messages)
        } else if text.starts_with('<') && start.contains("html") {
            Some(Self::Answer { language: "HTML", title: element("<title>") })
        } else if text.starts_with('<') {
            Some(Self::Answer { language: "XML", title: element("<Code>") })
        } else {
            // JSON is not quoted, because it may be an export of keys.
            text.starts_with('{').then_some(Self::Answer { language: "JSON", title: None })
        }
    }

    /// Binary data is never valid UTF-8, unless it was converted.
    fn of_utf8(head: &[u8]) -> Option<Self> {
        let text = head.utf8_chunks().next()?.valid();
        // The last character can be cut off.
        if head.len() - text.len() > 3 || text.is_ascii() {
            return None;
        }
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Some(Self::Replaced);
        }
        // A tar archive can consist of text files. The converted magic number of bbolt has a form feed between letters.
        let is_tar = head.first_chunk().is_some_and(has_tar_magic);
        let has_magic = text.split('\x0c').skip(1).any(|after| after.starts_with(|next: char| !next.is_ascii()));
        (!is_tar || has_magic).then(|| Self::Utf8 { is_latin1: text.chars().all(|one| u8::try_from(one).is_ok()) })
    }

    /// Returns the cause and the way on, as a clause about the file at `path`.
    pub(super) fn describe(&self, path: &Path, codec: Codec) -> String {
        let undo = |filter: &str| advise_filter(path, codec, filter);
        let text = match self {
            Self::Crlf => format!(
                "its line ends were converted to CRLF, by a terminal ('kubectl exec -t', 'ssh -t') or by FTP in text \
                 mode. If the following does not help, copy the original again without -t, or in binary mode. {}",
                undo(r"perl -pe 's/\r\n/\n/'")
            ),
            Self::Utf16 => format!(
                "it was converted to UTF-16, as by '>' in Windows PowerShell. {COPY_AGAIN}, or with '>' in cmd.exe. \
                 PowerShell also changes line ends, so the following rarely works. {}",
                undo("iconv -f UTF-16 -t CP437")
            ),
            Self::Utf8 { is_latin1: true } => {
                format!("it was converted from Latin-1 to UTF-8. {}", undo("iconv -f UTF-8 -t LATIN1"))
            }
            Self::Utf8 { is_latin1: false } => {
                format!("it was taken for text and converted to UTF-8, as by '>' in PowerShell. {COPY_AGAIN}")
            }
            Self::Replaced => format!(
                "it was read as UTF-8 text, which put replacement characters (U+FFFD) in the place of other bytes. \
                 These bytes are lost. {COPY_AGAIN}"
            ),
            Self::Encoded { encoding, is_utf16 } => {
                let (name, filter) = encoding.name_and_filter();
                let (charset, convert) =
                    if *is_utf16 { (" in UTF-16", "iconv -f UTF-16 -t UTF-8 | ") } else { ("", "") };
                format!("it is encoded as {name}{charset}. {}", undo(&format!("{convert}{filter}")))
            }
            Self::Answer { language, title } => {
                let title = title.as_ref().map_or_default(|title| format!(" ({title})"));
                format!("it is a text file with {language}{title}, such as the error page of a server. {FETCH_AGAIN}")
            }
            Self::Keys => "it is a text file with keys as JSON, as 'get' prints them, and JSON can't be imported. \
                           Pass a backup that has these keys, or its repository"
                .to_owned(),
            Self::LfsPointer => {
                "it is a pointer of Git LFS. Run 'git lfs pull' in its repository to get the content".to_owned()
            }
            Self::Messages => "it is a text file with the messages of 'etcdctl snapshot save'. The snapshot is at the \
                               path after 'Snapshot saved at', on the machine or in the container where etcdctl ran"
                .to_owned(),
        };
        match codec {
            Codec::None => text,
            codec => format!("decompressed with {}, {text}", codec.name()),
        }
    }
}

impl Encoding {
    /// Detects the encoding of a snapshot. Lines with other text are skipped, as in the advised commands.
    fn detect(text: &str) -> Option<Self> {
        let digits = |is_digit: fn(&u8) -> bool| -> Vec<u8> {
            let lines = text.lines().map(|line| line.trim_end_matches('\r').as_bytes());
            lines.filter(|line| line.iter().all(is_digit)).flatten().copied().take(PROBE_LEN).collect()
        };
        let hex = digits(|byte| byte.is_ascii_hexdigit() || *byte == b' ');
        let base64 = digits(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte));
        let dump = text.lines().take(PROBE_LEN / 32).filter_map(|line| line.split_once(": ")?.1.get(..39));
        if has_signature(&decode_hex(&hex)) {
            Some(Self::Hex)
        } else if text.starts_with("00000000: ") && has_signature(&decode_hex(dump.collect::<String>().as_bytes())) {
            Some(Self::HexDump)
        } else {
            STANDARD.decode(base64).is_ok_and(|bytes| has_signature(&bytes)).then_some(Self::Base64)
        }
    }

    fn name_and_filter(self) -> (&'static str, &'static str) {
        match self {
            Self::Base64 => ("base64", r"tr -d '\r\357\273\277' | grep -E '^[A-Za-z0-9+/=]+$' | base64 -d"),
            Self::Hex => ("hex digits", r#"perl -ne 's/\s//g; print pack "H*", $_ if /^[0-9a-f]+$/i'"#),
            Self::HexDump => ("a hex dump", "xxd -r"),
        }
    }
}

fn decode_hex(text: &[u8]) -> Vec<u8> {
    let digits: Vec<_> = text.iter().filter_map(|byte| char::from(*byte).to_digit(16)).collect();
    digits.as_chunks().0.iter().filter_map(|[high, low]| u8::try_from(high * 16 + low).ok()).collect()
}

/// Returns the number of line feeds after the first byte, or `None` if one of them does not follow a carriage return.
pub(super) fn count_crlf(bytes: &[u8]) -> Option<usize> {
    let mut line_ends = bytes.windows(2).filter(|pair| pair.ends_with(b"\n"));
    line_ends.try_fold(0, |count, pair| (pair == b"\r\n").then_some(count + 1))
}

/// Advises a shell command that passes the content of the file through `filter`. The command ends the message, so that
/// it can be copied.
fn advise_filter(path: &Path, codec: Codec, filter: &str) -> String {
    let reader = match codec {
        Codec::None => "cat".to_owned(),
        Codec::Zlib => "pigz -dc".to_owned(),
        codec => format!("{} -dc", codec.name()),
    };
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or("snapshot");
    let (first, input) = match path.to_str().filter(|_| is_plain_file(path)) {
        Some(path) => ("", shell_word(path)),
        None => ("download or decrypt it to FILE, and ", "FILE".to_owned()),
    };
    let copy = shell_word(format!("{name}.fixed"));
    format!("To undo this, {first}use the copy that this command writes: {reader} < {input} | {filter} > {copy}")
}

/// Returns whether a shell command can read the file: it is local, and its content was not decrypted.
fn is_plain_file(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = open_trusted(path).and_then(|file| file.take(PROBE_LEN as u64).read_to_end(&mut start));
    // An encrypted file with converted line ends could not be decrypted.
    read.is_ok() && (!is_encrypted(&start) || start.starts_with(b"age-encryption.org/v1\r"))
}

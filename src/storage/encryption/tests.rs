use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Mutex};

use age::armor::{ArmoredWriter, Format};
use age::secrecy::ExposeSecret;
use bbolt::{Defect, ReadAt};

use super::*;
use crate::base::error::{Error, Result};

/// A file with the content `hello`. The program `age` has encrypted it for an SSH key and two other keys.
const FILE_OF_AGE: &str = "-----BEGIN AGE ENCRYPTED FILE-----
YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IHNzaC1lZDI1NTE5IEZpS0JWdyBoRlJB
eXNFVWE2MjVvem50c2NKWHRtcGlpT2RhdlFyeHFuSTRwSkJvaUdvCjZxWlBIaDg1
ZGs2MXVSUWF6TlZ1d05OQjBLVk9sRUxQM3FmSlMrS3RXaGMKLT4gWDI1NTE5IExh
WDVOVnpBL2Q2U2JZa0I1TDlHTWt5QlZMRm5TUGprdzNic2xYaWROMlUKNVJ0RWU2
NnlpSzFaZWJuUXkrS280NTdYVFNhbzRMc0VESjZhUUdTR1Y5MAotPiBYMjU1MTkg
S1NYNExOaEk0QmVrR1FpSEkrSEFIeFBEYXZ6aWtkbkI5Z3ZqZFBLM3d4UQpGU29F
aHdUejRuNVNqTVFXa1BWUE5tV3NhTFNyZEVTZ0N2RkNyUFJTdzVVCi0tLSB5SU1w
R203VVBOMGRoTHhYMnVpY2lBYmdxcXhqLzVPWVlXTC90RmJWcjlNCndEZlOaezC/
nz5gKHsV3R6bn0HZ1i3KMjI85RoYrUkrLbiHh7c=
-----END AGE ENCRYPTED FILE-----
";

/// The private key for [`FILE_OF_AGE`], which is used only here.
const PRIVATE_KEY: &str = "AGE-SECRET-KEY-1FGEXEXLLGAJ75QL9AER2F3U6HATA29MQ099DQT7KCVN8CF7FXKFQLQSXZV";
const PUBLIC_KEY: &str = "age1gf9t3g2d093eg99rq37v4qs3l4lj07hh73n2ny39v6ce578nr5rq45rqu2";
const OTHER_KEY: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

fn read_private_key(content: &str) -> Result<Identities> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("key.txt"), content).unwrap();
    Identities::read_file(&dir.path().join("key.txt"))
}

fn encrypt(content: &[u8]) -> Vec<u8> {
    let recipients = Recipients::parse(&[OTHER_KEY.to_owned(), PUBLIC_KEY.to_owned()]).unwrap();
    let mut writer = MaybeEncrypted::new(Vec::new(), &recipients).unwrap();
    writer.write_all(content).unwrap();
    writer.finish().unwrap()
}

fn open(file: &[u8], identities: &Identities) -> Result<DecryptedSource> {
    let source: Arc<dyn ReadAt> = Arc::new(file.to_vec());
    DecryptedSource::try_open(Path::new("x.age"), &source, identities).map(Option::unwrap)
}

fn add_armor(file: &[u8]) -> Vec<u8> {
    let mut writer = ArmoredWriter::wrap_output(Vec::new(), Format::AsciiArmor).unwrap();
    writer.write_all(file).unwrap();
    writer.finish().unwrap()
}

/// A file that records the length of each read, and on which one read fails.
struct WatchedSource {
    bytes: Vec<u8>,
    reads: Mutex<Vec<usize>>,
    failure: (usize, io::ErrorKind),
}

impl ReadAt for WatchedSource {
    fn len(&self) -> u64 {
        ReadAt::len(&self.bytes)
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let mut reads = self.reads.lock().unwrap();
        reads.push(buf.len());
        if reads.len() == self.failure.0 { Err(self.failure.1.into()) } else { self.bytes.read_exact_at(buf, offset) }
    }
}

fn open_watched(file: &[u8], failure: (usize, io::ErrorKind)) -> (Arc<WatchedSource>, Result<DecryptedSource>) {
    let watched = Arc::new(WatchedSource { bytes: file.to_vec(), reads: Mutex::default(), failure });
    let (source, identities) = (Arc::clone(&watched) as _, read_private_key(PRIVATE_KEY).unwrap());
    (watched, DecryptedSource::try_open(Path::new("x.age"), &source, &identities).map(Option::unwrap))
}

#[test]
fn decrypts_a_file_of_age() {
    let identities = read_private_key(&format!("# created: today\n{PRIVATE_KEY}\n")).unwrap();
    for file in [FILE_OF_AGE.to_owned(), FILE_OF_AGE.replace('\n', "\r\n"), format!("\n  {FILE_OF_AGE}\n\n")] {
        let mut content = [0; 5];
        open(file.as_bytes(), &identities).unwrap().read_exact_at(&mut content, 0).unwrap();
        assert_eq!(&content, b"hello");
    }
}

#[test]
fn decrypts_a_file_with_the_maximum_number_of_recipients() {
    let mut public_keys = vec![PUBLIC_KEY.to_owned(); keys::MAX_RECIPIENTS];
    let recipients = Recipients::parse(&public_keys).unwrap();
    let writer = MaybeEncrypted::new(Vec::new(), &recipients).unwrap();
    open(&writer.finish().unwrap(), &read_private_key(PRIVATE_KEY).unwrap()).unwrap();

    public_keys.push(PUBLIC_KEY.to_owned());
    assert!(Recipients::parse(&public_keys).is_err());
}

#[test]
fn reads_any_part_of_an_encrypted_file() {
    let identities = read_private_key(PRIVATE_KEY).unwrap();
    for len in [1_usize, 65_535, 65_536, 65_537, 131_072, 300_000] {
        let content: Vec<u8> = (0..=250).cycle().take(len).collect();
        let source = open(&encrypt(&content), &identities).unwrap();
        assert_eq!(source.len(), len as u64);
        for start in [0, 1, 65_535, 65_536, 131_072, 299_999, len] {
            for end in [0, 1, 65_536, 131_072, 200_000, len] {
                let Some(expected) = content.get(start..end) else { continue };
                let mut found = vec![0; expected.len()];
                source.read_exact_at(&mut found, start as u64).unwrap();
                assert!(found == expected, "{len}: {start}..{end}");
            }
        }
        assert!(source.read_exact_at(&mut [0], len as u64).is_err());
    }
}

#[test]
fn detects_damage_and_truncation() {
    let identities = read_private_key(PRIVATE_KEY).unwrap();
    let file = encrypt(&vec![7; 200_000]);
    let flip_bit = |position: usize| {
        let mut damaged = file.clone();
        damaged[position] ^= 1;
        damaged
    };
    // The first two positions are in the encrypted file key of the other recipient, and in the random salt.
    let header_len = file.windows(5).position(|bytes| bytes == b"\n--- ").unwrap() + 5 + 44;
    for damaged in [flip_bit(100), flip_bit(header_len), flip_bit(file.len() - 1), file[..150_000].to_vec()] {
        assert!(matches!(open(&damaged, &identities), Err(Error::Corrupt { .. })));
    }
    let damaged = open(&flip_bit(file.len() - 100_000), &identities).unwrap();
    let error = damaged.read_exact_at(&mut vec![0; 200_000], 0).unwrap_err();
    assert!(error.downcast::<Defect>().is_ok());
}

#[test]
fn errors_name_the_missing_key_and_contain_no_private_key() {
    let file = encrypt(b"x");
    let other = read_private_key(age::pq::Identity::generate().to_string().expose_secret()).unwrap();
    let message = |identities: &Identities| open(&file, identities).err().unwrap().to_string();
    assert!(message(&Identities::default()).contains("x.age is encrypted; give the file with the private key"));
    assert!(message(&other).contains("x.age is encrypted for other keys"));

    let mistyped = PUBLIC_KEY.replace("gf9", "fg9");
    for (recipient, part) in [(mistyped.as_str(), mistyped.as_str()), (PRIVATE_KEY, "the text is not")] {
        let error = Recipients::parse(&[recipient.to_owned()]).unwrap_err().to_string();
        assert!(error.contains(part) && !error.contains("SECRET"), "{error}");
    }
    for content in [&PRIVATE_KEY.replace("1FG", "1GF"), PUBLIC_KEY, "# empty"] {
        let error = read_private_key(content).unwrap_err().to_string();
        assert!(error.contains("key.txt is not a file with private keys") && !error.contains("SECRET"), "{error}");
    }
}

#[test]
fn rejects_a_private_key_as_path_and_does_not_show_it() {
    for text in [PRIVATE_KEY.to_owned(), format!("# public key: {PUBLIC_KEY}\n{PRIVATE_KEY}")] {
        let message = Identities::read_file(text.as_ref()).unwrap_err().to_string();
        assert!(message.contains("not a path") && !message.contains(PRIVATE_KEY), "{message}");
    }
}

#[test]
fn the_length_is_authenticated() {
    let identities = read_private_key(PRIVATE_KEY).unwrap();
    for len in [0, 5, 65_536, 131_072] {
        let file = encrypt(&vec![7; len]);
        assert_eq!(open(&file, &identities).unwrap().len(), len as u64);
        for count in [1, 15, 16, 17, 65_552] {
            let longer = [file.clone(), vec![0; count]].concat();
            for changed in [&longer, &file[..file.len().saturating_sub(count).max(MAGIC.len())]] {
                assert!(matches!(open(changed, &identities), Err(Error::Corrupt { .. })), "{len}, {count}");
            }
        }
    }
}

#[test]
fn detects_damaged_armor() {
    let identities = read_private_key(PRIVATE_KEY).unwrap();
    let endless_line = format!("{}{}", &FILE_OF_AGE[..35], "A".repeat(3 << 20));
    for file in [&FILE_OF_AGE[..200], &format!("{FILE_OF_AGE}x"), &FILE_OF_AGE.replace("YWdl", "Y!dl"), &endless_line] {
        assert!(matches!(open(file.as_bytes(), &identities), Err(Error::Corrupt { .. })));
    }
}

#[test]
fn a_failed_read_is_no_damage() {
    let file = encrypt(&vec![7; 1_200_000]);
    for file in [add_armor(&file), file] {
        let read = |failure| {
            let (watched, opened) = open_watched(&file, failure);
            let read = opened?.read_exact_at(&mut vec![0; 200_000], 100_000);
            read.map_err(|error| crate::base::error::read_error(error, Path::new("x.age")))?;
            Ok(watched.reads.lock().unwrap().len())
        };
        for number in 1..=read((0, io::ErrorKind::Other)).unwrap() {
            for kind in [io::ErrorKind::UnexpectedEof, io::ErrorKind::InvalidData, io::ErrorKind::Interrupted] {
                let result = read((number, kind));
                assert!(matches!(result, Err(Error::Io { .. })), "read {number}: {result:?}");
            }
        }
    }
}

#[test]
fn a_read_is_one_request_for_its_chunks() {
    let (watched, opened) = open_watched(&encrypt(&vec![7; 2_000_000]), (0, io::ErrorKind::Other));
    assert!(watched.reads.lock().unwrap().drain(..).sum::<usize>() < 200_000);

    opened.unwrap().read_exact_at(&mut vec![0; 300_000], 1_000_000).unwrap();

    assert_eq!(*watched.reads.lock().unwrap(), [5 * 65_552]);
}

#[test]
fn threads_read_at_the_same_time() {
    let content: Vec<u8> = (0..=250).cycle().take(1_000_000).collect();
    let source = open(&encrypt(&content), &read_private_key(PRIVATE_KEY).unwrap()).unwrap();
    let mut found = vec![0; content.len()];
    std::thread::scope(|scope| {
        for (offset, part) in (0..).step_by(125_000).zip(found.chunks_mut(125_000)) {
            let source = &source;
            scope.spawn(move || source.read_exact_at(part, offset).unwrap());
        }
    });
    assert!(found == content);
}

#[test]
fn limits_the_header() {
    for stanzas in ["-> a\n\n".repeat(1100), format!("-> {}\n\n", "a".repeat(70_000))] {
        let error = open(&[MAGIC, stanzas.as_bytes()].concat(), &Identities::default()).err().unwrap();
        assert!(matches!(&error, Error::NoKey { message, .. } if message.contains("too many keys")), "{error}");
    }

    let key = age::pq::Identity::generate();
    let keys = vec![key.to_public().to_string(); 42];
    assert!(Recipients::parse(&keys).unwrap_err().to_string().contains("give fewer keys"));
    let recipients = Recipients::parse(&keys[..41]).unwrap();
    let file = MaybeEncrypted::new(Vec::new(), &recipients).unwrap().finish().unwrap();
    open(&file, &read_private_key(key.to_string().expose_secret()).unwrap()).unwrap();
}

#[test]
fn names_unusable_public_keys() {
    let quantum = age::pq::Identity::generate().to_public().to_string();
    for (keys, part) in [
        (vec![&quantum, PUBLIC_KEY], "can't be mixed"),
        (vec![&quantum[..1000]], "post-quantum key (age1pq1...) is mistyped"),
        (vec!["age1tag1qqqq"], "tagged hardware keys"),
        (vec!["age1yubikey1qqqq"], "age-plugin-yubikey"),
        (vec![&format!("age1qqqq {PRIVATE_KEY}")], "age1qqqq is not a public key"),
        (vec!["age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z"], "has no private key"),
    ] {
        let keys: Vec<_> = keys.into_iter().map(str::to_owned).collect();
        let error = Recipients::parse(&keys).unwrap_err().to_string();
        assert!(error.contains(part) && error.len() < 200 && !error.contains("SECRET"), "{error}");
    }
}

#[test]
fn skips_the_keys_of_plugins() {
    let plugin = "AGE-PLUGIN-YUBIKEY-1QQQQ";
    open(&encrypt(b"x"), &read_private_key(&format!("{plugin}\n{PRIVATE_KEY}")).unwrap()).unwrap();
    assert!(read_private_key(plugin).unwrap_err().to_string().contains("only keys of a plugin"));

    let file = format!("age-encryption.org/v1\n-> piv-p256 a\n\n--- {}\n{:32}", "A".repeat(43), "");
    assert!(open(file.as_bytes(), &Identities::default()).err().unwrap().to_string().contains("for a plugin"));
}

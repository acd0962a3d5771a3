use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use bbolt::{Defect, ReadAt};
use curve25519_dalek::MontgomeryPoint;

use super::*;
use crate::base::error::{Error, Result};

/// A file with the content `hello`. The program `age` has encrypted it for an SSH key and two other keys.
const FILE_OF_AGE: &str = concat!(
    "YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IHNzaC1lZDI1NTE5IEZpS0JWdyBoRlJBeXNFVWE2MjVvem50c2NKWHRtcGlpT2RhdlFyeHFuSTRwSk",
    "JvaUdvCjZxWlBIaDg1ZGs2MXVSUWF6TlZ1d05OQjBLVk9sRUxQM3FmSlMrS3RXaGMKLT4gWDI1NTE5IExhWDVOVnpBL2Q2U2JZa0I1TDlHTWt5",
    "QlZMRm5TUGprdzNic2xYaWROMlUKNVJ0RWU2NnlpSzFaZWJuUXkrS280NTdYVFNhbzRMc0VESjZhUUdTR1Y5MAotPiBYMjU1MTkgS1NYNExOaE",
    "k0QmVrR1FpSEkrSEFIeFBEYXZ6aWtkbkI5Z3ZqZFBLM3d4UQpGU29FaHdUejRuNVNqTVFXa1BWUE5tV3NhTFNyZEVTZ0N2RkNyUFJTdzVVCi0t",
    "LSB5SU1wR203VVBOMGRoTHhYMnVpY2lBYmdxcXhqLzVPWVlXTC90RmJWcjlNCndEZlOaezC/nz5gKHsV3R6bn0HZ1i3KMjI85RoYrUkrLbiHh7",
    "c=",
);

/// The private key for [`FILE_OF_AGE`], which is used only here.
const PRIVATE_KEY: &str = "AGE-SECRET-KEY-1FGEXEXLLGAJ75QL9AER2F3U6HATA29MQ099DQT7KCVN8CF7FXKFQLQSXZV";
const PUBLIC_KEY: &str = "age1gf9t3g2d093eg99rq37v4qs3l4lj07hh73n2ny39v6ce578nr5rq45rqu2";

fn read_private_key(content: &str) -> Result<Identities> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("key.txt"), content).unwrap();
    Identities::read_file(&dir.path().join("key.txt"))
}

fn encrypt(content: &[u8]) -> Vec<u8> {
    let other = MontgomeryPoint::mul_base_clamped([7; 32]).to_bytes();
    let mut recipients = Recipients::parse_public_keys(&[PUBLIC_KEY.to_owned()]).unwrap();
    recipients.0.insert(0, other);
    let mut writer = OptionallyEncryptedWriter::start_output_file(Vec::new(), &recipients).unwrap();
    writer.write_all(content).unwrap();
    writer.finish_file().unwrap()
}

fn open(file: &[u8], identities: &Identities) -> Result<DecryptedSource> {
    let source: Arc<dyn ReadAt> = Arc::new(file.to_vec());
    DecryptedSource::open_if_encrypted(Path::new("x.age"), &source, identities).map(Option::unwrap)
}

#[test]
fn decrypts_a_file_of_age() {
    let file = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, FILE_OF_AGE).unwrap();
    let identities = read_private_key(&format!("# created: today\n{PRIVATE_KEY}\n")).unwrap();
    let mut content = [0; 5];
    open(&file, &identities).unwrap().read_exact_at(&mut content, 0).unwrap();
    assert_eq!(&content, b"hello");
}

#[test]
fn decrypts_a_file_with_the_maximum_number_of_recipients() {
    let mut public_keys = vec![PUBLIC_KEY.to_owned(); keys::MAX_RECIPIENTS];
    let recipients = Recipients::parse_public_keys(&public_keys).unwrap();
    let writer = OptionallyEncryptedWriter::start_output_file(Vec::new(), &recipients).unwrap();
    open(&writer.finish_file().unwrap(), &read_private_key(PRIVATE_KEY).unwrap()).unwrap();

    public_keys.push(PUBLIC_KEY.to_owned());
    assert!(Recipients::parse_public_keys(&public_keys).is_err());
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
    let other = Identities(Arc::from([[8; 32]]));
    let message = |identities: &Identities| open(&file, identities).err().unwrap().to_string();
    assert!(message(&Identities::default()).contains("x.age is encrypted; give the file with the private key"));
    assert!(message(&other).contains("x.age is encrypted for other keys"));

    let mistyped = PUBLIC_KEY.replace("gf9", "fg9");
    for (recipient, part) in [(mistyped.as_str(), mistyped.as_str()), (PRIVATE_KEY, "the text is not")] {
        let error = Recipients::parse_public_keys(&[recipient.to_owned()]).unwrap_err().to_string();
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

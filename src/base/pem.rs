//! Reads certificates and private keys from PEM files, as people save and paste them.
//!
//! The encoding of the text, indentation, line ends, comments and blocks of other types are ignored. An error never
//! quotes the file, which may contain a secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::text;

/// Why a file gives no certificate or key. The text follows the name of the file in a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The file has no certificate and no key.
    #[error("the file contains no PEM certificate")]
    NoCertificate,
    /// The file has no key and no certificate.
    #[error("the file contains no PEM private key")]
    NoKey,
    /// The file has a key instead of a certificate.
    #[error("the file contains no PEM certificate, but a private key")]
    OnlyKey,
    /// The file has a certificate instead of a key.
    #[error("the file contains no PEM private key, but a certificate")]
    OnlyCertificate,
    /// The file is binary.
    #[error(
        "the file is binary, not PEM; convert DER with `openssl {0} -inform der -in FILE -out NEW.pem`, or PKCS#12 \
         with `openssl pkcs12 -nodes -in FILE -out NEW.pem`"
    )]
    Binary(&'static str),
    /// The key needs a passphrase.
    #[error("the private key is encrypted; store it without a passphrase: `openssl pkey -in FILE -out NEW.pem`")]
    Encrypted,
    /// A block has no end, or is not base64.
    #[error("its PEM data is corrupt or cut off; copy the file again")]
    Damaged,
}

/// Returns the certificates of a file in DER, in their order. There is at least one.
pub fn certificates(file: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let blocks = split(file);
    let found: Vec<_> = blocks.iter().filter(|block| block.is_certificate()).collect();
    match found.as_slice() {
        [] if blocks.iter().any(Block::is_key) => Err(Error::OnlyKey),
        [] if is_der(file) => Err(Error::Binary("x509")),
        [] => Err(Error::NoCertificate),
        _ => found.into_iter().map(Block::decode).collect(),
    }
}

/// Returns the first private key of a file in DER: PKCS#1, SEC1 or PKCS#8.
pub fn private_key(file: &[u8]) -> Result<Vec<u8>, Error> {
    let blocks = split(file);
    match blocks.iter().find(|block| block.is_key()) {
        Some(key) if key.label.starts_with("ENCRYPTED") || key.body.contains(",ENCRYPTED") => Err(Error::Encrypted),
        Some(key) => key.decode(),
        None if blocks.iter().any(Block::is_certificate) => Err(Error::OnlyCertificate),
        None if is_der(file) => Err(Error::Binary("pkey")),
        None => Err(Error::NoKey),
    }
}

struct Block {
    label: String,
    /// The text between the two markers, without white space.
    body: String,
    is_complete: bool,
}

impl Block {
    fn is_certificate(&self) -> bool {
        matches!(self.label.as_str(), "CERTIFICATE" | "X509 CERTIFICATE")
    }

    fn is_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    fn decode(&self) -> Result<Vec<u8>, Error> {
        STANDARD_NO_PAD.decode(self.body.trim_end_matches('=')).ok().filter(|_| self.is_complete).ok_or(Error::Damaged)
    }
}

fn split(file: &[u8]) -> Vec<Block> {
    // `cat` joins two markers if the first file has no line end.
    let text = text::decode(file).replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
    let mut blocks: Vec<Block> = Vec::new();
    for mut line in text.split(['\n', '\r']).map(str::trim) {
        // Only the start of a line counts: a certificate that is commented out must not be trusted.
        if let Some((label, rest)) = line.strip_prefix("-----BEGIN ").and_then(|rest| rest.split_once("-----")) {
            blocks.push(Block { label: label.to_owned(), body: String::new(), is_complete: false });
            line = rest;
        }
        if let Some(block) = blocks.last_mut().filter(|block| !block.is_complete) {
            let end = line.split_once("-----END ");
            block.body.extend(end.map_or(line, |(data, _)| data).split_whitespace());
            block.is_complete = end.is_some();
        }
    }
    blocks
}

/// Returns whether a file starts with an ASN.1 sequence that has a long length, or whose first field is a number.
fn is_der(file: &[u8]) -> bool {
    matches!(file, [0x30, 0x80..=0x83, ..] | [0x30, _, 0x02, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBA==\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nBQY=\n-----END EC PRIVATE KEY-----\n";

    #[test]
    fn reads_files_as_people_save_them() {
        let parameters = "-----BEGIN EC PARAMETERS-----\nBw==\n-----END EC PARAMETERS-----\n";
        let text = format!("{parameters}{KEY}{CERTIFICATE}{CERTIFICATE}");
        for file in [
            text.clone().into_bytes(),
            format!("\u{feff}{text}").into_bytes(),
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.replace('\n', "\r\n").into_bytes(),
            format!("ca: |\n{text}").replace('\n', " \n\t  ").into_bytes(),
            [b"# Z\xfcrich\n", text.as_bytes()].concat(),
            text.replace("-\n-", "--").into_bytes(),
            [KEY, CERTIFICATE, CERTIFICATE].map(|block| block.replace('\n', " ")).join("\n").into_bytes(),
        ] {
            assert_eq!(certificates(&file), Ok(vec![vec![1, 2, 3, 4]; 2]), "{file:?}");
            assert_eq!(private_key(&file), Ok(vec![5, 6]), "{file:?}");
        }
    }

    #[test]
    fn names_what_a_file_contains_instead() {
        let commented = format!("# {}", CERTIFICATE.replace('\n', "\n# "));
        assert_eq!(certificates(commented.as_bytes()), Err(Error::NoCertificate));
        assert_eq!(certificates(KEY.as_bytes()), Err(Error::OnlyKey));
        assert_eq!(certificates(&[0x30, 0x82, 1, 0]), Err(Error::Binary("x509")));
        assert_eq!(certificates(CERTIFICATE.replace("AQ", "*").as_bytes()), Err(Error::Damaged));
        assert_eq!(certificates(&CERTIFICATE.as_bytes()[..32]), Err(Error::Damaged));
        assert_eq!(private_key(b""), Err(Error::NoKey));
        assert_eq!(private_key(CERTIFICATE.as_bytes()), Err(Error::OnlyCertificate));
        assert_eq!(private_key(&[0x30, 0x77, 2, 1]), Err(Error::Binary("pkey")));
        assert_eq!(private_key(KEY.replace("EC", "ENCRYPTED").as_bytes()), Err(Error::Encrypted));
        assert_eq!(private_key(KEY.replace("BQ", "Proc-Type: 4,ENCRYPTED\n\nBQ").as_bytes()), Err(Error::Encrypted));
    }
}

//! Encrypts and decrypts backup files in the format of the program `age`, version 1: <https://c2sp.org/age>.
//!
//! A backup needs only public keys, which `age` calls recipients. Each reader needs a file with one of the private
//! keys, which `age` calls identities. Errors and debug output never contain a private key.
//!
//! An encrypted file starts with a header. For each recipient, the header contains the random file key, encrypted for
//! this recipient. The content follows in chunks of 64 KiB, and each chunk can be decrypted alone.
//!
//! Only X25519 keys are supported, which `age-keygen` creates. The crate `age` supports more kinds of keys, but needs
//! 80 other crates. The algorithms are those of the crates `ring` and `curve25519-dalek`.

mod content;
mod header;
mod keys;
#[cfg(test)]
mod tests;

pub use content::{DecryptedSource, OptionallyEncryptedWriter};
pub use keys::{Identities, Recipients};

use ring::aead::{CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Salt};

/// File name extension of encrypted files, without the dot.
pub const EXTENSION: &str = "age";

/// Derives a 32-byte key from `secret` with HKDF-SHA-256.
fn derive_key(secret: &[u8], salt: &[u8], purpose: &str) -> Result<[u8; 32], Unspecified> {
    let mut key = [0; 32];
    let pseudorandom_key = Salt::new(HKDF_SHA256, salt).extract(secret);
    pseudorandom_key.expand(&[purpose.as_bytes()], HKDF_SHA256)?.fill(&mut key)?;
    Ok(key)
}

/// Derives a key for ChaCha20-Poly1305 from `secret`.
fn derive_cipher(secret: &[u8], salt: &[u8], purpose: &str) -> Result<LessSafeKey, Unspecified> {
    UnboundKey::new(&CHACHA20_POLY1305, &derive_key(secret, salt, purpose)?).map(LessSafeKey::new)
}

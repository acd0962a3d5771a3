//! Decrypts values with the keys of an API server's `EncryptionConfiguration`.
//!
//! An encrypted value begins with `k8s:enc:PROVIDER:VERSION:NAME:`. Then follows:
//!
//! | provider | content |
//! |---|---|
//! | `aescbc` | IV of 16 bytes, AES-CBC with PKCS#7. Nothing authenticates it, so a key is right if the result decodes |
//! | `aesgcm` | nonce of 12 bytes, AES-GCM with the etcd key as associated data |
//! | `secretbox` | nonce of 24 bytes, XSalsa20-Poly1305 |
//! | `kms` | see [`kms`](super::kms) |

use std::ops::Range;
use std::path::Path;

use age::secrecy::zeroize::Zeroizing;
use aws_lc_rs::{aead, cipher};
use base64::prelude::{BASE64_STANDARD, Engine};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead, KeyInit};
use serde_json::Value;

use super::kms::Plugin;
use super::{Failure, KmsFailure};
use crate::base::error::{Error, Result};
use crate::base::option::ENCRYPTION_CONFIG;
use crate::base::{text, yaml};
use crate::kubernetes::{Layout, ObjectKey};
use crate::snapshot::schema::Encrypted;
use crate::snapshot::verify::KeyConfig;
use crate::storage::disk::read_key_file;

/// The providers whose keys are in the configuration, and the lengths that a key can have.
const PROVIDERS: [(&str, &[usize]); 3] = [("aescbc", &[16, 24, 32]), ("aesgcm", &[16, 24, 32]), ("secretbox", &[32])];

impl<'a> Encrypted<'a> {
    /// Splits a value. Returns `None` if it is not encrypted.
    pub fn parse(value: &'a [u8]) -> std::result::Result<Option<Self>, Failure> {
        if !value.starts_with(Self::PREFIX) {
            return Ok(None);
        }
        Self::split(value)
            .map(Some)
            .ok_or_else(|| Failure::Damaged("the header of its encryption is invalid".to_owned()))
    }

    /// Returns what `decode` makes of the decrypted value. Several keys can have the same name, so all are tried.
    pub(super) fn open<T>(
        &self,
        keys: Option<&[Key]>,
        etcd_key: &[u8],
        decode: impl Fn(&[u8]) -> std::result::Result<T, Failure>,
    ) -> std::result::Result<T, Failure> {
        let (provider, name) = (self.provider.to_owned(), self.name.to_owned());
        if self.version != "v1" || !PROVIDERS.iter().any(|(known, _)| *known == provider) {
            let whole = format!("{provider}:{}", self.version);
            return Err(Failure::Damaged(format!("it is encrypted by the unknown provider {whole:?}")));
        }
        let Some(keys) = keys else { return Err(Failure::NoConfig { provider, name }) };
        let mut is_named = false;
        for key in keys.iter().filter(|key| key.provider == provider) {
            let content = self.rest.strip_prefix(key.name.as_bytes()).and_then(|rest| rest.strip_prefix(b":"));
            let Some(content) = content else { continue };
            is_named = true;
            match key.decrypt(content, etcd_key).map(|plain| decode(&plain)) {
                Some(Ok(decoded)) => return Ok(decoded),
                Some(Err(failure)) if provider != "aescbc" => return Err(failure),
                _ => {}
            }
        }
        Err(if is_named { Failure::WrongKey { provider, name } } else { Failure::NoKey { provider, name } })
    }

    /// Decrypts a value of the provider `kms`. If several plugins have its name, all are tried.
    pub(super) fn open_kms(&self, keys: Option<&Keys>, etcd_key: &[u8]) -> std::result::Result<Vec<u8>, Failure> {
        let fail = |cause| Failure::Kms { name: self.name.to_owned(), cause: Box::new(cause) };
        if self.version != "v2" {
            return Err(fail(KmsFailure::Version(self.version.to_owned())));
        }
        let keys = keys.ok_or_else(|| fail(KmsFailure::NoConfig))?;
        let content = self.rest.get(self.name.len() + 1..).unwrap_or_default();
        let mut first = None;
        for plugin in keys.plugins.iter().filter(|plugin| plugin.name == self.name) {
            match plugin.decrypt(content, etcd_key) {
                Ok(plain) => return Ok(plain),
                Err(failure) => first = first.or(Some(failure)),
            }
        }
        Err(first.unwrap_or_else(|| fail(KmsFailure::NoProvider)))
    }
}

/// All keys of a configuration. They are tried for every resource, because the rules may have changed since the backup.
#[derive(Debug, Default)]
pub struct Keys {
    pub(super) all: Vec<Key>,
    plugins: Vec<Plugin>,
    rules: Vec<Rule>,
}

/// An item of `resources`.
#[derive(Debug)]
struct Rule {
    /// Such as `secrets`, `*.apps` or `*.*`.
    resources: Vec<String>,
    /// The positions of its keys in [`Keys::all`].
    keys: Range<usize>,
    has_identity: bool,
    /// `kms:VERSION:NAME` of each KMS provider.
    kms_labels: Vec<String>,
}

impl Rule {
    fn new(item: &Value, keys: Range<usize>) -> Self {
        let providers = list(item, "providers");
        let kms_label = |provider: &Value| {
            let kms = provider.get("kms")?;
            let version = kms.get("apiVersion").and_then(Value::as_str).unwrap_or("v1");
            Some(format!("kms:{version}:{}", kms.get("name")?.as_str()?))
        };
        Self {
            resources: list(item, "resources").iter().filter_map(|name| Some(name.as_str()?.to_owned())).collect(),
            keys,
            has_identity: providers.iter().any(|provider| provider.get("identity").is_some_and(Value::is_object)),
            kms_labels: providers.iter().filter_map(kms_label).collect(),
        }
    }

    fn names_kms_of(&self, value: &[u8]) -> bool {
        self.kms_labels.iter().any(|label| value.starts_with(format!("k8s:enc:{label}:").as_bytes()))
    }
}

impl Keys {
    /// Reads the file of `--encryption-provider-config`, in YAML or JSON.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::InvalidArgument`] for an invalid file. The message contains no secret.
    pub fn read(path: &Path) -> Result<Self> {
        let bytes = read_key_file(path).map_err(|source| Error::Io { action: "reading", path: path.into(), source })?;
        Self::parse(&Zeroizing::new(text::decode(&Zeroizing::new(bytes)))).map_err(|cause| {
            Error::invalid_argument(format!(
                "{ENCRYPTION_CONFIG}: {}: {cause}; pass the file that the API server gets as \
                 --encryption-provider-config",
                path.display()
            ))
        })
    }

    /// Parses a configuration, or returns what is wrong with it.
    pub fn parse(text: &str) -> std::result::Result<Self, String> {
        let documents = yaml::parse(text).map_err(|error| format!("invalid YAML: {error}"))?;
        let rules: Vec<_> = documents
            .iter()
            .filter(|document| is_config(document))
            .flat_map(|config| list(config, "resources"))
            .collect();
        if rules.is_empty() {
            return Err("no EncryptionConfiguration with a list `resources` is in the file".to_owned());
        }
        let mut keys = Self::default();
        for rule in rules {
            if list(rule, "providers").is_empty() {
                return Err("an item of `resources` has no list `providers`".to_owned());
            }
            let first = keys.all.len();
            for item in list(rule, "providers") {
                keys.all.extend(parse_provider(item)?);
                keys.plugins.extend(Plugin::parse(item));
            }
            keys.rules.push(Rule::new(rule, first..keys.all.len()));
        }
        Ok(keys)
    }

    /// Parses an included file. Returns `None` if it is no valid configuration: the reason could quote a secret.
    pub fn find(file: &[u8]) -> Option<Self> {
        let text = Zeroizing::new(text::decode(file));
        text.contains("EncryptionConfig").then(|| Self::parse(&text).ok())?
    }

    /// Returns the keys of two configurations. They only decrypt: the rules of the second one are dropped.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        self.all.extend(other.all);
        self.plugins.extend(other.plugins);
        self
    }

    /// Returns the keys of an included file, if it is meant as a configuration. An invalid one has none.
    pub fn recognize(file: &[u8]) -> Option<Box<dyn KeyConfig>> {
        let text = Zeroizing::new(text::decode(file));
        let follows_kind = |(start, _)| {
            text.get(..start).is_some_and(|before| before.trim_end_matches([' ', ':', '"', '\'']).ends_with("kind"))
        };
        // The settings of an installer can have a configuration nested in them, which no API server reads.
        let is_meant = || {
            yaml::parse(&text).map_or_else(
                |_| text.match_indices("EncryptionConfig").any(follows_kind),
                |documents| documents.iter().any(is_config),
            )
        };
        let is_config = text.contains("EncryptionConfig") && is_meant();
        is_config.then(|| Box::new(Self::parse(&text).unwrap_or_default()) as _)
    }

    /// Returns whether an API server with this configuration can read the value of an object. For a KMS, only the name
    /// of the provider is compared.
    ///
    /// The API server uses the rules for the resource itself, else those for its group, else those for all resources.
    pub fn lets_server_read(&self, layout: &Layout, etcd_key: &[u8], value: &[u8]) -> bool {
        let Some(ObjectKey { group, resource, .. }) = layout.parse(etcd_key) else { return true };
        let rules_for = |wanted: (&str, &str)| {
            let fits = |name: &String| name.split_once('.').unwrap_or((name, "")) == wanted;
            let found: Vec<_> = self.rules.iter().filter(|rule| rule.resources.iter().any(fits)).collect();
            Some(found).filter(|found| !found.is_empty())
        };
        let rules = [(resource, group), ("*", group), ("*", "*")].into_iter().find_map(rules_for).unwrap_or_default();
        match Encrypted::parse(value) {
            Ok(None) => rules.is_empty() || rules.iter().any(|rule| rule.has_identity),
            Ok(Some(encrypted)) => rules.iter().any(|rule| {
                rule.names_kms_of(value)
                    || encrypted
                        .open(self.all.get(rule.keys.clone()), etcd_key, |plain| super::parse(plain, false))
                        .is_ok()
            }),
            Err(_) => false,
        }
    }
}

impl KeyConfig for Keys {
    fn labels(&self) -> Vec<String> {
        let local = self.all.iter().map(|key| format!("{}:v1:{}", key.provider, key.name));
        local.chain(self.rules.iter().flat_map(|rule| rule.kms_labels.clone())).collect()
    }

    fn opens(&self, etcd_key: &[u8], value: &[u8]) -> bool {
        let Some(encrypted) = Encrypted::split(value) else { return false };
        if encrypted.provider == "kms" {
            return self.rules.iter().any(|rule| rule.names_kms_of(value));
        }
        // A wrong key of aescbc gives valid padding once in 256 times. The other providers authenticate their values.
        let decode =
            |plain: &[u8]| if encrypted.provider == "aescbc" { super::parse(plain, false).map(drop) } else { Ok(()) };
        encrypted.open(Some(&self.all), etcd_key, decode).is_ok()
    }
}

fn is_config(document: &Value) -> bool {
    matches!(document.get("kind").and_then(Value::as_str), Some("EncryptionConfiguration" | "EncryptionConfig"))
}

fn list<'a>(parent: &'a Value, name: &str) -> &'a [Value] {
    parent.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn parse_provider(item: &Value) -> std::result::Result<Vec<Key>, String> {
    let settings = |name: &str| item.get(name).filter(|settings| !settings.is_null());
    let found = PROVIDERS.iter().find_map(|(provider, lengths)| Some((*provider, *lengths, settings(provider)?)));
    let Some((provider, lengths, settings)) = found else {
        let has_no_keys = item.get("identity").is_some() || item.get("kms").is_some();
        return has_no_keys
            .then(Vec::new)
            .ok_or_else(|| "an item of `providers` is none of aescbc, aesgcm, secretbox, kms and identity".to_owned());
    };
    if list(settings, "keys").is_empty() {
        return Err(format!("the provider {provider} has no list `keys`"));
    }
    let parse_key = |key: &Value| {
        let name = match key.get("name") {
            Some(Value::String(name)) => name.clone(),
            // OpenShift numbers its keys, and a copy by hand loses the quotes.
            Some(Value::Number(number)) => number.to_string(),
            _ => return Err(format!("a key of the provider {provider} has no `name`")),
        };
        let encoded = key.get("secret").and_then(Value::as_str).map(|text| text.replace(['\r', '\n'], ""));
        let Some(Ok(secret)) = encoded.map(|text| BASE64_STANDARD.decode(text).map(Zeroizing::new)) else {
            return Err(format!("the {provider} key {name:?} has no `secret` in base64"));
        };
        if !lengths.contains(&secret.len()) {
            return Err(format!("the secret of the {provider} key {name:?} has {} bytes, not 32", secret.len()));
        }
        Ok(Key { provider, name, secret })
    };
    list(settings, "keys").iter().map(parse_key).collect()
}

pub(super) struct Key {
    provider: &'static str,
    name: String,
    secret: Zeroizing<Vec<u8>>,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} key {:?}", self.provider, self.name)
    }
}

impl Key {
    fn decrypt(&self, content: &[u8], etcd_key: &[u8]) -> Option<Vec<u8>> {
        let (block_cipher, gcm) = match self.secret.len() {
            16 => (&cipher::AES_128, &aead::AES_128_GCM),
            24 => (&cipher::AES_192, &aead::AES_192_GCM),
            _ => (&cipher::AES_256, &aead::AES_256_GCM),
        };
        match self.provider {
            "aescbc" => {
                let (iv, data) = content.split_first_chunk::<16>()?;
                let key = cipher::UnboundCipherKey::new(block_cipher, &self.secret).ok()?;
                let key = cipher::PaddedBlockDecryptingKey::cbc_pkcs7(key).ok()?;
                Some(key.decrypt(&mut data.to_vec(), cipher::DecryptionContext::Iv128(iv.into())).ok()?.to_vec())
            }
            "aesgcm" => {
                let (nonce, data) = content.split_first_chunk::<12>()?;
                let key = aead::LessSafeKey::new(aead::UnboundKey::new(gcm, &self.secret).ok()?);
                let nonce = aead::Nonce::assume_unique_for_key(*nonce);
                Some(key.open_in_place(nonce, aead::Aad::from(etcd_key), &mut data.to_vec()).ok()?.to_vec())
            }
            _ => {
                let (nonce, data) = content.split_first_chunk::<24>()?;
                XSalsa20Poly1305::new_from_slice(&self.secret).ok()?.decrypt(nonce.into(), data).ok()
            }
        }
    }
}

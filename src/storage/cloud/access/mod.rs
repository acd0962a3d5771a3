//! Finds the address of a store and the credentials for it, where the store's own tools find them.
//!
//! Credentials that these tools would use either work, or are refused by name. They are never passed over for those of
//! the machine. The variables of the crate `object_store` come first, because existing setups rely on them.
//!
//! The options of this crate for timeouts, proxies and TLS have no effect. Three sources are not read, and give no
//! warning: `.azure/config` in the working directory, the properties of the installation of `gcloud`, and the hosts and
//! proxies in `~/.boto`.

mod aws;
mod aws_keys;
mod aws_profile;
mod azure;
mod google;
mod google_key;
mod ini;
mod provider;
mod service;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, RetryConfig};

pub(super) use self::provider::NoCredentials;
use super::outage::OutageWait;
use super::url::{ObjectService, ObjectUrl};
use crate::base::error::{Error, Result, root_cause};
use crate::base::text::decode;
use crate::storage::cloud::setting::Setting;
use crate::storage::disk::read_key_file;

/// Rules for sending a request again after a network error, or if the store is overloaded.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(5), base: 2.0 },
    max_retries: 8,
    retry_timeout: Duration::from_mins(2),
};

/// Length of the longest path that an error shows. Keys and tokens are longer.
const MAX_SHOWN_LEN: usize = 200;

/// Where the credentials come from.
#[derive(Debug, Clone)]
pub(super) struct Origin {
    /// The variables, the file or the service, for messages. It contains no secret.
    pub(super) name: String,
    /// Whether they are a token that expires, and that only a new process can get again.
    pub(super) expires: bool,
    /// The time at which this token expires, if it is known.
    pub(super) end: Option<SystemTime>,
}

impl Origin {
    pub(super) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), expires: false, end: None }
    }

    fn token(name: impl Into<String>) -> Self {
        Self { name: name.into(), expires: true, end: None }
    }
}

/// The clients of the crate `object_store` for one bucket.
pub(super) struct Bucket {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The client that deletes many objects with one request, if the service has such a request.
    pub(super) bulk_store: Option<Arc<dyn ObjectStore>>,
    pub(super) origin: Origin,
    /// `None` if the user has limited the number of attempts.
    pub(super) outage_wait: Option<OutageWait>,
}

/// Creates the clients for the bucket of `url`. Sends no request, and starts no program.
pub(super) fn connect(url: &ObjectUrl) -> Result<Bucket> {
    let bucket = match url.service {
        ObjectService::S3 => aws::connect(&url.bucket),
        ObjectService::GoogleCloudStorage => google::connect(&url.bucket),
        ObjectService::AzureBlobStorage => azure::connect(&url.bucket),
    }?;
    log::info!("the credentials for {url} come from {}", bucket.origin.name);
    Ok(bucket)
}

/// Options of the crate `object_store`, each with its key there. A later one replaces an earlier one.
struct Options<K>(Vec<(K, Setting)>);

impl<K: Copy + PartialEq + std::str::FromStr> Options<K> {
    /// Returns the variables with this prefix that the crate knows.
    fn from_env(prefix: &str) -> Result<Self> {
        let mut options = Vec::new();
        for name in super::Variables::current().iter().filter_map(|(name, _)| name.to_str()) {
            let (Some(rest), Ok(key)) = (name.strip_prefix(prefix), name.to_ascii_lowercase().parse()) else {
                continue;
            };
            match rest.to_ascii_lowercase().parse() {
                Ok(ClientConfigKey::AllowHttp) => {}
                Ok(ClientConfigKey::DefaultContentType) | Err(_) => {
                    let Some(setting) = Setting::var(name) else { continue };
                    // Only a key in JSON has several lines.
                    if !setting.text.starts_with('{') || prefix != "GOOGLE_" {
                        setting.line()?;
                    }
                    options.push((key, setting));
                }
                Ok(_) => log::warn!("{name} is not supported, and has no effect"),
            }
        }
        Ok(Self(options))
    }

    fn get(&self, key: K) -> Option<&Setting> {
        self.0.iter().rfind(|(found, _)| *found == key).map(|(_, setting)| setting)
    }

    fn is_on(&self, key: K) -> Result<bool> {
        self.get(key).map_or(Ok(false), Setting::flag)
    }

    /// Sets an option, unless it has a value.
    fn fill(&mut self, key: K, setting: Option<Setting>) {
        if self.get(key).is_none() {
            self.0.extend(setting.map(|setting| (key, setting)));
        }
    }

    /// Replaces the values of these options by their checked form.
    fn check(&mut self, keys: &[K], check: fn(&Setting) -> Result<String>) -> Result<()> {
        for &key in keys {
            let checked =
                self.get(key).map(|setting| check(setting).map(|text| setting.with_text(text))).transpose()?;
            self.0.retain(|(found, _)| *found != key);
            self.fill(key, checked);
        }
        Ok(())
    }

    /// Passes the options to a builder, and builds it. The errors of the crate name no variable, so the one to blame is
    /// the one without which there is no error.
    fn build<B: Clone, T>(
        &self,
        builder: &B,
        set: fn(B, K, String) -> B,
        build: fn(B) -> object_store::Result<T>,
    ) -> Result<T> {
        let build_without = |skipped: Option<K>| {
            let kept = self.0.iter().filter(|(key, _)| Some(*key) != skipped);
            let builder =
                kept.fold(builder.clone(), |builder, (key, setting)| set(builder, *key, setting.text.clone()));
            build(builder).map_err(|error| root_cause(&error))
        };
        build_without(None).map_err(|reason| {
            let blamed = self.0.iter().filter(|(key, _)| build_without(Some(*key)).is_ok());
            let names: Vec<_> = blamed.map(|(_, setting)| setting.name.as_str()).collect();
            let names = if names.is_empty() { "the settings of the store".to_owned() } else { names.join(" and ") };
            Error::invalid_argument(format!("{names} can't be used: {reason}"))
        })
    }
}

/// Reads a file that a setting names.
fn read_text(file: &Setting) -> Result<String> {
    read_key_file(&file.path()).map(|bytes| decode(&bytes)).map_err(|error| {
        // The value may be the secret that belongs into the file.
        if file.text.len() > MAX_SHOWN_LEN {
            return file.invalid("is not the path of a file that can be read");
        }
        file.invalid(&format!("names {}, which can't be read: {error}", file.text))
    })
}

/// Reads a file that has a token and nothing else.
fn read_token(file: &Setting) -> Result<String> {
    let token = Setting::new(format!("the file {} of {}", file.text, file.name), read_text(file)?);
    token.ok_or_else(|| file.invalid(&format!("names {}, which is empty", file.text)))?.ascii()
}

/// Creates the error for a setting that is useless without another one.
fn incomplete(given: &Setting, missing: &str) -> Error {
    Error::invalid_argument(format!("{} is set, but {missing} is missing or empty; set both or none", given.name))
}

/// Creates the error for credentials that only the store's own tools can use.
fn unsupported(what: &str, advice: &str) -> Error {
    Error::invalid_argument(format!("{what} is not supported; {advice}"))
}

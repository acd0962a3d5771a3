//! The settings for Google Cloud Storage: those of the crate `object_store`, of Google's libraries, of `gcloud` and of
//! `gsutil`.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::gcp::GoogleConfigKey as Key;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};

use super::google_key::{self, KeyFile, TOKEN_ADVICE};
use super::ini::{self, IniFile};
use super::provider::{Provider, explained, named};
use super::service::Service;
use super::{Bucket, Options, Origin, RETRIES, unsupported};
use crate::base::error::Result;
use crate::storage::cloud::http::HttpsClient;
use crate::storage::cloud::setting::{Setting, home_path};

/// The addresses of the metadata service, by name and without DNS.
const METADATA_URLS: [&str; 2] = ["http://metadata.google.internal", "http://169.254.169.254"];

const HMAC_ADVICE: &str = "use this HMAC key as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, with s3://BUCKET/NAME and \
                           AWS_ENDPOINT_URL=https://storage.googleapis.com";

/// Credentials as the user gave them.
enum Source {
    Token(Setting),
    TokenFile(Setting),
    Key(KeyFile),
    Anonymous(String),
    /// The service account of the machine. If `gcloud` has an active account, it must be this one.
    Machine(Option<Setting>),
}

pub(super) fn connect(bucket: &str) -> Result<Bucket> {
    let mut options = Options::from_env("GOOGLE_")?;
    // The files of `gcloud` have no say if the variables of the crate select the credentials.
    let (source, gcloud) = if let Some(source) = own_source(&options)? {
        (source, None)
    } else {
        let gcloud = Gcloud::read()?;
        (gcloud.source()?, Some(gcloud))
    };
    let property =
        |section, key| gcloud.as_ref().map_or_else(|| variable(section, key), |gcloud| gcloud.get(section, key));
    let mut universe = property("core", "universe_domain");
    options.0.retain(|(key, _)| matches!(key, Key::BaseUrl | Key::SkipSignature | Key::Client(_)));
    if let Source::Key(key) = &source {
        options.fill(Key::BaseUrl, key.get("/gcs_base_url"));
        universe = key.get("/universe_domain").or(universe);
    }
    let emulator = Setting::var("STORAGE_EMULATOR_HOST").map(|host| host.with_scheme("http"));
    options.fill(Key::BaseUrl, emulator.or(property("api_endpoint_overrides", "storage")));
    // `gcloud` takes the address of the JSON API, and the XML API is at the root of the same server.
    options.check(&[Key::BaseUrl], |url| Ok(url.base_url()?.trim_end_matches("/storage/v1").to_owned()))?;
    if let Some(universe) = universe.filter(|name| !name.is("googleapis.com") && options.get(Key::BaseUrl).is_none()) {
        universe.warn(&format!("is not supported; set GOOGLE_BASE_URL=https://storage.{}", universe.text));
    }
    if let Some(proxy) =
        property("proxy", "address").filter(|_| Setting::first(&["https_proxy", "HTTPS_PROXY"]).is_none())
    {
        proxy.warn("is not supported, and has no effect; set HTTPS_PROXY");
    }

    let client = HttpsClient::new(property("core", "custom_ca_certs_file"))?;
    let outage_wait = Some(client.outage_wait());
    let (provider, origin) = credentials(source, &client)?;
    let builder = GoogleCloudStorageBuilder::new().with_http_connector(client).with_retry(RETRIES);
    // Otherwise even a single deletion would need the JSON API, and all other requests use only the XML API.
    let builder = builder.with_credentials(provider).with_bucket_name(bucket).with_disable_bulk_delete(true);
    let store = options.build(&builder, GoogleCloudStorageBuilder::with_config, GoogleCloudStorageBuilder::build)?;
    Ok(Bucket { store: Arc::new(store), bulk_store: None, origin, outage_wait })
}

fn credentials(source: Source, client: &HttpsClient) -> Result<(Provider<GcpCredential>, Origin)> {
    let fixed = |bearer| Arc::new(StaticCredentialProvider::new(GcpCredential { bearer }));
    Ok(match source {
        Source::Token(token) => (fixed(token.ascii()?), Origin::token(token.name)),
        Source::Anonymous(name) => (fixed(String::new()), Origin::new(format!("{name} (none)"))),
        Source::TokenFile(file) => (google_key::token_file(file.clone()), Origin::new(file.name)),
        Source::Key(key) => {
            let origin = Origin::new(&key.name);
            (named(key.provider(client)?, &origin), origin)
        }
        Source::Machine(account) => {
            let hosts = [Setting::first(&["GCE_METADATA_HOST", "GCE_METADATA_ROOT"]), Setting::var("GCE_METADATA_IP")];
            let urls = hosts.iter().flatten().map(|host| host.with_scheme("http").base_url());
            let mut urls = urls.collect::<Result<Vec<_>>>()?;
            urls.dedup();
            if urls.is_empty() {
                urls.extend(METADATA_URLS.map(String::from));
            }
            let provider = google_key::machine(Service::local()?, urls, account.as_ref().map(|name| name.text.clone()));
            let explain = move |reason: &str| match &account {
                Some(account) => format!(
                    "{} names the account {}, whose login is not in the directory legacy_credentials of gcloud; run \
                     'gcloud auth login' or 'gcloud auth activate-service-account' again, or 'gcloud config unset \
                     account' (the service account of this machine: {reason})",
                    account.name, account.text
                ),
                None => format!(
                    "no credentials were found; set GOOGLE_APPLICATION_CREDENTIALS to a key file, or run 'gcloud auth \
                     application-default login' (the service account of this machine: {reason})"
                ),
            };
            (explained(provider, explain), Origin::new("the service account of this machine"))
        }
    })
}

/// Returns the credentials in the variables of the crate.
fn own_source(options: &Options<Key>) -> Result<Option<Source>> {
    let get = |key| options.get(key).cloned();
    if let Some(token) = get(Key::BearerToken) {
        return Ok(Some(Source::Token(token)));
    }
    let keys = [get(Key::ServiceAccount), Setting::var("SERVICE_ACCOUNT"), get(Key::ServiceAccountKey)];
    if let Some(key) = keys.into_iter().flatten().next().or(get(Key::ApplicationCredentials)) {
        return KeyFile::open(&key).map(|key| Some(Source::Key(key)));
    }
    Ok(options.is_on(Key::SkipSignature)?.then(|| Source::Anonymous("GOOGLE_SKIP_SIGNATURE".to_owned())))
}

/// Returns the variable for a property of `gcloud`.
fn variable(section: &str, key: &str) -> Option<Setting> {
    Setting::var(&format!("CLOUDSDK_{section}_{key}").to_ascii_uppercase())
}

/// The active configuration of `gcloud`.
struct Gcloud {
    dir: std::path::PathBuf,
    properties: IniFile,
}

impl Gcloud {
    fn read() -> Result<Self> {
        let dir = Setting::var("CLOUDSDK_CONFIG").map_or_else(|| home_path(".config/gcloud"), |dir| dir.path());
        let stored = || Setting::new("active_config", std::fs::read_to_string(dir.join("active_config")).ok()?);
        let name = Setting::var("CLOUDSDK_ACTIVE_CONFIG_NAME").or_else(stored);
        let name = name.as_ref().map_or("default", |name| &name.text);
        Ok(Self { properties: IniFile::read(&dir.join(format!("configurations/config_{name}")))?, dir })
    }

    fn get(&self, section: &str, key: &str) -> Option<Setting> {
        variable(section, key).or_else(|| self.properties.get(section, key))
    }

    fn source(&self) -> Result<Source> {
        if let Some(switch) = self.get("auth", "disable_credentials")
            && switch.flag()?
        {
            return Ok(Source::Anonymous(switch.name));
        }
        if let Some(token) = Setting::first(&["CLOUDSDK_AUTH_ACCESS_TOKEN", "GOOGLE_OAUTH_ACCESS_TOKEN"]) {
            return self.check_identity().map(|()| Source::Token(token));
        }
        if let Some(file) = self.get("auth", "access_token_file") {
            return self.check_identity().map(|()| Source::TokenFile(file));
        }
        if let Some(key) = self.get("auth", "credential_file_override").or(Setting::var("GOOGLE_CREDENTIALS")) {
            return self.check_identity().and_then(|()| KeyFile::open(&key)).map(Source::Key);
        }
        // The credentials of a user are not sent to an emulator.
        if let Some(host) = Setting::var("STORAGE_EMULATOR_HOST") {
            return Ok(Source::Anonymous(host.name));
        }
        if let Some(key) = self.file("application_default_credentials.json") {
            return KeyFile::open(&key).map(Source::Key);
        }
        self.check_identity()?;
        let account = self.get("core", "account");
        let login = account.as_ref().and_then(|name| self.file(&format!("legacy_credentials/{}/adc.json", name.text)));
        if let Some(key) = login.map_or_else(|| ini::search(&gsutil_paths(), boto_key), |key| Ok(Some(key)))? {
            return KeyFile::open(&key).map(Source::Key);
        }
        let hmac_key = self.get("storage", "gs_xml_access_key_id");
        hmac_key.map_or(Ok(Source::Machine(account)), |key| Err(unsupported(&key.name, HMAC_ADVICE)))
    }

    /// Returns the path of a file in the directory of `gcloud`, if it exists.
    fn file(&self, name: &str) -> Option<Setting> {
        Setting::new("gcloud", Some(self.dir.join(name)).filter(|path| path.is_file())?)
    }

    /// Fails if `gcloud` would act as another account than the one of its credentials.
    fn check_identity(&self) -> Result<()> {
        let advice = format!(
            "run 'gcloud auth application-default login --impersonate-service-account ACCOUNT', or unset it and {TOKEN_ADVICE}"
        );
        self.get("auth", "impersonate_service_account").map_or(Ok(()), |other| Err(unsupported(&other.name, &advice)))
    }
}

/// Returns the files with the settings of `gsutil`, by precedence.
fn gsutil_paths() -> Vec<std::path::PathBuf> {
    match Setting::var("BOTO_PATH").filter(|_| Setting::var("BOTO_CONFIG").is_none()) {
        Some(list) => list.text.rsplit(':').map(|path| list.with_text(path).path()).collect(),
        None => ini::boto_paths().into_iter().rev().collect(),
    }
}

/// Returns the key file in the settings of `gsutil`.
fn boto_key(file: &IniFile) -> Result<Option<Setting>> {
    let get = |key| file.get("Credentials", key);
    let keys = ["gs_service_key_file", "gs_external_account_file", "gs_external_account_authorized_user_file"];
    if let Some(key) = keys.into_iter().find_map(get) {
        return Ok(Some(key));
    }
    if let Some(key) = get("gs_access_key_id") {
        return Err(unsupported(&key.name, HMAC_ADVICE));
    }
    let advice = "run 'gcloud auth application-default login'";
    get("gs_oauth2_refresh_token").map_or(Ok(None), |token| Err(unsupported(&token.name, advice)))
}

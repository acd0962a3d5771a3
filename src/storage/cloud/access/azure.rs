//! The settings for Azure Blob Storage: those of the crate `object_store`, of `az`, of `azcopy` and of the SDKs.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use object_store::azure::AzureConfigKey as Key;
use object_store::azure::{AzureAccessKey, AzureCredential, MicrosoftAzureBuilder, split_sas};
use object_store::{ObjectStore, RetryConfig};
use serde_json::Value;

use super::ini::IniFile;
use super::provider::{Lease, Provider, explained, named, parse_end, renewing};
use super::service::{Service, printable};
use super::{Bucket, Options, Origin, RETRIES, incomplete, unsupported};
use crate::base::error::{Error, Result};
use crate::storage::cloud::blob::BlobClient;
use crate::storage::cloud::http::HttpsClient;
use crate::storage::cloud::setting::{Setting, home_path};
use crate::storage::cloud::variables;

/// Variables of other tools that mean the same as an option.
const ALIASES: [(&str, Key); 8] = [
    ("AZCOPY_SPA_APPLICATION_ID", Key::ClientId),
    ("AZCOPY_SPA_CLIENT_SECRET", Key::ClientSecret),
    ("AZCOPY_TENANT_ID", Key::AuthorityId),
    ("AZCOPY_ACTIVE_DIRECTORY_ENDPOINT", Key::AuthorityHost),
    ("AZCOPY_MSI_CLIENT_ID", Key::ClientId),
    ("AZCOPY_MSI_OBJECT_ID", Key::ObjectId),
    ("AZCOPY_MSI_RESOURCE_STRING", Key::MsiResourceId),
    ("MSI_ENDPOINT", Key::MsiEndpoint),
];

/// Variables for logins that are not supported.
const OTHER_LOGINS: [&str; 4] =
    ["AZURE_CLIENT_CERTIFICATE_PATH", "AZCOPY_SPA_CERT_PATH", "AZURE_PASSWORD", "AZCOPY_OAUTH_TOKEN_INFO"];

const CLI_ADVICE: &str = "log in with 'az login' and set AZURE_USE_AZURE_CLI=true, or set AZURE_STORAGE_SAS_TOKEN";

const MANAGED_IDENTITY: &str = "managed_identity";

/// The default account of the emulator, which alone needs no name.
const EMULATOR_ACCOUNT: &str = "devstoreaccount1";

pub(super) fn connect(container: &str) -> Result<Bucket> {
    let mut options = Options::from_env("AZURE_")?;
    options.0.retain(|(key, _)| *key != Key::ContainerName);
    options.0.extend(Setting::var("IDENTITY_ENDPOINT").map(|endpoint| (Key::MsiEndpoint, endpoint)));
    for (variable, key) in ALIASES {
        options.fill(key, Setting::var(variable));
    }
    let (kind, origin) = complete(&mut options)?;
    // The crate starts `az` with the variables of the process, which has the login for the other store.
    if kind == "azure_cli" && variables::var("AZURE_CONFIG_DIR") != std::env::var_os("AZURE_CONFIG_DIR") {
        return Err(unsupported("another login of 'az' for the original", "give it AZURE_STORAGE_SAS_TOKEN"));
    }
    options.check(&[Key::Endpoint], Setting::base_url)?;
    options.check(&[Key::AccountName], Setting::label)?;
    options.check(&[Key::Token], Setting::ascii)?;
    options.check(&[Key::SasKey], |sas| {
        let token = sas_token(&sas.ascii()?).to_owned();
        split_sas(&token).map(|_| token).map_err(|_| sas.invalid("is not a SAS token, such as sv=...&sig=..."))
    })?;

    if kind == "access_key" {
        options.check(&[Key::AccessKey], |key| {
            let invalid = |_| key.invalid("is not the key of an account, which is in base64; copy it again");
            AzureAccessKey::try_new(&key.text).map(|_| key.text.clone()).map_err(invalid)
        })?;
    }

    let client = HttpsClient::new(None)?;
    let outage_wait = Some(client.outage_wait());
    let builder = MicrosoftAzureBuilder::new().with_container_name(container).with_credential_type(kind.as_str());
    let provider = if options.is_on(Key::UseEmulator)? {
        let builder = builder.clone().with_http_connector(client.clone());
        let store = options.build(&builder, MicrosoftAzureBuilder::with_config, MicrosoftAzureBuilder::build)?;
        Arc::clone(store.credentials())
    } else {
        let provider = credentials(&mut options, &builder, &kind, &client)?;
        if kind == MANAGED_IDENTITY { explained(provider, no_credentials) } else { named(provider, &origin) }
    };
    let account = options.get(Key::AccountName).map_or(EMULATOR_ACCOUNT, |name| &name.text).to_owned();
    let client = BlobClient { client, credentials: Arc::clone(&provider), account };
    let builder = builder.with_credentials(provider).with_http_connector(client).with_retry(RETRIES);
    let store: Arc<dyn ObjectStore> =
        Arc::new(options.build(&builder, MicrosoftAzureBuilder::with_config, MicrosoftAzureBuilder::build)?);
    Ok(Bucket { bulk_store: Some(Arc::clone(&store)), store, origin, outage_wait })
}

fn no_credentials(reason: &str) -> String {
    format!(
        "no credentials were found; set AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or AZURE_STORAGE_CONNECTION_STRING in \
         the environment, or AZURE_USE_AZURE_CLI=true after 'az login' (the managed identity of this machine: {reason})"
    )
}

/// Returns the provider of the crate for this kind of credentials. It gets a client of its own for its requests.
fn credentials(
    options: &mut Options<Key>,
    builder: &MicrosoftAzureBuilder,
    kind: &str,
    client: &HttpsClient,
) -> Result<Provider<AzureCredential>> {
    let service = if kind == MANAGED_IDENTITY {
        options.check(&[Key::MsiEndpoint], Setting::url)?;
        check_raw("IDENTITY_HEADER", Setting::ascii)?;
        Service::local()?.retrying_missing()
    } else {
        options.check(&[Key::AuthorityHost], |host| host.with_scheme("https").base_url())?;
        options.check(&[Key::AuthorityId], Setting::label)?;
        options.check(&[Key::FabricTokenServiceUrl], Setting::url)?;
        Service::remote(client)
    };
    if kind == "workload_identity" {
        // The error of the crate does not name the file.
        options.check(&[Key::FederatedTokenFile], |file| {
            super::read_token(file).map(|_| file.path().display().to_string())
        })?;
    }
    let builder = builder.clone().with_http_connector(service).with_retry(RetryConfig { max_retries: 0, ..RETRIES });
    let store = options.build(&builder, MicrosoftAzureBuilder::with_config, MicrosoftAzureBuilder::build)?;
    Ok(renewing(Arc::clone(store.credentials()), async |provider| {
        let credential = provider.get_credential().await?;
        Ok(Lease::once(match &*credential {
            AzureCredential::BearerToken(token) => Arc::new(AzureCredential::BearerToken(printable(token)?)),
            _ => credential,
        }))
    }))
}

/// Checks a variable that the crate reads itself, and so without removing anything.
fn check_raw(variable: &str, check: fn(&Setting) -> Result<String>) -> Result<()> {
    let Some(raw) = std::env::var_os(variable) else { return Ok(()) };
    check(&Setting { name: variable.to_owned(), text: raw.to_string_lossy().into_owned(), raw }).map(drop)
}

/// Adds the account, and chooses the credentials. Returns their kind, by its name in the crate.
fn complete(options: &mut Options<Key>) -> Result<(String, Origin)> {
    let has_own_name = options.get(Key::AccountName).is_some();
    let mut from_env = Vec::from_iter(Account::parse(Setting::var("AZURE_STORAGE_CONNECTION_STRING"))?);
    from_env.push(Account::read(|key| Setting::var(&format!("AZURE_STORAGE_{}", key.to_ascii_uppercase()))));
    let dir = Setting::var("AZURE_CONFIG_DIR").map_or_else(|| home_path(".azure"), |dir| dir.path());
    let read = IniFile::read(&dir.join("config")).and_then(|file| Ok((Account::from_file(&file)?, file)));
    let (from_file, file) = match read {
        Ok((accounts, file)) => (accounts, Ok(file)),
        Err(error) if has_own_name || from_env.iter().any(|account| account.name.is_some()) => {
            log::warn!("the settings of 'az' are not used: {error}");
            (Vec::new(), Err(error))
        }
        Err(error) => return Err(error),
    };
    let get = |section: &str, key: &str| {
        let variable = format!("AZURE_{section}_{key}").to_ascii_uppercase();
        Setting::var(&variable).or_else(|| file.as_ref().ok()?.get(section, key))
    };
    let (mode, cloud) = (get("storage", "auth_mode"), get("cloud", "name"));

    let mut secret_in =
        |accounts: Vec<Account>| accounts.into_iter().fold(None, |found, account| found.or(account.add_to(options)));
    let (mut env_secret, file_secret) = (secret_in(from_env), secret_in(from_file));
    if options.is_on(Key::UseEmulator)? {
        check_raw("AZURITE_BLOB_STORAGE_URL", |url| url.with_text(url.text.trim()).url())?;
        options.0.extend(env_secret.filter(|(key, _)| *key == Key::AccessKey && options.get(*key).is_none()));
        return Ok(("auto".to_owned(), Origin::new("the settings for the emulator")));
    }
    if options.get(Key::AccountName).is_none() {
        let message = "the storage account is missing; set AZURE_STORAGE_ACCOUNT or AZURE_STORAGE_CONNECTION_STRING";
        return Err(Error::invalid_argument(message));
    }
    if let Some(cloud) = cloud.filter(|cloud| !cloud.is("AzureCloud") && options.get(Key::Endpoint).is_none()) {
        cloud.warn(
            "is not supported, so the public cloud is used; set AZURE_STORAGE_ENDPOINT to the address of the account, \
             such as https://ACCOUNT.blob.core.usgovcloudapi.net",
        );
    }
    if options.is_on(Key::SkipSignature)? {
        return Ok(("auto".to_owned(), Origin::new("AZURE_SKIP_SIGNATURE (none)")));
    }
    if let Some(kind) = options.get(Key::CredentialType).filter(|kind| kind.text != "auto").cloned() {
        env_secret.into_iter().chain(file_secret).for_each(|(key, secret)| options.fill(key, Some(secret)));
        return Ok((kind.text, Origin::new(kind.name)));
    }
    options.0.retain(|(key, _)| *key != Key::CredentialType);
    // In the mode `login`, `az` ignores its keys and tokens.
    if let Some(mode) = mode.as_ref().filter(|mode| mode.is("login")) {
        options.0.retain(|(_, setting)| has_own_name || setting.name != "AZURE_STORAGE_SAS_TOKEN");
        if let (Some((_, secret)), None) = (env_secret.take(), own_kind(options)?) {
            secret.warn(&format!(
                "is not used, because {} is login; to use it, set AZURE_STORAGE_AUTH_MODE=key",
                mode.name
            ));
        }
    }
    let own = own_kind(options)?;
    let secret = match (own, env_secret) {
        (Some(own), secret) if has_own_name || secret.is_none() => return Ok(own),
        (_, Some(secret)) => secret,
        (_, None) => match (login_kind(options, mode.as_ref())?, file_secret) {
            (Some(login), _) => return Ok(login),
            (None, Some(secret)) => secret,
            (None, None) => {
                file?;
                check_unused(mode.as_ref(), &dir)?;
                return Ok((MANAGED_IDENTITY.to_owned(), Origin::new("the managed identity of this machine")));
            }
        },
    };
    let found = secret_kind(secret.0, &secret.1);
    options.0.push(secret);
    Ok(found)
}

/// Reports the credentials that `az` would use in place of the managed identity. Without a key, it gets one with its
/// login.
fn check_unused(mode: Option<&Setting>, dir: &Path) -> Result<()> {
    match mode {
        Some(mode) if mode.is("key") => return Err(incomplete(mode, "AZURE_STORAGE_KEY")),
        Some(mode) => return Err(mode.invalid("must be key or login")),
        None => {}
    }
    let Some(file) = Setting::new("the login of 'az'", dir.join("azureProfile.json")) else { return Ok(()) };
    let profile: Value =
        super::read_text(&file).ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
    let mut subscriptions = profile.get("subscriptions").and_then(Value::as_array).into_iter().flatten();
    let active = subscriptions.find(|one| one.get("isDefault") == Some(&Value::Bool(true)));
    let user = active.and_then(|one| one.pointer("/user/name")?.as_str());
    if let Some(user) = user.filter(|user| !user.ends_with("AssignedIdentity")) {
        file.warn(&format!(
            "as {user} is not used; set AZURE_STORAGE_AUTH_MODE=login to use it, or \
             AZURE_CREDENTIAL_TYPE={MANAGED_IDENTITY} to keep the identity of this machine"
        ));
    }
    Ok(())
}

fn secret_kind(key: Key, secret: &Setting) -> (String, Origin) {
    match key {
        Key::AccessKey => ("access_key".to_owned(), Origin::new(&secret.name)),
        Key::SasKey => ("sas_token".to_owned(), Origin { end: sas_end(&secret.text), ..Origin::token(&secret.name) }),
        _ => ("bearer_token".to_owned(), Origin::token(&secret.name)),
    }
}

/// Returns the token in a SAS URL, which the portal offers next to the token itself.
fn sas_token(text: &str) -> &str {
    text.split_once('?').map_or(text, |(_, token)| token)
}

fn sas_end(text: &str) -> Option<SystemTime> {
    let (_, end) = split_sas(sas_token(text)).ok()?.into_iter().find(|(name, _)| name == "se")?;
    // The seconds, or the whole time of day, can be left out.
    [end.clone(), end.replace('Z', ":00Z"), end + "T00:00:00Z"].iter().find_map(|end| parse_end(end).ok())
}

/// Returns the credentials that the crate would choose, except for the managed identity.
fn own_kind(options: &Options<Key>) -> Result<Option<(String, Origin)>> {
    let secret = |key| options.get(key).map(|secret| secret_kind(key, secret));
    let login = |key, kind: &str| options.get(key).map(|setting| (kind.to_owned(), Origin::new(&setting.name)));
    let has_app = options.get(Key::ClientId).is_some() && options.get(Key::AuthorityId).is_some();
    let uses_cli = options.is_on(Key::UseAzureCli)?;
    let kinds = [
        login(Key::FabricSessionToken, "auto"),
        secret(Key::Token),
        secret(Key::AccessKey),
        login(Key::FederatedTokenFile, "workload_identity").filter(|_| has_app),
        login(Key::ClientSecret, "client_secret").filter(|_| has_app),
        secret(Key::SasKey),
        login(Key::UseAzureCli, "azure_cli").filter(|_| uses_cli),
    ];
    Ok(kinds.into_iter().flatten().next())
}

/// Returns the login that variables of other tools ask for. Fails for one that is incomplete or not supported.
fn login_kind(options: &Options<Key>, az_mode: Option<&Setting>) -> Result<Option<(String, Origin)>> {
    let cli = |mode: &Setting| Ok(Some(("azure_cli".to_owned(), Origin::new(format!("'az' ({})", mode.name)))));
    let azcopy_mode = Setting::var("AZCOPY_AUTO_LOGIN_TYPE");
    if let Some(mode) = az_mode.filter(|mode| mode.is("login") && azcopy_mode.is_none()) {
        return cli(mode);
    }
    if let Some(given) = options.get(Key::FederatedTokenFile).or(options.get(Key::ClientSecret)) {
        let has_id = options.get(Key::ClientId).is_some();
        return Err(incomplete(given, if has_id { "AZURE_TENANT_ID" } else { "AZURE_CLIENT_ID" }));
    }
    if let Some(login) = Setting::first(&OTHER_LOGINS) {
        return Err(unsupported(&format!("the login with {}", login.name), CLI_ADVICE));
    }
    let Some(mode) = azcopy_mode.or(Setting::var("AZURE_STORAGE_AUTH_MODE")) else { return Ok(None) };
    match mode.text.to_ascii_lowercase().as_str() {
        "azcli" | "login" => cli(&mode),
        "msi" => Ok(Some((MANAGED_IDENTITY.to_owned(), Origin::new("the managed identity of this machine")))),
        "key" => Ok(None),
        "spn" => Err(incomplete(&mode, "AZCOPY_SPA_CLIENT_SECRET")),
        "workload" => Err(incomplete(&mode, "AZURE_FEDERATED_TOKEN_FILE")),
        _ => Err(unsupported(&format!("this value of {}", mode.name), CLI_ADVICE)),
    }
}

/// A storage account as `az` takes it.
struct Account {
    name: Option<Setting>,
    endpoint: Option<Setting>,
    secret: Option<(Key, Setting)>,
    emulator: Option<Setting>,
}

impl Account {
    /// Reads the keys of the section `[storage]`, which are also the ends of the names of the variables.
    fn read(get: impl Fn(&str) -> Option<Setting>) -> Self {
        let url = get("account_url");
        Self {
            name: get("account").or(url.as_ref().map(|url| url.with_text(account_at(url.text.trim_end_matches('/'))))),
            endpoint: get("service_endpoint").or(url),
            secret: either(get("key"), get("sas_token")),
            emulator: None,
        }
    }

    fn from_file(file: &IniFile) -> Result<Vec<Self>> {
        let parsed = Self::parse(file.get("storage", "connection_string"))?;
        Ok(parsed.into_iter().chain([Self::read(|key| file.get("storage", key))]).collect())
    }

    /// Parses a connection string.
    fn parse(string: Option<Setting>) -> Result<Option<Self>> {
        let Some(string) = string else { return Ok(None) };
        let get = |wanted: &str| {
            let mut pairs = string.text.split(';').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(wanted))?;
            Setting::new(format!("{wanted} in {}", string.name), value)
        };
        if let Some(emulator) = get("UseDevelopmentStorage").filter(|flag| flag.text.eq_ignore_ascii_case("true")) {
            let name = Some(emulator.with_text("devstoreaccount1"));
            return Ok(Some(Self { name, endpoint: None, secret: None, emulator: Some(emulator) }));
        }
        let secret = either(get("AccountKey"), get("SharedAccessSignature"));
        let (name, endpoint) = match (get("AccountName"), get("BlobEndpoint")) {
            (Some(name), Some(endpoint)) => (name, Some(endpoint)),
            (Some(name), None) => {
                let protocol = get("DefaultEndpointsProtocol").map_or("https".to_owned(), |protocol| protocol.text);
                let name_text = name.label()?;
                let to_url =
                    |suffix: Setting| suffix.with_text(format!("{protocol}://{name_text}.blob.{}", suffix.text));
                (name, get("EndpointSuffix").map(to_url))
            }
            (None, Some(endpoint)) => (endpoint.with_text(account_at(&endpoint.base_url()?)), Some(endpoint)),
            (None, None) => {
                return Err(string.invalid("has no AccountName; write for example AccountName=NAME;AccountKey=KEY"));
            }
        };
        Ok(Some(Self { name: Some(name), endpoint, secret, emulator: None }))
    }

    /// Adds the name and the address to options that lack them, and returns the secret. Does nothing if the options are
    /// for another account.
    fn add_to(self, options: &mut Options<Key>) -> Option<(Key, Setting)> {
        if let (Some(name), Some(chosen)) = (&self.name, options.get(Key::AccountName))
            && name.text != chosen.text
        {
            log::warn!("{} is not used, because {} names another account", name.name, chosen.name);
            return None;
        }
        options.fill(Key::AccountName, self.name);
        options.fill(Key::Endpoint, self.endpoint);
        options.fill(Key::UseEmulator, self.emulator);
        self.secret
    }
}

fn either(key: Option<Setting>, sas: Option<Setting>) -> Option<(Key, Setting)> {
    key.map(|key| (Key::AccessKey, key)).or(sas.map(|sas| (Key::SasKey, sas)))
}

/// Returns the account in `https://ACCOUNT.blob.core.windows.net`, or in `http://127.0.0.1:10000/ACCOUNT`.
fn account_at(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let start = address.split_once('/').map_or(address, |(_, path)| path);
    start.split(['.', '/', ':']).next().unwrap_or(start)
}

//! Google's key files, and the other sources of access tokens that change over time.

use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use http::{HeaderName, HeaderValue, Method};
use object_store::client::HttpRequest;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use serde::Deserialize;
use serde_json::{Value, json};

use super::provider::{Fetched, Lease, NoCredentials, Provider, parse_end, renewing};
use super::service::{Service, form, parse_json, printable, request};
use super::{read_text, read_token, unsupported};
use crate::base::error::{Error, Result, root_cause};
use crate::storage::cloud::http::HttpsClient;
use crate::storage::cloud::setting::Setting;

pub(super) const TOKEN_ADVICE: &str =
    "set CLOUDSDK_AUTH_ACCESS_TOKEN to the output of 'gcloud auth print-access-token'";

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// A file with credentials of any type.
pub(super) struct KeyFile {
    /// The path, and the setting that names it.
    pub(super) name: String,
    json: Value,
}

impl KeyFile {
    /// Reads a setting that is the path of a key file, or its content.
    pub(super) fn open(setting: &Setting) -> Result<Self> {
        let (name, text) = if setting.text.starts_with('{') {
            (setting.name.clone(), setting.text.clone())
        } else if setting.name.ends_with("_KEY") && !setting.path().exists() {
            // The message for a missing file would show the value.
            return Err(setting.invalid("must be the content of a key file in JSON"));
        } else {
            (format!("{} ({})", setting.text, setting.name), read_text(setting)?)
        };
        let json = serde_json::from_str(&text).map_err(|error| {
            Error::invalid_argument(format!(
                "{name} is not a key in JSON (line {}); P12 keys are not supported: create a key with 'gcloud iam \
                 service-accounts keys create'",
                error.line()
            ))
        })?;
        Ok(Self { name, json })
    }

    /// Returns the text at a JSON pointer.
    pub(super) fn get(&self, pointer: &str) -> Option<Setting> {
        Setting::new(self.field_name(pointer), self.json.pointer(pointer)?.as_str()?)
    }

    fn field_name(&self, pointer: &str) -> String {
        format!("{} in {}", pointer.trim_start_matches('/').replace('/', "."), self.name)
    }

    fn require(&self, pointer: &str) -> Result<Setting> {
        self.get(pointer).ok_or_else(|| Error::invalid_argument(format!("{} is missing", self.field_name(pointer))))
    }

    pub(super) fn provider(&self, client: &HttpsClient) -> Result<Provider<GcpCredential>> {
        let service = Service::remote(client);
        let provider = match self.get("/type").as_ref().map_or("service_account", |kind| &kind.text) {
            "service_account" => return self.service_account(client),
            "authorized_user" | "external_account_authorized_user" => self.user(service.clone())?,
            "external_account" => self.federated(client)?,
            "impersonated_service_account" => {
                let json = self.json.get("source_credentials").cloned().unwrap_or_default();
                self.require("/service_account_impersonation_url")?;
                Self { name: self.field_name("source_credentials"), json }.provider(client)?
            }
            other => return Err(unsupported(&format!("the type '{other}' of {}", self.name), TOKEN_ADVICE)),
        };
        let Some(url) = self.get("/service_account_impersonation_url") else { return Ok(provider) };
        let body = json!({"scope": [SCOPE], "delegates": self.json.get("delegates").unwrap_or(&json!([]))});
        Ok(impersonated(service, url.url()?, body.to_string(), provider))
    }

    /// The crate `object_store` signs tokens with the key, and needs no request for this.
    fn service_account(&self, client: &HttpsClient) -> Result<Provider<GcpCredential>> {
        let builder = GoogleCloudStorageBuilder::new().with_http_connector(client.clone()).with_bucket_name("unused");
        let store = builder.with_service_account_key(self.json.to_string()).build().map_err(|error| {
            Error::invalid_argument(format!(
                "{} is not the key of a service account: {}",
                self.name,
                root_cause(&error)
            ))
        })?;
        Ok(Arc::clone(store.credentials()))
    }

    fn user(&self, service: Service) -> Result<Provider<GcpCredential>> {
        let url = self.get("/token_uri").or(self.get("/token_url"));
        let url = url.map_or_else(|| Ok("https://oauth2.googleapis.com/token".to_owned()), |url| url.url())?;
        let (id, secret) = (self.require("/client_id")?.text, self.require("/client_secret")?.text);
        let token = self.require("/refresh_token")?.text;
        let mut fields = vec![("grant_type", "refresh_token"), ("refresh_token", &token)];
        // Google's token service for external users takes the client only in a header.
        let is_external = self.get("/token_url").is_some();
        if !is_external {
            fields.extend([("client_id", id.as_str()), ("client_secret", secret.as_str())]);
        }
        let mut request = form(&url, &fields).map_err(|error| Error::invalid_argument(error.0))?;
        request.headers_mut().extend(self.client_header().filter(|_| is_external));
        Ok(renewing((service, request), async |state| fetch_token(&state.0, state.1.clone()).await))
    }

    /// Returns the header with which the client logs in at the token service, if the file names a client.
    fn client_header(&self) -> Option<(HeaderName, HeaderValue)> {
        let secret = self.get("/client_secret").map_or_default(|secret| secret.text);
        let basic = base64::prelude::BASE64_STANDARD.encode(format!("{}:{secret}", self.get("/client_id")?.text));
        Some((http::header::AUTHORIZATION, format!("Basic {basic}").parse().ok()?))
    }

    /// Exchanges the token of another identity provider, such as Kubernetes, for one of Google.
    fn federated(&self, client: &HttpsClient) -> Result<Provider<GcpCredential>> {
        let subject = self.subject(client)?;
        let field = self.get("/credential_source/format/subject_token_field_name").map(|field| field.text);
        let mut fields = vec![
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange".to_owned()),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token".to_owned()),
            ("scope", SCOPE.to_owned()),
            ("audience", self.require("/audience")?.text),
            ("subject_token_type", self.require("/subject_token_type")?.text),
        ];
        let header = self.client_header();
        // A client belongs to a project.
        let project = self.get("/workforce_pool_user_project").filter(|_| header.is_none());
        fields.extend(project.map(|project| ("options", json!({"userProject": project.text}).to_string())));
        let url = self.require("/token_url")?.url()?;
        Ok(renewing((Service::remote(client), url, fields, subject, field, header), async |state| {
            let (service, url, fields, subject, field, header) = &*state;
            let mut token = match subject {
                Subject::File(file) => read_text(file)?,
                Subject::Url(service, request) => {
                    String::from_utf8_lossy(&service.fetch((**request).clone()).await?).into()
                }
            };
            if let Some(field) = field {
                let json: Value = parse_json(token.as_bytes(), field)?;
                token = json.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
            }
            let token = printable(&token)?;
            let fields = fields.iter().map(|(name, value)| (*name, value.as_str()));
            let mut request = form(url, &fields.chain([("subject_token", token.as_str())]).collect::<Vec<_>>())?;
            request.headers_mut().extend(header.clone());
            fetch_token(service, request).await
        }))
    }

    fn subject(&self, client: &HttpsClient) -> Result<Subject> {
        if let Some(file) = self.get("/credential_source/file") {
            return Ok(Subject::File(file));
        }
        let Some(url) =
            self.get("/credential_source/url").filter(|_| self.get("/credential_source/environment_id").is_none())
        else {
            let what = format!("the external_account in {}, whose token is neither in a file nor at a URL,", self.name);
            return Err(unsupported(&what, &format!("unset the variable, and {TOKEN_ADVICE}")));
        };
        let headers = self.json.pointer("/credential_source/headers").and_then(Value::as_object).into_iter().flatten();
        let headers: Vec<_> = headers.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))).collect();
        let address = url.url()?;
        let service = if address.starts_with("http:") { Service::local()? } else { Service::remote(client) };
        let request = request(Method::GET, &address, &headers)
            .map_err(|error| url.invalid(&format!("can't be used: {error}")))?;
        Ok(Subject::Url(service, Box::new(request)))
    }
}

/// The place of the token of another identity provider.
enum Subject {
    File(Setting),
    Url(Service, Box<HttpRequest>),
}

fn lease(token: &str, end: Option<SystemTime>) -> Fetched<GcpCredential> {
    Ok(Lease { value: Arc::new(GcpCredential { bearer: printable(token)? }), end })
}

/// Sends a request whose answer is a token of OAuth.
async fn fetch_token(service: &Service, request: HttpRequest) -> Fetched<GcpCredential> {
    #[derive(Deserialize)]
    struct Answer {
        access_token: String,
        expires_in: Option<u32>,
    }
    let answer: Answer = parse_json(&service.fetch(request).await?, "access_token")?;
    lease(&answer.access_token, Some(SystemTime::now() + Duration::from_secs(answer.expires_in.unwrap_or(3600).into())))
}

/// Returns the tokens of a service account that trusts `source`.
fn impersonated(
    service: Service,
    url: String,
    body: String,
    source: Provider<GcpCredential>,
) -> Provider<GcpCredential> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Answer {
        access_token: String,
        expire_time: String,
    }
    renewing((service, url, body, source), async |state| {
        let (service, url, body, source) = &*state;
        let bearer = format!("Bearer {}", source.get_credential().await?.bearer);
        let request = request(Method::POST, url, &[("authorization", &bearer), ("content-type", "application/json")])?;
        let answer: Answer = parse_json(&service.fetch(request.map(|_| body.clone().into())).await?, "accessToken")?;
        lease(&answer.access_token, Some(parse_end(&answer.expire_time)?))
    })
}

/// Returns the token in a file, which is read for each request.
pub(super) fn token_file(file: Setting) -> Provider<GcpCredential> {
    renewing(file, |file| {
        ready(
            read_token(&file)
                .map(|bearer| Lease::once(Arc::new(GcpCredential { bearer })))
                .map_err(NoCredentials::from),
        )
    })
}

/// Returns the tokens of the service account of this machine, from the first of `urls` that has one.
/// With `account`, the machine must have this account.
pub(super) fn machine(service: Service, urls: Vec<String>, account: Option<String>) -> Provider<GcpCredential> {
    renewing((service, urls, account), async |state| {
        let (service, urls, account) = &*state;
        let mut reasons = Vec::new();
        for url in urls {
            match machine_token(service, url, account.as_deref()).await {
                Ok(lease) => return Ok(lease),
                Err(NoCredentials(reason)) => reasons.push(reason),
            }
        }
        Err(NoCredentials(reasons.join("; ")))
    })
}

async fn machine_token(service: &Service, url: &str, account: Option<&str>) -> Fetched<GcpCredential> {
    let get = |name: &str| {
        let url = format!("{url}/computeMetadata/v1/instance/service-accounts/default/{name}");
        request(Method::GET, &url, &[("metadata-flavor", "Google")])
    };
    if let Some(account) = account
        && !service.fetch(get("email")?).await?.trim_ascii().eq_ignore_ascii_case(account.as_bytes())
    {
        return Err(NoCredentials("it is another one".to_owned()));
    }
    fetch_token(service, get("token")?).await
}

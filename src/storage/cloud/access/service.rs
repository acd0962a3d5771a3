//! Requests to services that give out credentials.
//!
//! The metadata service of a cloud machine is asked without knowing whether there is one. So a service that has never
//! answered gets few and short attempts, and one that has answered gets more.
//!
//! A service that accepts connections but never answers delays the error by up to 8 seconds. In a pod of Kubernetes the
//! service can be late, so the wait is longer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::provider::NoCredentials;
use crate::base::error::root_cause;
use crate::storage::cloud::answer::xml_text;
use crate::storage::cloud::http::HttpsClient;
use crate::storage::cloud::outage::is_transient;

/// Pauses between the attempts, in milliseconds.
const PAUSES: [u64; 6] = [100, 300, 600, 1000, 2000, 3000];

/// Number of attempts after the status 410, with which Azure answers for up to 70 s during an update.
const ATTEMPTS_IF_GONE: usize = 28;

/// Time limit for the first request to a metadata service. Later attempts get twice as much.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

/// A service for credentials. Its path and its query are never shown, because they can be secret.
#[derive(Debug, Clone)]
pub(super) struct Service {
    client: HttpsClient,
    is_local: bool,
    /// Whether 404 means that the credentials are not ready yet.
    retries_missing: bool,
    exists: Arc<AtomicBool>,
}

impl Service {
    /// Returns a service in the network, which is reached like the store.
    pub(super) fn remote(client: &HttpsClient) -> Self {
        let exists = Arc::new(true.into());
        Self { client: client.hiding_paths(), is_local: false, retries_missing: false, exists }
    }

    /// Returns a service of this machine or container, which is reached without a proxy.
    pub(super) fn local() -> crate::Result<Self> {
        // In the first seconds of a pod, the service may refuse connections.
        let exists = Arc::new(std::env::var_os("KUBERNETES_SERVICE_HOST").is_some().into());
        Ok(Self { client: HttpsClient::local()?.hiding_paths(), is_local: true, retries_missing: false, exists })
    }

    pub(super) fn retrying_missing(self) -> Self {
        Self { retries_missing: true, ..self }
    }

    /// Returns the body of a successful answer.
    pub(super) async fn fetch(&self, request: HttpRequest) -> Result<Bytes, Refusal> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let refusal = match self.attempt(request.clone(), attempt).await {
                Ok(body) => return Ok(body),
                Err(refusal) => refusal,
            };
            let exists = self.exists.load(Ordering::Relaxed);
            let attempts = match refusal.kind {
                Failure::Status(StatusCode::GONE) if self.is_local => ATTEMPTS_IF_GONE,
                Failure::Status(StatusCode::NOT_FOUND) if self.retries_missing => 4,
                Failure::Status(status) if !is_transient(status) => 1,
                Failure::Silent => 2 + usize::from(exists),
                Failure::Unreachable if !exists || !self.is_local => 3,
                Failure::Status(_) | Failure::Unreachable => PAUSES.len() + 1,
            };
            if attempt >= attempts {
                return Err(refusal);
            }
            sleep(Duration::from_millis(PAUSES.get(attempt - 1).or(PAUSES.last()).copied().unwrap_or_default())).await;
        }
    }

    /// Sends a request once.
    pub(super) async fn attempt(&self, request: HttpRequest, attempt: usize) -> Result<Bytes, Refusal> {
        let host = request.uri().authority().and_then(|host| host.as_str().rsplit('@').next()).unwrap_or_default();
        let host = host.to_owned();
        let refusal = |kind, what: String| Refusal { kind, reason: format!("{host} {what}") };
        let exchange = async {
            let (head, body) = self.client.call(request).await?.into_parts();
            Ok::<_, HttpError>((head.status, body.bytes().await?))
        };
        let limit = if self.is_local { METADATA_TIMEOUT * (1 + u32::from(attempt > 1)) } else { Duration::MAX };
        let (status, body) = match timeout(limit, exchange).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => {
                return Err(refusal(Failure::Unreachable, format!("can't be reached: {}", root_cause(&error))));
            }
            Err(_) => return Err(refusal(Failure::Silent, "does not answer".to_owned())),
        };
        self.exists.store(true, Ordering::Relaxed);
        if status.is_success() {
            return Ok(body);
        }
        let detail = describe_error(&body).map_or_default(|detail| format!(" ({detail})"));
        Err(refusal(Failure::Status(status), format!("answered {status}{detail}")))
    }
}

/// A request to a service has failed.
pub(super) struct Refusal {
    pub(super) kind: Failure,
    reason: String,
}

#[derive(Clone, Copy)]
pub(super) enum Failure {
    Unreachable,
    Silent,
    Status(StatusCode),
}

impl From<Refusal> for NoCredentials {
    fn from(refusal: Refusal) -> Self {
        Self(refusal.reason)
    }
}

impl HttpConnector for Service {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let body = self.fetch(request).await.map_err(NoCredentials::from);
        // The crate `object_store` does not repeat a request that fails with the kind `Unknown`.
        body.map(|body| HttpResponse::new(body.into())).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
    }
}

/// Returns the first line of the message in an error of AWS, OAuth or Google.
fn describe_error(body: &[u8]) -> Option<String> {
    let (text, json) = (String::from_utf8_lossy(body), serde_json::from_slice::<Value>(body).unwrap_or_default());
    let in_json = ["/error_description", "/error/message", "/error", "/message"];
    let message = in_json.iter().find_map(|path| json.pointer(path)?.as_str()).or_else(|| xml_text(&text, "Message"));
    Some(bbolt::shorten(message?.lines().next()?))
}

/// Creates a request without a body.
pub(super) fn request(method: Method, url: &str, headers: &[(&str, &str)]) -> Result<HttpRequest, NoCredentials> {
    let invalid = |what: &str| NoCredentials(format!("{what} of the request contains characters that can't be sent"));
    let mut request = HttpRequest::new(Bytes::new().into());
    *request.method_mut() = method;
    *request.uri_mut() = url.parse().map_err(|_| invalid("the address"))?;
    for (name, value) in headers {
        let header = HeaderName::try_from(*name).ok().zip(HeaderValue::from_str(value).ok());
        let (name, value) = header.ok_or_else(|| invalid(&format!("the header {name}")))?;
        request.headers_mut().insert(name, value);
    }
    Ok(request)
}

/// Creates a request that sends a form.
pub(super) fn form(url: &str, fields: &[(&str, &str)]) -> Result<HttpRequest, NoCredentials> {
    let encode = |text| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC);
    let fields: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    let request = request(Method::POST, url, &[("content-type", "application/x-www-form-urlencoded")])?;
    Ok(request.map(|_| fields.join("&").into()))
}

/// Parses JSON with credentials. The error does not quote it.
pub(super) fn parse_json<T: DeserializeOwned>(json: &[u8], expected: &str) -> Result<T, NoCredentials> {
    serde_json::from_slice(json).map_err(|_| NoCredentials(format!("the answer is not JSON with {expected}")))
}

/// Returns a key or a token from a service without white space around it, if it can be sent in a header.
pub(super) fn printable(text: &str) -> Result<String, NoCredentials> {
    let text = text.trim();
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
        return Err(NoCredentials("a key or a token is empty, or has characters that can't be sent".to_owned()));
    }
    Ok(text.to_owned())
}

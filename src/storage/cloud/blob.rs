//! Sends the requests to Azure, including two that the crate `object_store` lacks.
//!
//! Each of the two begins as a `HEAD` request with a [`BlobRequest`] as its extension. So the crate supplies the address,
//! the credentials, the retries and the errors.

use async_trait::async_trait;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, ETAG, LAST_MODIFIED};
use http::{HeaderMap, HeaderValue, Method};
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, GetOptions};

use super::http::HttpsClient;
use super::outage::is_transient;
use super::tags::Tags;

/// A request that the crate lacks. The other stores ignore it, and send the `HEAD` request.
#[derive(Debug, Clone, Copy)]
pub(super) enum BlobRequest {
    /// "Get Blob Tags" follows if the blob has any. The [`Tags`] are an extension of the answer.
    Tags,
    /// "Delete Blob" is sent instead. The crate sends even one deletion as a batch, which not every server has, and does
    /// not repeat a deletion that has failed inside a batch.
    Delete,
}

impl From<BlobRequest> for GetOptions {
    fn from(request: BlobRequest) -> Self {
        let mut options = Self { head: true, ..Self::default() };
        options.extensions.insert(request);
        options
    }
}

/// Returns whether a request is signed with the key of an account. Only this signature covers the method, the query and
/// the headers.
pub(super) fn has_shared_key(request: &HttpRequest) -> bool {
    request.headers().get(AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"SharedKey"))
}

/// Sends the requests to Azure.
#[derive(Debug, Clone)]
pub(super) struct BlobClient {
    pub(super) client: HttpsClient,
    pub(super) credentials: AzureCredentialProvider,
    pub(super) account: String,
}

impl BlobClient {
    async fn send_as(&self, method: Method, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        *request.method_mut() = method;
        if has_shared_key(&request) {
            let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
            let credential = self.credentials.get_credential().await.map_err(failed)?;
            *request.headers_mut() = HeaderMap::new();
            AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request).map_err(failed)?;
        }
        self.client.call(request).await
    }

    async fn head_with_tags(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut answer = self.client.call(request.clone()).await?;
        if answer.headers().get("x-ms-tag-count").is_none_or(|count| count == "0") {
            return Ok(answer);
        }
        let uri = format!("{}{}comp=tags", request.uri(), if request.uri().query().is_some() { '&' } else { '?' });
        *request.uri_mut() = uri.parse().map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let tags = self.send_as(Method::GET, request).await?;
        // The crate then sends both requests again.
        if is_transient(tags.status()) {
            return Ok(tags);
        }
        answer.extensions_mut().insert(Tags(tags.status(), tags.into_body().bytes().await?));
        Ok(answer)
    }

    async fn delete(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut answer = self.send_as(Method::DELETE, request).await?;
        // The crate requires these headers in a successful answer to `HEAD`. Their values are not used.
        let required = [(CONTENT_LENGTH, "0"), (ETAG, "0"), (LAST_MODIFIED, "Thu, 01 Jan 1970 00:00:00 GMT")];
        answer.headers_mut().extend(required.map(|(name, value)| (name, HeaderValue::from_static(value))));
        Ok(answer)
    }
}

impl HttpConnector for BlobClient {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for BlobClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match request.extensions().get() {
            Some(BlobRequest::Tags) => self.head_with_tags(request).await,
            Some(BlobRequest::Delete) => self.delete(request).await,
            None => self.client.call(request).await,
        }
    }
}

//! HTTPS connections to object stores. A request fails if no byte is sent or received for some time. There is no time
//! limit for a whole request, so slow connections work.

use std::convert::identity;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::Uri;
use http::header::{CONTENT_RANGE, RANGE};
use http_body::{Body, Frame, SizeHint};
use log::Level;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Request, StatusCode};
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};

use super::answer::{Secrets, WebPage};
use super::condition;
use super::connection::{explain_distrust, trusting, with_proxies};
use super::listing::{mask_odd_names, name_element};
use super::outage::{OutageWait, is_transient};
use super::redirect::{MAX_REDIRECTS, check_denial, redirected};
use super::setting::Setting;
use crate::base::error::{Error, Result, root_cause};

/// Time limit for opening a connection to an object store.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for opening a connection to a service on this machine, which may not exist.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time without sent or received bytes after which a request fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Errors of S3 with the status 400 or 409 that ask the client to try again.
const TRANSIENT_ERROR_CODES: [&str; 2] = ["<Code>RequestTimeout</Code>", "<Code>OperationAborted</Code>"];

/// A server has no TLS, or its certificate is refused. The field has the reason and the advice.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Untrusted(String);

/// Opens the connections for all requests to an object store, and for requests that get credentials.
#[derive(Debug, Clone)]
pub(super) struct HttpsClient {
    client: Client,
    /// Whether the log shows the paths of requests.
    shows_paths: bool,
    outage_wait: OutageWait,
}

impl HttpsClient {
    /// Creates a client with the proxy that the environment selects. Opens no connection.
    ///
    /// `ca_file` is a PEM file whose certificates replace those of the system. `AWS_CA_BUNDLE` does so for all stores.
    pub(super) fn new(ca_file: Option<Setting>) -> Result<Self> {
        let ca_file = ca_file.or_else(|| Setting::var("AWS_CA_BUNDLE"));
        Self::build(with_proxies(trusting(ca_file.as_ref())?)?.connect_timeout(CONNECT_TIMEOUT))
    }

    /// Creates a client for a service on this machine.
    pub(super) fn local() -> Result<Self> {
        Self::build(trusting(None)?.connect_timeout(LOCAL_CONNECT_TIMEOUT))
    }

    fn build(builder: ClientBuilder) -> Result<Self> {
        let https_error = |error| Error::invalid_argument(format!("HTTPS can't be used: {}", root_cause(&error)));
        Ok(Self {
            client: builder.redirect(Policy::none()).http1_only().tcp_nodelay(true).build().map_err(https_error)?,
            shows_paths: true,
            outage_wait: OutageWait::default(),
        })
    }

    pub(super) fn hiding_paths(&self) -> Self {
        Self { shows_paths: false, ..self.clone() }
    }

    /// Returns the switch that this client shares with its clones.
    pub(super) fn outage_wait(&self) -> OutageWait {
        self.outage_wait.clone()
    }
}

impl HttpConnector for HttpsClient {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for HttpsClient {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let server = server_name(request.uri());
        if let Some((conditional, is_optional)) = condition::add_to(&request) {
            let answer = self.outage_wait.run(&server, || self.attempt(conditional.clone())).await?;
            if !is_optional || !matches!(answer.status(), StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED) {
                return Ok(answer);
            }
        }
        self.outage_wait.run(&server, || self.attempt(request.clone())).await
    }
}

/// Returns the host and the port of a URI.
fn server_name(uri: &Uri) -> String {
    let port = uri.port().map_or_default(|port| format!(":{port}"));
    format!("{}{port}", uri.host().unwrap_or_default())
}

impl HttpsClient {
    /// Sends one attempt of a request, and logs its outcome. So the log shows all retries.
    async fn attempt(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let (method, uri, started) = (request.method().clone(), request.uri().clone(), Instant::now());
        let answer = self.follow(request).await;
        let (target, seconds) = (self.describe(&uri), started.elapsed().as_secs_f64());
        match answer.as_ref().map(HttpResponse::status) {
            Ok(status) => {
                let level = if is_transient(status) { Level::Warn } else { Level::Debug };
                log::log!(level, "{method} {target}: {status} after {seconds:.3} s");
            }
            Err(error) => log::warn!("{method} {target} failed after {seconds:.3} s: {}", root_cause(error)),
        }
        answer
    }

    /// Returns a URI without the parts that can be secret: the user, the query, and the path at a service for credentials.
    fn describe(&self, uri: &Uri) -> String {
        format!("{}{}", server_name(uri), if self.shows_paths { uri.path() } else { "" })
    }

    /// Sends a request, and follows its redirects.
    async fn follow(&self, mut request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let first = request.uri().clone();
        for _ in 0..MAX_REDIRECTS {
            let answer = self.send(request.clone()).await?;
            check_denial(&first, request.uri(), answer.status())?;
            let Some(next) = redirected(request, &answer) else { return Ok(answer) };
            request = next?;
        }
        self.send(request).await
    }

    async fn send(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let url = parts.uri.to_string().parse().map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let (listed_element, secrets) = (name_element(&parts.uri), Secrets::of(&parts));
        let asks_for_content = parts.method.is_safe() && listed_element.is_none();
        let asks_for_range = parts.headers.contains_key(RANGE);
        let stall_timer = Arc::new(StallTimer::new(STALL_TIMEOUT));
        let mut request = Request::new(parts.method, url);
        *request.headers_mut() = parts.headers;
        *request.body_mut() =
            Some(reqwest::Body::wrap(BodyWithStallTimer::new(body, identity, Arc::clone(&stall_timer))));
        let answer = stall_timer.watch(self.client.execute(request)).await?.map_err(http_error)?;
        let (mut parts, body) = http::Response::<reqwest::Body>::from(answer).into_parts();
        let body = HttpResponseBody::new(BodyWithStallTimer::new(body, http_error, stall_timer));
        if parts.status.is_success() && !asks_for_content {
            let body = body.bytes().await?;
            if let Some(page) = WebPage::find(&body, listed_element.is_some(), &secrets) {
                return Err(HttpError::new(HttpErrorKind::Unknown, page));
            }
            let body = listed_element.map_or_else(|| body.clone().into(), |name| mask_odd_names(&body, name).into());
            return Ok(HttpResponse::from_parts(parts, body));
        }
        // Servers such as `rclone serve s3` send a range with the status 200. The crate `object_store` needs 206, and
        // then compares the range with the one that it has asked for.
        if asks_for_range && parts.status == StatusCode::OK && parts.headers.contains_key(CONTENT_RANGE) {
            parts.status = StatusCode::PARTIAL_CONTENT;
        }
        if !parts.status.is_client_error() && !parts.status.is_server_error() {
            return Ok(HttpResponse::from_parts(parts, body));
        }
        let body = secrets.hide(&body.bytes().await?);
        let may_be_transient = matches!(parts.status, StatusCode::BAD_REQUEST | StatusCode::CONFLICT);
        if may_be_transient && TRANSIENT_ERROR_CODES.iter().any(|code| body.contains(code)) {
            // The crate `object_store` decides by the status alone whether it sends a request again.
            parts.status = StatusCode::REQUEST_TIMEOUT;
        }
        Ok(HttpResponse::from_parts(parts, body.into()))
    }
}

/// Measures the time since the last byte of a request or its answer was sent or received.
#[derive(Debug)]
struct StallTimer {
    last_progress: Mutex<Instant>,
    timeout: Duration,
}

impl StallTimer {
    fn new(timeout: Duration) -> Self {
        Self { last_progress: Mutex::new(Instant::now()), timeout }
    }

    fn restart(&self) {
        *self.last_progress.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Returns the time at which the request fails if there is no further progress.
    fn deadline(&self) -> Instant {
        *self.last_progress.lock().unwrap_or_else(PoisonError::into_inner) + self.timeout
    }

    fn stall_error(&self) -> HttpError {
        let message = format!("no data was sent or received for {} s", self.timeout.as_secs());
        HttpError::new(HttpErrorKind::Timeout, io::Error::new(io::ErrorKind::TimedOut, message))
    }

    /// Waits for the result of `work`. Returns an error if no byte is sent or received within the timeout.
    async fn watch<T>(&self, work: impl Future<Output = T>) -> std::result::Result<T, HttpError> {
        let mut work = std::pin::pin!(work);
        loop {
            let deadline = self.deadline();
            match timeout_at(deadline, &mut work).await {
                Ok(result) => return Ok(result),
                Err(_) if self.deadline() == deadline => return Err(self.stall_error()),
                Err(_) => {}
            }
        }
    }
}

/// Body of a request or of an answer. Each sent or received part restarts the timer. If the timer runs out, the body
/// returns an error.
struct BodyWithStallTimer<B: Body> {
    body: B,
    convert_error: fn(B::Error) -> HttpError,
    stall_timer: Arc<StallTimer>,
    stalled: Pin<Box<Sleep>>,
}

impl<B: Body> BodyWithStallTimer<B> {
    fn new(body: B, convert_error: fn(B::Error) -> HttpError, stall_timer: Arc<StallTimer>) -> Self {
        let stalled = Box::pin(sleep_until(stall_timer.deadline()));
        Self { body, convert_error, stall_timer, stalled }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for BodyWithStallTimer<B> {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, HttpError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if polled.is_ready() {
            self.stall_timer.restart();
            let deadline = self.stall_timer.deadline();
            self.stalled.as_mut().reset(deadline);
        } else if self.stalled.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(Err(self.stall_timer.stall_error())));
        }
        polled.map_err(self.convert_error)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Converts an error of the crate `reqwest`. The crate `object_store` uses the new error kind to decide whether to send
/// the request again.
fn http_error(error: reqwest::Error) -> HttpError {
    // rustls has this name for an answer that is no record of TLS.
    let lacks_tls = root_cause(&error).contains("InvalidContentType");
    let plain = || lacks_tls.then(|| "the server does not answer with TLS; if it has none, use http://".to_owned());
    if let Some(reason) = explain_distrust(&error, "AWS_CA_BUNDLE").or_else(plain) {
        // A request that fails with the kind `Unknown` is not sent again.
        return HttpError::new(HttpErrorKind::Unknown, Untrusted(reason));
    }
    let kind = if error.is_timeout() {
        HttpErrorKind::Timeout
    } else if error.is_connect() {
        HttpErrorKind::Connect
    } else {
        HttpErrorKind::Interrupted
    };
    HttpError::new(kind, error.without_url())
}

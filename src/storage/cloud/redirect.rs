//! Decides which redirects are followed, and what the next server gets.
//!
//! The crate `reqwest` would give another server the session token, the key of SSE-C, and a SAS token in `Referer`. After
//! the status 303 it would also replace a write by a read, whose success would count as that of the write.

use std::io;

use http::header::{IF_MATCH, LOCATION, RANGE};
use http::{Method, StatusCode, Uri};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use reqwest::Url;

/// Number of redirects that one request follows.
pub(super) const MAX_REDIRECTS: usize = 10;

/// A request has failed, because it was redirected to another server. The field has the origin of that server, because a
/// path or a query can be secret.
#[derive(Debug, thiserror::Error)]
#[error("the request is redirected to {0}, but credentials and writes are never passed on to another server")]
pub(super) struct Moved(String);

/// Returns the error for a request that can't go on at `new`, if that is another server.
fn moved(old: &Url, new: &Url) -> Option<HttpError> {
    (new.origin() != old.origin())
        .then(|| HttpError::new(HttpErrorKind::Unknown, Moved(new.origin().ascii_serialization())))
}

/// Fails if another server than the `first` has denied a request. It got no credentials, so their rights are not the cause.
pub(super) fn check_denial(first: &Uri, last: &Uri, status: StatusCode) -> Result<(), HttpError> {
    if !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Ok(());
    }
    to_url(first).zip(to_url(last)).and_then(|(first, last)| moved(&first, &last)).map_or(Ok(()), Err)
}

fn to_url(uri: &Uri) -> Option<Url> {
    uri.to_string().parse().ok()
}

/// Refuses a redirect that ends the encryption. Anyone on the way could then read or replace the data.
pub(crate) fn check_redirect(old: &Url, new: &Url) -> Result<(), &'static str> {
    if old.scheme() == "https" && new.scheme() != "https" {
        return Err("it redirects from HTTPS to HTTP, which is not encrypted");
    }
    Ok(())
}

/// Returns the request that an answer asks for, or `None` if the answer is final. Only reads are redirected.
pub(super) fn redirected(mut request: HttpRequest, answer: &HttpResponse) -> Option<Result<HttpRequest, HttpError>> {
    let is_redirect = answer.status().is_redirection() && answer.status() != StatusCode::NOT_MODIFIED;
    // A request for another region needs a new signature, see `region`.
    let is_region = answer.headers().contains_key("x-amz-bucket-region");
    if !is_redirect || is_region {
        return None;
    }
    let old = to_url(request.uri())?;
    let new = old.join(answer.headers().get(LOCATION)?.to_str().ok()?).ok()?;
    if let Err(refusal) = check_redirect(&old, &new) {
        return Some(Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(refusal))));
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return moved(&old, &new).map(Err);
    }
    *request.uri_mut() = new.as_str().parse().ok()?;
    if new.origin() != old.origin() {
        let headers = std::mem::take(request.headers_mut());
        let harmless =
            [RANGE, IF_MATCH].into_iter().filter_map(|name| Some((name.clone(), headers.get(name)?.clone())));
        request.headers_mut().extend(harmless);
    }
    Some(Ok(request))
}

//! Downloads a file with the client that also serves object stores and pings, so that all trust the same servers.

use std::time::Duration;

use reqwest::StatusCode;
use reqwest::redirect::Policy;

use crate::base::error::root_cause;
use crate::storage::cloud::{check_redirect, client_builder, explain_distrust};

const RETRY: &str = "try again, or download from another mirror";

/// Returns the content at `url`. It stops reading once the content is longer than `max_len`, which the caller must check.
///
/// # Errors
/// The reason and the next step, also if the server is silent for `stall_timeout`.
pub async fn download(url: &str, max_len: usize, stall_timeout: Duration) -> Result<Vec<u8>, String> {
    let redirects =
        Policy::custom(|attempt| match attempt.previous().last().map(|old| check_redirect(old, attempt.url())) {
            Some(Err(refusal)) => attempt.error(refusal),
            _ => Policy::default().redirect(attempt),
        });
    let builder = client_builder().map_err(|error| error.to_string())?.redirect(redirects);
    let client = builder.connect_timeout(stall_timeout).read_timeout(stall_timeout).build().map_err(explain)?;
    let mut response = client.get(url).send().await.map_err(explain)?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Err("HTTP status 404; check that the server has this version".to_owned()),
        status => return Err(format!("HTTP status {}; {RETRY}", status.as_u16())),
    }
    let mut content = Vec::new();
    while content.len() <= max_len
        && let Some(chunk) = response.chunk().await.map_err(explain)?
    {
        content.extend_from_slice(&chunk);
    }
    Ok(content)
}

fn explain(error: reqwest::Error) -> String {
    if let Some(refusal) = explain_distrust(&error, "SSL_CERT_FILE") {
        return refusal;
    }
    let is_transport = error.is_connect() || error.is_timeout();
    // The URL of a redirect can contain a token.
    let cause = root_cause(&error.without_url());
    if is_transport {
        format!("{cause}; check the network and the proxy in HTTPS_PROXY, HTTP_PROXY or ALL_PROXY, then {RETRY}")
    } else {
        format!("the address or the server's answer is not valid ({cause}); {RETRY}")
    }
}

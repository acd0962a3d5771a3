//! Reports the result of a command to a monitoring service such as healthchecks.io.

use std::time::Duration;

use reqwest::header::LOCATION;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use tokio::time::sleep;

use crate::base::error::root_cause;
use crate::base::timing::timed;
use crate::storage::cloud::{client_builder, explain_distrust};

/// Time limit for one request. It is short, because the command ends only after the last attempt.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Pauses before the second and the third attempt. A report that is lost would cause a false alarm.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];

const MAX_REDIRECTS: usize = 10;

/// Number of bytes of an answer that show whether the report was ignored.
const MAX_ANSWER_LEN: usize = 64;

/// Reason why the service has not accepted a report. It does not contain the URL, because the URL is a secret.
struct Rejection {
    reason: String,
    is_transient: bool,
}

impl Rejection {
    fn lasting(reason: &str) -> Self {
        Self { reason: reason.to_owned(), is_transient: false }
    }
}

impl From<reqwest::Error> for Rejection {
    fn from(error: reqwest::Error) -> Self {
        if let Some(reason) = explain_distrust(&error, "SSL_CERT_FILE") {
            return Self::lasting(&reason);
        }
        let is_transient = error.status().is_none_or(|status| {
            status.is_server_error() || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
        });
        Self { reason: root_cause(&error.without_url()), is_transient }
    }
}

/// Calls `url` after a success. After a failure, sends the message to `url/fail`.
///
/// # Errors
/// The reason why the service can't be reached, or has ignored the report. It does not contain the URL.
pub async fn report_result(url: &str, failure: Option<String>) -> Result<(), String> {
    let builder = client_builder().map_err(|error| error.to_string())?;
    let client = builder.timeout(TIMEOUT).redirect(Policy::none()).build().map_err(|error| root_cause(&error))?;
    let mut url: Url = url.parse().map_err(|_| "it is not a valid URL")?;
    if failure.is_some()
        && let Ok(mut path) = url.path_segments_mut()
    {
        path.pop_if_empty().push("fail");
    }
    let mut pauses = RETRY_PAUSES.into_iter();
    loop {
        let sent = timed!("reporting the result", send_report(&client, &url, failure.as_deref()).await);
        let Err(Rejection { reason, is_transient }) = sent else { return Ok(()) };
        let Some(pause) = pauses.next().filter(|_| is_transient) else { return Err(reason) };
        log::warn!("{reason}; trying again in {} s", pause.as_secs());
        sleep(pause).await;
    }
}

/// Sends a report once, and follows redirects.
///
/// The HTTP client would follow them without the message of a failure, and also to a URL without `/fail`, where the
/// request counts as a success.
async fn send_report(client: &Client, url: &Url, failure: Option<&str>) -> Result<(), Rejection> {
    let redirected = || Rejection::lasting("it redirects to another page, such as a login; pass the final URL");
    let mut target = url.clone();
    for _ in 0..=MAX_REDIRECTS {
        let is_same_page = last_segment(&target) == last_segment(url);
        let request = match failure {
            Some(_) if !is_same_page => return Err(redirected()),
            Some(message) => client.post(target.clone()).body(message.to_owned()),
            None => client.get(target.clone()),
        };
        let response = request.send().await?.error_for_status()?;
        if !response.status().is_redirection() {
            check_answer(response).await?;
            return if is_same_page { Ok(()) } else { Err(redirected()) };
        }
        let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        target = location.and_then(|location| target.join(location).ok()).ok_or_else(redirected)?;
    }
    Err(Rejection::lasting("it redirects too often"))
}

/// Returns the end of the path, which is the id of the job or `fail`.
fn last_segment(url: &Url) -> Option<&str> {
    url.path_segments()?.rfind(|segment| !segment.is_empty())
}

/// Rejects the answers with which healthchecks.io ignores a report, although their status is 200.
async fn check_answer(mut response: Response) -> Result<(), Rejection> {
    let mut answer = Vec::new();
    while answer.len() < MAX_ANSWER_LEN
        && let Some(chunk) = response.chunk().await?
    {
        answer.extend_from_slice(&chunk);
    }
    match answer.trim_ascii() {
        b"OK (not found)" => {
            Err(Rejection::lasting("it answered 'OK (not found)': copy the URL from the service again"))
        }
        b"OK (rate limited)" => Err(Rejection {
            reason: "it answered 'OK (rate limited)': call this URL less often".to_owned(),
            is_transient: true,
        }),
        _ => Ok(()),
    }
}

//! Lets the requests of a backup, and of the steps of its job, wait for the end of an outage of the store.
//!
//! The retries of the crate `object_store` last some seconds, so that a mistyped address is reported soon. They can't
//! simply be made longer for a backup: they begin again for each request, and a backup goes on after failed reads, so a
//! store that stays down would hold it for an hour.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::StatusCode;
use object_store::client::{HttpError, HttpErrorKind, HttpResponse};
use tokio::time::{Instant, sleep};

use crate::base::error::root_cause;

/// Time after its first failure for which a request is repeated. It must stay far below the 15 minutes for which its
/// signature is valid.
const MAX_OUTAGE: Duration = Duration::from_secs(90);

/// Time after which the user is warned that a request keeps failing.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// The pause between two attempts is a quarter of the outage so far, within these limits.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// Result of one attempt of a request.
type Answer = Result<HttpResponse, HttpError>;

/// Switch that makes all requests of a client wait during an outage. It is off by default, and turns itself off after a
/// request has waited in vain.
#[derive(Debug, Clone, Default)]
pub(super) struct OutageWait(Arc<AtomicBool>);

impl OutageWait {
    pub(super) fn enable(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Repeats `attempt` during an outage of `server`, and returns the last answer. Each request can be sent twice:
    /// at worst, a conditional upload finds its own object.
    pub(super) async fn run<F: Future<Output = Answer>>(&self, server: &str, attempt: impl Fn() -> F) -> Answer {
        let (started, mut first_failure, mut has_warned) = (Instant::now(), None, false);
        loop {
            let answer = attempt().await;
            let Some(cause) = outage_cause(&answer).filter(|_| self.0.load(Ordering::Relaxed)) else { return answer };
            let outage = first_failure.get_or_insert_with(Instant::now).elapsed();
            if outage >= MAX_OUTAGE {
                self.0.store(false, Ordering::Relaxed);
                return answer;
            }
            if !has_warned && started.elapsed() >= NOTICE_DELAY {
                has_warned = true;
                log::warn!(
                    target: "dcos_etcd::storage.outage",
                    "{server} is unavailable: {cause}; trying again for up to {} s",
                    MAX_OUTAGE.as_secs()
                );
            }
            sleep((outage / 4).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    }
}

/// Returns whether a request with this answer can succeed if it is sent again.
pub(super) fn is_transient(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
}

/// Returns whether a request has failed after all its attempts.
pub(super) fn is_outage(error: &object_store::Error) -> bool {
    let answer = super::answer::Answer::of(error);
    match answer.status().split_once(' ') {
        Some((code, _)) => code.parse().is_ok_and(is_transient),
        None => !answer.ignores_range(),
    }
}

/// Describes a failure that can end by itself. Rejected credentials and certificates don't.
fn outage_cause(answer: &Answer) -> Option<String> {
    match answer.as_ref().map(HttpResponse::status) {
        Ok(StatusCode::NOT_IMPLEMENTED) => None,
        Ok(status) => is_transient(status).then(|| status.to_string()),
        Err(error) => (error.kind() != HttpErrorKind::Unknown).then(|| root_cause(error)),
    }
}

//! Reasons why a recorder ends its connection to an endpoint, and the pause before the next one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::background_work::DoublingPause;
use super::delayed_cancellation::Cancelled;
use super::{NOTICE_INTERVAL, Notice, NoticeFunction};
use crate::base::error::Error;
use crate::base::problem::ProblemId;
use crate::client::{EndpointUrl, RequestFailure};

/// Pause before the next endpoint is used. It is doubled each time all endpoints have failed. Fast retries with a wrong
/// password would cost etcd much CPU time.
const RECONNECT_PAUSE: DoublingPause = DoublingPause { first: Duration::from_millis(500), max: Duration::from_secs(5) };

/// Number of denied logins at one endpoint after which the recorder ends. The pauses between them leave an administrator
/// some seconds to recreate a user, or to grant its role again.
const MAX_DENIED_LOGINS: usize = 5;

/// Reason why the recorder ends its connection to an endpoint. The reason decides whether the recorder stops or tries
/// the next endpoint.
pub(super) enum ConnectionEnd {
    Cancelled,
    /// The watch no longer needs fragments.
    CaughtUp,
    /// The connection or the watch has failed.
    Disconnected(RequestFailure),
    /// The recorded changes do not fit to the cluster, or the repository is too slow. The text says why.
    Reconnect(String),
    /// The recorder must not write to the repository, because it contains backups of another cluster.
    OtherCluster(Error),
    Failed(Error),
}

impl ConnectionEnd {
    /// Returns the description of a failure after which the recorder connects again.
    fn describe_failure(&self) -> Option<String> {
        match self {
            Self::Cancelled | Self::CaughtUp | Self::Failed(_) => None,
            Self::Disconnected(failure) => Some(failure.to_string()),
            Self::Reconnect(reason) => Some(reason.clone()),
            Self::OtherCluster(error) => Some(error.to_string()),
        }
    }
}

impl From<Cancelled> for ConnectionEnd {
    fn from(Cancelled: Cancelled) -> Self {
        Self::Cancelled
    }
}

impl From<RequestFailure> for ConnectionEnd {
    fn from(failure: RequestFailure) -> Self {
        Self::Disconnected(failure)
    }
}

impl From<Error> for ConnectionEnd {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub(super) type RecordingResult<T> = std::result::Result<T, ConnectionEnd>;

/// The connections that have failed since the last one that worked.
#[derive(Default)]
pub(super) struct ConnectionFailures {
    pub(super) count: usize,
    /// Time of the last message.
    reported_at: Option<Instant>,
    /// Time of the last message about another cluster.
    refused_at: Option<Instant>,
    by_endpoint: BTreeMap<String, String>,
    /// Number of denied logins at each endpoint, since any endpoint has accepted the login.
    denied_logins: BTreeMap<String, usize>,
    /// True if one of them has ended for a reason that shows a running cluster, whose changes were then not watched.
    pub(super) has_missed_cluster: bool,
}

impl ConnectionFailures {
    /// Adds the end of a connection, and returns the pause before the next one.
    pub(super) fn add(&mut self, endpoint: &EndpointUrl, end: &ConnectionEnd, endpoint_count: usize) -> Duration {
        self.by_endpoint.extend(end.describe_failure().map(|failure| (endpoint.to_string(), failure)));
        self.has_missed_cluster |= match end {
            ConnectionEnd::Disconnected(failure) => failure.is_denied(),
            ConnectionEnd::Reconnect(_) | ConnectionEnd::OtherCluster(_) => true,
            ConnectionEnd::Cancelled | ConnectionEnd::CaughtUp | ConnectionEnd::Failed(_) => false,
        };
        match end {
            ConnectionEnd::Disconnected(failure) => {
                *self.denied_logins.entry(endpoint.to_string()).or_default() += usize::from(failure.is_login_denied());
            }
            _ => self.denied_logins.clear(),
        }
        self.count += 1;
        reconnect_pause(self.count - 1, endpoint_count)
    }

    /// Returns whether the login keeps being denied, while no endpoint works. Only a new process can get another
    /// password. One endpoint is enough, because all members have the same users, and the others may be down.
    pub(super) fn is_locked_out(&self) -> bool {
        self.denied_logins.values().any(|count| *count >= MAX_DENIED_LOGINS)
    }

    /// Sends a message, unless there was one recently.
    pub(super) fn report(&mut self, notify: &NoticeFunction, message: String) {
        if self.reported_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            self.reported_at = Some(Instant::now());
            notify(Notice::Warning(ProblemId::RecordingInterrupted), message);
        }
    }

    /// Reports that another cluster has answered. This needs an administrator, so other messages do not delay it.
    pub(super) fn report_refusal(&mut self, notify: &NoticeFunction, message: String) {
        if self.refused_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            (self.refused_at, self.reported_at) = (Some(Instant::now()), None);
            self.report(notify, message);
        }
    }

    /// Notes that a connection works. Returns whether a failure was reported.
    pub(super) fn clear(&mut self) -> bool {
        std::mem::take(self).reported_at.is_some()
    }

    /// Says why the cluster has not answered.
    pub(super) fn describe(&self) -> String {
        let failures: Vec<String> = self.by_endpoint.iter().map(|(url, why)| format!("{url}: {why}")).collect();
        if failures.is_empty() { "no answer came in time".to_owned() } else { failures.join("; ") }
    }
}

/// Returns the pause after a connection that has failed.
fn reconnect_pause(failed_connections_before: usize, endpoint_count: usize) -> Duration {
    RECONNECT_PAUSE.after(failed_connections_before / endpoint_count.max(1))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    #[test]
    fn pauses_longer_after_all_endpoints_have_failed() {
        let pauses = [0, 2, 3, 6, 9, 12, 1000].map(|failures| reconnect_pause(failures, 3).as_millis());
        assert_eq!(pauses, [500, 500, 1000, 2000, 4000, 5000, 5000]);
    }

    #[test]
    fn a_disconnection_does_not_hide_another_cluster() {
        let (sender, messages) = mpsc::channel();
        let notify: NoticeFunction = Arc::new(move |_, message| sender.send(message).unwrap());
        let mut failures = ConnectionFailures::default();
        for _ in 0..2 {
            failures.report(&notify, "disconnected".to_owned());
            failures.report_refusal(&notify, "another cluster".to_owned());
        }
        assert_eq!(messages.try_iter().collect::<Vec<_>>(), ["disconnected", "another cluster"]);
    }
}

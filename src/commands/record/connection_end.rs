//! Reasons why a recorder ends its connection to an endpoint, and the pause before the next one.

use std::time::Duration;

use super::background_work::DoublingPause;
use super::delayed_cancellation::Cancelled;
use crate::base::error::Error;
use crate::client::RequestFailure;

/// Pause before the next endpoint is used. It is doubled each time all endpoints have failed. Fast retries with a wrong
/// password would cost etcd much CPU time.
const RECONNECT_PAUSE: DoublingPause = DoublingPause { first: Duration::from_millis(500), max: Duration::from_secs(5) };

/// Reason why the recorder ends its connection to an endpoint. The reason decides whether the recorder stops or tries
/// the next endpoint.
pub(super) enum ConnectionEndReason {
    Cancelled,
    /// The connection or the watch has failed.
    Disconnected(RequestFailure),
    /// The recorded changes do not fit to the cluster, or the repository is too slow. The text says why.
    Reconnect(String),
    /// The recorder must not write to the repository, because it contains backups of another cluster.
    OtherCluster(Error),
    Failed(Error),
}

impl ConnectionEndReason {
    /// Returns the description of a failure after which the recorder connects again.
    pub(super) fn describe_failure(&self) -> Option<String> {
        match self {
            Self::Cancelled | Self::Failed(_) => None,
            Self::Disconnected(failure) => Some(failure.to_string()),
            Self::Reconnect(reason) => Some(reason.clone()),
            Self::OtherCluster(error) => Some(error.to_string()),
        }
    }
}

impl From<Cancelled> for ConnectionEndReason {
    fn from(Cancelled: Cancelled) -> Self {
        Self::Cancelled
    }
}

impl From<RequestFailure> for ConnectionEndReason {
    fn from(failure: RequestFailure) -> Self {
        Self::Disconnected(failure)
    }
}

impl From<Error> for ConnectionEndReason {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub(super) type RecordingResult<T> = std::result::Result<T, ConnectionEndReason>;

/// Returns the pause after a connection that has failed.
pub(super) fn choose_reconnect_pause(failed_connections_before: usize, endpoint_count: usize) -> Duration {
    RECONNECT_PAUSE.choose_duration(failed_connections_before / endpoint_count.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_longer_after_all_endpoints_have_failed() {
        let pauses = [0, 2, 3, 6, 9, 12, 1000].map(|failures| choose_reconnect_pause(failures, 3).as_millis());
        assert_eq!(pauses, [500, 500, 1000, 2000, 4000, 5000, 5000]);
    }
}

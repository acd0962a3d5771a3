//! Keeps the connections to one member open for a series of requests.
//!
//! A connection belongs to the runtime that has opened it, so all calls of one link must use the same runtime.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::access::{ClusterAccess, EndpointUrl};
use super::connect::{Connection, EndpointConnector};
use super::failure::RequestResult;
use super::metrics::{Metrics, MetricsPage};
use super::probe::{MemberProbe, probe_member};
use crate::base::error::Result;
use crate::base::facts::MemberStatus;

/// The way to the member at one endpoint. A connection that fails is replaced, so a member may restart between two calls.
pub struct MemberLink {
    connector: EndpointConnector,
    endpoint: EndpointUrl,
    metrics: Option<MetricsPage>,
    /// The connection that has answered the last request.
    kept: Mutex<Option<Connection>>,
}

impl MemberLink {
    /// Prepares the link to the first endpoint. Sends nothing.
    ///
    /// # Errors
    /// Those of [`EndpointConnector::new`].
    pub fn new(access: &ClusterAccess) -> Result<Self> {
        let connector = EndpointConnector::new(access)?;
        let endpoint = connector.first_endpoint()?.clone();
        Ok(Self { metrics: MetricsPage::new(&connector, &endpoint), connector, endpoint, kept: Mutex::default() })
    }

    pub(super) fn endpoint(&self) -> &EndpointUrl {
        &self.endpoint
    }

    /// Does the same as [`probe_member`]. Only a new connection explains why a member does not serve.
    pub async fn probe(&self) -> Result<MemberProbe> {
        if let Some(connection) = self.take() {
            let mut probe = MemberProbe::default();
            Box::pin(probe.ask(&connection)).await;
            if probe.has_quorum && probe.error.is_none() {
                self.keep(&connection);
                return Ok(probe);
            }
        }
        probe_member(&self.connector.access).await
    }

    /// Returns a connection, and the status that the member has just sent on it. `timeout` replaces the command timeout.
    pub(super) async fn status(&self, timeout: Option<Duration>) -> RequestResult<(Connection, MemberStatus)> {
        let ask = async |mut connection: Connection| {
            let unchanged = connection.clone();
            connection.command_timeout = timeout.unwrap_or(connection.command_timeout);
            let status = connection.status().await?;
            self.keep(&unchanged);
            Ok((connection, status))
        };
        if let Some(connection) = self.take()
            && let Ok(answer) = ask(connection).await
        {
            return Ok(answer);
        }
        ask(self.connector.connect(&self.endpoint).await?).await
    }

    pub(super) async fn metrics(&self) -> Option<Metrics> {
        self.metrics.as_ref()?.read().await
    }

    fn take(&self) -> Option<Connection> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// A connection that got no auth token would never get one.
    fn keep(&self, connection: &Connection) {
        let usable = connection.login_failure().is_none().then(|| connection.clone());
        *self.kept.lock().unwrap_or_else(PoisonError::into_inner) = usable;
    }
}

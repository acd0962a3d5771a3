//! Opens a connection to a single etcd endpoint, and authenticates the user.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{Channel, Client, ConnectOptions};
use tokio::time::timeout;
use tonic::transport::{Endpoint, Uri};
use tower::service_fn;

use super::access::{ClusterAccess, EndpointUrl};
use super::auth::Login;
use super::failure::{ConnectionState, FailureKind, Port, RequestFailure, RequestResult};
use super::tls::TlsClient;
use super::transport;
use crate::base::error::{Error, Result};

/// HTTP/2 flow control window of one stream in bytes. It limits both the memory that a slow reader needs, and the bytes
/// for each round trip.
const STREAM_WINDOW: u32 = 4 << 20;

/// The largest window for a snapshot. It allows 320 MiB/s at a round trip of 100 ms.
const SNAPSHOT_WINDOW: u32 = 32 << 20;

/// Idle time of a connection before the client sends an HTTP/2 keepalive ping. etcd disconnects clients that ping more
/// often than every 5 s (`--grpc-keepalive-min-time`).
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// Time limit for the answer to an HTTP/2 keepalive ping. Without an answer, the client closes the connection.
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// Opens connections to the endpoints of one cluster. All connections use the same TLS files, user and timeouts.
pub struct EndpointConnector {
    pub(super) access: ClusterAccess,
    endpoints: Vec<EndpointUrl>,
    pub(super) tls: TlsClient,
    requires_leader: bool,
    window: u32,
}

impl EndpointConnector {
    /// Checks the options and reads the TLS files. Sends nothing to a server.
    ///
    /// # Errors
    /// `InvalidArgument` for endpoints, timeouts or files that can't work, `Io` for files that can't be read.
    pub fn new(access: &ClusterAccess) -> Result<Self> {
        access.validate()?;
        let tls = TlsClient::load(&access.tls.clone().unwrap_or_default())?;
        let (endpoints, requires_leader) = (access.parse_endpoints()?, false);
        Ok(Self { endpoints, tls, requires_leader, window: STREAM_WINDOW, access: access.clone() })
    }

    /// Makes the servers reject requests while they have no leader. Otherwise, if a server is cut off from its cluster,
    /// a watch on that server stays open and receives no changes.
    pub fn require_leader(self) -> Self {
        Self { requires_leader: true, ..self }
    }

    /// Lets a snapshot fill a long link. With `max_rate`, the server may be ahead by only a quarter of a second.
    pub fn for_snapshot(self, max_rate: Option<u64>) -> Self {
        let wanted = max_rate.and_then(|rate| u32::try_from(rate / 4).ok()).unwrap_or(SNAPSHOT_WINDOW);
        Self { window: wanted.clamp(STREAM_WINDOW, SNAPSHOT_WINDOW), ..self }
    }

    /// Returns the endpoints from the options without duplicates, in the original order.
    pub fn endpoints(&self) -> &[EndpointUrl] {
        &self.endpoints
    }

    /// Returns the first endpoint, for requests that describe one member.
    pub(crate) fn first_endpoint(&self) -> Result<&EndpointUrl> {
        self.endpoints.first().ok_or_else(|| Error::invalid_argument("no endpoint given"))
    }

    /// Parses a client URL of a member list. Its scheme alone decides about TLS, also if it is `unix:`.
    pub fn parse_endpoint(&self, endpoint: &str) -> Result<EndpointUrl> {
        EndpointUrl::parse(endpoint, self.access.tls.is_some() && !endpoint.starts_with("unix:"))
    }

    /// Connects to an endpoint. If the options contain a user, the connection also gets an auth token.
    ///
    /// The dial timeout limits the time for opening the connection. The command timeout limits the time for getting the
    /// auth token. After the first timeout the client gives up, so a dead endpoint costs only one timeout.
    ///
    /// # Errors
    /// The reason why the endpoint could not be used.
    pub async fn connect(&self, endpoint: &EndpointUrl) -> RequestResult<Connection> {
        log::debug!("connecting to {endpoint}");
        let connected = Box::pin(self.dial(endpoint)).await;
        match &connected {
            Ok(_) => log::info!("connected to {endpoint}"),
            Err(failure) => log::info!("can't connect to {endpoint}: {failure}"),
        }
        connected
    }

    async fn dial(&self, endpoint: &EndpointUrl) -> RequestResult<Connection> {
        let connection_state = ConnectionState {
            tls: endpoint.is_tls,
            client_certificate: self.access.tls.as_ref().is_some_and(|tls| tls.cert.is_some()),
            answered: false,
            port: match &endpoint.socket {
                Some(_) => Port::Socket,
                None if endpoint.url().ends_with(":2380") => Port::Peer,
                None => Port::Other,
            },
        };
        let dial_timeout = self.access.dial_timeout;
        let transport_failure = |error| RequestFailure::from_transport(&error, connection_state);
        // With `https` in its own URL, tonic would add a second layer of TLS. The origin goes into the requests.
        let origin = if endpoint.socket.is_some() { None } else { Uri::try_from(endpoint.url()).ok() };
        let dial = Endpoint::from_static("http://localhost")
            .origin(origin.unwrap_or_else(|| Uri::from_static("http://localhost")))
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .initial_stream_window_size(self.window)
            .initial_connection_window_size(2 * self.window);
        let (target, tls) = (endpoint.clone(), self.tls.clone());
        let opener = service_fn(move |_| transport::open(target.clone(), tls.clone(), dial_timeout));
        let connected = timeout(dial_timeout, dial.connect_with_connector(opener)).await;
        let no_connection = |_| {
            let message = format!("no connection within {} s", dial_timeout.as_secs_f64());
            RequestFailure::new(FailureKind::TimedOut, message)
        };
        let channel = connected.map_err(no_connection)?.map_err(transport_failure)?;
        let options = ConnectOptions::new().with_require_leader(self.requires_leader);
        let client = Client::from_channel(Channel::Tonic(channel.clone()), Some(options.clone()))
            .await
            .map_err(|error| RequestFailure::from_client(&error, connection_state))?;
        let mut connection = Connection {
            endpoint: endpoint.clone(),
            client,
            channel: channel.clone(),
            login: None,
            initial_state: connection_state,
            answered: Arc::default(),
            command_timeout: self.access.command_timeout,
            expected_cluster_id: None,
            login_failure: None,
        };
        if let Some((name, password)) = &self.access.user {
            let options = options.with_user(name.clone(), password.clone()).with_auto_token_refresh(true);
            let login_request = Client::from_channel(Channel::Tonic(channel), Some(options));
            Box::pin(connection.try_log_in(login_request, Login::new((name.clone(), password.clone())))).await?;
        }
        Ok(connection)
    }
}

/// A connection to one etcd endpoint. If the options contain a user, the connection uses an auth token.
#[derive(Clone)]
pub struct Connection {
    endpoint: EndpointUrl,
    pub(super) client: Client,
    /// The channel of `client`.
    pub(super) channel: tonic::transport::Channel,
    /// `None` if the connection has no auth token.
    pub(super) login: Option<Arc<Login>>,
    initial_state: ConnectionState,
    /// True if the server has answered a request, see [`ConnectionState::answered`].
    answered: Arc<AtomicBool>,
    pub(super) command_timeout: Duration,
    /// Id of the only cluster whose answers are accepted. With `None`, the answers of every cluster are accepted.
    ///
    /// Answers of other clusters are rejected, because a load balancer can forward each request to a different cluster.
    pub(super) expected_cluster_id: Option<u64>,
    login_failure: Option<RequestFailure>,
}

impl Connection {
    /// Returns the endpoint that this connection uses.
    pub fn endpoint(&self) -> &EndpointUrl {
        &self.endpoint
    }

    /// Returns the id of the cluster that has answered [`Connection::pin_cluster`], or 0.
    pub fn cluster_id(&self) -> u64 {
        self.expected_cluster_id.unwrap_or_default()
    }

    /// Returns the reason why the member could not check the user's password and issue an auth token. `None` means that
    /// the connection has a token or needs none.
    ///
    /// Learners and clusters without a leader can't check passwords. They still answer requests that need no auth
    /// token.
    pub fn login_failure(&self) -> Option<&RequestFailure> {
        self.login_failure.as_ref()
    }

    /// Returns the state of the connection, which helps to explain errors.
    pub(super) fn connection_state(&self) -> ConnectionState {
        ConnectionState { answered: self.answered.load(Ordering::Relaxed), ..self.initial_state }
    }

    /// Converts the result of a request. If the server has answered, sets the flag `answered` of the connection. A
    /// rejected certificate, user name or password does not count as an answer.
    pub(super) fn note_result<T>(&self, result: std::result::Result<T, etcd_client::Error>) -> RequestResult<T> {
        let converted = result.map_err(|error| self.explain(&error));
        if converted.as_ref().err().is_none_or(RequestFailure::is_after_login) {
            self.answered.store(true, Ordering::Relaxed);
        }
        converted
    }

    /// Converts an error of the etcd client library to a [`RequestFailure`] with advice.
    pub(super) fn explain(&self, error: &etcd_client::Error) -> RequestFailure {
        RequestFailure::from_client(error, self.connection_state())
    }

    /// Gets an auth token for the user, and stores the token in the connection. A rejected password is an error. If the
    /// member is alive but can't check passwords now, the function stores the reason and returns `Ok`.
    ///
    /// The `Authenticate` request needs a leader. A `Status` request needs no leader, and is sent at the same time. So
    /// the client finds out within one timeout whether the member is alive.
    async fn try_log_in(
        &mut self,
        login_request: impl Future<Output = std::result::Result<Client, etcd_client::Error>>,
        user: Login,
    ) -> RequestResult<()> {
        let (login, status) = tokio::join!(self.send_request("Authenticate", login_request), self.status());
        let failure = match login {
            Ok(client) => {
                (self.client, self.login) = (client, Some(Arc::new(user)));
                return Ok(());
            }
            Err(failure) if failure.message.contains("authentication is not enabled") => return Ok(()),
            Err(failure) => failure,
        };
        if failure.is_denied() || status.is_err_and(|failure| failure.is_unanswered()) {
            return Err(failure);
        }
        let reason = if failure.is_learner_refusal() {
            "a learner can't check passwords"
        } else {
            "checking a password needs a leader"
        };
        self.login_failure = Some(RequestFailure::new(failure.kind, format!("{failure} ({reason})")));
        Ok(())
    }
}

/// Connects to the endpoints of a cluster in the given order and calls `send_request` with each connection, until a
/// request succeeds. Returns its answer.
///
/// # Errors
/// The errors of [`EndpointConnector::new`] and [`all_failed`].
pub(super) async fn try_endpoints<T, R: Future<Output = RequestResult<T>>>(
    access: &ClusterAccess,
    send_request: impl Fn(Connection) -> R,
) -> Result<T> {
    let connector = EndpointConnector::new(access)?;
    let mut failures = Vec::new();
    for endpoint in connector.endpoints() {
        match Box::pin(async { send_request(connector.connect(endpoint).await?).await }).await {
            Ok(answer) => {
                log::info!("using {endpoint}");
                return Ok(answer);
            }
            Err(failure) => {
                // The failure can quote a key. `connect` and `send_request` have logged its cause.
                log::warn!("skipping {endpoint}");
                failures.push((endpoint.to_string(), failure));
            }
        }
    }
    Err(all_failed(&failures))
}

/// Creates the error for a request that failed at all endpoints.
///
/// If an endpoint denied access, the error is [`Error::Denied`], because the user can then correct the options. All
/// other failures give [`Error::Unavailable`].
pub(crate) fn all_failed(failures_by_endpoint: &[(String, RequestFailure)]) -> Error {
    let Some((endpoint, denied)) = failures_by_endpoint.iter().find(|(_, failure)| failure.is_denied()) else {
        let tried = failures_by_endpoint.iter().map(|(endpoint, failure)| (endpoint.clone(), failure.message.clone()));
        return Error::Unavailable { tried: tried.collect() };
    };
    let others = failures_by_endpoint.iter().filter(|(other, _)| other != endpoint);
    let others: Vec<String> = others.map(|(other, failure)| format!("{other}: {failure}")).collect();
    let others = if others.is_empty() { String::new() } else { format!(" (and {})", others.join("; ")) };
    Error::Denied { endpoint: endpoint.clone(), message: format!("{denied}{others}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_contains_every_endpoint_and_denied_access_first() {
        let failed = |endpoint: &str, kind| (endpoint.to_owned(), RequestFailure::new(kind, "why"));
        let unreachable = failed("a", FailureKind::Unreachable);
        let denied = all_failed(&[unreachable.clone(), failed("b", FailureKind::Denied)]);
        let unavailable = all_failed(&[unreachable, failed("b", FailureKind::TimedOut)]);

        assert!(matches!(&denied, Error::Denied { endpoint, .. } if endpoint == "b"));
        assert_eq!(denied.to_string(), "b: why (and a: why)");
        assert_eq!(unavailable.to_string(), "no endpoint answered: a: why; b: why");
    }
}

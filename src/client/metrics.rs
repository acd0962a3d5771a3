//! Reads the facts about a member that only its Prometheus metrics have.

use std::collections::BTreeSet;

use super::access::EndpointUrl;
use super::connect::EndpointConnector;
use super::peer::{http_client, read_body};
use crate::base::version::EtcdVersion;

/// A member's page `/metrics`. Its reads share one connection.
pub(super) struct MetricsPage {
    client: reqwest::Client,
    url: String,
}

impl MetricsPage {
    pub(super) fn new(connector: &EndpointConnector, endpoint: &EndpointUrl) -> Option<Self> {
        let access = &connector.access;
        let tls = access.tls.clone().unwrap_or_default();
        let client =
            http_client(connector.tls.http_config(), access.command_timeout, endpoint.socket.as_deref()).ok()?;
        let url = match (&endpoint.socket, endpoint.is_tls) {
            (None, _) => endpoint.url().to_owned(),
            (Some(_), false) => "http://localhost".to_owned(),
            (Some(_), true) => format!("https://{}", tls.server_name.as_ref().unwrap_or(&endpoint.host)),
        };
        Some(Self { client, url: format!("{url}/metrics") })
    }

    /// Returns `None` if the client URL does not serve the page, as on k3s.
    pub(super) async fn read(&self) -> Option<Metrics> {
        let get = || self.client.get(&self.url).send();
        let response = match get().await {
            // The server may have closed the connection of the last read.
            Err(error) if !error.is_connect() && !error.is_timeout() => get().await,
            response => response,
        };
        let body = read_body(response.ok()?.error_for_status().ok()?).await;
        Some(Metrics(String::from_utf8_lossy(&body).into_owned()))
    }
}

/// The text of a [`MetricsPage`].
pub(super) struct Metrics(String);

impl Metrics {
    pub(super) fn quota(&self) -> Option<i64> {
        self.samples("etcd_server_quota_backend_bytes").map(|(_, quota)| quota).find(|quota| *quota != 0)
    }

    /// Returns whether a client or another member is getting a snapshot. `None` if the server counts no requests.
    pub(super) fn sends_snapshot(&self) -> Option<bool> {
        self.samples("grpc_server_started_total").next()?;
        let count = |name| {
            let calls = self.samples(name).filter(|(labels, _)| label(labels, "grpc_method") == Some("Snapshot"));
            calls.map(|(_, count)| count).fold(0, i64::saturating_add)
        };
        let to_member = self.samples("etcd_network_snapshot_send_inflights_total").any(|(_, count)| count > 0);
        Some(to_member || count("grpc_server_started_total") > count("grpc_server_handled_total"))
    }

    /// Returns the ids of the members to which this member is connected.
    pub(super) fn peers(&self) -> impl Iterator<Item = u64> {
        let active = self.samples("etcd_network_active_peers").filter(|(_, count)| *count > 0);
        active.filter_map(|(labels, _)| u64::from_str_radix(label(labels, "Remote")?, 16).ok())
    }

    /// Returns the number of heartbeats that have arrived on the raft streams. They are the only messages without a
    /// sender, and their size depends on the release that receives them.
    fn heartbeats(&self) -> Option<i64> {
        let version = self.samples("etcd_server_version").find_map(|(labels, _)| label(labels, "server_version"));
        let size = match EtcdVersion::parse(version?)?.minor {
            ..=5 => 30,
            6 => 20,
            _ => 2,
        };
        let mut received = self.samples("etcd_network_peer_received_bytes_total");
        Some(received.find(|(labels, _)| label(labels, "From") == Some("0")).map_or(0, |(_, bytes)| bytes / size))
    }

    /// Returns the labels and the value of each sample of a metric.
    #[expect(clippy::cast_possible_truncation, reason = "Prometheus prints whole numbers as floats")]
    fn samples(&self, name: &'static str) -> impl Iterator<Item = (&str, i64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name).filter(|rest| rest.starts_with(['{', ' ']))?;
            let (labels, value) = rest.rsplit_once(' ')?;
            Some((labels, value.parse::<f64>().ok()? as i64))
        })
    }
}

/// What the metrics of a member show about its peers.
pub(crate) struct PeerMetrics {
    /// Ids of the members that it counts as active.
    pub active: BTreeSet<u64>,
    /// Number of heartbeats that it has received from all peers since its start.
    pub heartbeats: Option<i64>,
}

/// Returns `None` if the endpoint does not serve the metrics of this member.
pub(crate) async fn peer_metrics(
    connector: &EndpointConnector,
    endpoint: &EndpointUrl,
    member_id: u64,
) -> Option<PeerMetrics> {
    let metrics = MetricsPage::new(connector, endpoint)?.read().await?;
    // A load balancer can return the page of another member. The id follows the peers, so a cut page lacks it too.
    let mut ids = metrics.samples("etcd_server_id").filter_map(|(labels, _)| label(labels, "server_id"));
    ids.any(|id| u64::from_str_radix(id, 16) == Ok(member_id))
        .then(|| PeerMetrics { active: metrics.peers().collect(), heartbeats: metrics.heartbeats() })
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split(['{', ',', '}']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

//! Finds members that serve clients, but can't connect to each other.
//!
//! Raft needs only one direction between the leader and each follower, so reads and writes hide such a fault. Two
//! read-only checks show it, and each misses a fault that the other finds:
//!
//! - A follower forwards a request about a lease to the peer URL of the leader. This tests a connection now, but only
//!   that one.
//! - The metrics of a member list its active peers. They cover all pairs, but a connection that is older than a
//!   firewall rule still counts as active.
//!
//! That list shows the last event of a link, and not its state. If a dial to the old address of a peer fails after the
//! streams to its new one have connected, the peer stays inactive (etcd#14523). So the heartbeats are counted too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::heartbeats::{Reading, hears_all};
use super::{EndpointFacts, LinkFacts};
use crate::base::facts::MemberList;
use crate::client::{Connection, EndpointConnector, RequestFailure, RequestResult, peer_metrics};

/// Time for which a fault must last. After a restart, the members need a moment to connect to each other again.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// Pause before the members are asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time after which heartbeats count as missing. A proof that they arrive usually takes half as long.
const COUNT_TIME: Duration = Duration::from_secs(10);

/// Pause between two readings of the heartbeats.
const COUNT_PAUSE: Duration = Duration::from_millis(200);

/// The state of the links of each member, by its endpoint.
type Links = BTreeMap<String, LinkFacts>;

/// A member that has answered all first requests that its role allows. Other findings are about the other members.
pub(super) struct Node {
    connection: Connection,
    endpoint: String,
    id: u64,
    cluster_id: u64,
    is_learner: bool,
    /// Ids of the other members in its list.
    peers: BTreeSet<u64>,
}

impl Node {
    /// A learner returns no member list, so it gets the one among `lists` that has it.
    pub(super) fn new(connection: &Connection, facts: &EndpointFacts, lists: &[&MemberList]) -> Option<Self> {
        let (id, is_learner) = (facts.member_id?, facts.is_learner == Some(true));
        let has_it = |list: &&MemberList| {
            let is_same_cluster = facts.cluster_id.is_none_or(|cluster_id| cluster_id == list.header.cluster_id);
            is_learner && is_same_cluster && list.members.iter().any(|member| member.id == id)
        };
        let list = facts.member_list.as_ref().or_else(|| lists.iter().copied().find(has_it))?;
        let reads = [&facts.linearizable, &facts.serializable].into_iter().flatten().filter(|read| read.healthy);
        let serves = is_learner || reads.count() == 2;
        let is_sound = serves && facts.overdue_requests.is_empty() && facts.duplicate_id_proof.is_empty();
        let peers: BTreeSet<u64> = list.members.iter().map(|member| member.id).filter(|peer| *peer != id).collect();
        (is_sound && !peers.is_empty()).then(|| Self {
            connection: connection.clone(),
            endpoint: facts.endpoint.clone(),
            id,
            cluster_id: list.header.cluster_id,
            is_learner,
            peers,
        })
    }

    fn lists(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id && self.peers.contains(&other.id)
    }
}

/// What one member has answered in one round.
struct Sample<'a> {
    node: &'a Node,
    /// True if the user may not read the status.
    is_denied: bool,
    /// Its leader, if it had the same one before and after the checks, and has served a read after them.
    leader: Option<u64>,
    lease: RequestResult<()>,
    active_peers: Option<BTreeSet<u64>>,
}

/// Returns the state of the links of each member. A fault counts only if each round has shown it.
pub(super) async fn probe_links(nodes: &[Node], connector: &EndpointConnector) -> Links {
    let ask_all = async || compare(&join_all(nodes.iter().map(|node| take_sample(node, connector))).await);
    let mut links = ask_all().await;
    let deadline = Instant::now() + SETTLE_TIME;
    count_heartbeats(nodes, &mut links, connector).await;
    while links.values().any(LinkFacts::is_broken) {
        sleep(RETRY_PAUSE).await;
        let earlier = std::mem::replace(&mut links, ask_all().await);
        for (now, before) in links.values_mut().zip(earlier.values()) {
            now.inactive_peers.retain(|id| before.inactive_peers.contains(id));
            now.unreached_leader = now.unreached_leader.filter(|id| before.unreached_leader == Some(*id));
            now.hears_all = before.hears_all;
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    links
}

/// Reads the metrics at both ends of each inactive link, until it is active or all heartbeats have arrived there.
async fn count_heartbeats(nodes: &[Node], links: &mut Links, connector: &EndpointConnector) {
    let deadline = Instant::now() + COUNT_TIME;
    let mut readings: BTreeMap<&str, Vec<Reading>> = BTreeMap::new();
    let read = async |node: &Node| {
        let asked = Instant::now();
        let metrics = Box::pin(peer_metrics(connector, node.connection.endpoint(), node.id)).await?;
        Some((Reading { asked, answered: Instant::now(), count: metrics.heartbeats? }, metrics.active))
    };
    while Instant::now() < deadline {
        let ends: Vec<&Node> = nodes.iter().filter(|node| is_in_doubt(node, nodes, links)).collect();
        if ends.is_empty() {
            return;
        }
        for (node, answer) in ends.iter().zip(join_all(ends.iter().map(|node| read(node))).await) {
            let (Some((reading, active)), Some(facts)) = (answer, links.get_mut(&node.endpoint)) else { continue };
            facts.inactive_peers.retain(|id| !active.contains(id));
            // A member that is down sends nothing, but one that only does not answer this client does.
            let is_running = |id: &&u64| active.contains(id) || nodes.iter().any(|other| other.id == **id);
            let readings = readings.entry(&node.endpoint).or_default();
            readings.push(reading);
            facts.hears_all = Some(hears_all(readings, node.peers.iter().filter(is_running).count()));
        }
        sleep(COUNT_PAUSE).await;
    }
}

/// Returns whether a member is at an end of an inactive link, and may still miss heartbeats.
fn is_in_doubt(node: &Node, nodes: &[Node], links: &Links) -> bool {
    let misses = |from: &Node, to: &Node| {
        from.lists(to) && links.get(&from.endpoint).is_some_and(|facts| facts.inactive_peers.contains(&to.id))
    };
    links.get(&node.endpoint).is_some_and(|facts| facts.hears_all != Some(true))
        && nodes.iter().any(|other| misses(node, other) || misses(other, node))
}

async fn take_sample<'a>(node: &'a Node, connector: &EndpointConnector) -> Sample<'a> {
    let connection = &node.connection;
    let leadership = async || {
        let status = connection.status().await.map_err(|failure| failure.is_denied())?;
        let is_led = status.member_id == node.id && status.leader != 0;
        is_led.then_some((status.leader, status.raft_term)).ok_or(false)
    };
    let (before, lease, metrics) = tokio::join!(
        leadership(),
        async { if node.is_learner { Ok(()) } else { connection.check_lease_path().await } },
        Box::pin(peer_metrics(connector, connection.endpoint(), node.id))
    );
    let active_peers = metrics.map(|metrics| metrics.active);
    let (after, read) = tokio::join!(leadership(), Box::pin(connection.check_health(!node.is_learner)));
    let leader = before.ok().filter(|_| before == after && read.is_ok()).map(|(leader, _)| leader);
    Sample { node, is_denied: before == Err(true), leader, lease, active_peers }
}

fn compare(samples: &[Sample<'_>]) -> Links {
    samples.iter().map(|sample| (sample.node.endpoint.clone(), read_links(sample, samples))).collect()
}

/// Compares a member only with those that follow the same leader, so that an election or a stop is no fault.
fn read_links(own: &Sample<'_>, samples: &[Sample<'_>]) -> LinkFacts {
    let is_peer = |other: &&Sample<'_>| {
        // A learner accepts no password, so with authentication only its metrics show that it runs.
        let is_closed_learner = other.node.is_learner && other.leader.is_none() && other.active_peers.is_some();
        own.node.lists(other.node) && own.leader.is_some() && (other.leader == own.leader || is_closed_learner)
    };
    let peers = || samples.iter().filter(is_peer);
    let is_inactive = |id: &u64| own.active_peers.as_ref().is_some_and(|active| !active.contains(id));
    // If the leader is too slow for its own request, the network is not the cause.
    let leader = peers().find(|peer| Some(peer.node.id) == own.leader && peer.lease.is_ok());
    let is_lease_overdue = own.lease.as_ref().is_err_and(RequestFailure::is_overdue);
    let unreached_leader = leader.filter(|_| is_lease_overdue).map(|leader| leader.node.id);
    let gaps = [
        own.is_denied.then(|| "this user may not read its status, which needs the role root".to_owned()),
        own.leader.is_none().then(|| "it has stopped serving, or its leader has changed".to_owned()),
        own.active_peers.is_none().then(|| "its client URL does not serve its /metrics".to_owned()),
        own.lease.as_ref().err().filter(|_| unreached_leader.is_none()).map(|error| format!("lease request: {error}")),
    ];
    LinkFacts {
        inactive_peers: peers().map(|peer| peer.node.id).filter(is_inactive).collect(),
        hears_all: None,
        unreached_leader,
        gap: gaps.into_iter().flatten().next(),
    }
}

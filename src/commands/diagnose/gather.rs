//! Sends the requests of a diagnosis to all members of a cluster in parallel.
//!
//! The endpoints in the options are asked first. As soon as one returns a member list, the client URLs in the list are
//! asked too. The first requests to one endpoint run in parallel, so an endpoint that does not answer costs only one
//! timeout. Later requests, for example for key hashes, are sent only to endpoints that have answered.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind::ConnectionRefused};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt, join_all};
use futures::stream::{FuturesUnordered, StreamExt};

use super::key_probe::probe_keys;
use super::link_probe::{Node, probe_links};
use super::rules::{MIN_INDEX_LAG, are_two_servers, count_drops, is_reachable, known_members};
use super::{DiagnoseOptions, EndpointFacts, StatusSample, TestReadResult};
use crate::base::facts::{Alarm, Member, MemberList, MemberStatus, is_local};
use crate::client::{
    Connection, EndpointConnector, EndpointUrl, FailureKind, RequestFailure, is_loopback_alias, open_port,
};

/// Maximum number of endpoints that a diagnosis asks. etcd clusters rarely have more than nine members. The limit
/// protects against a member list with a huge number of URLs.
const MAX_ENDPOINTS: usize = 64;

/// Time that a lagging member gets to catch up before its status is requested again. A healthy follower receives a
/// commit with the next heartbeat. This takes 0.1 s by default, and rarely more than 0.5 s between distant machines.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// Time for a connection to a peer URL. It is short, because a firewall often drops the packets of a client.
const PEER_TIME: Duration = Duration::from_millis(500);

/// Number of times that the status of two endpoints with equal member ids is compared, to find out whether they are one
/// server or two. Two different servers can have equal raft indexes once by chance, but not three times.
const MAX_COMPARISONS: usize = 3;

/// Collects the answers of all members of a cluster. The result has one entry for each server, and one for each
/// endpoint in the options that does not answer. Failed requests are recorded in the result.
pub(super) async fn gather_facts(connector: &EndpointConnector, options: &DiagnoseOptions) -> Vec<EndpointFacts> {
    let mut answers = query_members(connector).await;
    let is_outside = is_outside(&answers);
    for answer in &mut answers {
        answer.facts.is_unresolved &= is_outside;
    }
    sample_duplicates(&mut answers).await;
    prefer_advertised(&mut answers);
    let mut answers = dedup_servers(answers);
    recheck_lagging(&mut answers).await;
    let lists: Vec<&MemberList> = answers.iter().filter_map(|answer| answer.facts.member_list.as_ref()).collect();
    let nodes: Vec<Node> =
        answers.iter().filter_map(|answer| Node::new(answer.connection.as_ref()?, &answer.facts, &lists)).collect();
    let compare_keys = async {
        if options.compares_keys {
            let members =
                answers.iter_mut().filter_map(|answer| Some((answer.connection.as_ref()?, &mut answer.facts)));
            probe_keys(members.collect(), options.access.command_timeout).await;
        }
    };
    let (mut links, ()) = tokio::join!(Box::pin(probe_links(&nodes, connector)), Box::pin(compare_keys));
    let mut endpoints: Vec<EndpointFacts> = answers.into_iter().map(|answer| answer.facts).collect();
    for facts in &mut endpoints {
        facts.links = links.remove(&facts.endpoint).unwrap_or_default();
    }
    let has_peers = |facts: &&mut EndpointFacts| facts.member_list.as_ref().is_some_and(|list| list.members.len() > 1);
    join_all(endpoints.iter_mut().filter(has_peers).map(try_peer_urls)).await;
    try_private_members(&mut endpoints).await;
    endpoints
}

/// Tries the peer URLs of the members whose client URLs work only on their own machines.
async fn try_private_members(endpoints: &mut Vec<EndpointFacts>) {
    let mut members = known_members(endpoints.iter());
    let listed: Vec<&Member> = members.values().copied().collect();
    members.retain(|id, member| member.is_private(&listed) && !is_reachable(endpoints, *id));
    let mut tries = Vec::new();
    for (&id, member) in members.iter().take(MAX_ENDPOINTS) {
        if let Some(url) = member.peer_urls.first().cloned() {
            tries.push(async move { open_port(&url, PEER_TIME).await.map(|()| id) });
        }
    }
    let running: BTreeSet<u64> = join_all(tries).await.into_iter().flatten().collect();
    endpoints.retain(|facts| facts.given || facts.member_id.is_none_or(|id| !running.contains(&id)));
    for facts in endpoints {
        facts.private_peers.clone_from(&running);
    }
}

/// Returns whether a member answers, although the name that it advertises does not resolve. Otherwise such a name shows a
/// container that has stopped.
fn is_outside(answers: &[EndpointAnswers]) -> bool {
    answers.iter().filter_map(|answer| answer.facts.member_id).any(|id| {
        let mut advertised = answers.iter().filter(|answer| answer.expected_member_id == Some(id)).peekable();
        advertised.peek().is_some() && advertised.all(|answer| answer.facts.is_unresolved)
    })
}

/// Opens a connection to the peer URLs of a member, and sends nothing.
async fn try_peer_urls(facts: &mut EndpointFacts) {
    let urls = facts.peer_urls().iter().take(MAX_ENDPOINTS);
    if join_all(urls.clone().map(|url| is_loopback_alias(url, PEER_TIME))).await.contains(&true) {
        return;
    }
    let results = join_all(urls.map(|url| open_port(url, PEER_TIME))).await;
    let is_refused = |result: &io::Result<()>| result.as_ref().is_err_and(|error| error.kind() == ConnectionRefused);
    let is_open = results.iter().any(Result::is_ok);
    facts.is_peer_listening = (is_open || (!results.is_empty() && results.iter().all(is_refused))).then_some(is_open);
}

/// Answers of one endpoint to the requests of the diagnosis.
struct EndpointAnswers {
    /// Position of the endpoint in the report. The endpoints in the options come first.
    report_order: usize,
    /// Id of the member that should answer at this endpoint, according to a member list. `None` if the user gave the
    /// endpoint.
    expected_member_id: Option<u64>,
    /// True if an earlier endpoint in the report belongs to the same server.
    is_duplicate_endpoint: bool,
    facts: EndpointFacts,
    connection: Option<Connection>,
}

async fn query_members(connector: &EndpointConnector) -> Vec<EndpointAnswers> {
    let mut asked: BTreeSet<String> = BTreeSet::new();
    let mut waiting: FuturesUnordered<BoxFuture<'_, Option<EndpointAnswers>>> = FuturesUnordered::new();
    let mut endpoints: Vec<(EndpointUrl, Option<u64>)> =
        connector.endpoints().iter().map(|endpoint| (endpoint.clone(), None)).collect();
    let mut answers: Vec<EndpointAnswers> = Vec::new();
    loop {
        for (endpoint, expected_member_id) in endpoints.drain(..) {
            let report_order = asked.len();
            if report_order < MAX_ENDPOINTS && asked.insert(endpoint.url().to_owned()) {
                waiting.push(query_endpoint(connector, endpoint, report_order, expected_member_id).boxed());
            }
        }
        let Some(answer) = waiting.next().await else { break };
        let Some(answer) = answer else { continue };
        for member in answer.facts.member_list.iter().flat_map(|list| &list.members) {
            // The loopback address of another machine can lead to an unrelated etcd here, even with the same default ids.
            let is_remote = answer.facts.member_id == Some(member.id) && !is_local(&answer.facts.endpoint);
            let urls = member.client_urls.iter().filter(|url| !(is_remote && is_local(url)));
            // Client URLs that are not valid are skipped. The diagnosis then reports the member as unreachable.
            let urls = urls.filter_map(|url| connector.parse_endpoint(url).ok());
            endpoints.extend(urls.map(|url| (url, Some(member.id))));
        }
        answers.push(answer);
    }
    answers.sort_by_key(|answer| answer.report_order);
    answers
}

/// Connects to one endpoint and sends the first requests of the diagnosis. If the endpoint does not answer, the result
/// contains the error.
///
/// Returns `None` if the endpoint is in a member list, but a different member answers there. For example, each member
/// may list `localhost`.
async fn query_endpoint(
    connector: &EndpointConnector,
    endpoint: EndpointUrl,
    report_order: usize,
    expected_member_id: Option<u64>,
) -> Option<EndpointAnswers> {
    let (mut facts, mut connection) = ask(connector, &endpoint).await;
    if facts.denied && !facts.reachable {
        // As in `probe_member`: this may have been an etcd that has ended during the handshake.
        (facts, connection) = ask(connector, &endpoint).await;
    }
    if !facts.overdue_requests.is_empty() {
        // A single timeout is normal during an election, which can drop a request.
        let overdue_before = facts.overdue_requests;
        (facts, connection) = ask(connector, &endpoint).await;
        facts.overdue_requests.retain(|name| overdue_before.contains(name));
    }
    facts.given = expected_member_id.is_none();
    let is_expected_member =
        expected_member_id.is_none() || facts.member_id.is_none_or(|id| Some(id) == expected_member_id);
    is_expected_member.then_some(EndpointAnswers {
        report_order,
        expected_member_id,
        is_duplicate_endpoint: false,
        facts,
        connection,
    })
}

/// Sends the first requests once, on a new connection. Returns the connection only if the endpoint has answered.
async fn ask(connector: &EndpointConnector, endpoint: &EndpointUrl) -> (EndpointFacts, Option<Connection>) {
    let mut facts = EndpointFacts { endpoint: endpoint.to_string(), ..EndpointFacts::default() };
    let mut connection = None;
    match Box::pin(connector.connect(endpoint)).await {
        Ok(connected) => {
            Box::pin(request_facts(&connected, &mut facts)).await;
            connection = facts.reachable.then_some(connected);
        }
        Err(failure) => {
            facts.denied = failure.is_denied();
            facts.tls_remedy = failure.tls_remedy();
            facts.is_unresolved = failure.is_unresolved();
            facts.error = Some(failure.message);
        }
    }
    (facts, connection)
}

/// Requests status, member list and alarms from one endpoint, runs two test reads, and stores the answers in `facts`.
async fn request_facts(connection: &Connection, facts: &mut EndpointFacts) {
    let (status, list, alarms, (linearizable, read_failure), (serializable, own_failure)) = tokio::join!(
        connection.status(),
        connection.local_member_list(),
        connection.alarms(),
        run_test_read(connection, true),
        run_test_read(connection, false),
    );
    let request_failures =
        [("Status", status.as_ref().err()), ("MemberList", list.as_ref().err()), ("Alarm", alarms.as_ref().err())];
    let read_failures = [read_failure.as_ref(), own_failure.as_ref()];
    let login_failure = connection.login_failure();
    let is_caused_by_no_token =
        |failure: &RequestFailure| login_failure.is_some() && failure.kind == FailureKind::Denied;
    let all_failures = || request_failures.iter().map(|(_, failure)| *failure).chain(read_failures);
    facts.reachable =
        login_failure.is_some() || all_failures().any(|failure| failure.is_none_or(RequestFailure::is_after_login));
    let is_denial = |failure: &&RequestFailure| failure.kind == FailureKind::Denied && !is_caused_by_no_token(failure);
    let denial = all_failures().flatten().find(is_denial);
    facts.denied = denial.is_some();
    facts.tls_remedy = denial.and_then(RequestFailure::tls_remedy);
    let unexpected: Vec<(&'static str, &RequestFailure)> = request_failures
        .iter()
        .filter_map(|(request_name, failure)| Some((*request_name, (*failure)?)))
        .filter(|(_, failure)| !failure.is_learner_refusal() && !is_caused_by_no_token(failure))
        .collect();
    facts.error = join_failures(&unexpected, login_failure);
    // etcd checks the token only after it has confirmed the quorum for the read.
    if read_failure.as_ref().is_none_or(is_caused_by_no_token) {
        let failures = unexpected.iter().copied().chain(login_failure.map(|failure| ("Authenticate", failure)));
        facts.overdue_requests = failures.filter(|(_, failure)| failure.is_overdue()).map(|(name, _)| name).collect();
    }
    if facts.error.is_none() {
        facts.error = denial.map(|failure| failure.message.clone());
    }
    if facts.reachable {
        // A read that failed because there is no auth token is left out, because the member can still be healthy.
        let is_meaningful = |failure: &Option<RequestFailure>| !failure.as_ref().is_some_and(is_caused_by_no_token);
        facts.linearizable = is_meaningful(&read_failure).then_some(linearizable);
        facts.serializable = is_meaningful(&own_failure).then_some(serializable);
    }
    facts.is_proxy = list.as_ref().is_ok_and(MemberList::is_from_proxy);
    if let Some(list) = list.ok().filter(|_| !facts.is_proxy) {
        facts.member_id = Some(list.header.member_id);
        facts.cluster_id = Some(list.header.cluster_id);
        facts.raft_term = Some(list.header.raft_term);
        facts.member_list = Some(list);
    }
    facts.lacks_rights = status.as_ref().is_err_and(|failure| failure.kind == FailureKind::PermissionDenied);
    if let Ok(status) = status {
        store_status(facts, status);
    }
    if facts.is_proxy {
        // A proxy is no member, and can answer a serializable read from its cache.
        (facts.member_id, facts.serializable) = (None, None);
    }
    facts.cluster_alarms =
        alarms.unwrap_or_else(|_| facts.errors.iter().filter_map(|error| Alarm::from_status_error(error)).collect());
    let own_alarms = facts.cluster_alarms.iter().filter(|alarm| Some(alarm.member_id) == facts.member_id);
    facts.alarms = own_alarms.map(|alarm| alarm.name.clone()).collect();
}

/// Reads one key from a member, and measures the time until the answer. Returns the result for the report, and the
/// failure if the read failed.
async fn run_test_read(connection: &Connection, linearizable: bool) -> (TestReadResult, Option<RequestFailure>) {
    let mut started = Instant::now();
    let mut failure = connection.check_health(linearizable).await.err();
    // etcd fails all waiting reads when it gets a new leader, so this error says nothing about its health now.
    if failure.as_ref().is_some_and(RequestFailure::is_leader_change) {
        started = Instant::now();
        failure = connection.check_health(linearizable).await.err();
    }
    let took_seconds = started.elapsed().as_secs_f64();
    let error = failure.as_ref().map(ToString::to_string);
    (TestReadResult { healthy: failure.is_none(), took_seconds, error }, failure)
}

/// Joins the messages of all failed requests to one line. If all messages are equal, the line contains only one.
fn join_failures(
    failures_by_request: &[(&str, &RequestFailure)],
    login_failure: Option<&RequestFailure>,
) -> Option<String> {
    let mut parts: Vec<String> = login_failure.map(|reason| format!("no token: {reason}")).into_iter().collect();
    match failures_by_request {
        [(_, first), rest @ ..]
            if (!rest.is_empty() && rest.iter().all(|(_, failure)| failure.message == first.message))
                || failures_by_request.iter().all(|(_, failure)| failure.is_unanswered()) =>
        {
            parts.push(first.message.clone());
        }
        _ => {
            parts
                .extend(failures_by_request.iter().map(|(request_name, failure)| format!("{request_name}: {failure}")));
        }
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn store_status(facts: &mut EndpointFacts, status: MemberStatus) {
    facts.member_id = Some(status.member_id);
    facts.cluster_id = Some(status.cluster_id);
    facts.version = Some(status.version);
    facts.storage_version = Some(status.storage_version);
    facts.db_size = Some(status.db_size);
    facts.db_size_in_use = Some(status.db_size_in_use);
    facts.db_size_quota = Some(status.db_size_quota);
    facts.leader = Some(status.leader);
    facts.is_learner = Some(status.is_learner);
    facts.raft_term = Some(status.raft_term);
    facts.raft_index = Some(status.raft_index);
    facts.raft_applied_index = Some(status.raft_applied_index);
    facts.revision = Some(status.revision);
    facts.errors = status.errors;
}

/// Finds endpoints with equal member ids, and records whether they belong to one server or to two servers. To find this
/// out, the status of both endpoints is requested several times.
///
/// Two URLs of one server return equal member ids, which is normal. But two servers can also have equal member ids, for
/// example if one server uses a copy of the other server's data directory.
async fn sample_duplicates(answers: &mut [EndpointAnswers]) {
    let mut servers: Vec<&EndpointAnswers> = Vec::new();
    for answer in answers.iter_mut().filter(|answer| answer.facts.reachable && answer.facts.member_id.is_some()) {
        for server in &servers {
            let (known, found) = (&server.facts, &answer.facts);
            if (known.member_id, known.cluster_id) != (found.member_id, found.cluster_id) {
                continue;
            }
            let samples = sample_pair(server, answer).await;
            if !are_two_servers(&samples) {
                answer.is_duplicate_endpoint = true;
                answer.facts.duplicate_id_proof.clear();
                break;
            }
            answer.facts.duplicate_id_proof = samples;
        }
        if !answer.is_duplicate_endpoint {
            servers.push(answer);
        }
    }
}

/// Requests the status of two endpoints alternately, until the answers prove that the endpoints belong to two servers,
/// or until the maximum number of comparisons is reached. If an endpoint does not answer, or another member answers
/// there, the returned list is shorter.
async fn sample_pair(first: &EndpointAnswers, second: &EndpointAnswers) -> Vec<StatusSample> {
    let is_writable = second.facts.linearizable.as_ref().is_some_and(|read| read.healthy);
    let mut samples: Vec<StatusSample> = take_sample(first).await.into_iter().collect();
    for _ in 0..MAX_COMPARISONS {
        if samples.is_empty() || are_two_servers(&samples) {
            break;
        }
        // Two separate servers can have equal raft indexes. A request for alarms makes the indexes differ, because it
        // adds a raft entry at the second server. It changes no data.
        if count_drops(&samples) == 0
            && is_writable
            && let Some(connection) = &second.connection
        {
            let _ = connection.alarms().await;
        }
        for answer in [second, first] {
            match take_sample(answer).await {
                Some(sample) => samples.push(sample),
                None => return samples,
            }
        }
    }
    samples
}

async fn take_sample(answer: &EndpointAnswers) -> Option<StatusSample> {
    let MemberStatus { member_id, raft_term, raft_index, revision, .. } = request_status(answer).await?;
    let endpoint = answer.facts.endpoint.clone();
    let sample = StatusSample { endpoint, raft_term, raft_index, revision };
    (Some(member_id) == answer.facts.member_id).then_some(sample)
}

async fn request_status(endpoint: &EndpointAnswers) -> Option<MemberStatus> {
    endpoint.connection.as_ref()?.status().await.ok()
}

/// Sends later requests for a member to the URL that it advertises, if it also answered at a given endpoint. The given
/// endpoint may be a load balancer, which sends the next request to another member.
fn prefer_advertised(answers: &mut [EndpointAnswers]) {
    let (duplicates, mut servers): (Vec<_>, Vec<_>) =
        answers.iter_mut().partition(|answer| answer.is_duplicate_endpoint);
    let ids = |facts: &EndpointFacts| (facts.cluster_id, facts.member_id);
    for duplicate in duplicates.into_iter().filter(|answer| !answer.facts.denied) {
        let mut same_id = servers.iter_mut().filter(|server| ids(&server.facts) == ids(&duplicate.facts));
        let members = duplicate.facts.member_list.iter().flat_map(|list| &list.members);
        let is_advertised = members
            .filter(|member| Some(member.id) == duplicate.facts.member_id)
            .any(|member| member.client_urls.iter().any(|url| is_same_url(url, &duplicate.facts.endpoint)));
        if let (true, Some(server), None) = (is_advertised, same_id.next(), same_id.next()) {
            server.connection = duplicate.connection.take();
        }
    }
}

/// Adds the member id and name to each answer, and keeps only one answer of each server. If an endpoint did not answer,
/// the member lists show to which member the endpoint belongs.
fn dedup_servers(mut answers: Vec<EndpointAnswers>) -> Vec<EndpointAnswers> {
    let lists = answers.iter().filter_map(|answer| answer.facts.member_list.clone());
    let members: Vec<Member> = lists.flat_map(|list| list.members).collect();
    let has_url = |member: &&Member, url: &str| member.client_urls.iter().any(|own_url| is_same_url(own_url, url));
    let reached: BTreeSet<u64> =
        answers.iter().filter(|answer| answer.facts.reachable).filter_map(|answer| answer.facts.member_id).collect();
    let mut unreachable: BTreeSet<u64> = BTreeSet::new();
    answers.retain_mut(|EndpointAnswers { expected_member_id, is_duplicate_endpoint, facts, .. }| {
        let member_with_url = || members.iter().find(|member| has_url(member, &facts.endpoint)).map(|member| member.id);
        let Some(id) = facts.member_id.or(*expected_member_id).or_else(member_with_url) else { return true };
        facts.member_id = Some(id);
        let own_entries = || members.iter().filter(move |member| member.id == id);
        facts.name = own_entries().map(|member| &member.name).find(|name| !name.is_empty()).cloned();
        if facts.reachable {
            // A learner returns no status if the cluster requires an auth token. The member list then shows that the
            // member is a learner.
            facts.is_learner = facts.is_learner.or_else(|| own_entries().next().map(|member| member.is_learner));
            return !*is_duplicate_endpoint;
        }
        // An unreachable endpoint is always reported if the user gave it. If it comes from a member list, it is
        // reported only if the report has no other URL of its member.
        (unreachable.insert(id) && !reached.contains(&id)) || facts.given
    });
    answers
}

fn is_same_url(first_url: &str, second_url: &str) -> bool {
    // An endpoint without a scheme can mean `http` or `https`, so both are compared.
    [false, true].into_iter().any(|tls_if_no_scheme| {
        let url = |text| EndpointUrl::parse(text, tls_if_no_scheme).map(|url| url.url().to_owned()).ok();
        url(first_url).is_some() && url(first_url) == url(second_url)
    })
}

/// Requests the status once more from members whose raft index is much lower than that of another member. The first
/// answers arrived at slightly different times, so a difference is normal in a busy cluster.
async fn recheck_lagging(answers: &mut [EndpointAnswers]) {
    let mut members: Vec<&mut EndpointAnswers> =
        answers.iter_mut().filter(|answer| answer.facts.duplicate_id_proof.is_empty()).collect();
    let newest = members.iter().filter_map(|answer| answer.facts.raft_index).max().unwrap_or_default();
    let is_lagging = |index: u64| newest.saturating_sub(index) >= MIN_INDEX_LAG;
    members.retain(|answer| answer.facts.raft_index.is_some_and(is_lagging));
    if !members.is_empty() {
        tokio::time::sleep(CATCH_UP_TIME).await;
        let request_again = async |answer: &mut EndpointAnswers| {
            answer.facts.raft_index_later = request_status(answer).await.map(|status| status.raft_index);
        };
        join_all(members.into_iter().map(request_again)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the answers of an endpoint. An endpoint without `member_id` did not answer.
    fn answer(endpoint: &str, expected_member_id: Option<u64>, member_id: Option<u64>) -> EndpointAnswers {
        let member = |id: u64| Member {
            id,
            name: format!("m{id}"),
            client_urls: vec![format!("http://10.0.0.{id}:2379")],
            is_learner: id == 3,
            ..Member::default()
        };
        let list = MemberList { members: (1..=3).map(member).collect(), ..MemberList::default() };
        let facts = EndpointFacts {
            endpoint: endpoint.to_owned(),
            given: expected_member_id.is_none(),
            reachable: member_id.is_some(),
            member_id,
            member_list: member_id.map(|_| list),
            ..EndpointFacts::default()
        };
        EndpointAnswers { report_order: 0, expected_member_id, is_duplicate_endpoint: false, facts, connection: None }
    }

    /// Returns the endpoint, the reachability and the member name of each entry that is kept.
    fn kept_entries(answers: Vec<EndpointAnswers>) -> Vec<(String, bool, String)> {
        let kept = dedup_servers(answers).into_iter().map(|answer| answer.facts);
        kept.map(|facts| (facts.endpoint, facts.reachable, facts.name.unwrap())).collect()
    }

    fn entry(endpoint: &str, reachable: bool, name: &str) -> (String, bool, String) {
        (endpoint.to_owned(), reachable, name.to_owned())
    }

    #[test]
    fn keeps_one_of_two_endpoints_of_one_member() {
        let mut second = answer("http://10.0.0.1:2379", Some(1), Some(1));
        second.is_duplicate_endpoint = true;
        let other = answer("http://10.0.0.2:2379", Some(2), Some(2));

        assert_eq!(
            kept_entries(vec![answer("localhost:2379", None, Some(1)), second, other]),
            [entry("localhost:2379", true, "m1"), entry("http://10.0.0.2:2379", true, "m2")]
        );
    }

    #[test]
    fn names_a_dead_member_by_its_url() {
        let dead = answer("10.0.0.3:2379", None, None);
        let also_dead = answer("http://10.0.0.2:2379", Some(2), None);

        assert_eq!(
            kept_entries(vec![dead, answer("10.0.0.1:2379", None, Some(1)), also_dead]),
            [
                entry("10.0.0.3:2379", false, "m3"),
                entry("10.0.0.1:2379", true, "m1"),
                entry("http://10.0.0.2:2379", false, "m2")
            ]
        );
    }

    #[test]
    fn keeps_a_dead_endpoint_of_a_live_member_only_if_it_was_given() {
        let live = answer("http://10.0.9.1:2379", Some(1), Some(1));
        let dead_client_url = answer("http://10.0.9.2:2379", Some(1), None);

        assert_eq!(
            kept_entries(vec![answer("10.0.0.1:2379", None, None), live, dead_client_url]),
            [entry("10.0.0.1:2379", false, "m1"), entry("http://10.0.9.1:2379", true, "m1")]
        );
    }

    #[test]
    fn recognizes_a_learner_without_status_by_the_member_list() {
        let kept = dedup_servers(vec![answer("http://10.0.0.3:2379", Some(3), Some(3))]);

        assert_eq!(kept[0].facts.is_learner, Some(true));
    }

    #[test]
    fn reports_a_common_reason_once() {
        let refused = RequestFailure { kind: FailureKind::Denied, message: "user name is empty".to_owned() };
        let other = RequestFailure { kind: FailureKind::ServerError, message: "no leader".to_owned() };

        assert_eq!(join_failures(&[("Status", &refused), ("Alarm", &refused)], None).unwrap(), "user name is empty");
        assert_eq!(
            join_failures(&[("Status", &refused), ("Alarm", &other)], None).unwrap(),
            "Status: user name is empty; Alarm: no leader"
        );
        assert_eq!(join_failures(&[], None), None);
    }
}

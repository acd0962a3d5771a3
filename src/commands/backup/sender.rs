//! Chooses the member that sends the snapshot, and describes this member in the manifest.
//!
//! A snapshot does not contain the id of its sender, and a load balancer can send each request to a different member.
//! So the member status is read before and after the download has started. If the answers differ, the uncertain fields
//! of the manifest stay empty.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::candidates::{SenderCandidate, find_strays, known_ids, probe, warn_about_stray};
use super::{BackupOptions, SkippedEndpoint};
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::facts::{Alarm, Member, MemberList, MemberStatus};
use crate::base::hex::hex_id;
use crate::base::option::{CERT, KEY};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::version::EtcdVersion;
use crate::client::{
    Connection, EndpointConnector, EndpointUrl, FailureKind, RequestFailure, RequestResult, SnapshotOpenError,
    SnapshotStream, all_failed,
};
use crate::repository::Repository;
use crate::repository::history::Decision;
use crate::snapshot::file::{FORMAT_VERSION, Manifest};

/// Maximum number of attempts to start the download. Behind a load balancer, the member that answers after the start
/// can differ from the member whose status was read before. Then the download is started again.
const MAX_ATTEMPTS: u32 = 3;

/// Time in which a cluster with the default settings elects a new leader.
const ELECTION_TIME: Duration = Duration::from_secs(3);

/// The open stream of a snapshot, its manifest, and warnings about the member that sends it.
pub(super) struct StartedDownload {
    pub(super) stream: SnapshotStream,
    pub(super) sender: SenderCandidate,
    /// True if no other member is left to try.
    pub(super) is_last: bool,
    /// Manifest of the snapshot. Its SHA-256 is empty, because the SHA-256 is not known yet.
    pub(super) manifest: Manifest,
    /// Endpoints that could not be used.
    pub(super) skipped: Vec<SkippedEndpoint>,
    pub(super) warnings: Problems,
}

/// What limits the choice of the sender.
#[derive(Default)]
pub(super) struct SenderChoice {
    /// The endpoints whose download has broken off, or whose database is corrupt.
    pub(super) broken: Vec<(String, RequestFailure)>,
    /// The first member with a corrupt database. It sends its snapshot again if no other member can.
    pub(super) last_resort: Option<SenderCandidate>,
    /// Its history, as read before the corruption was known.
    pub(super) last_resort_history: Option<Decision>,
    /// The cluster of these downloads. No other cluster may take its place.
    pub(super) cluster_id: Option<String>,
}

impl SenderChoice {
    pub(super) fn is_last_resort(&self, endpoint: &str) -> bool {
        self.last_resort.as_ref().is_some_and(|sender| sender.connection.endpoint().to_string() == endpoint)
    }
}

/// Checks the endpoints at the same time. Returns those that answer, and the reason for each that is not healthy.
async fn probe_all(
    connector: &EndpointConnector,
    choice: &SenderChoice,
) -> (Vec<SenderCandidate>, Vec<(String, RequestFailure)>) {
    let is_untried = |endpoint: &&EndpointUrl| choice.broken.iter().all(|(url, _)| *url != endpoint.to_string());
    let endpoints: Vec<_> = connector.endpoints().iter().filter(is_untried).collect();
    let checks = join_all(endpoints.iter().map(|endpoint| probe(connector, endpoint))).await;
    let (mut sources, mut skipped) = (Vec::new(), choice.broken.clone());
    for (endpoint, checked) in endpoints.into_iter().zip(checks) {
        let failure = match checked {
            Ok(source) => {
                let unhealthy_reason = source.unhealthy_reason.clone();
                sources.push(source);
                unhealthy_reason
            }
            Err(failure) => Some(failure),
        };
        skipped.extend(failure.map(|failure| (endpoint.to_string(), failure)));
    }
    (sources, skipped)
}

/// Requests a snapshot from the first healthy endpoint.
///
/// If the cluster has no quorum, no endpoint is healthy. The snapshot then comes from the member with the highest raft
/// index, if possible from one without the alarm CORRUPT. The result contains a warning.
///
/// # Errors
/// `InvalidArgument` if the endpoints belong to different clusters, and `repository` knows none of them. `Denied`,
/// `Unavailable`, `Stalled` or `SnapshotTransfer` if no endpoint sends a snapshot.
pub(super) async fn open_download(
    connector: &EndpointConnector,
    options: &BackupOptions,
    repository: Option<&Repository>,
    choice: &SenderChoice,
) -> Result<StartedDownload> {
    let (mut sources, mut skipped) = probe_all(connector, choice).await;
    if !sources.is_empty() && sources.iter().all(|source| source.without_quorum) {
        // The cluster may only be electing a leader.
        sleep(ELECTION_TIME).await;
        (sources, skipped) = probe_all(connector, choice).await;
    }
    let repository = repository.filter(|_| !options.allow_other_cluster);
    let strays = find_strays(&sources, choice.cluster_id.clone(), repository).await?;
    let mut warnings = Problems::default();
    for stray in &strays {
        warnings.push(ProblemId::MemberSplit, warn_about_stray(stray));
    }
    for SkippedEndpoint { endpoint, reason } in strays {
        sources.retain(|source| source.connection.endpoint().to_string() != endpoint);
        skipped.retain(|(skipped_endpoint, _)| *skipped_endpoint != endpoint);
        skipped.push((endpoint, RequestFailure { kind: FailureKind::ServerError, message: reason }));
    }
    sources.sort_by_key(|source| Reverse(source.priority()));
    sources.extend(choice.last_resort.clone());
    let (mut stream_error, mut sources) = (None, sources.into_iter());
    while let Some(source) = sources.next() {
        let endpoint = source.connection.endpoint().to_string();
        skipped.retain(|(skipped_endpoint, _)| *skipped_endpoint != endpoint);
        let failure = match Box::pin(start_download(connector, &source, options.stall_timeout)).await {
            Ok(snapshot) => {
                for (endpoint, failure) in &skipped {
                    log::warn!("skipping {endpoint}: {failure}");
                }
                let Manifest { revision, size, .. } = snapshot.manifest;
                log::info!("{endpoint} sends the snapshot: revision {revision}, {size} bytes");
                let skipped = skipped.into_iter();
                let skipped = skipped.map(|(endpoint, failure)| SkippedEndpoint { endpoint, reason: failure.message });
                warnings.extend(snapshot.warnings);
                let is_last = sources.len() <= usize::from(choice.last_resort.is_some());
                return Ok(StartedDownload { is_last, skipped: skipped.collect(), warnings, ..snapshot });
            }
            // If one member denies access, no other endpoint is tried, because all members have the same users and
            // roles.
            Err(SnapshotOpenError::Failed(failure)) if failure.is_denied() => {
                return Err(denied_error(&source.connection, failure));
            }
            Err(SnapshotOpenError::Failed(failure)) => failure,
            Err(SnapshotOpenError::Broken(error)) => {
                let message = error.to_string();
                stream_error = Some(error);
                RequestFailure { kind: FailureKind::ServerError, message }
            }
        };
        skipped.push((endpoint, failure));
    }
    match stream_error {
        // The error of a single endpoint is returned unchanged, because it is more precise than "no endpoint answered".
        Some(error) if skipped.len() == 1 => Err(error),
        _ => Err(all_failed(&skipped)),
    }
}

fn denied_error(connection: &Connection, mut failure: RequestFailure) -> Error {
    if let Some(reason) = connection.login_failure() {
        failure.message = format!(
            "{reason}, and etcd rejects the backup without a token. A client certificate ({CERT}, {KEY}) works \
             without a leader, if its common name is a user with the role root"
        );
    }
    failure.into_error(connection.endpoint())
}

/// Requests a snapshot from a member, and waits for the first bytes.
///
/// If a different member answers at the endpoint after the start of the download, the download is started again.
async fn start_download(
    connector: &EndpointConnector,
    source: &SenderCandidate,
    stall_timeout: Duration,
) -> std::result::Result<StartedDownload, SnapshotOpenError> {
    let connection = &source.connection;
    let mut status = source.status.clone();
    let mut attempt = 1;
    loop {
        // The status and the member list are read before the download, so that they are not newer than the snapshot.
        let list = connection.local_member_list().await;
        let stream = SnapshotStream::open(connection, stall_timeout).await?;
        let (first, second) = tokio::join!(connection.status(), connection.status());
        let later: Vec<MemberStatus> = [first, second].into_iter().flatten().collect();
        // A load balancer may forward each connection to a different cluster, so the cluster id is read again over a
        // new connection.
        let other = match Box::pin(connector.connect(connection.endpoint())).await {
            Ok(other) => other.status().await.unwrap_or_default(),
            Err(_) => MemberStatus::default(),
        };
        let clusters = known_ids(later.iter().chain([&status, &other]).map(|status| status.cluster_id));
        if clusters.len() > 1 {
            let (count, ids) = (clusters.len(), join_hex_ids(&clusters));
            let message = format!("members of {count} clusters answer there ({ids}): pass an endpoint of one cluster");
            return Err(SnapshotOpenError::Failed(RequestFailure { kind: FailureKind::ServerError, message }));
        }
        let members = known_ids(later.iter().map(|status| status.member_id));
        if members.len() == 1 && !members.contains(&status.member_id) && attempt < MAX_ATTEMPTS {
            status = later.into_iter().next().unwrap_or_default();
            attempt += 1;
            log::warn!("another member answers at {}; attempt {attempt} of {MAX_ATTEMPTS}", connection.endpoint());
            continue;
        }
        return Ok(into_download(source, status, &later, list, stream));
    }
}

/// Adds the manifest to an open stream, and warnings about the member that sends the snapshot.
fn into_download(
    source: &SenderCandidate,
    status_before_start: MemberStatus,
    statuses_after_start: &[MemberStatus],
    member_list: RequestResult<MemberList>,
    stream: SnapshotStream,
) -> StartedDownload {
    let mut status = status_before_start;
    let mut warnings = sender_warnings(source, &status);
    // Members that are missing here are read from the snapshot.
    let list = member_list.unwrap_or_default();
    if status.version.is_empty() {
        (status.cluster_id, status.member_id) = (list.header.cluster_id, list.header.member_id);
    }
    let senders = known_ids(statuses_after_start.iter().chain([&status]).map(|status| status.member_id));
    if senders.len() > 1 {
        warnings.push(ProblemId::ManifestIncomplete, format!(
            "{} members answer at this endpoint ({}), which may be a load balancer: the id of the sender is unknown, \
             and is missing in the manifest",
            senders.len(),
            join_hex_ids(&senders)
        ));
        (status.member_id, status.raft_index) = (0, 0);
        if statuses_after_start.iter().any(|later| later.version != status.version) {
            status.version.clear();
            status.storage_version.clear();
        }
    }
    let manifest = draft_manifest(source.connection.endpoint(), status, list.into_members(), &stream);
    StartedDownload { stream, sender: source.clone(), is_last: true, manifest, skipped: Vec::new(), warnings }
}

fn join_hex_ids(ids: &BTreeSet<u64>) -> String {
    ids.iter().copied().map(hex_id).collect::<Vec<_>>().join(", ")
}

fn sender_warnings(source: &SenderCandidate, status: &MemberStatus) -> Problems {
    let mut warnings = Problems::default();
    if let Some(unhealthy_reason) = &source.unhealthy_reason {
        warnings.push(
            ProblemId::NoQuorum,
            format!(
                "no endpoint is healthy, so the snapshot may lack the newest writes. It is from {}, which has this \
             problem: {unhealthy_reason}",
                source.connection.endpoint()
            ),
        );
    }
    if status.version.is_empty() {
        warnings.push(
            ProblemId::ManifestIncomplete,
            "the user can't read the member's status: version, revision and raft index are missing in the manifest",
        );
    }
    for error in &status.errors {
        match Alarm::from_status_error(error) {
            Some(Alarm { member_id, name }) => {
                let message =
                    format!("etcd has the alarm {name} for member {member_id:x}: run 'dcos-etcdctl diagnostic'");
                // A full database still gives a valid backup.
                warnings.extend([Problem::new(ProblemId::EtcdAlarm, message).fails_if(name == "CORRUPT")]);
            }
            None => warnings.push(ProblemId::MemberError, format!("the member reports: {}", error.trim())),
        }
    }
    if EtcdVersion::parse(&status.version).is_some_and(EtcdVersion::has_data_loss_bug) {
        warnings.push(
            ProblemId::EtcdOutdated,
            format!(
                "etcd {} can lose data when a server is killed. Upgrade etcd. Until then, check that the members \
             have the same data with 'dcos-etcdctl diagnostic'",
                status.version
            ),
        );
    }
    warnings
}

fn draft_manifest(
    endpoint: &EndpointUrl,
    status: MemberStatus,
    members: Vec<Member>,
    stream: &SnapshotStream,
) -> Manifest {
    let storage_version = stream.storage_version().unwrap_or(&status.storage_version);
    Manifest {
        format_version: FORMAT_VERSION,
        created_at: format_rfc3339(now_seconds()),
        tool: concat!("dcos-etcd ", env!("CARGO_PKG_VERSION")).to_owned(),
        endpoint: endpoint.to_string(),
        cluster_id: hex_id(status.cluster_id),
        member_id: if status.member_id == 0 { String::new() } else { hex_id(status.member_id) },
        storage_version: storage_version.to_owned(),
        etcd_version: status.version,
        revision: status.revision,
        raft_term: status.raft_term,
        raft_index: status.raft_index,
        members,
        size: stream.database_len(),
        sha256: String::new(),
        check: None,
        included: None,
    }
}

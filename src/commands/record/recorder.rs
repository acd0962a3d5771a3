//! Watches a cluster, and passes the changes to the thread that writes them.

mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::backup_schedule::{BackupSchedule, ScheduledBackupOutcome, refuse_repository_of_other_cluster};
use super::connection_end::{ConnectionEndReason, RecordingResult, choose_reconnect_pause};
use super::delayed_cancellation::{Cancelled, DelayedCancellation, TICK};
use super::history_position::{GapReasonAndMessage, HistoryPosition};
use super::member_hash::HashSchedule;
use super::writer::{ChangeFileWriter, UnwrittenFile};
use super::{NOTICE_INTERVAL, NoticeFunction, RecordingOptions};
use crate::base::clock::current_unix_millis;
use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::base::progress::{Progress, ProgressStage};
use crate::base::version::EtcdVersion;
use crate::client::{
    Connection, EndpointConnector, EndpointUrl, ReceivedRevision, WatchMessage, all_endpoints_failed_error,
};
use crate::repository::Repository;
use crate::repository::changes::{
    ARRIVAL_STEP, COMPARED_REVISIONS, ChangeFile, ChangeFileId, ChangeFileName, ChangeLog, GapReason, LateRevisions,
    RecordedChange, encode_revision,
};
use crate::storage::Location;
use crate::storage::encryption::Recipients;

/// The smallest possible key. It is read to get the revision of the cluster.
const READ_KEY: &[u8] = b"\0";

/// Maximum length of the changes in a file in bytes. Only a file with a single revision can be longer.
const MAX_FILE_LEN: usize = 4 << 20;

/// Time between two reads that check whether the watch still receives all changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time between the last successful check and the arrival of a revision, in milliseconds. After a longer time,
/// the recorder or its server was stalled, and the arrival does not show when the revision was written.
const MAX_TIME_SINCE_CHECK: u64 = 3000;

/// Time between two writes of the recording status.
const STATUS_INTERVAL: Duration = Duration::from_mins(1);

/// Maximum wait for room in the queue of files. After it, the watch is ended until the queue has room again.
const MAX_QUEUE_WAIT: Duration = Duration::from_secs(5);

/// The change file to which the received changes are added.
struct UnfinishedFile {
    file: ChangeFile,
    started_at: Instant,
    lease_ids: BTreeSet<i64>,
    /// Time of the last change as Unix time in milliseconds.
    last_arrival: u64,
    /// End of the recorded changes before this file.
    position_before: HistoryPosition,
}

/// Revisions that were written before the watch started, and were not recorded yet. The watch receives them late.
#[derive(Clone, Copy, Default)]
struct RevisionsToCatchUp {
    late: LateRevisions,
    /// True if the server has a bug that leaves out deletions if one of these revisions is compacted in the meantime.
    can_lack_deletions: bool,
}

pub(super) struct Recorder {
    location: Location,
    options: RecordingOptions,
    connector: EndpointConnector,
    writer: ChangeFileWriter,
    progress: Arc<DelayedCancellation>,
    notify: NoticeFunction,
    /// End of the recorded changes. `None` if there are none.
    position: Option<HistoryPosition>,
    /// Reason why the next connection must begin a new history.
    restart_reason: Option<GapReasonAndMessage>,
    unfinished_file: Option<UnfinishedFile>,
    /// A complete file for which the queue had no room.
    unqueued_file: Option<UnwrittenFile>,
    /// Leases whose time to live could not be requested yet.
    lease_ids_without_ttl: BTreeSet<i64>,
    before_watch: RevisionsToCatchUp,
    backups: BackupSchedule,
    /// Time at which the next recording status is due.
    next_status: Instant,
    /// True if changes can be restored. Until then, an error stops the recorder, so that the user sees it at once.
    has_started: bool,
    /// Number of connections that have failed since the last one that worked.
    failed_connections: usize,
    /// Time of the last message about a failed connection. `None` if a connection has worked since then.
    failure_notice_at: Option<Instant>,
    hashes: HashSchedule,
    /// Newest revision of the cluster when the recorder was cancelled.
    final_revision_to_record: Option<i64>,
    /// Number of the current history. It counts the histories that this recorder has begun.
    history: u64,
    /// The last history with a backup, and a revision of it that is saved.
    restorable: Option<(u64, i64)>,
    /// History and last revision of the last file that was completed for the writer.
    last_completed: Option<(u64, i64)>,
    /// Why the connection to each endpoint has ended, since the last connection that worked.
    endpoint_failures: BTreeMap<String, String>,
    /// Error of the last backup, if it has failed.
    backup_failure: Option<String>,
    max_stop_time: Duration,
}

impl Recorder {
    /// Reads the end of the recorded changes, and starts the thread that writes new ones. Connects to no server.
    pub(super) fn start(
        location: &Location,
        options: &RecordingOptions,
        progress: Arc<DelayedCancellation>,
        notify: NoticeFunction,
    ) -> Result<Self> {
        let recipients = Recipients::parse_public_keys(&options.backup.recipients)?;
        let connector = EndpointConnector::new(&options.backup.access)?.require_leader();
        let mut position =
            HistoryPosition::read_from_unencrypted_changes(&ChangeLog::open(location)).unwrap_or_else(|error| {
                notify(format!("the recorded changes can't be continued: {error}"));
                None
            });
        let mut backups = BackupSchedule::new();
        if let Some(position) = &mut position {
            // The first backup of an earlier recorder may have failed.
            let restorable = Repository::open(location).find_newest_range_if_restorable(None);
            position.has_backup = restorable.is_ok_and(|changes| changes.is_some());
            if !position.has_backup {
                backups.require_backup();
            }
        }
        let continued = position.as_ref().filter(|position| position.has_backup);
        let restorable = continued.map(|position| (0, position.last_revision));
        Ok(Self {
            location: location.clone(),
            options: options.clone(),
            connector,
            writer: ChangeFileWriter::start(location, recipients, Arc::clone(&notify))?,
            progress,
            notify,
            position,
            restart_reason: None,
            unfinished_file: None,
            unqueued_file: None,
            lease_ids_without_ttl: BTreeSet::new(),
            before_watch: RevisionsToCatchUp::default(),
            backups,
            next_status: Instant::now(),
            has_started: false,
            failed_connections: 0,
            failure_notice_at: None,
            hashes: HashSchedule::new(),
            final_revision_to_record: None,
            history: 0,
            restorable,
            last_completed: None,
            endpoint_failures: BTreeMap::new(),
            backup_failure: None,
            max_stop_time: stop::MAX_STOP_TIME,
        })
    }

    /// Receives changes from one endpoint after the other, until the progress callback cancels the recorder.
    async fn receive_until_cancelled(&mut self) -> Result<()> {
        let endpoints = self.connector.endpoints().to_vec();
        let mut failures = Vec::new();
        let mut attempts_after_stop = 0;
        for endpoint in endpoints.iter().cycle() {
            attempts_after_stop += usize::from(self.progress.is_requested());
            let end_reason = match Box::pin(self.record_from_endpoint(endpoint)).await {
                Ok(()) => ConnectionEndReason::Cancelled,
                Err(end_reason) => end_reason,
            };
            // The received changes are written now, because the next connection may take long.
            let queued = Box::pin(self.complete_and_queue_unfinished_file(None)).await;
            if let Err(ConnectionEndReason::Failed(error)) = queued {
                return Err(error);
            }
            if let Some(failure) = end_reason.describe_failure() {
                self.endpoint_failures.insert(endpoint.to_string(), failure);
            }
            match end_reason {
                ConnectionEndReason::Cancelled => break,
                ConnectionEndReason::Failed(error) => return Err(error),
                ConnectionEndReason::Disconnected(failure) if !self.has_started => {
                    failures.push((endpoint.to_string(), failure));
                    if failures.len() >= endpoints.len() {
                        return Err(all_endpoints_failed_error(&failures));
                    }
                }
                ConnectionEndReason::OtherCluster(error) if !self.has_started => return Err(error),
                ConnectionEndReason::OtherCluster(error) => {
                    self.notify_about_failed_connection_if_due(format!("{endpoint}: {error}; trying again"));
                }
                ConnectionEndReason::Disconnected(failure) => {
                    self.notify_about_failed_connection_if_due(format!("{endpoint}: {failure}; reconnecting"));
                    if failure.is_answer_too_large() {
                        let message = "there are too many large changes to read them later".to_owned();
                        self.restart_reason = Some((GapReason::TooFarBehind, message));
                    }
                }
                ConnectionEndReason::Reconnect(reason) => (self.notify)(reason),
            }
            let reconnect_pause = choose_reconnect_pause(self.failed_connections, endpoints.len());
            self.failed_connections += 1;
            if attempts_after_stop >= endpoints.len() {
                break;
            }
            let pause = async {
                let end = Instant::now() + reconnect_pause;
                while Instant::now() < end && !self.progress.is_requested() {
                    sleep(TICK).await;
                }
                self.writer.queue_file(&mut self.unqueued_file).await
            };
            match self.progress.run_until_cancelled(pause).await {
                Ok(queued) => queued?,
                Err(Cancelled) => break,
            }
        }
        Ok(())
    }

    /// Sends a message about a failed connection, unless there was one recently and no connection has worked since
    /// then.
    fn notify_about_failed_connection_if_due(&mut self, message: String) {
        if self.failure_notice_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            self.failure_notice_at = Some(Instant::now());
            (self.notify)(message);
        }
    }

    /// Connects to an endpoint and records changes until the connection fails.
    async fn record_from_endpoint(&mut self, endpoint: &EndpointUrl) -> RecordingResult<()> {
        // The certificates may have been renewed since the last connection. While this happens, they may be unreadable.
        if let Ok(connector) = EndpointConnector::new(&self.options.backup.access) {
            self.connector = connector.require_leader();
        }
        let progress = Arc::clone(&self.progress);
        let mut connection =
            progress.run_until_cancelled(Box::pin(self.connect_and_choose_history(endpoint))).await??;
        let first_revision = self.choose_first_watched_revision();
        let mut watch = progress.run_until_cancelled(connection.watch_all_keys(first_revision)).await??;
        let mut ticks = interval(TICK.min(self.options.max_delay));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last_message, mut last_check) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                message = watch.next_message() => {
                    last_message = Instant::now();
                    match message? {
                        WatchMessage::Revisions(revisions) => {
                            for received in revisions {
                                self.handle_received_revision(&received)?;
                                let is_full = |open: &UnfinishedFile| open.file.encoded_changes_len() >= MAX_FILE_LEN;
                                if self.unfinished_file.as_ref().is_some_and(is_full) {
                                    self.complete_and_queue_unfinished_file(Some(&connection)).await?;
                                }
                            }
                        }
                        WatchMessage::Compacted { compact_revision } => {
                            let reason = format!("{endpoint}: revision {compact_revision} was compacted; reconnecting");
                            return Err(ConnectionEndReason::Reconnect(reason));
                        }
                    }
                }
                _ = ticks.tick() => {
                    if self.writer.has_ended() {
                        return Ok(());
                    }
                    if self.has_started {
                        progress.mark_recording_started();
                    }
                    // A history without a backup can't be restored. So a due backup is started even if the recorder was
                    // just cancelled.
                    self.backups.start_backup_if_due(&self.location, &self.options, progress.clone());
                    let written = self.writer.written_size();
                    if !progress.should_continue_after_report(ProgressStage::Receive, written, None)
                        || (progress.is_requested()
                            && self.has_reached_final_revision(&mut connection).await?)
                    {
                        self.complete_and_queue_unfinished_file(Some(&connection)).await?;
                        return Ok(());
                    }
                    if let Some(position) = self.position.as_ref().filter(|position| position.has_backup) {
                        self.hashes.start_request_if_due(position, &self.options.backup.access, Instant::now());
                    }
                    let is_due = |open: &UnfinishedFile| open.started_at.elapsed() >= self.options.max_delay;
                    // While the queue is full, the file stays open, because a long wait for room would end the watch.
                    if self.writer.has_room_in_queue() && self.unfinished_file.as_ref().is_some_and(is_due) {
                        self.complete_and_queue_unfinished_file(Some(&connection)).await?;
                    }
                    if last_check.elapsed() >= CHECK_INTERVAL {
                        last_check = Instant::now();
                        self.check_watch(endpoint, &mut connection, last_message).await?;
                    }
                }
                result = self.backups.wait_for_result() => self.handle_backup_result(result)?,
                () = self.hashes.wait_for_answer() => {}
            }
        }
    }

    /// Reads the newest revision of the cluster, and ends the connection if the watch no longer receives all changes.
    /// `last_message` is the time of the last message of the watch. Also queues the recording status if it is due.
    async fn check_watch(
        &mut self,
        endpoint: &EndpointUrl,
        connection: &mut Connection,
        last_message: Instant,
    ) -> RecordingResult<()> {
        let read_at = current_unix_millis();
        let newest = connection.read_revision_and_store_cluster_id(READ_KEY).await?;
        self.failed_connections = 0;
        self.endpoint_failures.clear();
        if self.failure_notice_at.take().is_some() {
            (self.notify)(format!("{endpoint}: connected; recording continues"));
        }
        if let Some(position) = &mut self.position {
            position.set_awaited_revision_if_none(newest, read_at);
        }
        self.queue_changes_and_status_if_due(connection).await?;
        let position = self.position.as_ref();
        match position.and_then(|position| position.find_reason_to_end_watch(newest, last_message.elapsed())) {
            Some(problem) => Err(ConnectionEndReason::Reconnect(format!("{endpoint}: {problem}; reconnecting"))),
            None => Ok(()),
        }
    }

    /// Returns whether the recorder has reached the revision that the cluster had when this function was first called.
    async fn has_reached_final_revision(&mut self, connection: &mut Connection) -> RecordingResult<bool> {
        let newest = if let Some(newest) = self.final_revision_to_record {
            newest
        } else {
            let read = connection.read_revision_and_store_cluster_id(READ_KEY);
            *self.final_revision_to_record.insert(self.progress.run_until_cancelled(read).await??)
        };
        Ok(self.position.as_ref().is_some_and(|position| position.last_revision >= newest))
    }

    /// Connects to an endpoint. Begins a new history if the recorder can't continue after the recorded changes.
    async fn connect_and_choose_history(&mut self, endpoint: &EndpointUrl) -> RecordingResult<Connection> {
        let mut connection = Box::pin(self.connector.connect(endpoint)).await?;
        let read_at = current_unix_millis();
        let newest = connection.read_revision_and_store_cluster_id(READ_KEY).await?;
        let cluster_id = hex_id(connection.cluster_id_or_zero());
        // The known compaction is ignored after a restore, because the cluster can't be read at its revision.
        let known = self.position.as_ref().filter(|position| {
            position.cluster_id == cluster_id
                && newest >= position.highest_recorded_or_compacted_revision()
                && self.restart_reason.is_none()
        });
        let known_compaction = known.map_or(0, |position| position.compaction.revision);
        let compact_revision = connection.find_last_compaction(known_compaction).await?;
        let reason = match &self.position {
            None if self.options.backup.recipients.is_empty() => {
                Some((GapReason::RecorderStarted, "no changes were recorded yet".to_owned()))
            }
            None => Some((GapReason::RecorderStarted, "with encryption, each start begins a new recording".to_owned())),
            Some(position) => self
                .restart_reason
                .clone()
                .or_else(|| position.find_reason_for_new_history(&cluster_id, newest, compact_revision)),
        };
        if let Some((reason, message)) = reason {
            let is_other_cluster = self.position.as_ref().is_none_or(|position| position.cluster_id != cluster_id);
            if is_other_cluster && !self.options.backup.allow_other_cluster {
                // Nothing is written to a repository with backups of another cluster.
                let list = connection.local_member_list().await?;
                refuse_repository_of_other_cluster(&self.location, &self.options.backup, &cluster_id, list).await?;
            }
            (self.notify)(format!("a new backup is needed, because {message}"));
            // Clear `restart_reason` last: if a step above fails, the next connection must still begin a new history.
            self.restart_reason = None;
            // Recording begins a few revisions before the backup, so that a restore can compare the overlap.
            let last_revision = (newest - COMPARED_REVISIONS).max(compact_revision).max(1);
            self.position =
                Some(HistoryPosition::start_new_history(cluster_id, last_revision, compact_revision, reason));
            self.history += 1;
            self.final_revision_to_record = None;
            self.lease_ids_without_ttl.clear();
            self.hashes.discard_hashes();
            self.backups.require_backup();
        } else if let Some(position) = &mut self.position {
            if !self.has_started {
                (self.notify)(format!("recording continues after revision {}", position.last_revision));
            }
            self.has_started |= position.has_backup;
            if self.has_started {
                self.progress.delay_cancellation();
            }
            if position.set_compaction_if_newer(compact_revision) {
                self.hashes.require_hash();
            }
        }
        let version = connection.status().await.map(|status| status.version).unwrap_or_default();
        let can_lack_deletions =
            EtcdVersion::parse_version(&version).is_none_or(EtcdVersion::can_lose_watched_deletions);
        if let Some(position) = &mut self.position {
            let (first, written_after) = (position.last_revision + 1, position.recorded_until);
            self.before_watch =
                RevisionsToCatchUp { late: LateRevisions { first, last: newest, written_after }, can_lack_deletions };
            position.set_awaited_revision_if_none(newest, read_at);
        }
        Ok(connection)
    }

    /// Returns the first revision to watch. The last recorded revisions are received again, and compared. Compacted
    /// revisions can't be watched.
    fn choose_first_watched_revision(&self) -> i64 {
        let Some(position) = &self.position else { return 1 };
        let compared = if position.is_new() { 0 } else { COMPARED_REVISIONS };
        (position.last_revision + 1 - compared).max(position.compaction.revision + 1)
    }

    /// Adds the changes of a revision to the unfinished file. If the revision was already recorded, compares its
    /// changes with the recorded ones instead.
    fn handle_received_revision(&mut self, received: &ReceivedRevision) -> RecordingResult<()> {
        let changes = received.changes.iter();
        let encoded = encode_revision(
            changes
                .map(|change| RecordedChange { is_deletion: change.is_deletion, stored_value: &change.stored_value }),
        );
        let Some(position) = &mut self.position else { return Ok(()) };
        let (revision, expected) = (received.revision, position.last_revision + 1);
        let problem = if revision > expected {
            let message = format!("the server left out the revisions {expected} to {}", revision - 1);
            Some((GapReason::ServerSkippedRevisions, message))
        } else if position.differs_from_recorded_changes(revision, &encoded) {
            let message = format!("the cluster was restored: its revision {revision} differs from the recorded one");
            Some((GapReason::ClusterRestored, message))
        } else {
            None
        };
        if let Some((reason, message)) = problem {
            return Err(self.reconnect_with_new_history(reason, message));
        }
        if revision < expected {
            return Ok(());
        }
        let now = current_unix_millis();
        let open = self.unfinished_file.get_or_insert_with(|| UnfinishedFile {
            file: ChangeFile::new(position.cluster_id.clone(), revision),
            started_at: Instant::now(),
            lease_ids: BTreeSet::new(),
            last_arrival: now,
            position_before: position.clone(),
        });
        open.file.append_encoded_revision(&encoded);
        if revision <= self.before_watch.late.last {
            // The whole range is stored, also the revisions that will be in later files.
            open.file.header.add_late_revisions(self.before_watch.late);
        } else if now > position.recorded_until + MAX_TIME_SINCE_CHECK {
            let late = LateRevisions { first: revision, last: revision, written_after: position.recorded_until };
            open.file.header.add_late_revisions(late);
        }
        position.add_next_revision(&encoded);
        open.lease_ids.extend(received.changes.iter().map(|change| change.lease).filter(|lease| *lease != 0));
        open.last_arrival = now;
        let arrivals = &mut open.file.header.arrivals;
        if arrivals.last().is_none_or(|(_, last)| now.saturating_sub(*last) >= ARRIVAL_STEP) {
            arrivals.push((revision, now));
        }
        Ok(())
    }

    /// Lets the next connection begin a new history. Returns the reason to end the current connection.
    fn reconnect_with_new_history(&mut self, reason: GapReason, message: String) -> ConnectionEndReason {
        self.restart_reason = Some((reason, message.clone()));
        ConnectionEndReason::Reconnect(message)
    }

    /// Completes the unfinished file, and queues it for the writer thread. Does nothing if there were no changes.
    ///
    /// Without a connection, the times to live of its leases are requested later, and stored in the next file.
    async fn complete_and_queue_unfinished_file(&mut self, connection: Option<&Connection>) -> RecordingResult<()> {
        let (Some(open), Some(position)) = (self.unfinished_file.take(), &mut self.position) else { return Ok(()) };
        let UnfinishedFile { mut file, lease_ids, last_arrival, position_before, .. } = open;
        let (header, previous_id) = (&mut file.header, position.last_file_id);
        header.compactions.extend(Some(position.compaction).filter(|compaction| compaction.revision > 0));
        self.lease_ids_without_ttl.extend(lease_ids);
        let mut last_compaction = None;
        if let Some(connection) = connection {
            header.leases = connection.fetch_granted_ttls_until_failure(&self.lease_ids_without_ttl).await;
            self.lease_ids_without_ttl.retain(|id| !header.leases.contains_key(id));
            last_compaction = connection.find_last_compaction(position.compaction.revision).await.ok();
        }
        let RevisionsToCatchUp { late, can_lack_deletions } = self.before_watch;
        let may_have_been_compacted = last_compaction.is_none_or(|compacted| compacted >= late.first);
        if can_lack_deletions && header.first_revision <= late.last && may_have_been_compacted {
            position.go_back_to(position_before);
            self.hashes.discard_hashes();
            if last_compaction.is_none() {
                // The changes can't be checked now, so the next connection receives them again.
                return Err(ConnectionEndReason::Reconnect("the last compaction is unknown; reconnecting".to_owned()));
            }
            let message = "a compaction may have removed deletions before they were received".to_owned();
            return Err(self.reconnect_with_new_history(GapReason::Compacted, message));
        }
        if position.set_compaction_if_newer(last_compaction.unwrap_or_default()) {
            header.compactions.push(position.compaction);
            self.hashes.require_hash();
        }
        header.has_all_compactions = last_compaction.is_some();
        header.hashes = self.hashes.take_new_hashes();
        let first_arrival = header.arrivals.first().map_or(last_arrival, |(_, arrival)| *arrival);
        let name = ChangeFileName {
            last_arrival: last_arrival / 1000,
            first_arrival: first_arrival / 1000,
            first_revision: header.first_revision,
            last_revision: header.last_revision,
            previous_id,
            id: ChangeFileId::generate(),
            is_encrypted: !self.options.backup.recipients.is_empty(),
        };
        position.last_file_id = name.id;
        self.last_completed = Some((self.history, name.last_revision));
        self.unqueued_file = Some(UnwrittenFile { name, file, history: self.history });
        match timeout(MAX_QUEUE_WAIT, self.writer.queue_file(&mut self.unqueued_file)).await {
            Ok(queued) => Ok(queued?),
            Err(_) => {
                Err(ConnectionEndReason::Reconnect("the repository is slower than the cluster; pausing".to_owned()))
            }
        }
    }

    /// If the recording status is due, queues all received changes for the writer thread, and then the status.
    async fn queue_changes_and_status_if_due(&mut self, connection: &Connection) -> RecordingResult<()> {
        let status = self.position.as_ref().and_then(HistoryPosition::get_status_to_write);
        if let Some(status) = status.filter(|_| Instant::now() >= self.next_status && self.writer.has_room_in_queue()) {
            self.complete_and_queue_unfinished_file(Some(connection)).await?;
            if self.writer.queue_status_if_room(status)
                && let Some(position) = &mut self.position
            {
                position.set_status_queued();
                self.next_status = Instant::now() + STATUS_INTERVAL;
            }
        }
        Ok(())
    }

    fn handle_backup_result(&mut self, result: Result<ScheduledBackupOutcome>) -> RecordingResult<()> {
        match result {
            Ok(ScheduledBackupOutcome::NotDue(remaining)) => self.backups.schedule_after_success(remaining),
            Ok(ScheduledBackupOutcome::Complete(report)) => {
                self.progress.delay_cancellation();
                (self.notify)(format!("backup: {}", report.path.display()));
                report.warnings.iter().for_each(|warning| (self.notify)(format!("warning: {warning}")));
                self.has_started = true;
                self.backup_failure = None;
                if !self.backups.is_backup_required() {
                    self.mark_backed_up(report.manifest.revision);
                }
                self.backups.schedule_after_success(self.options.backup_interval);
            }
            Err(Error::Interrupted) => return Err(ConnectionEndReason::Cancelled),
            Err(error) if !self.has_started => return Err(ConnectionEndReason::Failed(error)),
            Err(error) => {
                let has_backup = self.position.as_ref().is_none_or(|position| position.has_backup);
                let pause = self.backups.schedule_after_failure(has_backup);
                (self.notify)(format!("the backup has failed: {error}; trying again in {} seconds", pause.as_secs()));
                self.backup_failure = Some(error.to_string());
            }
        }
        if let Some(position) = self.position.as_mut().filter(|_| !self.backups.is_backup_required()) {
            position.has_backup = true;
        }
        Ok(())
    }

    /// Notes that the current history has a backup with this revision.
    fn mark_backed_up(&mut self, revision: i64) {
        self.restorable = Some((self.history, revision));
        if let Some(position) = &mut self.position {
            position.has_backup = true;
        }
    }
}

#[cfg(test)]
mod tests;

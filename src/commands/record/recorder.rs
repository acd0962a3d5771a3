//! The connection loop: watches one endpoint after the other, and passes the changes through a [`FileBuilder`] to the
//! thread that writes them.

mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::background_work::{BackgroundWork, wait_for};
use super::backups::{Backups, Outcome};
use super::builder::{Answers, Discarded, FileBuilder, Moment};
use super::connection_end::{ConnectionEnd, ConnectionFailures, RecordingResult};
use super::delayed_cancellation::{Cancelled, DelayedCancellation, TICK};
use super::lookup;
use super::member_hash::HashSchedule;
use super::position::{Gap, Position};
use super::saved_time::SavedTime;
use super::writer::Writer;
use super::{JobEvent, JobFunction, Notice, NoticeFunction, RecordingOptions, now};
use crate::base::error::{Error, Result};
use crate::base::facts::{AuthStatus, Member};
use crate::base::hex::hex_id;
use crate::base::problem::ProblemId;
use crate::base::progress::{Progress, ProgressStage};
use crate::base::version::EtcdVersion;
use crate::client::{
    Connection, EndpointConnector, EndpointUrl, KeySpaceWatch, RequestFailure, WatchMessage, all_failed,
};
use crate::commands::backup::BackupReport;
use crate::commands::backup::history::READ_KEY;
use crate::repository::changes::{COMPARED_REVISIONS, GapReason};
use crate::repository::history::HistoryId;
use crate::repository::{Repository, explain_denied_listing};
use crate::storage::Location;
use crate::storage::encryption::Recipients;

/// Time between two reads that check whether the watch still receives all changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time between two writes of the recording status.
const STATUS_INTERVAL: Duration = Duration::from_mins(1);

/// Maximum wait for room in the queue of files. After it, the watch is ended until the queue has room again.
const MAX_QUEUE_WAIT: Duration = Duration::from_secs(5);

/// Time limit for the state of authentication. The request needs a quorum, and must not stall the watch.
const AUTH_TIMEOUT: Duration = Duration::from_secs(2);

/// A running request for the times to live of leases: the asked ids, and the answers.
type TtlRequest = BackgroundWork<(BTreeSet<i64>, BTreeMap<i64, i64>)>;

pub(super) struct Recorder {
    location: Location,
    options: RecordingOptions,
    connector: EndpointConnector,
    progress: Arc<DelayedCancellation>,
    notify: NoticeFunction,
    on_event: JobFunction,
    builder: FileBuilder,
    writer: Writer,
    backups: Backups,
    hashes: HashSchedule,
    saved_time: SavedTime,
    failures: ConnectionFailures,
    /// Reason why the next connection must begin a new recording.
    gap: Option<Gap>,
    next_status: Instant,
    /// Time at which an idle cluster is asked for the state of authentication.
    next_auth: Instant,
    /// True once the changes have a backup. Until then, an error stops the recorder, so that the user sees it at once.
    has_started: bool,
    /// Newest revision of the cluster when the recorder was cancelled.
    final_revision: Option<i64>,
    /// The last revision that was read from the cluster, and the Unix time in milliseconds just before.
    last_read: (i64, u64),
    /// The members at the last connection. Empty if a proxy hides them.
    members: Vec<Member>,
    /// `Some` if the watch asks for fragments. Up to this revision, the changes may not fit into one message.
    fragments_until: Option<i64>,
    /// The number of the last recording with a backup, and a revision of it that is saved.
    restorable: Option<(u64, i64)>,
    max_stop_time: Duration,
}

impl Recorder {
    /// Reads the end of the last recording, and starts the thread that writes new changes. Connects to no server.
    pub(super) fn start(
        location: &Location,
        options: &RecordingOptions,
        progress: Arc<DelayedCancellation>,
        notify: NoticeFunction,
        on_event: JobFunction,
    ) -> Result<Self> {
        options.backup.check()?;
        let recipients = Recipients::parse(&options.backup.recipients)?;
        let connector = EndpointConnector::new(&options.backup.access)?.require_leader();
        let is_encrypted = !recipients.is_empty();
        let repository = Repository::open(location);
        repository.check_mounted()?;
        if options.backup.lacks_recipient() && repository.is_encrypted().map_err(explain_denied_listing)? {
            return Err(repository.plaintext_error());
        }
        let mut backups = Backups::new(&repository, options, progress.clone(), Arc::clone(&on_event));
        let (position, last_file, gap) = match lookup::resume(&repository, is_encrypted) {
            Ok(lookup::Resumed { position, last_file, bases }) => {
                let has_backup = backups.note_bases(&bases, &notify);
                (position.with_backup(has_backup), Some(last_file), None)
            }
            Err(gap) => (Position::default(), None, Some(gap)),
        };
        Ok(Self {
            location: location.clone(),
            options: options.clone(),
            connector,
            writer: Writer::start(&repository, recipients, last_file, Arc::clone(&notify), Arc::clone(&on_event))?,
            progress,
            notify,
            on_event,
            restorable: position.has_backup.then_some((0, position.last_revision)),
            builder: FileBuilder::new(position, 0, is_encrypted),
            backups,
            hashes: HashSchedule::new(),
            saved_time: SavedTime::default(),
            failures: ConnectionFailures::default(),
            gap,
            next_status: Instant::now(),
            next_auth: Instant::now(),
            has_started: false,
            final_revision: None,
            last_read: (0, 0),
            members: Vec::new(),
            fragments_until: None,
            max_stop_time: stop::MAX_STOP_TIME,
        })
    }

    /// Receives changes from one endpoint after the other, until the progress callback cancels the recorder, or its login
    /// keeps being denied.
    async fn receive(&mut self) -> Result<()> {
        let endpoints = self.connector.endpoints().to_vec();
        let mut first_failures = Vec::new();
        let mut attempts_after_stop = 0;
        for endpoint in endpoints.iter().cycle() {
            attempts_after_stop += usize::from(self.progress.is_requested());
            log::debug!("recording from {endpoint}");
            let end = Box::pin(self.record_from(endpoint)).await.err().unwrap_or(ConnectionEnd::Cancelled);
            // A running watch is still served after authentication was enabled.
            let lacks_user = matches!(&end, ConnectionEnd::Disconnected(failure) if failure.is_user_missing());
            // The received changes are written now, because the next connection may take long.
            self.end_watch(lacks_user.then_some(AuthStatus::ENABLED));
            let pause = self.failures.add(endpoint, &end, endpoints.len());
            let had_fragments = self.fragments_until.take().is_some();
            match end {
                ConnectionEnd::Cancelled => break,
                ConnectionEnd::Disconnected(failure) if failure.is_oversized() && !had_fragments => {
                    log::info!("{endpoint}: the changes are too large for one message; asking for fragments");
                    self.fragments_until = Some(self.last_read.0.max(self.builder.position.last_revision));
                    continue;
                }
                ConnectionEnd::CaughtUp => continue,
                ConnectionEnd::Failed(error) => return Err(error),
                ConnectionEnd::Disconnected(failure) if !self.has_started => {
                    first_failures.push((endpoint.to_string(), failure));
                    if first_failures.len() >= endpoints.len() {
                        return Err(all_failed(&first_failures));
                    }
                }
                ConnectionEnd::OtherCluster(error) if !self.has_started => return Err(error),
                ConnectionEnd::OtherCluster(error) => {
                    self.failures.report_refusal(&self.notify, format!("{endpoint}: {error}; trying again"));
                }
                ConnectionEnd::Disconnected(failure) => self.note_disconnection(endpoint, &failure),
                ConnectionEnd::Reconnect(reason) => {
                    (self.notify)(Notice::Warning(ProblemId::RecordingInterrupted), reason);
                }
            }
            if attempts_after_stop >= endpoints.len() || self.failures.is_locked_out() {
                break;
            }
            log::debug!("the next attempt begins in {:.1} s", pause.as_secs_f64());
            let wait = async {
                let end = Instant::now() + pause;
                self.writer.flush().await?;
                while Instant::now() < end && !self.progress.is_requested() {
                    sleep(TICK).await;
                }
                Ok::<_, Error>(())
            };
            match self.progress.run(wait).await {
                Ok(flushed) => flushed?,
                Err(Cancelled) => break,
            }
        }
        Ok(())
    }

    fn note_disconnection(&mut self, endpoint: &EndpointUrl, failure: &RequestFailure) {
        self.failures.report(&self.notify, format!("{endpoint}: {failure}; reconnecting"));
        if failure.is_oversized() {
            let gap = Gap::new(GapReason::TooFarBehind, "a single revision has more than 256 MiB of changes");
            // This revision can be one of the last.
            self.gap = Some(Gap { overlap: 0, ..gap });
        }
    }

    /// Connects to an endpoint, and records changes until the connection ends.
    async fn record_from(&mut self, endpoint: &EndpointUrl) -> RecordingResult<()> {
        // The certificates may have been renewed since the last connection. While this happens, they may be unreadable.
        if let Ok(connector) = EndpointConnector::new(&self.options.backup.access) {
            self.connector = connector.require_leader();
        }
        let progress = Arc::clone(&self.progress);
        let (mut connection, mut watch) = progress.run(Box::pin(self.connect(endpoint))).await??;
        let mut ticks = interval(TICK.min(self.options.max_delay));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last_message, mut last_check) = (Instant::now(), Instant::now());
        let mut ttls: TtlRequest = None;
        loop {
            let may_pause = ttls.is_none();
            tokio::select! {
                message = watch.next_message(may_pause) => {
                    last_message = Instant::now();
                    self.add_message(message?, &connection).await?;
                }
                _ = ticks.tick() => {
                    if self.writer.has_ended() {
                        return Ok(());
                    }
                    if self.should_stop(&mut connection).await? {
                        self.seal(&connection).await?;
                        return self.finish_leases(&connection, &mut ttls).await;
                    }
                    if self.builder.position.has_backup {
                        self.hashes.start_due(&self.builder.position, &self.options.backup.access, Instant::now());
                    }
                    // While the queue is full, the file stays open, because a long wait for room would end the watch.
                    if self.writer.has_room() && self.builder.is_due(Instant::now(), self.options.max_delay) {
                        self.seal(&connection).await?;
                    }
                    if last_check.elapsed() >= CHECK_INTERVAL {
                        last_check = Instant::now();
                        self.check_watch(&mut connection, last_message).await?;
                    }
                }
                (asked, answers) = wait_for(&mut ttls) => self.builder.add_ttls(&asked, answers),
                outcome = self.backups.wait() => self.note_outcome(outcome)?,
                () = self.hashes.wait() => {}
            }
            self.flush().await?;
            self.ask_for_leases(&connection, &mut ttls);
        }
    }

    /// Connects to an endpoint, and starts a watch. Begins a new recording if the last one can't be continued.
    async fn connect(&mut self, endpoint: &EndpointUrl) -> RecordingResult<(Connection, KeySpaceWatch)> {
        let mut connection = Box::pin(self.connector.connect(endpoint)).await?;
        let read_at = now().unix_millis;
        let newest = connection.pin_cluster(READ_KEY).await?;
        let cluster_id = hex_id(connection.cluster_id());
        let is_same_cluster = self.builder.position.cluster_id == cluster_id;
        if !is_same_cluster || !self.backups.has_admitted() {
            // Nothing is written to the repository of another cluster.
            let members = match connection.local_member_list().await {
                Err(_) if is_same_cluster => Vec::new(),
                list => list?.members,
            };
            self.backups.admit(&cluster_id, members).await?;
        }
        self.last_read = (newest, read_at);
        if let Ok(list) = connection.local_member_list().await {
            self.members = list.into_members();
        }
        let status = connection.status().await.ok();
        let raft_index = status.as_ref().map_or(0, |status| status.raft_index);
        let position = &self.builder.position;
        // The known compaction is ignored after a restore, because the cluster can't be read at its revision.
        let new_log = position.find_new_log(raft_index);
        let is_known =
            is_same_cluster && newest >= position.highest_revision() && self.gap.is_none() && new_log.is_none();
        let compaction = connection.last_compaction(if is_known { position.compaction.revision } else { 0 }).await?;
        let gap = self.gap.clone().or_else(|| position.find_gap(&cluster_id, newest, compaction)).or(new_log);
        let history = self.choose_history(&connection, gap.as_ref()).await;
        if let Some(gap) = gap {
            let last_revision = (newest - gap.overlap).max(compaction).max(1);
            self.begin_recording(Position::start(cluster_id, last_revision, newest, compaction, gap.reason), &gap);
        } else {
            if self.has_started {
                // A backup may have noticed a restore while there was no connection.
                self.backups.check_soon();
            } else {
                (self.notify)(Notice::Info, format!("recording continues after revision {}", position.last_revision));
            }
            self.has_started |= position.has_backup;
            if self.has_started {
                self.progress.delay();
            }
            if self.builder.position.set_compaction(compaction) {
                self.hashes.require_hash();
            }
        }
        self.builder.position.history = history;
        self.builder.position.mark_raft_index(raft_index, newest);
        self.note_auth(read_auth(&connection).await);
        let version = status.and_then(|status| EtcdVersion::parse(&status.version));
        let can_lack_deletions = version.is_none_or(EtcdVersion::loses_deletions);
        let first_revision = self.builder.start_watch(newest, read_at, can_lack_deletions);
        let watch = connection.watch_all(first_revision, self.fragments_until.is_some()).await?;
        Ok((connection, watch))
    }

    /// Returns the history of the cluster. Without a gap, the watch compares the cluster with the last recorded changes.
    async fn choose_history(&self, connection: &Connection, gap: Option<&Gap>) -> Option<HistoryId> {
        let own = self.builder.position.history;
        if gap.is_none() && (own.is_some() || self.has_started) {
            return own;
        }
        let is_restored = gap.is_some_and(|gap| gap.reason == GapReason::ClusterRestored);
        self.backups.find_history(connection, own.filter(|_| is_restored)).await
    }

    fn begin_recording(&mut self, position: Position, gap: &Gap) {
        let is_encrypted = !self.options.backup.recipients.is_empty();
        self.builder = FileBuilder::new(position, self.builder.number + 1, is_encrypted);
        (self.gap, self.final_revision) = (None, None);
        self.hashes.discard();
        self.backups.begin_recording(&gap.message, &self.notify);
    }

    /// Lets the next connection begin a new recording. Returns the reason to end this connection.
    fn end_recording(&mut self, gap: Gap) -> ConnectionEnd {
        ConnectionEnd::Reconnect(self.gap.insert(gap).message.clone())
    }

    async fn add_message(&mut self, message: WatchMessage, connection: &Connection) -> RecordingResult<()> {
        let revisions = match message {
            WatchMessage::Revisions(revisions) => revisions,
            WatchMessage::Compacted { compact_revision } => {
                let reason =
                    format!("{}: revision {compact_revision} was compacted; reconnecting", connection.endpoint());
                return Err(ConnectionEnd::Reconnect(reason));
            }
        };
        for received in revisions {
            self.builder.add(&received, now()).map_err(|gap| self.end_recording(gap))?;
            self.backups.note_changes(&received);
            if self.builder.is_full() {
                self.seal(connection).await?;
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Starts a due job, and reports the progress. Returns true if the recorder was cancelled, and has reached the
    /// revision that the cluster had then, or has no time left.
    async fn should_stop(&mut self, connection: &mut Connection) -> RecordingResult<bool> {
        if self.has_started {
            self.progress.mark_started();
        }
        // A recording without a backup can't be restored. So its backup is started even after a cancellation.
        self.backups.start_due(&self.builder, &self.writer, &self.members, self.progress.is_requested(), &self.notify);
        if !self.progress.proceed(ProgressStage::Receive, self.writer.written_size(), None) {
            return Ok(true);
        }
        if self.progress.is_requested() && self.final_revision.is_none() {
            let read_at = now().unix_millis;
            let newest = self.progress.run(connection.pin_cluster(READ_KEY)).await??;
            (self.final_revision, self.last_read) = (Some(newest), (newest, read_at));
        }
        Ok(self.final_revision.is_some_and(|newest| self.builder.position.covered() >= newest))
    }

    /// Reads the newest revision of the cluster, and ends the connection if the watch no longer receives all changes.
    /// `last_message` is the time of the last message of the watch. Also adds the recording status if it is due.
    async fn check_watch(&mut self, connection: &mut Connection, last_message: Instant) -> RecordingResult<()> {
        let Moment { instant, unix_millis } = now();
        let newest = connection.pin_cluster(READ_KEY).await?;
        self.last_read = (newest, unix_millis);
        if self.failures.clear() {
            (self.notify)(Notice::Info, format!("{}: connected; recording continues", connection.endpoint()));
        }
        self.builder.position.await_revision(newest, unix_millis);
        self.report_saved_time();
        if instant >= self.next_status && self.builder.position.has_status() && self.writer.has_room() {
            self.seal(connection).await?;
            self.builder.add_status();
            self.next_status = instant + STATUS_INTERVAL.min(self.backups.check_interval());
        }
        if instant >= self.next_auth {
            self.note_auth(read_auth(connection).await);
        }
        // The next watch receives the compared revisions again, so it must begin after the large ones.
        if self.fragments_until.is_some_and(|last| self.builder.position.last_revision > last + COMPARED_REVISIONS) {
            self.seal(connection).await?;
            return Err(ConnectionEnd::CaughtUp);
        }
        match self.builder.position.watch_problem(newest, last_message.elapsed()) {
            Some(problem) => {
                Err(ConnectionEnd::Reconnect(format!("{}: {problem}; reconnecting", connection.endpoint())))
            }
            None => Ok(()),
        }
    }

    /// Reports how far the writer has got, so that a monitor notices a store that hangs, or is too slow.
    fn report_saved_time(&mut self) {
        let (number, position) = (self.builder.number, &self.builder.position);
        self.saved_time.add(number, position.covered(), position.recorded_until);
        let written = self.writer.written().last_revision(number).max(position.base);
        if let Some(until) = self.saved_time.advance(written) {
            (self.on_event)(JobEvent::Saved { until, has_backup: position.has_backup });
        }
    }

    /// Seals the open file with what the cluster answers now.
    async fn seal(&mut self, connection: &Connection) -> RecordingResult<()> {
        if !self.builder.can_seal() {
            return Ok(());
        }
        let compaction = connection.last_compaction(self.builder.position.compaction.revision);
        let (compaction, auth) = tokio::join!(compaction, read_auth(connection));
        self.seal_with(compaction.ok(), auth).map_err(|discarded| match discarded {
            Discarded::Unchecked => ConnectionEnd::Reconnect("the last compaction is unknown; reconnecting".to_owned()),
            Discarded::Compacted => {
                let message = "a compaction may have removed deletions before they were received";
                self.end_recording(Gap::new(GapReason::Compacted, message))
            }
        })
    }

    fn seal_with(&mut self, compaction: Option<i64>, auth: Option<AuthStatus>) -> std::result::Result<(), Discarded> {
        let known = self.builder.position.compaction;
        self.note_auth(auth);
        let hashes = self.hashes.take_new();
        self.builder.seal(Answers { compaction, auth, hashes }).inspect_err(|_| self.hashes.discard())?;
        if self.builder.position.compaction != known {
            self.hashes.require_hash();
        }
        Ok(())
    }

    fn note_auth(&mut self, auth: Option<AuthStatus>) {
        self.next_auth = Instant::now() + self.backups.check_interval();
        if auth.is_some_and(|auth| self.builder.position.set_auth(auth)) {
            self.backups.want("users, roles or authentication have changed", &self.notify);
        }
    }

    /// Passes all received changes to the writer, without asking the cluster.
    fn end_watch(&mut self, auth: Option<AuthStatus>) {
        // Discarded changes are received again by the next watch, or are reported at the stop.
        if self.builder.can_seal() {
            let _ = self.seal_with(None, auth);
        }
        self.builder.end_watch();
        self.pass_ready();
    }

    /// Starts a request for the leases that the oldest sealed file waits for, unless one is running.
    fn ask_for_leases(&self, connection: &Connection, request: &mut TtlRequest) {
        if request.is_some() {
            return;
        }
        let asked = self.builder.wanted_leases();
        if !asked.is_empty() {
            let connection = connection.clone();
            *request = Some(Box::pin(async move {
                let answers = connection.granted_ttls(&asked).await;
                (asked, answers)
            }));
        }
    }

    /// Waits until no sealed file lacks the time to live of a lease.
    async fn finish_leases(&mut self, connection: &Connection, request: &mut TtlRequest) -> RecordingResult<()> {
        loop {
            self.flush().await?;
            self.ask_for_leases(connection, request);
            if request.is_none() {
                return Ok(());
            }
            let (asked, answers) = wait_for(request).await;
            self.builder.add_ttls(&asked, answers);
        }
    }

    fn pass_ready(&mut self) {
        while let Some(output) = self.builder.pop_ready() {
            self.writer.push(output);
        }
    }

    /// Moves all ready files into the queue of the writer thread.
    async fn flush(&mut self) -> RecordingResult<()> {
        self.pass_ready();
        let too_slow = |_| ConnectionEnd::Reconnect("the repository is slower than the cluster; pausing".to_owned());
        Ok(timeout(MAX_QUEUE_WAIT, self.writer.flush()).await.map_err(too_slow)??)
    }

    fn note_outcome(&mut self, outcome: Outcome) -> RecordingResult<()> {
        match outcome {
            Outcome::Backup(Ok(report)) => {
                let is_own = !self.backups.is_required();
                self.note_backup(&report);
                if is_own && report.history.zip(self.builder.position.history).is_some_and(|(new, old)| new != old) {
                    return Err(self.end_recording(Gap::new(GapReason::RecorderStarted, lookup::NEW_HISTORY)));
                }
            }
            Outcome::Backup(Err(Error::Interrupted)) => return Err(ConnectionEnd::Cancelled),
            // After an exit, each restart of the service would store the corrupt database again.
            Outcome::Backup(Err(error)) if error.is_damage() => {
                self.backups.note_failure(&error, &self.notify);
                self.progress.delay();
                self.has_started = true;
            }
            Outcome::Backup(Err(error)) if !self.has_started => return Err(ConnectionEnd::Failed(error)),
            // Change files are plaintext too, and no look at the repository comes before an overdue backup.
            Outcome::Backup(Err(error @ Error::InvalidArgument { .. }))
                if self.options.backup.lacks_recipient()
                    && Repository::open(&self.location).is_encrypted().unwrap_or(true) =>
            {
                return Err(ConnectionEnd::Failed(error));
            }
            Outcome::Backup(Err(error)) => self.backups.note_failure(&error, &self.notify),
            // The check was about the recording before this one.
            Outcome::Check(_) if self.backups.is_required() => {}
            Outcome::Check(Ok(lookup::Findings { refusal: Some(error), .. })) => {
                return Err(ConnectionEnd::Failed(error));
            }
            Outcome::Check(Ok(lookup::Findings { is_superseded: true, .. })) => {
                self.backups.note_failed_check();
                return Err(self.end_recording(Gap::new(GapReason::RecorderStarted, lookup::NEW_HISTORY)));
            }
            Outcome::Check(Ok(lookup::Findings { bases, rival, .. })) => {
                if let Some(rival) = rival {
                    self.backups.note_rival(&rival, &self.builder.position.cluster_id, &self.notify)?;
                }
                if !self.backups.note_bases(&bases, &self.notify) {
                    (self.builder.position.has_backup, self.restorable) = (false, None);
                }
            }
            Outcome::Check(Err(_)) => self.backups.note_failed_check(),
        }
        Ok(())
    }

    fn note_backup(&mut self, report: &BackupReport) {
        self.progress.delay();
        self.has_started = true;
        (self.notify)(Notice::Info, format!("backup: {}", report.path.display()));
        for warning in report.warnings.iter() {
            (self.notify)(Notice::Warning(warning.id), format!("warning: {warning}"));
        }
        if let Some(error) = report.include_error.as_ref().filter(|_| !self.options.has_job) {
            (self.notify)(
                Notice::Warning(ProblemId::IncludeFailed),
                format!("error: the data is saved, but {error} [include-failed]"),
            );
        }
        if self.backups.note_backup(report, &self.builder.position, &self.notify) {
            self.builder.position.history = self.builder.position.history.or(report.history);
            self.mark_backed_up(report.manifest.revision);
        }
    }

    /// Notes that the current recording has a backup with this revision.
    fn mark_backed_up(&mut self, revision: i64) {
        self.restorable = Some((self.builder.number, revision));
        self.builder.position.has_backup = true;
    }
}

/// Returns the state of authentication, or `None` if the cluster does not report it in time.
async fn read_auth(connection: &Connection) -> Option<AuthStatus> {
    timeout(AUTH_TIMEOUT, Box::pin(connection.auth_status())).await.ok()?.ok()?
}

#[cfg(test)]
pub(super) mod tests;

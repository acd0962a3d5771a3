//! Runs the jobs of the [`BackupSchedule`] on separate threads, so that the recorder never waits for a slow repository.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::{Instant, timeout};

use super::background_work::{BackgroundWork, CancellableThread, wait_for};
use super::backup_schedule::{BackupSchedule, Job};
use super::builder::FileBuilder;
use super::connection_end::{ConnectionEnd, RecordingResult};
use super::lookup::{self, Findings, Rival};
use super::new_keys::NewKeys;
use super::position::Position;
use super::writer::Writer;
use super::{JobEvent, JobFunction, Notice, NoticeFunction, RecordingOptions, now};
use crate::base::error::{Error, Result};
use crate::base::facts::{Member, clusters_differ};
use crate::base::hex::hex_id;
use crate::base::problem::ProblemId;
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::base::threads::{CancelFlag, cancel_flag};
use crate::client::{Connection, ReceivedRevision};
use crate::commands::backup::history::observe;
use crate::commands::backup::{BackupOptions, BackupReport, backup, note_unknown_history};
use crate::repository::history::{HistoryId, Lineage};
use crate::repository::timeline::{Base, OpenRecording};
use crate::repository::{ClusterIdentity, Repository};

/// Time in which a cancelled backup can delete its incomplete files.
const MAX_CLEANUP_TIME: Duration = Duration::from_secs(10);

/// Time limit for the check whether the repository contains backups of another cluster.
const MAX_CLUSTER_CHECK_TIME: Duration = Duration::from_secs(10);

/// Result of a [`Job`].
pub(super) enum Outcome {
    Backup(Result<Box<BackupReport>>),
    Check(Result<Findings>),
}

/// The backups of a recorder.
pub(super) struct Backups {
    repository: Repository,
    options: BackupOptions,
    progress: Arc<dyn Progress>,
    on_event: JobFunction,
    schedule: BackupSchedule,
    running: BackgroundWork<Outcome>,
    /// Names of the last backups that this recorder has taken during the current recording, or has continued.
    known: Vec<String>,
    /// Unix time from which on no other cluster should write to the repository. `None` until a cluster is admitted.
    alone_since: Option<u64>,
    reported_rival: Option<String>,
    /// The ids of the clusters whose backups the repository has refused. Each reconnection would download them again.
    refused_clusters: BTreeSet<String>,
    new_keys: NewKeys,
    /// Error of the last backup, if it has failed.
    pub(super) failure: Option<String>,
}

impl Backups {
    pub(super) fn new(
        repository: &Repository,
        options: &RecordingOptions,
        progress: Arc<dyn Progress>,
        on_event: JobFunction,
    ) -> Self {
        let (repository, schedule) = (repository.clone(), BackupSchedule::new(options, Instant::now()));
        Self {
            repository,
            options: options.backup.clone(),
            progress,
            on_event,
            schedule,
            running: None,
            known: Vec::new(),
            alone_since: None,
            reported_rival: None,
            refused_clusters: BTreeSet::new(),
            new_keys: NewKeys::default(),
            failure: None,
        }
    }

    pub(super) fn check_interval(&self) -> Duration {
        self.schedule.check_interval
    }

    /// Returns whether the recording needs a backup that was not started yet.
    pub(super) fn is_required(&self) -> bool {
        self.schedule.is_required()
    }

    /// Requests the first backup of a new recording.
    pub(super) fn begin_recording(&mut self, reason: &str, notify: &NoticeFunction) {
        self.known.clear();
        self.require(reason, notify);
    }

    fn require(&mut self, reason: &str, notify: &NoticeFunction) {
        let pause = match self.schedule.require(Instant::now()).as_secs() {
            0 => String::new(),
            seconds => format!("; several were needed in a short time, so it starts in {seconds} seconds"),
        };
        notify(Notice::Info, format!("a new backup is needed, because {reason}{pause}"));
    }

    /// Requests a backup although the recording has a good one.
    pub(super) fn want(&mut self, reason: &str, notify: &NoticeFunction) {
        if self.schedule.want() {
            notify(Notice::Info, format!("a new backup is needed, because {reason}"));
        }
    }

    /// Looks for values with a new encryption key, if the backups may include its configuration.
    pub(super) fn note_changes(&mut self, received: &ReceivedRevision) {
        if !self.options.include.is_empty() {
            self.new_keys.note_changes(received);
        }
    }

    /// Starts the next job in the background, if one is due.
    pub(super) fn start_due(
        &mut self,
        builder: &FileBuilder,
        writer: &Writer,
        members: &[Member],
        is_stopping: bool,
        notify: &NoticeFunction,
    ) {
        if self.running.is_some() {
            return;
        }
        if let Some(name) = self.new_keys.take() {
            self.want(&format!("values are encrypted with the new key {name}"), notify);
        }
        let Some(job) = self.schedule.next_job(Instant::now(), is_stopping) else { return };
        let repository = self.repository.clone();
        self.running = Some(match job {
            Job::Backup => {
                (self.on_event)(JobEvent::BackingUp);
                let backup = back_up(repository, self.options.clone(), Arc::clone(&self.progress));
                Box::pin(async { Outcome::Backup(backup.await.map(Box::new)) })
            }
            Job::Check => {
                let (written, alone_since) = (writer.written(), self.alone_since.unwrap_or(u64::MAX));
                let open = OpenRecording {
                    cluster_id: builder.position.cluster_id.clone(),
                    history: builder.position.history,
                    last_file: written.last_file(builder.number),
                    known_bases: self.known.clone(),
                    is_encrypted: !self.options.recipients.is_empty(),
                    other_status: written.other_status,
                };
                let recorded = (!self.options.allow_other_cluster)
                    .then(|| ClusterIdentity { cluster_id: open.cluster_id.clone(), members: members.to_vec() });
                let lacks_recipient = self.options.lacks_recipient();
                let check = run_on_thread(repository, move |repository| {
                    lookup::check(repository, &open, alone_since, recorded.as_ref(), lacks_recipient)
                });
                Box::pin(async { Outcome::Check(check.await) })
            }
        });
    }

    /// Waits for the result of the running job. Waits forever if there is none.
    pub(super) async fn wait(&mut self) -> Outcome {
        wait_for(&mut self.running).await
    }

    /// Waits a short time until a running backup is complete, or is cancelled and has deleted its incomplete files.
    pub(super) async fn wait_for_last(&mut self) -> Option<Box<BackupReport>> {
        let running = self.running.take().filter(|_| self.schedule.is_backing_up())?;
        let Ok(Outcome::Backup(Ok(report))) = timeout(MAX_CLEANUP_TIME, running).await else { return None };
        Some(report)
    }

    /// Returns whether a new backup was started during the current recording, and is of its history.
    fn is_base(&self, report: &BackupReport, position: &Position) -> bool {
        !self.is_required()
            && !clusters_differ(&report.manifest.cluster_id, &position.cluster_id)
            && report.history.zip(position.history).is_none_or(|(a, b)| a == b)
    }

    /// Notes a complete backup. Returns whether it is a backup of the recording.
    pub(super) fn note_backup(&mut self, report: &BackupReport, position: &Position, notify: &NoticeFunction) -> bool {
        let file_name = report.path.file_name().unwrap_or_default().to_string_lossy();
        let name = file_name.split('.').next().unwrap_or_default().to_owned();
        let is_base = self.is_base(report, position);
        self.failure = None;
        if let Some(needs) = &report.needs {
            self.new_keys.note_backup(needs);
        }
        (self.on_event)(JobEvent::BackedUp(report));
        self.schedule.backed_up(name.clone(), Instant::now());
        if is_base {
            self.known = self.known.pop().into_iter().chain([name]).collect();
        } else if !self.is_required() {
            self.require("the last one is of another cluster or timeline", notify);
        }
        is_base
    }

    pub(super) fn note_failure(&mut self, error: &Error, notify: &NoticeFunction) {
        let now = Instant::now();
        let pause = if error.is_damage() { self.schedule.saved_corrupt(now) } else { self.schedule.failed(now) };
        notify(
            Notice::Warning(ProblemId::BackupFailed),
            format!("the backup has failed: {error}; trying again in {} seconds", pause.as_secs()),
        );
        self.failure = Some(error.to_string());
        (self.on_event)(JobEvent::BackupFailed(error));
    }

    /// Notes the listed backups of the recording. Returns whether one of them is good.
    pub(super) fn note_bases(&mut self, bases: &[Base], notify: &NoticeFunction) -> bool {
        let now = now();
        let has_good = bases.iter().any(|base| base.is_good);
        // A restore without a time or revision uses only the newest backup.
        let bad = bases.iter().rfind(|base| base.created_at <= now.unix_millis / 1000).filter(|base| !base.is_good);
        let reason = bad.map(|bad| format!("the backup {} is bad; 'dcos-etcdctl list' shows why", bad.name));
        if !has_good {
            self.require(reason.as_deref().unwrap_or("the recorded changes have no good backup"), notify);
        } else if let Some(reason) = reason {
            self.want(&reason, notify);
        }
        if self.known.is_empty() {
            self.known.extend(bases.iter().rfind(|base| base.is_good).map(|base| base.name.clone()));
        }
        self.schedule.checked(Some(bases), now);
        has_good
    }

    /// Lets the next look at the repository begin without a pause.
    pub(super) fn check_soon(&mut self) {
        self.schedule.next_check = now().instant;
    }

    /// A store that fails is reported by the next write or backup.
    pub(super) fn note_failed_check(&mut self) {
        self.schedule.checked(None, now());
    }

    /// Notes a second cluster in the repository.
    ///
    /// # Errors
    /// The reason to stop, if the recorded cluster is the newcomer.
    pub(super) fn note_rival(&mut self, rival: &Rival, own_id: &str, notify: &NoticeFunction) -> Result<()> {
        if rival.is_first && !self.options.allow_other_cluster {
            return Err(rival.error(&self.repository, own_id));
        }
        if self.reported_rival.replace(rival.cluster_id.clone()).as_ref() != Some(&rival.cluster_id) {
            notify(
                Notice::Warning(ProblemId::SecondCluster),
                format!(
                    "warning: the cluster {} writes to this repository too, so a restore can give its data; give each \
                 cluster its own repository",
                    rival.cluster_id
                ),
            );
        }
        Ok(())
    }

    /// Returns whether [`admit`](Self::admit) has accepted a cluster.
    pub(super) fn has_admitted(&self) -> bool {
        self.alone_since.is_some()
    }

    /// Returns an error if the repository belongs to another cluster. A repository that can't be read within a few
    /// seconds is accepted, because later checks repeat this.
    pub(super) async fn admit(&mut self, cluster_id: &str, members: Vec<Member>) -> RecordingResult<()> {
        let mut alone_since = now().unix_millis / 1000 + 1;
        if !self.options.allow_other_cluster {
            self.check_members(cluster_id, members).await?;
            let cluster_id = cluster_id.to_owned();
            let check =
                run_on_thread(self.repository.clone(), move |repository| lookup::admit(repository, &cluster_id));
            let checked = timeout(MAX_CLUSTER_CHECK_TIME, check).await;
            alone_since = checked.unwrap_or(Ok(alone_since)).map_err(ConnectionEnd::OtherCluster)?;
        }
        self.alone_since = Some(alone_since);
        Ok(())
    }

    /// Decides and stores the history of a cluster. A history that has `ended` is not continued. Returns `None` if the
    /// repository or the cluster does not answer within a few seconds, because a recording is worth more than its history.
    pub(super) async fn find_history(&self, connection: &Connection, ended: Option<HistoryId>) -> Option<HistoryId> {
        let (cluster_id, is_encrypted) = (hex_id(connection.cluster_id()), !self.options.recipients.is_empty());
        let find = async {
            let read = move |repository: &Repository| Lineage::read(repository, &cluster_id, None, ended);
            let lineage = run_on_thread(self.repository.clone(), read).await?;
            let live =
                observe(connection, &lineage).await.map_err(|failure| failure.into_error(connection.endpoint()))?;
            let store = move |repository: &Repository| {
                let decision = lineage.decide(&live, is_encrypted);
                repository.add_history(&decision, now().unix_millis / 1000).map(|()| decision.entry.history.name)
            };
            run_on_thread(self.repository.clone(), store).await
        };
        let found =
            timeout(MAX_CLUSTER_CHECK_TIME, Box::pin(find)).await.inspect_err(|error| note_unknown_history(error));
        found.ok()?.inspect_err(|error| note_unknown_history(error)).ok()
    }

    async fn check_members(&mut self, cluster_id: &str, members: Vec<Member>) -> RecordingResult<()> {
        let cluster = ClusterIdentity { cluster_id: cluster_id.to_owned(), members };
        let check =
            run_on_thread(self.repository.clone(), move |repository| lookup::check_members(repository, &cluster));
        let checked = timeout(MAX_CLUSTER_CHECK_TIME, check).await.unwrap_or(Ok(()));
        if checked.is_ok() || self.refused_clusters.contains(cluster_id) {
            return checked.map_err(ConnectionEnd::OtherCluster);
        }
        // A backup compares the keys if the members leave a doubt. It also finds the members that a proxy hides.
        match back_up(self.repository.clone(), self.options.clone(), Arc::new(NoProgress)).await {
            Ok(_) => Ok(()),
            // The repository has accepted this snapshot too. Each reconnection would save it again.
            Err(error) if error.is_damage() => Ok(()),
            Err(error @ Error::InvalidArgument { .. }) => {
                self.refused_clusters.insert(cluster_id.to_owned());
                Err(ConnectionEnd::OtherCluster(error))
            }
            Err(error) => Err(ConnectionEnd::Reconnect(error.to_string())),
        }
    }
}

/// Progress of a backup thread. It also cancels the backup when the recorder no longer waits for it.
struct ThreadProgress {
    progress: Arc<dyn Progress>,
    is_cancelled: CancelFlag,
}

impl Progress for ThreadProgress {
    fn proceed(&self, stage: ProgressStage, done_bytes: u64, total_bytes: Option<u64>) -> bool {
        !self.is_cancelled.load(Ordering::Relaxed) && self.progress.proceed(stage, done_bytes, total_bytes)
    }
}

/// Takes a backup. If the returned future is dropped, the backup is cancelled.
async fn back_up(repository: Repository, options: BackupOptions, progress: Arc<dyn Progress>) -> Result<BackupReport> {
    let work = move |repository: &Repository| {
        let progress = Arc::new(ThreadProgress { progress, is_cancelled: cancel_flag() });
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::io("backing up to", &repository.location().to_path()))?;
        let result = runtime.block_on(Box::pin(backup(repository.location(), &options, progress)));
        // The runtime ends in the background, because it would otherwise wait for DNS requests that get no answer.
        runtime.shutdown_background();
        result
    };
    run_on_thread(repository, work).await
}

/// Runs `work` on a new thread. If the returned future is dropped, the thread is cancelled.
async fn run_on_thread<T: Send + 'static>(
    repository: Repository,
    work: impl FnOnce(&Repository) -> Result<T> + Send + 'static,
) -> Result<T> {
    let path = repository.location().to_path();
    let thread_error = |error| Error::io("backing up to", &path)(error);
    let thread = CancellableThread::start("dcos-etcd-backup", move || work(&repository)).map_err(thread_error)?;
    thread.wait().await.ok_or_else(|| thread_error(io::Error::other("the backup thread panicked")))?
}

//! Finds out what a backup would do, and writes nothing.

use serde::Serialize;

use super::publish::Publisher;
use super::sender::{SenderChoice, StartedDownload, open_download};
use super::{BackupOptions, SkippedEndpoint, choose_destination, include, locate};
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::NoProgress;
use crate::client::{EndpointConnector, SnapshotStream};
use crate::repository::SNAPSHOT_DIR;
use crate::snapshot::verify::{EntryList, ReceivedDatabase, StreamCheck};
use crate::storage::cloud::ObjectUpload;
use crate::storage::disk::check_writable;
use crate::storage::encryption::Recipients;
use crate::storage::{Location, PendingFile};

/// What a backup would save.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BackupPlan {
    /// Format of the file, as its usual extension.
    pub kind: &'static str,
    /// True if the backup would be added to a repository.
    pub is_repository: bool,
    /// The endpoint that would send the snapshot.
    pub endpoint: String,
    /// Endpoints that can't be used, each with the reason.
    pub skipped: Vec<SkippedEndpoint>,
    /// Revision of the sender.
    pub revision: i64,
    /// Size of its database in bytes.
    pub size: u64,
    /// Number of files that would be included.
    pub included_files: usize,
    /// Names the included paths that can't be saved.
    pub include_error: Option<String>,
    /// Warnings about the cluster or the destination.
    #[serde(rename = "problems")]
    pub warnings: Problems,
}

/// Makes the checks with which [`backup`](super::backup) begins. The download is opened and dropped, because only this
/// shows whether the user may take a snapshot. It is read only if its content decides whether the repository takes it.
/// The right to write to an object store is not checked.
///
/// # Errors
/// Those of a backup before its download.
pub async fn plan(location: &Location, options: &BackupOptions) -> Result<BackupPlan> {
    options.check()?;
    let connector = EndpointConnector::new(&options.access)?;
    Recipients::parse(&options.recipients)?;
    let location = &locate(location, options)?;
    let (format, repository) = choose_destination(location, options)?;
    let is_repository = repository.is_some();
    if is_repository {
        check_repository(location)?;
    } else {
        PendingFile::check(location)?;
        options.check_file(location)?;
    }
    let (included, skipped_files) = include::read(options).await;
    let StartedDownload { stream, mut manifest, skipped, mut warnings, .. } =
        Box::pin(open_download(&connector, options, repository.as_ref(), &SenderChoice::default())).await?;
    manifest.included = included.summary();
    let (_, files) = include::examine(included, options.read_config);
    warnings.push_each(ProblemId::FileSkipped, skipped_files);
    if let Some(repository) = repository {
        let publisher = Publisher::new(repository, options, &manifest)?;
        let mut keys = None;
        // A proxy does not list the members.
        let lacks_members = manifest.members.is_empty() && publisher.admission.has_new_id(&manifest.cluster_id);
        if lacks_members || publisher.admit(&manifest, None).is_err() {
            let mut received = check_snapshot(stream, location).await?;
            manifest.check = Some(received.check);
            if lacks_members {
                manifest.members.clone_from(&received.members);
            }
            keys = received.take_entries().as_ref().map(EntryList::live_keys);
        }
        warnings.extend(publisher.admit(&manifest, keys.as_deref())?);
        warnings.extend(publisher.review(&manifest, None, None).danger.map(|danger| danger.warning()));
        let (_, holds) = publisher.review_files(&files, &manifest, true);
        warnings.extend(holds.iter().filter_map(|hold| publisher.warn_about_files(hold)));
        warnings.extend(publisher.warnings());
    } else {
        warnings.extend(options.warn_about_file(location, format));
    }
    warnings.extend(location.take_warnings());
    let (endpoint, revision, size) = (manifest.endpoint, manifest.revision, manifest.size);
    let (included_files, include_error) = (files.included.saved.len(), include::error(&files.included));
    Ok(BackupPlan {
        kind: format.extension(),
        is_repository,
        endpoint,
        skipped,
        revision,
        size,
        included_files,
        include_error,
        warnings,
    })
}

async fn check_snapshot(mut stream: SnapshotStream, location: &Location) -> Result<ReceivedDatabase> {
    let mut check = StreamCheck::default();
    while let Some(chunk) = stream.next_chunk().await? {
        check.feed(&chunk);
    }
    ReceivedDatabase::new(check, &location.to_path(), stream.database_len(), &NoProgress)
}

/// Checks the place of a new archive. On a disk, that is the nearest directory that exists, because a backup creates
/// the missing ones.
fn check_repository(location: &Location) -> Result<()> {
    let snapshots = location.join(SNAPSHOT_DIR);
    if let Some(remote) = snapshots.join("dry-run").as_remote() {
        return ObjectUpload::probe(remote).map(drop);
    }
    let path = std::path::absolute(snapshots.to_path()).map_err(Error::io("accessing", &location.to_path()))?;
    check_writable(path.ancestors().find(|one| one.exists()).unwrap_or(&path))
}

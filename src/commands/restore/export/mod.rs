//! Chooses and verifies the data for a whole cluster, and makes one archive of it, from which every member is restored.
//!
//! The archive is not encrypted, and has a hash for each block. So the members need no private key and no access to the
//! repository, and they extract it with several threads. A backup of this program is such an archive already, and is only
//! copied. Other data is packed when the caller asks for it, which a preview does not.
//!
//! Options such as `--prefix` are applied by the members. The export only tries them, so that their errors and warnings
//! are known before anything is sent.

mod member;
mod pack;

use std::fs::File;
use std::mem;
use std::path::{Path, PathBuf};

use bbolt::{DatabasePatch, Defect, Outline, ReadAt};
use serde::Serialize;

pub use self::member::export_member;
use self::pack::Target;
use super::content::Content;
use super::database::Database;
use super::leased::{Leased, LeasedKeys};
use super::locks::Holder;
use super::options::RewriteOptions;
use super::report::{warn_about_changes, warn_about_quota};
use super::review::{describe_new, read_later};
use super::rewrite::RewriteOutcome;
use crate::base::clock::format_rfc3339;
use crate::base::error::{Error, Result, read_error};
use crate::base::facts::{Member, known_cluster};
use crate::base::option::Choice;
use crate::base::problem::{Problem, Problems};
use crate::base::progress::Progress;
use crate::commands::risks::NewData;
use crate::member::Identity;
use crate::repository::{Policy, Request, Selection, Source, choose};
use crate::snapshot::file::{Manifest, Salvage, SnapshotFile};
use crate::snapshot::schema::{StoredUser, Votes, buckets, read_members};
use crate::snapshot::verify::{self, Needs, Scanned, StreamCheck, VerifiedSnapshot, with_temp_file};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Options of an export. They mean the same as in [`RestoreOptions`](super::RestoreOptions).
#[derive(Debug, Clone, Default)]
pub struct ExportOptions {
    /// `--at`. Without it and without a revision, a repository gives the newest data that can be restored.
    pub at: Option<u64>,
    /// `--skip-hash-check`.
    pub skip_hash_check: bool,
    /// `--identity`.
    pub identities: Identities,
    /// The options that the members apply.
    pub rewrite: RewriteOptions,
    /// `--user`: the name and the password with which the result is to be checked.
    pub user: Option<(String, String)>,
}

/// Describes the data that the members get from an exported archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Export {
    /// The file, the repository or the data directory from which the data comes.
    #[serde(skip)]
    pub path: PathBuf,
    /// The restored revision, before it is raised.
    pub revision: i64,
    /// The value of `--revision` for the members, if the archive has later revisions too.
    pub cut_revision: Option<i64>,
    /// Time at which the cluster had this data, if it is known.
    pub time: Option<String>,
    /// Id of the cluster that had this data, if it is known.
    pub cluster_id: Option<String>,
    /// Why the data does not let the user of the options in as root.
    pub login_error: Option<&'static str>,
    /// Members of the old cluster.
    pub members: Vec<Member>,
    /// The votes in the database.
    #[serde(skip)]
    pub votes: Votes,
    /// Size of the database in the archive in bytes.
    pub database_size: u64,
    /// Number of live keys before the options are applied. `None` with a `cut_revision`.
    pub key_count: Option<u64>,
    /// True if authentication is enabled after the restore.
    pub auth_enabled: bool,
    /// Highest revision in the source, and in the repository around it.
    pub highest_revision: Option<i64>,
    /// Raft index of the last write in the WAL of an exported member.
    pub last_write_index: Option<u64>,
    /// Raft index at which the data of an exported member ends, or 0. The manifest has it, for a salvage.
    #[serde(skip)]
    pub raft_index: u64,
    /// Term of that entry if it was taken from the WAL, and so may never have been committed. Otherwise 0.
    #[serde(skip)]
    pub raft_term: u64,
    /// Number of writes that were taken from this WAL.
    pub wal_writes: u64,
    /// `Some` if the data was saved from a damaged member.
    pub salvage: Option<Salvage>,
    /// The keys that have a lease, by prefix.
    pub leased_keys: Vec<LeasedKeys>,
    /// What a restored cluster needs besides the data.
    pub needs: Needs,
    /// The first of them that can be locks and are text.
    pub holders: Vec<Holder>,
    /// The facts from which risks follow.
    #[serde(skip)]
    pub new_data: NewData,
    /// The warning that only a snapshot gets, because the data of a member is current.
    #[serde(skip)]
    pub rollback_warning: Option<Problem>,
    /// Warnings about the choice of the data, and about its content.
    #[serde(rename = "problems")]
    pub warnings: Problems,
}

/// Verified data, and the file for its archive.
pub struct ChosenData {
    /// What the members get.
    pub export: Export,
    target: Target,
    /// `None` if the archive was verified as a stream.
    database: Option<VerifiedSnapshot>,
    /// True if `target` has a copy of the backup.
    is_copied: bool,
}

impl ChosenData {
    /// Returns the file with the unpacked database, if there is one. Otherwise the archive is complete.
    pub fn database_file(&self) -> Option<&File> {
        self.database.as_ref().map(|snapshot| snapshot.database().source().file())
    }

    /// Writes the archive, unless the backup is sent as it is.
    pub fn pack(&self, progress: &dyn Progress) -> Result<()> {
        let unpacked = self.database.as_ref().filter(|_| !self.is_copied);
        unpacked.map_or(Ok(()), |snapshot| self.target.write(snapshot, &self.export, progress))
    }
}

/// Chooses the data of a snapshot file or a repository. The empty file `target` is for its archive.
///
/// The data is chosen only once. So unlike a restore, the search for the newest data skips bad backups, with a warning.
/// `on_members` gets the members in the manifest of each backup that is tried, before that backup is read.
pub fn export_snapshot(
    location: &Location,
    target: &Path,
    options: &ExportOptions,
    on_members: &dyn Fn(&Path, &[Member]),
    progress: &dyn Progress,
) -> Result<ChosenData> {
    options.rewrite.validate()?;
    let target = Target::open(target)?;
    let selection = Selection { at: options.at, revision: options.rewrite.revision, choice: Choice::WRITTEN };
    let request =
        Request { location, selection, identities: &options.identities, policy: Policy::Cluster, salvage: None };
    let chosen = choose(request, progress, |source, found| {
        let manifest = match &source {
            Source::File { file, .. } | Source::Backup { file, .. } => file.manifest(),
            Source::BackupWithChanges(composite) => composite.backup.manifest(),
        };
        if let Some(manifest) = manifest {
            on_members(&source.path(), &manifest.members);
        }
        let mut prepared = prepare(&source, target.clear()?, options, progress)?;
        let export = &mut prepared.export;
        export.highest_revision = export.highest_revision.max(found.highest.map(|seen| seen.revision));
        export.new_data.later = read_later(&source, &export.new_data, found.newest, &options.identities, progress)?;
        export.warnings = (found.problems)(export.revision).and(mem::take(&mut export.warnings));
        Ok(prepared)
    })?;
    let Prepared { mut export, database, is_copied } = chosen.value;
    if let Some(time) = chosen.time.filter(|_| export.cut_revision.is_none()) {
        export.time = Some(format_rfc3339(time));
    }
    Ok(ChosenData { export, target, database, is_copied })
}

/// The parts of [`ChosenData`] that depend on the source.
struct Prepared {
    export: Export,
    database: Option<VerifiedSnapshot>,
    is_copied: bool,
}

/// Verifies the database of a source, and describes it. A backup of this program is first copied to `target`, so that the
/// verified bytes are those that the members get.
fn prepare(source: &Source, target: &File, options: &ExportOptions, progress: &dyn Progress) -> Result<Prepared> {
    let rewrite = &RewriteOptions { revision: source.revision_in_file(), ..options.rewrite.clone() };
    let (user, mut is_copied) = (options.user.as_ref(), false);
    let (Database { snapshot, built }, base) = match source {
        Source::File { file, .. } | Source::Backup { file, .. } => {
            let copy = file.copy_plain(target, progress)?;
            if let Some(copy) = &copy
                && let Some(snapshot) = scan(copy, rewrite, options.skip_hash_check, progress)?
            {
                let mut export = describe(&snapshot, source.path(), rewrite, user, &|_| Ok(None))?;
                export.add_origin(snapshot.warn_about_file(), Problems::default(), snapshot.manifest());
                return Ok(Prepared { export, database: None, is_copied: true });
            }
            let file = copy.as_ref().unwrap_or(file);
            let snapshot = VerifiedSnapshot::for_rewrite(file, options.skip_hash_check, rewrite.compact, progress)?;
            // Packing drops a broken list of free pages.
            is_copied = copy.is_some() && snapshot.free_list_warning().is_none();
            (Database::new(snapshot, progress)?, None)
        }
        Source::BackupWithChanges(composite) => {
            let build = |file: &File, dir: &Path| {
                Database::build(composite, file, &|defects| wrong_database(dir, defects), progress)
            };
            (with_temp_file(composite.backup.path(), build)?, Some(&composite.backup))
        }
    };
    let mut export = describe(&snapshot, source.path(), rewrite, user, &|content| simulate(content, progress))?;
    let changes = warn_about_changes(source, built.as_ref(), rewrite);
    export.add_origin(snapshot.warn_about_file(), changes, base.unwrap_or(&snapshot).manifest());
    Ok(Prepared { export, database: Some(snapshot), is_copied })
}

/// Verifies an archive as a stream. Returns `None` if the options or a defect need the database in a file.
fn scan(
    archive: &SnapshotFile,
    options: &RewriteOptions,
    skip_hash_check: bool,
    progress: &dyn Progress,
) -> Result<Option<Box<VerifiedSnapshot<Outline>>>> {
    let is_rewritten = |last_revision: Option<i64>| {
        let revision = options.revision.filter(|wanted| Some(*wanted) != last_revision);
        RewriteOptions { revision, ..options.clone() }.needs_new_database()
    };
    if is_rewritten(archive.manifest().and_then(|manifest| manifest.check?.revision)) {
        return Ok(None);
    }
    Ok(match verify::scan(archive, StreamCheck::with_leased_keys(), skip_hash_check, progress)? {
        Scanned::Valid(snapshot) if !is_rewritten(Some(snapshot.contents().current_revision())) => Some(snapshot),
        _ => None,
    })
}

impl Export {
    /// Adds the warnings about the file and its recorded changes, and what only the manifest of a backup shows.
    fn add_origin(&mut self, about_file: Problems, about_changes: Problems, manifest: Option<&Manifest>) {
        self.warnings =
            about_file.and(mem::take(&mut self.warnings)).and(about_changes).and(self.rollback_warning.take());
        let Some(manifest) = manifest else { return };
        self.time = self.cut_revision.is_none().then(|| manifest.created_at.clone());
        self.cluster_id = known_cluster(&manifest.cluster_id).map(str::to_owned);
        // After a restore with etcdctl 3.4, the database also lists the members of the cluster before.
        if !manifest.members.is_empty() {
            self.members.clone_from(&manifest.members);
            // A stored manifest can have its learners from the bucket `members`, if a proxy has sent the snapshot.
            for member in &mut self.members {
                member.is_learner &= !self.votes.is_voter(member.id);
            }
        }
        self.new_data.identity = Identity::new(self.cluster_id.as_deref(), &self.members);
    }
}

/// Describes what the members get if they restore `snapshot` with `options` and a raised revision. `rewrite` applies the
/// options that need a new database.
fn describe<R: ReadAt>(
    snapshot: &VerifiedSnapshot<R>,
    path: PathBuf,
    options: &RewriteOptions,
    user: Option<&(String, String)>,
    rewrite: &dyn Fn(&Content<'_, R>) -> Result<Option<RewriteOutcome>>,
) -> Result<Export> {
    let (contents, last_revision) = (snapshot.contents(), snapshot.contents().current_revision());
    let revision = options.target_revision(contents)?;
    let cut_revision = Some(revision).filter(|revision| *revision < last_revision);
    let options = &RewriteOptions { revision: cut_revision, ..options.clone() };
    let leased = &snapshot.confirm(Leased::read(snapshot, options, revision))?;
    let content = Content { snapshot, path, options, revision, is_bumped: true, leased };
    let outcome = snapshot.confirm(rewrite(&content))?;
    let mut warnings = content.warnings(outcome.as_ref());
    warnings.extend(warn_about_quota(outcome.as_ref().map_or(snapshot.database().size(), |outcome| outcome.size)));
    let members = read_members(snapshot.database()).map_err(|error| read_error(error, &content.path))?;
    let auth_enabled = contents.auth_enabled && !options.removals.disable_auth;
    let login = user.filter(|_| auth_enabled).map(|(name, password)| check_login(snapshot, name, password));
    Ok(Export {
        revision,
        cut_revision,
        members: members.into_iter().map(Member::from).collect(),
        votes: Votes::from_meta(&contents.meta),
        database_size: snapshot.database().size(),
        key_count: cut_revision.is_none().then(|| contents.client_key_count()),
        auth_enabled,
        login_error: login.transpose()?.flatten(),
        highest_revision: Some(last_revision),
        leased_keys: leased.counts.clone(),
        needs: content.needs(outcome.as_ref()),
        holders: leased.list_holders(),
        new_data: describe_new(snapshot, None, revision)?,
        rollback_warning: content.rollback_warning(outcome.as_ref()),
        warnings,
        path: content.path,
        ..Export::default()
    })
}

/// Returns why etcd would refuse a user the hash of the key space.
fn check_login(snapshot: &VerifiedSnapshot<impl ReadAt>, name: &str, password: &str) -> Result<Option<&'static str>> {
    let users = buckets::bucket_entries(snapshot.database(), buckets::AUTH_USERS);
    let users = users.map_err(|error| read_error(error, snapshot.path()))?.into_iter();
    let mut users = users.filter_map(|(key, value)| StoredUser::parse(&key, &value).ok());
    Ok(match users.find(|user| user.name == name.as_bytes()) {
        None => Some("has no such user"),
        Some(user) if !bcrypt::verify(password, &String::from_utf8_lossy(&user.password)).unwrap_or(false) => {
            Some("has another password for this user")
        }
        Some(user) if !user.roles.iter().any(|role| role == "root") => Some("does not give this user the role root"),
        Some(_) => None,
    })
}

/// Applies the options in a temporary file, if they need a new database.
fn simulate(content: &Content<'_>, progress: &dyn Progress) -> Result<Option<RewriteOutcome>> {
    if !content.options.needs_new_database() {
        return Ok(None);
    }
    with_temp_file(content.snapshot.path(), |file, dir| {
        let reject = |defects: Vec<_>| if defects.is_empty() { Ok(()) } else { Err(wrong_database(dir, defects)) };
        content.rewrite(&DatabasePatch::default(), file, dir, &reject, progress).map(Some)
    })
}

/// Returns the error for defects of a database that was built from verified data in the directory `dir`.
fn wrong_database(dir: &Path, defects: Vec<Defect>) -> Error {
    Error::RestoredData { path: dir.to_owned(), defects }
}

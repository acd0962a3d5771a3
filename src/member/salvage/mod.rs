//! Saves what is left of a damaged member. Its files are only read.
//!
//! Each way finds a database, and adds the WAL to it. The first exact result is taken, or else the newest one.
//!
//! | [`Way`] | database |
//! |---|---|
//! | `LastCommit`, `EarlierCommit` | one of the two that the meta pages lead to |
//! | `Backup` | the one that the user has named |
//! | `Wal` | an empty one, if the WAL begins with the cluster |
//! | `Scan` | the entries on all pages |
//!
//! A result is exact if its database passes all checks and lacks no revision, if the WAL is whole and agrees with it,
//! and if no page has a later revision. A scan is never exact, because values have no checksum.

mod pages;
mod rebuild;

use std::cell::RefCell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bbolt::{Database, FileSource, Meta, PGID_NO_FREELIST};

use self::pages::Pages;
use self::rebuild::Rebuilt;
use super::copy::read_blocks;
use super::replay::{Refusal, Replay};
use super::verify::try_open;
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result, read_error};
use crate::base::facts::known_cluster;
use crate::base::hex::hex_id;
use crate::base::option::{SALVAGE, SALVAGE_BASE};
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::extend::read_bucket;
use crate::snapshot::file::{MemberFiles, Salvage, SnapshotFile, Way, WriteDetector, data_dirs_in};
use crate::snapshot::raft::wal::read_wal_dir;
use crate::snapshot::read::{HashKvVariant, SnapshotReader};
use crate::snapshot::schema::buckets;
use crate::snapshot::verify::{VerifiedSnapshot, VerifyOptions, with_temp_file};
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Options of a salvage.
#[derive(Debug, Clone, Default)]
pub struct SalvageOptions {
    /// `--salvage-base`: a backup of the member's cluster, to which the WAL can be added.
    pub backup: Option<Location>,
}

/// Returns a temporary database with what is left of the member in a data directory. Its origin has the [`Salvage`].
///
/// # Errors
/// [`Error::MemberData`] if nothing can be saved; [`Error::InvalidArgument`] if `location` is no data directory, or if
/// the backup is of another cluster; [`Error::Changed`] if etcd writes to the database.
pub fn salvage(
    location: &Location,
    options: &SalvageOptions,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<SnapshotFile> {
    let Some((path, member)) = location.as_local().and_then(|path| Some((path, find_member(path)?))) else {
        return Err(Error::invalid_argument(format!(
            "{SALVAGE} needs the data directory of a member, but {location} has neither member/snap nor member/wal. \
             Unpack an archive first"
        )));
    };
    let database = member.join("snap/db");
    let detector = WriteDetector::new(&database).unwrap_or_default();
    let source = try_open(&database)?.map(|(file, len)| FileSource::new(file, len));
    let site = Site { path, pages: Pages::scan(source, &database, progress)?, member, progress };
    let backup = options.backup.as_ref().map(|backup| site.open_backup(backup, identities)).transpose()?;
    let Saved { file, report } = detector.confirm(site.choose(backup.as_ref()))?;
    SnapshotFile::from_salvage(&file, path, report)
}

/// Adds the way on to an error about a data directory, if a salvage has something to work with.
pub fn advise_salvage(error: Error, location: &Location) -> Error {
    let Some(member) = location.as_local().and_then(find_member) else { return error };
    let has_wal = || read_wal_dir(&member.join("wal")).is_ok_and(|wal| wal.entries > 0);
    let advice = format!("To save what is left, restore or read it with {SALVAGE}");
    let Ok(database) = try_open(&member.join("snap/db")) else { return error };
    let is_damage = database.is_none() || matches!(error, Error::Corrupt { .. } | Error::NotASnapshot { .. });
    let has_meta = || database.is_some_and(|(file, len)| bbolt::newest_meta(&FileSource::new(file, len)).is_ok());
    if is_damage && (has_meta() || has_wal()) { error.with_advice(&advice) } else { error }
}

/// Returns the directory `member`, which may lack the database.
fn find_member(path: &Path) -> Option<PathBuf> {
    let inner = Some(data_dirs_in(path)).filter(|dirs| dirs.len() == 1).into_iter().flatten();
    let mut places = [path.join("member"), path.to_owned()].into_iter().chain(inner.map(|dir| dir.join("member")));
    places.find(|dir| dir.join("snap").is_dir() || dir.join("wal").is_dir())
}

/// The result of one way.
struct Saved {
    file: File,
    report: Salvage,
}

/// A result, or the reason why a way does not work.
type Attempt = std::result::Result<Saved, String>;

struct Site<'a> {
    /// The directory as the user has named it.
    path: &'a Path,
    member: PathBuf,
    pages: Pages,
    progress: &'a dyn Progress,
}

impl Site<'_> {
    fn choose(&self, backup: Option<&VerifiedSnapshot>) -> Result<Saved> {
        let (mut best, mut reasons): (Option<Saved>, _) = (None, Vec::new());
        for way in [Way::LastCommit, Way::EarlierCommit, Way::Backup, Way::Wal, Way::Scan] {
            let attempt = match (way, backup) {
                (Way::LastCommit, _) => self.try_commit(way, self.pages.metas.first()),
                (Way::EarlierCommit, _) => self.try_commit(way, self.pages.metas.get(1)),
                (Way::Backup, Some(backup)) => self.add_wal(backup, &Salvage::new(way)),
                (Way::Wal, _) => self.try_wal(),
                (Way::Scan, _) => self.try_scan(),
                (Way::Backup, None) => continue,
            };
            match explain(attempt)? {
                Ok(saved) if saved.report.is_exact => return self.confirm(saved),
                Ok(saved) if best.as_ref().is_none_or(|best| saved.report.revision > best.report.revision) => {
                    best = Some(saved);
                }
                Ok(_) => {}
                Err(reason) => reasons.push((way, reason)),
            }
        }
        let Some(mut saved) = best.filter(|saved| saved.report.revision > 1) else {
            let reasons: Vec<_> = reasons.iter().map(|(way, reason)| format!("{}: {reason}", way.describe())).collect();
            let message = format!(
                "nothing can be saved of {} ({}). Use another member that has its data, or a backup",
                self.path.display(),
                reasons.join("; ")
            );
            return Err(Error::MemberData { path: self.path.to_owned(), message });
        };
        let unused = reasons.iter().find(|(way, _)| *way == Way::Backup);
        saved.report.doubts.extend(unused.map(|(_, reason)| format!("the backup was not used: {reason}")));
        Ok(saved)
    }

    /// Returns the result of the WAL alone if that is exact and has other keys. A WAL has checksums, and pages have none.
    fn confirm(&self, saved: Saved) -> Result<Saved> {
        if saved.report.way == Way::Wal {
            return Ok(saved);
        }
        let hash = |saved: &Saved| {
            let reader = SnapshotReader::from_file(&saved.file, &self.pages.path, self.progress)?;
            reader.hash_kv(None, HashKvVariant::SkipsTombstone, self.progress)
        };
        match explain(self.try_wal())? {
            Ok(replayed) if replayed.report.is_exact && hash(&replayed)? != hash(&saved)? => Ok(replayed),
            _ => Ok(saved),
        }
    }

    /// Verifies a backup, and refuses that of another cluster.
    fn open_backup(&self, location: &Location, identities: &Identities) -> Result<VerifiedSnapshot> {
        if location.as_local().is_some_and(Path::is_dir) {
            return Err(Error::invalid_argument(format!(
                "{SALVAGE_BASE} needs one backup, but {location} is a directory: 'dcos-etcdctl list {}' shows its \
                 files",
                shell_word(location.to_path())
            )));
        }
        let options = VerifyOptions { identities: identities.clone(), skip_hash_check: false };
        let backup = VerifiedSnapshot::open(location, &options, self.progress)?;
        let Some(own) = read_wal_dir(&self.member.join("wal")).ok().and_then(|wal| wal.metadata) else {
            return Ok(backup);
        };
        let cluster = hex_id(own.cluster_id);
        let is_ours = match backup.manifest().and_then(|manifest| known_cluster(&manifest.cluster_id)) {
            Some(id) => id == cluster,
            None => read_bucket(&backup, buckets::MEMBERS)?.contains_key(hex_id(own.node_id).as_bytes()),
        };
        if is_ours {
            return Ok(backup);
        }
        Err(Error::invalid_argument(format!(
            "{location} is not from the cluster {cluster} with the member of {}, so the WAL does not continue it. Name \
             a newer backup of this cluster, or none",
            self.path.display()
        )))
    }

    fn try_commit(&self, way: Way, meta: Option<&Meta>) -> Result<Attempt> {
        let Some((source, meta)) = self.pages.source.as_ref().zip(meta) else {
            return Ok(Err("no meta page leads to it".to_owned()));
        };
        let (path, meta) = (&self.pages.path, Meta { freelist: PGID_NO_FREELIST, ..meta.clone() });
        let database = Database::at(source, meta.clone()).map_err(|error| read_error(error, path))?;
        let base = self.build(|copy, dir| {
            let write = |bytes: &[u8], at| copy.write_all_at(bytes, at).map_err(Error::io("writing a copy in", dir));
            read_blocks(&database, path, &mut |block, offset| {
                self.progress.report_progress(ProgressStage::Read, offset, Some(database.size()))?;
                write(block, offset)
            })?;
            (0..2).try_for_each(|page| write(&meta.encode(page), page * database.page_size()))
        })?;
        let mut report = Salvage::new(way);
        if way == Way::LastCommit && self.pages.has_stale_root() {
            report
                .doubts
                .push("the database has an old position in the WAL, so writes may be applied twice".to_owned());
        }
        self.add_wal(&base, &report)
    }

    fn try_wal(&self) -> Result<Attempt> {
        if read_wal_dir(&self.member.join("wal"))?.first_index != 1 {
            return Ok(Err("its first entries are gone".to_owned()));
        }
        self.add_wal(&self.build(rebuild::write_empty)?, &Salvage::new(Way::Wal))
    }

    /// The WAL can only be added if the end of a commit is known. Otherwise all entries are taken as they are.
    fn try_scan(&self) -> Result<Attempt> {
        if self.pages.entries.is_empty() {
            return Ok(Err("no page has a key".to_owned()));
        }
        let rebuild = |is_cut| {
            let rebuilt = Rebuilt::new(&self.pages, is_cut);
            let report = RefCell::new(Salvage::new(Way::Scan));
            let base =
                self.build(|file, dir| rebuilt.write(file, dir, self.progress).map(|new| drop(report.replace(new))));
            base.map(|base| (base, report.into_inner()))
        };
        let mut reason = "the end of the database is damaged".to_owned();
        if Rebuilt::new(&self.pages, true).has_end() {
            match explain(rebuild(true).and_then(|(base, report)| self.add_wal(&base, &report)))? {
                Ok(saved) if saved.report.revision >= self.pages.last_revision() => return Ok(Ok(saved)),
                Ok(_) => "it ends before the database".clone_into(&mut reason),
                Err(why) => reason = why,
            }
        }
        let (base, mut report) = rebuild(false)?;
        report.revision = base.contents().current_revision();
        report.doubts.push(format!("writes after this revision may be missing. The WAL was not added: {reason}"));
        Ok(Ok(Saved { file: self.keep(&base)?, report }))
    }

    /// Lets `write` fill a temporary file, and verifies it.
    fn build(&self, write: impl Fn(&File, &Path) -> Result<()>) -> Result<VerifiedSnapshot> {
        with_temp_file(&self.member, |file, dir| {
            write(file, dir)?;
            let file = SnapshotFile::from_file(file, &self.pages.path, &Identities::default())?;
            VerifiedSnapshot::from_file(&file, true, self.progress)
        })
    }

    fn keep(&self, database: &VerifiedSnapshot) -> Result<File> {
        database.database().source().file().try_clone().map_err(Error::io("opening the copy of", self.path))
    }

    /// Adds the WAL to a database, and completes its report.
    fn add_wal(&self, base: &VerifiedSnapshot, report: &Salvage) -> Result<Attempt> {
        let (files, way) = (MemberFiles::Dir(self.member.clone()), report.way);
        with_temp_file(&self.member, |spool, dir| {
            let run = if way == Way::Scan { Replay::run_unchecked } else { Replay::run };
            let replay = match run(base, &files, spool, dir, self.progress) {
                Ok(replay) if way == Way::Wal && !replay.began_empty => {
                    return Ok(Err("it is damaged, or the cluster began with a restore".to_owned()));
                }
                Ok(replay) => replay,
                Err(Refusal::Failed(error)) => return Err(error),
                Err(refusal) => return Ok(Err(refusal.to_string())),
            };
            // The user's file is never the result, because it may have a SHA-256 at its end.
            let file = if replay.has_changes() || way == Way::Backup {
                with_temp_file(&self.member, |file, dir| {
                    replay.write(file, self.progress)?;
                    file.try_clone().map_err(Error::io("opening a copy in", dir))
                })?
            } else {
                self.keep(base)?
            };
            Ok(Ok(Saved { file, report: self.judge(base, &replay, report.clone()) }))
        })
    }

    fn judge(&self, base: &VerifiedSnapshot, replay: &Replay<'_>, mut report: Salvage) -> Salvage {
        (report.revision, report.wal_writes) = (replay.revision(), replay.writes);
        if !replay.is_certain {
            report.doubts.extend(replay.warnings.iter().cloned());
        }
        if let Some(revision) = base.contents().last_gap().filter(|_| report.way != Way::Scan) {
            report.missing_revisions.push((revision, revision));
            report.doubts.push("earlier revisions may be missing too, unless a restore has left out keys".to_owned());
        }
        if report.way == Way::Backup && !replay.is_compared && base.contents().current_revision() > 1 {
            report.doubts.push("the WAL has no write of the backup, which may thus have another history".to_owned());
        }
        if report.revision < self.pages.last_revision() {
            report.missing_revisions.push((report.revision + 1, self.pages.last_revision()));
        }
        report.is_exact = replay.is_certain && report.doubts.is_empty() && report.missing_revisions.is_empty();
        report
    }
}

/// Turns damage, and a missing or unreadable file, into the reason why a way does not work.
fn explain(attempt: Result<Attempt>) -> Result<Attempt> {
    match attempt {
        Err(error @ (Error::Corrupt { .. } | Error::NotASnapshot { .. })) => Ok(Err(error.to_string())),
        Err(Error::Io { action, path, source })
            if action.starts_with("reading") && source.kind() != std::io::ErrorKind::PermissionDenied =>
        {
            Ok(Err(format!("{}: {source}", path.display())))
        }
        other => other,
    }
}

//! Saves what is left of a damaged member. Its files are only read.
//!
//! Each way finds a database, and adds the WAL to it.
//!
//! | [`Way`] | database |
//! |---|---|
//! | `LastCommit`, `EarlierCommit` | one of the two that the meta pages lead to |
//! | `Backup` | the one that the user has named |
//! | `Wal` | an empty one, if the WAL begins with the cluster, and the member's pages have no other history |
//! | `Scan` | the entries on all pages, with those of `Backup` or `Wal` in their holes |
//!
//! A result is *complete* if its database passes all checks and lacks no revision, if the WAL is whole and agrees with
//! it, and if no page has a later revision. A scan never is.
//!
//! Pages have no checksums, so a complete result can still have a changed value, or lack an old key. It is *exact* only
//! if it was made without the member's pages, by `Backup` or `Wal`, or if it equals such a result. Without an exact
//! result, the newest one is taken, and its report names the keys that are not proven.
//!
//! | module | job |
//! |---|---|
//! | `pages` | finds the entries on all pages |
//! | `rebuild` | writes a database from them |
//! | `backup` | decides whether a backup is of the member's history, and reads its entries |
//! | `compare` | compares a result with another one, and with the WAL and the backup |
//!
//! If a member was started without its WAL, a replay of the new WAL lacks the older keys. This is detected only if the
//! revisions that the replay and the database share differ, or if the database has a later revision. A lost key can be
//! named only if the WAL, the backup or a free page has it.

mod backup;
mod compare;
mod pages;
mod rebuild;

use std::cell::RefCell;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bbolt::{Database, FileSource, Meta, PGID_NO_FREELIST};

use self::backup::{Backup, History};
use self::compare::{has_same_data, name_keys};
use self::pages::Pages;
use self::rebuild::Rebuilt;
use super::copy::read_blocks;
use super::replay::{Link, Refusal, Replay};
use super::verify::try_open;
use crate::base::error::{Error, Result, read_error};
use crate::base::hex::hex_id;
use crate::base::option::SALVAGE;
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::file::{
    MemberFiles, Salvage, SnapshotFile, Way, WriteDetector, data_dirs_in, is_keyless, is_v2_backup,
};
use crate::snapshot::raft::wal::{WalSummary, read_wal_dir};
use crate::snapshot::schema::buckets;
use crate::snapshot::verify::{VerifiedSnapshot, extract_to_temp, with_temp_file};
use crate::storage::Location;
use crate::storage::encryption::Identities;

const UNPROVEN: &str = "pages have no checksums, so old keys may be missing or back after their deletion, and \
                        revisions, leases, users and roles are unchecked. Only a backup that the WAL continues can \
                        prove them";
const KEYLESS: &str = "the database has no bucket `key`, so nothing shows that the WAL has all writes of a v3 member";
const UNLINKED: &str = "the WAL has no write of the backup, which may thus have another timeline";

/// Options of a salvage.
#[derive(Debug, Clone, Default)]
pub struct SalvageOptions {
    /// `--salvage-base`: a backup of the member's cluster, or the export of another member.
    pub backup: Option<Location>,
}

/// Returns a temporary database with what is left of the member in a data directory. Its origin has the [`Salvage`].
///
/// # Errors
/// [`Error::MemberData`] if nothing can be saved; [`Error::InvalidArgument`] if `location` is another directory, or if
/// the backup is of another cluster; [`Error::Changed`] if etcd writes to the database.
pub fn salvage(
    location: &Location,
    options: &SalvageOptions,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<SnapshotFile> {
    let Some((path, member)) = location.as_local().and_then(|path| Some((path, find_member(path)?))) else {
        return salvage_file(location, options, identities, progress);
    };
    let database = member.join("snap/db");
    let detector = WriteDetector::new(&database).unwrap_or_default();
    let source = try_open(&database)?.map(|(file, len)| FileSource::new(file, len));
    let pages = Pages::scan(source, &database, progress)?;
    if pages.entries.is_empty() && is_v2_backup(&Location::local(&member)) {
        return Err(Error::invalid_argument(format!(
            "nothing can be saved of {}: neither its database nor its WAL has keys of the v3 API, as after 'etcdctl \
             backup'. If a snapshot is in {location}, leave out {SALVAGE}",
            member.display()
        )));
    }
    let wal = match read_wal_dir(&member.join("wal")) {
        Ok(wal) => Some(wal).filter(|wal| wal.entries > 0 || !wal.snapshots.is_empty()),
        Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => None,
        // Each way reads it again, and reports the error.
        Err(_) => Some(WalSummary::default()),
    };
    detector.confirm(Site { path, member, pages, wal, backup: None, progress }.save(options, identities))
}

/// Does the same as [`salvage`] for the backup of a corrupt member, which is a database without a WAL.
fn salvage_file(
    location: &Location,
    options: &SalvageOptions,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<SnapshotFile> {
    if location.ends_with_slash() || location.as_local().is_some_and(Path::is_dir) {
        return Err(Error::invalid_argument(format!(
            "{SALVAGE} needs the data directory of a member, or one backup file, but {location} has neither \
             member/snap nor member/wal"
        )));
    }
    let (path, file) = (&location.to_path(), SnapshotFile::open(location, identities)?.unpack(progress)?);
    let (source, extracted) = extract_to_temp(&file, progress)?;
    // Only a snapshot has a SHA-256. Any other database has a WAL, whose writes must not be left out.
    if extracted.trailer.is_none() {
        return Err(Error::invalid_argument(format!(
            "{SALVAGE} needs the data directory of a member, because {location} is no snapshot. Unpack an archive first"
        )));
    }
    let pages = Pages::scan(Some(source), path, progress)?;
    Site { path, member: path.clone(), pages, wal: None, backup: None, progress }.save(options, identities)
}

/// Adds the way on to an error about a data directory, if a salvage has something to work with.
pub fn advise_salvage(error: Error, location: &Location) -> Error {
    let Some(member) = location.as_local().and_then(find_member) else { return error };
    let has_wal = || read_wal_dir(&member.join("wal")).is_ok_and(|wal| wal.entries > 0);
    let advice = format!("To save what is left, restore or read it with {SALVAGE}");
    let Ok(database) = try_open(&member.join("snap/db")) else { return error };
    let is_damage = database.is_none() || matches!(error, Error::Corrupt { .. } | Error::NotASnapshot { .. });
    let has_meta = || database.is_some_and(|(file, len)| bbolt::newest_meta(&FileSource::new(file, len)).is_ok());
    let has_data = || (has_meta() || has_wal()) && !is_v2_backup(&Location::local(&member));
    if is_damage && has_data() { error.with_advice(&advice) } else { error }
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
    /// Whether the database is of the member's history. Only a backup can lack this link.
    link: Link,
}

impl Saved {
    /// Returns whether the result was made without the member's pages.
    fn is_replayed(&self) -> bool {
        matches!(self.report.way, Way::Backup | Way::Wal)
    }

    /// Orders the results that are not exact. The highest one is the best.
    fn rank(&self) -> impl Ord {
        let Salvage { is_complete, revision, missing_revisions, .. } = &self.report;
        (*is_complete, self.link == Link::Found, *revision, self.is_replayed(), missing_revisions.is_empty())
    }
}

/// A result, or the reason why a way does not work.
type Attempt = std::result::Result<Saved, String>;

struct Site<'a> {
    /// The directory as the user has named it.
    path: &'a Path,
    /// The directory `member`, or the backup file. Temporary files are created next to it.
    member: PathBuf,
    pages: Pages,
    /// `None` if the WAL is missing, or has no whole record.
    wal: Option<WalSummary>,
    backup: Option<Backup>,
    progress: &'a dyn Progress,
}

impl Site<'_> {
    fn save(mut self, options: &SalvageOptions, identities: &Identities) -> Result<SnapshotFile> {
        let open = |backup| Backup::open(backup, identities, self.path, self.wal.as_ref(), &self.pages, self.progress);
        self.backup = options.backup.as_ref().map(open).transpose()?;
        let Saved { file, report, .. } = self.choose()?;
        SnapshotFile::from_salvage(&file, self.path, report)
    }

    fn choose(&self) -> Result<Saved> {
        let (mut best, mut reasons): (Option<Saved>, _) = (None, Vec::new());
        let mut replayed: Option<(i64, File)> = None;
        for way in [Way::LastCommit, Way::EarlierCommit, Way::Backup, Way::Wal, Way::Scan] {
            let complete = best.as_ref().filter(|best| best.report.is_complete);
            let attempt = match (way, &self.backup) {
                (Way::EarlierCommit | Way::Scan, _) if complete.is_some() => continue,
                (Way::LastCommit, _) => self.try_commit(way, self.pages.metas.first()),
                (Way::EarlierCommit, _) => self.try_commit(way, self.pages.metas.get(1)),
                (Way::Backup, Some(backup)) => self.try_backup(backup, complete),
                (Way::Wal, _) => self.try_wal(),
                (Way::Scan, _) => self.try_scan(replayed.as_ref().map(|(_, file)| file)),
                (Way::Backup, None) => continue,
            };
            match explain(attempt)? {
                Ok(saved) => {
                    let is_newer = replayed.as_ref().is_none_or(|(revision, _)| saved.report.revision > *revision);
                    if saved.is_replayed() && saved.link == Link::Found && is_newer {
                        let file = saved.file.try_clone().map_err(Error::io("opening the copy of", self.path))?;
                        replayed = Some((saved.report.revision, file));
                    }
                    best = Some(self.prefer(best, saved)?);
                }
                Err(reason) => reasons.push((way, reason)),
            }
        }
        let Some(mut saved) = best.filter(|saved| saved.report.is_complete || saved.report.revision > 1) else {
            let reasons: Vec<_> = reasons.iter().map(|(way, reason)| format!("{}: {reason}", way.describe())).collect();
            let message = format!(
                "nothing can be saved of {} ({}). Use another member that has its data, or a backup",
                self.path.display(),
                reasons.join("; ")
            );
            return Err(Error::MemberData { path: self.path.to_owned(), message });
        };
        if !saved.report.is_exact {
            let refusal = reasons.iter().find(|(way, _)| *way == Way::Backup).map(|(_, reason)| reason.as_str());
            self.add_doubts(&mut saved, refusal)?;
        }
        Ok(saved)
    }

    /// Returns the better of two results. An exact one proves an earlier one that has the same data, which is kept,
    /// because the WAL does not update the list of members.
    fn prefer(&self, best: Option<Saved>, next: Saved) -> Result<Saved> {
        let Some(mut best) = best else { return Ok(next) };
        if !next.report.is_exact {
            return Ok(if next.rank() > best.rank() { next } else { best });
        }
        best.report.is_exact = best.report.is_complete && self.has_same_data(&best, &next)?;
        Ok(if best.report.is_exact { best } else { next })
    }

    fn has_same_data(&self, one: &Saved, other: &Saved) -> Result<bool> {
        has_same_data(&one.file, &other.file, &self.pages.path, self.progress)
    }

    /// Says what is not proven in a result. `refusal` is the reason why the WAL does not continue the backup.
    fn add_doubts(&self, saved: &mut Saved, refusal: Option<&str>) -> Result<()> {
        let is_source = saved.report.way == Way::Backup;
        let backup =
            if is_source { self.backup.as_ref().filter(|_| saved.link == Link::Found) } else { self.own_backup() };
        let (wal_dir, writes) = (self.member.join("wal"), self.wal.as_ref().map_or(0, |wal| wal.writes_after(0)));
        name_keys(&saved.file, &self.pages.path, &wal_dir, writes, backup, &mut saved.report, self.progress)?;
        let is_from_pages = !saved.is_replayed();
        let doubts = &mut saved.report.doubts;
        doubts.extend(is_from_pages.then(|| UNPROVEN.to_owned()));
        if let Some(named) = self.backup.as_ref().filter(|_| !is_source) {
            doubts.extend(match (&named.history, refusal) {
                (History::Same, None) => None,
                (History::Same, Some(reason)) => {
                    Some(format!("the backup has checked and supplied only its own revisions (the WAL: {reason})"))
                }
                (History::Unknown(why), Some(reason)) => {
                    Some(format!("the backup was not used: {why} (the WAL: {reason})"))
                }
                (History::Unknown(why) | History::Other(why), _) => Some(format!("the backup was not used: {why}")),
            });
        }
        Ok(())
    }

    /// Returns the backup if the pages show that it is of their history.
    fn own_backup(&self) -> Option<&Backup> {
        self.backup.as_ref().filter(|backup| backup.history == History::Same)
    }

    /// `complete` is a result from the pages. If the backup leads to the same data, it is of their history.
    fn try_backup(&self, backup: &Backup, complete: Option<&Saved>) -> Result<Attempt> {
        if let Some(reason) = backup.refusal() {
            return Ok(Err(reason.to_owned()));
        }
        let mut saved = match self.add_wal(&backup.snapshot, &Salvage::new(Way::Backup))? {
            Ok(saved) => saved,
            refused => return Ok(refused),
        };
        if complete.map_or(Ok(false), |complete| self.has_same_data(complete, &saved))? {
            saved.link = Link::Found;
        } else if saved.link == Link::Missing {
            return Ok(Err("its last write is not in the WAL, so it has another timeline".to_owned()));
        } else if self.contradicts(&saved)? {
            // Both timelines can repeat a write, such as a heartbeat, so the link alone is no proof.
            return Ok(Err("it has another timeline, because the WAL leads from it to other revisions".to_owned()));
        } else if saved.link == Link::Unknown {
            (saved.report.is_exact, saved.report.is_complete) = (false, false);
            saved.report.doubts.push(UNLINKED.to_owned());
        }
        Ok(Ok(saved))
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
        if let Some(backup) = self.own_backup()
            && !backup.agrees_with(&base, self.progress)?
        {
            return Ok(Err("it differs from the backup".to_owned()));
        }
        let mut report = Salvage::new(way);
        if way == Way::LastCommit && self.pages.has_stale_root() {
            report
                .doubts
                .push("the database has an old position in the WAL, so writes may be applied twice".to_owned());
        }
        if self.wal.is_some() {
            return self.add_wal(&base, &report);
        }
        if let Some(proof) = base.loss() {
            return Ok(Err(Refusal::Loss(proof.to_owned()).to_string()));
        }
        let saved = self.leave_out_wal(&base, report, "it is missing, or has no whole record")?;
        Ok(Ok(Saved { report: self.find_missing(&base, saved.report), ..saved }))
    }

    fn try_wal(&self) -> Result<Attempt> {
        if read_wal_dir(&self.member.join("wal"))?.first_index != 1 {
            return Ok(Err("its first entries are gone".to_owned()));
        }
        match self.add_wal(&self.build(rebuild::write_empty)?, &Salvage::new(Way::Wal))? {
            Ok(saved) if self.has_older_history(&saved)? => {
                Ok(Err("the database has another timeline, as after a start without a WAL".to_owned()))
            }
            attempt => Ok(attempt),
        }
    }

    /// Returns whether the pages are of this member, and have another history than a replay. A member that has lost its
    /// WAL begins a new one with the first entry, but keeps its keys.
    fn has_older_history(&self, replay: &Saved) -> Result<bool> {
        let own = self.wal.as_ref().and_then(|wal| wal.metadata).map(|ids| hex_id(ids.node_id));
        let members = Rebuilt::new(&self.pages, None, false).own_bucket(buckets::MEMBERS);
        let is_foreign = own.zip(members).is_some_and(|(own, members)| !members.contains_key(own.as_bytes()));
        Ok(!is_foreign && self.contradicts(replay)?)
    }

    /// Returns whether the pages have another history than a replay.
    fn contradicts(&self, replay: &Saved) -> Result<bool> {
        Ok(!self.pages.entries.is_empty()
            && matches!(Backup::from_replay(&replay.file, &self.pages, self.progress)?.history, History::Other(_)))
    }

    /// The WAL can only be added if the end of a commit is known. Otherwise all entries are taken as they are.
    ///
    /// `replayed` is the newest result that was made without the pages. It supplies entries in place of the backup.
    fn try_scan(&self, replayed: Option<&File>) -> Result<Attempt> {
        if self.pages.entries.is_empty() {
            return Ok(Err("no page has a key".to_owned()));
        }
        let replayed = replayed.map(|file| Backup::from_replay(file, &self.pages, self.progress)).transpose()?;
        let replayed = replayed.filter(|replayed| replayed.history == History::Same);
        let source = [self.own_backup(), replayed.as_ref()].into_iter().flatten().max_by_key(|one| one.revision());
        let rebuild = |is_cut| {
            let rebuilt = Rebuilt::new(&self.pages, source, is_cut);
            let report = RefCell::new(Salvage::new(Way::Scan));
            let base =
                self.build(|file, dir| rebuilt.write(file, dir, self.progress).map(|new| drop(report.replace(new))));
            base.map(|base| (base, report.into_inner()))
        };
        let mut reason = "the end of the database is corrupt".to_owned();
        if Rebuilt::new(&self.pages, None, true).has_end() {
            match explain(rebuild(true).and_then(|(base, report)| self.add_wal(&base, &report)))? {
                Ok(saved) if saved.report.revision >= self.pages.last_revision() => return Ok(Ok(saved)),
                Ok(_) => "it ends before the database".clone_into(&mut reason),
                Err(why) => reason = why,
            }
        }
        let (base, report) = rebuild(false)?;
        self.leave_out_wal(&base, report, &reason).map(Ok)
    }

    /// Returns a database as it is.
    fn leave_out_wal(&self, base: &VerifiedSnapshot, mut report: Salvage, reason: &str) -> Result<Saved> {
        report.revision = base.contents().current_revision();
        report.doubts.push(format!("writes after this revision may be missing. The WAL was not added: {reason}"));
        Ok(Saved { file: self.keep(base)?, report, link: Link::Found })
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
        if !self.member.is_dir() {
            return Ok(Err("a backup has none".to_owned()));
        }
        let (files, way) = (MemberFiles::Dir(self.member.clone()), report.way);
        with_temp_file(&self.member, |spool, dir| {
            let run = if way == Way::Scan { Replay::run_unchecked } else { Replay::run };
            let replay = match run(base, &files, spool, dir, self.progress) {
                Ok(replay) if way == Way::Wal && !replay.began_empty => {
                    return Ok(Err("it is corrupt, or the cluster began with a restore".to_owned()));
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
            let link =
                if way == Way::Backup && base.contents().current_revision() > 1 { replay.link } else { Link::Found };
            Ok(Ok(Saved { file, report: self.judge(base, &replay, report.clone()), link }))
        })
    }

    fn judge(&self, base: &VerifiedSnapshot, replay: &Replay<'_>, mut report: Salvage) -> Salvage {
        (report.revision, report.wal_writes) = (replay.revision(), replay.writes);
        if !replay.is_certain {
            report.doubts.extend(replay.warnings.messages());
        }
        // A database that has only lost its root page still has keys on other pages.
        if self.pages.entries.is_empty() && is_keyless(&Location::local(&self.pages.path)) {
            report.doubts.push(KEYLESS.to_owned());
        }
        let mut report = self.find_missing(base, report);
        let has_loss = !replay.is_certain || !report.doubts.is_empty() || !report.missing_revisions.is_empty();
        report.is_complete = !has_loss && report.way != Way::Scan;
        report.is_exact = report.is_complete && matches!(report.way, Way::Backup | Way::Wal);
        report
    }

    /// Adds a gap in the database to its report, and the revisions that only other pages have.
    fn find_missing(&self, base: &VerifiedSnapshot, mut report: Salvage) -> Salvage {
        if let Some(revision) = base.contents().last_gap().filter(|_| report.way != Way::Scan) {
            report.missing_revisions.push((revision, revision));
            report.doubts.push("earlier revisions may be missing too, unless a restore has left out keys".to_owned());
        }
        if report.revision < self.pages.last_revision() {
            report.missing_revisions.push((report.revision + 1, self.pages.last_revision()));
        }
        report
    }
}

/// Turns damage, and a missing or unreadable file, into the reason why a way does not work.
fn explain(attempt: Result<Attempt>) -> Result<Attempt> {
    match attempt {
        Err(error @ (Error::Corrupt { .. } | Error::NotASnapshot { .. })) => Ok(Err(error.to_string())),
        Err(Error::Io { action, path, source })
            if action.starts_with("reading") && source.kind() != ErrorKind::PermissionDenied =>
        {
            Ok(Err(format!("{}: {source}", path.display())))
        }
        other => other,
    }
}

//! Moves files from the original to the copy. Each is checked on its way, and appears only when it is complete.
//!
//! The manifest of a backup appears just before its archive. A kill between the two leaves a manifest that the next run
//! completes, or that `prune` deletes. An archive without a manifest would have to stay for ever.

use std::io::{ErrorKind, Write};
use std::sync::{Mutex, PoisonError};

use bbolt::Defect;
use serde::de::IgnoredAny;

use super::plan::{BackupItem, Item, Plan};
use super::stock::{Folder, Stock};
use crate::base::error::{Error, Result};
use crate::base::progress::{NoProgress, Progress, ProgressStage};
use crate::base::threads::share_work;
use crate::repository::catalog::manifest_name;
use crate::repository::changes::{ChangeFileName, hash_name, parse_hash};
use crate::repository::marks::{CONTENT, MarkKind};
use crate::repository::{StoredBackup, StoredManifest, is_refusal};
use crate::storage::hash::{hash_file, read_hashed};
use crate::storage::{ListedFile, Location, PendingFile};

/// Size up to which files are held in memory, alone or together. Larger archives are streamed.
const MAX_SMALL_LEN: u64 = 4 << 20;

/// Number of large files that are moved at the same time. Between two stores, each needs 60 MiB of memory.
const LARGE_THREADS: usize = 2;

/// Numbers of threads for small files, between two disks and with a store.
const DISK_THREADS: usize = 4;
const STORE_THREADS: usize = 64;

/// Number of bytes of small files that all threads together hold in memory.
const MAX_HELD_LEN: u64 = 64 << 20;

/// Number of items that all threads together store at once. Each has two open files, and the usual limit is 1,024.
const MAX_OPEN_ITEMS: usize = 256;

/// What has happened to an [`Item`].
#[derive(Debug)]
pub enum Outcome {
    /// The copy has got it.
    Copied,
    /// It has replaced a broken file of the copy.
    Repaired,
    /// The copy needs no change.
    Intact,
    /// The original has deleted it since the listing.
    Vanished,
    /// It is corrupt in the original, or can't be read there.
    Refused(Error),
}

/// Why the work on an item ends early.
enum Stop {
    /// The other items can still be moved.
    Item(Outcome),
    Run(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Run(error)
    }
}

impl Stop {
    /// Judges an error of the original.
    fn reading(error: Error) -> Self {
        match error {
            Error::Io { ref source, .. } if source.kind() == ErrorKind::NotFound => Self::Item(Outcome::Vanished),
            _ if error.is_damage() || is_refusal(&error) => Self::Item(Outcome::Refused(error)),
            _ => Self::Run(error),
        }
    }

    fn changed(backup: &StoredBackup) -> Self {
        Self::corrupt(&backup.location, "the file differs from the one that the backup wrote")
    }

    fn corrupt(file: &Location, message: &str) -> Self {
        let defects = vec![Defect::new("stored-hash", message)];
        Self::Item(Outcome::Refused(Error::Corrupt { path: file.to_path(), defects }))
    }
}

type Step<T> = std::result::Result<T, Stop>;

/// New small files, which are stored together and in this order.
type Parcel = Vec<(Folder, String, Vec<u8>)>;

/// The manifest next to an archive.
struct Label {
    text: Vec<u8>,
    size: u64,
    /// Empty for releases up to 0.3.0.
    hash: String,
}

impl Label {
    fn parse(text: Vec<u8>) -> Option<Self> {
        let manifest = StoredManifest::from_json(&text)?.demand(&["archive_size"]).ok()?;
        Some(Self { text, size: manifest.archive_size, hash: manifest.hashes.archive_blake3 })
    }

    fn fits(&self, size: u64, hash: &str) -> bool {
        self.size == size && (self.hash.is_empty() || self.hash == hash)
    }
}

/// Carries out a [`Plan`].
pub struct Courier<'a> {
    original: &'a Stock,
    copy: &'a Stock,
    progress: &'a dyn Progress,
    total: u64,
    done: Mutex<u64>,
}

impl<'a> Courier<'a> {
    /// Returns the outcome of each item. An error of the copy, or an outage of the original, ends the work.
    pub fn deliver<'p>(
        original: &'a Stock,
        copy: &'a Stock,
        plan: &'p Plan,
        progress: &'a dyn Progress,
    ) -> Result<Vec<(&'p Item, Outcome)>> {
        plan.own_marks.iter().try_for_each(|name| copy.dir(Folder::Snapshots).write(name, CONTENT))?;
        plan.renumbering.iter().try_for_each(|it| copy.repository.add_history(&it.decision, it.time))?;
        let total = plan.marks.iter().chain(&plan.backups).chain(&plan.changes).map(Item::size).sum();
        let courier = Self { original, copy, progress, total, done: Mutex::new(0) };
        let mut outcomes = Vec::new();
        for items in [&plan.marks, &plan.backups, &plan.changes] {
            let (small, large): (Vec<_>, Vec<_>) = items.iter().partition(|item| item.size() <= MAX_SMALL_LEN);
            let is_local = [original, copy].iter().all(|stock| stock.repository.location.as_local().is_some());
            outcomes.extend(courier.move_all(&large, LARGE_THREADS, 1)?);
            let (threads, batch_len) = share_small(&small, if is_local { DISK_THREADS } else { STORE_THREADS });
            outcomes.extend(courier.move_all(&small, threads, batch_len)?);
        }
        Ok(outcomes)
    }

    fn move_all<'p>(&self, items: &[&'p Item], threads: usize, batch_len: usize) -> Result<Vec<(&'p Item, Outcome)>> {
        let batches: Vec<_> = items.chunks(batch_len).collect();
        let (outcomes, failure) = share_work(&batches, threads, |batch| self.move_batch(batch));
        failure.map(|()| outcomes.into_iter().flatten().collect())
    }

    fn move_batch<'p>(&self, items: &[&'p Item]) -> Result<Vec<(&'p Item, Outcome)>> {
        let (mut parcel, mut outcomes) = (Parcel::new(), Vec::new());
        for &item in items {
            let moved = match item {
                Item::Backup(backup) => self.move_backup(backup, &mut parcel),
                Item::Change { name, .. } => self.move_change(name, &mut parcel),
                Item::Note(folder, file) => self.move_note(*folder, file, &mut parcel),
            };
            match moved {
                Ok(outcome) | Err(Stop::Item(outcome)) => outcomes.push((item, outcome)),
                Err(Stop::Run(error)) => return Err(error),
            }
            let is_streamed = matches!(item, Item::Backup(_)) && item.size() > MAX_SMALL_LEN;
            self.advance(if is_streamed { 0 } else { item.size() })?;
        }
        self.store(&mut parcel).map(|()| outcomes)
    }

    fn advance(&self, len: u64) -> Result<()> {
        let mut done = self.done.lock().unwrap_or_else(PoisonError::into_inner);
        *done = (*done + len).min(self.total);
        self.progress.report_progress(ProgressStage::Write, *done, Some(self.total))
    }

    fn store(&self, parcel: &mut Parcel) -> Result<()> {
        for folder in [Folder::Hashes, Folder::Changes, Folder::Reverts, Folder::Drills, Folder::Snapshots] {
            let files = parcel.iter().filter(|file| file.0 == folder);
            let files: Vec<_> = files.map(|(_, name, content)| (&**name, &**content)).collect();
            self.copy.dir(folder).create_all(&files)?;
        }
        parcel.clear();
        Ok(())
    }

    fn fetch(&self, folder: Folder, name: &str) -> Step<Vec<u8>> {
        self.original.dir(folder).read(name).map_err(Stop::reading)
    }

    fn read_own(&self, folder: Folder, name: &str) -> Result<Option<Vec<u8>>> {
        self.copy.find(folder, name).map_or(Ok(None), |_| self.copy.dir(folder).try_read(name))
    }

    /// Adds a file to the parcel, or replaces that of the copy at once.
    fn put(&self, folder: Folder, name: &str, content: Vec<u8>, parcel: &mut Parcel) -> Result<Outcome> {
        if self.copy.find(folder, name).is_some() {
            return self.copy.dir(folder).write(name, &content).map(|()| Outcome::Repaired);
        }
        parcel.push((folder, name.to_owned(), content));
        Ok(Outcome::Copied)
    }

    fn move_note(&self, folder: Folder, file: &ListedFile, parcel: &mut Parcel) -> Step<Outcome> {
        if self.read_own(folder, &file.name)?.is_some_and(|own| serde_json::from_slice::<IgnoredAny>(&own).is_ok()) {
            return Ok(Outcome::Intact);
        }
        Ok(self.put(folder, &file.name, self.fetch(folder, &file.name)?, parcel)?)
    }

    fn move_backup(&self, item: &BackupItem, parcel: &mut Parcel) -> Step<Outcome> {
        let (snapshots, manifest) = (self.copy.dir(Folder::Snapshots), manifest_name(&item.backup.name));
        let own = self.read_own(Folder::Snapshots, &manifest)?.and_then(Label::parse);
        let hash_own =
            |file: &ListedFile| hash_file(&snapshots.join(&file.name), &NoProgress).map(|it| (file.size, it));
        let stored = self.copy.find(Folder::Snapshots, item.archive()).map(hash_own).transpose()?;
        let fits_stored = |label: &Label| stored.as_ref().is_some_and(|(size, hash)| label.fits(*size, hash));
        let theirs = Label::parse(self.fetch(Folder::Snapshots, &manifest)?);
        // The hash covers only the archive, so a doubted manifest that fits it can still be wrong.
        let has_other_text = |own: &Label| theirs.as_ref().is_some_and(|it| fits_stored(it) && it.text != own.text);
        if own.as_ref().is_some_and(|own| fits_stored(own) && !has_other_text(own)) {
            return Ok(Outcome::Intact);
        }
        let mut files = Parcel::new();
        let marks = item.marks.iter().map(|mark| (Folder::Snapshots, mark));
        for (folder, name) in marks.chain(item.failure.iter().map(|failure| (Folder::Drills, failure))) {
            files.push((folder, name.clone(), self.fetch(folder, name)?));
        }
        match (own, theirs) {
            // Only the manifest is broken.
            (_, Some(theirs)) if fits_stored(&theirs) => {
                self.withdraw(item, &manifest)?;
                parcel.extend(files.into_iter().chain([(Folder::Snapshots, manifest, theirs.text)]));
            }
            (None, Some(label)) if stored.is_none() => {
                self.withdraw(item, item.archive())?;
                self.move_archive(item, &label, files, parcel)?;
            }
            (None, None) => {
                let file = self.original.dir(Folder::Snapshots).join(&manifest);
                return Err(Stop::corrupt(&file, "it is not a valid manifest"));
            }
            // A broken archive may still be the best that is left, so it goes only for an intact one.
            (own, theirs) => {
                let (size, hash) = self.stream(&item.backup, &mut std::io::sink())?;
                let label = theirs.into_iter().chain(own).find(|label| label.fits(size, &hash));
                let label = label.ok_or_else(|| Stop::changed(&item.backup))?;
                self.withdraw(item, item.archive())?;
                self.move_archive(item, &label, files, parcel)?;
            }
        }
        Ok(if stored.is_some() { Outcome::Repaired } else { Outcome::Copied })
    }

    /// Deletes a broken file of a backup, and then the verdicts about it. So a kill leaves neither a corrupt backup without
    /// its verdict, nor a good one with it.
    fn withdraw(&self, item: &BackupItem, name: &str) -> Result<()> {
        for name in [name, &MarkKind::InvalidManifest.file_name(&item.backup.name)] {
            if self.copy.find(Folder::Snapshots, name).is_some() {
                self.copy.dir(Folder::Snapshots).delete(name)?;
            }
        }
        self.copy.repository.drills.delete_all(item.verdicts.iter().cloned())
    }

    /// Moves an archive that the copy lacks. The `files` and its manifest appear before it.
    fn move_archive(&self, item: &BackupItem, label: &Label, mut files: Parcel, parcel: &mut Parcel) -> Step<()> {
        let (backup, manifest) = (&item.backup, manifest_name(&item.backup.name));
        if self.read_own(Folder::Snapshots, &manifest)?.is_none_or(|own| own != label.text) {
            self.put(Folder::Snapshots, &manifest, label.text.clone(), &mut files)?;
        }
        if backup.size > MAX_SMALL_LEN {
            return self.stream_archive(backup, label, &self.copy.dir(Folder::Snapshots).join(item.archive()), files);
        }
        let content = self.fetch(Folder::Snapshots, item.archive())?;
        check_archive(backup, label, content.len() as u64, &blake3::hash(&content).to_string())?;
        parcel.extend(files.into_iter().chain([(Folder::Snapshots, item.archive().to_owned(), content)]));
        Ok(())
    }

    /// Copies a large archive, and stores the `files` just before it appears.
    fn stream_archive(&self, backup: &StoredBackup, label: &Label, target: &Location, mut files: Parcel) -> Step<()> {
        self.copy.dir(Folder::Snapshots).ensure()?;
        let mut stop = None;
        let produce = |out: &mut dyn Write| {
            let checked = self.stream(backup, out).and_then(|(size, hash)| check_archive(backup, label, size, &hash));
            checked.map_err(|reason| {
                stop = Some(reason);
                Error::Interrupted
            })
        };
        let written = PendingFile::create_in_repository(target)
            .and_then(|file| file.write(&target.to_path(), produce, || self.store(&mut files)));
        match (stop, written) {
            (Some(stop), _) => Err(stop),
            // Another run was faster.
            (None, Ok(_) | Err(Error::ArchiveExists { .. })) => Ok(()),
            (None, Err(error)) => Err(error.into()),
        }
    }

    /// Writes the archive of the original to `out`. Returns its size and its hash.
    fn stream(&self, backup: &StoredBackup, out: &mut dyn Write) -> Step<(u64, String)> {
        let (mut size, mut is_own_fault) = (0, false);
        let hash = read_hashed(&backup.location, |chunk, _| {
            size += chunk.len() as u64;
            let written = out.write_all(chunk).map_err(Error::io("writing", &self.copy.repository.location.to_path()));
            written.and_then(|()| self.advance(chunk.len() as u64)).inspect_err(|_| is_own_fault = true)
        });
        let hash = hash.map_err(|error| if is_own_fault { Stop::Run(error) } else { Stop::reading(error) })?;
        Ok((size, hash))
    }

    fn move_change(&self, file: &ChangeFileName, parcel: &mut Parcel) -> Step<Outcome> {
        let (name, hash_name) = (file.to_string(), hash_name(file));
        let own_hash = self.read_own(Folder::Hashes, &hash_name)?.as_deref().and_then(parse_hash);
        let is_offered = own_hash.is_none() && self.original.find(Folder::Hashes, &hash_name).is_some();
        let offered = is_offered.then(|| self.fetch(Folder::Hashes, &hash_name)).transpose()?;
        let hash = own_hash.clone().or_else(|| parse_hash(offered.as_deref()?));
        let check =
            |stock: &Stock, content: &[u8]| stock.repository.changes.check_content(file, content, hash.as_deref());
        let own = self.read_own(Folder::Changes, &name)?;
        let own_flaw = own.as_ref().map(|own| check(self.copy, own).is_err());
        let mut outcome = Outcome::Intact;
        if own_flaw != Some(false) {
            let content = self.fetch(Folder::Changes, &name)?;
            // Without a hash of its own, an encrypted file of the copy counts as broken only if it is cut short.
            let is_cut = |own: &Vec<u8>| own.len() < content.len() && content.starts_with(own);
            if file.is_encrypted && own_hash.is_none() && own.is_some_and(|own| !is_cut(&own)) {
                return Ok(Outcome::Intact);
            }
            check(self.original, &content).map_err(Stop::reading)?;
            outcome = self.put(Folder::Changes, &name, content, parcel)?;
        }
        if let Some(text) = offered.filter(|_| hash.is_some()) {
            self.put(Folder::Hashes, &hash_name, text, parcel)?;
        }
        Ok(outcome)
    }
}

/// Returns the number of threads for small items, and the number of items that each of them stores at once.
fn share_small(items: &[&Item], max_threads: usize) -> (usize, usize) {
    let largest = items.iter().map(|item| item.size()).max().unwrap_or_default().max(1);
    let fitting = |len: u64| usize::try_from(len / largest).unwrap_or(usize::MAX);
    let threads = max_threads.min(fitting(MAX_HELD_LEN));
    let held = items.len().min(fitting(MAX_HELD_LEN)).min(MAX_OPEN_ITEMS);
    (threads, (held / threads).min(fitting(MAX_SMALL_LEN)).max(1))
}

fn check_archive(backup: &StoredBackup, label: &Label, size: u64, hash: &str) -> Step<()> {
    if label.fits(size, hash) { Ok(()) } else { Err(Stop::changed(backup)) }
}

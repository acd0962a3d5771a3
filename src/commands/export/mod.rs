//! Writes any state that a restore can make as one file, which the restores of other tools take.
//!
//! The database is that of [`write_standalone`]. A plain snapshot is built in the new file itself. All other forms are
//! packed from a temporary file, and read back before they are encrypted or uploaded.

mod form;

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use bbolt::Defect;
use serde::Serialize;

use self::form::{Form, append_hash, read_all};
use super::restore::{RestoreOptions, Standalone, write_standalone};
use crate::base::clock::{format_rfc3339, now_seconds};
use crate::base::error::{Error, Result};
use crate::base::hex::hex;
use crate::base::option::{NO_ENCRYPTION, RECIPIENT};
use crate::base::problem::ProblemId;
use crate::base::progress::{Progress, ProgressStage};
use crate::repository::Repository;
use crate::snapshot::file::{Manifest, SnapshotFile, SnapshotFileFormat};
use crate::snapshot::verify::{check_archive, dir_of, with_private_file, with_temp_file};
use crate::storage::disk::system_temp_dir;
use crate::storage::encryption::{Identities, MaybeEncrypted, Recipients, check_name};
use crate::storage::{Location, PendingFile};

/// Report of an export.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ExportReport {
    /// The new file.
    #[serde(skip)]
    pub path: PathBuf,
    /// Its form, as the usual extension.
    pub kind: &'static str,
    /// Its size in bytes, or `None` in a dry run.
    pub file_size: Option<u64>,
    /// SHA-256 of its database in hex, or `None` in a dry run.
    pub sha256: Option<String>,
    /// Its data.
    #[serde(flatten)]
    pub data: Standalone,
    /// True if nothing was written.
    pub dry_run: bool,
}

/// Writes the data that a restore of `source` would have to the new file `target`. The options of the member have no
/// effect. With `recipients`, the file is encrypted. `no_encryption` allows decrypted data in a bucket, and plaintext
/// in an encrypted repository.
///
/// # Errors
/// Those of a restore about the source, and those of a backup about the file. No file is left.
pub fn export(
    source: &Location,
    target: &Location,
    options: &RestoreOptions,
    recipients: &[String],
    no_encryption: bool,
    progress: &dyn Progress,
) -> Result<ExportReport> {
    let (path, recipients) = (target.to_path(), Recipients::parse(recipients)?);
    let name = check_name(&path, !recipients.is_empty())?;
    let (form, options) = (Form::from_path(&name), &RestoreOptions { data_dir: path.clone(), ..options.clone() });
    let lacks_recipient = recipients.is_empty() && !no_encryption;
    if lacks_recipient {
        Repository::refuse_around(target)?;
    }
    let refuses_decrypted = lacks_recipient && target.as_local().is_none();
    let is_private = !recipients.is_empty() || target.as_local().is_none();
    let job = Job { source, name: &name, form, options, progress, refuses_decrypted, is_private };
    let (mut data, file_size, sha256) = if options.dry_run {
        PendingFile::check(target)?;
        (job.read(None)?, None, None)
    } else {
        let (data, size, sha256) = job.write(PendingFile::create(target)?, &recipients)?;
        (data, Some(size), Some(sha256))
    };
    let is_misnamed = form == Form::Plain && name.extension().is_some_and(|extension| extension != "snap");
    data.warnings
        .push_each(ProblemId::FileName, SnapshotFileFormat::DATABASE.warn_about_name(&name).filter(|_| is_misnamed));
    data.warnings.push_each(ProblemId::FilesLeftOut, warn_about_files(&data));
    data.warnings.extend(target.take_warnings());
    Ok(ExportReport { path, kind: form.kind(), file_size, sha256, data, dry_run: options.dry_run })
}

/// Returns a warning if the backup includes files. No form of an export has them.
fn warn_about_files(data: &Standalone) -> Option<String> {
    data.manifest.as_ref()?.included.as_ref().filter(|included| included.count > 0)?;
    Some(format!(
        "the export lacks the files that the backup includes, such as certificates and encryption keys. Save them \
         with: dcos-etcdctl files {} --identity KEY_FILE --extract DIR",
        Location::local(&data.backup).quoted()
    ))
}

struct Job<'a> {
    source: &'a Location,
    /// The path of the new file, without `.age`.
    name: &'a Path,
    form: Form,
    options: &'a RestoreOptions,
    progress: &'a dyn Progress,
    /// True if the file would be plaintext in a bucket, although nobody has asked for that.
    refuses_decrypted: bool,
    /// True if no plaintext may be written next to the new file.
    is_private: bool,
}

impl Job<'_> {
    /// Returns the data, the size of the file, and the SHA-256 of the database.
    fn write(&self, target: PendingFile, recipients: &Recipients) -> Result<(Standalone, u64, String)> {
        let (path, progress) = (&self.options.data_dir, self.progress);
        let may_commit = || progress.report_progress(ProgressStage::Sync, 0, None);
        if let (PendingFile::Local(new), true) = (&target, recipients.is_empty()) {
            let (data, sha256) = self.fill(new.file(), dir_of(path)).map_err(|error| name_full_disk(error, path))?;
            return Ok((data, target.write(path, |_| Ok(()), may_commit)?, sha256));
        }
        let ((data, sha256), whole) = with_private_file(|file, dir| {
            Ok((self.fill(file, dir)?, file.try_clone().map_err(Error::io("writing a copy in", dir))?))
        })?;
        let len = whole.metadata().map_err(Error::io("reading", path))?.len();
        let copy = |out: &mut dyn Write| {
            let mut out = MaybeEncrypted::new(out, recipients).map_err(Error::io("writing", path))?;
            read_all(&whole, len, path, &mut |block| out.write_all(block), progress)?;
            out.finish().map(drop).map_err(Error::io("writing", path))
        };
        Ok((data, target.write(path, copy, may_commit)?, sha256))
    }

    /// Writes the whole unencrypted file into `file`, which is in `dir`.
    fn fill(&self, file: &File, dir: &Path) -> Result<(Standalone, String)> {
        if self.form == Form::Plain {
            return self.build(file, dir).map(|(data, manifest)| (data, manifest.sha256));
        }
        let (path, progress) = (&self.options.data_dir, self.progress);
        let build = |snapshot: &File, dir: &Path| {
            Ok((self.build(snapshot, dir)?, snapshot.try_clone().map_err(Error::io("writing a copy in", dir))?))
        };
        let ((data, manifest), snapshot) =
            if self.is_private { with_private_file(build) } else { with_temp_file(path, build) }?;
        self.form.pack(&snapshot, &manifest, file, self.name, progress)?;
        drop(snapshot);
        let packed = SnapshotFile::from_file(file, path, &Identities::default());
        packed.and_then(|packed| check_archive(&packed, progress)).map_err(|error| match error {
            error if error.is_damage() => Error::RestoredData {
                path: path.clone(),
                defects: vec![Defect::new("restored-file", error.to_string())],
            },
            error => error,
        })?;
        Ok((data, manifest.sha256))
    }

    /// Reads the source into `target`. Only then is it known whether any of its layers or change files was encrypted.
    fn read(&self, target: Option<(&File, &Path)>) -> Result<Standalone> {
        let data = write_standalone(self.source, target, self.options, self.progress)?;
        if self.refuses_decrypted && self.options.identities.has_decrypted() {
            return Err(Error::invalid_argument(format!(
                "{} is encrypted, but {} would not be, so anybody who can read the bucket would get all secrets of the \
                 cluster. Add .age to the name, and pass {}. To store plaintext on purpose, pass {NO_ENCRYPTION}",
                self.source,
                self.options.data_dir.display(),
                RECIPIENT.text("age1...")
            )));
        }
        Ok(data)
    }

    /// Writes the database and its SHA-256.
    fn build(&self, file: &File, dir: &Path) -> Result<(Standalone, Manifest)> {
        let data = self.read(Some((file, dir)))?;
        let (size, sha256) = append_hash(file, &self.options.data_dir, self.progress)?;
        let (origin, now) = (data.manifest.as_ref(), now_seconds());
        // The time is that of the data, as far as it is known, so that an old state does not look new.
        let asked = self.options.at.filter(|at| *at <= now).map(format_rfc3339);
        let time = asked.or(origin.map(|origin| origin.created_at.clone())).unwrap_or_else(|| format_rfc3339(now));
        let members = origin.map_or_default(|origin| origin.members.clone());
        let revision = data.bumped_revision.unwrap_or(data.revision);
        Ok((data, Manifest::made(time, revision, members, size, hex(sha256.as_ref()))))
    }
}

/// Names the new file, and not the source that was being copied into it.
fn name_full_disk(error: Error, path: &Path) -> Error {
    match error {
        Error::Io { source, path: full, .. }
            if source.kind() == ErrorKind::StorageFull && full != system_temp_dir() =>
        {
            Error::io("writing", path)(source)
        }
        error => error,
    }
}

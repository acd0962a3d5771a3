//! Copies the database of a member, which may be running.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use bbolt::{Database, FileSource, PGID_NO_FREELIST, ReadAt, drop_freelist};

use crate::base::error::{Error, Result, read_error};
use crate::base::facts::Member;
use crate::base::progress::{Progress, ProgressStage};
use crate::snapshot::file::{BLOCK_LEN, SnapshotFile, WriteDetector};
use crate::snapshot::schema::read_members;
use crate::snapshot::verify::{VerifiedSnapshot, with_temp_file};
use crate::storage::disk::open_trusted;
use crate::storage::encryption::Identities;

/// Number of copies that are tried of a database that changes.
const ATTEMPTS: u32 = 5;

/// Time between two copies. etcd writes its last changes after 100 ms.
const PAUSE: Duration = Duration::from_millis(200);

/// Copies and verifies the database of a member. Tries again if etcd writes to it. `data_dir` is used in errors.
pub(crate) fn copy_quiet(
    member_dir: &Path,
    data_dir: &Path,
    compact: bool,
    progress: &dyn Progress,
) -> Result<VerifiedSnapshot> {
    let path = member_dir.join("snap/db");
    for _ in 0..ATTEMPTS {
        let verified = with_temp_file(member_dir, |file, dir| {
            copy_database(&path, file, dir, progress)?;
            let copy = SnapshotFile::from_file(file, &path, &Identities::default())?;
            VerifiedSnapshot::of_member(&copy, compact, progress)
        });
        match verified {
            Err(Error::Changed { .. }) => sleep(PAUSE),
            verified => return verified,
        }
    }
    let message = format!(
        "{} has changed during each of {ATTEMPTS} copies, so etcd still accepts writes: stop its clients, or stop etcd on \
         this member, and run the command again",
        path.display()
    );
    Err(Error::MemberData { path: data_dir.to_owned(), message })
}

/// Copies the database at `path` into `copy`, a file in the directory `dir`.
fn copy_database(path: &Path, copy: &File, dir: &Path, progress: &dyn Progress) -> Result<()> {
    let write = |bytes: &[u8], offset| copy.write_all_at(bytes, offset).map_err(Error::io("writing a copy in", dir));
    let detector = WriteDetector::new(path)?;
    detector.confirm(open(path).and_then(|database| {
        read_blocks(&database, path, &mut |block, offset| {
            progress.report_progress(ProgressStage::Read, offset, Some(database.size()))?;
            write(block, offset)
        })?;
        // A power failure can tear a meta page. etcd then uses the other one, and the WAL has the later writes.
        match database.unused_meta_defect().and_then(|defect| defect.page) {
            Some(page) => write(&database.meta().encode(page), page * database.page_size()),
            None => Ok(()),
        }
    }))
}

/// Returns the members in the database at `path`. A write of etcd can make this fail.
pub fn read_stored_members(path: &Path) -> Result<Vec<Member>> {
    Ok(read_members(&open(path)?).map_err(|error| read_error(error, path))?.into_iter().map(Member::from).collect())
}

fn open(path: &Path) -> Result<Database<FileSource>> {
    let file = open_trusted(path).map_err(Error::io("opening", path))?;
    let len = file.metadata().map_err(Error::io("reading", path))?.len();
    Database::open(FileSource::new(file, len)).map_err(|error| read_error(error, path))
}

/// Calls `visit` with the bytes of a database up to its last page in use, and their offset. If `database` ignores
/// the list of free pages of its file, the copy has none.
pub(crate) fn read_blocks<R: ReadAt>(
    database: &Database<R>,
    path: &Path,
    visit: &mut dyn FnMut(&[u8], u64) -> Result<()>,
) -> Result<()> {
    let mut block = vec![0; BLOCK_LEN];
    for offset in (0..database.size()).step_by(BLOCK_LEN) {
        block.truncate(usize::try_from(database.size() - offset).unwrap_or(BLOCK_LEN));
        database.source().read_exact_at(&mut block, offset).map_err(|error| read_error(error, path))?;
        if offset == 0 && database.meta().freelist == PGID_NO_FREELIST {
            drop_freelist(&mut block, database.meta().page_size as usize);
        }
        visit(&block, offset)?;
    }
    Ok(())
}

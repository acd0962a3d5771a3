//! Checks that a restored member consists of exactly the files that a restore writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bbolt::{Database, Defect, FileSource, ReadError};

use crate::base::error::{Error, Result};
use crate::base::hex::hex_id;
use crate::member::Identity;
use crate::snapshot::raft::wal::{encode_wal, find_nonzero, first_segment_name};
use crate::snapshot::raft::{InitialMembership, RESTORED_TERM, SEGMENT_SIZE, snap};
use crate::snapshot::schema::{buckets, conf_state_json, open_key_space};
use crate::storage::disk;

/// Checks that `data_dir` and `wal_dir` contain exactly the files that a restore writes for a member of the cluster
/// `expected_membership`.
///
/// The WAL and the `.snap` file must contain the same bytes as a restore writes. In the database, only the buckets with
/// the cluster membership are checked. The caller must have checked the pages of the database.
///
/// Returns the defects, or an empty list if the member is valid. No file is changed, and file locks are ignored.
///
/// # Errors
/// [`Error::Io`] if a file can't be read. Damage is not an error but a defect.
pub fn verify_member_files(
    data_dir: &Path,
    wal_dir: &Path,
    expected_membership: &InitialMembership,
) -> Result<Vec<Defect>> {
    let snap_dir = data_dir.join("member").join("snap");
    let (snap_name, snap_bytes) = snap::encode_snap(expected_membership);
    let (database, snap) = (snap_dir.join("db"), snap_dir.join(snap_name));
    let segment = wal_dir.join(first_segment_name());
    let note = data_dir.join(Identity::NOTE);
    let mut defects = stray_files(&[data_dir, wal_dir], &[&database, &snap, &segment, &note])?;
    let wal_records = encode_wal(expected_membership);
    defects.extend(compare_file(&segment, &wal_records, SEGMENT_SIZE)?);
    defects.extend(compare_file(&snap, &snap_bytes, snap_bytes.len() as u64)?);
    defects.extend(membership_defects(&database, expected_membership)?);
    Ok(defects)
}

/// Returns a defect for each file in `dirs` that is not in `expected_files`, because etcd could use it when it starts.
/// Examples are a second WAL segment and the directory `proxy`.
fn stray_files(dirs: &[&Path], expected_files: &[&PathBuf]) -> Result<Vec<Defect>> {
    let mut defects = Vec::new();
    let mut pending: Vec<PathBuf> = dirs.iter().map(|dir| (*dir).to_owned()).collect();
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir).map_err(Error::io("reading", &dir))? {
            let path = entry.map_err(Error::io("reading", &dir))?.path();
            if expected_files.contains(&&path) || dirs.contains(&path.as_path()) {
                continue;
            }
            if expected_files.iter().any(|expected| expected.starts_with(&path)) {
                pending.push(path);
            } else {
                defects.push(Defect::new("data-dir-entry", format!("{}: unexpected file", path.display())));
            }
        }
    }
    Ok(defects)
}

/// Returns a defect if the file at `path` does not consist of `expected_bytes` and then only zeros, up to a length of
/// `expected_len` bytes.
fn compare_file(path: &Path, expected_bytes: &[u8], expected_len: u64) -> Result<Option<Defect>> {
    let Some((file, len)) = try_open(path)? else {
        return Ok(Some(missing_file(path)));
    };
    let zeros_start = expected_bytes.len() as u64;
    let read = || -> io::Result<Option<u64>> {
        let mut found = Vec::with_capacity(expected_bytes.len());
        (&file).take(zeros_start).read_to_end(&mut found)?;
        if found != expected_bytes {
            return Ok(Some(
                found.iter().zip(expected_bytes).take_while(|(found, wanted)| found == wanted).count() as u64
            ));
        }
        if len == expected_len { find_nonzero(&file, zeros_start, len) } else { Ok(Some(len)) }
    };
    let difference = read().map_err(Error::io("reading", path))?;
    Ok(difference.map(|offset| {
        let message = format!("{}: differs from the file that the restore has written", path.display());
        Defect::new("restored-file", message).at_offset(offset)
    }))
}

/// Opens the database at `database_path`, and compares the cluster membership in the database with
/// `expected_membership`. Returns the first difference, or the defects that prevent reading the database.
fn membership_defects(database_path: &Path, expected_membership: &InitialMembership) -> Result<Vec<Defect>> {
    let Some((file, len)) = try_open(database_path)? else {
        return Ok(vec![missing_file(database_path)]);
    };
    let checked = Database::open(FileSource::new(file, len))
        .and_then(|database| check_membership(&database, expected_membership));
    checked.map_or_else(ReadError::into_defects, |()| Ok(Vec::new())).map_err(Error::io("reading", database_path))
}

/// Returns a defect if the buckets that contain the cluster membership differ from those that a restore writes.
fn check_membership(
    database: &Database<FileSource>,
    expected_membership: &InitialMembership,
) -> std::result::Result<(), ReadError> {
    let members = expected_membership
        .members
        .iter()
        .map(|member| (hex_id(member.id).into_bytes(), member.to_json().into_bytes()));
    for (name, entries) in [
        (buckets::MEMBERS, members.collect()),
        (buckets::MEMBERS_REMOVED, BTreeMap::new()),
        (buckets::CLUSTER, BTreeMap::new()),
    ] {
        if !buckets::bucket_entries(database, name)?.into_iter().eq(entries) {
            let message =
                format!("the bucket `{}` has other entries than a restore writes", String::from_utf8_lossy(name));
            return Err(Defect::new("restored-membership", message).into());
        }
    }
    let meta = open_key_space(database)?.meta;
    let found = (meta.consistent_index, meta.term, meta.conf_state, meta.storage_version);
    let conf_state = conf_state_json(&expected_membership.member_ids());
    let wanted = (Some(expected_membership.last_index()), Some(RESTORED_TERM), Some(conf_state), None);
    if found == wanted {
        return Ok(());
    }
    let message = format!("the raft state in bucket `meta` is {found:?}, but a restore writes {wanted:?}");
    Err(Defect::new("restored-membership", message).into())
}

/// Opens the file at `path`, and returns it with its size in bytes. Returns `None` if there is no regular file at this
/// path.
pub(super) fn try_open(path: &Path) -> Result<Option<(File, u64)>> {
    use io::ErrorKind::{InvalidInput, NotADirectory, NotFound};
    let opened = disk::open_trusted(path).and_then(|file| Ok((file.metadata()?.len(), file)));
    match opened {
        Ok((len, file)) => Ok(Some((file, len))),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidInput) => Ok(None),
        Err(error) => Err(Error::io("reading", path)(error)),
    }
}

fn missing_file(path: &Path) -> Defect {
    Defect::new("file-missing", format!("{}: no such file", path.display()))
}

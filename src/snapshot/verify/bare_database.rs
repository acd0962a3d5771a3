//! Detects two problems of a database file: it is a member's database instead of a snapshot, or one of its meta pages
//! is damaged.
//!
//! The writes that such a file lacks are counted only if the WAL is in `member/wal`. With etcd 3.4, the count can
//! include requests that changed no key.

use std::path::Path;

use bbolt::{Database, ReadAt};

use crate::base::advice::shell_word;
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::snapshot::file::Origin;
use crate::snapshot::raft::wal::{WalSummary, read_wal_dir};
use crate::snapshot::schema::open_key_space;
use crate::storage::disk::{flock_holder, open_trusted};

/// Path of the database file in the data directory of a member.
const PATH_IN_DATA_DIR: &str = "member/snap/db";

/// Advice for a database that lacks writes.
const FROM_MEMBER: &str = "'dcos-etcdctl recover --from-member HOST' restores the cluster with these writes";

/// A text about the database of a member.
struct Finding {
    text: String,
    /// True if the WAL beside the database has committed writes that the database lacks.
    lacks_writes: bool,
}

impl From<Finding> for Problem {
    fn from(found: Finding) -> Self {
        Self::new(if found.lacks_writes { ProblemId::WalUnread } else { ProblemId::MemberFiles }, found.text)
    }
}

impl From<String> for Finding {
    fn from(text: String) -> Self {
        Self { text, lacks_writes: false }
    }
}

/// Notes in `origin` if a single file is the database of a member, and if it lacks committed writes of its WAL.
pub(super) fn note_member<R: ReadAt>(path: &Path, origin: &mut Origin, has_hash_trailer: bool, database: &Database<R>) {
    if origin.wal_warning.is_none()
        && let Some(found) = warn_about_copy(path, has_hash_trailer, database)
    {
        origin.wal_warning = Some(found.into());
    }
}

/// Returns the warnings of `origin`, and one if the database is that of a member.
pub(crate) fn warn_about_origin<R: ReadAt>(
    path: &Path,
    origin: &Origin,
    has_hash_trailer: bool,
    database: &Database<R>,
) -> Problems {
    let member = origin.wal_warning.clone().or_else(|| Some(warn_about_copy(path, has_hash_trailer, database)?.into()));
    member.into_iter().chain(origin.file_warnings()).collect()
}

/// Returns a warning if the file at `path` is the database of a member, or a copy of such a database, which may be
/// compressed. Returns no warning for a snapshot. Only a snapshot has a hash trailer.
///
/// The meta pages of a snapshot differ only in the transaction id, because bbolt's `Tx.WriteTo` writes the same meta
/// twice. The meta pages of a server's database also differ in other fields.
fn warn_about_copy<R: ReadAt>(path: &Path, has_hash_trailer: bool, database: &Database<R>) -> Option<Finding> {
    if has_hash_trailer {
        return None;
    }
    let applied_index = open_key_space(database).ok().map(|found| found.meta.consistent_index.unwrap_or_default());
    warn_about_member(path, applied_index).or_else(|| {
        database.metas_differ().then(|| {
            format!(
                "{} is not a snapshot but a copy of a member's database: writes that are only in the member's WAL are \
                 missing, and the copy may be inconsistent if etcd was running",
                path.display()
            )
            .into()
        })
    })
}

/// Returns a warning if one of the two meta pages is damaged. bbolt opens such a database without an error.
pub(crate) fn warn_about_meta<R: ReadAt>(path: &Path, database: &Database<R>) -> Option<String> {
    database.unused_meta_defect().map(|defect| {
        format!(
            "{}: one of the two meta pages is corrupt ({defect}), so transaction {} of the other one is read, which \
             may not be the newest",
            path.display(),
            database.meta().txid
        )
    })
}

/// Returns a warning if a running etcd has locked the file, or if the file is in the data directory of a member.
fn warn_about_member(path: &Path, applied_index: Option<u64>) -> Option<Finding> {
    if open_trusted(path).is_ok_and(|file| flock_holder(&file).is_some()) {
        return Some(format!(
            "{} is not a snapshot but the database of a running etcd, which may change while it is read; take a backup \
             instead",
            path.display()
        ).into());
    }
    let resolved = path.canonicalize().ok()?;
    resolved.ends_with(PATH_IN_DATA_DIR).then(|| {
        let data_dir = resolved.ancestors().nth(3).unwrap_or(&resolved);
        let describe = |index| describe_writes(&read_wal_dir(&data_dir.join("member/wal")).ok()?, index, data_dir);
        let unknown = || "writes that are only in its WAL are missing".to_owned().into();
        let found = applied_index.and_then(describe).unwrap_or_else(unknown);
        let text = format!("{} is not a snapshot but the database file of a member: {}", path.display(), found.text);
        Finding { text, ..found }
    })
}

/// Describes the writes in a WAL that come after `applied_index`. Returns `None` if a damaged WAL may hide them.
fn describe_writes(wal: &WalSummary, applied_index: u64, data_dir: &Path) -> Option<Finding> {
    let commit = wal.hard_state.map_or(0, |state| state.commit);
    let uncommitted = wal.writes_after(commit.max(applied_index));
    let committed = wal.writes_after(applied_index) - uncommitted;
    let text = match (committed, uncommitted) {
        (0, 0) if !wal.defects.is_empty() => return None,
        (0, 0) => {
            "its WAL has no later writes. To compare it with the earlier ones, pass the data directory".to_owned()
        }
        // etcd saves the commit index later than it answers the client.
        (0, _) => format!(
            "it lacks the last writes of its WAL ({uncommitted}), which may have been acknowledged. They are not \
             marked as committed, so etcd applies them only with a quorum. {FROM_MEMBER}"
        ),
        _ => format!(
            "it lacks committed writes that are in its WAL ({committed}), and a restore from it loses them. To include \
             them, pass the data directory {} instead",
            shell_word(data_dir)
        ),
    };
    Some(Finding { text, lacks_writes: committed > 0 })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::snapshot::raft::HardState;

    #[test]
    fn separates_committed_writes_from_later_ones() {
        let hard_state = Some(HardState { term: 2, vote: 0, commit: 12 });
        let wal = WalSummary { writes: vec![5..8, 10..15], hard_state, ..WalSummary::default() };

        for (applied_index, text) in [
            (6, "committed writes that are in its WAL (4)"),
            (12, "the last writes of its WAL (2)"),
            (13, "the last writes of its WAL (1)"),
            (14, "no later writes"),
        ] {
            let found = describe_writes(&wal, applied_index, Path::new("data")).unwrap();
            assert!(found.text.contains(text), "{}", found.text);
            assert_eq!(found.lacks_writes, applied_index < 12);
        }
    }

    #[test]
    fn recognizes_a_member_database_by_its_path() {
        let directory = tempfile::tempdir().unwrap();
        let snap = directory.path().join("m1.etcd/member/snap");
        fs::create_dir_all(&snap).unwrap();
        for (path, warned) in [(snap.join("db"), true), (directory.path().join("db"), false)] {
            fs::write(&path, b"x").unwrap();
            let warning = warn_about_member(&path, None);
            assert_eq!(
                warning.is_some_and(|found| found.text.contains("is not a snapshot")),
                warned,
                "{}",
                path.display()
            );
        }
    }
}

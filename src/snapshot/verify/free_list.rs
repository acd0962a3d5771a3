//! Finds out whether the list of free pages is the only damaged part of a database.
//!
//! The database is checked again as if it had no such list, like most databases of etcd. A page that is neither used nor
//! free needs one more check, because it may have been cut off from the tree together with its keys.
//!
//! That check can't notice a lost page whose revisions are all older than the last compaction. Only `--compact`
//! restores such a database, and never as the base of recorded changes.

use std::path::Path;

use bbolt::{Database, Defect, PGID_NO_FREELIST, ReadAt};

use super::checked::SummarizedDatabase;
use super::content::DatabaseSummary;
use super::loss::find_cut_off;
use crate::base::error::{Result, read_error};
use crate::base::option::{COMPACT, SKIP_HASH_CHECK, join};
use crate::base::progress::Progress;
use crate::snapshot::schema::{KeySpace, open_key_space};

/// Code of the defect for pages that are neither used nor free.
const LEAKED: &str = "page-unreachable-unfreed";

/// Returns the database without its list of free pages, if this removes all of its `defects`.
pub(super) fn repair<R: ReadAt>(
    database: Database<R>,
    defects: &[Defect],
    path: &Path,
    progress: &dyn Progress,
) -> Result<Option<SummarizedDatabase<R>>> {
    if database.meta().freelist == PGID_NO_FREELIST || has_lost_keys(&database, defects, path, progress)? {
        return Ok(None);
    }
    let database = database.without_freelist();
    let (contents, page_usage, left) =
        DatabaseSummary::read(&database, progress).map_err(|error| error.with_path(path))?;
    let is_valid = left.is_empty() && contents.meta.unsupported_version().is_none();
    Ok(is_valid.then_some(SummarizedDatabase { database, contents, page_usage }))
}

/// Returns whether a page that is neither used nor free has a revision that the tree lacks, and that no compaction has
/// removed.
fn has_lost_keys(
    database: &Database<impl ReadAt>,
    defects: &[Defect],
    path: &Path,
    progress: &dyn Progress,
) -> Result<bool> {
    let KeySpace { key_bucket, meta, last_key_revision } = match open_key_space(database) {
        Ok(key_space) => key_space,
        Err(bbolt::ReadError::Damaged(_)) => return Ok(true),
        Err(error) => return Err(read_error(error, path)),
    };
    // etcd writes later revisions to free pages while it sends a snapshot. An unreadable list leaks all these pages.
    let is_list_readable = defects.iter().all(|defect| defect.code == LEAKED);
    let last = if is_list_readable { i64::MAX } else { last_key_revision };
    let compacted = meta.compact_revision().unwrap_or_default();
    Ok(find_cut_off(database, &key_bucket, compacted, last, path, progress)?.is_some())
}

/// Returns the defect that says how the keys can be saved.
pub(super) fn advice(needs_skip: bool) -> Defect {
    let options = if needs_skip { join(&[&COMPACT, &SKIP_HASH_CHECK]) } else { COMPACT.to_string() };
    let message = format!(
        "only the list of free pages is broken, and all keys are readable: to save them, pass this file to 'restore' \
         or 'recover' with {options}"
    );
    Defect::new("free-list", message)
}

/// Returns the warning for a database whose list of free pages is ignored. `defect` is the first one of the list.
pub(super) fn warning(path: &Path, defect: &Defect) -> String {
    format!(
        "the list of free pages in {} is broken, so {COMPACT} ignores it: {defect}. All keys passed the checks. Find \
         out what has corrupted the file, and take a new backup",
        path.display()
    )
}

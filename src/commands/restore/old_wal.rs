//! Keeps a restore from leaving the old WAL of a separate WAL directory in place.
//!
//! etcd 3.4 and 3.5 would replay that WAL onto the restored database, which undoes the restore, and later releases
//! panic. Two file systems can't change in one step, so a restore does not move the WAL itself. It advises a command
//! that moves it to `member/wal` of the old data, which is then an ordinary data directory.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::Path;

use super::inputs::{RestoreInputs, canonical_path};
use super::options::{DEFAULT_WAL_DIR, RestoreOptions};
use super::plan::RestorePlan;
use crate::base::advice::shell_word;
use crate::base::clock::{format_stamp, now_seconds};
use crate::base::error::Error;
use crate::base::option::{DATA_DIR, WAL_DIR};
use crate::base::problem::{Problem, ProblemId};
use crate::member::{find_member_lock, has_data, has_member};
use crate::storage::disk::{PinnedDir, list_content};

/// Returns a risk if etcd may read another WAL than the restored one. Its settings decide, or else its old data.
pub(super) fn check_place(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<Problem> {
    let options = inputs.options;
    // A setting that is partly unknown shows that a WAL directory is missing, but not that it is wrong.
    let has_whole_path = options.wal_dir.as_deref().is_some_and(|given| !is_partial(given));
    let message = match &options.etcd_wal_dir {
        Some(setting) if !(is_partial(setting) && has_whole_path) => compare_setting(setting, options),
        _ => find_missing(plan, inputs),
    };
    Some(Problem::risk(ProblemId::WalElsewhere, message?))
}

/// Describes how the WAL directory of etcd differs from that of the restore.
fn compare_setting(setting: &Path, options: &RestoreOptions) -> Option<String> {
    let (used, written) = (canonical_path(setting), options.wal_path());
    let completion =
        if is_partial(setting) { ", with the part that its start script computes in place of ..." } else { "" };
    (is_partial(setting) || used != canonical_path(&written)).then(|| {
        format!(
            "the etcd of this machine reads its WAL from {}, so it would ignore the restored one in {}, and can undo \
             the restore. Restore with {}{completion}",
            shell_word(&used),
            shell_word(&written),
            WAL_DIR.text(&used.to_string_lossy())
        )
    })
}

/// Returns true if a path has a part that etcd gets only when it starts. Discovery writes `...` for it.
fn is_partial(path: &Path) -> bool {
    path.to_string_lossy().contains("...")
}

/// Describes old data whose WAL is missing, or is older than its database, if the options name no WAL directory.
fn find_missing(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<String> {
    let (data_dir, last_used) = (&inputs.options.data_dir, plan.old_members.last_used());
    let old_dir = if has_member(data_dir) { data_dir } else { &last_used?.data_dir };
    let has_database = || old_dir.join("member/snap").exists() && has_data(old_dir);
    let is_stale = last_used.is_some_and(|old| old.defects.iter().any(|defect| defect.code == "wal-behind-database"));
    let state =
        if lacks_wal(old_dir) { "no WAL" } else { is_stale.then_some("a WAL that is older than its database")? };
    (inputs.options.wal_dir.is_none() && has_database()).then(|| {
        format!(
            "the old data in {} has {state}. If etcd has no wal-dir setting, the WAL is lost, and this restore is safe. \
             If etcd has one, it would replay the old WAL from there, and undo the restore. In that case, with that \
             directory as WAL_DIR, first run: {} ; then restore with {}",
            shell_word(old_dir),
            advise_move("WAL_DIR", old_dir),
            WAL_DIR.text("WAL_DIR")
        )
    })
}

/// Adds the next step to the error about a WAL directory with content.
pub(super) fn explain_filled(error: Error, options: &RestoreOptions) -> Error {
    let Error::DataDirNotEmpty { path, message } = error else { return error };
    if let Ok(Some(holder)) = find_member_lock(&options.data_dir, Some(&path)) {
        return holder.into_error();
    }
    let names = PinnedDir::open(&path).and_then(|dir| list_content(&dir)).unwrap_or_default();
    // `find` would take a relative path that begins with `-` for an option.
    let (wal_dir, data_dir) = (shell_word(canonical_path(&path)), canonical_path(&options.data_dir));
    let hint = if !names.iter().any(|name| is_segment(name)) {
        format!("it must contain nothing but the WAL: empty it, or choose another {WAL_DIR}")
    } else if has_member(&data_dir) {
        format!(
            "it has the old WAL, which belongs to the old data. To repeat the restore, first run: {}",
            advise_move(&wal_dir, &data_dir)
        )
    } else {
        // A WAL in `data_dir` would make a wrong path look like the member.
        let mut kept = data_dir.into_os_string();
        kept.push(format!(".old-{}", format_stamp(now_seconds())));
        format!(
            "it has a WAL, but {DATA_DIR} has no member, so check both paths. To repeat the restore with them, \
             first run: {}",
            advise_move(&wal_dir, Path::new(&kept))
        )
    };
    Error::WalDirNotEmpty { path, message, hint }
}

/// Returns a shell command that moves the WAL in `wal_dir`, which is quoted already, into the data directory `old_dir`.
///
/// The directory stays, because it is often a mount point. Segments that `old_dir` has already are set aside, because
/// they can have the same names.
fn advise_move(wal_dir: &str, old_dir: &Path) -> String {
    let own = canonical_path(old_dir).join(DEFAULT_WAL_DIR);
    let target = shell_word(&own);
    let mut unused = (1..u16::MAX).map(|number| own.with_extension(format!("unused-{number}")));
    let unused = if lacks_wal(old_dir) { None } else { unused.find(|path| !path.exists()) };
    let set_aside = unused.map_or_default(|path| format!("mv {target} {} && ", shell_word(path)));
    format!(
        "{set_aside}mkdir -p {target} && find {wal_dir}/ -maxdepth 1 -type f \\( -name '*.wal*' -o -name '?.tmp' \\) \
         -exec mv -t {target} {{}} +"
    )
}

/// Returns true if `member/wal` is missing or has no segment. A directory that can't be read proves nothing.
fn lacks_wal(data_dir: &Path) -> bool {
    match PinnedDir::open(&data_dir.join(DEFAULT_WAL_DIR)).and_then(|dir| dir.names()) {
        Ok(names) => !names.iter().any(|name| is_segment(name)),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn is_segment(name: &OsStr) -> bool {
    Path::new(name).extension().is_some_and(|end| end == "wal")
}

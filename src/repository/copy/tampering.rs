//! Notices that new backups of the original would push good ones out of the copy.
//!
//! The job of the original notices a loss of data by comparing each backup with the previous one. In a wiped repository
//! it can't. And a backup with a false, earlier time would take the place of a good daily or weekly one.

use super::stock::{Folder, Stock};
use crate::base::error::Result;
use crate::repository::continuity::Continuity;
use crate::repository::marks::{HoldReason, MarkKind};
use crate::repository::timeline::Timeline;
use crate::repository::{StoredBackup, Survey};
use crate::storage::ListedFile;

/// Seconds by which a slow backup may appear after a later one.
const MAX_LATENESS: u64 = 2 * 60 * 60;

/// Number of the first backups after the last copied one that are compared with it. The newest one is compared too.
const MAX_COMPARED: usize = 16;

/// Number of lost keys below which a cluster does not count as halved.
const MIN_LOST_KEYS: u64 = 10;

/// Returns the file name of the hold that the copy needs before it gets the `new` backups, if one of them is suspect.
pub(super) fn find_hold(
    original: &Stock,
    copy: &Stock,
    survey: &mut Survey<'_>,
    new: &[&StoredBackup],
) -> Result<Option<String>> {
    let find_last = |timeline: &Timeline| Some(timeline.described(timeline.newest_reliable()?));
    let Some(last) = survey.ask(find_last)? else { return Ok(None) };
    let suspect = match find_backdated(original, copy, &last, new) {
        None if find_archive(original, &last).is_none() => find_stranger(original, copy, &last)?,
        found => found,
    };
    Ok(suspect.map(|name| MarkKind::Held(HoldReason::OriginalTampered).linked_name(&last.name, &name)))
}

fn find_archive<'a>(stock: &'a Stock, backup: &StoredBackup) -> Option<&'a ListedFile> {
    stock.find(Folder::Snapshots, backup.location.file_name()?)
}

/// Finds a backup with an old time that was written after the copy had got its `last` one. A writer can't choose the time
/// in a listing. An old backup that only an interrupted run or another retention has left out was there before.
fn find_backdated(original: &Stock, copy: &Stock, last: &StoredBackup, new: &[&StoredBackup]) -> Option<String> {
    let received = find_archive(copy, last)?.modified;
    let is_backdated = |backup: &&&StoredBackup| {
        backup.created_at + MAX_LATENESS < last.created_at
            && find_archive(original, backup).is_some_and(|file| file.modified > received)
    };
    new.iter().find(is_backdated).map(|backup| backup.name.clone())
}

/// Finds a later backup that does not continue the `last` one of the copy, which the original no longer has.
fn find_stranger(original: &Stock, copy: &Stock, last: &StoredBackup) -> Result<Option<String>> {
    let Some(Ok(own)) = copy.repository.read_manifest(&last.name)? else { return Ok(None) };
    let is_halved = |continuity: &Continuity| {
        let counts = last.keys_without_lease.zip(continuity.lasting_count());
        counts.is_some_and(|(old, new)| new <= old / 2 && old - new >= MIN_LOST_KEYS)
    };
    let mut later = original.catalog().backups;
    // If one of them is old enough to be in the copy, the original was not wiped, and its job has compared the others.
    let is_shared = original.shares_backup(copy);
    later.retain(|backup| backup.place() >= last.place() && find_archive(copy, backup).is_none());
    for backup in later.iter().take(MAX_COMPARED).chain(later.iter().skip(MAX_COMPARED).last()) {
        let Some(Ok(manifest)) = original.repository.read_manifest(&backup.name)? else { continue };
        // The first backup after a wipe had nothing to compare with. If it is pruned already, only the others show a loss.
        let is_first = manifest.continuity.as_ref().is_some_and(|continuity| continuity.earlier_revision == 0);
        let continues = manifest.continuity.is_some_and(|it| it.has_turn(&own.cluster_id) && !is_halved(&it));
        if is_first || !(is_shared || continues) {
            return Ok(Some(backup.name.clone()));
        }
    }
    Ok(None)
}

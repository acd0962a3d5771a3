//! Compares the included files of a new backup with those of earlier ones.

use super::Past;
use crate::repository::Held;
use crate::repository::inventory::{Files, Gap, Inventory, NewFiles};
use crate::repository::marks::HoldReason;
use crate::snapshot::file::Manifest;

/// Number of backups that are read besides the previous one: of those that ran at the same time, and of the held ones.
const MAX_COMPARED: usize = 16;

/// An earlier backup that needs a new mark.
#[derive(Debug)]
pub struct FileHold {
    /// The backup.
    pub held: Held,
    /// The mark.
    pub reason: HoldReason,
    /// What the later backups lack.
    pub gap: Gap,
}

impl Past {
    /// Returns what the manifest of a new backup stores about its files.
    pub fn inventory(&self, new: &NewFiles, manifest: &Manifest) -> Inventory {
        let compared = self.compared();
        let previous = compared.iter().find_map(|position| self.files(*position)?.inventory);
        let recent = self.newest_first().take(MAX_COMPARED).chain(compared.iter().copied());
        let lacks_keys = new.has_config && new.proof.as_ref().is_some_and(|proof| !proof.lacks.is_empty());
        let earlier =
            recent.take_while(|_| lacks_keys).find_map(|position| self.files(position)?.inventory?.config_keys());
        let mut inventory = Inventory::new(new, &manifest.cluster_id, previous, earlier, self.now);
        inventory.after = self.newest_first().find_map(|position| Some(self.backups.get(position)?.name.clone()));
        inventory
    }

    /// Returns the backups whose files a new one does not replace, unless they have that mark already.
    pub fn file_holds(&self, new: Files<'_>, has_quorum: bool) -> Vec<FileHold> {
        let (mut later, mut holds) = (vec![new], Vec::new());
        for position in self.compared() {
            let Some((backup, old)) = self.backups.get(position).zip(self.files(position)) else { continue };
            let Some(gap) = old.gap(&later) else { continue };
            let reason = old.hold(&gap, new, has_quorum);
            if self.file_marks.get(&backup.name).is_none_or(|marked| *marked < reason) {
                holds.push(FileHold { held: backup.into(), reason, gap });
            }
            later.push(old);
        }
        holds
    }

    /// Returns the positions of the backups that may be the last with a file, newest first. Any other one was replaced,
    /// or an operator has released it.
    fn compared(&self) -> Vec<usize> {
        let name = |position: usize| self.backups.get(position).map(|backup| &backup.name);
        let mut positions = Vec::from_iter(self.last_intact_position());
        if let Some((last, inventory)) = positions.first().and_then(|last| Some((*last, self.files(*last)?.inventory?)))
        {
            let unseen = (0..last).rev().take_while(|position| name(*position) > inventory.after.as_ref());
            positions.extend(unseen.take(MAX_COMPARED));
        }
        let is_marked = |position: &usize| name(*position).is_some_and(|name| self.file_marks.contains_key(name));
        positions.extend(self.newest_first().filter(is_marked).take(MAX_COMPARED));
        positions.sort_unstable_by(|a, b| b.cmp(a));
        positions.dedup();
        positions
    }

    /// Returns the first backup after the one called `name` whose configuration has all `keys`.
    pub fn find_keys(&self, name: &str, keys: &[&String]) -> Option<&str> {
        let later = self.backups.iter().enumerate().filter(|(_, backup)| backup.name.as_str() > name);
        let has_keys = |position| {
            let found = self.files(position).and_then(|files| files.inventory?.config_keys());
            found.is_some_and(|found| keys.iter().all(|key| found.has(key)))
        };
        let newest = later.clone().next_back();
        let mut searched = later.take(MAX_COMPARED).chain(newest);
        searched.find(|(position, _)| has_keys(*position)).map(|(_, backup)| backup.name.as_str())
    }
}

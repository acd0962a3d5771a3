//! What the manifest next to an archive says about its included files, and the rules by which later files replace them.
//!
//! A new backup applies these rules to mark older ones, and the timeline to decide which marks still count. The manifest
//! is not encrypted, so it has only a short hash of each path, and nothing that depends on the content of a file.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::marks::HoldReason;
use crate::base::hex::hex;
use crate::snapshot::file::{Included, IncludedSummary};
use crate::snapshot::verify::KeyProof;

/// Number of bytes in the hash of a path. Among 10,000 files, a lost one is overlooked once in 400,000 times.
const HASH_LEN: usize = 4;

/// Number of machines that can back up one cluster. No cluster has more masters.
pub(super) const MAX_MACHINES: usize = 9;

/// The included files of a backup. Releases up to 0.6.0 stored none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// It is inherited, so that the hashes of two backups can be compared.
    salt: String,
    /// The hash of the name of the machine that has read the files.
    host: String,
    /// Those of the machines that took the backups before, newest first.
    earlier_hosts: Vec<String>,
    /// The name of the newest backup with which this one was compared.
    pub(super) after: Option<String>,
    /// The sorted hashes of the saved paths, without separators.
    paths: String,
    /// Those of the paths that the job was given. Releases up to 0.7.0 stored none.
    #[serde(default)]
    roots: String,
    /// True if a file is an encryption configuration, even an invalid one.
    pub has_config: bool,
    /// `None` if the database was not checked, or no file was saved.
    pub keys: Option<KeyList>,
}

/// A [`KeyProof`] as it is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyList {
    opens: Vec<String>,
    spare: Vec<String>,
    /// Each key has the Unix time since which it has been lacking. So an acceptance ends when the key is back.
    pub lacks: BTreeMap<String, u64>,
}

impl KeyList {
    /// Returns whether the configuration has a key.
    pub fn has(&self, name: &str) -> bool {
        self.opens.iter().chain(&self.spare).any(|known| known == name)
    }
}

/// The files of a new backup.
#[derive(Debug, Clone, Default)]
pub struct NewFiles {
    /// The files, and the paths that were missed.
    pub included: Included,
    /// The name of this machine.
    pub host: String,
    /// See [`Inventory::has_config`].
    pub has_config: bool,
    /// See [`Inventory::keys`].
    pub proof: Option<KeyProof>,
}

impl Inventory {
    /// Describes the files of a backup at the Unix time `now`. `earlier` are the last keys of a configuration.
    pub fn new(new: &NewFiles, cluster_id: &str, previous: Option<&Self>, earlier: Option<&KeyList>, now: u64) -> Self {
        // Masters that take their first backups at the same time must choose the same salt.
        let salt = previous.map_or(cluster_id, |previous| &previous.salt);
        let hash = |text: &str| hash(salt, text);
        let paths: BTreeSet<_> = new.included.saved.iter().map(|file| hash(&mask_dates(&file.path))).collect();
        let since = |name: &String| earlier.and_then(|earlier| earlier.lacks.get(name)).copied().unwrap_or(now);
        let keys = new.proof.clone().map(|KeyProof { opens, lacks, spare }| KeyList {
            opens,
            spare,
            lacks: lacks.iter().map(|name| (name.clone(), since(name))).collect(),
        });
        let (host, paths) = (hash(&new.host), paths.into_iter().collect());
        let earlier_hosts = previous.into_iter().flat_map(|previous| {
            iter::once(&previous.host).chain(previous.earlier_hosts.iter().filter(|host| **host != previous.host))
        });
        let earlier_hosts = earlier_hosts.take(MAX_MACHINES).cloned().collect();
        Self {
            salt: salt.to_owned(),
            host,
            earlier_hosts,
            after: None,
            paths,
            roots: String::new(),
            has_config: new.has_config,
            keys,
        }
    }

    /// Adds the paths that the job was given.
    #[must_use]
    pub fn with_roots(self, roots: &[PathBuf]) -> Self {
        let hash = |root: &PathBuf| {
            let root: PathBuf = std::path::absolute(root).as_ref().unwrap_or(root).components().collect();
            hash(&self.salt, &mask_dates(&root.to_string_lossy()))
        };
        let roots = roots.iter().map(hash).collect::<BTreeSet<_>>().into_iter().collect();
        Self { roots, ..self }
    }

    /// Returns the keys, if they are those of a configuration.
    pub fn config_keys(&self) -> Option<&KeyList> {
        self.keys.as_ref().filter(|_| self.has_config)
    }

    fn paths(&self) -> BTreeSet<&[u8]> {
        split_hashes(&self.paths)
    }
}

fn hash(salt: &str, text: &str) -> String {
    hex(blake3::hash(format!("{salt}\0{text}").as_bytes()).as_bytes().split_at(HASH_LEN).0)
}

fn split_hashes(hashes: &str) -> BTreeSet<&[u8]> {
    hashes.as_bytes().chunks(2 * HASH_LEN).collect()
}

/// Replaces each date, so that a rotated file such as `kubelet-client-2026-12-17-06-00-00.pem` keeps its hash.
fn mask_dates(path: &str) -> String {
    let (mut masked, mut rest) = (String::new(), path);
    while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
        let (before, tail) = rest.split_at(start);
        let end = tail.find(|letter: char| !letter.is_ascii_digit() && !"-_:T".contains(letter));
        let (number, after) = tail.split_at(end.unwrap_or(tail.len()));
        let digits: Vec<_> = number.bytes().filter(u8::is_ascii_digit).collect();
        let is_date = matches!(digits[..], [b'2', b'0', _, _, b'0' | b'1', _, b'0'..=b'3', _, ..]);
        masked.extend([before, if is_date { "\0" } else { number }]);
        rest = after;
    }
    masked + rest
}

/// What a manifest says about the files of its backup.
#[derive(Debug, Clone, Copy)]
pub struct Files<'a> {
    /// `None` if the backup was not asked to include files.
    pub summary: Option<IncludedSummary>,
    /// `None` in that case too, and for an older release.
    pub inventory: Option<&'a Inventory>,
    /// The member that has sent the snapshot. Empty if it is unknown.
    pub member_id: &'a str,
}

/// What a backup has, and later ones lack.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Gap {
    /// The number of paths, as far as it is known.
    paths: usize,
    /// True if these are no stray files: the job has lost one of the paths that it was given.
    root: bool,
    /// True if the later backups have no files, or have missed a path.
    is_incomplete: bool,
    config: bool,
    /// True for a key that the newest data needs.
    key: bool,
    /// True if it is unknown whether the later backups have such a key.
    unproven_key: bool,
    /// True if the backup can be restored by itself, and the later ones need a key that their files lack.
    is_self_contained: bool,
    /// True if, in that case, the newest backup has no configuration. Otherwise each missing key is reported.
    pub needs_config: bool,
}

impl Files<'_> {
    /// Returns whether the keys were tried on the data.
    pub fn is_checked(self) -> bool {
        self.summary.is_some_and(|summary| summary.lacks_keys.is_some())
    }

    /// Compares these files with those of the `later` backups that stay, newest first. Returns `None` if they are replaced.
    pub fn gap(self, later: &[Files<'_>]) -> Option<Gap> {
        let old = self.summary.filter(|old| old.count > 0)?;
        let is_incomplete = !later.iter().filter_map(|files| files.summary).any(|new| new.has_paths_of(old));
        let gap = self.inventory.map_or_else(|| guess_gap(old, later), |old| find_gap(old, later));
        let mut lacking = later.iter().filter_map(|files| files.summary?.lacks_keys).peekable();
        let is_self_contained = old.lacks_keys == Some(false) && lacking.peek().is_some() && lacking.all(|lacks| lacks);
        let needs_config =
            is_self_contained && !later.first().and_then(|new| new.inventory).is_some_and(|new| new.has_config);
        Some(Gap { is_incomplete, is_self_contained, needs_config, ..gap }).filter(|gap| *gap != Gap::default())
    }

    /// Returns a gap if this backup opens values with a key that none of the `later` ones has proven.
    ///
    /// Once a key has gone missing, its values can only be deleted, and not rewritten. So the last backup with that key
    /// stays, even if the newest data no longer needs it.
    pub fn lost_key(self, later: &[Files<'_>]) -> Option<Gap> {
        let later_keys = || later.iter().filter_map(|files| files.inventory?.keys.as_ref());
        let is_lost = |name: &String| !later_keys().any(|keys| keys.opens.contains(name));
        self.inventory?.keys.as_ref()?.opens.iter().any(is_lost).then(|| Gap { key: true, ..Gap::default() })
    }

    /// Returns the mark that this backup gets for its `gap`, when the backup `new` is added.
    pub(super) fn hold(self, gap: &Gap, new: Files<'_>, has_quorum: bool) -> HoldReason {
        let is_dropped = gap.is_incomplete || gap.config || (gap.paths > 0 && self.is_same_job(new));
        let lacks_key = gap.key || gap.is_self_contained;
        if is_dropped || (lacks_key && has_quorum) { HoldReason::FilesDropped } else { HoldReason::FilesDiffer }
    }

    /// Returns whether a path that `new` lacks was dropped, and is not just a file of another master.
    ///
    /// Each pod of a job has a new host name, but often asks the same member. So do masters that share their list of
    /// endpoints, but these come back, and mostly have paths of their own.
    fn is_same_job(self, new: Files<'_>) -> bool {
        let Some((old_files, new_files)) = self.inventory.zip(new.inventory) else { return true };
        let is_pod = self.member_id == new.member_id && !new_files.earlier_hosts.contains(&new_files.host);
        old_files.host == new_files.host || (is_pod && new_files.paths().is_subset(&old_files.paths()))
    }
}

fn find_gap(old: &Inventory, later: &[Files<'_>]) -> Gap {
    let inventories = || later.iter().filter_map(|files| files.inventory);
    let (mut paths, mut roots) = (old.paths(), split_hashes(&old.roots));
    for new in inventories().filter(|new| new.salt == old.salt) {
        paths = &paths - &new.paths();
        roots = &roots - &split_hashes(&new.roots);
    }
    let has_roots = !old.roots.is_empty() && inventories().all(|new| !new.roots.is_empty());
    let root = if has_roots { !paths.is_empty() && !roots.is_empty() } else { paths.len() * 2 > old.paths().len() };
    let config = old.has_config && !inventories().any(|new| new.has_config);
    let mut gap = Gap { paths: paths.len(), root, config, ..Gap::default() };
    if let Some(keys) = &old.keys {
        let later_keys = || inventories().filter_map(|new| new.keys.as_ref());
        // A spare key may have another secret, so it replaces no proven one.
        let is_last = |name: &String| {
            let is_proven = keys.opens.contains(name);
            keys.has(name) && !later_keys().any(|new| if is_proven { new.opens.contains(name) } else { new.has(name) })
        };
        match later.first().and_then(|newest| newest.inventory?.keys.as_ref()) {
            Some(newest) => gap.key = newest.lacks.keys().any(is_last),
            None => gap.unproven_key = keys.opens.iter().any(is_last),
        }
    }
    gap
}

/// Compares a backup of release 0.6.0, which stored only its summary.
///
/// If keys are lacking from some backup on, either the configuration has gone or encryption at rest was turned on. Only
/// a lower number of files tells these apart.
fn guess_gap(old: IncludedSummary, later: &[Files<'_>]) -> Gap {
    if later.iter().filter_map(|files| files.summary).any(|new| new.replaces(old)) {
        return Gap::default();
    }
    let newest = later.first();
    let has_config = newest.and_then(|new| new.inventory).is_some_and(|new| new.has_config);
    let lacking = newest.and_then(|new| new.summary).filter(|new| new.lacks_keys == Some(true));
    let config = !has_config && lacking.is_some_and(|new| new.count < old.count);
    Gap { config, key: has_config && lacking.is_some(), unproven_key: true, ..Gap::default() }
}

impl Gap {
    /// Returns whether a whole path or the encryption configuration is gone. Files in a folder come and go.
    pub fn is_serious(&self) -> bool {
        self.root || self.is_incomplete || self.config
    }

    /// Returns the object of "has", or `None` if no file is missing. Keys have a warning of their own.
    pub fn describe_files(&self) -> Option<String> {
        let paths = match self.paths {
            0 => self.is_incomplete.then(|| "included files that later backups may lack".to_owned()),
            1 => Some("an included file that later backups lack".to_owned()),
            count => Some(format!("{count} included files that later backups lack")),
        };
        match (paths, self.config) {
            (Some(paths), true) => Some(format!("{paths}, and with an encryption configuration")),
            (None, true) => Some("an encryption configuration".to_owned()),
            (paths, false) => paths,
        }
    }
}

#[cfg(test)]
mod tests;

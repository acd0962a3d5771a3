//! What the path of a file says: which tool wrote it, when, and which other files belong to the same job.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;

use super::times::{self, Stamp};
use super::{MAX_ZONE_DIFFERENCE, modified_at, split};
use crate::repository::SNAPSHOT_DIR;
use crate::repository::catalog::parse_file_name;
use crate::repository::changes::parse_name_revision;
use crate::storage::ListedFile;

/// The snapshot in a backup of kops, and the file that is written after it.
pub(super) const KOPS_FILES: [&str; 2] = ["etcd.backup.gz", "_etcd_backup.meta"];

/// Extensions of files that are still written.
const UNFINISHED: [&str; 6] = ["part", "partial", "tmp", "temp", "filepart", "crdownload"];

/// Extensions of files that are often next to backups. They are not opened.
const COMPANIONS: [&str; 22] = [
    "conf",
    "crt",
    "csv",
    "env",
    "json",
    "key",
    "lock",
    "log",
    "md",
    "md5",
    "meta",
    "pem",
    "py",
    "rkestate",
    "sh",
    "sha1",
    "sha256",
    "sha256sum",
    "sig",
    "txt",
    "yaml",
    "yml",
];

/// The program that has written a backup, as far as its name shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tool {
    /// Bitnami's `snapshot.sh`.
    Bitnami,
    /// Gardener's etcd-backup-restore.
    Gardener,
    /// `k0s backup`.
    K0s,
    /// k3s or RKE2.
    K3s,
    /// The etcd-manager of kops.
    Kops,
    /// OpenShift's `cluster-backup.sh`.
    Openshift,
    /// RKE1, or Rancher for such a cluster.
    Rke1,
    /// talos-backup.
    Talos,
    /// The name has no known pattern, so only the content shows whether the file is a backup.
    Unknown,
}

/// The meaning of a path, which is relative to the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) tool: Tool,
    pub(super) stamp: Option<Stamp>,
    /// 0 if the name has none.
    pub(super) revision: i64,
    /// The path without its times. All files of a series are taken to be of one cluster.
    pub(super) series: String,
    /// True for a file that is written now, or was left by an interrupted backup.
    pub(super) is_unfinished: bool,
}

impl Name {
    /// Returns `None` if the file is no backup, whatever it contains. `written_by` is a Unix time at which it existed.
    pub(super) fn parse(path: &str, written_by: u64) -> Option<Self> {
        let (dir, file) = path.rsplit_once('/').unwrap_or(("", path));
        let is_hidden = path.split('/').any(|part| part.starts_with('.'));
        // Gardener writes the parts of an upload below the name of the file.
        let is_part = dir.split('/').any(is_gardener_file);
        if is_hidden || is_part || file.starts_with("static_kuberesources_") || file.starts_with("Incr-") {
            return None;
        }
        let (stem, extension) = file.rsplit_once('.').unwrap_or((file, ""));
        if COMPANIONS.contains(&extension) {
            return None;
        }
        let is_unfinished = UNFINISHED.contains(&extension);
        let file = if is_unfinished { stem } else { file };
        let name = Self::gardener(file)
            .unwrap_or_else(|| Self::dated(dir, file, written_by.saturating_add(MAX_ZONE_DIFFERENCE)));
        Some(Self { is_unfinished, ..name })
    }

    fn gardener(file: &str) -> Option<Self> {
        let fields: Vec<_> = file.split('.').next()?.split('-').collect();
        let ["Full", _, last, time] = fields[..] else { return None };
        Some(Self {
            tool: Tool::Gardener,
            stamp: Some(Stamp::Unix(time.parse::<u32>().ok()?.into())),
            revision: parse_name_revision(last.trim_start_matches('0')).unwrap_or_default(),
            series: "Full".to_owned(),
            is_unfinished: false,
        })
    }

    /// `limit` is the latest time that the backup can have.
    fn dated(dir: &str, file: &str, limit: u64) -> Self {
        // Known tools write the time after the name of the node or the cluster.
        let last = times::find_all(file).next_back();
        let found =
            last.filter(|last| Self::tool(file, Some(last)) != Tool::Unknown).or_else(|| times::choose(file, limit));
        let own = found.as_ref().map(|(stamp, _)| *stamp);
        let whole = || times::choose(&format!("{dir}/{file}"), limit).map(|(stamp, _)| stamp);
        let stamp = if matches!(own, None | Some(Stamp::Day(_))) { whole().or(own) } else { own };
        let is_kops = file == KOPS_FILES[0] && stamp.is_some();
        let tool = if is_kops { Tool::Kops } else { Self::tool(file, found.as_ref()) };
        let (before, after) = split_at_time(file, found.as_ref());
        let stamp = match (tool, stamp) {
            // k0s writes the local time, and a Z after it.
            (Tool::K0s, Some(Stamp::Clock(time, _))) => Some(Stamp::Clock(time, None)),
            (Tool::Bitnami, Some(Stamp::Clock(time, _))) => Some(Stamp::Clock(time, Some(0))),
            _ => stamp,
        };
        let revision = parse_file_name(file).map_or(0, |(_, revision)| revision);
        let series = match tool {
            Tool::Kops => String::new(),
            Tool::Rke1 => rancher_cluster(file).unwrap_or_default().to_owned(),
            Tool::K3s | Tool::Talos => before.trim_end_matches('-').to_owned(),
            _ if revision > 0 => strip_times(dir, 0),
            _ => {
                // An earlier date tells two machines apart.
                let since = stamp.map_or(0, Stamp::seconds).saturating_sub(MAX_ZONE_DIFFERENCE);
                let file = if own.is_some() { format!("{before}*{after}") } else { file.to_owned() };
                let file = strip_times(&file.replace("__POSSIBLY_DIRTY__", ""), since);
                format!("{}/{file}", strip_times(dir, 0)).trim_start_matches('/').to_owned()
            }
        };
        Self { tool, stamp, revision, series, is_unfinished: false }
    }

    /// Returns the tool that writes such a file name, with this time in it.
    fn tool(file: &str, found: Option<&(Stamp, Range<usize>)>) -> Tool {
        let (before, after) = split_at_time(file, found);
        match (found.map(|(stamp, _)| *stamp), before, after) {
            (Some(Stamp::Unix(_)), _, "" | ".zip")
                if before.starts_with("etcd-snapshot-") || before.starts_with("on-demand-") =>
            {
                Tool::K3s
            }
            (Some(Stamp::Clock(_, Some(_))), "", "_etcd" | "_etcd.zip") => Tool::Rke1,
            (_, _, "" | ".zip") if rancher_cluster(file).is_some() => Tool::Rke1,
            (Some(Stamp::Clock(_, None)), "snapshot_", ".db" | "__POSSIBLY_DIRTY__.db") => Tool::Openshift,
            (Some(Stamp::Clock(_, Some(_))), _, ".snap" | ".snap.zst" | ".snap.age" | ".snap.zst.age")
                if before.ends_with('-') && file.contains(':') =>
            {
                Tool::Talos
            }
            (Some(Stamp::Clock(..)), "k0s_backup_", ".tar.gz") => Tool::K0s,
            (Some(Stamp::Clock(_, None)), "db-", "") if file.len() == "db-2026-01-02_03-04".len() => Tool::Bitnami,
            _ => Tool::Unknown,
        }
    }

    /// Returns whether a file in this subdirectory is a backup of the repository, and not of a repository of its own.
    pub(super) fn belongs_in(&self, dir: &str) -> bool {
        dir.is_empty() || is_backup_dir(dir) || (dir == SNAPSHOT_DIR && self.tool != Tool::Unknown)
    }
}

/// Takes the times of a series from its directories, if those in the file names are a part of the names of machines. Then
/// a file name recurs in several directories, and all directories are much later than the names in them.
pub(super) fn prefer_dir_times(files: &mut [(&ListedFile, Name)]) {
    let mut all_series: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (file, name) in files.iter_mut().filter(|(_, name)| name.tool == Tool::Unknown) {
        all_series.entry(name.series.clone()).or_default().push((*file, name));
    }
    for series in all_series.into_values() {
        let dir_time = |(file, name): &(&ListedFile, &mut Name)| {
            let (stamp, _) = times::choose(split(&file.name).0, modified_at(file).saturating_add(MAX_ZONE_DIFFERENCE))?;
            // A copy of old backups can keep their modification times.
            (name.stamp?.seconds() + 2 * MAX_ZONE_DIFFERENCE < stamp.seconds().min(modified_at(file))).then_some(stamp)
        };
        let file_names: BTreeSet<_> = series.iter().map(|(file, _)| split(&file.name).1).collect();
        let recurs = file_names.len() < series.len();
        let Some(stamps) = series.iter().map(dir_time).collect::<Option<Vec<_>>>().filter(|_| recurs) else { continue };
        for ((_, name), stamp) in series.into_iter().zip(stamps) {
            name.stamp = Some(stamp);
        }
    }
}

/// Returns whether a file name is that of a full snapshot or of a delta of Gardener.
pub(super) fn is_gardener_file(name: &str) -> bool {
    name.strip_prefix("Full-").or(name.strip_prefix("Incr-")).is_some_and(|rest| rest.starts_with(char::is_numeric))
}

/// Returns whether a path is in a directory of one backup, day, month or year, or in a layout of Gardener. Below such a
/// directory, only numbers and names such as `etcd` count, because it can be a copy of a whole machine.
pub(crate) fn is_backup_dir(path: &str) -> bool {
    let mut parts = path.split('/');
    let first = parts.next().unwrap_or_default();
    let is_inner = |part: &str| {
        let part = part.to_lowercase();
        part.starts_with(char::is_numeric) || ["etcd", "backup", "snapshot"].iter().any(|word| part.contains(word))
    };
    let has_time = |text: &str| times::find(text).is_some();
    (matches!(first, "v1" | "v2") || has_time(first) || has_time(&format!("{first}/01")) || is_year(first))
        && parts.all(is_inner)
}

fn is_year(name: &str) -> bool {
    name.len() == 4 && times::find(&format!("{name}-01-01")).is_some()
}

/// Returns the id of the cluster in a name such as `c-4bd2k-rl-x7f9q`.
fn rancher_cluster(file: &str) -> Option<&str> {
    let (id, rest) = file.strip_prefix("c-")?.split_once('-')?;
    matches!(rest.get(..3)?, "rl-" | "rs-" | "ml-" | "ms-").then(|| file.get(..id.len() + 2))?
}

/// Returns the text before and after a time.
fn split_at_time<'a>(file: &'a str, found: Option<&(Stamp, Range<usize>)>) -> (&'a str, &'a str) {
    found.map_or((file, ""), |(_, position)| {
        (file.get(..position.start).unwrap_or_default(), file.get(position.end..).unwrap_or_default())
    })
}

/// Replaces the times from `since` on by `*`.
fn strip_times(path: &str, since: u64) -> String {
    let mut path = path.to_owned();
    let find = |path: &str| times::find_all(path).find(|(stamp, _)| stamp.seconds() >= since);
    while let Some((_, position)) = find(&path) {
        path.replace_range(position, "*");
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(path: &str) -> Option<Name> {
        Name::parse(path, 1_767_323_045)
    }

    #[test]
    fn names_show_the_tool_and_the_series() {
        for (path, tool, series) in [
            ("etcd-snapshot-node-1.example.org-1767323045.zip", Tool::K3s, "etcd-snapshot-node-1.example.org"),
            ("on-demand-n2-1767323045", Tool::K3s, "on-demand-n2"),
            ("2026-01-02T03:04:05Z_etcd.zip", Tool::Rke1, ""),
            ("c-4bd2k-rl-x7f9q_2026-01-02T03-04-05Z.zip", Tool::Rke1, "c-4bd2k"),
            ("snapshot_2026-01-02_030405__POSSIBLY_DIRTY__.db", Tool::Openshift, "snapshot_*.db"),
            ("b-20260102/snapshot_2026-01-02_030405.db", Tool::Openshift, "b-*/snapshot_*.db"),
            ("prod-2-2026-01-02T03:04:05+02:00.snap.zst.age", Tool::Talos, "prod-2"),
            ("2026-01-02T03:04:05Z-000009/etcd.backup.gz", Tool::Kops, ""),
            ("v1/Backup-1767323045/Full-00000000-00004711-1767323045.gz.final", Tool::Gardener, "Full"),
            ("k0s_backup_2026-01-02T03_04_05_000Z.tar.gz", Tool::K0s, "k0s_backup_*.tar.gz"),
            ("db-2026-01-02_03-04", Tool::Bitnami, "db-*"),
            ("nightly-n1-1767323045", Tool::Unknown, "nightly-n1-*"),
            ("monday.db", Tool::Unknown, "monday.db"),
        ] {
            let name = parse(path).unwrap();
            assert_eq!((name.tool, name.series.as_str(), name.is_unfinished), (tool, series, false), "{path}");
        }
        assert_eq!(parse("v2/Full-00000000-00004711-1767323045").unwrap().revision, 4711);
        assert!(parse("db-2026-01-02_03-04.part").is_some_and(|name| name.is_unfinished));
        for path in [
            ".metadata/on-demand-n2-1767323045",
            "static_kuberesources_2026-01-02_030405.tar.gz",
            "v2/Full-00000000-00004711-1767323045.gz/0000000001",
            "v2/Incr-00004712-00004720-1767323050.gz",
            "etcd-20260102.db.sha256",
        ] {
            assert_eq!(parse(path), None, "{path}");
        }
    }
}

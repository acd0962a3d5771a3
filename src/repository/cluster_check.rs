//! Refuses backups of a second cluster in the same repository.
//!
//! `prune` and `restore` do not distinguish clusters. So if two clusters back up to one repository, for example because
//! a cron job was copied, `prune` could delete all backups of one of them.
//!
//! A restored cluster has a new id, and its backups must continue without a new setting. A clone has a new id and the
//! same keys too, and must not become the data that a restore takes. It often has the same member names as well. So the
//! addresses decide: a cluster with a new id needs a peer URL of the cluster that has written last. For members whose peer
//! URLs are local, the client URL stands in. The [keys](super::continuity) count only where the members leave a doubt.

use std::fmt::Display;
use std::io::ErrorKind;

use super::Repository;
use super::continuity::Past;
use super::timeline::is_future;
use crate::base::clock::now_seconds;
use crate::base::error::{Error, Result};
use crate::base::facts::{Member, clusters_differ, is_local};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::snapshot::file::Manifest;

/// Maximum number of backups whose clusters are compared with the cluster of a new backup.
const MAX_COMPARED_BACKUPS: usize = 32;

/// Id in a manifest if the server did not return the id of its cluster.
const UNKNOWN_CLUSTER_ID: &str = "0";

/// Name of a member that was started without `--name`.
const DEFAULT_MEMBER_NAME: &str = "default";

/// Id and members of a cluster, from the manifest of a backup or from a running server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// Id of the cluster in hex.
    pub cluster_id: String,
    /// Members of the cluster. Empty if they are unknown.
    pub members: Vec<Member>,
}

impl From<&Manifest> for ClusterIdentity {
    fn from(manifest: &Manifest) -> Self {
        Self { cluster_id: manifest.cluster_id.clone(), members: manifest.members.clone() }
    }
}

impl ClusterIdentity {
    /// Returns the id and the names of the members, for example `cdf818194e3a8c32 (members m1, m2)`. A member whose name
    /// is in `other` too is shown with its URLs.
    fn label(&self, other: &Self) -> String {
        let describe = |member: &Member| {
            if other.members.iter().any(|namesake| namesake.name == member.name) {
                format!("{} at {}", member.name, [&member.peer_urls[..], &member.client_urls].concat().join(" "))
            } else {
                member.name.clone()
            }
        };
        let names: Vec<_> = self.members.iter().map(describe).collect();
        format!("{} (members {})", self.cluster_id, names.join(", "))
    }
}

/// What a repository says about a new backup.
#[derive(Debug, Default)]
pub struct Admission {
    /// The repository has a backup that is newer than the clock of this machine, or can't be read.
    pub warnings: Problems,
    /// Revision of the newest backup, or 0.
    pub last_revision: i64,
    /// True if a backup has a lower revision than the one before it.
    pub has_fall: bool,
    /// The earlier backups. `None` if they can't be listed.
    pub past: Option<Past>,
    /// Why they can't be listed.
    pub listing_error: Option<Error>,
    allow_other_cluster: bool,
}

impl Admission {
    /// Returns whether the newest backup is known to have another cluster id.
    pub fn has_new_id(&self, cluster_id: &str) -> bool {
        let newest = self.past.as_ref().and_then(|past| past.manifest(past.newest_first().next()?)?.ok());
        newest.is_some_and(|newest| clusters_differ(&newest.cluster_id, cluster_id))
    }

    /// Returns whether there are keys with which those of a new backup can be compared.
    pub fn can_compare_keys(&self) -> bool {
        self.past.as_ref().is_some_and(|past| past.checked_cluster().is_some())
    }

    /// Checks whether a backup of the cluster `new` may be added. Returns a warning if that can't be checked.
    /// `has_same_keys` is called only if the members leave a doubt.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the repository belongs to another cluster, and this was not allowed.
    pub fn check_cluster(&self, new: &ClusterIdentity, has_same_keys: impl Fn() -> bool) -> Result<Option<Problem>> {
        let past = self.past.as_ref().filter(|_| !self.allow_other_cluster && new.cluster_id != UNKNOWN_CLUSTER_ID);
        past.map_or(Ok(None), |past| past.check_cluster(new, has_same_keys))
    }
}

/// Returns whether two clusters share a member name or a peer URL. Also returns true if the members of one cluster are
/// unknown.
pub(super) fn may_overlap(first: &[Member], second: &[Member]) -> bool {
    first.is_empty() || second.is_empty() || any_pair(first, second, |a, b| shares_name(a, b) || shares_peer_url(a, b))
}

fn any_pair(first: &[Member], second: &[Member], matches: fn(&Member, &Member) -> bool) -> bool {
    first.iter().any(|a| second.iter().any(|b| matches(a, b)))
}

/// Returns whether two members run at the same address. A name alone proves nothing, because a clone often keeps it.
fn is_same_member(a: &Member, b: &Member) -> bool {
    shares_peer_url(a, b) || (shares_name(a, b) && looks_alike(a, b))
}

fn shares_name(a: &Member, b: &Member) -> bool {
    a.name == b.name && !a.name.is_empty() && a.name != DEFAULT_MEMBER_NAME
}

/// Ignores local URLs, because members of different clusters can have them.
fn shares_peer_url(a: &Member, b: &Member) -> bool {
    a.peer_urls.iter().any(|url| !is_local(url) && b.peer_urls.contains(url))
}

/// Returns whether two members can be the same one although their peer URLs give nothing to go by. A single member
/// often has the default name and peer URL, and then only its client URL shows where it runs.
fn looks_alike(a: &Member, b: &Member) -> bool {
    let [is_first_local, is_other_local] = [a, b].map(|member| member.peer_urls.iter().all(|url| is_local(url)));
    // A restore without flags resets the peer URL, so one real peer URL does not contradict a real client URL.
    let counts =
        |url: &str| if is_local(url) { is_first_local && is_other_local } else { is_first_local || is_other_local };
    let names_fit = a.name == b.name || [a, b].iter().any(|member| member.name == DEFAULT_MEMBER_NAME);
    names_fit && a.client_urls.iter().any(|url| counts(url) && b.client_urls.contains(url))
}

/// Returns the members on which the newest of the `stored` clusters can be restored. If it is what was left of an earlier
/// cluster, as after a recovery on one survivor, the other members of that cluster count too.
fn own_members(newest: &ClusterIdentity, stored: &[ClusterIdentity]) -> Vec<Member> {
    let is_superset = |earlier: &&ClusterIdentity| {
        newest.members.iter().all(|member| earlier.members.iter().any(|other| is_same_member(member, other)))
    };
    let earlier = stored.iter().skip(1).take_while(is_superset);
    newest.members.iter().chain(earlier.flat_map(|cluster| &cluster.members)).cloned().collect()
}

/// Returns whether the backups of two clusters alternate, although the clusters have a member in common.
///
/// A cluster gets the id of an older backup again if the administrator goes back to the old data directories, or
/// restores the same snapshot again. So a single return to an old id is accepted.
fn clusters_alternate(new: &ClusterIdentity, stored: &[ClusterIdentity]) -> bool {
    matches!(stored, [newest, second, third, ..] if second.cluster_id == new.cluster_id && third.cluster_id == newest.cluster_id)
}

/// Returns the warning for a check that was not possible.
fn skipped_warning(error: impl Display) -> Problem {
    let message = format!("can't check whether this repository contains backups of another cluster: {error}");
    Problem::new(ProblemId::ClusterNotChecked, message)
}

impl Repository {
    /// Reads what decides about a new backup. If the stored backups can't be listed, there is only a warning, because this
    /// check must not prevent a backup.
    pub fn admission(&self, allow_other_cluster: bool) -> Admission {
        let past = match Past::read(self, now_seconds()) {
            Ok(past) => past,
            Err(error) => {
                // A key that may only write has this warning at each backup.
                let is_denied =
                    matches!(&error, Error::Io { source, .. } if source.kind() == ErrorKind::PermissionDenied);
                let id = if is_denied { ProblemId::ListingDenied } else { ProblemId::ClusterNotChecked };
                let warning = (!allow_other_cluster).then(|| Problem::new(id, skipped_warning(&error).message));
                return Admission {
                    warnings: Problems::from_iter(warning),
                    listing_error: Some(error),
                    ..Admission::default()
                };
            }
        };
        let backups = &past.backups;
        let clock_warning = backups.last().filter(|newest| is_future(newest.created_at, past.now)).map(|newest| {
            let message = format!(
                "{} has a later time than this backup, so a restore to a point in time can choose wrong data: \
                 correct the clock of this machine, or delete the other backup if its time is wrong",
                newest.name
            );
            Problem::new(ProblemId::BackupFromFuture, message)
        });
        let last = past.newest_first().next().and_then(|position| backups.get(position));
        Admission {
            warnings: Problems::from_iter(clock_warning),
            last_revision: last.map_or(0, |last| last.revision),
            has_fall: !backups.is_sorted_by_key(|backup| backup.revision),
            past: Some(past),
            listing_error: None,
            allow_other_cluster,
        }
    }

    /// Returns the ids of the clusters of the last backups, newest first, as far as they can be read.
    pub fn cluster_ids(&self) -> Vec<String> {
        let past = Past::read(self, now_seconds());
        let clusters = past.iter().flat_map(Past::clusters).take(MAX_COMPARED_BACKUPS);
        clusters.flatten().map(|cluster| cluster.cluster_id).collect()
    }
}

impl Past {
    /// Returns the clusters of the backups, newest first.
    fn clusters(&self) -> impl Iterator<Item = Result<ClusterIdentity>> {
        let manifests = self.newest_first().filter_map(|position| self.manifest(position));
        manifests.map(|manifest| {
            manifest.map(|read| ClusterIdentity { cluster_id: read.cluster_id.clone(), members: read.members.clone() })
        })
    }

    fn check_cluster(&self, new: &ClusterIdentity, has_same_keys: impl Fn() -> bool) -> Result<Option<Problem>> {
        // A clone gets in unchecked if it can't list the repository. That must not lock out the original.
        let checked = self.checked_cluster().filter(|id| *id != UNKNOWN_CLUSTER_ID);
        let is_unchecked = |cluster: &Result<ClusterIdentity>| {
            cluster.as_ref().is_ok_and(|cluster| checked.is_some_and(|id| id != cluster.cluster_id))
        };
        // The last backup of each turn of a cluster, newest first.
        let (mut stored, mut warning) = (Vec::<ClusterIdentity>::new(), None);
        let clusters = self.clusters().skip_while(is_unchecked).take(MAX_COMPARED_BACKUPS);
        for cluster in clusters {
            match cluster {
                Err(error) => drop(warning.get_or_insert(skipped_warning(error))),
                Ok(cluster) if cluster.cluster_id == UNKNOWN_CLUSTER_ID => {}
                // Older manifests are needed only if the newest one is of another cluster.
                Ok(cluster) if stored.is_empty() && cluster.cluster_id == new.cluster_id => break,
                Ok(cluster) if stored.last().is_some_and(|later| later.cluster_id == cluster.cluster_id) => {}
                Ok(cluster) => stored.push(cluster),
            }
        }
        let Some(newest) = stored.first() else { return Ok(warning) };
        if newest.members.is_empty() || new.members.is_empty() {
            let cause = format!("the members of {} or of {} are unknown", newest.cluster_id, new.cluster_id);
            return Ok(Some(skipped_warning(cause)));
        }
        let own = own_members(newest, &stored);
        let is_admitted = if any_pair(&own, &new.members, is_same_member) {
            !clusters_alternate(new, &stored) || has_same_keys()
        } else {
            any_pair(&own, &new.members, looks_alike) && has_same_keys()
        };
        if is_admitted {
            return Ok(warning);
        }
        let repository = self.repository.location();
        Err(Error::invalid_argument(format!(
            "{repository} contains backups of another cluster: {}, and not {}, which you are backing up. A restore \
             takes the newest data, so give each cluster its own repository, even a copy such as a rehearsal. If the \
             repository is to belong to this cluster from now on, as after a rebuild on new hosts, run 'dcos-etcdctl \
             backup {} --allow-other-cluster' once, with the other flags and variables of your backup job (in Python: \
             allow_other_cluster=True)",
            newest.label(new),
            new.label(newest),
            repository.quoted()
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::base::facts::is_loopback;
    use crate::storage::Location;

    /// Creates a cluster. Each member is written as `NAME=URL`.
    fn cluster(cluster_id: &str, members: &[&str]) -> ClusterIdentity {
        let make = |member: &&str| {
            let (name, url) = member.split_once('=').unwrap();
            Member { name: name.to_owned(), peer_urls: vec![url.to_owned()], ..Member::default() }
        };
        ClusterIdentity { cluster_id: cluster_id.to_owned(), members: members.iter().map(make).collect() }
    }

    fn warnings(path: &Path, new: &ClusterIdentity, allow_other_cluster: bool) -> Result<Vec<String>> {
        let admission = Repository::open(&Location::local(path)).admission(allow_other_cluster);
        Ok(admission
            .check_cluster(new, || false)?
            .into_iter()
            .chain(admission.warnings)
            .map(|warning| warning.message)
            .collect())
    }

    fn add_backup(snapshots: &Path, time: &str, ClusterIdentity { cluster_id, members }: &ClusterIdentity) {
        let path = snapshots.join(format!("{time}-r10-4f2a9c"));
        fs::write(path.with_extension("tar.zst"), "archive").unwrap();
        let manifest = serde_json::json!({"archive_size": 7, "cluster_id": cluster_id, "members": members});
        fs::write(path.with_extension("json"), manifest.to_string()).unwrap();
    }

    /// Adds backups of the given clusters, oldest first, and checks a new backup. Returns its warnings, or the error.
    fn check(stored: &[&ClusterIdentity], new: &ClusterIdentity) -> std::result::Result<Vec<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = dir.path().join("snapshots");
        fs::create_dir(&snapshots).unwrap();
        for (hour, cluster) in stored.iter().enumerate() {
            add_backup(&snapshots, &format!("20201217T{hour:02}0000Z"), cluster);
        }
        assert!(warnings(dir.path(), new, true).unwrap().is_empty());
        warnings(dir.path(), new, false).map_err(|error| error.to_string())
    }

    #[test]
    fn refuses_cluster_without_common_member() {
        let old = cluster("a1", &["m1=https://10.0.0.1:2380", "m2=https://10.0.0.2:2380"]);
        let default_name = cluster("a1", &["default=http://localhost:2380"]);
        for (stored, new, is_refused) in [
            (&old, cluster("a1", &["n1=https://10.0.1.1:2380"]), false),
            (&old, cluster("b2", &["n1=https://10.0.1.1:2380"]), true),
            (&old, cluster("b2", &["n1=https://10.0.1.1:2380", "n2=https://10.0.0.2:2380"]), false),
            (&old, cluster("b2", &["m2=https://10.0.1.1:2380"]), true),
            (&old, cluster("b2", &[]), false),
            (&default_name, cluster("b2", &["default=http://10.0.0.1:2380"]), true),
            (&default_name, cluster("b2", &["default=http://localhost:2380"]), true),
            (&default_name, cluster("a1", &["default=http://localhost:2380"]), false),
        ] {
            let checked = check(&[stored], &new);

            assert_eq!(checked.is_err(), is_refused, "{stored:?} {new:?} {checked:?}");
            assert_eq!(checked.unwrap_or_default().len(), usize::from(new.members.is_empty()));
        }
        let error = check(&[&old], &cluster("b2", &["n1=http://a:1"])).unwrap_err();
        assert!(error.contains("another cluster: a1 (members m1, m2), and not b2 (members n1)"), "{error}");
        assert!(error.contains("--allow-other-cluster"), "{error}");
        assert_eq!(check(&[], &old), Ok(Vec::new()));
    }

    #[test]
    fn accepts_the_other_members_after_a_recovery_on_a_survivor() {
        let [m1, m2, n1] = ["m1=https://10.0.0.1:2380", "m2=https://10.0.0.2:2380", "n1=https://10.0.1.1:2380"];
        let (whole, survivor, new) = (cluster("a1", &[m1, m2]), cluster("b2", &[m1]), cluster("c3", &[m2]));

        assert_eq!(check(&[&whole, &survivor], &new), Ok(Vec::new()));
        // A member that was removed or replaced can be a part of any cluster now.
        assert!(check(&[&whole, &cluster("a1", &[m1])], &new).is_err());
        assert!(check(&[&whole, &cluster("b2", &[m1, n1])], &new).is_err());
    }

    #[test]
    fn tells_members_with_the_default_name_apart_by_their_urls() {
        let member = |(peer, client): (&str, &str)| Member {
            name: DEFAULT_MEMBER_NAME.to_owned(),
            peer_urls: vec![format!("http://{peer}:2380")],
            client_urls: vec![format!("http://{client}:2379")],
            ..Member::default()
        };
        for (old, new, is_alike) in [
            (("localhost", "localhost"), ("localhost", "localhost"), true),
            (("localhost", "10.0.0.1"), ("localhost", "10.0.0.1"), true),
            (("10.0.0.1", "10.0.0.1"), ("localhost", "10.0.0.1"), true),
            (("localhost", "10.0.0.1"), ("localhost", "10.0.0.2"), false),
            (("10.0.0.1", "localhost"), ("localhost", "localhost"), false),
            (("10.0.0.1", "balancer"), ("10.0.0.2", "balancer"), false),
            (("0.0.0.0", "10.0.0.1"), ("0.0.0.0", "10.0.0.2"), false),
        ] {
            let (a, b) = (member(old), member(new));

            assert_eq!((is_same_member(&a, &b), looks_alike(&a, &b)), (false, is_alike), "{old:?} {new:?}");
        }
    }

    #[test]
    fn refuses_same_members_if_backups_alternate() {
        let [a, b, c, unknown] = ["a1", "b2", "c3", "0"].map(|id| cluster(id, &["etcd-0=https://etcd-0.etcd:2380"]));
        for (stored, new, is_refused) in [
            (&[&a, &b][..], &c, false),
            // The administrator has gone back to the data from before the restore.
            (&[&a, &a, &b], &a, false),
            (&[&a, &b, &a], &b, true),
            (&[&b, &b, &a, &b, &b], &a, true),
            // The id of the cluster was unknown for some backups.
            (&[&unknown, &a, &unknown], &a, false),
            (&[&a, &unknown, &a], &unknown, false),
        ] {
            assert_eq!(check(stored, new).is_err(), is_refused, "{stored:?} {new:?}");
        }
    }

    #[test]
    fn ignores_cluster_of_backup_from_future() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = dir.path().join("snapshots");
        fs::create_dir(&snapshots).unwrap();
        let [old, new] = ["a1", "b2"].map(|id| cluster(id, &[&format!("{id}=https://{id}:2380")]));
        add_backup(&snapshots, "99990101T000000Z", &old);
        add_backup(&snapshots, "20201217T000000Z", &new);

        let warnings = warnings(dir.path(), &new, false).unwrap();

        assert_eq!(warnings.len(), 1, "{warnings:?}");
    }

    #[test]
    fn warns_if_the_check_is_not_possible() {
        let dir = tempfile::tempdir().unwrap();
        let (path, new) = (dir.path().join("repository"), cluster("a1", &[]));
        let snapshots = path.join("snapshots");
        let count_warnings = || {
            let warnings = warnings(&path, &new, false).unwrap();
            assert!(warnings.iter().all(|warning| warning.starts_with("can't check whether")), "{warnings:?}");
            warnings.len()
        };
        assert_eq!(count_warnings(), 0);

        fs::create_dir_all(&snapshots).unwrap();
        add_backup(&snapshots, "20201217T000000Z", &new);
        fs::write(snapshots.join("20201217T000000Z-r10-4f2a9c.json"), "damaged").unwrap();
        assert_eq!(count_warnings(), 1);

        fs::remove_dir_all(&snapshots).unwrap();
        fs::write(&snapshots, "").unwrap();
        assert_eq!(count_warnings(), 1);
    }

    #[test]
    fn recognizes_loopback_urls() {
        for url in ["http://localhost:2380", "https://127.0.0.1:1", "http://127.1.2.3:2380", "http://[::1]:2380"] {
            assert!(is_loopback(url), "{url}");
        }
        for url in ["http://10.0.0.1:2380", "https://localhost.example.com:2380", "http://[fe80::1]:2380", ""] {
            assert!(!is_loopback(url), "{url}");
        }
    }
}

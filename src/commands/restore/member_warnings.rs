//! Warns about names and URLs that are valid, but probably give another cluster than the operator wants.

use std::env;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bbolt::{Database, ReadAt};
use rustix::process::geteuid;

use super::inputs::{RestoreInputs, canonical_path};
use super::old_members::own_urls;
use super::plan::RestorePlan;
use crate::base::advice::shell_word;
use crate::base::option::{INITIAL_CLUSTER, NAME};
use crate::base::problem::{ProblemId, Problems};
use crate::base::progress::NoProgress;
use crate::member::{has_member, inspect_member_dir};
use crate::snapshot::raft::{BootstrapConfig, derive_membership};
use crate::snapshot::schema::{StoredMember, read_members};

/// Returns all warnings about the members of the new cluster.
pub(super) fn warn_about_members(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Problems {
    let (old_members, read_warning) = read_old_members(plan.snapshot.database());
    let mismatches = [
        read_warning,
        warn_about_other_member(plan, inputs),
        warn_about_default_member(plan, &old_members),
        warn_about_client_urls(plan, &old_members),
    ];
    let mut warnings = Problems::of(ProblemId::V2Keys, warn_about_v2_keys(inputs));
    warnings.push_each(ProblemId::MemberMismatch, mismatches.into_iter().flatten());
    warnings.push_each(ProblemId::FileAccess, warn_about_owner(plan, inputs));
    warnings.push_each(ProblemId::SettingDoubtful, warn_about_etcd_variables(plan));
    warnings
}

/// Returns the members in a verified snapshot, or a warning if they can't be read. The restore does not need them.
fn read_old_members(database: &Database<impl ReadAt>) -> (Vec<StoredMember>, Option<String>) {
    match read_members(database) {
        Ok(members) => (members, None),
        Err(error) => {
            let warning = format!(
                "{NAME} and {INITIAL_CLUSTER} were not compared with the members in the snapshot ({error}). Check them \
                 before you start etcd"
            );
            (Vec::new(), Some(warning))
        }
    }
}

/// Returns a warning if the replaced directory belongs to a member with another name or other peer URLs.
fn warn_about_other_member(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<String> {
    let replaced = inputs.replaced_member.as_ref()?;
    let mut old_urls = own_urls(replaced)?.to_vec();
    old_urls.sort_unstable();
    let new = plan.membership.members.iter().find(|member| member.id == plan.membership.local_id)?;
    let has_other_name = replaced.name.as_ref().is_some_and(|name| *name != new.name);
    (has_other_name || old_urls != new.peer_urls).then(|| {
        format!(
            "the old data in {} belongs to the member {} ({}), but the restored member is {} ({}). Unless this machine \
             has a new name or address, correct {NAME} and {INITIAL_CLUSTER}, and restore before you start etcd",
            plan.options.data_dir.display(),
            replaced.name.as_deref().unwrap_or("without a name"),
            old_urls.join(","),
            new.name,
            new.peer_urls.join(",")
        )
    })
}

/// Returns a warning if the data directory that is read, or the one that is replaced, has keys of the v2 API.
fn warn_about_v2_keys(inputs: &RestoreInputs<'_>) -> Option<String> {
    let path = canonical_path(&inputs.source.path());
    let is_inside = |dir: &Path| ["member", "member/snap", "member/snap/db"].iter().any(|end| dir.ends_with(end));
    let data_dir = path.ancestors().find(|dir| !is_inside(dir)).filter(|dir| has_member(dir));
    let source = data_dir.and_then(|dir| inspect_member_dir(dir, None, false, &NoProgress).ok());
    let members = source.iter().chain(&inputs.replaced_member).filter(|member| member.has_v2_keys);
    let mut dirs: Vec<_> = members.map(|member| shell_word(canonical_path(&member.data_dir))).collect();
    dirs.dedup();
    (!dirs.is_empty()).then(|| {
        format!(
            "a restore drops the keys of the v2 API, and the old data in {} has some. To read them, run etcd 3.5 or \
             older with --enable-v2 on a copy of the old data",
            dirs.join(" and ")
        )
    })
}

/// Returns a warning if root creates the data directory in a directory of another user, such as a new volume.
fn warn_about_owner(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<String> {
    let data_dir = &inputs.destination.data_dir;
    let is_root = geteuid().is_root() && plan.options.owner.is_none() && data_dir.is_missing();
    let parent = data_dir.absolute_path().parent().filter(|_| is_root)?;
    let (user, group) = parent.metadata().map(|one| (one.uid(), one.gid())).ok().filter(|(user, _)| *user != 0)?;
    Some(format!(
        "only root can read the new data, but {} belongs to the user {user}. If etcd runs as that user, first run: \
         chown -R {user}:{group} {}",
        parent.display(),
        shell_word(data_dir.absolute_path())
    ))
}

/// Returns a warning if a snapshot of several members becomes the only member `default`.
fn warn_about_default_member(plan: &RestorePlan<'_>, old_members: &[StoredMember]) -> Option<String> {
    let [only] = &plan.membership.members[..] else { return None };
    (only.name == "default" && old_members.len() > 1).then(|| {
        format!(
            "the snapshot is from a cluster with {} members, but the restored member \"default\" is a cluster of its \
             own. To restore the whole cluster, use 'dcos-etcdctl recover', or pass {NAME} and {INITIAL_CLUSTER} on \
             every member",
            old_members.len()
        )
    })
}

/// Returns a warning if a new peer URL has the address and the port at which an old member served clients.
fn warn_about_client_urls(plan: &RestorePlan<'_>, old_members: &[StoredMember]) -> Option<String> {
    let address = |url: &str| url.split_once("://").map(|(_, address)| address.to_owned());
    let client_addresses: Vec<_> =
        old_members.iter().flat_map(|old| &old.client_urls).map(|url| address(url)).collect();
    let peer_urls = plan.membership.members.iter().flat_map(|member| &member.peer_urls);
    let wrong: Vec<_> = peer_urls.filter(|url| client_addresses.contains(&address(url))).map(String::as_str).collect();
    let mut old_peer_urls: Vec<_> = old_members.iter().flat_map(|old| &old.peer_urls).map(String::as_str).collect();
    old_peer_urls.sort_unstable();
    (!wrong.is_empty()).then(|| {
        format!(
            "{INITIAL_CLUSTER} needs peer URLs, but the snapshot lists {} as client URLs, at which members can't reach \
             each other. The peer URLs in the snapshot are {}",
            wrong.join(", "),
            old_peer_urls.join(", ")
        )
    })
}

/// Returns a warning for each environment variable of etcd that contradicts the restored member.
fn warn_about_etcd_variables(plan: &RestorePlan<'_>) -> Vec<String> {
    let options = plan.options;
    let config = &options.bootstrap;
    let is_same_cluster = |other: BootstrapConfig| derive_membership(&other).ok() == derive_membership(config).ok();
    let is_same_dir = |dir: &Path, other: &str| canonical_path(dir) == canonical_path(other.as_ref());
    let mut warnings = Vec::new();
    let mut compare = |variable: &str, flag: &str, used: &str, agrees: &dyn Fn(&str) -> bool| {
        if let Some(value) = env::var(variable).ok().filter(|value| !value.is_empty() && !agrees(value)) {
            warnings.push(format!(
                "{variable} is {value}, but a restore does not read etcd's variables, and uses {used}. If etcd starts \
                 with this variable, restore with {flag} \"${variable}\""
            ));
        }
    };
    let (data_dir, wal_dir) = (&options.data_dir, options.wal_path());
    compare("ETCD_NAME", "--name", &config.name, &|name| name == config.name);
    compare("ETCD_DATA_DIR", "--data-dir", &data_dir.to_string_lossy(), &|dir| is_same_dir(data_dir, dir));
    compare("ETCD_WAL_DIR", "--wal-dir", &wal_dir.to_string_lossy(), &|dir| is_same_dir(&wal_dir, dir));
    compare("ETCD_INITIAL_CLUSTER", "--initial-cluster", &config.initial_cluster, &|members| {
        is_same_cluster(BootstrapConfig { initial_cluster: members.to_owned(), ..config.clone() })
    });
    let flag = "the same URLs in --initial-cluster, and --initial-advertise-peer-urls";
    compare("ETCD_INITIAL_ADVERTISE_PEER_URLS", flag, &config.initial_advertise_peer_urls, &|urls| {
        is_same_cluster(BootstrapConfig { initial_advertise_peer_urls: urls.to_owned(), ..config.clone() })
    });
    // These are the texts that Go's `ParseBool` reads as true.
    let is_true = |value: String| ["1", "t", "T", "true", "True", "TRUE"].contains(&value.as_str());
    if plan.membership.members.len() > 1 && env::var("ETCD_FORCE_NEW_CLUSTER").is_ok_and(is_true) {
        warnings.push(
            "ETCD_FORCE_NEW_CLUSTER is set: if etcd starts with this variable, the member leaves the restored cluster \
             and accepts writes alone. Remove it from the settings of etcd"
                .to_owned(),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use bbolt::FileSource;

    use super::*;
    use crate::snapshot::compose::make_snapshot;

    #[test]
    fn warns_if_the_old_members_cannot_be_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("etcd.db");
        make_snapshot(&path, &[]).unwrap();
        let source = FileSource::new(File::open(&path).unwrap(), path.metadata().unwrap().len());
        let database = Database::open(source).unwrap();
        assert_eq!(read_old_members(&database).1, None);

        fs::write(&path, "").unwrap();

        assert!(read_old_members(&database).1.unwrap().contains("were not compared"));
    }
}

//! Finds the risks of a restore or an export. The evidence about a member is its old data on this machine.

use std::path::Path;

use super::inputs::RestoreInputs;
use super::locks;
use super::old_members::{inspect, is_moved_aside, own_urls};
use super::old_wal;
use super::options::DEFAULT_CLUSTER;
use super::plan::RestorePlan;
use super::rewrite::RewriteOutcome;
use crate::base::advice::shell_word;
use crate::base::error::Result;
use crate::base::option::{DATA_DIR, EXCLUDE_PREFIX, INITIAL_CLUSTER, NAME, REPLACE, join};
use crate::base::progress::Progress;
use crate::base::risk::{self, Risk};

/// Number of directories or keys that a message names.
const MAX_NAMED: usize = 3;

/// Returns the warnings about the accepted risks, or an error with all others. `inputs` is `None` for an export.
pub(super) fn check(
    plan: &RestorePlan<'_>,
    inputs: Option<&RestoreInputs<'_>>,
    rewritten: Option<&RewriteOutcome>,
    progress: &dyn Progress,
) -> Result<Vec<String>> {
    let mut risks = Vec::new();
    if let Some(inputs) = inputs {
        risks.extend(check_peers(plan, inputs));
        risks.extend(check_cluster(plan));
        risks.extend(check_place(plan, inputs));
        risks.extend(old_wal::check_missing(inputs));
        risks.extend(check_auth(plan, inputs));
        risks.extend(check_locks(plan, inputs, progress)?);
    }
    let inexact = plan.snapshot.salvage().filter(|salvage| !salvage.is_exact);
    risks.extend(inexact.map(|salvage| Risk::new(risk::SALVAGE_INEXACT, salvage.describe(&plan.source.path()))));
    risks.extend(plan.content().list_risks(rewritten));
    plan.options.accepted.check(risks)
}

/// Finds a member that would be a cluster of its own by omission, or would take the name of one of its peers.
fn check_peers(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<Risk> {
    let (old, new) = (inputs.old_member()?, &plan.membership);
    let old_members = if old.log_members.is_empty() { &old.members } else { &old.log_members };
    let data_dir = shell_word(&old.data_dir);
    if old_members.len() > 1 && plan.options.bootstrap.initial_cluster == DEFAULT_CLUSTER {
        let mut peers: Vec<_> =
            old_members.iter().flat_map(|one| one.peer_urls.iter().map(|url| format!("{}={url}", one.name))).collect();
        peers.sort_unstable();
        let message = format!(
            "the old data in {data_dir} belongs to a cluster of {} members, but the restored member would be a cluster \
             of its own. Restore each member with its own name. Here, add {}",
            old_members.len(),
            join(&[&NAME.text(old.name.as_deref().unwrap_or("NAME")), &INITIAL_CLUSTER.text(&peers.join(","))])
        );
        return Some(Risk::new(risk::LEAVES_PEERS, message));
    }
    let old_urls = own_urls(old)?;
    let listed = new.members.iter().find(|one| one.peer_urls.iter().any(|url| old_urls.contains(url)))?;
    (listed.id != new.local_id).then(|| {
        let message = format!(
            "the old data in {data_dir} belongs to the member at {}, but it would be restored as its peer {}, so the \
             other members would not find it. Here, use {}",
            old_urls.join(","),
            plan.options.bootstrap.name,
            NAME.text(&listed.name)
        );
        Risk::new(risk::LEAVES_PEERS, message)
    })
}

/// Finds a member of one cluster that would get the data of another one, which has written to the repository after it.
fn check_cluster(plan: &RestorePlan<'_>) -> Option<Risk> {
    let sharing = plan.options.sharing.as_ref()?;
    let own = plan.membership.members.iter().find(|member| member.id == plan.membership.local_id)?;
    let url = sharing.find_displaced(&own.peer_urls)?;
    let message = format!("the member at {url} would get the data of another cluster, because {}", sharing.warning);
    Some(Risk::new(risk::SECOND_CLUSTER, message))
}

/// Finds member data near a directory that should be replaced, but has none. etcd would not serve the restored data.
fn check_place(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<Risk> {
    let data_dir = inputs.destination.data_dir.absolute_path();
    let peers = plan.membership.members.iter().filter(|member| member.id != plan.membership.local_id);
    let peer_urls: Vec<_> = peers.flat_map(|peer| &peer.peer_urls).collect();
    // Several members can share a host.
    let is_peer = |dir: &Path| {
        let is_listed = |old| own_urls(&old).is_some_and(|urls| urls.iter().any(|url| peer_urls.contains(&url)));
        !inputs.destination.replaces_member_of(dir) && inspect(dir).is_some_and(is_listed)
    };
    let nearby: Vec<_> =
        inputs.nearby_data.iter().filter(|dir| !is_moved_aside(dir, data_dir) && !is_peer(dir)).collect();
    let effect = if nearby.iter().any(|dir| inputs.destination.replaces_member_of(dir)) {
        "start empty, because the restore moves its data away"
    } else {
        "not see the restored data"
    };
    let named: Vec<_> = nearby.iter().take(MAX_NAMED).map(shell_word).collect();
    (!named.is_empty()).then(|| {
        let message = format!(
            "{REPLACE} finds no member in {}, but there is one in {}. If etcd uses that directory, it will {effect}: \
             restore with that path as {DATA_DIR}",
            shell_word(&inputs.options.data_dir),
            named.join(", ")
        );
        Risk::new(risk::DATA_ELSEWHERE, message)
    })
}

/// Finds a backup from before authentication was enabled. With `--disable-auth`, the user has asked for the effect.
fn check_auth(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<Risk> {
    let old = inputs.old_member().filter(|old| old.auth_enabled)?;
    (!plan.snapshot.contents().auth_enabled && !plan.options.rewrite.removals.disable_auth).then(|| {
        let message = format!(
            "the old data in {} has authentication enabled, but the restored data has not, so every client could read \
             and write all keys. Use a later backup, or keep the clients out until you have enabled it again",
            shell_word(&old.data_dir)
        );
        Risk::new(risk::AUTH_OFF, message)
    })
}

fn check_locks(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>, progress: &dyn Progress) -> Result<Option<Risk>> {
    let (Some(old), holders) = (inputs.old_member(), plan.leased.list_holders()) else { return Ok(None) };
    let moved = locks::find_replaced(old, plan, &holders, progress)?;
    let Some(first) = moved.first() else { return Ok(None) };
    let mut named: Vec<_> = moved.iter().take(MAX_NAMED).map(|key| format!("{key:?}")).collect();
    named.extend((moved.len() > MAX_NAMED).then(|| format!("and {} more", moved.len() - MAX_NAMED)));
    let message = format!(
        "the old data in {} shows that other clients hold these keys now, and the restore would give them back to \
         their earlier holders: {}. An old leader can take over with old data. Pause these clients first, and leave \
         their keys out on every member, as with {}",
        shell_word(&old.data_dir),
        named.join(", "),
        EXCLUDE_PREFIX.text(first)
    );
    Ok(Some(Risk::new(risk::LOCK_MOVED, message)))
}

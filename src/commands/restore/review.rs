//! Collects the facts for [`risks::find`]. The evidence about a member is its old data on this machine.

use std::path::Path;

use bbolt::ReadAt;

use super::inputs::RestoreInputs;
use super::locks;
use super::old_members::{describe, inspect, is_moved_aside, own_urls};
use super::old_wal;
use super::options::{DEFAULT_CLUSTER, OldDirPolicy, RewriteOptions, quote_prefixes};
use super::plan::RestorePlan;
use super::report::list_warnings;
use super::rewrite::RewriteOutcome;
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result, read_error};
use crate::base::facts::{Member, known_cluster};
use crate::base::option::{DATA_DIR, REPLACE};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::base::progress::Progress;
use crate::commands::risks::{self, Changes, Effect, Membership, NewData};
use crate::member::{Identity, Peer, open_snapshot};
use crate::repository::{Findings, Source, StoredBackup};
use crate::snapshot::file::Manifest;
use crate::snapshot::read::SnapshotReader;
use crate::snapshot::schema::{Rights, read_members};
use crate::snapshot::verify::VerifiedSnapshot;
use crate::storage::encryption::Identities;

/// Number of directories that a message names.
const MAX_NAMED: usize = 3;

/// Returns all problems of a restore, or an error with the risks that are not accepted. `inputs` is `None` for an export.
pub(super) fn review(
    plan: &RestorePlan<'_>,
    inputs: Option<&RestoreInputs<'_>>,
    rewritten: Option<&RewriteOutcome>,
    found: Findings<'_>,
    progress: &dyn Progress,
) -> Result<Problems> {
    let options = plan.options;
    let of_choice = (found.problems)(plan.snapshot.contents().current_revision());
    let mut problems = of_choice.and(list_warnings(plan, inputs, rewritten));
    if options.is_inner {
        return Ok(problems);
    }
    let Some(inputs) = inputs else {
        return options.accepted.check(risks::find(problems, &plan.new_data, &[], &Effect::File));
    };
    let later = read_later(plan.source, &plan.new_data, found.newest, &options.identities, progress)?;
    let new = NewData { later, ..plan.new_data.clone() };
    let mut old = Vec::new();
    if let Some(member) = plan.old_members.last_used() {
        let mut data = describe(member);
        // A neighbour that only has the address of the member stays as it is.
        data.has_keys &= inputs.replaced_member.is_some() || data.is_related(&new.identity);
        data.moved_locks = locks::find_replaced(member, plan, &plan.leased.list_holders(), progress)?;
        old.push(data);
    }
    problems.extend(check_place(plan, inputs).into_iter().chain(old_wal::check_place(plan, inputs)));
    let effect = Effect::Member(Changes::from(&options.rewrite), describe_membership(plan, inputs));
    options.accepted.check(risks::find(problems, &new, &old, &effect))
}

impl From<&RewriteOptions> for Changes {
    fn from(options: &RewriteOptions) -> Self {
        let prefixes = (!options.prefixes.is_empty()).then(|| quote_prefixes(&options.prefixes));
        Self { prefixes, disables_auth: options.removals.disable_auth }
    }
}

/// Describes verified data at `revision`. `manifest` is that of its backup.
pub(super) fn describe_new(
    snapshot: &VerifiedSnapshot<impl ReadAt>,
    manifest: Option<&Manifest>,
    revision: i64,
) -> Result<NewData> {
    let rights = Rights::read(snapshot.database()).map_err(|error| read_error(error, snapshot.path()))?;
    // After a restore with etcdctl 3.4, the database also lists the members of the cluster before.
    let members = manifest.map(|manifest| manifest.members.clone()).filter(|members| !members.is_empty());
    // A restore needs no members, so a list that can't be read has only a warning.
    let stored = || read_members(snapshot.database()).unwrap_or_default().into_iter().map(Member::from).collect();
    let members = members.unwrap_or_else(stored);
    Ok(NewData {
        identity: Identity::new(manifest.and_then(|manifest| known_cluster(&manifest.cluster_id)), &members),
        voters: members.iter().filter(|member| !member.is_learner).count(),
        revision,
        rights,
        later: None,
    })
}

/// Returns [`NewData::later`], for which a few blocks of the `newest` backup are read. A failure shows nothing.
pub(super) fn read_later(
    source: &Source,
    new: &NewData,
    newest: Option<&StoredBackup>,
    identities: &Identities,
    progress: &dyn Progress,
) -> Result<Option<(String, Rights)>> {
    let is_later = |newest: &&StoredBackup| {
        newest.revision >= new.revision && newest.location.to_path().file_name() != source.file_path().file_name()
    };
    let Some(newest) = newest.filter(is_later) else { return Ok(None) };
    let read = || {
        let file = open_snapshot(&newest.location, identities, progress)?;
        let identity = file.manifest().map_or_default(|manifest| Identity::new(None, &manifest.members));
        if !(identity.shares_id(&new.identity) || identity.shares_place(&new.identity)) {
            return Ok(None);
        }
        Ok(Some((newest.name.clone(), SnapshotReader::from_snapshot_file(file, progress)?.rights()?)))
    };
    match read() {
        Err(Error::Interrupted) => Err(Error::Interrupted),
        later => Ok(later.unwrap_or_default()),
    }
}

fn describe_membership(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Membership {
    let (options, membership) = (plan.options, &plan.membership);
    let others = membership.members.iter().filter(|member| member.id != membership.local_id);
    let peers = others.map(|member| Peer { name: member.name.clone(), peer_urls: member.peer_urls.clone() });
    Membership {
        name: options.bootstrap.name.clone(),
        peers: (options.bootstrap.initial_cluster != DEFAULT_CLUSTER).then(|| peers.collect()),
        is_in_place: options.existing != OldDirPolicy::Refuse || !inputs.destination.data_dir.is_missing(),
    }
}

/// Finds member data near a directory that should be replaced, but has none. etcd would not serve the restored data.
fn check_place(plan: &RestorePlan<'_>, inputs: &RestoreInputs<'_>) -> Option<Problem> {
    let data_dir = inputs.destination.data_dir.absolute_path();
    let (own, peers): (Vec<_>, Vec<_>) =
        plan.membership.members.iter().partition(|member| member.id == plan.membership.local_id);
    // Several members and several clusters can share a host.
    let is_other = |dir: &Path| {
        let Some(old) = inspect(dir).filter(|_| !inputs.destination.replaces_member_of(dir)) else { return false };
        let has_url = |url| own_urls(&old).is_some_and(|urls| urls.contains(url));
        let is_stranger = || {
            let data = describe(&old);
            data.has_keys && !data.is_related(&plan.new_data.identity)
        };
        peers.iter().flat_map(|peer| &peer.peer_urls).any(has_url)
            || (!own.iter().flat_map(|own| &own.peer_urls).any(has_url) && is_stranger())
    };
    let nearby: Vec<_> =
        inputs.nearby_data.iter().filter(|dir| !is_moved_aside(dir, data_dir) && !is_other(dir)).collect();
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
        Problem::risk(ProblemId::DataElsewhere, message)
    })
}

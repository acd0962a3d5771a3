//! The one answer to "what may this write harm?", for `restore`, `export`, `recover`, `put-back` and `revert`.
//!
//! [`find`] does no I/O. Each command collects the same facts in its own way, and asks before it changes anything. So the
//! same facts give the same risks. Only the risks about the hosts of a recovery are found in Python.
//!
//! | risk | member | cluster | file | keys |
//! |---|---|---|---|---|
//! | the `DOUBTS` about the data | stops | stops | stops | stops |
//! | `other-cluster`, `keys-dropped`, `auth-off`, `auth-changed` | stops | stops | | |
//! | `lock-moved` | stops | stops | | stops |
//! | `leaves-peers` | stops | | | |

use serde::{Deserialize, Serialize};

use crate::base::option::{EXCLUDE_PREFIX, INITIAL_CLUSTER, MISSING, NAME, PREFIX, join};
use crate::base::problem::{Problem, ProblemId, Problems};
use crate::member::{Identity, Peer, Traces};
use crate::snapshot::schema::Rights;

/// The problems of the data that stop each write. A command that only reads shows them as notes.
const DOUBTS: [ProblemId; 8] = [
    ProblemId::AddressesFreed,
    ProblemId::DataDoubtful,
    ProblemId::EmptiedCluster,
    ProblemId::OtherData,
    ProblemId::PrefixUnmatched,
    ProblemId::SalvageInexact,
    ProblemId::SecondCluster,
    ProblemId::WalUnread,
];
/// Number of keys or users that a message names.
const MAX_NAMED: usize = 3;

/// The data that is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewData {
    /// Its cluster.
    pub identity: Identity,
    /// Number of members with a vote.
    pub voters: usize,
    /// Its revision, before it is raised.
    pub revision: i64,
    /// Its users and roles.
    pub rights: Rights,
    /// The name and the rights of a later backup of the same cluster.
    pub later: Option<(String, Rights)>,
}

/// Data that the write replaces.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct OldData {
    /// Where it is, such as `in /var/lib/etcd` or `on m1`.
    pub place: String,
    /// Its cluster. The ids include the former ones from a journal.
    pub identity: Identity,
    /// True if a journal has all former ids, so that names and addresses need not stand in for them.
    pub has_journal: bool,
    /// Its own entry in the list of members.
    pub own: Option<Peer>,
    /// Its highest revision, or 0.
    pub revision: i64,
    /// True if it has keys that the write would take away from their clients.
    pub has_keys: bool,
    /// True if it has authentication enabled.
    pub auth_enabled: bool,
    /// What its files show about its past.
    pub traces: Traces,
    /// The keys with a lease in the new data that other clients hold now.
    pub moved_locks: Vec<String>,
}

/// What the write makes.
#[derive(Debug, Clone)]
pub enum Effect {
    /// One member of a new cluster.
    Member(Changes, Membership),
    /// All members.
    Cluster(Changes),
    /// A snapshot for another tool.
    File,
    /// Keys in a running cluster.
    Keys,
}

/// The options that change the data of a new cluster.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// The values of `--prefix` for a message, or `None` if all keys stay.
    pub prefixes: Option<String>,
    /// `--disable-auth`.
    pub disables_auth: bool,
}

/// The place of a restored member in its cluster.
#[derive(Debug, Clone)]
pub struct Membership {
    /// Its name.
    pub name: String,
    /// The other members. `None` if `--initial-cluster` was omitted.
    pub peers: Option<Vec<Peer>>,
    /// True if the directory exists or may be replaced. Otherwise the restore can be a trial.
    pub is_in_place: bool,
}

/// Returns the `problems` that the command has found, with the doubts among them as risks, and all further risks.
pub fn find(problems: Problems, new: &NewData, old: &[OldData], effect: &Effect) -> Problems {
    let mut found = Problems::default();
    let changes = match effect {
        Effect::Member(changes, membership) => {
            found.extend(check_peers(new, old.first(), membership));
            Some(changes)
        }
        Effect::Cluster(changes) => Some(changes),
        Effect::File | Effect::Keys => None,
    };
    let guards_auth = changes.is_some_and(|changes| !changes.disables_auth);
    if let Some(changes) = changes {
        found.extend(check_cluster(new, old).into_iter().chain(check_prefixes(old, changes)));
    }
    if guards_auth {
        found.extend(check_auth(new, old).or_else(|| check_rights(new, old)));
    }
    found.extend(check_locks(old, effect));
    for problem in problems {
        // The repository and the database can show the same doubt.
        let is_repeated = |known: &Problem| known.id == problem.id && known.subject == problem.subject;
        if (problem.id == ProblemId::AuthOff || !problem.subject.is_empty()) && found.iter().any(is_repeated) {
            continue;
        }
        let stops = DOUBTS.contains(&problem.id) || (problem.id == ProblemId::AuthOff && guards_auth);
        found.extend([if stops { Problem::risk(problem.id, problem.message).about(problem.subject) } else { problem }]);
    }
    found
}

impl OldData {
    /// Returns whether this data is of the cluster of the new data, or was restored from that cluster.
    pub fn is_related(&self, new: &Identity) -> bool {
        let source = &self.traces.restored_from;
        self.identity.shares_id(new)
            || source.shares_id(new)
            || source.shares_place(new)
            || (!self.has_journal && self.identity.shares_place(new))
    }
}

/// Finds a member that would be a cluster of its own by omission, or would take the name of one of its peers.
fn check_peers(new: &NewData, old: Option<&OldData>, membership: &Membership) -> Option<Problem> {
    let old = old.filter(|old| !old.identity.members.is_empty());
    let message = match (&membership.peers, old) {
        (None, Some(OldData { place, identity, own, .. })) if identity.members.len() > 1 => format!(
            "the old data {place} belongs to a cluster of {} members, but the restored member would be a cluster of its \
             own. Restore each member with its own name. Here, add {}",
            identity.members.len(),
            name_membership(own.as_ref(), identity)
        ),
        // A member that has served alone shows that this is intended. One that has started empty does not.
        (None, _) if new.voters > 1 && membership.is_in_place && old.is_none_or(|old| old.revision <= 1) => format!(
            "the data is from a cluster of {} members, but the restored member would be a cluster of its own. Restore \
             each member with its own name, and add {}",
            new.voters,
            name_membership(None, &new.identity)
        ),
        (Some(peers), Some(OldData { place, own: Some(own), .. })) => {
            let listed = peers.iter().find(|peer| peer.peer_urls.iter().any(|url| own.peer_urls.contains(url)))?;
            format!(
                "the old data {place} belongs to the member at {}, but it would be restored as its peer {}, so the \
                 other members would not find it. Here, use {}",
                own.peer_urls.join(","),
                membership.name,
                NAME.text(&listed.name)
            )
        }
        _ => return None,
    };
    Some(Problem::risk(ProblemId::LeavesPeers, message))
}

fn name_membership(own: Option<&Peer>, cluster: &Identity) -> String {
    let name = own.map(|own| own.name.as_str()).filter(|name| !name.is_empty()).unwrap_or("NAME");
    join(&[&NAME.text(name), &INITIAL_CLUSTER.text(&list_members(cluster))])
}

fn list_members(cluster: &Identity) -> String {
    let entries = cluster.members.iter().flat_map(|one| one.peer_urls.iter().map(|url| format!("{}={url}", one.name)));
    let mut entries: Vec<_> = entries.collect();
    entries.sort_unstable();
    entries.join(",")
}

/// Finds the keys of another cluster. An exported file names no cluster.
fn check_cluster(new: &NewData, old: &[OldData]) -> Option<Problem> {
    if new.identity.ids.is_empty() || old.iter().any(|old| old.is_related(&new.identity)) {
        return None;
    }
    let places = join_places(old, |old| old.has_keys && !old.traces.is_new_master)?;
    let message = format!(
        "the data is from another cluster, with the members {}. The old data {places} has none of its ids, and was not \
         restored from it: check that the data belongs there",
        list_members(&new.identity)
    );
    Some(Problem::risk(ProblemId::OtherCluster, message))
}

/// Somebody who wants one folder back may not expect that all others go, even those created since the backup.
fn check_prefixes(old: &[OldData], changes: &Changes) -> Option<Problem> {
    let (prefixes, places) = (changes.prefixes.as_ref()?, join_places(old, |old| old.has_keys)?);
    let message = format!(
        "with {PREFIX}, the cluster will have only keys that begin with {prefixes}, and all other keys of the old data \
         {places} are dropped. To restore only this prefix and keep all others, use 'dcos-etcdctl put-back'"
    );
    Some(Problem::risk(ProblemId::KeysDropped, message))
}

/// Finds data from before authentication was enabled.
fn check_auth(new: &NewData, old: &[OldData]) -> Option<Problem> {
    let later = new.later.as_ref().filter(|(_, rights)| rights.is_enabled);
    let witness = match join_places(old, |old| old.auth_enabled) {
        _ if new.rights.is_enabled => return None,
        Some(places) => format!("the old data {places}"),
        None => format!("the later backup {}", later?.0),
    };
    let message = format!(
        "{witness} has authentication enabled, but the restored data has not, so every client could read and write all \
         keys. Unless you have later data, keep the clients out until you have enabled it again"
    );
    Some(Problem::risk(ProblemId::AuthOff, message))
}

/// Finds logins and rights that would return. A cluster that was set up again has lower revisions, and has revoked nothing.
fn check_rights(new: &NewData, old: &[OldData]) -> Option<Problem> {
    let continues =
        |old: &&OldData| new.rights.is_enabled && old.revision >= new.revision && old.is_related(&new.identity);
    let replaced = old.iter().filter(continues).map(|old| (format!("the old data {}", old.place), &old.traces.rights));
    let later = new.later.iter().filter(|_| new.rights.is_enabled);
    let witnesses = replaced.chain(later.map(|(name, rights)| (format!("the later backup {name}"), rights)));
    let mut revoked = witnesses.map(|(witness, rights)| (witness, new.rights.list_revoked(rights)));
    let (witness, revoked) = revoked.find(|(_, revoked)| !revoked.is_empty())?;
    let message = format!(
        "{witness} shows that this would bring back {}. Use a later backup, or keep the clients out until you have \
         repeated these changes",
        name_some(&revoked)
    );
    Some(Problem::risk(ProblemId::AuthChanged, message))
}

fn check_locks(old: &[OldData], effect: &Effect) -> Option<Problem> {
    let (old, first) = old.iter().find_map(|old| Some((old, old.moved_locks.first()?)))?;
    let keys: Vec<_> = old.moved_locks.iter().map(|key| format!("{key:?}")).collect();
    let way = match effect {
        Effect::Keys => {
            format!("Leave them out with {MISSING} or a longer {PREFIX}, or use 'dcos-etcdctl revert'")
        }
        Effect::Member(..) => {
            format!(
                "Pause these clients first, and leave their keys out on every member, as with {}",
                EXCLUDE_PREFIX.text(first)
            )
        }
        _ => format!("Pause these clients first, and leave their keys out, as with {}", EXCLUDE_PREFIX.text(first)),
    };
    let message = format!(
        "the data {} shows that other clients hold these keys now, and they would go back to their earlier holders: {}. \
         An old leader can take over with old data. {way}",
        old.place,
        name_some(&keys)
    );
    Some(Problem::risk(ProblemId::LockMoved, message))
}

/// Returns `None` if no data is `chosen`.
fn join_places(old: &[OldData], chosen: impl Fn(&OldData) -> bool) -> Option<String> {
    let places: Vec<_> = old.iter().filter(|old| chosen(old)).map(|old| old.place.as_str()).collect();
    (!places.is_empty()).then(|| places.join(", "))
}

fn name_some(names: &[String]) -> String {
    let more = (names.len() > MAX_NAMED).then(|| format!("and {} more", names.len() - MAX_NAMED));
    names.iter().take(MAX_NAMED).cloned().chain(more).collect::<Vec<_>>().join(", ")
}

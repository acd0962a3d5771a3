//! Tells from `managedFields` who has written a version of an object.
//!
//! An entry there has the time of its manager's last write. A write that only removes fields leaves no trace, and a
//! write of `scale` no time.

use std::hash::{DefaultHasher, Hasher};

use serde::Serialize;

use crate::commands::log::MANAGER;

/// The managers under which Kubernetes itself writes. k3s has all its parts in one program.
pub const CONTROLLERS: [&str; 6] = [
    "kube-controller-manager",
    "kube-scheduler",
    "kube-apiserver",
    "kubelet",
    "clusterrole-aggregation-controller",
    "k3s",
];

/// The managers of `kubectl apply`, on the client's side and on the server's.
const APPLIERS: [&str; 2] = ["kubectl-client-side-apply", "kubectl"];

/// Seconds by which the time of an entry and that of the recorder can differ for the same write.
const ROUNDING: u64 = 2;

/// Who has made a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(untagged)]
pub enum Author {
    /// Somebody with kubectl, which has a manager for each of its commands. Also a writer without a trace.
    #[default]
    Person,
    /// One of [`CONTROLLERS`].
    Kubernetes,
    /// `revert`.
    Revert,
    /// Any other manager, in lower case.
    Program(String),
}

impl Author {
    fn of(manager: &str) -> Self {
        match manager {
            _ if manager.starts_with("kubectl") => Self::Person,
            _ if CONTROLLERS.contains(&manager) => Self::Kubernetes,
            MANAGER => Self::Revert,
            _ => Self::Program(manager.to_lowercase()),
        }
    }

    /// Returns whether this author can make a mistake.
    pub(super) fn can_err(&self) -> bool {
        matches!(self, Self::Person | Self::Program(_))
    }
}

/// A field manager. The default stands for a writer without a trace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Manager {
    pub(super) author: Author,
    /// The hash of its name, which tells the commands of kubectl apart.
    pub(super) id: u64,
    /// True if it can also delete the objects that it has written. Of the commands of kubectl, only `apply` does.
    pub(super) can_prune: bool,
}

impl Manager {
    fn new(name: &str, subresource: &str) -> Self {
        let (author, mut id) = (Author::of(name), DefaultHasher::new());
        match &author {
            Author::Program(name) => id.write(name.as_bytes()),
            Author::Person => [name, subresource].iter().for_each(|text| id.write(text.as_bytes())),
            Author::Kubernetes | Author::Revert => {}
        }
        let can_prune = matches!(author, Author::Program(_)) || (subresource.is_empty() && APPLIERS.contains(&name));
        Self { author, id: id.finish(), can_prune }
    }
}

/// The entries of one version that can show its author.
#[derive(Debug, Clone, Default)]
pub(super) struct Managers {
    /// The time of the newest entry, as Unix time in seconds.
    time: i64,
    /// The managers with that time.
    newest: Vec<Manager>,
    scaler: Option<Manager>,
    /// The ids of all managers that can prune the object.
    pub(super) pruners: Vec<u64>,
}

impl Managers {
    pub(super) fn add(&mut self, name: &str, time: Option<i64>, subresource: &str) {
        if subresource == "scale" {
            self.scaler = Some(Manager::new(name, subresource));
        } else if subresource.is_empty() {
            let manager = Manager::new(name, subresource);
            self.pruners.extend(manager.can_prune.then_some(manager.id));
            if let Some(time) = time.filter(|time| *time >= self.time) {
                self.newest.retain(|_| time == self.time);
                self.newest.push(manager);
                self.time = time;
            }
        }
    }

    /// Returns the last writer that has left a trace. Kubernetes often writes in the same second as its cause.
    pub(super) fn last(&self) -> Manager {
        let causes = self.newest.iter().rfind(|manager| manager.author != Author::Kubernetes);
        causes.or(self.newest.last()).cloned().unwrap_or_default()
    }
}

/// What a version shows about the author of the next one.
#[derive(Debug, Clone, Default)]
pub(super) struct Trace {
    pub(super) managers: Managers,
    /// The last writer that has left a trace.
    pub(super) writer: Manager,
    /// The time of the recorder at that write, in milliseconds. It can be late.
    recorded: Option<u64>,
}

impl Trace {
    pub(super) fn new(managers: &Managers, recorded: Option<u64>) -> Self {
        Self { managers: managers.clone(), writer: managers.last(), recorded }
    }

    /// Takes the trace of the version before, and returns the writer of this one. Returns `None` without a trace.
    pub(super) fn follow(&mut self, before: &Self, is_scaled: bool) -> Option<Manager> {
        let (now, recorded) = (&self.managers, self.recorded);
        // The entries of one second are sorted by name, and not by their order.
        let joined = now.newest.iter().find(|new| new.author.can_err() && !before.managers.newest.contains(new));
        let mut is_traced = now.time > before.managers.time;
        if !is_traced {
            self.writer = joined.unwrap_or(&before.writer).clone();
            self.recorded = before.recorded;
            let seconds = [Some(now.time.unsigned_abs()), before.recorded.map(|time| time / 1000)];
            let is_recent = |second: u64| recorded.is_some_and(|time| (time / 1000).abs_diff(second) <= ROUNDING);
            // A person's mistake must not pass for the work of Kubernetes just before it.
            is_traced = self.writer.author.can_err() && seconds.into_iter().flatten().any(is_recent);
        }
        now.scaler.clone().filter(|_| is_scaled).or_else(|| is_traced.then(|| self.writer.clone()))
    }
}

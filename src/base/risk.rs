//! Risks: effects of a command that do harm unless they are intended.
//!
//! A command collects all of its risks before it changes anything, and passes them to [`Accepted::check`]. Each code is
//! accepted by itself. Nothing accepts all of them, because a script with such a flag would also pass the next risk.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::base::error::{Error, Result};
use crate::base::option::{ACCEPT, either};

/// The replaced member has peers, and the restored member would not work with them.
pub const LEAVES_PEERS: &str = "leaves-peers";
/// etcd seems to use another directory than the restored one.
pub const DATA_ELSEWHERE: &str = "data-elsewhere";
/// The replaced data has no WAL, so etcd may replay one from a separate directory.
pub const WAL_ELSEWHERE: &str = "wal-elsewhere";
/// A lock would go back to an earlier holder.
pub const LOCK_MOVED: &str = "lock-moved";
/// The replaced data has authentication enabled, and the restored data has not.
pub const AUTH_OFF: &str = "auth-off";
/// Two clusters have written to the repository, and the data may be that of the wrong one.
pub const SECOND_CLUSTER: &str = "second-cluster";
/// A salvage can't prove that it has saved all data.
pub const SALVAGE_INEXACT: &str = "salvage-inexact";
/// The source is a data directory whose WAL is missing or can't be added, or a database file that lacks committed
/// writes of the WAL beside it.
pub const WAL_UNREAD: &str = "wal-unread";
/// A prefix that limits what is written, left out or compared matches no key.
pub const PREFIX_UNMATCHED: &str = "prefix-unmatched";
/// `prune` would delete backups that an earlier retention policy keeps.
pub const SHORTER_POLICY: &str = "shorter-policy";

/// All codes. Python finds those without a constant, and `RecoveryRisk` describes them.
const CODES: &[&str] = &[
    LEAVES_PEERS,
    DATA_ELSEWHERE,
    WAL_ELSEWHERE,
    LOCK_MOVED,
    AUTH_OFF,
    SECOND_CLUSTER,
    SALVAGE_INEXACT,
    WAL_UNREAD,
    PREFIX_UNMATCHED,
    SHORTER_POLICY,
    "emptied-cluster",
    "keys-dropped",
    "old-data-unprotected",
    "other-cluster",
    "other-history",
    "other-target",
    "own-member-left-out",
    "stop-hook",
    "survivor-behind",
    "untested-engine",
];

/// A risk that a command has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Risk {
    /// The stable name, by which a user accepts the risk.
    pub code: String,
    /// The evidence, the harm, and how to avoid it.
    pub message: String,
}

impl Risk {
    /// Creates a risk with one of the codes of this module.
    pub fn new(code: &str, message: String) -> Self {
        Self { code: code.to_owned(), message }
    }
}

/// The codes of `--accept`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Accepted(BTreeSet<String>);

impl Accepted {
    /// Returns an error for an unknown code. A code that the command does not find has no effect.
    pub fn parse(codes: impl IntoIterator<Item = String>) -> Result<Self> {
        let codes = BTreeSet::from_iter(codes);
        match codes.iter().find(|code| !CODES.contains(&code.as_str())) {
            None => Ok(Self(codes)),
            Some(code) => Err(Error::invalid_argument(format!(
                "{ACCEPT}: no risk has the code {code:?}. Run the command without it: the error names the code of each \
                 risk"
            ))),
        }
    }

    /// Returns whether a code is accepted.
    pub fn has(&self, code: &str) -> bool {
        self.0.contains(code)
    }

    /// Returns a warning for each risk, if all are accepted.
    ///
    /// # Errors
    /// [`Error::Risks`] with the risks that are not accepted.
    pub fn check(&self, risks: Vec<Risk>) -> Result<Vec<String>> {
        let (accepted, open): (Vec<_>, Vec<_>) = risks.into_iter().partition(|risk| self.0.contains(&risk.code));
        if !open.is_empty() {
            return Err(Error::Risks { risks: open });
        }
        Ok(accepted.iter().map(|Risk { code, message }| format!("the risk {code} is accepted: {message}")).collect())
    }
}

/// Returns the message of [`Error::Risks`], with a line for each risk.
pub(super) fn describe(risks: &[Risk]) -> String {
    let lines = risks.iter().map(|Risk { code, message }| format!("{message} [{code}]"));
    let codes: BTreeSet<_> = risks.iter().map(|risk| risk.code.as_str()).collect();
    let flags = codes.iter().map(|code| ACCEPT.text(code)).collect::<Vec<_>>().join(" ");
    let option = either(flags, ACCEPT.number(format!("{:?}", Vec::from_iter(codes))));
    lines.chain([format!("Nothing was changed. If this is intended, add {option}")]).collect::<Vec<_>>().join("\n")
}

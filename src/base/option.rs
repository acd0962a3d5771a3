//! Options in messages, named as the caller gives them: `--max-rate` on the command line, and `max_rate` in Python.
//!
//! A flag of another program, or one in a complete command, is plain text.

use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::base::advice::shell_word;

/// The work of one call runs on many threads, so this holds for the whole process.
static NAMES_ARGUMENTS: AtomicBool = AtomicBool::new(false);

/// Makes later messages name the arguments of Python, or the flags.
pub fn name_arguments(is_on: bool) {
    NAMES_ARGUMENTS.store(is_on, Ordering::Relaxed);
}

/// Returns whether messages name the arguments of Python.
pub fn names_arguments() -> bool {
    NAMES_ARGUMENTS.load(Ordering::Relaxed)
}

/// The values of `--env-file`, which can have the address and the keys of a repository's store.
static ENV_FILES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Adds these files to each later [`command`].
pub fn set_env_files(paths: Vec<String>) {
    *ENV_FILES.lock().unwrap_or_else(PoisonError::into_inner) = paths;
}

/// Writes a command that opens the user's repository. `words` are quoted already.
pub fn command(words: impl Display) -> String {
    let files = ENV_FILES.lock().unwrap_or_else(PoisonError::into_inner);
    files.iter().fold(format!("dcos-etcdctl {words}"), |line, path| format!("{line} --env-file {}", shell_word(path)))
}

/// Returns the form for the caller, if a message differs in more than the name of an option.
pub fn either<T>(flags: T, python: T) -> T {
    if names_arguments() { python } else { flags }
}

/// A flag, and the argument of Python that has the same meaning. The argument of a switch includes its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opt(&'static str, &'static str);

impl Opt {
    /// Writes the option with a number.
    pub fn number(self, value: impl Display) -> String {
        if names_arguments() { format!("{}={value}", self.1) } else { format!("{} {value}", self.0) }
    }

    /// Writes the option with a text, in the quotes that the shell or Python needs.
    pub fn text(self, value: &str) -> String {
        self.number(if names_arguments() { serde_json::Value::from(value).to_string() } else { shell_word(value) })
    }
}

impl Display for Opt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(flag, _) if !names_arguments() => f.write_str(flag),
            Self(_, argument) if argument.contains('=') => f.write_str(argument),
            Self(_, argument) => write!(f, "`{argument}`"),
        }
    }
}

/// Writes options that are given together.
pub fn join(options: &[&dyn Display]) -> String {
    let words: Vec<_> = options.iter().map(ToString::to_string).collect();
    words.join(either(" ", ", "))
}

/// The options that choose the data of one source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// The option for a revision.
    pub revision: Opt,
    /// The option for a time.
    pub at: Opt,
    /// True if the data is written somewhere, so that doubts about it stop the command.
    pub is_written: bool,
}

impl Choice {
    /// For a command with one source.
    pub const ONLY: Self = Self { revision: REVISION, at: AT, is_written: false };
    /// For the source of a restore, an export, a recovery, a put-back or a revert.
    pub const WRITTEN: Self = Self { is_written: true, ..Self::ONLY };
    /// For the state to which `revert` returns.
    pub const STATE: Self = Self { at: Opt("--to", "to"), ..Self::WRITTEN };
    /// For the first source of a comparison.
    pub const A: Self = Self { revision: Opt("--revision-a", "revision_a"), at: Opt("--at-a", "at_a"), ..Self::ONLY };
    /// For the second source of a comparison.
    pub const B: Self = Self { revision: Opt("--revision-b", "revision_b"), at: Opt("--at-b", "at_b"), ..Self::ONLY };
}

impl Default for Choice {
    fn default() -> Self {
        Self::ONLY
    }
}

macro_rules! options {
    ($($name:ident = $flag:literal, $argument:literal;)+) => {
        $(#[doc = concat!("`", $flag, "`")] pub const $name: Opt = Opt($flag, $argument);)+
    };
}

options! {
    ACCEPT = "--accept", "accept";
    ALLOW_OTHER_CLUSTER = "--allow-other-cluster", "allow_other_cluster=True";
    AT = "--at", "at";
    BACKUP_EVERY = "--backup-every", "backup_every";
    BUMP_REVISION = "--bump-revision", "bump_revision";
    CACERT = "--cacert", "Tls.cacert";
    CERT = "--cert", "Tls.cert";
    COMMAND_TIMEOUT = "--command-timeout", "command_timeout";
    COMPACT = "--compact", "compact=True";
    DATA_DIR = "--data-dir", "data_dir";
    DELETE_EXTRA = "--delete-extra", "delete_extra=True";
    DELETED = "--deleted", "deleted";
    DIAL_TIMEOUT = "--dial-timeout", "dial_timeout";
    DISCARD_OLD = "--discard-old", "existing=\"discard\"";
    DROP_LEASES = "--drop-leases", "drop_leases=True";
    ENCRYPTION_CONFIG = "--encryption-config", "encryption_config";
    ENDPOINTS = "--endpoints", "endpoints";
    EXACT_KEY = "--exact-key", "exact_key";
    EXCLUDE_PREFIX = "--exclude-prefix", "exclude_prefix";
    FORCE = "--force", "force=True";
    IDENTITY = "--identity", "identity";
    INITIAL_ADVERTISE_PEER_URLS = "--initial-advertise-peer-urls", "initial_advertise_peer_urls";
    INITIAL_CLUSTER = "--initial-cluster", "initial_cluster";
    KEEP_DAILY = "--keep-daily", "keep_daily";
    KEEP_HOURLY = "--keep-hourly", "keep_hourly";
    KEEP_LAST = "--keep-last", "keep_last";
    KEEP_MONTHLY = "--keep-monthly", "keep_monthly";
    KEEP_WEEKLY = "--keep-weekly", "keep_weekly";
    KEEP_WITHIN = "--keep-within", "keep_within";
    KEEP_YEARLY = "--keep-yearly", "keep_yearly";
    KEY = "--key", "Tls.key";
    MAX_DELAY = "--max-delay", "max_delay";
    MAX_AGE = "--max-age", "max_age";
    MAX_DRILL_AGE = "--max-drill-age", "max_drill_age";
    MAX_RATE = "--max-rate", "max_rate";
    MISSING = "--missing", "missing=True";
    NAME = "--name", "name";
    NO_ENCRYPTION = "--no-encryption", "no_encryption=True";
    PIN = "--pin", "pin";
    PREFIX = "--prefix", "prefix";
    READ_ALL = "--read-all", "read_all=True";
    INCLUDE = "--include", "include";
    ENV_FILE = "--env-file", "env_file";
    EXTRACT = "--extract", "extract";
    RECIPIENT = "--recipient", "recipients";
    RECIPIENTS_FILE = "--recipients-file", "recipients_file";
    REPLACE = "--replace", "existing=\"keep\"";
    REVISION = "--revision", "revision";
    REVISIONS = "--revisions", "revisions";
    SALVAGE = "--salvage", "salvage=True";
    SALVAGE_BASE = "--salvage-base", "salvage";
    SERVER_NAME = "--server-name", "Tls.server_name";
    SINCE = "--since", "since";
    SKIP_HASH_CHECK = "--skip-hash-check", "skip_hash_check=True";
    STALL_TIMEOUT = "--stall-timeout", "stall_timeout";
    TIMEOUT = "--timeout", "timeout";
    UNTIL = "--until", "until";
    USER = "--user", "user";
    WAL_DIR = "--wal-dir", "wal_dir";
}

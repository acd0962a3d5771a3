//! Problems: everything that a result says besides its data.
//!
//! A problem can't be made without an id, so its author has to choose a [`Class`]. Code tells problems apart by their id
//! and their subject, and never by their message.

mod table;

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

pub use self::table::{Class, ProblemId};

/// How one result treats a problem.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// It is only printed.
    #[default]
    Note,
    /// An event or a state, which reaches the monitors of a job.
    Warning,
    /// It fails `check`.
    Alert,
    /// It stops the command, unless it is accepted.
    Risk,
}

/// One problem, with the fields of the Python class `Problem`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Its row in the table.
    pub id: ProblemId,
    /// How the result treats it.
    pub severity: Severity,
    /// The problem, and what to do.
    pub message: String,
    /// True if it fails a run that is not strict.
    pub fails: bool,
    /// Tells it from other problems with its id, where two results are joined. Most problems need none.
    #[serde(rename = "_subject", default)]
    pub subject: String,
}

impl Problem {
    /// Creates a warning about an event or a state, and a note about anything else.
    pub fn new(id: ProblemId, message: impl Into<String>) -> Self {
        let is_warning = matches!(id.class(), Class::Event | Class::State);
        let severity = if is_warning { Severity::Warning } else { Severity::Note };
        Self { id, severity, message: message.into(), fails: is_warning && id.fails(), subject: String::new() }
    }

    /// Creates an alert of `check`.
    pub fn alert(id: ProblemId, message: impl Into<String>) -> Self {
        debug_assert_eq!(id.class(), Class::Alert);
        Self { severity: Severity::Alert, fails: true, ..Self::new(id, message) }
    }

    /// Creates a risk.
    pub fn risk(id: ProblemId, message: impl Into<String>) -> Self {
        debug_assert!(id.takes_accept());
        Self { severity: Severity::Risk, fails: true, ..Self::new(id, message) }
    }

    /// Lets a warning fail only a strict run, unless its cause `is_serious`.
    #[must_use]
    pub fn fails_if(self, is_serious: bool) -> Self {
        Self { fails: self.fails && is_serious, ..self }
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(self, subject: impl fmt::Display) -> Self {
        Self { subject: subject.to_string(), ..self }
    }
}

/// Writes the problem for a log. The id of a note is left out, because no monitor shows it.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.severity {
            Severity::Note => f.write_str(&self.message),
            _ => write!(f, "{} [{}]", self.message, self.id.name()),
        }
    }
}

/// The problems of a result, in the order in which they were found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problems(Vec<Problem>);

impl Problems {
    /// Creates a problem for each message.
    pub fn of(id: ProblemId, messages: impl IntoIterator<Item = String>) -> Self {
        messages.into_iter().map(|message| Problem::new(id, message)).collect()
    }

    /// Adds a problem.
    pub fn push(&mut self, id: ProblemId, message: impl Into<String>) {
        self.0.push(Problem::new(id, message));
    }

    /// Adds a problem for each message.
    pub fn push_each(&mut self, id: ProblemId, messages: impl IntoIterator<Item = String>) {
        self.extend(Self::of(id, messages));
    }

    /// Returns these problems, and then the others.
    #[must_use]
    pub fn and(mut self, others: impl IntoIterator<Item = Problem>) -> Self {
        self.extend(others);
        self
    }

    /// Returns the first problem with an id.
    pub fn find(&self, id: ProblemId) -> Option<&Problem> {
        self.iter().find(|problem| problem.id == id)
    }

    /// Gives the problems with one id another id.
    #[must_use]
    pub fn rename(self, old: ProblemId, new: ProblemId) -> Self {
        self.into_iter().map(|one| if one.id == old { Problem::new(new, one.message) } else { one }).collect()
    }

    /// Removes the problems with an id.
    pub fn remove(&mut self, id: ProblemId) {
        self.0.retain(|problem| problem.id != id);
    }

    /// Returns all messages.
    pub fn messages(&self) -> Vec<String> {
        self.iter().map(|problem| problem.message.clone()).collect()
    }
}

impl Deref for Problems {
    type Target = [Problem];

    fn deref(&self) -> &[Problem] {
        &self.0
    }
}

impl Extend<Problem> for Problems {
    fn extend<T: IntoIterator<Item = Problem>>(&mut self, problems: T) {
        self.0.extend(problems);
    }
}

impl FromIterator<Problem> for Problems {
    fn from_iter<T: IntoIterator<Item = Problem>>(problems: T) -> Self {
        Self(Vec::from_iter(problems))
    }
}

impl IntoIterator for Problems {
    type Item = Problem;
    type IntoIter = std::vec::IntoIter<Problem>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

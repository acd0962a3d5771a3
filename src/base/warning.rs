//! Warnings that monitors get.

use serde::Serialize;

/// A warning with an id. It reaches the metrics of a job, and fails a strict one. So a healthy job must never have one:
/// a remark that can be true of each run stays plain text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "severity", rename = "warning")]
pub struct Warning {
    /// Stable name, with a row in `docs/errors.md`.
    pub id: &'static str,
    /// The problem, and what to do.
    pub message: String,
}

/// The warnings of a report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Warnings {
    #[serde(rename = "warnings")]
    messages: Vec<String>,
    #[serde(rename = "named_warnings")]
    named: Vec<Warning>,
}

impl Warnings {
    /// Adds a warning that only people read.
    pub fn push(&mut self, message: String) {
        self.messages.push(message);
    }

    /// Adds a [`Warning`].
    pub fn push_named(&mut self, id: &'static str, message: String) {
        self.messages.push(message.clone());
        self.named.push(Warning { id, message });
    }

    /// Adds the warnings of a later step.
    pub fn append(&mut self, later: Self) {
        self.messages.extend(later.messages);
        self.named.extend(later.named);
    }

    /// Returns the messages of all warnings.
    pub fn messages(&self) -> &[String] {
        &self.messages
    }

    /// Returns the warnings that have an id.
    pub fn named(&self) -> &[Warning] {
        &self.named
    }

    /// Returns each message for a log, with its id if it has one.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.messages.iter().map(|message| match self.named.iter().find(|named| named.message == *message) {
            Some(Warning { id, .. }) => format!("{message} [{id}]"),
            None => message.clone(),
        })
    }
}

impl Extend<String> for Warnings {
    fn extend<T: IntoIterator<Item = String>>(&mut self, messages: T) {
        self.messages.extend(messages);
    }
}

//! Collects refusals and warnings. Keys with the same cause share one message, so the memory is limited.

use std::fmt::Write;

use crate::base::advice::shell_word;
use crate::base::error::Refusal;
use crate::base::problem::{Problem, ProblemId, Problems};

/// Maximum number of different causes that are reported for one code. Further causes share one message.
const MAX_CAUSES: usize = 5;
/// Maximum number of keys that a finding stores.
const MAX_KEYS: usize = 100;
/// Maximum number of keys that a message names.
const MAX_SHOWN_KEYS: usize = 5;
/// Maximum number of bytes of a stored text that a message shows. The name of an object has at most 253.
const MAX_SHOWN_BYTES: usize = 600;

const OTHER_CAUSES: &str = "further keys have a similar problem";

/// Keys that have the same problem.
#[derive(Debug)]
struct Finding {
    code: ProblemId,
    cause: String,
    advice: String,
    keys: Vec<Vec<u8>>,
    count: u64,
}

/// Findings in the order of their first keys.
#[derive(Debug, Default)]
pub(super) struct Findings(Vec<Finding>);

impl Findings {
    /// Adds a key. `advice` is called only for the first key with this `cause`.
    pub(super) fn add(&mut self, code: ProblemId, key: &[u8], cause: &str, advice: impl FnOnce() -> String) {
        let similar = || self.0.iter().filter(|one| one.code == code);
        let is_full = similar().count() >= MAX_CAUSES && similar().all(|one| one.cause != cause);
        let cause = if is_full { OTHER_CAUSES } else { cause };
        if let Some(finding) = self.0.iter_mut().find(|one| one.code == code && one.cause == cause) {
            finding.count += 1;
            finding.keys.extend((finding.keys.len() < MAX_KEYS).then(|| key.to_vec()));
            return;
        }
        let advice = if is_full { "the next run names it".to_owned() } else { advice() };
        self.0.push(Finding { code, cause: cause.to_owned(), advice, keys: vec![key.to_vec()], count: 1 });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn into_refusals(self) -> Vec<Refusal> {
        let convert =
            |one: Finding| Refusal { code: one.code, message: one.message(), count: one.count, keys: one.keys };
        self.0.into_iter().map(convert).collect()
    }

    pub(super) fn into_problems(self) -> Problems {
        self.0.iter().map(|one| Problem::new(one.code, one.message())).collect()
    }
}

impl Finding {
    fn message(&self) -> String {
        let shown: Vec<_> = self.keys.iter().take(MAX_SHOWN_KEYS).map(escape).collect();
        let mut keys = shown.join(", ");
        if self.count > shown.len() as u64 {
            let _ = write!(keys, " and {} more", self.count - shown.len() as u64);
        }
        format!("{keys}: {}; {}", self.cause, self.advice)
    }
}

/// Returns stored text for a message.
pub(super) fn escape(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    text.get(..MAX_SHOWN_BYTES).unwrap_or(text).escape_ascii().to_string()
}

/// Returns stored text as one word of a shell command.
pub(super) fn quote(text: impl AsRef<[u8]>) -> String {
    shell_word(escape(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_keys_and_causes_give_few_short_messages() {
        let mut findings = Findings::default();
        for number in 0..10_000 {
            findings.add(
                ProblemId::Damaged,
                format!("/{number}").as_bytes(),
                &format!("cause {}", number % 50),
                || "do".into(),
            );
        }
        let refusals = findings.into_refusals();
        assert_eq!(refusals.len(), MAX_CAUSES + 1);
        assert_eq!(refusals[0].message, "/0, /50, /100, /150, /200 and 195 more: cause 0; do");
        assert_eq!(refusals.iter().map(|one| one.count).sum::<u64>(), 10_000);
        assert!(refusals.iter().all(|one| one.keys.len() == MAX_KEYS));
    }

    #[test]
    fn stored_text_is_one_harmless_word() {
        assert_eq!(quote("/registry/namespaces/shop"), "/registry/namespaces/shop");
        assert_eq!(shlex::split(&quote("a; $(b)\x1b")).unwrap(), ["a; $(b)\\x1b"]);
    }
}

//! `--accept`: lets a command do something that is harmful unless it is intended.
//!
//! A command collects all of its risks before it changes anything, and passes them to [`Accepted::check`]. Each code is
//! accepted by itself. Nothing accepts all of them, because a script with such a flag would also pass the next risk.

use std::collections::BTreeSet;

use crate::base::error::{Error, Result};
use crate::base::option::{ACCEPT, either};
use crate::base::problem::{Problem, ProblemId, Problems, Severity};

/// The codes of `--accept`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Accepted(BTreeSet<ProblemId>);

impl Accepted {
    /// Returns an error for an unknown code. A code that the command does not find has no effect.
    pub fn parse(codes: impl IntoIterator<Item = String>) -> Result<Self> {
        let parse = |code: String| {
            ProblemId::parse(&code).filter(|id| id.takes_accept()).ok_or_else(|| {
                Error::invalid_argument(format!(
                    "{ACCEPT}: no risk has the code {code:?}. Run the command without it: the error names the code of \
                     each risk"
                ))
            })
        };
        codes.into_iter().map(parse).collect::<Result<_>>().map(Self)
    }

    /// Returns whether a risk is accepted.
    pub fn has(&self, id: ProblemId) -> bool {
        self.0.contains(&id)
    }

    /// Returns a note for each risk, if all are accepted, and then the other problems.
    ///
    /// # Errors
    /// [`Error::Risks`] with the risks that are not accepted.
    pub fn check(&self, problems: Problems) -> Result<Problems> {
        let (risks, others): (Vec<_>, Vec<_>) = problems.into_iter().partition(|one| one.severity == Severity::Risk);
        let (accepted, open): (Vec<_>, Vec<_>) = risks.into_iter().partition(|risk| self.has(risk.id));
        if !open.is_empty() {
            return Err(Error::Risks { risks: open });
        }
        let note = |Problem { id, message, subject, .. }| {
            Problem::new(id, format!("the risk {} is accepted: {message}", id.name())).about(subject)
        };
        Ok(accepted.into_iter().map(note).chain(others).collect())
    }
}

/// Returns the option that accepts these risks.
pub fn accept_option(ids: impl IntoIterator<Item = ProblemId>) -> String {
    let codes: BTreeSet<_> = ids.into_iter().map(ProblemId::name).collect();
    let flags = codes.iter().map(|code| ACCEPT.text(code)).collect::<Vec<_>>().join(" ");
    either(flags, ACCEPT.number(format!("{:?}", Vec::from_iter(codes))))
}

/// Returns the message of [`Error::Risks`], with a line for each risk.
pub(super) fn describe(risks: &[Problem]) -> String {
    let option = accept_option(risks.iter().map(|risk| risk.id));
    let last = format!("Nothing was changed. If this is intended, add {option}");
    risks.iter().map(Problem::to_string).chain([last]).collect::<Vec<_>>().join("\n")
}

//! Two views of a [`Timeline`], which itself only holds the facts and chooses the data.
//!
//! A view has no state of its own, and can ask the timeline everything.

use std::ops::Deref;

use super::Timeline;
use crate::base::option::Choice;
use crate::repository::Budget;

/// Judges a repository: resets, second clusters, wrong clocks, lasting dangers, and the backups that these make necessary.
#[derive(Debug)]
pub struct Health<'a>(pub(super) &'a Timeline);

/// Words advice and refusals, for the command that [`Wording`] describes.
#[derive(Debug)]
pub struct Adviser<'a>(pub(super) &'a Timeline);

/// What advice may name, and what it may cost.
#[derive(Debug, Clone, Copy)]
pub struct Wording {
    /// The options that advice names, such as `--revision-a` for one side of `diff`.
    pub choice: Choice,
    /// False if the command lacks these options, so that a refusal must name the paths of backups.
    pub has_flags: bool,
    /// True if advice must name the repository, because the user has passed the path of a backup.
    pub names_repository: bool,
    /// Limit for the change files that are read to check one piece of advice.
    pub budget: Budget,
}

impl Default for Wording {
    fn default() -> Self {
        Self { choice: Choice::ONLY, has_flags: true, names_repository: false, budget: Budget::USUAL }
    }
}

impl Deref for Health<'_> {
    type Target = Timeline;

    fn deref(&self) -> &Timeline {
        self.0
    }
}

impl Deref for Adviser<'_> {
    type Target = Timeline;

    fn deref(&self) -> &Timeline {
        self.0
    }
}

//! Checks that an old value does not misdescribe the present disk of a volume, or the present machine of a Node.

use super::facts::{Facts, State};
use super::review::{Item, Review};
use crate::base::option::{ENCRYPTION_CONFIG, MISSING};
use crate::base::problem::ProblemId;

/// Refuses to overwrite the fields that `revert` would keep. `claim` is the PVC that the live volume names, as it will
/// be after the put-back.
pub(super) fn check_update(
    review: &mut Review<'_>,
    item: &Item<'_>,
    stored: &Facts,
    live: &Facts,
    claim: Option<&Facts>,
) {
    let key = &item.change.key;
    if !item.place.is_disk() && !item.place.is("", "nodes") {
        return;
    }
    if stored.state == State::Encrypted || live.state == State::Encrypted {
        let cause = "it is encrypted, so it was not checked whether the old value fits its present disk or machine";
        let advice = || format!("pass {ENCRYPTION_CONFIG}, or keep all live objects with {MISSING}");
        review.refusals.add(ProblemId::Unchecked, key, cause, advice);
        return;
    }
    let Some((now, old)) = live.backing.as_ref().zip(stored.backing.as_ref()) else { return };
    let mut kept: Vec<_> = now.list_kept(old).into_iter().map(|field| (field.name, field.reason)).collect();
    if let Some((binding, claim)) = live.claim.as_ref().zip(claim)
        && (claim.state != State::Readable || claim.uid == binding.uid)
        && stored.claim.as_ref().is_none_or(|old| old.uid != binding.uid)
    {
        kept.push(("binding", "its present PVC would lose it"));
    }
    kept.dedup();
    if !kept.is_empty() {
        let causes: Vec<_> =
            kept.iter().map(|(name, reason)| format!("its {name} must stay, because {reason}")).collect();
        let command = review.revert_command(item);
        let advice = || format!("keep all live objects with {MISSING}, or undo only its other changes: {command}");
        review.refusals.add(ProblemId::LiveField, key, &causes.join(", and "), advice);
    }
}

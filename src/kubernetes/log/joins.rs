//! Joins the mistakes of a scan that are parts of one operation.
//!
//! 1. One command can hit many namespaces. So the changes of one manager are joined if they follow each other, and
//!    reach three namespaces, or three objects of the whole cluster. What other commands did meanwhile stays apart.
//! 2. The other changes of an author in one namespace are joined, whichever command of kubectl has made them.
//! 3. The mistakes of one author are joined if they follow each other, and reach an object of the whole cluster.
//!    Deletions and creations are also joined across three namespaces. For a deletion, the last writer of its first
//!    object counts.
//! 4. Deletions go into the changes that they are linked to.
//!
//! The changes of two Helm releases are never joined: their author is the same program, but can be another person.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;

use super::mistakes::{MAX_CAUSES, Mistake, Sort};
use crate::kubernetes::Author;
use crate::kubernetes::metadata::hash;

/// Number of namespaces from which the mistakes of one author are joined.
const SWEEP: usize = 3;

/// Returns the whole operations, oldest first.
pub(super) fn join(mut all: Vec<Mistake>) -> Vec<Mistake> {
    let mut whole: Vec<_> = all.extract_if(.., |mistake| mistake.ties.is_pruning).collect();
    let (changes, mut rest): (Vec<_>, Vec<_>) = all.into_iter().partition(|mistake| mistake.sort == Sort::Changed);
    let mut series = BTreeMap::<usize, Vec<Mistake>>::new();
    for parts in list_chains(changes, |mistake| mistake.ties.manager) {
        if is_sweep(&parts) {
            whole.extend(merge(parts));
        } else {
            for part in parts {
                series.entry(part.ties.series).or_default().push(part);
            }
        }
    }
    rest.extend(series.into_values().filter_map(merge));
    for parts in list_chains(rest, identify_author) {
        let namespaces = list_namespaces(&parts);
        let is_wide = namespaces.len() >= SWEEP && parts.iter().all(|part| part.sort != Sort::Changed);
        if is_wide || namespaces.contains(&None) {
            whole.extend(merge(parts));
        } else {
            whole.extend(parts);
        }
    }
    let mut whole = absorb_deletions(whole);
    sort(&mut whole);
    whole
}

fn sort(mistakes: &mut [Mistake]) {
    mistakes.sort_by_key(|mistake| (mistake.first.history, mistake.first.revision));
}

fn merge(parts: Vec<Mistake>) -> Option<Mistake> {
    parts.into_iter().reduce(Mistake::merge)
}

fn list_namespaces(parts: &[Mistake]) -> BTreeSet<&Option<String>> {
    parts.iter().flat_map(|part| &part.namespaces).collect()
}

fn identify_author(mistake: &Mistake) -> u64 {
    // A controller may have touched any object before a person deleted it.
    let is_unknown = mistake.sort == Sort::Deleted && !mistake.author.can_err();
    hash((mistake.sort, if is_unknown { &Author::Person } else { &mistake.author }))
}

/// Returns the mistakes with the same `identity` that follow each other without a pause.
fn list_chains(mut mistakes: Vec<Mistake>, identity: impl Fn(&Mistake) -> u64) -> Vec<Vec<Mistake>> {
    sort(&mut mistakes);
    let (mut chains, mut open) = (Vec::<Vec<Mistake>>::new(), HashMap::<u64, usize>::new());
    for mistake in mistakes {
        let chain = open.entry(hash((&mistake.root, identity(&mistake)))).or_insert(usize::MAX);
        let fits = |parts: &&mut Vec<Mistake>| {
            let last = || parts.iter().rev().take(MAX_CAUSES);
            last().any(|part| part.is_near(&mistake)) && !last().any(|part| part.ties.excludes(mistake.ties.release))
        };
        if let Some(parts) = chains.get_mut(*chain).filter(fits) {
            parts.push(mistake);
        } else {
            *chain = chains.len();
            chains.push(vec![mistake]);
        }
    }
    chains
}

/// Returns whether the changes of one manager are one command for many places. For a deployment, two are enough.
fn is_sweep(parts: &[Mistake]) -> bool {
    let namespaces = list_namespaces(parts);
    let global = parts.iter().flat_map(|part| &part.names).filter(|(_, namespace, _)| namespace.is_none());
    let is_shared = |mark| parts.iter().all(|part| !part.ties.pruners.is_empty() && part.ties.marks.contains(mark));
    let is_deployment = parts.first().is_some_and(|first| first.ties.marks.iter().any(is_shared));
    namespaces.len() >= SWEEP || global.count() >= SWEEP || (namespaces.len() > 1 && is_deployment)
}

fn absorb_deletions(mut mistakes: Vec<Mistake>) -> Vec<Mistake> {
    let linked: Vec<_> = mistakes.extract_if(.., |mistake| mistake.ties.operation.is_some()).collect();
    let mut deletions = HashMap::<usize, Vec<Mistake>>::new();
    for deletion in linked {
        deletions.entry(deletion.ties.operation.unwrap_or_default()).or_default().push(deletion);
    }
    let absorb = |mut changes: Mistake| {
        let own: Vec<_> = changes.ties.parts.iter().filter_map(|part| deletions.remove(part)).flatten().collect();
        // A deletion that spans several namespaces can be linked to several changes, and goes into the first.
        changes.ties.has_deletion = !own.is_empty();
        own.into_iter().fold(changes, Mistake::absorb)
    };
    mistakes.into_iter().map(absorb).collect()
}

//! Tests the life of a cluster with an original repository and a copy. The invariants are checked after each operation.
//!
//! The product copies, prunes, checks and chooses the data. Only the cluster and the download of a backup are simulated.

mod invariants;
mod life;
mod operations;
mod site;
mod torn;
mod writer;

use std::collections::BTreeMap;

use self::life::Life;
use crate::choose_seeds;

/// Of this many lives, one has no fault at all.
const HEALTHY_EVERY: u64 = 5;

/// Lives with rare coincidences: after a clock step, a corrupt member that is behind a recording, and one that is behind a
/// backup; a torn listing that hides the base of the newest data; and a copy that gets changes without their backup.
const RARE_SEEDS: [u64; 4] = [10_017, 12_247, 10_501, 12_208];

#[test]
fn the_invariants_hold_after_each_operation() {
    let (mut failed, seeds) = (BTreeMap::<_, Vec<_>>::new(), choose_seeds(&RARE_SEEDS));
    for &seed in &seeds {
        let mut life = Life::begin(seed, seed.is_multiple_of(HEALTHY_EVERY));
        for _ in 0..life.dice.number(8..=20) {
            life.step();
        }
        if life.faults.is_empty() {
            continue;
        }
        eprintln!("\nseed {seed}:\n  {}", life.story.join("\n  "));
        for invariant in life.faults.keys() {
            failed.entry(*invariant).or_default().push(seed);
        }
        if seeds.len() == 1 {
            eprintln!("  the repositories are kept in {}", life.dir.keep().display());
        }
    }
    assert!(failed.is_empty(), "broken invariants and their seeds: {failed:#?}");
}

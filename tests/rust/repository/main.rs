//! Tests random repositories against a model, without servers.
//!
//! A seed gives a [`World`]: clusters that write, are restored or emptied, and are recorded, and files that get lost or
//! damaged. A [`Trial`] compares the answers of the product with what the clusters had.
//! `DCOS_ETCD_TEST_SEEDS=100..2000` chooses other seeds, and `DCOS_ETCD_TEST_SEEDS=7` a single one, whose repository is kept
//! if it fails.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    reason = "a failed unwrap in a test is a failed test, and a failed seed prints its story"
)]

mod advice;
mod dice;
mod files;
mod history;
mod job;
mod losses;
mod oracle;
mod product;
mod recorder;
mod scene;
mod sites;
mod trial;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dice::Dice;
use crate::product::{KeepRules, Product, Query};
use crate::trial::Trial;
use crate::world::{World, Writers, random_rewrite};

/// `test_cargo.py` has a slow test with more.
const DEFAULT_SEEDS: Range<u64> = 1..6;

/// Worlds with rare coincidences: a first change without a time, a second cluster whose files need a key, a
/// recording that begins right after a backup of another history, a damaged merged file whose parts are left, an
/// unproven last second, a recorder that is killed before it reaches its backup, a damaged file after the last one,
/// two recorders of which one was late, a second cluster with a damaged backup, a cut backup of an idle cluster
/// and one of a second cluster, two encrypted twins, a recorder that comes back after a backup has noticed a restore,
/// a bump that ends at a revision of another history, a backup with a higher revision than its name, a lost file
/// before which another history has a backup, and a backup without a quorum whose cluster id is an old one.
const RARE_SEEDS: [u64; 18] =
    [105, 196, 202, 226, 303, 1258, 1357, 1363, 1484, 446, 2434, 2145, 3422, 4002, 2249, 1197, 1585, 314];

/// Number of revisions, and of seconds, that a trial asks for.
const SAMPLES: usize = 12;

/// Of this many seeds, one asks for all revisions and seconds.
const EXHAUSTIVE_EVERY: u64 = 20;

/// The seconds that each policy keeps, unless it has its own window.
const DEFAULT_WINDOW: u64 = 2 * 24 * 3600;

const WINDOW_STAYS: &str = "prune keeps each good backup of its window";

/// The properties that hold also if no history is stored, or if a writer could not see it. The others need one.
const NO_WRONG_DATA: [&str; 13] = [
    "a cluster had the data, or a warning says that none may have",
    "the revision is the wanted one",
    "a revision of two histories has a warning",
    "a time is right, refused or has a warning",
    "a time of two clusters has a warning",
    "newer data is taken, or named in a warning",
    "without the key, the data is the same, refused or has a warning",
    "prune works",
    "prune loses nothing",
    job::HEALTHY_IS_RESTORABLE,
    job::GOOD_BACKUP_STAYS,
    job::CORRUPT_DISPLACES_NONE,
    WINDOW_STAYS,
];

type Faults = BTreeMap<&'static str, String>;

fn seeds() -> Vec<u64> {
    choose_seeds(&RARE_SEEDS)
}

fn choose_seeds(rare: &[u64]) -> Vec<u64> {
    let Ok(text) = std::env::var("DCOS_ETCD_TEST_SEEDS") else { return DEFAULT_SEEDS.chain(rare.to_vec()).collect() };
    let parse = |text: &str| text.parse::<u64>().unwrap();
    text.split_once("..").map_or_else(|| vec![parse(&text)], |(start, end)| (parse(start)..parse(end)).collect())
}

/// Runs a test with the world of each seed. Prints the story and the faults of each seed that fails.
fn for_each_world(writers: Writers, test: impl Fn(u64, &mut World, &Product) -> Faults) {
    let mut failed = BTreeMap::<_, Vec<_>>::new();
    for seed in seeds() {
        let (mut world, product) = (World::generate(seed, writers), Product::new());
        world.scene.files.write(&product.repository());
        let mut faults = test(seed, &mut world, &product);
        let has_histories = writers == Writers::Present && !world.scene.is_blind;
        faults.retain(|property, _| has_histories || NO_WRONG_DATA.contains(property));
        if faults.is_empty() {
            continue;
        }
        eprintln!("\nseed {seed}:\n  {}", world.story.join("\n  "));
        for (property, example) in faults {
            eprintln!("  seed {seed} breaks \"{property}\": {example}");
            failed.entry(property).or_default().push(seed);
        }
        if seeds().len() == 1 {
            eprintln!("  the repository is kept in {}", product.keep().display());
        }
    }
    assert!(failed.is_empty(), "broken properties and their seeds: {failed:?}");
}

fn samples(seed: u64) -> usize {
    if seed.is_multiple_of(EXHAUSTIVE_EVERY) { usize::MAX } else { SAMPLES }
}

fn ask(seed: u64, world: &mut World, product: &Product) -> Faults {
    let mut trial = Trial::new(world, product, seed, samples(seed));
    trial.run();
    trial.faults
}

#[test]
fn answers_are_true() {
    for_each_world(Writers::Present, ask);
}

#[test]
fn released_files_give_no_wrong_data() {
    for_each_world(Writers::Released, ask);
}

#[test]
#[ignore = "slow"]
fn files_of_both_kinds_give_no_wrong_data() {
    for_each_world(Writers::Upgraded, ask);
}

#[test]
fn prune_keeps_what_the_kept_backups_need() {
    for_each_world(Writers::Present, |seed, world, product| {
        let mut dice = Dice(!seed);
        let rules = match dice.number(0..=5) {
            0 => KeepRules { hourly: 1 + dice.index(3), ..KeepRules::default() },
            1 => KeepRules { within_seconds: dice.pick(&[10, 100, 3600]), ..KeepRules::default() },
            2 => KeepRules { last: 1, within_seconds: dice.pick(&[600, DEFAULT_WINDOW]), ..KeepRules::default() },
            _ => KeepRules { last: dice.pick(&[1, 1, 2, 3, 100]), ..KeepRules::default() },
        };
        let has_key = dice.chance(50);
        let kept = match product.prune(rules, has_key, true) {
            Ok(kept) => kept,
            Err(error) => return Faults::from([("prune works", error)]),
        };
        if let Some(lost) = world.backups_before_loss().iter().find(|it| !kept.iter().any(|name| name == it.name())) {
            return Faults::from([("prune keeps the last backup before a loss", lost.name().to_owned())]);
        }
        let files = &world.scene.files;
        let newest = files.backups.iter().chain(&files.cut_off).map(|it| it.stamp).max().unwrap_or_default();
        let mut lost = files.good_backups().filter(|it| !kept.iter().any(|name| name == it.name())).collect::<Vec<_>>();
        lost.retain(|it| it.stamp + rules.within_seconds > newest);
        if let Some(lost) = lost.first() {
            return Faults::from([(WINDOW_STAYS, lost.name().to_owned())]);
        }
        let queries = dice.sample(world.queries_of_backups(&kept), samples(seed));
        let before: Vec<_> = queries.iter().map(|query| product.read(query)).collect();

        assert_eq!(product.prune(rules, has_key, false), Ok(kept.clone()));

        world.scene.files.note_deletions(&product.repository());
        world.tell(&format!("prune with {rules:?} and has_key: {has_key} keeps {kept:?}"));
        let mut trial = Trial::new(world, product, !seed, samples(seed));
        for (query, before) in queries.iter().zip(before) {
            let (Ok(before), after) = (before, trial.ask(query)) else { continue };
            let is_kept = after.as_ref().is_ok_and(|after| after.data == before.data);
            let was_right = query.at.is_none_or(|at| world.is_data_at(at, before.revision, &before.data));
            trial.judge(is_kept || !was_right || !before.warnings.is_empty(), "prune loses nothing", query, &after);
        }
        trial.run();
        trial.faults
    });
}

/// Whoever can write to the original can forge a merged file.
#[test]
fn prune_of_a_copy_keeps_the_parts_of_merged_files() {
    let saves_parts = |seed: &u64| {
        let (world, product) = (World::generate(*seed, Writers::Present), Product::new());
        world.scene.files.write(&product.repository());
        let (in_original, in_copy) = (product.count_pruned_files(false), product.count_pruned_files(true));
        in_copy == Some(0) && in_original > Some(0)
    };
    assert!(seeds().iter().any(saves_parts));
}

#[test]
fn all_members_get_the_same_cluster() {
    for_each_world(Writers::Present, |seed, world, product| {
        let mut dice = Dice(!seed);
        let files = &world.scene.files;
        let revisions = files.changes.iter().map(|it| it.last).chain(files.backups.iter().map(|it| it.revision));
        let seconds = files.backups.iter().map(|it| it.file.written_at / 1000).chain(world.recorded_seconds());
        let mut queries: Vec<_> = revisions.map(Query::revision).collect();
        if dice.chance(40) {
            queries = seconds.map(Query::at).collect();
        }
        let (query, rewrite) = (dice.pick(&queries), random_rewrite(&mut dice));
        let Ok(answer) = product.read(&query) else { return Faults::new() };
        let Some(source) = world.histories_with(answer.revision, &answer.data).pop() else { return Faults::new() };
        let first = product.plan_restore(&query, rewrite);

        world.tell(&format!("the first member is restored with {query}"));
        world.continue_from(source, answer.revision, rewrite);
        world.scene.files.write(&product.repository());

        let last = product.plan_restore(&query, rewrite);
        let is_same = first.is_ok() && first == last;
        Faults::from_iter(
            (!is_same).then(|| ("a later member gets the same cluster", format!("{first:?}, then {last:?}"))),
        )
    });
}

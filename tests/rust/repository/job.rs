//! Tests what a scheduled job promises, in worlds with cut-off or corrupt members, corrupt backups and repeated restores.

use std::collections::BTreeSet;

use crate::dice::Dice;
use crate::files::{Backup, Damage};
use crate::history::Rewrite;
use crate::product::{Answer, KeepRules, Product, Query};
use crate::world::{World, Writers};
use crate::{Faults, for_each_world};

pub(crate) const HEALTHY_IS_RESTORABLE: &str = "a healthy check means that recent data can be restored";
pub(crate) const GOOD_BACKUP_STAYS: &str = "prune never deletes the last good backup";
pub(crate) const CORRUPT_DISPLACES_NONE: &str = "no corrupt backup or member takes the place of a good one";

fn all_backups(world: &World) -> impl Iterator<Item = &Backup> {
    world.scene.files.backups.iter().chain(&world.scene.files.cut_off)
}

/// A bit can also flip in a part of an archive that a restore does not need.
fn is_good(backup: &Backup, product: &Product) -> bool {
    let query = Query { backup: Some(backup.file.name.clone()), ..Query::default() };
    match backup.file.damage {
        Some(Damage::FlippedBit) => product.plan_restore(&query, Rewrite::default()).is_ok(),
        damage => damage.is_none(),
    }
}

/// Returns whether a cluster still had this data, or older data, at the time `since`.
fn is_recent(world: &World, answer: &Answer, since: u64) -> bool {
    let mut histories = world.histories_with(answer.revision, &answer.data).into_iter().map(|it| world.history(it));
    histories.any(|it| it.ended_at >= since * 1000 && it.revision_at(since * 1000) <= answer.revision)
}

/// `is_read` says that a command has read the backups, so that corruption is no longer excused.
fn check_health(world: &World, product: &Product, is_read: bool, faults: &mut Faults) {
    let now = world.scene.now / 1000 + 1;
    // No check can know the age of a file whose writer had a wrong clock.
    for max_age in [10, 100, 3600].into_iter().filter(|_| world.has_right_clocks()) {
        let check = product.check(now, max_age);
        if !check.alarms.is_empty() {
            continue;
        }
        let has_flipped_bit = all_backups(world).any(|it| it.file.damage == Some(Damage::FlippedBit));
        let is_excused = !is_read && has_flipped_bit && check.not_checked.contains(&"backup-data");
        let newest = product.read(&Query::at(Query::NOW));
        if !is_excused && !newest.as_ref().is_ok_and(|answer| is_recent(world, answer, now - max_age)) {
            let found = newest.map(|answer| (answer.revision, answer.warnings));
            faults.insert(HEALTHY_IS_RESTORABLE, format!("with {max_age} s, the newest data is {found:?}"));
        }
    }
}

#[test]
fn a_job_keeps_its_promises() {
    for_each_world(Writers::Present, |seed, world, product| {
        let (mut dice, mut faults) = (Dice(!seed), Faults::new());
        world.run_job(&mut dice);
        world.scene.files.write(&product.repository());
        let is_verified = dice.chance(40) && product.verify_all();
        check_health(world, product, is_verified, &mut faults);
        let count_good = |world: &World| all_backups(world).filter(|it| is_good(it, product)).count();
        let good_before = count_good(world);
        let intact_before = world.scene.files.good_backups().count();

        let rules = KeepRules { last: dice.pick(&[1, 1, 2]), ..KeepRules::default() };
        let kept = product.prune(rules, dice.chance(30), false);

        world.scene.files.note_deletions(&product.repository());
        world.tell(&format!("prune with {rules:?} and is_verified: {is_verified} keeps {kept:?}"));
        faults.extend(kept.err().map(|error| ("prune works", error)));
        let good_after = count_good(world);
        if good_before > 0 && good_after == 0 {
            faults.insert(GOOD_BACKUP_STAYS, format!("all {good_before} are gone"));
        }
        // The backups of a member with the alarm CORRUPT have the same mark as those of a cut-off one.
        let with_quorum = world.scene.files.backups.iter().filter(|it| is_good(it, product)).count();
        if is_verified && with_quorum < rules.last.min(intact_before) {
            faults.insert(CORRUPT_DISPLACES_NONE, format!("{with_quorum} of {intact_before} are left"));
        }
        check_health(world, product, is_verified || good_after < good_before, &mut faults);
        faults
    });
}

#[test]
fn a_rollback_is_an_alarm_after_any_restores() {
    for_each_world(Writers::Present, |seed, world, product| {
        if !world.is_unharmed() || world.foreign.is_some() {
            return Faults::new();
        }
        world.roll_back(&mut Dice(!seed));
        world.scene.files.write(&product.repository());

        let alarms = product.alarms().unwrap();

        if !alarms.contains_key(Product::RESET) {
            return Faults::from([("a rollback is an alarm", format!("{alarms:?}"))]);
        }
        let describe = |world: &World| {
            let backups = all_backups(world).filter(|it| it.file.is_intact()).count();
            let ranges = product.list().unwrap().restorable.into_iter().map(|it| it.revisions);
            (backups, ranges.flatten().collect::<BTreeSet<_>>())
        };
        let before = describe(world);

        product.prune(KeepRules { last: 1, ..KeepRules::default() }, seed % 2 == 0, false).unwrap();

        world.scene.files.note_deletions(&product.repository());
        let after = describe(world);
        Faults::from_iter((before != after).then(|| ("an open reset keeps all data", format!("{before:?}, {after:?}"))))
    });
}

//! Asks the product about the repository of a world, and collects the answers that break a property.

use std::collections::{BTreeMap, BTreeSet};

use crate::advice::{Advice, find_advice};
use crate::dice::Dice;
use crate::files::{Changes, Damage};
use crate::history::History;
use crate::product::{Answer, Listing, Product, Query};
use crate::world::World;

pub(crate) struct Trial<'a> {
    world: &'a World,
    product: &'a Product,
    dice: Dice,
    /// Number of revisions, and of seconds, that are asked for.
    samples: usize,
    /// The first example for each broken property.
    pub(crate) faults: BTreeMap<&'static str, String>,
    followed: BTreeSet<(Query, Option<u64>)>,
}

impl<'a> Trial<'a> {
    pub(crate) fn new(world: &'a World, product: &'a Product, seed: u64, samples: usize) -> Self {
        Self { world, product, dice: Dice(seed), samples, faults: BTreeMap::new(), followed: BTreeSet::new() }
    }

    /// Checks all properties that need no change of the repository.
    pub(crate) fn run(&mut self) {
        let listing = match self.product.list() {
            Ok(listing) => listing,
            Err(error) => return self.expect(false, "list works", || error),
        };
        self.check_listing(&listing);
        self.check_alarms(&listing);
        for revision in self.choose_revisions(&listing) {
            self.check_revision(revision, &listing);
        }
        for second in self.choose_seconds(&listing) {
            self.check_second(second, &listing);
        }
        self.check_newest();
        self.check_without_key();
    }

    fn expect(&mut self, holds: bool, property: &'static str, example: impl FnOnce() -> String) {
        if !holds {
            self.faults.entry(property).or_insert_with(example);
        }
    }

    pub(crate) fn judge(
        &mut self,
        holds: bool,
        property: &'static str,
        query: &Query,
        result: &Result<Answer, String>,
    ) {
        let world = self.world;
        self.expect(holds, property, || match result {
            Ok(Answer { revision, data, warnings }) => {
                format!(
                    "{query} gives r{revision} of h{:?}, warnings: {warnings:?}",
                    world.histories_with(*revision, data)
                )
            }
            Err(error) => format!("{query} fails: {error}"),
        });
    }

    /// Runs a query, checks what holds for each answer, and follows the advice in the messages.
    pub(crate) fn ask(&mut self, query: &Query) -> Result<Answer, String> {
        let result = self.product.read(query);
        if let Ok(answer) = &result {
            let is_real = !self.world.histories_with(answer.revision, &answer.data).is_empty();
            let is_named = answer.warnings.iter().any(|it| it.contains("a mix that no cluster had"));
            self.judge(is_real, "a cluster had the data", query, &result);
            self.judge(
                is_real || is_named,
                "a cluster had the data, or a warning says that none may have",
                query,
                &result,
            );
            self.judge(
                query.revision.is_none_or(|it| it == answer.revision),
                "the revision is the wanted one",
                query,
                &result,
            );
        }
        for message in result.as_ref().map_or_else(|error| vec![error.clone()], |answer| answer.warnings.clone()) {
            self.follow(query, &message);
        }
        result
    }

    fn follow(&mut self, cause: &Query, message: &str) {
        let world = self.world;
        for Advice { query, has_path, cluster_id } in find_advice(message) {
            let named = world.scene.files.backups.iter().find(|it| Some(&it.file.name) == query.backup.as_ref());
            let cluster_id = cluster_id.or(named.map(|backup| world.history(backup.file.history).cluster_id));
            let backup = if has_path { query.backup } else { cause.backup.clone() };
            let advice = Query { backup, without_key: cause.without_key, ..query };
            let is_quote = advice.backup == cause.backup
                && advice.at.is_none_or(|at| cause.at == Some(at))
                && advice.revision.is_none_or(|revision| cause.revision == Some(revision));
            if is_quote || !self.followed.insert((advice.clone(), cluster_id)) {
                continue;
            }
            let found = self.product.read(&advice).map(|answer| world.histories_with(answer.revision, &answer.data));
            let is_named = |number: &usize| cluster_id.is_none_or(|id| world.history(*number).cluster_id == id);
            // Without the key, a message can't know whether encrypted data can be read.
            let works = found.as_ref().map_or(cause.without_key, |found| found.iter().any(is_named));
            self.expect(works, "advice works", || format!("{cause} says: {message}\n    {advice} gives h{found:?}"));
        }
    }

    /// Returns some revisions at the edges of ranges, files and histories, and some others.
    fn choose_revisions(&mut self, listing: &Listing) -> BTreeSet<i64> {
        let scene = &self.world.scene;
        let ranges = listing.restorable.iter().flat_map(|range| [*range.revisions.start(), *range.revisions.end()]);
        let harmed = scene.files.changes.iter().filter(|it| !it.file.is_intact()).flat_map(|it| [it.first, it.last]);
        let backups = scene.files.backups.iter().map(|it| it.revision);
        let histories = scene.histories.iter().flat_map(|it| [it.inherited, it.revision]);
        let edges = ranges.chain(harmed).chain(backups).chain(histories).flat_map(|it| [it - 1, it, it + 1]);
        let all = scene.histories.iter().flat_map(|it| it.changes.keys().copied());
        self.choose(edges.filter(|it| *it > 0).collect(), all.collect())
    }

    /// Returns some seconds at the edges of ranges and next to events, and some others. Of a long time without an event,
    /// only a few seconds are candidates.
    fn choose_seconds(&mut self, listing: &Listing) -> BTreeSet<u64> {
        let scene = &self.world.scene;
        let ranges = listing.restorable.iter().flat_map(|range| [*range.seconds.start(), *range.seconds.end()]);
        let backups = scene.files.backups.iter().flat_map(|it| [it.stamp, it.file.written_at / 1000]);
        let starts = scene.histories.iter().map(|it| it.started_at / 1000);
        let edges = ranges.chain(backups).chain(starts).flat_map(|it| [it - 1, it, it + 1]);
        let writes = scene.histories.iter().flat_map(|it| it.written_at.values().copied());
        let arrivals = scene.files.changes.iter().flat_map(Changes::arrivals).map(|(_, at, _)| at);
        let mut all: BTreeSet<_> = writes.chain(arrivals).flat_map(|at| at / 1000 - 1..=at / 1000 + 2).collect();
        let pauses: Vec<_> =
            all.iter().zip(all.iter().skip(1)).map(|(start, end)| self.dice.number(*start..=*end)).collect();
        all.extend(pauses.into_iter().chain([scene.now / 1000 + 100]));
        self.choose(edges.collect(), all)
    }

    fn choose<T: Ord>(&mut self, edges: BTreeSet<T>, all: BTreeSet<T>) -> BTreeSet<T> {
        [edges, all].into_iter().flat_map(|candidates| self.dice.sample(candidates, self.samples / 2)).collect()
    }

    fn check_listing(&mut self, listing: &Listing) {
        let world = self.world;
        for backup in world.scene.files.good_backups() {
            let unlisted = (backup.revision + 1..=world.reach(backup)).find(|it| !listing.has_revision(*it));
            self.expect(unlisted.is_none(), "list has the revisions after each backup", || {
                format!("r{unlisted:?}: {listing:?}")
            });
        }
        for range in &listing.restorable {
            let has_range =
                |it: &History| Some(it.cluster_id) == range.cluster_id && it.revision >= *range.revisions.end();
            self.expect(world.scene.histories.iter().any(has_range), "a range names its cluster", || {
                format!("{range:?}")
            });
        }
        let unlisted = world.recorded_seconds().into_iter().find(|it| !listing.has_second(*it)).map(Query::at);
        self.expect(unlisted.is_none(), "list has each recorded second", || {
            format!("{}: {listing:?}", unlisted.unwrap())
        });
        for Changes { file, .. } in world.scene.files.changes.iter().filter(|it| it.file.is_intact()) {
            self.expect(!listing.damaged.contains(&file.name), "no intact file is called damaged", || {
                file.name.clone()
            });
        }
    }

    fn check_alarms(&mut self, listing: &Listing) {
        let world = self.world;
        let mut alarms = match self.product.alarms() {
            Ok(alarms) => alarms,
            Err(error) => return self.expect(false, "check works", || error),
        };
        let (reset, is_emptied) = (alarms.remove(Product::RESET), !world.backups_before_loss().is_empty());
        self.expect(reset.is_some() || !is_emptied, "a start without data is an alarm", || format!("{alarms:?}"));
        let is_possible = world.reuses_an_id() || !world.has_right_clocks();
        self.expect(reset.is_none() || is_possible, "no reset is made up", || format!("{reset:?}"));
        // A file is needed if it has the first revision that can't be added to the newest backup of its history.
        for changes in &world.scene.files.changes {
            let backups = world.scene.files.good_backups().filter(|it| it.file.history == changes.file.history);
            let is_needed = backups.into_iter().any(|backup| {
                let chain = world.chain(backup);
                changes.contains(world.reach(backup) + 1)
                    && (chain.iter().any(|it| it.id == changes.previous_id) || changes.contains(backup.revision))
            });
            if is_needed && changes.file.damage.is_some_and(|damage| damage != Damage::Missing) {
                let is_named = alarms.contains_key(Product::DAMAGED) && listing.damaged.contains(&changes.file.name);
                self.expect(is_named, "a damaged file is an alarm, and is named", || {
                    format!("{}: {alarms:?}", changes.file.name)
                });
            }
        }
        let is_mixed = world.are_clusters_mixed();
        let has_alarm = alarms.contains_key(Product::SECOND_CLUSTER);
        self.expect(has_alarm || !is_mixed, "check reports a second cluster", || format!("{alarms:?}"));
        let is_healthy = world.is_unharmed() && world.foreign.is_none();
        self.expect(alarms.is_empty() || !is_healthy, "a whole repository is healthy", || format!("{alarms:?}"));
        let is_single = world.foreign.is_none() && world.has_right_clocks();
        self.expect(!(has_alarm && is_single), "a restored cluster is no second cluster", || format!("{alarms:?}"));
    }

    /// Returns the data that the advice in the messages of a result gives.
    fn read_offers(&self, result: &Result<Answer, String>) -> Vec<Answer> {
        let messages = result.as_ref().map_or_else(|error| vec![error.clone()], |answer| answer.warnings.clone());
        let advice = messages.iter().flat_map(|message| find_advice(message));
        advice.filter_map(|advice| self.product.read(&advice.query).ok()).collect()
    }

    fn check_revision(&mut self, revision: i64, listing: &Listing) {
        let (world, query) = (self.world, Query::revision(revision));
        let (result, owners, bases) = (self.ask(&query), world.owners(revision), world.bases(revision));
        let mut offered = self.read_offers(&result);
        offered.retain(|answer| answer.revision == revision);
        // After a restore, an older history is not taken for a newer one, unless the user chooses it.
        let is_restored = result.is_ok() || (world.scene.histories.len() > 1 && !offered.is_empty());
        self.judge(is_restored || !listing.has_revision(revision), "a listed revision is restored", &query, &result);
        self.judge(is_restored || bases.is_empty(), "a revision with intact files is restored", &query, &result);
        let has_order = world.has_right_clocks() && world.foreign.is_none();
        if let Ok(Answer { data, warnings, .. }) = &result {
            let found = world.with_bumped_copies(revision, world.histories_with(revision, data));
            if let Some(newest) = owners.last() {
                // A restore can drop keys, so its copy of a revision counts only if the original is lost.
                let is_chosen = (if has_order { *newest } else { 0 }..world.scene.histories.len()).any(|number| {
                    let author = world.author(number, revision);
                    found.contains(&author) || (found.contains(&number) && !owners.contains(&author))
                });
                self.judge(is_chosen, "a revision is that of the newest history", &query, &result);
            }
            // To find an abandoned revision that no name shows, all archives would have to be opened.
            let is_replaced = |owner: usize| {
                world.foreign != Some(owner) && found.iter().any(|it| *it > owner && world.foreign != Some(*it))
            };
            let is_excused = |owner: usize| is_replaced(owner) && world.hides(owner, revision);
            for other in owners.iter().filter(|owner| !found.contains(owner) && !is_excused(**owner)) {
                self.judge(!warnings.is_empty(), "a revision of two histories has a warning", &query, &result);
                let is_offered = offered.iter().any(|answer| world.history(*other).has(revision, &answer.data));
                self.judge(
                    is_offered || warnings.is_empty(),
                    "the warning leads to each other history",
                    &query,
                    &result,
                );
            }
            let is_plain = world.scene.histories.len() == 1 && !bases.is_empty() && world.is_unharmed();
            self.judge(!is_plain || warnings.is_empty(), "a plain revision has no warning", &query, &result);
        }
        if bases.is_empty() {
            return;
        }
        let backup = self.dice.pick(&bases);
        let history = world.history(backup.file.history);
        let query = Query { backup: Some(backup.file.name.clone()), ..query };
        let result = self.ask(&query);
        // A backup fits two histories if the second one was restored from it with the same id.
        let is_twin = |number: &usize| world.history(*number).cluster_id == history.cluster_id;
        let is_right = result.as_ref().is_ok_and(|Answer { data, warnings, .. }| {
            history.has(revision, data)
                || (!warnings.is_empty() && world.histories_with(revision, data).iter().any(is_twin))
        });
        // After a hidden rollback, a recorder continues the old history.
        let is_blind = history.parent.is_some_and(|(parent, at)| world.hidden_rollback_of(parent) == Some(at));
        self.judge(
            is_right || (is_blind && result.is_err()),
            "the path of a backup chooses its history",
            &query,
            &result,
        );
        if has_order && owners.len() > 1 && world.owns(backup.file.history, revision) {
            let query = Query {
                at: Some(history.ended_at.min(world.scene.now + 3000) / 1000 - 1),
                ..Query::revision(revision)
            };
            let result = self.ask(&query);
            let is_right = result.as_ref().is_ok_and(|answer| history.has(revision, &answer.data));
            self.judge(is_right, "a time chooses the history of a revision", &query, &result);
        }
    }

    fn check_second(&mut self, second: u64, listing: &Listing) {
        let (world, query) = (self.world, Query::at(second));
        let result = self.ask(&query);
        let is_then = |answer: &Answer| {
            world.is_data_at(second, answer.revision, &answer.data)
                || world.hidden_rollback(second) == Some(answer.revision)
        };
        let is_right = result.as_ref().is_ok_and(is_then);
        if listing.has_second(second) && world.has_right_clocks() {
            // A gap of one cluster is not filled with the data of another, unless the user chooses it.
            let is_restored = is_right || (world.foreign.is_some() && self.read_offers(&result).iter().any(is_then));
            self.judge(is_restored, "a listed second is restored", &query, &result);
        }
        let Ok(answer @ Answer { revision, data, .. }) = &result else { return };
        if !answer.warnings.is_empty() {
            return;
        }
        self.judge(!world.are_two_clusters_recorded(second), "a time of two clusters has a warning", &query, &result);
        // Without recorded changes, a time means the newest backup before it.
        if world.scene.files.changes.iter().all(|it| it.file.damage == Some(Damage::Missing)) {
            return;
        }
        if world.has_right_clocks() {
            self.judge(is_right, "a time is right, refused or has a warning", &query, &result);
        } else {
            let found = world.histories_with(*revision, data);
            let is_shown = found.iter().all(|number| world.shows_wrong_clock(*number, second, *revision));
            self.judge(is_right || !is_shown, "a clock that is visibly wrong is not trusted", &query, &result);
        }
    }

    /// Checks the newest data, which is the default.
    fn check_newest(&mut self) {
        let world = self.world;
        let backups = world.scene.files.good_backups().filter(|it| it.file.history == world.current);
        let reach = backups.map(|backup| world.reach(backup)).max();
        let has_reset = self.product.alarms().is_ok_and(|alarms| alarms.contains_key(Product::RESET));
        for query in [Query::default(), Query::at(Query::NOW)] {
            let result = self.ask(&query);
            let is_noticed = world.backups_before_loss().is_empty() || result.is_err();
            self.judge(is_noticed, "the data after a start without data is refused", &query, &result);
            let Some(reach) = reach.filter(|_| world.has_right_clocks() && world.foreign.is_none()) else { continue };
            let is_newest = |answer: &Answer| {
                answer.revision >= reach && world.history(world.current).has(answer.revision, &answer.data)
            };
            let holds = match &result {
                Ok(answer) => is_newest(answer),
                Err(_) => !world.is_unharmed() || has_reset,
            };
            self.judge(holds, "the newest data is taken, unless a file is harmed or a reset is open", &query, &result);
        }
    }

    /// Checks that a missing key never leads silently to other data.
    fn check_without_key(&mut self) {
        let files = &self.world.scene.files;
        let encrypted = files.changes.iter().filter(|it| it.file.is_encrypted());
        let queries = encrypted.flat_map(|it| [Query::revision(it.last), Query::at(it.file.written_at / 1000)]);
        for query in self.dice.sample(queries, self.samples / 2) {
            let with_key = self.product.read(&query);
            let query = Query { without_key: true, ..query };
            let result = self.ask(&query);
            let holds = match (&result, &with_key) {
                // The second of a backup has two true answers: the backup, and the data at the start of the second.
                (Ok(Answer { revision, data, warnings, .. }), Ok(expected)) => {
                    let is_then = query.at.is_some_and(|at| self.world.is_data_at(at, *revision, data));
                    *data == expected.data || is_then || !warnings.is_empty()
                }
                (Ok(answer), Err(_)) => !answer.warnings.is_empty(),
                (Err(_), _) => true,
            };
            self.judge(holds, "without the key, the data is the same, refused or has a warning", &query, &result);
        }
    }
}

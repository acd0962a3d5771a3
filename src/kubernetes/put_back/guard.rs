//! Stops a put-back if a namespace or a definition goes away while its objects are written.
//!
//! The API server has the same race: it checks the namespace in a cache before it creates an object. So the namespace
//! controller waits five seconds before it deletes the content, and finds everything that was written until then.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use super::CheckOptions;
use super::facts::Facts;
use super::findings::escape;
use super::place::Place;
use crate::base::error::{Error, Result};
use crate::client::ClusterWriter;
use crate::commands::put_back::{PlannedChange, WriteGuard};

/// Time after which a key is read again.
const MAX_AGE: Duration = Duration::from_secs(1);

/// Checks the namespaces and the definitions of the objects in each transaction.
pub(super) struct ParentGuard<'a> {
    options: &'a CheckOptions,
    /// The keys that the review has required. Empty for other data.
    required: &'a HashSet<Vec<u8>>,
    checked: HashMap<Vec<u8>, Instant>,
}

impl<'a> ParentGuard<'a> {
    pub(super) fn new(options: &'a CheckOptions, required: &'a HashSet<Vec<u8>>) -> Self {
        Self { options, required, checked: HashMap::new() }
    }
}

impl WriteGuard for ParentGuard<'_> {
    async fn check(&mut self, changes: &[&PlannedChange], cluster: &mut ClusterWriter) -> Result<()> {
        if self.required.is_empty() {
            return Ok(());
        }
        let places =
            changes.iter().filter(|one| one.is_put()).filter_map(|one| Place::parse(&one.key, &self.options.layout));
        let parents: BTreeSet<_> =
            places.flat_map(|one| [one.namespace_key(), one.definition_key()]).flatten().collect();
        for key in parents {
            let is_fresh = self.checked.get(&key).is_some_and(|time| time.elapsed() < MAX_AGE);
            if is_fresh || !self.required.contains(&key) || changes.iter().any(|one| one.key == key) {
                continue;
            }
            let started = Instant::now();
            let found = cluster.read_key(&key).await.map_err(|failure| failure.into_error(cluster.endpoint()))?;
            if found.is_none_or(|entry| Facts::read(self.options, &entry).is_being_deleted) {
                let message = format!("{} is missing or being deleted now, and the next objects need it", escape(&key));
                return Err(Error::Refused { endpoint: cluster.endpoint().to_string(), message });
            }
            self.checked.insert(key, started);
        }
        Ok(())
    }
}

//! Reads single keys of the running cluster, all at one revision.

use std::ops::ControlFlow;

use super::PutBackPlan;
use crate::base::error::Result;
use crate::base::progress::{Progress, ProgressStage};
use crate::client::ClusterKeyReader;
use crate::snapshot::read::KeyRange;
use crate::snapshot::schema::KeyVersion;

/// Maximum number of keys that one request asks for.
const MAX_NEIGHBORS: usize = 64;

/// The keys of the running cluster. Memory holds one page of them.
pub struct Live<'a> {
    plan: &'a PutBackPlan,
    /// Opened for the first request.
    reader: Option<ClusterKeyReader>,
    progress: &'a dyn Progress,
    received: u64,
}

impl<'a> Live<'a> {
    /// Sends no request yet.
    pub fn new(plan: &'a PutBackPlan, progress: &'a dyn Progress) -> Self {
        Self { plan, reader: None, progress, received: 0 }
    }

    /// Calls `visit` with the pages of the keys that begin with `prefix`, until it returns `Break`.
    pub async fn scan(
        &mut self,
        prefix: &[u8],
        mut visit: impl FnMut(&[KeyVersion]) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let range = KeyRange::with_prefix(prefix);
        self.reader().await?.switch_range(range.start(), range.end_key());
        loop {
            let page = self.next_page().await?;
            if page.is_empty() || visit(&page)?.is_break() {
                return Ok(());
            }
        }
    }

    /// Calls `visit` for those of the sorted `keys` that exist.
    ///
    /// Neighbors with the same parent are read with one request. A wider range could have keys that the user may not
    /// read.
    pub async fn get(&mut self, keys: &[&[u8]], mut visit: impl FnMut(&KeyVersion)) -> Result<()> {
        for mut rest in keys.chunk_by(|one, next| parent(one) == parent(next)) {
            while let Some(first) = rest.first() {
                let wanted = rest.get(..MAX_NEIGHBORS).unwrap_or(rest);
                let last = wanted.last().unwrap_or(first);
                self.reader().await?.switch_range(first, KeyRange::single_key(last).end_key());
                let page = self.next_page().await?;
                page.iter().filter(|one| wanted.binary_search(&one.key.as_slice()).is_ok()).for_each(&mut visit);
                let covered = page.last().map_or(*last, |one| &one.key);
                rest = rest.get(rest.partition_point(|key| *key <= covered)..).unwrap_or_default();
            }
        }
        Ok(())
    }

    async fn reader(&mut self) -> Result<&mut ClusterKeyReader> {
        let reader = match self.reader.take() {
            Some(reader) => reader,
            None => Box::pin(self.plan.read_cluster()).await?,
        };
        Ok(self.reader.insert(reader))
    }

    async fn next_page(&mut self) -> Result<Vec<KeyVersion>> {
        let page = self.reader().await?.next_page(None).await?;
        self.received += page.iter().map(|one| (one.key.len() + one.value.len()) as u64).sum::<u64>();
        self.progress.report_progress(ProgressStage::Read, self.received, None)?;
        Ok(page)
    }
}

fn parent(key: &[u8]) -> Option<&[u8]> {
    key.get(..key.iter().rposition(|byte| *byte == b'/')?)
}

//! Reads single keys of the running cluster, all at one revision.

use std::ops::ControlFlow;

use super::PutBackPlan;
use crate::base::error::Result;
use crate::base::progress::{Progress, ProgressStage};
use crate::client::ClusterKeyReader;
use crate::snapshot::read::KeyRange;
use crate::snapshot::schema::KeyVersion;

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
            let page = self.reader().await?.next_page(None).await?;
            self.count(&page)?;
            if page.is_empty() || visit(&page)?.is_break() {
                return Ok(());
            }
        }
    }

    /// Calls `visit` for those of the `keys` that exist.
    pub async fn get(&mut self, mut keys: &[&[u8]], mut visit: impl FnMut(&KeyVersion)) -> Result<()> {
        while !keys.is_empty() {
            let page = self.reader().await?.take_keys(&mut keys).await?;
            self.count(&page)?;
            page.iter().for_each(&mut visit);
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

    fn count(&mut self, page: &[KeyVersion]) -> Result<()> {
        self.received += page.iter().map(|one| (one.key.len() + one.value.len()) as u64).sum::<u64>();
        self.progress.report_progress(ProgressStage::Read, self.received, None)
    }
}

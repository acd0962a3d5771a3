//! Keeps a put-back from harming a Kubernetes cluster.
//!
//! A put-back writes past the API server, and so past all of its checks. [`CheckedPlan`] reviews the planned changes. A
//! change that does harm is a [`Refusal`], and then nothing is written. Smaller risks are warnings. The review is repeated
//! before a plan is applied later, and `guard` covers the time of the writes.
//!
//! | Module | Checks |
//! |---|---|
//! | `objects` | deletions in progress, namespaces, definitions, owners, replaced objects |
//! | `disks` | the bindings of volumes, and the fields that describe a disk or a machine |
//! | `encryption` | whether the API server can read a value |
//! | `network` | node ports, cluster IPs, their tables, and the addresses of API servers |
//!
//! `review` decides from the snapshot which keys belong to Kubernetes. Other keys cause no request. An etcd without a
//! cluster can't be harmed, so a copy into it gets only warnings.

mod disks;
mod encryption;
mod facts;
mod findings;
mod guard;
mod network;
mod objects;
mod place;
mod review;

use std::collections::HashSet;
use std::mem;
use std::sync::{Arc, Mutex};

use self::guard::ParentGuard;
use self::review::Review;
use super::{Decoder, Layout, ObjectKey};
use crate::base::error::{Error, Refusal, Result};
use crate::base::problem::{Problem, Problems};
use crate::base::progress::Progress;
use crate::base::risk::Accepted;
use crate::commands::put_back::{PutBackPlan, PutBackReport};

/// Options for the review of a put-back.
pub struct CheckOptions {
    /// The refusals that become warnings.
    pub accepted: Accepted,
    /// Has the encryption configuration that the API servers use now, if the user has given it.
    pub decoder: Arc<Decoder>,
    /// The roots in the snapshot. [`CheckedPlan::new`] finds them.
    pub layout: Layout,
    /// The prefixes of the put-back.
    pub prefixes: Vec<Vec<u8>>,
    /// The path of the snapshot as a word of a shell command, for advice.
    pub source: String,
}

/// The plan of a put-back with the result of its review.
pub struct CheckedPlan {
    /// The plan. Objects come after those that they need.
    pub plan: PutBackPlan,
    /// The reasons why the plan can't be applied.
    pub refusals: Vec<Refusal>,
    /// The smaller risks, and the accepted refusals.
    pub warnings: Problems,
    options: CheckOptions,
    required: HashSet<Vec<u8>>,
}

impl CheckedPlan {
    /// Reviews a plan. Nothing is written.
    ///
    /// # Errors
    /// Those of reading the snapshot and the cluster. A missing permission is a refusal.
    pub async fn new(mut plan: PutBackPlan, mut options: CheckOptions, progress: &dyn Progress) -> Result<Self> {
        if plan.changes.iter().any(|change| ObjectKey::parse(&change.key).is_some()) {
            options.layout = Layout::find(plan.snapshot(), plan.snapshot_revision, &options.decoder, progress)?;
        }
        let mut outcome = Review::run(&plan, &options, progress).await?;
        let accepted = outcome.refusals.extract_if(.., |one| options.accepted.has(one.code));
        let accepted = accepted.map(|one| Problem::risk(one.code, one.message)).collect();
        outcome.warnings = options.accepted.check(accepted)?.and(outcome.warnings);
        if !outcome.ranks.is_empty() {
            let mut ranked: Vec<_> = outcome.ranks.into_iter().zip(mem::take(&mut plan.changes)).collect();
            ranked.sort_by_key(|(rank, _)| *rank);
            plan.changes = ranked.into_iter().map(|(_, change)| change).collect();
        }
        Ok(Self { plan, refusals: outcome.refusals, warnings: outcome.warnings, options, required: outcome.required })
    }

    /// Repeats the review, because the cluster may have changed, and then calls [`Self::apply_now`].
    pub async fn apply(&self, report: &Mutex<PutBackReport>, progress: &dyn Progress) -> Result<()> {
        if self.refusals.is_empty() {
            let mut refusals = Review::run(&self.plan, &self.options, progress).await?.refusals;
            refusals.retain(|one| !self.options.accepted.has(one.code));
            refuse(&refusals)?;
        }
        self.apply_now(report, progress).await
    }

    /// Writes the changes of a plan that was just made.
    ///
    /// # Errors
    /// [`Error::PutBackRefused`], and those of [`PutBackPlan::apply`].
    pub async fn apply_now(&self, report: &Mutex<PutBackReport>, progress: &dyn Progress) -> Result<()> {
        refuse(&self.refusals)?;
        self.plan.apply(ParentGuard::new(&self.options, &self.required), report, progress).await
    }
}

fn refuse(refusals: &[Refusal]) -> Result<()> {
    if refusals.is_empty() { Ok(()) } else { Err(Error::PutBackRefused { refusals: refusals.to_vec() }) }
}

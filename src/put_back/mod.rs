//! Writes keys of a snapshot back into a live cluster.
//!
//! [`PutBackPlan`] compares the snapshot with the cluster. The plan contains the changes that the cluster needs, and
//! the current `mod_revision` of each key. [`PutBackPlan::apply_planned_changes`] writes the changes in transactions.
//! Each transaction requires that the keys still have these revisions, so changes of other clients are never
//! overwritten. A key that another client changed is reported as a [`KeyConflict`].
//!
//! Keys that already have the right value are skipped, so an interrupted put-back can be repeated. If etcd rejects a
//! key because it is too large or the user may not write it, the other keys are still written. But the put-back stops
//! after 16 denied transactions in a row, because the user probably has no write permission at all.
//!
//! The leases of the snapshot are not restored: a lease may not exist any more, or its id may belong to a new lease. An
//! existing key keeps the lease that it has in the cluster. If this lease does not exist any more, the key has no lease
//! afterwards.

mod apply;
mod plan;

pub use apply::{KeyConflict, PutBackReport, UnansweredWrites};
pub use plan::{PlannedChange, PlannedChangeKind, PutBackOptions, PutBackPlan, PutBackPlanCounts};

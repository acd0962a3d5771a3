//! Brings the copy of a repository up to date.
//!
//! The original is only read, and is not trusted: it may be wiped, corrupt, or in the hands of an attacker. So no file of
//! the copy is deleted because the original lacks it, and none is replaced unless the copy itself shows it to be broken.
//!
//! | module | job |
//! |---|---|
//! | `stock` | lists the files of one side |
//! | `other_cluster` | refuses the repository of another cluster |
//! | `timelines` | keeps the newest timeline the newest one |
//! | `plan` | chooses the files that the copy needs |
//! | `tampering` | notices a wiped original, and backups with a false time |
//! | `courier` | moves the files, and checks each on its way |
//!
//! Events, the status of the recorder and the results of drills describe only their own repository, and are not copied.
//! The exception is the failed drill of a new backup.

mod courier;
mod other_cluster;
mod plan;
mod stock;
mod tampering;
mod timelines;

pub use self::courier::{Courier, Outcome};
pub use self::other_cluster::refuse_other_cluster;
pub use self::plan::{BackupItem, Item, Plan, Policy};
pub use self::stock::Stock;

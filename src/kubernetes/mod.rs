//! The rules of Kubernetes about its data in etcd. No other module of the core uses this one.
//!
//! | module | question |
//! |---|---|
//! | `authors` | Who has written a version? |
//! | `backing` | Which fields describe a disk or a machine, and stay in an undo? |
//! | `decode` | Which object does a value have? |
//! | `layout` | Is a key of Kubernetes, and below which root? |
//! | `lifecycle` | Who creates a deleted object again? |
//! | `log` | Which changes belong to one mistake? |
//! | `metadata` | What does a value say about that, without decoding it? |
//! | `rescue` | Which value ends the deletion of a volume, and changes nothing else? |
//! | `revert` | Which objects has a span of revisions touched? |
//! | `put_back` | Would a put-back harm the cluster? |

mod authors;
mod backing;
mod decode;
mod layout;
mod lifecycle;
mod log;
mod metadata;
#[cfg(feature = "client")]
pub mod put_back;
#[cfg(feature = "client")]
mod rescue;
mod resources;
#[cfg(feature = "client")]
mod revert;

pub use self::authors::{Author, CONTROLLERS};
pub use self::backing::{Backing, KeptField};
pub use self::decode::{Decoder, Encrypted, Failure, Form, Keys, KmsFailure, MAX_LEN, Object, Style};
pub use self::layout::{Layout, ObjectKey, all_roots, is_usual_root};
pub use self::lifecycle::{OWN_TAINTS, Omission, find_maker, find_omission, revision_before_deletion};
pub use self::log::{Mistake, ObjectNamer, Subject, Teardown};
#[cfg(feature = "client")]
pub use self::rescue::unmark_disk;
pub use self::resources::{Resource, resources};
#[cfg(feature = "client")]
pub use self::revert::{Division, Mishap};

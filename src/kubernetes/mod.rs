//! The rules of Kubernetes about its data in etcd. No other module of the core uses this one.
//!
//! | module | question |
//! |---|---|
//! | `decode` | Which object does a value have? |
//! | `layout` | Is a key of Kubernetes, and below which root? |
//! | `lifecycle` | Who creates a deleted object again? |
//! | `log` | Which changes belong to one deletion? |
//! | `put_back` | Would a put-back harm the cluster? |

mod decode;
mod layout;
mod lifecycle;
mod log;
#[cfg(feature = "client")]
pub mod put_back;
mod resources;

pub use self::decode::{Decoder, Encrypted, Failure, Form, Keys, MAX_LEN, Object, Style};
pub use self::layout::{Layout, ObjectKey, all_roots, is_usual_root};
pub use self::lifecycle::{Owner, revision_before_deletion};
pub use self::log::{ObjectNamer, Subject, Teardown};
pub use self::resources::{Resource, resources};

//! Reads and writes files in object stores: S3, Google Cloud Storage and Azure Blob Storage.
//!
//! A [`Location`](super::Location) with a URL holds a [`Remote`]: the URL and the client of its bucket. No type of the
//! crate `object_store` is visible outside of this module.
//!
//! The settings come from the variables and the files that the tools of each store use: see `access`. Errors, the log
//! and debug output never contain a secret.

mod access;
mod ahead;
mod answer;
mod blob;
mod client;
mod condition;
mod connection;
mod failure;
mod http;
mod listing;
mod object;
mod outage;
mod redirect;
mod region;
mod remote;
mod setting;
mod tags;
mod upload;
mod url;
mod variables;
mod visit;

pub use ahead::Announcement;
pub use connection::client_builder;
pub(crate) use connection::explain_distrust;
pub use failure::has_expired_credentials;
pub(crate) use failure::lacks_permission;
pub use object::ObjectSource;
pub(crate) use redirect::check_redirect;
pub use remote::Remote;
pub use upload::ObjectUpload;
pub use url::ObjectUrl;
pub use variables::Variables;
pub use visit::Visit;

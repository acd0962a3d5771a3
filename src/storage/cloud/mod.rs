//! Reads and writes files in object stores: S3, Google Cloud Storage and Azure Blob Storage.
//!
//! A path such as `s3://bucket/etcd/backup.tar.zst` stays a path in the whole crate. The functions that open files call
//! this module if [`ObjectUrl::parse`] finds a URL. No type of the crate `object_store` is visible outside of this
//! module.
//!
//! All settings come from the environment, with the names that the tools of each store use, for example
//! `AWS_ACCESS_KEY_ID` and `AWS_ENDPOINT_URL`. Errors and debug output never contain them.

mod client;
mod directory;
mod failure;
mod http;
mod object;
mod upload;
mod url;

pub use client::ListedFile;
pub use directory::LocalOrRemoteDir;
pub use failure::has_expired_credentials;
pub use object::ObjectSource;
pub use upload::ObjectUpload;
pub use url::ObjectUrl;

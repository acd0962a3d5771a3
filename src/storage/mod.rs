//! Files on disks and in object stores, and their encryption. Nothing here depends on what a file contains.
//!
//! | part | job |
//! |---|---|
//! | [`Location`] | where a file is: a local path, or a URL with the client of its store |
//! | [`spelling`] | checks the text that a user gives for a location |
//! | [`Dir`] | lists, reads, writes and deletes small files at a location |
//! | [`disk`] | local files and directories that appear only when they are complete |
//! | [`Arrival`] | a local file that is read while it is transferred |
//! | [`cloud`] | requests to S3, Google Cloud Storage and Azure Blob Storage |
//! | [`encryption`] | the format of `age` |
//! | [`hash`] | the hash of a stored file |

mod arrival;
#[cfg(feature = "client")]
pub mod cloud;
mod dir;
pub mod disk;
pub mod encryption;
pub mod hash;
mod location;
#[cfg(feature = "client")]
mod pending;
#[cfg(feature = "client")]
pub mod spelling;
mod tree;

pub use arrival::Arrival;
pub use dir::{Dir, FileSink, ListedFile};
pub use location::{FetchedAhead, Location, SMALL_FILE_LEN};
#[cfg(feature = "client")]
pub use pending::PendingFile;
pub use tree::{Level, Tree};

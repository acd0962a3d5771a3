//! Files on disks and in object stores, and their encryption. Nothing here depends on what a file contains.

#[cfg(feature = "client")]
pub mod cloud;
#[cfg(feature = "client")]
mod dir;
pub mod disk;
pub mod encryption;
mod location;

#[cfg(feature = "client")]
pub use dir::Dir;
pub use location::Location;

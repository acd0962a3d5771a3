//! Files on disks and in object stores, and their encryption. Nothing here depends on what a file contains.

#[cfg(feature = "client")]
pub mod cloud;
pub mod disk;
pub mod encryption;

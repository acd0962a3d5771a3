//! One module for each thing that a user can ask for.

#[cfg(feature = "client")]
pub mod backup;
pub mod check;
#[cfg(feature = "client")]
pub mod compare;
#[cfg(feature = "client")]
pub mod defrag;
#[cfg(feature = "client")]
pub mod diagnose;
pub mod drill;
#[cfg(feature = "client")]
pub mod export;
pub mod list;
pub mod log;
#[cfg(feature = "client")]
pub mod open;
#[cfg(feature = "client")]
pub mod ping;
pub mod prune;
#[cfg(feature = "client")]
pub mod put_back;
#[cfg(feature = "client")]
pub mod record;
pub mod restore;
#[cfg(feature = "client")]
pub mod verify;

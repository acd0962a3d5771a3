//! etcd's database: its entries, the files that contain it, its verification, and reading its keys.

pub mod compose;
pub mod file;
pub mod read;
pub mod schema;
pub mod verify;

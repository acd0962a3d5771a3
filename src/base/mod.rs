//! Errors, risks, advice, names of options, progress reports, threads, text files, TLS, YAML, limits for decoding, and the
//! formats of times, sizes and ids.

pub mod advice;
#[cfg(feature = "client")]
pub(crate) mod apart;
pub(crate) mod budget;
pub mod clock;
pub mod error;
pub mod facts;
pub mod hex;
pub mod option;
pub mod pem;
#[cfg(feature = "client")]
pub(crate) mod per_process;
pub mod problem;
pub mod progress;
pub mod risk;
pub(crate) mod size;
#[cfg(test)]
pub(crate) mod skip;
pub mod text;
pub(crate) mod threads;
pub(crate) mod timing;
#[cfg(feature = "client")]
pub(crate) mod tls;
pub mod version;
pub mod yaml;

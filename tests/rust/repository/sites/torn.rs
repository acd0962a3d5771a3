//! Tears a listing: a file is missing from it, although a later file is there.
//!
//! The product logs each listing. So a logger can bring the file back just after the first one.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};

thread_local! {
    /// The present and the true path of the hidden file.
    static HIDDEN: RefCell<Option<(PathBuf, PathBuf)>> = const { RefCell::new(None) };
}

struct Watcher;

impl log::Log for Watcher {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        HIDDEN.with_borrow(Option::is_some)
    }

    fn log(&self, record: &log::Record<'_>) {
        let message = record.args().to_string();
        if message.starts_with("listing") && message.contains("/changes") {
            reveal();
        }
    }

    fn flush(&self) {}
}

fn reveal() -> bool {
    HIDDEN.take().map(|(hidden, path)| fs::rename(hidden, path).unwrap()).is_some()
}

/// Runs a command whose first listing of the changes lacks a file.
pub(super) fn without<T>(file: &Path, command: impl FnOnce() -> T) -> T {
    if log::set_logger(&Watcher).is_ok() {
        log::set_max_level(log::LevelFilter::Trace);
    }
    let hidden = file.parent().unwrap().with_file_name("hidden");
    fs::rename(file, &hidden).unwrap();
    HIDDEN.set(Some((hidden, file.to_owned())));
    let result = command();
    assert!(!reveal(), "no listing was logged");
    result
}

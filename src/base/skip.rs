//! Skips a unit test, which Rust's test harness can't do at run time.

use std::io::Write;

/// Reports that this machine can't run the current test, or a part of it. With `NO_SKIPS`, the test fails instead.
///
/// `tests/rust/test_cargo.py` reads these lines.
pub(crate) fn skip(reason: &str) {
    let may_skip = std::env::var_os("NO_SKIPS").is_none_or(|value| value.is_empty());
    assert!(may_skip, "this run may skip nothing: {reason}");
    let thread = std::thread::current();
    // The harness would hide the output of `println!`, because the test passes.
    writeln!(std::io::stdout(), "\nskipped {}: {reason}", thread.name().unwrap_or("test")).unwrap();
}

//! Logs the time of each phase of a command.

/// Evaluates an expression that gives a `Result`, and logs its time as the phase `$name` of the calling module.
///
/// The error is left out, because it can quote a key.
macro_rules! timed {
    ($name:expr, $work:expr) => {{
        log::debug!("{} begins", $name);
        let started = std::time::Instant::now();
        let result = $work;
        let verb = if result.is_ok() { "took" } else { "failed after" };
        log::info!("{} {verb} {:.3} s", $name, started.elapsed().as_secs_f64());
        result
    }};
}

pub(crate) use timed;

//! Logs the time of each phase of a command.

/// Logs a duration at the level DEBUG. Its target ends with `::timing`, so that `--verbose` can still choose it.
macro_rules! log_time {
    ($($message:tt)+) => {
        log::debug!(target: concat!(module_path!(), "::timing"), $($message)+)
    };
}

/// Evaluates an expression that gives a `Result`, and logs its time as the phase `$name` of the calling module.
///
/// The error is left out, because it can quote a key.
macro_rules! timed {
    ($name:expr, $work:expr) => {{
        log::debug!("{} begins", $name);
        let started = std::time::Instant::now();
        let result = $work;
        let verb = if result.is_ok() { "took" } else { "failed after" };
        $crate::base::timing::log_time!("{} {verb} {:.3} s", $name, started.elapsed().as_secs_f64());
        result
    }};
}

pub(crate) use {log_time, timed};

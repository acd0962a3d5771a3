//! Decides from a counter of heartbeats whether all raft streams to a member work.
//!
//! A member opens two streams to each peer, and the peer sends heartbeats on both, with or without writes. The counter
//! does not name the senders. So it proves only that no stream is silent: more heartbeats have arrived than one stream
//! fewer could have carried.

use std::time::Duration;

use tokio::time::Instant;

/// Time between two heartbeats on a stream: a third of etcd's `--raft-read-timeout`, which is at least five seconds.
const INTERVAL: Duration = Duration::from_nanos(5_000_000_000 / 3);

/// Time by which a heartbeat may be late, so that it is counted together with the next ones.
const DELAY: Duration = Duration::from_millis(250);

/// Minimum number of intervals in a proof. In a shorter one, a single late peer could make up for a silent one.
const MIN_INTERVALS: i64 = 3;

/// The value that the counter had at some moment between two times.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    pub asked: Instant,
    pub answered: Instant,
    pub count: i64,
}

/// Returns whether the last reading and an earlier one prove that each of the peers sends on both streams.
pub(super) fn hears_all(readings: &[Reading], peers: usize) -> bool {
    let Some((last, earlier)) = readings.split_last() else { return false };
    let other_streams = i64::try_from(2 * peers).unwrap_or(i64::MAX) - 1;
    earlier.iter().any(|first| {
        let span = last.answered - first.asked + DELAY;
        let intervals = i64::try_from(span.as_nanos().div_ceil(INTERVAL.as_nanos())).unwrap_or(i64::MAX);
        intervals >= MIN_INTERVALS && last.count - first.count > other_streams.saturating_mul(intervals)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a counter for ten seconds. Each stream begins at the given millisecond.
    fn is_proven(streams: &[i64], peers: usize) -> bool {
        let start = Instant::now();
        let read = |millis: u32| {
            let asked = start + Duration::from_millis(millis.into());
            let count = streams.iter().map(|first| (i64::from(millis) + 1667 - first) / 1667).sum();
            Reading { asked, answered: asked + Duration::from_millis(50), count }
        };
        let readings: Vec<Reading> = (0..10_000).step_by(250).map(read).collect();
        (1..=readings.len()).any(|length| hears_all(&readings[..length], peers))
    }

    #[test]
    fn one_silent_stream_prevents_the_proof() {
        for peers in 1..=6 {
            for offset in [0, 100, 277, 416, 833] {
                let streams: Vec<i64> = (0..).map(|stream| stream / 2 * offset % 1667).take(2 * peers).collect();

                assert!(is_proven(&streams, peers), "{streams:?}");
                assert!(!is_proven(&streams[1..], peers), "{streams:?}");
            }
        }
    }
}

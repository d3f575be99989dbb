//! The period of a measurement, and its results.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use balsa_client::load::{Answer, Latencies};
use serde_json::{Value, json};
use tokio::signal::ctrl_c;
use tokio::time::sleep_until;

/// Requests in this time do not count.
const WARMUP: Duration = Duration::from_secs(1);

// No doc comment: clap would show it as the description of each command.
#[derive(Debug, clap::Args)]
pub(crate) struct Length {
    /// How long to measure, after a warm-up of one second; Ctrl-C ends it early
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub(crate) duration: Duration,
}

/// A put that was answered just now, or whose change a watcher has received.
pub(crate) fn arrived(sent: Instant) -> Answer {
    Answer { is_put: true, error: None, sent, received: Instant::now() }
}

/// The time in which requests are sent.
pub(crate) struct Period {
    from: Instant,
    duration: Duration,
    is_over: Cell<bool>,
}

impl Period {
    /// Starts the warm-up.
    pub(crate) fn start(duration: Duration) -> Self {
        Self { from: Instant::now() + WARMUP, duration, is_over: Cell::new(false) }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.get()
    }

    /// Waits for the end, or for Ctrl-C. Returns the time without the warm-up.
    pub(crate) async fn end(&self) -> Result<Range<Instant>> {
        sleep_until(self.from.into()).await;
        // `node/dev/bench/scripts/bench` waits for this line.
        println!("measuring");
        tokio::select! {
            () = sleep_until((self.from + self.duration).into()) => {}
            pressed = ctrl_c() => pressed?,
        }
        self.is_over.set(true);
        Ok(self.from..Instant::now())
    }
}

/// The rate and the errors of `requests`, and the latencies of `arrivals`, within the window.
///
/// `stall_ms` is the longest time in which no request succeeded. `answered` also counts requests
/// that were in flight at the end.
pub(crate) fn figures(
    window: &Range<Instant>,
    requests: &[Answer],
    arrivals: &[Answer],
) -> Result<Value> {
    let counted = |answer: &&Answer| window.contains(&answer.received);
    let (mut successes, mut errors) = (Vec::new(), BTreeMap::<&str, u64>::new());
    for answer in requests.iter().filter(counted) {
        match answer.error {
            None => successes.push(answer.received),
            Some(name) => *errors.entry(name).or_default() += 1,
        }
    }
    let arrived = arrivals.iter().filter(counted).filter(|answer| answer.error.is_none());
    let mut latencies = Latencies::default();
    arrived.for_each(|answer| latencies.record(answer.received - answer.sent));
    ensure!(latencies.count() > 0, "no request succeeded; errors: {errors:?}");
    let [p50, p99, p999, max] = latencies.percentiles_ms();
    Ok(json!({
        "per_second": successes.len() as f64 / (window.end - window.start).as_secs_f64(),
        "p50_ms": p50,
        "p99_ms": p99,
        "p999_ms": p999,
        "max_ms": max,
        "stall_ms": ms(longest_gap(window, successes)),
        "errors": errors,
        "answered": requests.iter().filter(|answer| answer.received >= window.start).count(),
    }))
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// The longest part of the window without any of these times.
fn longest_gap(window: &Range<Instant>, mut times: Vec<Instant>) -> Duration {
    times.extend([window.start, window.end]);
    times.sort();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_received_within_the_window_counts() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let answers = [(0, 9), (9, 12), (12, 13), (13, 17), (17, 25)].map(|(sent, received)| {
            let error = (sent == 12).then_some("UNAVAILABLE");
            Answer { is_put: true, error, sent: at(sent), received: at(received) }
        });
        let expected = json!({
            "per_second": 200.0,
            "p50_ms": 4.0,
            "p99_ms": 4.0,
            "p999_ms": 4.0,
            "max_ms": 4.0,
            "stall_ms": 5.0,
            "errors": { "UNAVAILABLE": 1 },
            "answered": 4,
        });
        assert_eq!(figures(&(at(10)..at(20)), &answers, &answers).unwrap(), expected);
        assert!(figures(&(at(13)..at(17)), &answers, &answers).is_err(), "none succeeded");
    }

    #[test]
    fn the_longest_gap_can_be_at_the_start_or_the_end() {
        let start = Instant::now();
        let gap = |until, times: &[u64]| {
            let at = |ms: &u64| start + Duration::from_millis(*ms);
            longest_gap(&(start..at(&until)), times.iter().map(at).collect()).as_millis()
        };
        assert_eq!(
            [gap(9, &[6, 1, 2, 7]), gap(9, &[5, 8]), gap(9, &[1, 2]), gap(9, &[])],
            [4, 5, 7, 9]
        );
    }
}

//! An open loop: transactions arrive at random times, whether or not earlier ones have ended.

use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, mpsc};

/// The transactions that have arrived, and wait for a free client.
pub(super) struct Arrivals(Mutex<mpsc::UnboundedReceiver<Instant>>);

impl Arrivals {
    /// Starts a Poisson process with this mean rate. It has a thread of its own, because tokio's
    /// timers have whole milliseconds, and would send the transactions in bursts.
    pub(super) fn start(per_second: u32) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        thread::spawn(move || {
            let mut due = Instant::now();
            while sender.send(Instant::now()).is_ok() {
                let gap = -(1.0 - rand::random::<f64>()).ln() / f64::from(per_second);
                due += Duration::from_secs_f64(gap);
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
        });
        Self(Mutex::new(receiver))
    }

    /// Waits for a transaction, and returns when it has arrived. Its latency counts from then, so
    /// the latency includes any wait for a free client.
    pub(super) async fn next(&self) -> Instant {
        self.0.lock().await.recv().await.expect("the thread outlives the receiver")
    }
}

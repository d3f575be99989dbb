//! How long a connection of HTTP/1.1 may wait for a request.
//!
//! hyper has one timeout for the pause before a request and for its head. A [`HeadTimer`] shortens
//! it once the head has begun.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use tokio::time;

/// For the head of a request: from its first byte, or from the start of a new connection.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 10 });
/// Between two requests. A request fails if its proxy sends it just as the connection is closed,
/// so the proxy must be the one to close it. Envoy waits longest, for an hour.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

/// The timer for the requests of one connection.
#[derive(Debug, Clone, Default)]
pub(super) struct HeadTimer {
    /// Whether nothing has come since hyper began to wait for a further request.
    is_idle: Arc<AtomicBool>,
}

impl HeadTimer {
    /// To be called when the connection has received something.
    pub(super) fn received(&self) {
        self.is_idle.store(false, Ordering::Relaxed);
    }
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    /// hyper calls this for the first request.
    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let sleep = Box::pin(time::sleep_until(deadline.into()));
        Box::pin(Waiting { sleep, timer: self.clone() })
    }

    /// And this for each further one.
    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        self.is_idle.store(true, Ordering::Relaxed);
        let waiting = sleep.as_mut().downcast_mut_pin::<Waiting>().expect("this timer made it");
        waiting.get_mut().sleep.as_mut().reset(deadline.into());
    }
}

/// hyper polls it after each read that leaves the head incomplete.
struct Waiting {
    sleep: Pin<Box<time::Sleep>>,
    timer: HeadTimer,
}

impl Future for Waiting {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if !self.timer.is_idle.load(Ordering::Relaxed) {
            let deadline = self.sleep.deadline().min(time::Instant::now() + HEAD_TIMEOUT);
            self.sleep.as_mut().reset(deadline);
        }
        self.sleep.as_mut().poll(context)
    }
}

impl Sleep for Waiting {}

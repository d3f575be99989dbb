//! Hands results of other threads to the async runtime.

use tokio::sync::mpsc;

type Delivery = Box<dyn FnOnce() + Send>;

/// Closures that are taken from the queue at once. tokio lets a task do that 128 times before it
/// has to yield.
const DELIVERIES_MAX: usize = 16;

/// Runs closures on the async runtime, in order. Waking it from another thread costs system calls
/// on both sides. Here, all closures that arrive while it is busy share one wake-up. The tasks that
/// they wake also run before any connection is flushed, so their messages share a write.
#[derive(Debug, Clone)]
pub struct Deliver(mpsc::UnboundedSender<Delivery>);

impl Deliver {
    /// Ends when the last clone is dropped.
    pub fn start() -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel::<Delivery>();
        tokio::spawn(async move {
            let mut deliveries = Vec::new();
            while queue.recv_many(&mut deliveries, DELIVERIES_MAX).await > 0 {
                deliveries.drain(..).for_each(|deliver| deliver());
            }
        });
        Self(sender)
    }

    /// Runs `delivery` soon, unless the runtime has ended.
    pub(crate) fn send(&self, delivery: impl FnOnce() + Send + 'static) {
        let _ = self.0.send(Box::new(delivery));
    }
}

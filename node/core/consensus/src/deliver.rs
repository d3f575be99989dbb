//! Hands results of other threads to an async runtime.

use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use crate::fatal::Fatal;

type Delivery = Box<dyn FnOnce() + Send>;

/// Closures that are taken from the queue at once. tokio lets a task do that 128 times before it
/// has to yield.
const DELIVERIES_MAX: usize = 16;

/// Closures that a [relay](Deliver::relay) passes on at once.
const RELAYED_MAX: usize = 1024;

/// A [`Group`] is sent when it has this many closures, or this age.
const GROUP_MAX: usize = 32;
const GROUP_AGE_MAX: Duration = Duration::from_millis(1);

/// Runs closures on the async runtime, in order. Waking it from another thread costs system calls
/// on both sides. Here, all closures that arrive while it is busy share one wake-up. The tasks that
/// they wake also run before any connection is flushed, so their messages share a write.
#[derive(Debug, Clone)]
pub struct Deliver(mpsc::UnboundedSender<Delivery>);

impl Deliver {
    /// Ends when the last clone is dropped.
    pub fn start(fatal: &Fatal) -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel::<Delivery>();
        fatal.spawn("deliver", async move {
            let mut deliveries = Vec::new();
            while queue.recv_many(&mut deliveries, DELIVERIES_MAX).await > 0 {
                deliveries.drain(..).for_each(|deliver| deliver());
            }
        });
        Self(sender)
    }

    /// A way to this one from the present runtime. What its ready tasks send is passed on together,
    /// after they have run.
    pub(crate) fn relay(self, fatal: &Fatal) -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel::<Delivery>();
        fatal.spawn("relay", async move {
            let mut deliveries = Vec::new();
            while queue.recv_many(&mut deliveries, RELAYED_MAX).await > 0 {
                self.send_all(std::mem::take(&mut deliveries));
            }
        });
        Self(sender)
    }

    fn send_all(&self, deliveries: Vec<Delivery>) {
        self.send(move || deliveries.into_iter().for_each(|deliver| deliver()));
    }

    /// Runs `delivery` soon, unless the runtime has ended.
    pub fn send(&self, delivery: impl FnOnce() + Send + 'static) {
        let _ = self.0.send(Box::new(delivery));
    }
}

impl PartialEq for Deliver {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

/// Closures that are sent together, at the latest when the group is dropped. If they were sent one
/// by one, an idle runtime would wake up and write to a socket for nearly every one.
pub(crate) struct Group<'a> {
    deliver: &'a Deliver,
    deliveries: Vec<Delivery>,
    since: Instant,
}

impl<'a> Group<'a> {
    pub(crate) fn new(deliver: &'a Deliver, now: Instant) -> Self {
        Self { deliver, deliveries: Vec::new(), since: now }
    }

    pub(crate) fn add(&mut self, delivery: impl FnOnce() + Send + 'static) {
        self.deliveries.push(Box::new(delivery));
    }

    /// Sends the closures and begins the next group, if this one is full or old.
    pub(crate) fn send_if_due(&mut self, now: Instant) {
        if self.deliveries.len() >= GROUP_MAX || now >= self.since + GROUP_AGE_MAX {
            self.send();
            self.since = now;
        }
    }

    /// Sends the closures now.
    pub(crate) fn send(&mut self) {
        if !self.deliveries.is_empty() {
            self.deliver.send_all(std::mem::take(&mut self.deliveries));
        }
    }
}

impl Drop for Group<'_> {
    fn drop(&mut self) {
        self.send();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the closures in each wake-up, if each takes `step` to make.
    fn groups(count: u32, step: Duration) -> Vec<Vec<u32>> {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let (log, ran) = std::sync::mpsc::channel();
        let deliver = Deliver(sender);
        let start = Instant::now();
        let mut group = Group::new(&deliver, start);
        for number in 1..=count {
            let log = log.clone();
            group.add(move || log.send(number).unwrap());
            group.send_if_due(start + number * step);
        }
        drop(group);
        let run = |delivery: Delivery| {
            delivery();
            ran.try_iter().collect()
        };
        std::iter::from_fn(|| queue.try_recv().ok()).map(run).collect()
    }

    #[test]
    fn quick_results_share_a_wake_up_and_keep_their_order() {
        let groups = groups(70, Duration::from_micros(10));
        assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [32, 32, 6]);
        assert!(groups.concat().into_iter().eq(1..=70));
    }

    #[tokio::test]
    async fn tasks_that_are_ready_together_share_a_wake_up_of_the_other_thread() {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let (log, ran) = std::sync::mpsc::channel();
        let relay = Deliver(sender).relay(&Fatal::default());
        for number in 0..200 {
            let relay = relay.clone();
            let log = log.clone();
            tokio::spawn(async move { relay.send(move || log.send(number).unwrap()) });
        }
        queue.recv().await.unwrap()();
        assert!(ran.try_iter().eq(0..200));
    }

    #[test]
    fn slow_results_do_not_wait_for_each_other() {
        assert_eq!(groups(3, Duration::from_millis(1)), [[1], [2], [3]]);
        assert_eq!(groups(4, Duration::from_micros(500)), [[1, 2], [3, 4]]);
    }
}

//! The threads that run queries.
//!
//! A query may take long, so it runs neither on the thread that serves the network nor behind
//! commands. Each of a few threads takes the next one from a bounded queue, in which clients take
//! turns: one with many slow queries does not hold up the others.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use balsa_consensus::client_thread;
use balsa_consensus::deliver::Deliver;
use balsa_consensus::fatal::Fatal;
use balsa_engine::wasm;
use balsa_engine::wasm::HostFault;
use balsa_protocol::limits::PENDING_QUERIES_MAX;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::service::{Result, ServiceError};

type Job = Box<dyn FnOnce() -> Result<(), HostFault> + Send>;

/// The pool. Its threads end with it.
pub(super) struct Queries {
    queue: Arc<Queue>,
    deliver: Deliver,
}

impl Drop for Queries {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Queries {
    /// Starts `threads` threads.
    pub(super) fn start(threads: usize, fatal: &Fatal) -> Self {
        let queue = Arc::new(Queue::default());
        for number in 0..threads {
            let (queue, fatal) = (Arc::clone(&queue), fatal.clone());
            wasm::spawn(&format!("query-{number}"), move || work(&queue, &fatal))
                .expect("a thread can be started");
        }
        Self { queue, deliver: Deliver::start(fatal) }
    }

    /// Hands results to the thread that calls this.
    pub(super) fn deliver(&self) -> Deliver {
        client_thread::current().unwrap_or_else(|| self.deliver.clone())
    }

    /// How many are waiting for a thread.
    pub(super) fn waiting(&self) -> usize {
        self.queue.waiting.lock().count
    }

    /// Runs `query` on one of the threads when it is the turn of `client`, unless the client has
    /// gone or the deadline has passed by then.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        client: usize,
        deadline: Instant,
        query: impl FnOnce() -> Result<T, HostFault> + Send + 'static,
    ) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        let deliver = self.deliver();
        let job = move || {
            if Instant::now() < deadline && !answer.is_closed() {
                let result = query()?;
                deliver.send(move || drop(answer.send(result)));
            }
            Ok(())
        };
        if self.queue.push(client, Box::new(job))? {
            // Only after the other ready tasks have run, which may add queries. That thread wakes
            // the next one if queries are left.
            let queue = Arc::clone(&self.queue);
            self.deliver().send(move || _ = queue.more.notify_one());
        }
        answered.await.map_err(|_| ServiceError::Deadline)
    }
}

fn work(queue: &Queue, fatal: &Fatal) {
    let _guard = fatal.guard("query");
    while let Some(job) = queue.next() {
        if let Err(fault) = job() {
            queue.close();
            return fatal.raise(fault);
        }
    }
}

/// Queries that wait for a thread.
#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    more: Condvar,
}

#[derive(Default)]
struct Waiting {
    /// By client, the next one first.
    turns: VecDeque<(usize, VecDeque<Job>)>,
    count: usize,
    closed: bool,
}

impl Queue {
    /// Returns whether a thread has to be woken up.
    fn push(&self, client: usize, job: Job) -> Result<bool> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Err(ServiceError::ShuttingDown);
        }
        if waiting.count == PENDING_QUERIES_MAX {
            return Err(ServiceError::Overloaded("too many queries are waiting"));
        }
        waiting.count += 1;
        match waiting.turns.iter_mut().find(|(of, _)| *of == client) {
            Some((_, jobs)) => jobs.push_back(job),
            None => waiting.turns.push_back((client, VecDeque::from([job]))),
        }
        Ok(waiting.count == 1)
    }

    /// Waits for the next query; `None` once the queue is closed.
    fn next(&self) -> Option<Job> {
        let mut waiting = self.waiting.lock();
        loop {
            if waiting.closed {
                return None;
            }
            if let Some(job) = waiting.take() {
                if waiting.count > 0 {
                    self.more.notify_one();
                }
                return Some(job);
            }
            self.more.wait(&mut waiting);
        }
    }

    /// Ends the threads; queries that wait get no answer.
    fn close(&self) {
        *self.waiting.lock() = Waiting { closed: true, ..Waiting::default() };
        self.more.notify_all();
    }
}

impl Waiting {
    fn take(&mut self) -> Option<Job> {
        let (client, mut jobs) = self.turns.pop_front()?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            self.turns.push_back((client, jobs));
        }
        self.count -= 1;
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_take_turns() {
        let (queue, (log, order)) = (Queue::default(), std::sync::mpsc::channel());
        for (client, name) in [(1, "a"), (1, "b"), (1, "c"), (2, "x"), (3, "y"), (2, "z")] {
            let log = log.clone();
            let job = move || {
                log.send(name).expect("the test listens");
                Ok(())
            };
            queue.push(client, Box::new(job)).unwrap();
        }
        while queue.waiting.lock().count > 0 {
            queue.next().unwrap()().unwrap();
        }
        assert_eq!(order.try_iter().collect::<String>(), "axybzc");
        queue.close();
        assert!(queue.next().is_none());
        assert_eq!(queue.push(1, Box::new(|| Ok(()))), Err(ServiceError::ShuttingDown));
    }
}

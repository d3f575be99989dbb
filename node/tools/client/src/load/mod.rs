//! A load generator for the key/value store, for `balsa bench` and `balsa-bench`.
//!
//! It runs a closed loop: each reply triggers the next request. Errors are reported, and nothing is
//! retried. It may share a machine with the cluster, so it uses little processor time: one thread,
//! and HTTP/2 without a gRPC library.

mod latencies;
mod wire;

use std::time::{Duration, Instant};

use balsa_protocol::kvstore::{GetRequest, PutRequest};
use bytes::Bytes;
use futures::future::try_join_all;

pub use latencies::Latencies;
pub use wire::{Connection, Error, Request, Response};

/// Before the next request, if a node accepts no connection.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// How a store is called.
#[derive(Debug, Clone, Copy)]
pub struct Store {
    /// The method that takes a `PutRequest`.
    pub put: &'static str,
    /// Makes the request for a key, which is a stale one if the flag is set.
    pub get: fn(Bytes, bool) -> Request,
}

impl Store {
    /// The built-in module.
    pub const BUILT_IN: Self = Self {
        put: "kvstore.v1.KvStore/Put",
        get: |key, stale| {
            let request = Request::new("kvstore.v1.KvStore/Get", &GetRequest { key });
            if stale { request.with("balsa-consistency", "stale".into()) } else { request }
        },
    };

    /// The request that stores `value` under the [`key`] with this number.
    pub fn put(&self, at: u32, value: Bytes) -> Request {
        Request::new(self.put, &PutRequest { key: key(at), value, ..PutRequest::default() })
    }
}

/// Puts and gets of random keys.
#[derive(Debug, Clone)]
pub struct Load {
    /// What is called.
    pub store: Store,
    /// Number of keys; at least one.
    pub keys: u32,
    /// Of every put.
    pub value: Bytes,
    /// Requests in flight, over all connections.
    pub in_flight: usize,
    /// Percentage of puts; the other requests are gets.
    pub puts: u8,
    /// Whether a node answers gets from its own state.
    pub stale: bool,
    /// Whether each put has an idempotency key.
    pub idempotency_keys: bool,
    /// Whether those keys are UUIDv4s instead of UUIDv7s.
    pub opaque_keys: bool,
}

/// The end of a request.
#[derive(Debug, Clone, Copy)]
pub struct Answer {
    /// Else it was a get.
    pub is_put: bool,
    /// The [name](Error::name) of its error, if it failed.
    pub error: Option<&'static str>,
    /// When it began.
    pub sent: Instant,
    /// When it ended.
    pub received: Instant,
}

/// The key with this number.
pub fn key(at: u32) -> Bytes {
    format!("bench/{at:08}").into()
}

/// A value that does not compress.
pub fn random_value(bytes: usize) -> Bytes {
    std::iter::repeat_with(rand::random::<u8>).take(bytes).collect()
}

impl Load {
    /// Writes every key once.
    pub async fn fill(&self, connections: &[Connection]) -> Result<(), Error> {
        let workers = (0..).zip(connections.iter().cycle().take(self.in_flight));
        let work = workers.map(async |(first, connection)| {
            for at in (first..self.keys).step_by(self.in_flight) {
                connection.call(self.store.put(at, self.value.clone())).await?;
            }
            Ok(())
        });
        together(work).await
    }

    /// Sends requests until `is_over`, and waits for those in flight. Fails only if the caller's
    /// credentials are wrong.
    pub async fn run(
        &self,
        connections: &[Connection],
        is_over: impl Fn() -> bool,
        record: impl Fn(Answer),
    ) -> Result<(), crate::Error> {
        let work = connections.iter().cycle().take(self.in_flight).map(async |connection| {
            while !is_over() {
                let (is_put, sent) = (rand::random_range(0..100) < self.puts, Instant::now());
                let error = match connection.call(self.request(is_put)).await {
                    Err(Error::Credentials(error)) => return Err(error),
                    result => result.err(),
                };
                let received = Instant::now();
                record(Answer { is_put, error: error.as_ref().map(Error::name), sent, received });
                if let Some(Error::Connect { .. } | Error::Broken(_)) = error {
                    tokio::time::sleep(RECONNECT_PAUSE).await;
                }
            }
            Ok(())
        });
        together(work).await
    }

    fn request(&self, is_put: bool) -> Request {
        let at = rand::random_range(0..self.keys);
        if !is_put {
            return (self.store.get)(key(at), self.stale);
        }
        let put = self.store.put(at, self.value.clone());
        match self.idempotency_keys {
            true if self.opaque_keys => put.with_opaque_key(),
            true => put.with_idempotency_key(),
            false => put,
        }
    }
}

/// Runs workers in this task. With tokio's budget, only some of the ready ones could go on in each
/// round, and the others would be polled in vain.
pub async fn together<E>(
    workers: impl Iterator<Item: Future<Output = Result<(), E>>>,
) -> Result<(), E> {
    tokio::task::coop::unconstrained(try_join_all(workers)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;
    use crate::fake::{FakeNode, reply};

    #[tokio::test]
    async fn a_load_continues_when_its_node_is_back() {
        let node = FakeNode::start(|_| reply("", 1)).await;
        let (address, connections) =
            (node.address(), Connection::open_all(&node.client(), 1).await.unwrap());
        drop(node);
        let load = Load {
            store: Store::BUILT_IN,
            keys: 1,
            value: random_value(1),
            in_flight: 2,
            puts: 100,
            stale: false,
            idempotency_keys: false,
            opaque_keys: false,
        };
        let (errors, is_back) = (RefCell::new(Vec::new()), Cell::new(false));
        let failed = tokio::sync::Notify::new();
        let record = |answer: Answer| match answer.error {
            Some(name) => {
                errors.borrow_mut().push(name);
                failed.notify_one();
            }
            None => is_back.set(!errors.borrow().is_empty()),
        };
        let restart = async {
            failed.notified().await;
            FakeNode::start_at(address, |_| reply("", 2)).await
        };
        let both =
            async { tokio::join!(load.run(&connections, || is_back.get(), record), restart) };
        let (ran, node) = tokio::time::timeout(Duration::from_secs(30), both).await.unwrap();
        ran.unwrap();
        assert!(errors.borrow().iter().all(|name| *name == "CONNECTION_LOST"), "{errors:?}");
        assert!(!node.asked().is_empty());
    }
}

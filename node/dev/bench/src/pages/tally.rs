//! What happens to all pages.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Instant;

use anyhow::Error;
use balsa_client::load::Latencies;
use serde_json::{Value, json};

use super::Key;
use super::changes::Changes;

/// For each node, how often each error came.
type Errors = Vec<BTreeMap<String, u64>>;

pub(super) struct Tally {
    shared: Changes,
    /// By user.
    private: Vec<Changes>,
    /// Pages without a stream.
    closed: usize,
    last_opened: Instant,
    ended: Errors,
    refused: Errors,
    /// Of the bodies of all streams.
    pub(super) bytes: usize,
}

impl Tally {
    pub(super) fn new(pages: usize, nodes: usize) -> Self {
        Self {
            shared: Changes::default(),
            private: (0..pages).map(|_| Changes::default()).collect(),
            closed: pages,
            last_opened: Instant::now(),
            ended: vec![BTreeMap::new(); nodes],
            refused: vec![BTreeMap::new(); nodes],
            bytes: 0,
        }
    }

    pub(super) fn of(&mut self, key: Key) -> &mut Changes {
        match key {
            Key::Shared => &mut self.shared,
            Key::Of(user) => &mut self.private[user],
        }
    }

    pub(super) fn opened(&mut self) {
        self.closed -= 1;
        self.last_opened = Instant::now();
    }

    pub(super) fn ended(&mut self, node: usize, error: &Error) {
        self.closed += 1;
        *self.ended[node].entry(error.to_string()).or_default() += 1;
    }

    pub(super) fn refused(&mut self, node: usize, error: &Error) {
        *self.refused[node].entry(error.to_string()).or_default() += 1;
    }

    fn old_results(&self) -> usize {
        self.shared.missing() + self.private.iter().map(Changes::missing).sum::<usize>()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.closed == 0 && self.old_results() == 0
    }

    /// The figures since the last report.
    pub(super) fn report(&mut self, begun: Instant) -> Value {
        json!({
            "shared": delays(std::slice::from_mut(&mut self.shared)),
            "private": delays(&mut self.private),
            "ended": Vec::from_iter(self.ended.iter_mut().map(take)),
            "refused": Vec::from_iter(self.refused.iter_mut().map(take)),
            "opened_seconds": self.last_opened.saturating_duration_since(begun).as_secs_f64(),
            "closed": self.closed,
            "bytes": take(&mut self.bytes),
            "old": self.old_results(),
        })
    }
}

fn delays(keys: &mut [Changes]) -> Value {
    let now = Instant::now();
    let mut latencies = Latencies::default();
    keys.iter_mut().flat_map(|it| it.delays(now)).for_each(|delay| latencies.record(delay));
    let [p50, .., max] = latencies.percentiles_ms();
    json!({ "changes": latencies.count(), "p50_ms": p50, "max_ms": max })
}

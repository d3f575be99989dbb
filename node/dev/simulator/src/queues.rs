//! Checks the queues and the log of a node, by its metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use balsa_protocol::limits::{PENDING_BYTES_MAX, UNSYNCED_BYTES_MAX};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::HTTP_PORT;
use crate::kernel;
use crate::report::{count, fail};
use crate::scenario::Scenario;

/// What the clients can have waiting at a node, with all their retries.
const PENDING_MAX: f64 = 2000.0;
const LIVE_STREAMS_MAX: f64 = 64.0;
/// What one entry writes at most, besides its padding and its reply.
const ENTRY_BYTES: u64 = 48 << 10;
/// What the clients can log between two trims.
const UNTRIMMED_BYTES: u64 = 4 << 20;

/// The longest log that the manual allows a healthy node, whatever the other members do.
pub(crate) fn log_bytes_max(scenario: &Scenario, state_bytes: u64) -> u64 {
    let segment = scenario.log.segment_bytes;
    let kept = scenario.snapshot_log_bytes + scenario.keep_log_bytes + segment + 4 * state_bytes;
    // A trim must be worth a checkpoint, ends at a signpost of the index, and frees whole segments.
    kept + scenario.snapshot_log_bytes / 2 + (192 << 10) + segment
}

/// A node's whole HTTP response; `None` if it does not answer.
pub(crate) async fn page(node: usize, path: &str) -> Option<String> {
    let mut page = String::new();
    let get = async {
        let mut stream = TcpStream::connect(kernel::address(node, HTTP_PORT)).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        stream.read_to_string(&mut page).await
    };
    timeout(Duration::from_secs(1), get).await.ok()?.ok()?;
    Some(page)
}

/// A node's metrics, each summed over its labels. Each store's size also has its own series.
pub(crate) struct Gauges(BTreeMap<String, f64>);

impl Gauges {
    /// `None` if the node does not answer.
    pub(crate) async fn of(node: usize) -> Option<Self> {
        let page = page(node, "/metrics").await?;
        let mut sums = BTreeMap::new();
        for line in page.lines().filter(|line| line.starts_with("balsa_")) {
            let (name, value) = (line.split(['{', ' ']).next()?, line.rsplit(' ').next()?);
            *sums.entry(name.into()).or_default() += value.parse::<f64>().ok()?;
            if name == "balsa_storage_bytes" {
                sums.insert(line.split(' ').next()?.into(), value.parse().ok()?);
            }
        }
        // While it opens, a node has only a few.
        sums.contains_key("balsa_pending").then_some(Self(sums))
    }

    /// Fails if a queue is longer than its limit, or than the clients can have made it.
    pub(crate) fn check(&self, node: usize, scenario: &Scenario) {
        let changes = scenario.checkpoint_bytes + scenario.padding_max as u64 + ENTRY_BYTES;
        let changes = changes + scenario.reply_max;
        let limits = [
            ("balsa_pending", PENDING_MAX),
            ("balsa_pending_bytes", PENDING_BYTES_MAX as f64),
            ("balsa_live_streams", LIVE_STREAMS_MAX),
            ("balsa_log_unsynced_bytes", UNSYNCED_BYTES_MAX as f64),
            // The changes of the checkpoint that is being written, and as many since.
            ("balsa_storage_dirty_bytes", 2.0 * changes as f64),
        ];
        for (name, limit) in limits {
            if self.0[name] > limit {
                fail(format!("{name} is {} on node {node}, above {limit}", self.0[name]));
            }
        }
        count("checks", "queues bounded");
    }

    /// Fails if the log of a node without faults is too long, even for one under load.
    pub(crate) fn check_log(&self, node: usize, scenario: &Scenario) {
        let limit = log_bytes_max(scenario, self.stored("state")) + UNTRIMMED_BYTES;
        if self.stored("log") > limit {
            fail(format!("node {node} keeps {} bytes of log, above {limit}", self.stored("log")));
        }
        count("checks", "log bounded");
    }

    /// The bytes on disk of the `log` or the `state`.
    pub(crate) fn stored(&self, store: &str) -> u64 {
        self.0[&format!("balsa_storage_bytes{{store=\"{store}\"}}")] as u64
    }

    /// The size of the stored keys and replies.
    pub(crate) fn session_bytes(&self) -> u64 {
        self.0["balsa_sessions_size_bytes"] as u64
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.0["balsa_ready"] > 0.0
    }

    /// Whether no call is waiting.
    pub(crate) fn is_idle(&self) -> bool {
        let names = ["balsa_pending", "balsa_pending_bytes", "balsa_live_streams"];
        names.iter().all(|name| self.0[*name] == 0.0)
    }
}
